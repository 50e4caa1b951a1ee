//! The operator, who adds and removes shards, and stops and resumes slot moves. It often starts a change before the
//! previous one has ended. A removed cluster gets empty disks, and can be added again.

use super::{
    connection::Line,
    net::Net,
    observer::Watch,
    setup::{Case, MS, Mood},
};
use crate::{
    chance::Chance,
    oracle::{Failure, Kind},
};
use base::shards::ShardId;
use data::command::op::Answer;

/// Interval at which the operator checks whether the plan is reached. The next constant is its timeout for that.
const LOOK: u64 = 10 * MS;
const PATIENCE: u64 = 2000 * MS;
/// Interval between SHARDS reports. A refused move stays in the report for a second.
const REPORT: u64 = 250 * MS;
/// How long a removed shard keeps running, because requests may still be on their way to it.
const GRACE: u64 = 200 * MS;

#[derive(Debug)]
pub(super) struct Operator<'a> {
    case: &'a Case,
    chance: Chance,
    /// Number of commands that remain to be sent.
    pub(super) left: u64,
    /// When the operator acts next.
    pub(super) turn: u64,
    /// The deadline for the last command, and its connection until the reply arrives. Up to the deadline the operator
    /// waits for the reply, and then for the plan to be reached.
    awaited: Option<(u64, Option<Line>)>,
    /// For each cluster, when the operator first saw that it was removed.
    removed_at: Vec<Option<u64>>,
    /// The connection on which SHARDS was sent. `reports_at` is when its reply is read.
    reporter: Option<Line>,
    reports_at: u64,
}

impl<'a> Operator<'a> {
    pub(super) fn new(case: &'a Case) -> Self {
        let (chance, left) = (Chance::new(case.seed, "shard operator", 0), case.commands);
        Self {
            case,
            chance,
            left,
            turn: 0,
            awaited: None,
            removed_at: vec![None; case.setup.clusters],
            reporter: None,
            reports_at: 0,
        }
    }

    /// Sends the next command if one is due. `open` lists the nodes that may receive it.
    pub(super) fn run(&mut self, net: &mut Net, watch: &Watch, open: &[usize]) {
        if net.now() < self.turn {
            return;
        }
        self.turn = net.now() + LOOK;
        if let Some((until, line)) = &mut self.awaited {
            line.take_if(|line| !line.poll(net).is_empty() || line.is_closed(net));
            let is_stopped = watch.plan().is_some_and(|plan| plan.is_stopped);
            if net.now() < *until && (line.is_some() || !(watch.is_balanced() || is_stopped)) {
                return;
            }
        }
        let Some(command) = self.command(watch).filter(|_| self.left > 0 && !open.is_empty())
        else {
            return;
        };
        let line = Line::open(net, self.chance.pick(open), 0);
        net.tell(format_args!("the operator on n{} sends {command}", line.node));
        line.send(net, &command);
        let is_hasty = self.chance.percent(50);
        let patience = if is_hasty { self.chance.below(80 * self.case.pace.hop) } else { PATIENCE };
        (self.left, self.awaited) = (self.left - 1, Some((net.now() + patience, Some(line))));
    }

    fn command(&mut self, watch: &Watch) -> Option<String> {
        let (nodes, plan) = (self.case.setup.nodes, watch.plan());
        let spare =
            Vec::from_iter((0..watch.shards.len()).filter(|at| watch.shards[*at].is_none()));
        let listed = plan.into_iter().flat_map(|plan| &plan.shards).map(|shard| shard.id);
        let listed = Vec::from_iter(listed.filter(|id| *id != ShardId::FIRST));
        let is_stopped = plan.is_some_and(|plan| plan.is_stopped);
        Some(match self.chance.below(10) {
            drawn if (is_stopped && drawn < 7) || (drawn == 0 && !listed.is_empty()) => {
                format!("SHARDS BALANCE {}", self.chance.pick(&[0, 0, 50_000]))
            }
            1 if !listed.is_empty() => "SHARDS STOP".to_owned(),
            // The cluster may already be a shard, which the plan can't tell from this second address.
            2 if self.chance.percent(30) => {
                format!(
                    "SHARDS ADD 127.0.0.2:{}",
                    9000 + self.chance.below((watch.shards.len() * nodes) as u64)
                )
            }
            drawn if !spare.is_empty() && (drawn < 7 || listed.is_empty()) => {
                let node =
                    self.chance.pick(&spare) * nodes + self.chance.below(nodes as u64) as usize;
                format!("SHARDS ADD localhost:{}", 9000 + node)
            }
            _ if listed.is_empty() => return None,
            _ => format!("SHARDS REMOVE {}", self.chance.pick(&listed)),
        })
    }

    /// Periodically sends SHARDS to a node, and fails if the report shows a move that was refused without cause. A
    /// change that does not fit its key only delays a move, so no other oracle would notice it. A deposed leader may
    /// get the same refusal, so rough cases skip this check.
    pub(super) fn check_report(&mut self, net: &mut Net, open: &[usize]) -> Result<(), Failure> {
        if let Some(mut line) = self.reporter.take_if(|_| self.reports_at <= net.now()) {
            line.leave(net);
            // A move of databases 1 and 2 waits for a member that a fault has hit, or that is joining.
            let may_lack_members = self.case.mood != Mood::Quiet || self.case.replacements > 0;
            let is_excused = |line: &str| {
                (may_lack_members && line.contains("all members of both"))
                    || (self.case.shortages > 0 && line.contains("it has no room"))
            };
            if let Some(Answer::Bulk(report)) = line.poll(net).pop()
                && let report = String::from_utf8_lossy(&report)
                && report.lines().any(|line| line.contains("takes no slots") && !is_excused(line))
            {
                return Err(Failure::new(Kind::Liveness, "errors", &report));
            }
        }
        if self.reporter.is_none() && self.case.mood != Mood::Rough {
            let line = Line::open(net, self.chance.pick(open), 0);
            line.send(net, "SHARDS");
            (self.reporter, self.reports_at) = (Some(line), net.now() + REPORT);
        }
        Ok(())
    }

    /// Returns a cluster that was removed at least `GRACE` ago, and can get empty disks.
    pub(super) fn used_up(&mut self, now: u64, watch: &Watch) -> Option<usize> {
        let plan = watch.plan().filter(|_| self.left > 0)?;
        (0..watch.shards.len()).find(|at| {
            let is_removed = watch.shards[*at].is_some_and(|shard| plan.get(shard).is_none());
            let since = &mut self.removed_at[*at];
            *since = is_removed.then(|| since.unwrap_or(now));
            since.is_some_and(|since| since + GRACE <= now)
        })
    }
}

//! Who adds and removes shards, and stops and resumes the moves. It often does not wait for one change to end before
//! it begins the next. A cluster that was removed gets empty disks, and can be added again.

use super::{
    case::{Case, MS, Mood},
    line::Line,
    net::Net,
    watch::Watch,
};
use crate::{
    chance::Chance,
    oracle::{Failure, Kind},
};
use base::shards::ShardId;
use data::command::op::Answer;

/// It looks so often whether the plan is reached, and gives up after so long.
const LOOK: u64 = 10 * MS;
const PATIENCE: u64 = 2000 * MS;
/// A refused move is shown for a second.
const REPORT: u64 = 250 * MS;
/// A removed shard runs on for so long, for requests may be on their way to it.
const GRACE: u64 = 200 * MS;

#[derive(Debug)]
pub(super) struct Operator<'a> {
    case: &'a Case,
    chance: Chance,
    /// How many commands it has yet to give.
    pub(super) left: u64,
    /// When it acts next.
    pub(super) turn: u64,
    /// Until then it waits for the reply on this line, and then for the plan to be reached.
    awaited: Option<(u64, Option<Line>)>,
    /// By cluster: since when it knows that it is removed.
    removed_at: Vec<Option<u64>>,
    /// It has asked for a report there, and when it reads that.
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

    /// `open` are the nodes that it may ask.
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
            // It may be a shard already, which the plan can't see by this address.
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

    /// Asks a node about the shards now and then. A change that does not fit its key only delays a move, so nothing
    /// else would show it. A deposed leader may be told the same, so this is not for rough cases.
    pub(super) fn check_report(&mut self, net: &mut Net, open: &[usize]) -> Result<(), Failure> {
        if let Some(mut line) = self.reporter.take_if(|_| self.reports_at <= net.now()) {
            line.leave(net);
            // Databases 1 and 2 wait for a member that a fault has struck, or that joins.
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

    /// A cluster that has been removed for a while.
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

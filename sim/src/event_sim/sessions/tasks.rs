//! What each kind of session sends, and the oracles for its replies.
//!
//! The sessions share a counter. Every value that a client has seen, by a READONLY read too, is committed. So no later
//! increment, ordinary read or snapshot may show a lower one. Nor may a READONLY read at a node with leases for
//! followers (L28).

use base::{proto::integer, shards::ShardState, slot::Slot};
use data::command::op::Answer;
use node::backup::{BackupReader, Piece};

use super::{
    producers::{Producers, Producing},
    revocations::{Revocation, Revocations},
    searches::{Searches, Searching},
    step::{Next, NodeView, View},
};
use crate::{
    case::{Case, Feature, Features, Op, Port, Session, Task},
    node_config::{MASTER_NAME, port_of},
    oracle::{Failure, Kind},
};

const COUNTER: &str = "session-counter";
const SELECT_COUNTER: &str = "SELECT 10";
const SELECT_COMMANDS: &str = "SELECT 8";
/// The errors which mean that a node did not understand a command.
const MISUNDERSTOOD: [&str; 3] = ["ERR syntax", "ERR unknown", "ERR wrong number"];
/// The commands of `commands.txt` that store what the last release can't read.
const EXTENDING: [&str; 3] = ["XCFGSET", "XIDMPRECORD", "XNACK"];
/// The part of a pause that must pass in real time. A node's clock may be 10 % fast.
const PAUSE_PERCENT: u64 = 90;

/// What all sessions have learned so far.
pub(in crate::event_sim) struct Tasks<'c> {
    case: &'c Case,
    /// The highest value of the counter that a client has seen.
    seen: i64,
    /// Number of increments that were sent.
    sent: i64,
    /// Whether other clients may delete the counter.
    is_flushed: bool,
    /// Until when a failover that an operator has requested may take place.
    pub(in crate::event_sim) failover_until_us: u64,
    /// The ports that have given a client what it asked for.
    pub(in crate::event_sim) used: Features,
    producers: Producers,
    pub(in crate::event_sim) revocations: Revocations,
    pub(in crate::event_sim) searches: Searches<'c>,
}

/// The state of a session that has begun.
pub(super) struct Progress {
    session: Session,
    /// The run, and [`Tasks::seen`], when the session began.
    before: View,
    seen_before: i64,
    stage: Stage,
}

enum Stage {
    /// The session waits for the replies to its first commands.
    Begun,
    /// The session reads a snapshot, in which it has found this value of the counter.
    Copying(BackupReader, i64),
    /// The session has sent a write to this node, which is paused.
    Held(usize),
    Producing(Producing),
    Revoking(Revocation),
    Searching(Searching),
}

impl<'c> Tasks<'c> {
    pub(super) fn new(case: &'c Case) -> Self {
        let mut ops = case.workload.steps.iter().flat_map(|step| &step.ops);
        let is_flushed = ops.any(|op| matches!(op, Op::FlushAll));
        Self {
            case,
            seen: 0,
            sent: 0,
            is_flushed,
            failover_until_us: 0,
            used: Features::default(),
            producers: Producers::default(),
            revocations: Revocations::default(),
            searches: Searches::new(case),
        }
    }

    /// Returns the state and the first commands of a session.
    pub(super) fn begin(&mut self, session: Session, view: &View) -> (Progress, Vec<String>) {
        let mut stage = Stage::Begun;
        let commands = match &session.task {
            Task::Commands(commands) => {
                let extends =
                    |command: &str| EXTENDING.iter().any(|name| command.starts_with(name));
                let sent =
                    commands.iter().filter(|it| !extends(it) || self.may_extend_streams(view));
                [SELECT_COMMANDS.to_owned()].into_iter().chain(sent.cloned()).collect()
            }
            Task::Failover => vec![match session.port {
                Port::Cluster => "CLUSTER FAILOVER".to_owned(),
                Port::Main => "FAILOVER".to_owned(),
                Port::Sentinel => format!("SENTINEL FAILOVER {MASTER_NAME}"),
            }],
            Task::FindMaster => vec![format!("SENTINEL GET-MASTER-ADDR-BY-NAME {MASTER_NAME}")],
            Task::Increment => self.increment(),
            Task::Pause { for_ms, holds_reads } => {
                let mode = if *holds_reads { "ALL" } else { "WRITE" };
                vec![format!("CLIENT PAUSE {for_ms} {mode}")]
            }
            Task::Produce(production) => {
                let (producing, commands) = self.producers.begin(session.node, *production);
                stage = Stage::Producing(producing);
                commands
            }
            Task::ReadOnly => {
                let get = &format!("GET {COUNTER}");
                [SELECT_COUNTER, "READONLY", get, "READWRITE", get].map(str::to_owned).to_vec()
            }
            Task::Revoke { .. } => {
                let (revocation, commands) = self.revocations.begin();
                stage = Stage::Revoking(revocation);
                commands
            }
            Task::Search(pipelines) => {
                let (searching, commands) = self.searches.begin(session.node, pipelines, view);
                stage = Stage::Searching(searching);
                commands
            }
            Task::Snapshot => self.snapshot(),
            Task::SwitchDatabases => vec!["STRONGDATABASES ALL".to_owned()],
        };
        let (before, seen_before) = (view.clone(), self.seen);
        (Progress { session, before, seen_before, stage }, commands)
    }

    /// Checks the replies to a session's last commands, and decides what it does next.
    pub(super) fn on_answers(
        &mut self,
        progress: &mut Progress,
        answers: &[Answer<'_>],
        view: &View,
    ) -> Result<Next, Failure> {
        if let Stage::Searching(searching) = &mut progress.stage {
            return self.searches.on_answers(searching, answers, view);
        }
        let is_misunderstood = |answer: &Answer<'_>| match answer {
            Answer::Error(error) => MISUNDERSTOOD.iter().any(|start| error.starts_with(start)),
            _ => false,
        };
        if answers.iter().any(is_misunderstood) {
            let detail = format!("{:?} was answered {answers:?}", progress.session);
            return Err(Failure::new(Kind::Safety, "replies", &detail));
        }
        if let Stage::Producing(producing) = &mut progress.stage {
            return self.producers.on_answers(
                producing,
                answers,
                (view, self.is_flushed || view.has_lost),
            );
        }
        if let Stage::Revoking(revocation) = &mut progress.stage {
            return self.revocations.on_answers(revocation, &progress.session.task, answers, view);
        }
        match (&progress.session.task, answers) {
            (Task::FindMaster, [Answer::List(address)]) => {
                self.used.add(Feature::SentinelPort);
                self.check_master(progress.session.node, address, view)?;
            }
            (Task::Increment, [Answer::Ok, Answer::Integer(value)]) => {
                self.check_counter(progress, *value, progress.seen_before + 1, view)?;
            }
            (Task::Pause { .. }, [Answer::Ok]) => return Ok(self.try_write(progress, view)),
            (Task::Pause { for_ms, .. }, [Answer::Ok, Answer::Integer(_)])
                if !self.may_fail_over(progress) =>
            {
                check_pause(progress, *for_ms, view)?;
            }
            (Task::ReadOnly, [Answer::Ok, Answer::Ok, first, Answer::Ok, fresh]) => {
                let node = progress.before.nodes[progress.session.node];
                let least = if node.has_follower_leases { progress.seen_before } else { 0 };
                if let Some(first) = number(first) {
                    self.check_counter(progress, first, least, view)?;
                }
                if let Some(fresh) = number(fresh) {
                    let least = progress.seen_before.max(number(first).unwrap_or(0));
                    self.check_counter(progress, fresh, least, view)?;
                }
            }
            (Task::Snapshot, [Answer::Bulk(part)]) => return self.copy(progress, part, view),
            (Task::SwitchDatabases, [Answer::Ok]) => self.check_switch(progress, view)?,
            // Other replies are errors, or those to commands whose effects the oracles `log`, `replica` and `recovery`
            // check.
            _ => {}
        }
        Ok(Next::Close)
    }

    /// Decides what a session does whose connection has ended, or whose replies take too long.
    pub(super) fn on_silence(
        &mut self,
        progress: &mut Progress,
        view: &View,
    ) -> Result<Next, Failure> {
        match progress.stage {
            Stage::Producing(_) => self.on_answers(progress, &[], view),
            _ => Ok(Next::Close),
        }
    }

    /// Whether clients may try to use producers and XNACK. The cluster refuses that while a member runs the last
    /// release. But if such a node only joins later, it is refused itself, and no operator of a run upgrades it.
    pub(super) fn may_extend_streams(&self, view: &View) -> bool {
        !view.has_old_node || (self.case.shards.is_none() && self.has_fixed_members())
    }

    fn increment(&mut self) -> Vec<String> {
        self.sent += 1;
        vec![SELECT_COUNTER.to_owned(), format!("INCR {COUNTER}")]
    }

    fn slot(&self) -> u32 {
        Slot::of(COUNTER.as_bytes(), self.case.config.slots).0
    }

    fn snapshot(&self) -> Vec<String> {
        vec![format!("SNAPSHOT {0} {0}", self.slot())]
    }

    /// Checks a value of the counter, which must be at least `least`.
    fn check_counter(
        &mut self,
        Progress { session, .. }: &Progress,
        value: i64,
        least: i64,
        view: &View,
    ) -> Result<(), Failure> {
        let least = if self.is_flushed || view.has_lost { 0 } else { least };
        if !(least..=self.sent).contains(&value) {
            let detail = format!("{session:?} got {value}, and not {least} to {}", self.sent);
            return Err(Failure::new(Kind::Safety, "counter", &detail));
        }
        self.seen = self.seen.max(value);
        self.used.add_if(Feature::ClusterPort, session.port == Port::Cluster);
        Ok(())
    }

    /// Checks that a Sentinel has named a leader.
    fn check_master(
        &self,
        asked: usize,
        address: &[Answer<'_>],
        view: &View,
    ) -> Result<(), Failure> {
        let port = address.get(1).and_then(number);
        let is_named = |node| port == Some(port_of(Port::Main, node).into());
        let mut members = self.case.cluster_of(asked);
        if members.any(|node| is_named(node) && view.nodes[node].has_led)
            || !self.has_fixed_members()
        {
            return Ok(());
        }
        let detail =
            format!("n{asked} names port {port:?} as the master, whose node has never led");
        Err(Failure::new(Kind::Safety, "sentinel", &detail))
    }

    /// Checks that all members have an acknowledged STRONGDATABASES. With shards, that concerns the nodes which were
    /// in a listed shard from before the command until its reply.
    fn check_switch(&self, progress: &Progress, view: &View) -> Result<(), Failure> {
        let asked = &progress.before.nodes[progress.session.node];
        let lacks = |(before, now): (&NodeView, &NodeView)| {
            now.lacks_switch
                && (self.case.shards.is_none()
                    || [asked, before, now].iter().all(|node| node.is_in_listed_shard))
        };
        match progress.before.nodes.iter().zip(&view.nodes).position(lacks) {
            Some(node) if self.has_fixed_members() => {
                let detail = format!("n{node} lacks an acknowledged STRONGDATABASES");
                Err(Failure::new(Kind::Safety, "switch", &detail))
            }
            _ => Ok(()),
        }
    }

    /// Whether each node keeps its address and stays a member.
    fn has_fixed_members(&self) -> bool {
        let replaces = self.case.shards.as_ref().is_some_and(|shards| shards.replacements > 0);
        !self.case.changes_members() && !replaces
    }

    /// After a confirmed pause, sends a write to the next member, unless that one need not be paused: a pause does not
    /// hold at a node that has started or joined since, and a requested failover may end it.
    fn try_write(&mut self, progress: &mut Progress, view: &View) -> Next {
        let members = self.case.cluster_of(progress.session.node);
        let node = members.start + (progress.session.node + 1) % members.len();
        let (before, now) = (progress.before.nodes[node], view.nodes[node]);
        let has_stayed = now.listens && before.incarnation == now.incarnation;
        let may_end = self.may_fail_over(progress);
        if !has_stayed || may_end || !self.has_fixed_members() {
            return Next::Close;
        }
        progress.stage = Stage::Held(node);
        Next::SendTo(node, self.increment())
    }

    /// Whether a requested failover may have taken place since the session began.
    const fn may_fail_over(&self, progress: &Progress) -> bool {
        self.failover_until_us > progress.before.now_us
    }

    /// Takes the next reply to SNAPSHOT. The first is the shard state, which is empty without shards.
    fn copy(&mut self, progress: &mut Progress, part: &[u8], view: &View) -> Result<Next, Failure> {
        let Stage::Copying(reader, value) = &mut progress.stage else {
            if ShardState::decode(part).is_some_and(|state| !state.serves(self.slot())) {
                return Ok(Next::Close);
            }
            progress.stage = Stage::Copying(BackupReader::default(), 0);
            return Ok(Next::Send(self.snapshot()));
        };
        match reader.take(part) {
            Ok(Piece::AllAreStrong(_) | Piece::Begin(_)) => {}
            Ok(Piece::End) => {
                let value = *value;
                self.check_counter(progress, value, progress.seen_before, view)?;
                return Ok(Next::Close);
            }
            Ok(Piece::Keys(keys)) => {
                if let Some((_, record)) = keys.iter().find(|(_, it)| it.key == COUNTER.as_bytes())
                {
                    *value = record.value.and_then(integer).unwrap_or(-1);
                }
            }
            Err(error) => {
                let detail = format!("{:?} got a malformed part: {error:?}", progress.session);
                return Err(Failure::new(Kind::Safety, "backup", &detail));
            }
        }
        Ok(Next::Send(self.snapshot()))
    }
}

/// Checks that the write which has just been acknowledged has waited for the end of the pause.
fn check_pause(progress: &Progress, for_ms: u64, view: &View) -> Result<(), Failure> {
    let passed_ms = (view.now_us - progress.before.now_us) / 1000;
    match progress.stage {
        Stage::Held(node) if passed_ms < for_ms * PAUSE_PERCENT / 100 => {
            let detail =
                format!("n{node} has run a write {passed_ms} ms into a pause of {for_ms} ms");
            Err(Failure::new(Kind::Safety, "pause", &detail))
        }
        Stage::Begun
        | Stage::Copying(..)
        | Stage::Held(_)
        | Stage::Producing(_)
        | Stage::Revoking(_)
        | Stage::Searching(_) => Ok(()),
    }
}

/// Returns the number in a string reply. A missing key counts as 0.
fn number(answer: &Answer<'_>) -> Option<i64> {
    match answer {
        Answer::Bulk(digits) => integer(digits),
        Answer::Nil => Some(0),
        _ => None,
    }
}

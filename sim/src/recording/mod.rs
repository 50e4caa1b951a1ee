//! A recorded run: what nodes and clients sent to each other, and the data and leaders of each node
//! over time.
//!
//! Recording has no influence on the run, so its hash stays the same. Hosts are numbered as in the
//! trace: nodes first, then clients.

use std::collections::BTreeSet;

use base::probe::Hook;
use node::Node;
use raft::Term;

use crate::{
    case::Case,
    history::Entry,
    oracle::{DbKey, Observed},
};

mod frame_keys;
mod moment;
mod view;
mod wire;

pub use moment::Moment;
pub use view::{Change, Office};
pub use wire::{Fate, Message};

use view::View;
use wire::Wire;

/// Hooks that are not recorded, because they only accompany a message that is recorded anyway.
const WITH_A_MESSAGE: [Hook; 9] = [
    Hook::AckSent,
    Hook::TransferSent,
    Hook::Forwarded,
    Hook::ForwardTaken,
    Hook::FrameHeld,
    Hook::OfferSent,
    Hook::Stood,
    Hook::VoteSent,
    Hook::QuorumFetched,
];

#[derive(Debug, Default)]
pub struct Recording {
    /// Number of `Moment`s created so far.
    order: u64,
    /// Number of hosts that are nodes.
    nodes: usize,
    wire: Wire,
    views: Vec<View>,
    /// All messages, in the order in which they were sent.
    pub messages: Vec<Message>,
    pub incarnations: Vec<Incarnation>,
    pub faults: Vec<FaultSpan>,
    /// Hooks that nodes reached, elections that they won, and the times at which they started or stopped voting.
    pub marks: Vec<Mark>,
    /// Every change of a node's data.
    pub changes: Vec<Change>,
    /// Every change of the leader that a node follows, or of its term.
    pub offices: Vec<Office>,
    /// When clients sent requests and received replies: the moment, the index of the entry in the history, and whether
    /// the event is the reply.
    pub client_events: Vec<(Moment, usize, bool)>,
    /// When the final phase began: the last fault had ended, and only the case's `core` nodes stayed up.
    pub quiet_us: Option<u64>,
    /// When the simulator first detected a violation during the run, and in which node's turn.
    pub alarm: Option<(u64, usize)>,
    /// The input of the oracles, without the history and the replicas.
    pub evidence: Observed,
    /// When the run ended.
    pub end_us: u64,
    /// The history, if a panic ended the run.
    pub history: Vec<Entry>,
}

/// One incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation {
    pub node: usize,
    /// The number of the incarnation, counted from 1.
    pub number: u64,
    /// When the incarnation began.
    pub from: Moment,
    /// When the incarnation ended, if it has.
    pub to: Option<Moment>,
}

/// The period during which a fault was active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultSpan {
    /// The index of the fault in the case.
    pub index: usize,
    /// When the fault began.
    pub from: Moment,
    /// When the fault ended, if it has.
    pub to: Option<Moment>,
}

/// An event of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    pub at: Moment,
    pub node: usize,
    pub what: MarkKind,
}

/// The event of a [`Mark`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MarkKind {
    /// The node reached a hook this many times in one turn.
    Passed(Hook, u32),
    /// The node started (`true`) or stopped (`false`) voting in the strong database.
    Votes(bool),
    /// The node became the leader of this term.
    Won(Term),
}

impl Recording {
    /// Creates an empty recording for a case.
    pub fn new(case: &Case) -> Self {
        let nodes = case.config.nodes;
        let mut known: BTreeSet<DbKey> = BTreeSet::new();
        for db in 0..3 {
            let keys = case.workload.steps.iter().flat_map(|step| &step.ops);
            known.extend(keys.flat_map(|op| op.keys()).map(|key| (db, key.as_bytes().to_vec())));
            known.extend((0..nodes).map(|node| (db, format!("probe{node}").into_bytes())));
        }
        let keys = known.into_iter().filter(|(db, _)| *db == 0).map(|(_, key)| key);
        Self {
            nodes,
            wire: Wire::new(nodes, keys.collect()),
            views: vec![View::default(); nodes],
            ..Self::default()
        }
    }

    fn moment(&mut self, at_us: u64) -> Moment {
        self.order += 1;
        self.end_us = self.end_us.max(at_us);
        Moment { at_us, order: self.order }
    }

    /// Records a connection between the hosts `a` and `b`. Each direction is a stream, identified by its receiving end.
    pub fn on_connect(&mut self, ends: (usize, usize), a: usize, b: usize) {
        self.wire.on_connect(ends, a, b);
    }

    /// Records that segment `number` of a stream is sent to `end`.
    pub fn on_sent(&mut self, at_us: u64, end: usize, number: u64, bytes: &[u8]) {
        let at = self.moment(at_us);
        self.wire.on_sent(at, end, number, bytes, &mut self.messages);
    }

    /// Records that the owner of `end` has read `size` bytes.
    pub fn on_read(&mut self, at_us: u64, end: usize, size: usize) {
        let at = self.moment(at_us);
        self.wire.on_read(at, end, size, &mut self.messages);
    }

    /// Records that the unread segments up to `number` will never be read at `end`.
    pub fn on_lost(&mut self, at_us: u64, end: usize, number: u64) {
        let at = self.moment(at_us);
        self.wire.on_lost(at, end, number, &mut self.messages);
    }

    /// Returns the number of bytes that nodes have read of incomplete messages.
    pub fn unfinished(&self) -> u64 {
        self.wire.unfinished()
    }

    /// Records that a client sends the requests with these indexes in the history.
    pub fn on_asked(&mut self, at_us: u64, client: usize, entries: std::ops::Range<usize>) {
        for entry in entries.clone() {
            let at = self.moment(at_us);
            self.client_events.push((at, entry, false));
        }
        self.wire.on_asked(self.nodes + client, entries);
    }

    /// Records that a client has received the reply for this entry of the history.
    pub fn on_answered(&mut self, at_us: u64, entry: usize) {
        let at = self.moment(at_us);
        self.client_events.push((at, entry, true));
    }

    /// Records that a node starts its incarnation `number`.
    pub fn on_started(&mut self, at_us: u64, node: usize, number: u64) {
        let from = self.moment(at_us);
        self.incarnations.push(Incarnation { node, number, from, to: None });
    }

    /// Records that the current incarnation of a node ends.
    pub fn on_ended(&mut self, at_us: u64, node: usize) {
        let at = self.moment(at_us);
        if let Some(incarnation) =
            self.incarnations.iter_mut().rfind(|incarnation| incarnation.node == node)
        {
            incarnation.to.get_or_insert(at);
        }
        self.offices.extend(self.views[node].forget(at, node));
    }

    pub fn on_fault(&mut self, at_us: u64, index: usize) {
        let from = self.moment(at_us);
        self.faults.push(FaultSpan { index, from, to: None });
    }

    pub fn on_fault_over(&mut self, at_us: u64, index: usize) {
        let at = self.moment(at_us);
        let mut faults = self.faults.iter_mut();
        if let Some(fault) = faults.find(|fault| fault.index == index && fault.to.is_none()) {
            fault.to = Some(at);
        }
    }

    /// Records that a node has reached a hook `count` times in its turn.
    pub fn on_passed(&mut self, at_us: u64, node: usize, hook: Hook, count: u32) {
        if !WITH_A_MESSAGE.contains(&hook) {
            let at = self.moment(at_us);
            self.marks.push(Mark { at, node, what: MarkKind::Passed(hook, count) });
        }
    }

    /// Records how a node's data, term, leader and voting status have changed in a turn.
    pub fn on_turn(&mut self, at_us: u64, id: usize, node: &Node) {
        let at = self.moment(at_us);
        let view = &mut self.views[id];
        view.compare_store(
            at,
            id,
            (node.databases(), node.raft_applied().is_some()),
            &mut self.changes,
        );
        let office = view.office_now(at, id, node.raft());
        self.offices.extend(office);
        let won = office.and_then(|_| node.raft().leads());
        let voted = view.votes_now(node.votes());
        let what = [won.map(MarkKind::Won), voted.map(MarkKind::Votes)];
        self.marks.extend(what.into_iter().flatten().map(|what| Mark { at, node: id, what }));
    }

    /// Records that the simulator has detected a violation in a node's turn. Only the first one is kept.
    pub fn on_alarm(&mut self, at_us: u64, node: usize) {
        self.alarm.get_or_insert((at_us, node));
    }
}

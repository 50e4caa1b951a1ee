//! The data and leaders of a node after its last turn.

use std::collections::BTreeMap;

use base::record::{Ballot, Db, NodeId};
use data::store::Store;
use node::Node;

use super::moment::Moment;
use crate::oracle::{DbKey, State, digest, records};

/// A change of one key on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub at: Moment,
    pub node: usize,
    pub key: DbKey,
    /// The new record. None if the key is gone.
    pub state: Option<State>,
}

/// A change of one slot of the strong database on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotState {
    pub at: Moment,
    pub node: usize,
    pub slot: u32,
    /// The leader that the node follows.
    pub leader: Option<NodeId>,
    /// The ballot that it has promised.
    pub promised: Ballot,
}

#[derive(Clone, Debug)]
pub(super) struct View {
    digests: [u128; Db::COUNT],
    held: BTreeMap<DbKey, u128>,
    slot_states: Vec<(Option<NodeId>, Ballot)>,
    votes: bool,
}

impl View {
    pub(super) fn new(slots: u32) -> Self {
        let slot_states = vec![(None, Ballot::NONE); slots as usize];
        Self { digests: [0; Db::COUNT], held: BTreeMap::new(), slot_states, votes: false }
    }

    /// The node has ended. Changes of its data by the restart are recorded after the next
    /// incarnation's first turn.
    pub(super) fn forget(&mut self, at: Moment, node: usize, slot_states: &mut Vec<SlotState>) {
        self.votes = false;
        for (slot, office) in self.slot_states.iter_mut().enumerate() {
            if office.0.take().is_some() {
                let promised = office.1;
                slot_states.push(SlotState { at, node, slot: slot as u32, leader: None, promised });
            }
        }
    }

    pub(super) fn compare_store(
        &mut self,
        at: Moment,
        node: usize,
        store: &Store,
        changes: &mut Vec<Change>,
    ) {
        let digests = Db::ALL.map(|db| digest(store, db));
        if digests == self.digests {
            return;
        }
        self.digests = digests;
        let mut gone = std::mem::take(&mut self.held);
        for record in Db::ALL.into_iter().flat_map(|db| records(store, db)) {
            let key = (record.db.number(), record.key.to_vec());
            let version = record.version.to_bits();
            if gone.remove(&key) != Some(version) {
                let value = record.value.map(<[u8]>::to_vec);
                let state = State { version, value, expires_at_ms: record.expires_at_ms };
                changes.push(Change { at, node, key: key.clone(), state: Some(state) });
            }
            self.held.insert(key, version);
        }
        changes.extend(gone.into_keys().map(|key| Change { at, node, key, state: None }));
    }

    /// The slots that the node has won since its last turn.
    pub(super) fn compare_slots(
        &mut self,
        at: Moment,
        id: usize,
        node: &Node,
        slot_states: &mut Vec<SlotState>,
    ) -> Vec<u32> {
        let mut won = Vec::new();
        for (slot, before) in self.slot_states.iter_mut().enumerate() {
            let slot = slot as u32;
            let now = (
                node.raft().leader(),
                Ballot::new(
                    node.raft().term().0 & Ballot::COUNTER_MAX,
                    node.raft().leader().unwrap_or(NodeId(0)),
                ),
            );
            if now == *before {
                continue;
            }
            let leads =
                |office: (Option<NodeId>, Ballot)| office.0.is_some_and(|l| l.index() == id);
            if leads(now) && !(leads(*before) && before.1 == now.1) {
                won.push(slot);
            }
            *before = now;
            slot_states.push(SlotState { at, node: id, slot, leader: now.0, promised: now.1 });
        }
        won
    }

    /// Whether the node votes, if that has changed.
    pub(super) fn votes_now(&mut self, votes: bool) -> Option<bool> {
        (std::mem::replace(&mut self.votes, votes) != votes).then_some(votes)
    }
}

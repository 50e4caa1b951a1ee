//! Tracks the data and the leader of a node as of its last turn, in order to detect changes.

use std::collections::BTreeMap;

use base::record::{Db, NodeId};
use data::store::Databases;
use raft::{Raft, Term};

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

/// A change of the term or the leader that one node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Office {
    pub at: Moment,
    pub node: usize,
    pub term: Term,
    /// The leader that the node knows, which may be the node itself.
    pub leader: Option<NodeId>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct View {
    digests: [u128; Db::COUNT],
    is_loading: bool,
    held: BTreeMap<DbKey, u128>,
    office: (Term, Option<NodeId>),
    votes: bool,
}

impl View {
    /// Handles the end of the node's process, and returns the change to having no leader, if it had one. Changes to its
    /// data by the restart are recorded after the next incarnation's first turn.
    pub(super) fn forget(&mut self, at: Moment, node: usize) -> Option<Office> {
        self.votes = false;
        self.office.1.take().map(|_| Office { at, node, term: self.office.0, leader: None })
    }

    pub(super) fn compare_store(
        &mut self,
        at: Moment,
        node: usize,
        (databases, is_whole): (Databases<'_>, bool),
        changes: &mut Vec<Change>,
    ) {
        let digests = Db::ALL.map(|db| digest(databases, db));
        // Tables that are loading a snapshot have its version before they have its keys.
        let is_loading = std::mem::replace(&mut self.is_loading, !is_whole) || !is_whole;
        if digests == self.digests && !is_loading {
            return;
        }
        self.digests = digests;
        let mut gone = std::mem::take(&mut self.held);
        for record in Db::ALL.into_iter().flat_map(|db| records(databases, db)) {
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

    /// Returns the term and the leader if either has changed since the last call.
    pub(super) fn office_now(&mut self, at: Moment, node: usize, raft: &Raft) -> Option<Office> {
        let now @ (term, leader) = (raft.term(), raft.leader());
        (std::mem::replace(&mut self.office, now) != now).then_some(Office {
            at,
            node,
            term,
            leader,
        })
    }

    /// Returns `Some(votes)` if the node's voting status has changed since the last call.
    pub(super) fn votes_now(&mut self, votes: bool) -> Option<bool> {
        (std::mem::replace(&mut self.votes, votes) != votes).then_some(votes)
    }
}

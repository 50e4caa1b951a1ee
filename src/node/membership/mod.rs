//! Changes of the members (`docs/reconfiguration.md`).
//!
//! A command passes [`requests`], which suggests a map to the leader. That appends it to the log,
//! and every node [`adopt`]s it once it is committed. Members then [`report`] how far they are, until the
//! leader can propose the next step. [`list`] shows all of that. A learner without data has the
//! operations of its clients [`relayed`].

use std::collections::BTreeMap;

use crate::{
    Node,
    driver::Action,
    membership::requests::Request,
    wire::{PROTOCOL, PROTOCOL_OLDEST},
};
use base::{
    members::{Map, Votes},
    record::{Ballot, NodeId},
    time::{Instant, Now},
};
use log::{Batch, Entry};

mod adopt;
mod list;
mod relayed;
mod report;
mod requests;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Membership {
    /// The newest chosen map, where it is not this node's own: while the log is replayed, and for good if
    /// it does not list this node.
    newer: Option<Map>,
    /// A proposal of the next map that this node has accepted under a release before Raft.
    accepted: Option<(Ballot, Map)>,
    requests: Vec<Request>,
    /// By peer: the newest version that it spoke when it was last met.
    protocols: BTreeMap<NodeId, u64>,
    /// Since when the present step has had all members that it needs.
    since: Instant,
    /// The batch of the log that has the map, until the driver is told.
    unsaved: Option<Batch>,
    /// When to look at what is under way; none if nothing is.
    pub(crate) due_at: Option<Instant>,
}

impl Membership {
    /// Replays an entry of the log.
    pub(crate) fn recover(&mut self, entry: &Entry<'_>) {
        match *entry {
            Entry::Map { ballot: Ballot::NONE, map } => {
                self.newer = self
                    .newer
                    .take()
                    .into_iter()
                    .chain(Map::decode(map))
                    .max_by_key(|map| map.epoch);
            }
            Entry::Map { ballot, map } => {
                let all = self
                    .accepted
                    .take()
                    .into_iter()
                    .chain(Map::decode(map).map(|map| (ballot, map)));
                self.accepted = all.max_by_key(|(ballot, map)| (map.epoch, *ballot));
            }
            Entry::Protocol { member, version } => {
                self.protocols.insert(member, version);
            }
            _ => {}
        }
    }

    /// All durable state, for a checkpoint.
    pub(crate) fn log(&self, own: &Map, out: &mut Vec<u8>) {
        let chosen = self.newer.as_ref().unwrap_or(own);
        if !chosen.is_first() {
            Entry::Map { ballot: Ballot::NONE, map: &chosen.encode() }.encode(out);
        }
        if let Some((ballot, map)) = &self.accepted {
            Entry::Map { ballot: *ballot, map: &map.encode() }.encode(out);
        }
        for (&member, &version) in &self.protocols {
            Entry::Protocol { member, version }.encode(out);
        }
    }
}

impl Node {
    /// The newest map that this node knows.
    #[must_use]
    pub fn map(&self) -> &Map {
        self.membership.newer.as_ref().unwrap_or_else(|| self.members.map())
    }

    /// Whether this node is no member any more. It then serves nothing, and wants to stop.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.map().get(self.members.me()).is_none()
    }

    /// The newest version of the protocol that a member speaks, if it was ever met.
    fn protocol_of(&self, member: NodeId) -> Option<u64> {
        if member == self.members.me() {
            return Some(PROTOCOL.into());
        }
        self.membership.protocols.get(&member).copied()
    }

    /// Whether a member spoke this node's version of the protocol in its last hello.
    pub(crate) fn is_upgraded(&self, member: NodeId) -> bool {
        self.protocol_of(member).is_none_or(|version| version >= PROTOCOL.into())
    }

    /// A member has said hello.
    pub(crate) fn on_protocol(&mut self, member: NodeId, version: u64) {
        if self.membership.protocols.insert(member, version) != Some(version) {
            let mut entry = Vec::new();
            Entry::Protocol { member, version }.encode(&mut entry);
            self.replica.group_commit.log_entries(&entry);
        }
        self.note_outdated();
    }

    /// A log that knows no member's version is of the release before, which all of them ran then.
    pub(crate) fn resume_protocols(&mut self) {
        if self.membership.protocols.is_empty()
            && self.voting.formation.is_formed()
            && self.map().is_first()
        {
            let peers: Vec<NodeId> = self.members.peers().collect();
            peers.into_iter().for_each(|peer| self.on_protocol(peer, PROTOCOL_OLDEST.into()));
        }
        self.note_outdated();
    }

    fn note_outdated(&mut self) {
        let outdated: Votes = self.members.peers().filter(|id| !self.is_upgraded(*id)).collect();
        self.peers.iter_mut().for_each(|peer| peer.is_outdated = outdated.contains(peer.id));
    }

    /// Asks the leader to append a map, which it does unless it is busy.
    fn suggest(&mut self, mut map: Map) {
        self.name_formation(&mut map);
        self.strong.suggest(&map);
    }

    /// Goes on with what is under way, and repeats with each heartbeat what may have been lost.
    pub(crate) fn run_membership(&mut self, now: Now) {
        let Some(due_at) = self.membership.due_at else { return };
        if due_at <= now.mono {
            self.membership.due_at = Some(now.mono + self.setup.timing.heartbeat);

            self.run_requests(now);
            let is_unfinished = !self.is_removed() && self.push_on(now);
            let Membership { requests, unsaved, due_at, .. } = &mut self.membership;
            if !is_unfinished && requests.is_empty() && unsaved.is_none() {
                *due_at = None;
            }
        }

        let group_commit = &self.replica.group_commit;
        if self.membership.unsaved.take_if(|batch| group_commit.is_durable(*batch)).is_some() {
            self.actions.push_back(Action::SaveMap);
        }
    }
}

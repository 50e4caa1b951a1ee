//! Changes of the members (`docs/reconfiguration.md`).
//!
//! A command passes [`requests`], which suggests a map to the coordinator. That has it chosen
//! ([`choice`]), and every node [`adopt`]s it. Members then [`report`] how far they are, until the
//! coordinator can propose the next step. [`list`] shows all of that. A learner without data has the
//! operations of its clients [`relayed`].

use std::collections::BTreeMap;

use crate::{
    Node,
    driver::Action,
    membership::{choice::Round, requests::Request},
    wire::{PROTOCOL, PROTOCOL_OLDEST, PROTOCOL_WITH_MAPS},
};
use base::{
    members::Map,
    record::{Ballot, NodeId},
    time::{Instant, Now},
};
use log::{Batch, Entry};

mod adopt;
mod choice;
mod list;
mod relayed;
mod report;
mod requests;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Membership {
    /// The newest chosen map, where it is not this node's own: while the log is replayed, and for good if
    /// it does not list this node.
    newer: Option<Map>,
    /// The proposal of the next map that this node has accepted.
    accepted: Option<(Ballot, Map)>,
    /// In the coordinator.
    round: Option<Round>,
    last_round: u64,
    requests: Vec<Request>,
    /// By peer: the newest version that it spoke when it was last met.
    protocols: BTreeMap<NodeId, u64>,
    /// One of them is older than [`PROTOCOL_WITH_MAPS`].
    pub(crate) has_outdated: bool,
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

    /// The proposal of the next map that this node has accepted.
    #[must_use]
    pub fn accepted_map(&self) -> Option<&Map> {
        self.membership.accepted.as_ref().map(|(_, map)| map)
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
        let least = (!self.members.map().is_first()).then_some(PROTOCOL_WITH_MAPS.into());
        self.membership.protocols.get(&member).copied().max(least)
    }

    /// Whether a member spoke at least this version of the protocol in its last hello.
    pub(crate) fn speaks(&self, member: NodeId, version: u16) -> bool {
        self.protocol_of(member) >= Some(version.into())
    }

    /// Whether a member knows changes of the members, and scripts.
    pub(crate) fn is_upgraded(&self, member: NodeId) -> bool {
        self.speaks(member, PROTOCOL_WITH_MAPS)
    }

    /// A member has said hello.
    pub(crate) fn on_protocol(&mut self, member: NodeId, version: u64) {
        if self.membership.protocols.insert(member, version) != Some(version) {
            let mut entry = Vec::new();
            Entry::Protocol { member, version }.encode(&mut entry);
            self.replica.group_commit.log_entries(&entry);
            self.note_outdated();
        }
    }

    /// A log that knows no member's version is of the release before, which all of them ran then.
    pub(crate) fn resume_protocols(&mut self) {
        if self.membership.protocols.is_empty()
            && self.formation.is_formed()
            && self.map().is_first()
        {
            let peers: Vec<NodeId> = self.members.peers().collect();
            peers.into_iter().for_each(|peer| self.on_protocol(peer, PROTOCOL_OLDEST.into()));
        }
        self.note_outdated();
    }

    fn note_outdated(&mut self) {
        self.membership.has_outdated =
            self.membership.protocols.keys().any(|peer| !self.is_upgraded(*peer));
    }

    /// Goes on with what is under way, and repeats with each heartbeat what may have been lost.
    pub(crate) fn run_membership(&mut self, now: Now) {
        let Some(due_at) = self.membership.due_at else { return };
        if due_at <= now.mono {
            self.membership.due_at = Some(now.mono + self.timing.heartbeat);
            self.repeat_round();
            self.run_requests(now);
            let is_unfinished = !self.is_removed() && self.push_on(now);
            let Membership { round, requests, unsaved, due_at, .. } = &mut self.membership;
            if !is_unfinished && round.is_none() && requests.is_empty() && unsaved.is_none() {
                *due_at = None;
            }
        }
        self.run_round(now);
        let group_commit = &self.replica.group_commit;
        if self.membership.unsaved.take_if(|batch| group_commit.is_durable(*batch)).is_some() {
            self.actions.push_back(Action::SaveMap);
        }
    }
}

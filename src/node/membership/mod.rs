//! Membership changes (`docs/reconfiguration.md`).
//!
//! A command goes to [`requests`], which suggests a configuration (a `Map`) to the leader. The leader appends it to the
//! log, and every node [`adopt`]s it once it is committed. Members then [`report`] their progress, until the leader can
//! propose the next step. [`list`] displays all of that. `requests`, `report` and `list` only read state, from a
//! [`report::Survey`], and the node carries out what they decide.

use std::collections::BTreeMap;

use crate::{
    LinkId,
    conn::Ticket,
    ctx::Exchange,
    replica::group_commit::GroupCommit,
    wire::{PROTOCOL_NEWEST, PROTOCOL_OLDEST, PROTOCOL_PREVIOUS},
};
use base::{
    members::{Change, Map, Members},
    record::{Ballot, NodeId},
    time::{Instant, Millis},
};
use log::{Batch, Entry};

mod adopt;
pub(crate) mod list;
pub(crate) mod report;
pub(crate) mod requests;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Membership {
    /// The newest chosen configuration, if it is not the one that this node runs with. That is the case while the log
    /// is replayed, and permanently if it does not list this node.
    newer: Option<Map>,
    /// A proposal for the next configuration that this node accepted while it ran a release before Raft.
    accepted: Option<(Ballot, Map)>,
    requests: Vec<Request>,
    /// By peer: the newest protocol version that it announced in its last hello.
    protocols: BTreeMap<NodeId, u64>,
    /// Since when the current step has had all the members that it needs.
    since: Instant,
    /// The log batch that contains a new configuration, until the driver is asked to save that configuration.
    unsaved: Option<Batch>,
    /// When to check on the pending work next, or `None` if there is none.
    pub(crate) due_at: Option<Instant>,
}

/// A client's pending command to change the membership. Its connection submits no other command meanwhile.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Request {
    pub(crate) place: (LinkId, Ticket),
    change: Change,
    until: Instant,
    is_suggested: bool,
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

    /// Appends all durable membership state to `out`, for a checkpoint.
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

    /// Returns the newest configuration that this node knows.
    #[must_use]
    pub(crate) fn map<'a>(&'a self, members: &'a Members) -> &'a Map {
        self.newer.as_ref().unwrap_or_else(|| members.map())
    }

    /// Whether this node has been removed from the cluster.
    pub(crate) fn is_removed(&self, members: &Members) -> bool {
        self.map(members).get(members.me()).is_none()
    }

    /// Whether a member announced at least `PROTOCOL_PREVIOUS` in its last hello. Also true if its version is unknown.
    fn is_upgraded(&self, member: NodeId) -> bool {
        self.protocols.get(&member).is_none_or(|version| *version >= PROTOCOL_PREVIOUS.into())
    }

    /// Records the protocol version from a member's hello, and logs it if it has changed.
    pub(crate) fn on_protocol(&mut self, ctx: &mut Exchange<'_>, member: NodeId, version: u64) {
        if self.protocols.insert(member, version) != Some(version) {
            let mut entry = Vec::new();
            Entry::Protocol { member, version }.encode(&mut entry);
            ctx.replica.group_commit.log_entries(&entry);
        }
        self.note_outdated(ctx);
    }

    /// Restores the peers' protocol versions at startup. A log that records none was written by an older release, which
    /// all members ran at that time.
    pub(crate) fn resume_protocols(&mut self, ctx: &mut Exchange<'_>, is_formed: bool) {
        if self.protocols.is_empty() && is_formed && self.map(ctx.members).is_first() {
            let members = ctx.members;
            members.peers().for_each(|peer| self.on_protocol(ctx, peer, PROTOCOL_OLDEST.into()));
        }
        self.note_outdated(ctx);
    }

    pub(crate) fn note_outdated(&self, ctx: &mut Exchange<'_>) {
        ctx.peers.iter_mut().for_each(|peer| peer.is_outdated = !self.is_upgraded(peer.id));
        let versions = ctx.members.peers().filter_map(|id| self.protocols.get(&id).copied());
        let oldest = versions.min().unwrap_or(u64::MAX);

        ctx.peers.all_have_keepalive = oldest >= PROTOCOL_NEWEST.into();
    }

    /// Whether a member supports [`crate::Busy`] frames, according to its last hello.
    pub(crate) fn has_keepalive(&self, member: NodeId) -> bool {
        self.protocols.get(&member).is_some_and(|version| *version >= PROTOCOL_NEWEST.into())
    }

    /// Queues a client's request for a change. `place` identifies the reply, and `patience` is the timeout.
    pub(crate) fn request(
        &mut self,
        now: Instant,
        place: (LinkId, Ticket),
        change: Change,
        patience: Millis,
    ) {
        self.requests.push(Request { place, change, until: now + patience, is_suggested: false });
        self.due_at = Some(now);
    }

    /// Removes and returns the requests, if the pending work is due. Those that are not answered must be
    /// [kept](Self::keep). The work is due again after each heartbeat, so that lost messages are repeated.
    pub(crate) fn take_due(&mut self, now: Instant, heartbeat: Millis) -> Option<Vec<Request>> {
        self.due_at.filter(|due_at| *due_at <= now)?;
        self.due_at = Some(now + heartbeat);
        Some(std::mem::take(&mut self.requests))
    }

    /// Extends the deadlines of all requests to at least `until`.
    pub(crate) fn postpone(&mut self, until: Instant) {
        self.requests.iter_mut().for_each(|request| request.until = request.until.max(until));
    }

    pub(crate) fn keep(&mut self, request: Request) {
        self.requests.push(request);
    }

    /// Records that the current step lacks a member that it needs.
    pub(crate) const fn on_held_up(&mut self, now: Instant) {
        self.since = now;
    }

    /// Stops the periodic checks, unless a request is open or a configuration is unsaved. Called when the configuration
    /// needs no further step from this node.
    pub(crate) const fn maybe_rest(&mut self) {
        if self.requests.is_empty() && self.unsaved.is_none() {
            self.due_at = None;
        }
    }

    /// Returns true once, when a new configuration is durable in the log, so that the driver may save it.
    pub(crate) fn poll_logged(&mut self, group_commit: &GroupCommit) -> bool {
        self.unsaved.take_if(|batch| group_commit.is_durable(*batch)).is_some()
    }
}

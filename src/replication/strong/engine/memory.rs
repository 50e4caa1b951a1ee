//! What the engine holds in memory besides the tables, and how it gives way when the node is short of it.

use super::state::Engine;
use crate::allowance::Allowance;
use base::time::{Instant, Millis};
use net::LinkId;

impl Engine {
    pub fn set_allowance(&mut self, allowance: Allowance) {
        let (before, limits) = (self.log.allowance, &self.log.limits);
        self.wants_turn |= (before.holds_writes && !allowance.holds_writes)
            || (before.holds_attempts && !allowance.holds_attempts)
            || (self.log.unsettled_size() > before.unsettled
                && self.log.unsettled_size() <= allowance.unsettled);
        self.log.raft.set_kept(
            limits.entries_kept.min(allowance.kept),
            limits.entries_kept_for_snapshot.min(allowance.kept_for_snapshot),
        );
        self.log.allowance = allowance;
    }

    /// Whether this node must get no more entries for now. A follower applies whatever is committed, so it can keep its
    /// keys unchanged only by not reading from its leader.
    #[inline]
    pub const fn refuses_entries(&self) -> bool {
        self.log.allowance.holds_writes && self.leader.is_none()
    }

    /// Returns the bytes of the messages that have arrived in part.
    pub fn receiving_size(&self) -> usize {
        self.post.begun_size()
    }

    /// Like [`Engine::receiving_size`], with the requests of other nodes that wait to be run.
    pub fn received_size(&self) -> usize {
        self.post.begun_size() + self.leader.as_ref().map_or(0, |leader| leader.inbox.size())
    }

    /// Returns the bytes of the replies that wait for a commit or a confirmation.
    pub fn replies_size(&self) -> usize {
        self.sessions.replies_size()
    }

    /// Returns the bytes of the requests that [`Engine::load`] leaves out, because they wait for their clients.
    pub const fn stalled_size(&self) -> usize {
        self.sessions.stalled_size()
    }

    /// Whether a client is reading a snapshot with SNAPSHOT.
    pub fn is_exporting(&self, client: LinkId) -> bool {
        self.sessions.get(client).is_some_and(|session| session.export.is_some())
    }

    /// Ends the snapshots for members that have acknowledged nothing for `timeout`, and that of a slot move. They are
    /// begun again.
    pub fn drop_stalled_snapshots(&mut self, now: Instant, timeout: Millis) {
        self.snapshots.end_stalled(now, timeout);
        if let Some(leader) = &mut self.leader {
            leader.moves.departures.fail_if_copying();
        }
        self.wants_turn = true;
    }
}

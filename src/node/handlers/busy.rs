//! Distinguishes a busy node from a dead one (`docs/internals/peer-connections.md#busy-nodes`).
//!
//! A turn of the event loop lasts as long as the request that it runs, and the node sends nothing meanwhile. So the
//! driver sends [`Busy`] frames on its behalf, on separate connections. The frames delay elections and deadlines at the
//! nodes that receive them. They confirm no read and commit nothing, so safety never depends on them.
//!
//! Busy time counts toward no deadline, so the deadline of a request restarts. A timeout that protects this node from a
//! client is only extended by the length of this node's own turn, so that it still expires during a series of long
//! requests. Timeouts that a client has asked for, and the expiry of keys, stay in real time.

use crate::{Busy, Node, driver::target_of};
use base::{
    members::Votes,
    record::NodeId,
    time::{Clock, Millis, Now},
};
use strong::{Engine, RequestWatcher};

impl Node {
    /// Returns the frame that the driver should send if the next turn is long. Its `request` is left empty.
    #[must_use]
    pub fn busy_frame(&self) -> Busy {
        Busy {
            cluster: self.members.cluster_id(),
            member: self.members.me(),
            incarnation: self.incarnation(),
            origin_id: self.strong.events().origin.map_or(0, |origin| origin.0),
            request: None,
        }
    }

    /// Returns how long the driver keeps sending [`Busy`] frames during one turn. A node whose turn takes longer counts
    /// as dead.
    #[must_use]
    pub fn busy_max(&self) -> Millis {
        /// The time allowed for a single command on whole collections, which no setting limits.
        const COMMAND_MAX: Millis = Millis(260_000);
        // A request that reaches its time limit may need as long again to be undone.
        Millis(COMMAND_MAX.0 + self.settings().requests.time_max.0.saturating_mul(2))
    }

    /// Lets the driver learn which request is running, for [`Busy::request`].
    pub fn set_request_watcher(&mut self, watcher: RequestWatcher) {
        self.strong.hooks_mut().watcher = Some(watcher);
    }

    /// Sets the clock that enforces the time limit of scripts and transactions. Without one, scripts are limited by
    /// instruction count, so that a run can be replayed exactly.
    pub fn set_clock(&mut self, clock: Clock) {
        self.strong.hooks_mut().clock = Some(clock);
    }

    /// Handles a received [`Busy`] frame. If this node dialed the connection, `route` is the member or shard route that
    /// it dialed.
    pub fn handle_busy(&mut self, now: Now, route: Option<NodeId>, busy: &Busy) {
        let now = self.replica.wall_clock.read(now);
        let is_member = busy.cluster == self.members.cluster_id()
            && self.peers.get(busy.member).is_some_and(|peer| {
                peer.stream(&self.replica).cursor().incarnation == busy.incarnation
            });
        if is_member {
            self.extend_silence_timeout(now.mono, Votes::from_iter([busy.member]));
            self.with_strong(now, |strong, turn| {
                strong.handle_busy(turn, busy.member, busy.request)
            });
            self.peers.busy_until = now.mono + self.setup.timing.silence;
            self.postpone_for_member(now);
        }
        let is_of_shard = self
            .shards
            .as_mut()
            .is_some_and(|shards| shards.on_busy(now.mono, route.map(target_of), busy));
        if is_member || is_of_shard {
            self.postpone_deadlines(now);
        }
    }

    /// Reports that the previous turn took longer than a heartbeat. The driver calls this first in the next turn.
    pub fn handle_long_turn(&mut self, now: Now) {
        let now = self.replica.wall_clock.read(now);
        let until = self.with_strong(now, Engine::handle_long_turn);
        self.extend_silence_timeout(until, self.members.peers().collect());
        if let Some(shards) = &mut self.shards {
            shards.on_long_turn(now.mono);
        }
        self.postpone_for_own_turn(now);
        self.postpone_deadlines(now);
    }

    /// Postpones deadlines because this node, or one that it may be waiting for, has been busy until now. Busy time
    /// counts toward no deadline.
    fn postpone_deadlines(&mut self, now: Now) {
        self.strong.postpone(now.mono);
        self.postpone_for_any_node(now);
    }
}

/// The deadlines outside the strong databases.
impl Node {
    /// Postpones timers after a long turn of this node.
    pub(crate) fn postpone_for_own_turn(&mut self, now: Now) {
        let span = now.mono.since(self.monitoring.observer.turn_at());
        self.clients.table.postpone(span);
        self.clients.accounts.unauthenticated.postpone(span);
        self.cluster.handle_pause(span);
        self.stopping.draining = self.stopping.draining.map(|until| until + span);
        self.postpone_for_member(now);
    }

    /// Postpones timers because this node or another member of its shard has been busy until now.
    pub(crate) fn postpone_for_member(&mut self, now: Now) {
        let (now, timing) = (now.mono, &self.setup.timing);
        self.quorum.postpone(now);
        self.peers.relays.postpone(now);
        self.membership.postpone(now + timing.request);
        self.clients.accounts.admission.postpone(now);
        self.clients.locates.postpone(now);
        self.clients.named.postpone(now);
        self.clients.kills.postpone(now);
        self.clients.replicas.postpone(now);
        self.clients.client_pause.postpone(now);
        self.monitoring.postpone(now, timing);
        self.sentinel.iter_mut().for_each(|sentinel| sentinel.postpone(now));
        self.cluster_port.iter_mut().for_each(|port| port.postpone(now));
    }

    /// Postpones timers because this node, another member or a node of another shard has been busy until now, or
    /// because a leader reports that it is delayed.
    pub(crate) fn postpone_for_any_node(&mut self, now: Now) {
        let (now, timing) = (now.mono, self.setup.timing);
        self.clients.listeners.postpone(now, &timing);
        self.shards.iter_mut().for_each(|shards| shards.postpone(now));
        self.levels.iter_mut().for_each(|levels| levels.postpone(now, &timing));
        if self.stopping.draining.is_some()
            && (self.under_way().0 > 0 || self.strong.can_hand_over())
        {
            self.stopping.draining = self.stopping.draining.max(Some(now + timing.drain));
        }
    }
}

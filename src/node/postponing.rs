//! Notifies the components outside the strong databases when a node has been busy, because busy time counts toward no
//! deadline (`docs/protocol.md#busy-nodes`). This module owns no state.
//!
//! The deadline of a request restarts. A timeout that protects this node from a client is only extended by the length
//! of this node's own turn, so that it still expires during a series of long requests. Timeouts that a client has asked
//! for, and the expiry of keys, stay in real time.

use crate::Node;
use base::time::Now;

impl Node {
    /// Postpones timers after a long turn of this node.
    pub(crate) fn postpone_for_own_turn(&mut self, now: Now) {
        let span = now.mono.since(self.admin.observer.turn_at());
        self.clients.table.postpone(span);
        self.clients.accounts.strangers.postpone(span);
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
        self.admin.postpone(now, timing);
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

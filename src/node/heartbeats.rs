//! Heartbeats between members, and the reports that accompany the responses.

use crate::{
    LinkId, Node,
    capacity::disk::Fullness,
    ctx::ctx,
    peers::{
        hangup::Hangup,
        health::{Condition, Health},
    },
    wire::Frame,
};
use base::{members::Votes, record::NodeId, time::Now};
use cluster::Report;

impl Node {
    /// Responds to a ping. The pong serves as a heartbeat for the dialer, and carries this node's wall clock.
    pub(crate) fn on_ping(&mut self, now: Now, link: LinkId, from: NodeId, asked_ms: u64) {
        if self.members.map().is_changing() {
            let (Report { is_synced, bytes }, epoch) =
                (self.own_report(), self.members.map().epoch);
            ctx!(self, now).say(from, &Frame::Report { epoch, shown: is_synced, bytes });
        }
        let health = self.health();
        if self.has_keepalive(from)
            && let Some(peer) = self.peers.get_mut(from)
            && std::mem::replace(&mut peer.health.sent, health) != health
        {
            self.links.send(link, &health.frame());
        }
        let wall_ms = self.peers.clock.shown_ms(now.mono);
        self.links.send(link, &Frame::Pong { asked_ms, wall_ms });
    }

    /// Handles the response to a ping. `wall_ms` is the peer's wall clock, and `asked_ms` is when the ping was sent.
    pub(crate) fn on_pong(&mut self, now: Now, from: NodeId, asked_ms: u64, wall_ms: u64) {
        self.peers.clock.on_received(now.mono, from, asked_ms, wall_ms);
        let Some(peer) = self.peers.get_mut(from) else { return };
        peer.links.handle_answer();
        peer.health.received.get_or_insert_default();
        let duplicate = peer.on_answered_at_address(asked_ms, peer.stream.peer_incarnation);
        self.close_all(now, duplicate);
    }

    pub(crate) fn on_health(
        &mut self,
        from: NodeId,
        condition: u8,
        unreached: u64,
    ) -> Result<(), Hangup> {
        let health = Health::decode(condition, unreached).ok_or(Hangup::Unexpected)?;
        self.peers.get_mut(from).ok_or(Hangup::Unexpected)?.health.received = Some(health);
        Ok(())
    }

    /// Notes how long the disk has been working on the same batch, and how long it has lacked committed entries.
    pub(crate) fn watch_stalls(&mut self, now: Now) {
        let (batch, raft) = (self.replica.group_commit.under_way(), self.strong.raft());
        self.capacity.stalls.look(now.mono, batch, raft.leader_commit(), raft.durable());
    }

    fn health(&self) -> Health {
        let is_behind = self.admin.observer.is_catching_up
            || self.capacity.stalls.is_behind()
            || !self.strong.has_recovered();
        let condition = if self.stopping.draining.is_some() {
            Condition::Stopping
        } else if self.capacity.disk.space.fullness >= Fullness::Full {
            Condition::DiskFull
        } else if self.capacity.stalls.is_stalled() {
            Condition::DiskStalled
        } else if is_behind {
            Condition::CatchingUp
        } else {
            Condition::Healthy
        };
        let peers: Votes = self.members.peers().collect();
        Health { condition, unreached: peers.without(self.peers.in_reach()) }
    }
}

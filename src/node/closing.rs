//! Closing links, and what follows from a link that is gone.

use crate::{
    Action, LinkId, Node,
    links::{End, Side},
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    time::Now,
};

impl Node {
    /// Closes a link with all that follows from its loss.
    pub(crate) fn close(&mut self, now: Now, link: LinkId) {
        self.forget(now, link);
        self.actions.push_back(Action::Close(link));
    }

    /// Closes a link that is finished, or that another one replaces. A peer does not count as lost.
    pub(crate) fn drop_link(&mut self, link: LinkId) {
        self.forget_inquiries(link);
        let mut action = Action::Close(link);
        if let Some(End::Client { connection, .. }) = self.links.remove(link) {
            self.buffered -= connection.buffered();
            if !connection.has_ended() {
                action = Action::HangUp(link);
            }
        }
        self.accepted.retain(|accepted| *accepted != link);
        self.slow_readers.retain(|watched| watched.link != link);
        self.actions.push_back(action);
    }

    /// While the buffers of all clients together are over their limit, closes the client with the
    /// largest ones.
    pub(crate) fn free_buffers(&mut self, now: Now) {
        while self.buffered > self.limits.buffers_total {
            let clients = self.links.iter().filter_map(|(link, end)| match end {
                End::Client { connection, .. } => Some((connection.buffered(), link)),
                End::Peer(_) => None,
            });
            let Some((bytes, link)) = clients.max() else { return };
            tracing::warn!(
                link = link.0,
                bytes,
                "client closed: the buffers of all clients are full, and it holds most of them"
            );
            self.close(now, link);
        }
    }

    /// Removes a link that is gone, and updates the state of the peer that it led to.
    pub(crate) fn forget(&mut self, now: Now, link: LinkId) {
        self.forget_inquiries(link);
        match self.links.remove(link) {
            Some(End::Client { connection, .. }) => {
                self.buffered -=
                    if planted(Mutant::BuffersKept) { 0 } else { connection.buffered() };
                self.slow_readers.retain(|watched| watched.link != link);
            }
            Some(End::Peer(gone)) => {
                self.accepted.retain(|accepted| *accepted != link);
                self.on_peer_link_gone(now, link, gone.side);
            }
            None => {}
        }
    }

    /// A peer could not be connected: what its clock showed is out of date.
    pub(crate) fn on_unreachable(&mut self, now: Now, id: NodeId) {
        self.peers.clock.forget(now.mono, id);
        if let Some(peer) = self.peers.get_mut(id) {
            peer.on_link_lost(now, &self.timing, &mut self.rng);
        }
    }

    pub(crate) fn on_peer_link_gone(&mut self, now: Now, link: LinkId, side: Side) {
        match side {
            Side::Accepted { from: Some(from), .. } => {
                if let Some(peer) = self.peers.get_mut(from).filter(|p| p.inbound == Some(link)) {
                    peer.inbound = None;
                    self.on_inbound_gone(now, from);
                    self.capacity.eviction.current.retract(from);
                    self.replica.watermarks.on_link_lost(from);
                    self.on_link_changed(now, from);
                }
            }
            Side::Accepted { from: None, .. } => {}
            Side::Dialed { to, live } => {
                let Some(peer) = self.peers.get_mut(to).filter(|peer| peer.link() == Some(link))
                else {
                    return;
                };
                if live {
                    peer.on_link_lost(now, &self.timing, &mut self.rng);
                    tracing::info!(peer = %self.members.name(to), "peer disconnected");
                    self.on_link_changed(now, to);
                } else {
                    self.on_unreachable(now, to);
                }
                self.recovery.on_lost(to);
                let (quorum, mut ctx) = self.quorum(now);
                quorum.on_lost(&mut ctx, to);
                self.on_relay_lost(now, to);
            }
        }
    }
}

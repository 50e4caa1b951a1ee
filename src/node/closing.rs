//! Opening and closing links between members, and what follows from a link that is gone.

use crate::{
    Action, LinkId, Node,
    links::{PeerLink, Side},
};
use base::{
    buffer::move_bytes,
    probe::{Hook, reached},
    record::NodeId,
    time::Now,
};

impl Node {
    /// Closes a member's link with all that follows from its loss.
    pub(crate) fn close(&mut self, now: Now, link: LinkId) {
        self.forget(now, link);
        self.actions.push_back(Action::Close(link));
    }

    /// Closes a member's link that is finished, or that another one replaces. The peer does not count as lost.
    pub(crate) fn drop_link(&mut self, link: LinkId) {
        self.links.table.remove(link);
        self.links.accepted.retain(|accepted| *accepted != link);
        self.actions.push_back(Action::Close(link));
    }

    /// An accepted link has begun like a member's. `bytes` follow its first byte.
    pub(crate) fn accept_peer(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        self.links
            .table
            .insert(link, PeerLink::new(Side::Accepted { from: None, begun: false }, now));
        self.links.accepted.push(link);
        self.read_frames(now, link, bytes);
    }

    /// Removes a member's link that is gone, and updates the state of the peer that it led to.
    pub(crate) fn forget(&mut self, now: Now, link: LinkId) {
        let Some(gone) = self.links.table.remove(link) else { return };
        self.links.accepted.retain(|accepted| *accepted != link);
        self.on_peer_link_gone(now, link, gone.side);
    }

    /// A peer could not be connected: what its clock showed is out of date.
    pub(crate) fn on_unreachable(&mut self, now: Now, id: NodeId) {
        self.peers.clock.forget(now.mono, id);
        if let Some(peer) = self.peers.get_mut(id) {
            peer.on_link_lost(now, &self.setup.timing, &mut self.rng);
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
                    peer.on_link_lost(now, &self.setup.timing, &mut self.rng);
                    tracing::info!(peer = %self.members.name(to), "peer disconnected");
                    self.on_link_changed(now, to);
                } else {
                    self.on_unreachable(now, to);
                }
                self.voting.recovery.on_lost(to);
                let (quorum, mut ctx) = self.quorum(now);
                quorum.on_lost(&mut ctx, to);
                self.on_relay_lost(now, to);
            }
        }
    }

    /// Moves questions and answers for other members into their links, and notes links whose stream has
    /// grown. If the outbox of a peer has overflowed, its link is closed and the session ends.
    pub(crate) fn send_frames(&mut self, now: Now) {
        let (mut behind, position) = (Vec::new(), self.position());
        for peer in self.peers.iter_mut() {
            let grown = !peer.asks.is_empty() || peer.outbox.has_unsent();
            if (grown || peer.outbox.is_behind())
                && let Some(link) = peer.link().filter(|_| peer.live)
                && let Some(open) = self.links.peer_mut(link)
            {
                peer.logs.tell_asked(position, open.out.tail());
                move_bytes(&mut peer.asks, open.out.tail());
                if peer.outbox.is_behind() {
                    behind.push((peer.id, link));
                } else {
                    self.links.mark_dirty(link);
                }
            }
            if !peer.says.is_empty()
                && let Some(link) = peer.inbound
                && let Some(open) = self.links.peer_mut(link)
            {
                peer.logs.tell_said(position, open.out.tail());
                open.out.extend(&peer.says);
                self.links.mark_dirty(link);
            }
            peer.asks.clear();
            peer.says.clear();
        }
        for (id, link) in behind {
            tracing::warn!(peer = %self.members.name(id), "peer too far behind: a repair pass sends what it lacks");
            reached(Hook::Behind);
            self.admin.stats.behind += 1;
            self.close(now, link);
        }
    }
}

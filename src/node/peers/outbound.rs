//! The link that this node dials to a peer: the hello, the peer's answers, and how the stream and the records of repair
//! get into the link's output.

use crate::{
    LinkId,
    ctx::Exchange,
    peers::{
        Peer, Peers,
        hangup::Hangup,
        repair::{Dead, RepairPass},
    },
    wire::{self, Frame, Hello, Welcome},
};
use base::{
    buffer::move_bytes,
    limits::Limits,
    probe::{
        Hook,
        claims::{acknowledged, must},
        reached,
    },
    record::{Db, NodeId},
    time::Millis,
};
use data::store::Store;
use log::Seq;
use net::{Links, PeerLink, Side};

impl Peers {
    /// Handles an acknowledgement that the peer has durably stored everything before `pos`. Returns whether that counts
    /// as a vote in database 1. `incarnation` is this node's.
    pub(crate) fn on_ack(
        &mut self,
        to: NodeId,
        (incarnation, generation): (u64, u64),
        pos: u64,
    ) -> Result<bool, Hangup> {
        let peer = self.get_mut(to).ok_or(Hangup::Unexpected)?;
        if peer.stream.outbox.is_behind() {
            // The outbox has overflowed since the last frame, and the link is about to be closed.
            return Ok(false);
        }
        let ours = generation == peer.stream.generation;
        if !ours || !peer.stream.outbox.on_ack(pos) {
            return Err(Hangup::Unexpected);
        }
        must(
            || generation == peer.stream.generation,
            "an acknowledgement counts for its own session",
        );
        peer.links.handle_answer();
        acknowledged(to.0, (incarnation, peer.stream.generation), pos);
        Ok(peer.votes)
    }

    /// Moves queued requests and answers into their links, preceded by the `position` of this node's log, and marks
    /// links dirty whose stream has grown. Returns the peers whose outbox has overflowed, each with the link to close.
    pub(crate) fn send_frames(
        &mut self,
        links: &mut Links,
        position: Seq,
    ) -> Vec<(NodeId, LinkId)> {
        let mut behind = Vec::new();
        for peer in self.iter_mut() {
            let grown = !peer.links.requests().is_empty() || peer.stream.outbox.has_unsent();
            if (grown || peer.stream.outbox.is_behind())
                && let Some(link) = peer.links.dialed().filter(|_| peer.links.is_live())
                && let Some(open) = links.peer_mut(link)
            {
                peer.logs.send_before_requests(position, open.link.queue());
                move_bytes(peer.links.requests(), open.link.queue());
                if peer.stream.outbox.is_behind() {
                    behind.push((peer.id, link));
                } else {
                    links.mark_dirty(link);
                }
            }
            if !peer.links.responses().is_empty()
                && let Some(link) = peer.links.accepted()
                && let Some(open) = links.peer_mut(link)
            {
                peer.logs.send_before_responses(position, open.link.queue());
                open.link.send_bytes(peer.links.responses());
                links.mark_dirty(link);
            }
            peer.links.requests().clear();
            peer.links.responses().clear();
        }
        behind
    }

    /// Moves stream and repair frames into a link's output once that is empty.
    pub(crate) fn refill(
        &mut self,
        links: &mut Links,
        link: LinkId,
        store: &Store,
        limits: &Limits,
    ) {
        let room = limits.link_output;
        let Some(open) = links.peer_mut(link) else { return };
        let Side::Dialed { to, live: true } = open.side() else { return };
        if !open.link.unsent().is_empty() {
            return;
        }
        let Some(peer) = self.get_mut(to) else { return };
        if !open.try_refill() {
            if peer.stream.outbox.has_unsent() || peer.stream.repair.is_copying() {
                links.resume_later(link);
            }
            return;
        }
        open.link.send_bytes(peer.stream.outbox.take_unsent(room));
        peer.stream.repair.fill(repair_pass(store, limits, open), 2 * room);
    }
}

impl Exchange<'_> {
    /// Sends the hello on a link that this node has just dialed. Returns the earlier link that this one replaces, if
    /// any.
    pub(crate) fn send_hello(&mut self, link: LinkId, hello: Hello<'_>) -> Option<LinkId> {
        let peer = self.peers.get_mut(hello.to)?;
        let stale = peer.links.dialed().filter(|stale| *stale != link);
        peer.on_link_gone();
        peer.links.handle_open(link);
        self.links.handle_dialed(self.now.mono, link, hello);
        stale
    }

    /// Resumes the session that the peer remembers, or starts a new one. Returns whether it is resumed.
    pub(crate) fn begin_stream(
        &mut self,
        link: LinkId,
        to: NodeId,
        welcome: &Welcome,
    ) -> Result<bool, Hangup> {
        let Welcome { incarnation, generation, pos, .. } = *welcome;
        let peer = self.peers.get_mut(to).ok_or(Hangup::Unexpected)?;
        let same =
            peer.stream.peer_incarnation == incarnation && peer.stream.generation == generation;
        let resumed = (same && peer.stream.outbox.resume(pos)).then_some(pos);
        if resumed.is_none() {
            reached(Hook::SessionBegun);
            peer.stream.begin_session(incarnation);
        }
        peer.links.handle_welcome(self.now.mono);
        peer.stream.horizon.on_welcome();
        self.links.set_side(link, Side::Dialed { to, live: true });
        self.links.send(
            link,
            &Frame::Begin { generation: peer.stream.generation, pos: resumed.unwrap_or(0) },
        );
        self.greet_with_horizon(link);
        tracing::info!(peer = %self.members.name(to), resumed = resumed > Some(0), "peer connected");
        if self.peers.get(to).is_some_and(|peer| peer.stream.repair.is_needed()) {
            self.start_repair(to, link);
        }
        self.peers.send_addresses(self.members);
        if let Some(peer) = self.peers.get_mut(to) {
            peer.ask_for_owed_pass();
        }
        Ok(resumed.is_some())
    }

    /// Starts a repair pass to a peer, on this node's live link to it.
    pub(crate) fn start_repair(&mut self, id: NodeId, link: LinkId) {
        let jitter = Millis(self.rng.below(self.setup.timing.repair.0 / 4 + 1));
        self.send_watermark(id, link, true);
        let repair_at = self.now.mono + self.setup.timing.repair + jitter;
        let Some((peer, repair_pass)) = self.repair_pass(id, link) else { return };
        peer.stream.repair_at = repair_at;
        peer.stream.repair.start(repair_pass);
        self.links.mark_dirty(link);
    }

    /// Repair: handles a peer's answer of which digests differ. Returns whether the pass is complete. The link may have
    /// more output afterwards, so the caller must mark it dirty.
    pub(crate) fn on_differ(
        &mut self,
        link: LinkId,
        from: NodeId,
        db: Db,
        bits: &[u8],
    ) -> Result<bool, Hangup> {
        let (peer, repair_pass) = self.repair_pass(from, link).ok_or(Hangup::Unexpected)?;
        let is_complete = peer.stream.on_differ(repair_pass, db, bits)?;
        if is_complete {
            tracing::debug!(peer = %self.members.name(from), "repair pass complete");
            self.replica.watermarks.on_cleaned(from);
        }
        Ok(is_complete)
    }

    /// Repair: handles a peer's answer of which records it wants. Returns the offered entries whose keys it has
    /// deleted.
    pub(crate) fn on_want(
        &mut self,
        link: LinkId,
        from: NodeId,
        bits: &[u8],
        dead: &[u8],
    ) -> Result<Vec<Dead>, Hangup> {
        let (peer, repair_pass) = self.repair_pass(from, link).ok_or(Hangup::Unexpected)?;
        let dead = peer.stream.repair.on_want(repair_pass, bits, dead)?;
        self.links.mark_dirty(link);
        Ok(dead)
    }

    /// Sends a peer the GC watermark, and how far this node has applied each member's stream. Does so only if these
    /// have changed, or if a repair pass starts (`begins`).
    pub(crate) fn send_watermark(&mut self, id: NodeId, link: LinkId, begins: bool) {
        let (Some(peer), Some(open)) = (self.peers.get_mut(id), self.links.peer_mut(link)) else {
            return;
        };
        if !open.is_live() {
            return;
        }
        let watermarks = &self.replica.watermarks;
        let promises =
            watermarks.is_whole() && peer.stream.is_caught_up() && !peer.stream.outbox.has_unsent();
        let promised = if promises { self.replica.promise() } else { 0 };
        let (hlc, incarnations) = self.replica.watermark_to_send();
        let mut row = Vec::with_capacity(incarnations.len() * 2);
        let watermarks = &self.replica.watermarks;
        // A node that is behind the horizon lacks deletions, so other nodes must not rely on what it has applied.
        let is_behind = self.replica.horizon.is_behind();
        for mark in watermarks.row().iter().filter(|_| !is_behind) {
            wire::push_mark(&mut row, mark.incarnation, mark.hlc);
        }
        let clock = if begins { self.replica.clock() } else { 0 };
        let (incarnations, row) = (&incarnations[..], &row[..]);
        let mut bytes = Vec::with_capacity(64 + incarnations.len() + row.len());
        let sound = watermarks.is_sound() && !is_behind;
        let told = wire::Watermark { begins, sound, clock, promised, hlc, incarnations, row };
        Frame::Watermark(told).encode(&mut bytes);
        if begins || peer.stream.sent_watermark.0 != bytes {
            open.link.send_bytes(&bytes);
            self.links.mark_dirty(link);
            peer.stream.sent_watermark.0 = bytes;
        }
    }

    /// Sends this node's horizon on a new link, if it knows of any horizon.
    pub(crate) fn greet_with_horizon(&mut self, link: LinkId) {
        if self.replica.horizon.known() > 0 {
            self.send_horizon(link);
        }
    }

    /// Sends this node's horizon. A node that is behind sends 0, because no other node may catch up from it.
    pub(crate) fn send_horizon(&mut self, link: LinkId) {
        let (horizon, (watermark, incarnations)) =
            (&self.replica.horizon, self.replica.watermark_to_send());
        let behind = horizon.is_behind();
        let hlc = if behind { 0 } else { horizon.hlc() };
        self.links
            .send(link, &Frame::Horizon { behind, hlc, watermark, incarnations: &incarnations });
    }

    /// Puts a frame into the links with all peers, in both directions.
    pub(crate) fn send_to_all(&mut self, frame: &Frame<'_>) {
        self.peers.links().for_each(|link| self.links.send(link, frame));
    }

    /// Returns a peer, and the context for its repair pass.
    fn repair_pass(&mut self, to: NodeId, link: LinkId) -> Option<(&mut Peer, RepairPass<'_>)> {
        let open = self.links.peer_mut(link)?;
        Some((self.peers.get_mut(to)?, repair_pass(&self.replica.store, &self.setup.limits, open)))
    }
}

fn repair_pass<'a>(store: &'a Store, limits: &Limits, open: &'a mut PeerLink) -> RepairPass<'a> {
    let (span, offer_size) = (limits.repair_span, limits.offer_size);
    RepairPass { store, span, offer_size, out: open.link.queue() }
}

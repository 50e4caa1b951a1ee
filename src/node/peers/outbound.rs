//! The link that this node dials to a peer: hello, what the peer answers, and how the stream and the
//! records of repair get into the link's output.

use crate::wire::PROTOCOL;
use crate::{
    LinkId, Node,
    driver::Action,
    links::{PeerLink, Side},
    node::REFILLS_PER_TURN,
    peers::{Dialing, Peer, inbound::Hangup, repair::RepairPass},
    wire::{Frame, Greeting, Hello, PEER_BYTE, Welcome},
};
use base::{
    probe::{
        Hook,
        claims::{acknowledged, must},
        reached,
    },
    record::{Db, NodeId},
    time::Now,
};

impl Node {
    /// A link that this node dialed is open: it says hello.
    pub(crate) fn open_dialed(&mut self, now: Now, link: LinkId, to: NodeId) {
        let is_member = !self.is_removed() && !self.peers.standing.is_copy();
        let Some(peer) = self.peers.get_mut(to).filter(|_| is_member) else {
            return self.actions.push_back(Action::Close(link));
        };
        let stale = peer.link();
        peer.on_link_gone();
        peer.dialing = Dialing::Connected { link };
        let mut opened = PeerLink::new(Side::Dialed { to, live: false }, now);
        opened.out.push(PEER_BYTE);
        let greeting = Greeting::encode(&self.members, &self.provenance());
        let hello = Hello {
            protocol: PROTOCOL,
            cluster: self.members.cluster_id(),
            slots: self.setup.slots,
            from: self.members.me(),
            to,
            incarnation: self.replica.incarnation(),
            directory_id: self.voting.formation.directory_id_told(),
            formed: self.voting.recovery.votes(),
            members: &greeting,
        };
        Frame::Hello(hello).encode(opened.out.tail());
        self.links.table.insert(link, opened);
        self.links.mark_dirty(link);
        if let Some(stale) = stale.filter(|stale| *stale != link) {
            self.drop_link(stale);
        }
    }

    /// A heartbeat is answered, with what the peer's clock shows.
    pub(crate) fn on_pong(&mut self, now: Now, from: NodeId, asked_ms: u64, wall_ms: u64) {
        self.peers.get_mut(from).into_iter().for_each(Peer::reset_attempts);
        self.peers.clock.on_told(now.mono, from, asked_ms, wall_ms);
        if let Some(incarnation) = self.peers.get_mut(from).map(|peer| peer.peer_incarnation) {
            self.on_answered_at_address(now, from, asked_ms, incarnation);
        }
    }

    /// Repair: which digests differ at a peer.
    pub(crate) fn on_differ(
        &mut self,
        now: Now,
        (link, from): (LinkId, NodeId),
        db: Db,
        bits: &[u8],
    ) -> Result<(), Hangup> {
        let (peer, repair_pass) = self.repair_pass(from, link).ok_or(Hangup::Unexpected)?;
        if peer.on_differ(repair_pass, db, bits)? {
            self.on_repair_pass_complete(now, from);
        }
        self.links.mark_dirty(link);
        Ok(())
    }

    /// Repair: which records a peer wants, and which keys were deleted.
    pub(crate) fn on_want(
        &mut self,
        now: Now,
        (link, from): (LinkId, NodeId),
        bits: &[u8],
        dead: &[u8],
    ) -> Result<(), Hangup> {
        let (peer, repair_pass) = self.repair_pass(from, link).ok_or(Hangup::Unexpected)?;
        let dead = peer.repair.on_want(repair_pass, bits, dead)?;
        self.links.mark_dirty(link);
        self.drop_dead(now, from, &dead);
        Ok(())
    }

    /// The peer has everything before `pos`, durably.
    pub(crate) fn on_ack(&mut self, to: NodeId, generation: u64, pos: u64) -> Result<(), Hangup> {
        let peer = self.peers.get_mut(to).ok_or(Hangup::Unexpected)?;
        if peer.outbox.is_behind() {
            // The outbox has overflowed since the last frame, and the link is about to be closed.
            return Ok(());
        }
        let ours = generation == peer.generation;
        if !ours || !peer.outbox.on_ack(pos) {
            return Err(Hangup::Unexpected);
        }
        must(|| generation == peer.generation, "an acknowledgement counts for its own session");
        peer.reset_attempts();
        acknowledged(to.0, peer.generation, pos);
        if peer.votes {
            self.quorum.on_ack(to, pos);
        }
        Ok(())
    }

    /// Resumes the session that the peer remembers, or begins a new one with a repair pass.
    pub(crate) fn on_welcome(
        &mut self,
        now: Now,
        link: LinkId,
        to: NodeId,
        welcome: &Welcome,
    ) -> Result<(), Hangup> {
        let Welcome { incarnation, generation, pos, .. } = *welcome;
        self.on_link_changed(now, to);
        let asked_ms = self.links.peer(link).map_or(0, |open| open.opened_ms);
        self.peers.clock.on_told(now.mono, to, asked_ms, welcome.wall_ms);
        if let Some(peer) = self.peers.get_mut(to) {
            peer.on_formed(welcome.directory_id, welcome.formed);
        }
        if self.on_recalled(now, to, welcome.logged) {
            return Ok(());
        }
        self.on_answered_at_address(now, to, asked_ms, incarnation);
        self.on_welcomed_anew(now, to, incarnation);
        let peer = self.peers.get_mut(to).ok_or(Hangup::Unexpected)?;
        let same = peer.peer_incarnation == incarnation && peer.generation == generation;
        let resumed = if same && peer.outbox.resume(pos) {
            Some(pos)
        } else {
            reached(Hook::SessionBegun);
            peer.begin_session(incarnation);
            None
        };
        let pos = resumed.unwrap_or(0);
        let votes = peer.formed && !self.voting.recovery.has_known_loss(to, incarnation);
        (peer.live, peer.votes) = (true, votes);
        peer.horizon.on_welcome();
        let (generation, repair_pass_needed) = (peer.generation, peer.repair.is_needed());
        peer.ping_at = now.mono;
        if let Some(open) = self.links.peer_mut(link) {
            open.side = Side::Dialed { to, live: true };
        }
        self.say(link, Frame::Begin { generation, pos });
        self.greet_with_horizon(link);
        let (recovery, mut ctx) = self.recovery(now);
        recovery.on_welcome(&mut ctx, to, incarnation);
        tracing::info!(peer = %self.members.name(to), resumed = pos > 0, "peer connected");
        if repair_pass_needed {
            self.start_repair(now, to, link);
        }
        self.maybe_form();
        self.on_confirmed(to);
        self.tell_addresses();
        if let (Some(directory_ids), Some(peer)) =
            (self.voting.formation.directory_ids(), self.peers.get_mut(to))
        {
            peer.ask(&Frame::Formation { directory_ids });
        }
        let (recovery, mut ctx) = self.recovery(now);

        recovery.on_live(&mut ctx, to);
        let (quorum, mut ctx) = self.quorum(now);
        quorum.on_live(&mut ctx, to, resumed.is_some());
        Ok(())
    }

    pub(crate) fn on_refuse(
        &mut self,
        now: Now,
        link: LinkId,
        to: NodeId,
        incarnation: u64,
        reason: &[u8],
    ) {
        let reason = String::from_utf8_lossy(reason);
        let reason = reason.escape_debug();
        tracing::warn!(peer = %self.members.name(to), "a peer refused this node: {reason}");
        self.close(now, link);
        if incarnation > self.replica.incarnation() {
            // This node's clock went back between two incarnations. Streams of this one must not be
            // taken for those of the earlier one.
            self.replica.outlive(incarnation);
            self.voting.hearing.history.renumber(self.replica.incarnation());
            self.actions.push_back(Action::SaveIncarnation);
            let links = self.peers.iter().flat_map(|peer| [peer.link(), peer.inbound]);
            let links: Vec<LinkId> = links.flatten().collect();
            links.into_iter().for_each(|link| self.close(now, link));
            self.peers.iter_mut().for_each(|peer| peer.outbox.give_up());
        }
    }

    /// Moves frames of stream and repair into a link's output once that is empty.
    pub(crate) fn refill(&mut self, link: LinkId) {
        let room = self.setup.limits.link_output;
        let Some(open) = self.links.peer_mut(link) else { return };
        let Side::Dialed { to, live: true } = open.side else { return };
        if !open.out.is_empty() {
            return;
        }
        let Some(peer) = self.peers.get_mut(to) else { return };
        if open.refills == REFILLS_PER_TURN {
            if peer.outbox.has_unsent() || peer.repair.is_copying() {
                self.links.runnable.push_back(link);
            }
            return;
        }
        open.refills += 1;
        open.out.extend(peer.outbox.take_unsent(room));
        let (span, offer_size) = (self.setup.limits.repair_span, self.setup.limits.offer_size);
        let out = open.out.tail();
        peer.repair
            .fill(RepairPass { store: &self.replica.store, span, offer_size, out }, 2 * room);
    }

    /// A peer, and what its repair pass works with.
    fn repair_pass(&mut self, to: NodeId, link: LinkId) -> Option<(&mut Peer, RepairPass<'_>)> {
        let (span, offer_size) = (self.setup.limits.repair_span, self.setup.limits.offer_size);
        let out = self.links.peer_mut(link)?.out.tail();
        let peer = self.peers.get_mut(to)?;
        Some((peer, RepairPass { store: &self.replica.store, span, offer_size, out }))
    }
}

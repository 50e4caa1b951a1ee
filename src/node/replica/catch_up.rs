//! A node that is behind a peer's [horizon](super::horizon) catches up (`docs/protocol.md#horizon`).
//!
//! A horizon is told before anything else on each link, so a node learns that it is behind before it
//! can act on old records. It then takes no part in database 1, and picks a member with that horizon as
//! its *source*. Three repair passes follow: it removes what the source has deleted, copies what the source
//! holds, and removes what the source has deleted meanwhile.
//!
//! A value that it removes may be a write that no other member ever had, so it is [saved](super::unmerged).

use crate::{
    LinkId, Node,
    links::Side,
    peers::{inbound::Hangup, repair::Dead},
    replica::{
        Refused,
        horizon::{Round, Step},
        is_possible,
        watermark::Watermark,
    },
    wire::{self, Frame},
};
use base::{
    members::Votes,
    probe::{Hook, reached},
    record::{NodeId, Record},
    time::Now,
};

impl Node {
    /// Commands that would write again what this node has given up. The driver must have
    /// them on disk before it takes the next batch for the log.
    pub fn poll_unmerged(&mut self) -> Option<Vec<u8>> {
        self.removal.unmerged.take()
    }

    /// A frame about the horizon from a peer.
    pub(crate) fn on_horizon_frame(
        &mut self,
        now: Now,
        side: Side,
        frame: Frame<'_>,
    ) -> Result<(), Hangup> {
        let (from, is_answer) = match side {
            Side::Accepted { from: Some(from), begun: true } => (from, false),
            Side::Dialed { to, .. } => (to, true),
            Side::Accepted { .. } => return Err(Hangup::Unexpected),
        };
        match (frame, is_answer) {
            (
                Frame::Horizon { hlc, .. } | Frame::Round { hlc, .. } | Frame::Prepared { hlc },
                _,
            ) if !is_possible(hlc) => {
                return Err(Hangup::Refused(Refused::Ahead));
            }
            (Frame::Horizon { behind, hlc, watermark, incarnations }, _) => {
                let incarnations: Option<_> = wire::incarnations(incarnations).collect();
                let incarnations = incarnations.ok_or(Hangup::Unexpected)?;
                self.replica.horizon.on_common(Watermark { hlc: watermark, incarnations });
                if let Some(peer) = self.peers.get_mut(from).filter(|_| is_answer) {
                    peer.horizon.on_told(hlc, behind);
                }
                self.on_horizon(now, from, hlc);
                self.maybe_resume_quorum(now);
            }
            (Frame::Round { hlc, members, ready }, false) => {
                let round = Round { hlc, coordinator: from, members: Votes::of_bits(members) };
                self.on_round(now, round, ready);
            }
            (Frame::Prepared { hlc }, false) => self.on_prepared(now, from, hlc),
            (Frame::RoundOver { hlc }, true) => self.on_round_over(now, from, hlc),
            (Frame::ShowAll, false) => {
                self.peers.get_mut(from).into_iter().for_each(|peer| peer.show_anew(now));
            }
            _ => return Err(Hangup::Unexpected),
        }
        Ok(())
    }

    /// Tells this node's horizon on a link that opens, if it knows of any.
    pub(crate) fn greet_with_horizon(&mut self, link: LinkId) {
        if self.replica.horizon.known() > 0 {
            self.tell_horizon(link);
        }
    }

    /// A node that is behind is no source.
    fn tell_horizon(&mut self, link: LinkId) {
        let (horizon, (watermark, incarnations)) =
            (&self.replica.horizon, self.replica.watermark_told());
        let behind = horizon.is_behind();
        let hlc = if behind { 0 } else { horizon.hlc() };
        self.say(link, Frame::Horizon { behind, hlc, watermark, incarnations: &incarnations });
    }

    /// This node holds all that the cluster has up to `hlc`, and nothing else.
    pub(crate) fn raise_horizon(&mut self, hlc: u64) {
        self.replica.horizon.raise(hlc);
        self.replica.log_horizon();
        self.removal.begin();
        let links =
            self.peers.iter().flat_map(|peer| [peer.inbound, peer.link().filter(|_| peer.live)]);
        let links: Vec<LinkId> = links.flatten().collect();
        links.into_iter().for_each(|link| self.tell_horizon(link));
    }

    fn on_horizon(&mut self, now: Now, from: NodeId, hlc: u64) {
        let horizon = &mut self.replica.horizon;
        if hlc <= horizon.known() {
            return;
        }
        let is_prepared = horizon.prepared().is_some_and(|open| open.hlc == hlc);
        if is_prepared && !horizon.is_behind() && !horizon.is_contested() {
            return self.raise_horizon(hlc);
        }
        reached(Hook::FellBehind);
        tracing::info!(
            "{} has removed tombstones that this node may not have seen: this node compares \
             databases 1 and 2 anew, and takes no part in database 1 until then",
            self.members.name(from)
        );
        horizon.fall_behind(hlc);
        self.replica.log_horizon();
        self.pause_quorum(now);
        // Peers must not go on copying from this node, and WAIT must not count refused records.
        self.doubt_unreplicated_writes();
        let links: Vec<LinkId> = self.peers.links().collect();
        links.into_iter().for_each(|link| self.close(now, link));
        self.removal.rounds.due_at = Some(now.mono);
    }

    /// Ends all operations of database 1, for peers may refuse their records and still acknowledge them.
    pub(super) fn pause_quorum(&mut self, now: Now) {
        let refusal =
            self.voting.recovery.refusal(&self.peers, "this node catches up with the others");
        let overdue = Now { mono: now.mono + self.setup.timing.request, ..now };
        let (quorum, mut ctx) = self.quorum(overdue);
        if quorum.votes() {
            quorum.stop_voting();
        }
        quorum.expire(&mut ctx, &refusal);
    }

    /// Finds a source, if this node is behind and has none.
    pub(crate) fn catch_up(&mut self, now: Now) {
        let horizon = &mut self.replica.horizon;
        let Some(awaited) = horizon.awaited().filter(|_| horizon.source().is_none()) else {
            return;
        };
        let source = self
            .peers
            .iter_mut()
            .find(|peer| peer.live && peer.inbound.is_some() && peer.horizon.hlc() >= awaited);
        if let Some(peer) = source {
            horizon.set_source(peer.id, Step::Cleaning);
            peer.show_anew(now);
        } else if self.peers.iter().all(|peer| peer.live && peer.horizon.hlc() < awaited) {
            tracing::warn!(
                "all members that had removed tombstones without this node have lost data: keys of \
                 databases 1 and 2 that they had deleted may be back"
            );
            let own = horizon.hlc();
            self.raise_horizon(own);
            self.maybe_resume_quorum(now);
        }
    }

    /// A link to a member has opened or closed.
    pub(crate) fn on_link_changed(&mut self, now: Now, member: NodeId) {
        self.on_links_changed(now);
        self.replica.horizon.on_link_changed(member);
    }

    /// This node's repair pass towards a peer is over.
    pub(crate) fn on_cleaned_by(&mut self, now: Now, member: NodeId) {
        let horizon = &mut self.replica.horizon;
        if horizon.source() == Some((member, Step::Cleaning)) {
            horizon.set_source(member, Step::Asked);
            self.peers.get_mut(member).into_iter().for_each(|peer| peer.ask(&Frame::ShowAll));
        } else if horizon.source() == Some((member, Step::Checking)) {
            reached(Hook::CaughtUp);
            tracing::info!("this node has caught up in databases 1 and 2");
            self.raise_horizon(self.replica.horizon.known());
            self.maybe_resume_quorum(now);
        }
    }

    /// A peer begins a repair pass.
    pub(crate) fn on_pass_begun(&mut self, member: NodeId) {
        if self.replica.horizon.source() == Some((member, Step::Asked)) {
            self.replica.horizon.set_source(member, Step::Copying);
        }
    }

    /// A peer's repair pass is over.
    pub(crate) fn on_pass_ended(&mut self, now: Now, member: NodeId) {
        let horizon = &mut self.replica.horizon;
        if horizon.source() == Some((member, Step::Copying)) {
            horizon.set_source(member, Step::Checking);
            self.peers.get_mut(member).into_iter().for_each(|peer| peer.show_anew(now));
        } else if horizon.hlc() > 0 && !self.removal.is_under_way() {
            // The pass may have brought a tombstone from below the horizon.
            self.sweep_leftovers();
        }
    }

    /// Takes part in database 1 again, if this node has paused and every quorum has a member with the
    /// horizon that it needs.
    pub(super) fn maybe_resume_quorum(&mut self, now: Now) {
        let horizon = &mut self.replica.horizon;
        if let Some(needed) = horizon.needed() {
            let peers = self.peers.iter().filter(|peer| peer.horizon.hlc() >= needed);
            let holders = peers.map(|peer| peer.id).chain([self.members.me()]).collect();
            let has_it = !horizon.is_behind() && horizon.hlc() >= needed;
            if !has_it || !self.peers.quorums.is_covered(holders) {
                return;
            }
            horizon.confirm();
            self.replica.log_horizon();
        }
        if self.votes() && !self.quorum.votes() {
            let (quorum, mut ctx) = self.quorum(now);
            quorum.start_voting(&mut ctx);
        }
    }

    /// A repair pass brings a record. Removes a newer one of its key that gives way to it.
    pub(crate) fn give_way(&mut self, now: Now, from: NodeId, encoded: &[u8]) {
        let decoded = self.replica.horizon.is_behind().then(|| Record::decode(encoded));
        let Some(Ok(Record { db, key, version, .. })) = decoded else { return };
        if let Some(held) = self.replica.giving_way(from, db, key, version) {
            let version = held.version;
            if held.visible(now.wall_ms).is_some() {
                self.removal.unmerged.push(&held);
            }
            self.replica.remove(db, key, version);
        }
    }

    /// A peer does not keep these records of an offer. A node with a GC watermark has a tombstone for each
    /// that the watermark covers. Other nodes, and all below the horizon, could not find out by themselves.
    pub(crate) fn drop_dead(&mut self, now: Now, from: NodeId, dead: &[Dead]) {
        for Dead { db, key, version } in dead {
            let (replica, unmerged) = (&mut self.replica, &mut self.removal.unmerged);
            let gives_up = replica.horizon.gives_up(*db, *version);
            // The source could give back what another peer has removed a moment earlier.
            let is_source = replica.horizon.source().is_some_and(|(source, _)| source == from);
            let is_heeded = gives_up && (is_source || !replica.horizon.is_behind());
            if !is_heeded && replica.watermarks.is_sound() {
                continue;
            }
            // Once it has caught up, the watermark passes records that a peer has acknowledged and refused.
            let is_common = replica.horizon.is_behind()
                && (replica.horizon.is_common(*version)
                    || replica.watermarks.known().covers(*version));
            let is_unique = |held: &Record<'_>| {
                held.version == *version && held.visible(now.wall_ms).is_some() && !is_common
            };
            let held = replica.store.get(*db, key).filter(|_| gives_up);
            if let Some(held) = held.filter(is_unique) {
                if unmerged.is_full() {
                    return self.peers.get_mut(from).into_iter().for_each(|p| p.show_anew(now));
                }
                unmerged.push(&held);
            }
            reached(Hook::DeletedRemoved);
            replica.remove(*db, key, *version);
        }
    }
}

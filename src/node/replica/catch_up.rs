//! How a node that is behind a peer's [horizon](super::horizon) catches up (`docs/protocol.md#horizon`).
//!
//! The horizon is sent first on each link, so a node learns that it is behind before it can act on old records. It then
//! stops taking part in database 1, and picks a member with that horizon as its *source*. Three repair passes follow:
//! the node removes what the source has deleted, copies what the source holds, and removes what the source has deleted
//! in the meantime.
//!
//! A removed value may be a write that no other member ever had, so it is [saved](super::unmerged).

use crate::{
    LinkId,
    ctx::{Ctx, Exchange},
    peers::{Peer, repair::Dead},
    quorum::Quorum,
    refusal::Refusal,
    replica::{horizon::Step, removal::Removal},
    wire::Frame,
};
use base::{
    probe::{Hook, Mutant, planted, reached},
    record::{NodeId, Record},
};
use cluster::Cluster;

/// The components that react to the horizon: a sweep removes the tombstones that it covers, and database 1 pauses while
/// this node is behind it.
pub(crate) struct HorizonParts<'a> {
    pub(crate) removal: &'a mut Removal,
    pub(crate) quorum: &'a mut Quorum,
    pub(crate) cluster: &'a Cluster,
}

impl HorizonParts<'_> {
    /// Raises and logs the horizon, starts a sweep, and notifies all peers. Up to `hlc`, this node must hold exactly
    /// the records that the cluster has.
    pub(super) fn raise_horizon(&mut self, ctx: &mut Exchange<'_>, hlc: u64) {
        ctx.replica.horizon.raise(hlc);
        ctx.replica.log_horizon();
        self.removal.begin();
        let links = ctx.peers.iter().flat_map(|peer| {
            [peer.links.accepted(), peer.links.dialed().filter(|_| peer.links.is_live())]
        });
        let links: Vec<LinkId> = links.flatten().collect();
        links.into_iter().for_each(|link| ctx.send_horizon(link));
    }

    /// Handles the horizon that a peer has sent. Returns whether this node has fallen behind as a result.
    pub(crate) fn on_horizon(&mut self, ctx: &mut Exchange<'_>, from: NodeId, hlc: u64) -> bool {
        let horizon = &mut ctx.replica.horizon;
        if hlc <= horizon.known() {
            return false;
        }
        let is_prepared = horizon.prepared().is_some_and(|open| open.hlc == hlc);
        if is_prepared && !horizon.is_behind() && !horizon.is_contested() {
            self.raise_horizon(ctx, hlc);
            return false;
        }
        reached(Hook::FellBehind);
        tracing::info!(
            "{} has removed tombstones that this node may not have seen: this node compares \
             databases 1 and 2 anew, and takes no part in database 1 until then",
            ctx.members.name(from)
        );
        horizon.fall_behind(hlc);
        ctx.replica.log_horizon();
        self.pause_quorum(ctx);
        true
    }

    /// Pauses database 1 and aborts its operations, because peers may refuse their records and still acknowledge them.
    pub(super) fn pause_quorum(&mut self, ctx: &mut Exchange<'_>) {
        let refusal = Refusal::of(self.cluster, "this node catches up with the others");

        if self.quorum.votes() {
            self.quorum.stop_voting();
        }
        self.quorum.give_up_all(&mut ctx.narrow(), &refusal);
    }

    /// Finds a source, if this node is behind and has none.
    pub(super) fn find_source(&mut self, ctx: &mut Exchange<'_>) {
        let horizon = &mut ctx.replica.horizon;
        let Some(awaited) = horizon.awaited().filter(|_| horizon.source().is_none()) else {
            return;
        };
        let source = ctx.peers.iter_mut().find(|peer| {
            peer.links.is_live()
                && peer.links.accepted().is_some()
                && peer.stream.horizon.hlc() >= awaited
        });
        if let Some(peer) = source {
            horizon.set_source(peer.id, Step::Cleaning);
            peer.stream.restart_repair(ctx.now);
        } else if ctx
            .peers
            .iter()
            .all(|peer| peer.links.is_live() && peer.stream.horizon.hlc() < awaited)
        {
            tracing::warn!(
                "all members that had removed tombstones without this node have lost data: keys of \
                 databases 1 and 2 that they had deleted may be back"
            );
            self.give_up_horizon(ctx);
        }
    }

    /// Gives up the awaited horizon because no member has it. This node has been refusing records up to that horizon,
    /// and needs them after all.
    fn give_up_horizon(&mut self, ctx: &mut Exchange<'_>) {
        self.raise_horizon(ctx, ctx.replica.horizon.hlc());
        if !planted(Mutant::KeepsRefusedPasses) {
            ctx.replica.watermarks.void_passes();
            ctx.peers.iter_mut().for_each(Peer::void_passes);
        }
        self.maybe_resume_quorum(ctx);
    }

    /// Called when this node's repair pass towards a peer has ended.
    pub(crate) fn on_cleaned_by(&mut self, ctx: &mut Exchange<'_>, member: NodeId) {
        let horizon = &mut ctx.replica.horizon;
        if horizon.source() == Some((member, Step::Cleaning)) {
            horizon.set_source(member, Step::Asked);
            ctx.narrow().ask(member, &Frame::ShowAll);
        } else if horizon.source() == Some((member, Step::Checking)) {
            reached(Hook::CaughtUp);
            tracing::info!("this node has caught up in databases 1 and 2");
            self.raise_horizon(ctx, ctx.replica.horizon.known());
            self.maybe_resume_quorum(ctx);
        }
    }

    /// Resumes database 1 if it is paused and every quorum contains a member with the horizon that this node needs.
    pub(crate) fn maybe_resume_quorum(&mut self, ctx: &mut Exchange<'_>) {
        let horizon = &mut ctx.replica.horizon;
        if let Some(needed) = horizon.needed() {
            let peers = ctx.peers.iter().filter(|peer| peer.stream.horizon.hlc() >= needed);
            let holders = peers.map(|peer| peer.id).chain([ctx.members.me()]).collect();
            let has_it = !horizon.is_behind() && horizon.hlc() >= needed;
            if !has_it || !ctx.peers.quorums.is_covered(holders) {
                return;
            }
            horizon.confirm();
            ctx.replica.log_horizon();
        }
        if self.cluster.votes() && !self.quorum.votes() {
            self.quorum.start_voting(&mut ctx.narrow());
        }
    }
}

impl Removal {
    /// Called when a peer's repair pass towards this node has ended.
    pub(crate) fn on_pass_ended(&mut self, ctx: &mut Ctx<'_>, member: NodeId) {
        let horizon = &mut ctx.replica.horizon;
        if horizon.source() == Some((member, Step::Copying)) {
            horizon.set_source(member, Step::Checking);
            ctx.peers
                .get_mut(member)
                .into_iter()
                .for_each(|peer| peer.stream.restart_repair(ctx.now));
        } else if horizon.hlc() > 0 && !self.is_under_way() {
            // The pass may have brought a tombstone from below the horizon.
            self.sweep_leftovers(ctx.replica);
        }
    }

    /// Called for a record from a repair pass. Removes the newer local record of its key if that was never acknowledged
    /// and must be replaced by the older one.
    pub(crate) fn give_way(&mut self, ctx: &mut Ctx<'_>, from: NodeId, encoded: &[u8]) {
        let decoded = ctx.replica.horizon.is_behind().then(|| Record::decode(encoded));
        let Some(Ok(Record { db, key, version, .. })) = decoded else { return };
        if let Some(held) = ctx.replica.giving_way(from, db, key, version) {
            let version = held.version;
            if held.visible(ctx.now.wall_ms).is_some() {
                self.unmerged.push(&held);
            }
            ctx.replica.remove(db, key, version);
        }
    }

    /// Handles the offered records that a peer has rejected as deleted. A node with a GC watermark already has a
    /// tombstone for each record that the watermark covers. A node without one could not detect these deletions by
    /// itself, and neither could any node below the horizon, so in those cases the records are removed here.
    pub(crate) fn drop_dead(&mut self, ctx: &mut Ctx<'_>, from: NodeId, dead: &[Dead]) {
        for Dead { db, key, version } in dead {
            let (replica, unmerged) = (&mut *ctx.replica, &mut self.unmerged);
            let gives_up = replica.horizon.gives_up(*db, *version);
            // While behind, only the source's rejections count. Otherwise the source could send back a record that was
            // just removed because of another peer.
            let is_source = replica.horizon.source().is_some_and(|(source, _)| source == from);
            let is_heeded = gives_up && (is_source || !replica.horizon.is_behind());
            if !is_heeded && replica.watermarks.is_sound() {
                continue;
            }
            // The watermark proves that all members had a record only while this node is behind. Once it has caught up,
            // the watermark also passes records that a peer has acknowledged but refused.
            let is_common = replica.horizon.is_behind()
                && (replica.horizon.is_common(*version)
                    || replica.watermarks.known().covers(*version));
            let is_unique = |held: &Record<'_>| {
                held.version == *version && held.visible(ctx.now.wall_ms).is_some() && !is_common
            };
            let held = replica.store.get(*db, key).filter(|_| gives_up);
            if let Some(held) = held.filter(is_unique) {
                if unmerged.is_full() {
                    return ctx
                        .peers
                        .get_mut(from)
                        .into_iter()
                        .for_each(|p| p.stream.restart_repair(ctx.now));
                }
                unmerged.push(&held);
            }
            reached(Hook::DeletedRemoved);
            replica.remove(*db, key, *version);
        }
    }
}

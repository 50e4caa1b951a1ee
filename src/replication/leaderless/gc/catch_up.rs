//! How a node that is behind a peer's [horizon](crate::replica::horizon) catches up
//! (`docs/internals/leaderless.md#catching-up`).
//!
//! The horizon is sent first on each link, so a node learns that it is behind before it can act on old records. It then
//! stops taking part in the quorum database, and picks a member with that horizon as its *source*. Three repair passes
//! follow: the node removes what the source has deleted, copies what the source holds, and removes what the source has
//! deleted in the meantime.
//!
//! A removed value may be a write that no other member ever had, so it is [saved](super::unmerged).

use super::state::GarbageCollector;
use crate::{Quorum, Replica, Requester, replica::horizon::Step, stream::repair::Dead};
use base::{
    members::{Intent, Votes},
    probe::{Hook, Mutant, planted, reached},
    record::{Db, NodeId, Record},
    time::Now,
};
use log::GroupCommit;
use net::wire::Frame;

impl GarbageCollector {
    /// Raises and logs the horizon, starts a sweep, and notifies all peers. Up to `hlc`, this node must hold exactly
    /// the records that the cluster has.
    pub(super) fn raise_horizon(&mut self, replica: &mut Replica, log: &mut GroupCommit, hlc: u64) {
        replica.horizon.raise(hlc);
        replica.log_horizon(log);
        self.sweeper.begin();
        replica.announce_horizon();
    }

    /// Handles the horizon that a peer has sent. Returns whether this node has fallen behind as a result.
    pub(super) fn on_horizon(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        quorum: &mut Quorum<impl Requester>,
        from: NodeId,
        hlc: u64,
    ) -> bool {
        let horizon = &mut replica.horizon;
        if hlc <= horizon.known() {
            return false;
        }
        let is_prepared = horizon.prepared().is_some_and(|open| open.hlc == hlc);
        if is_prepared && !horizon.is_behind() && !horizon.is_contested() {
            self.raise_horizon(replica, log, hlc);
            return false;
        }
        reached(Hook::FellBehind);
        tracing::info!(
            "{} has removed tombstones that this node may not have seen: this node compares \
             the levels anew, and takes no part in the quorum level until then",
            replica.streams.members.name(from)
        );
        horizon.fall_behind(hlc);
        replica.log_horizon(log);
        quorum.pause(now, replica, log);
        true
    }

    /// Finds a source, if this node is behind and has none.
    pub(super) fn find_source(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        quorum: &mut Quorum<impl Requester>,
    ) {
        let horizon = &mut replica.horizon;
        let Some(awaited) = horizon.awaited().filter(|_| horizon.source().is_none()) else {
            return;
        };
        let streams = &mut replica.streams;
        let source = streams
            .iter()
            .find(|stream| streams.is_connected(stream.id) && stream.horizon.hlc() >= awaited);
        if let Some(source) = source.map(|stream| stream.id) {
            horizon.set_source(source, Step::Cleaning);
            streams.restart_repair(source, now);
        } else if replica.lacks_source() {
            self.maybe_give_up_horizon(now, replica, log, quorum);
        }
    }

    /// Gives up the awaited horizon, which no connected member has, unless a member that is away may return with it.
    fn maybe_give_up_horizon(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        quorum: &mut Quorum<impl Requester>,
    ) {
        let (members, live) = (&replica.streams.members, replica.streams.links.live);
        let away = members.peers().collect::<Votes>().without(live);
        if away.count() > 0 {
            let dead = members.configuration().those(|member| member.intent == Intent::Dead);
            // A member that is declared dead may still run, so it gets time to connect after the links have changed.
            if !dead.collect::<Votes>().includes(away) || now.mono < self.next_round_at {
                return;
            }
            // The removal of those members waits for this node, and can still be taken back.
            replica.raise_clock(replica.horizon.known());
            replica.horizon.contest_awaited(away);
        }
        tracing::warn!(
            "all members that had removed tombstones without this node have lost data or are declared \
             dead: keys at the levels that they had deleted may be back"
        );
        self.give_up_horizon(now, replica, log, quorum);
    }

    /// Gives up the awaited horizon. This node has been refusing records up to that horizon, and needs them after all.
    fn give_up_horizon(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        quorum: &mut Quorum<impl Requester>,
    ) {
        self.raise_horizon(replica, log, replica.horizon.hlc());
        if !planted(Mutant::KeepsRefusedPasses) {
            replica.watermarks.void_passes();
            // The peers' earlier repair passes no longer count, so each is asked for a new one.
            for peer in Vec::from_iter(replica.streams.members.peers()) {
                replica.with_stream(peer, |stream| {
                    (stream.has_full_pass, stream.horizon.owes_pass) = (false, true)
                });
                replica.streams.request(peer, &Frame::ShowAll);
            }
        }
        maybe_resume_quorum(now, replica, log, quorum);
    }

    /// Called when this node's repair pass towards a peer has ended.
    pub(super) fn on_cleaned_by(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        quorum: &mut Quorum<impl Requester>,
        member: NodeId,
    ) {
        let horizon = &mut replica.horizon;
        if horizon.source() == Some((member, Step::Cleaning)) {
            horizon.set_source(member, Step::Asked);
            replica.streams.request(member, &Frame::ShowAll);
        } else if horizon.source() == Some((member, Step::Checking)) {
            reached(Hook::CaughtUp);
            tracing::info!("this node has caught up at the levels");
            self.raise_horizon(replica, log, replica.horizon.known());
            maybe_resume_quorum(now, replica, log, quorum);
        }
    }

    /// Called when a peer's repair pass towards this node has ended.
    pub(super) fn on_pass_ended(&mut self, now: Now, replica: &mut Replica, member: NodeId) {
        let horizon = &mut replica.horizon;
        if horizon.source() == Some((member, Step::Copying)) {
            horizon.set_source(member, Step::Checking);
            replica.streams.restart_repair(member, now);
        } else if horizon.hlc() > 0 && !self.sweeper.is_under_way() {
            // The pass may have brought a tombstone from below the horizon.
            self.sweeper.sweep_leftovers(replica);
        }
    }

    /// Called for a record from a repair pass. Removes the newer local record of its key if that was never acknowledged
    /// and must be replaced by the older one.
    pub(super) fn give_way(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        from: NodeId,
        encoded: &[u8],
    ) {
        let decoded = replica.horizon.is_behind().then(|| Record::decode(encoded));
        let Some(Ok(Record { db, key, version, .. })) = decoded else { return };
        if let Some(held) = replica.giving_way(from, db, key, version) {
            let version = held.version;
            if held.visible(now.wall_ms).is_some() {
                self.unmerged.push(&held);
            }
            replica.remove(log, db, key, version);
        }
    }

    /// Handles the offered records that a peer has rejected as deleted. A node with a GC watermark already has a
    /// tombstone for each record that the watermark covers. A node without one could not detect these deletions by
    /// itself, and neither could any node below the horizon, so in those cases the records are removed here.
    pub(super) fn drop_dead(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        from: NodeId,
        dead: &[Dead],
    ) {
        for Dead { db, key, version } in dead {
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
                held.version == *version && held.visible(now.wall_ms).is_some() && !is_common
            };
            let held = replica.store.get(*db, key).filter(|_| gives_up);
            // A tombstone of the eventual database stays until this node has the horizon. The source may change before
            // then, to a member that still has the deleted value.
            let is_tombstone = held
                .as_ref()
                .is_some_and(|held| held.value.is_none() && held.expires_at_ms.is_none());
            if is_tombstone && *db == Db::EVENTUAL && replica.horizon.is_behind() {
                continue;
            }
            if let Some(held) = held.filter(is_unique) {
                if self.unmerged.is_full() {
                    return replica.streams.restart_repair(from, now);
                }
                self.unmerged.push(&held);
            }
            reached(Hook::DeletedRemoved);
            replica.remove(log, *db, key, *version);
        }
    }
}

/// Resumes the quorum database if it is paused and every quorum contains a member with the horizon that this node
/// needs.
pub(super) fn maybe_resume_quorum(
    now: Now,
    replica: &mut Replica,
    log: &mut GroupCommit,
    quorum: &mut Quorum<impl Requester>,
) {
    let (horizon, streams) = (&mut replica.horizon, &replica.streams);
    if let Some(needed) = horizon.needed() {
        let peers = streams.iter().filter(|stream| stream.horizon.hlc() >= needed);
        let holders = peers.map(|stream| stream.id).chain([streams.members.me()]).collect();
        let has_it = !horizon.is_behind() && horizon.hlc() >= needed;
        if !has_it || !streams.quorums.is_covered(holders) {
            return;
        }
        horizon.confirm();
        replica.log_horizon(log);
    }
    if replica.streams.links.votes && !quorum.votes() {
        quorum.start_voting(now, replica, log);
    }
}

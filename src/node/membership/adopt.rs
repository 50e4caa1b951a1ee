//! Applies a chosen configuration to the membership state, and decides what the node then serves (M2, M3, M10, M11).
//! The node notifies the other components.

use crate::{
    ctx::Exchange,
    membership::Membership,
    peers::{Peers, Service, addresses::has_moved},
    replica::group_commit::GroupCommit,
    voting::Voting,
};
use base::{
    members::{ClusterIdentity, Intent, Map, Members, Stage},
    probe::{Hook, reached},
    record::{Ballot, Db, NodeId, Record},
    time::Instant,
};
use log::Entry;

impl Membership {
    /// At startup, switches to the newest configuration in the data directory. Returns its members, if the membership
    /// has ever changed and this node is one of them.
    pub(crate) fn resume(&mut self, now: Instant, members: &Members) -> Option<Members> {
        self.newer.take_if(|map| map.epoch <= members.map().epoch);
        self.unsaved = self.newer.as_ref().map(|_| Default::default());
        if self.accepted.is_some() || has_moved(members) {
            self.due_at = Some(now);
        }
        let members = members.under(self.map(members).clone())?;
        self.newer = None;
        (!members.map().is_first()).then_some(members)
    }

    /// Whether a configuration belongs to another cluster, perhaps an earlier one with the same founding members.
    pub(crate) fn is_foreign(
        &self,
        map: &Map,
        members: &Members,
        peers: &Peers,
        voting: &Voting,
    ) -> bool {
        let own = members.map();
        let is_other = match (peers.standing.identity(own), ClusterIdentity::from_bits(map.formed))
        {
            _ if !own.is_first() => map.formed != own.formed,
            (Some(ours), Some(theirs)) => ours != theirs,
            (_, theirs) => {
                let formed_ms = theirs.map_or(map.formed, ClusterIdentity::formed_ms);
                // An accepted proposal can outlive all data directories that its proposer knew.
                self.accepted.as_ref().is_none_or(|(_, accepted)| accepted.formed != map.formed)
                    && voting.formation.known_ids().min().is_some_and(|oldest| oldest > formed_ms)
            }
        };
        map.cluster != own.cluster || is_other
    }

    /// Logs a newer configuration, and returns its encoding. Nothing is sent to peers until it is synced (M2).
    pub(crate) fn log_chosen(&mut self, map: &Map, group_commit: &mut GroupCommit) -> Vec<u8> {
        let all = map
            .members
            .iter()
            .map(|member| format!("{} {} {}", member.id, member.name, member.state()));
        tracing::info!(epoch = map.epoch, stage = ?map.stage, "members: {}", all.collect::<Vec<_>>().join(", "));
        reached(Hook::MapAdopted);
        match map.stage {
            Stage::Joint => reached(Hook::MapJoint),
            Stage::Rescued => reached(Hook::MapRescued),
            Stage::Steady => {}
        }
        let bytes = map.encode();
        group_commit.log_before_talking(&Entry::Map { ballot: Ballot::NONE, map: &bytes });
        self.unsaved = Some(group_commit.gathering());
        bytes
    }

    /// Records a new configuration that lists this node.
    pub(crate) fn set_map(&mut self, now: Instant, map: &Map) {
        self.accepted.take_if(|(_, accepted)| accepted.epoch <= map.epoch);
        self.protocols.retain(|id, _| map.get(*id).is_some());
        (self.since, self.due_at) = (now, Some(now));
    }

    /// Records a new configuration that does not list this node.
    pub(crate) fn leave(&mut self, now: Instant, members: &Members, map: Map) {
        // Only the last step of a graceful removal waits until the node has transferred its writes (M7).
        let own = members.map();
        let is_last_step = own.stage == Stage::Joint && map.epoch == own.epoch + 1;
        if is_last_step && map.stage == Stage::Steady && members.own().intent == Intent::Leaves {
            tracing::info!(
                "this node is removed from the cluster, and stops; it has handed over its data"
            );
        } else {
            tracing::warn!(
                "this node is removed from the cluster, and stops. Its data directory may hold the only \
                 copy of acknowledged writes: save them with `quorate backup DIR FILE`"
            );
        }
        (self.newer, self.due_at) = (Some(map), Some(now));
    }

    /// Drops the records written by the removed members in `gone`, if this node may have copied from them: a node that
    /// lost its configuration with its disk may have copied from nodes that were removed long ago (M11). The current
    /// members resend those of the records that they have. Returns whether a user was dropped.
    pub(crate) fn distrust(
        &self,
        ctx: &mut Exchange<'_>,
        voting: &Voting,
        map: &Map,
        gone: &[NodeId],
    ) -> bool {
        if !voting.formation.may_start_disaster()
            || voting.recovery.is_ready()
            || map.stage == Stage::Rescued
        {
            return false;
        }
        ctx.replica.watermarks.forget_donor_among(gone);
        // `protocols` is logged, so it also lists the nodes that were met before a restart.
        let has_met = gone.iter().any(|id| self.protocols.contains_key(id));
        if !has_met || !voting.formation.has_never_voted() {
            return false;
        }
        let is_theirs = |user: Record<'_>| gone.contains(&user.version.node());
        let drops_user = ctx.replica.store.records(Db::USERS).any(is_theirs);
        // Drop the GC watermark first, or the removed records below it would count as deleted.
        ctx.replica.lose(false);
        ctx.replica.remove_versions_of(gone);
        drops_user
    }

    pub(crate) fn update_service(&self, ctx: &mut Exchange<'_>, voting: &Voting) {
        let own = ctx.members.own();
        ctx.peers.service = if voting.displacement(own.id, ctx.peers).is_some() {
            Service::Displaced
        } else if self.is_removed(ctx.members)
            || (self.map(ctx.members).stage == Stage::Joint && !own.stays())
        {
            Service::None
        } else if (!own.is_voter && !voting.recovery.votes()) || ctx.peers.relays.load().0 > 0 {
            Service::Relayed
        } else {
            Service::Full
        };
    }

    /// Updates what this node serves, and logs a message if it has become fenced or has ceased to be.
    pub(crate) fn on_standing_changed(&self, ctx: &mut Exchange<'_>, voting: &Voting) {
        let was_displaced = ctx.peers.service == Service::Displaced;
        self.update_service(ctx, voting);
        match (was_displaced, voting.displacement(ctx.members.me(), ctx.peers)) {
            (false, Some(why)) => tracing::error!("{why}"),
            (true, None) => {
                tracing::info!("a quorum is of this node's cluster, so it serves again")
            }
            (true, Some(_)) | (false, None) => {}
        }
    }
}

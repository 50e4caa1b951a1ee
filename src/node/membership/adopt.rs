//! What a node does with a chosen map (M2, M3, M10, M11).

use crate::{
    LinkId, Node,
    driver::Action,
    links::Side,
    loss::NotVoting,
    peers::{Service, inbound::Hangup},
    wire::Frame,
};
use base::{
    members::{ClusterIdentity, Intent, Map, Members, Stage},
    probe::{Hook, reached},
    record::{Ballot, Db, NodeId, Record},
    time::Now,
};

impl Node {
    /// Begins with the newest map that the directory has.
    pub(crate) fn resume_map(&mut self, now: Now) {
        let Self { membership, members, .. } = self;
        membership.newer.take_if(|map| map.epoch <= members.map().epoch);
        membership.unsaved = membership.newer.as_ref().map(|_| Default::default());
        if let Some(members) = self.members.under(self.map().clone()) {
            self.membership.newer = None;
            if !members.map().is_first() {
                self.set_members(now, members);
            }
        }
        self.stopping.stops = self.is_removed();
        self.update_service();
        if self.membership.accepted.is_some() || self.has_moved() {
            self.membership.due_at = Some(now.mono);
        }
    }

    /// The first change says in which formation it is made.
    pub(super) fn name_formation(&self, map: &mut Map) {
        if map.formed == 0 {
            let identity = self.cluster_identity().map(ClusterIdentity::to_bits);
            map.formed =
                identity.or_else(|| self.voting.formation.known_ids().max()).unwrap_or_default();
        }
    }

    /// Whether a map is of another cluster, perhaps an earlier one with the same founders.
    pub(crate) fn is_foreign(&self, map: &Map) -> bool {
        let own = self.members.map();
        let is_other = match (self.cluster_identity(), ClusterIdentity::from_bits(map.formed)) {
            _ if !own.is_first() => map.formed != own.formed,
            (Some(ours), Some(theirs)) => ours != theirs,
            (_, theirs) => {
                let formed_ms = theirs.map_or(map.formed, ClusterIdentity::formed_ms);
                // A proposal can outlive all directories that its author knew.
                self.membership
                    .accepted
                    .as_ref()
                    .is_none_or(|(_, accepted)| accepted.formed != map.formed)
                    && self
                        .voting
                        .formation
                        .known_ids()
                        .min()
                        .is_some_and(|oldest| oldest > formed_ms)
            }
        };
        map.cluster != own.cluster || is_other
    }

    pub(crate) fn on_map(&mut self, now: Now, side: Side, map: &[u8]) -> Result<(), Hangup> {
        let map = Map::decode(map).ok_or(Hangup::Unexpected)?;
        if self.is_foreign(&map) {
            return Err(Hangup::Foreign);
        }
        if let Side::Accepted { from, .. } = side {
            from.and_then(|from| self.peers.get_mut(from)).ok_or(Hangup::Unexpected)?.epoch =
                map.epoch;
        }
        self.adopt(now, map);
        Ok(())
    }

    pub(crate) fn adopt(&mut self, now: Now, map: Map) {
        if map.epoch <= self.map().epoch {
            return;
        }
        let all = map
            .members
            .iter()
            .map(|member| format!("{} {} {}", member.id, member.name, member.state()));
        tracing::info!(epoch = map.epoch, stage = ?map.stage, "members: {}", all.collect::<Vec<_>>().join(", "));
        reached(Hook::MapAdopted);
        self.strong.raft.learn_map(&map);
        match map.stage {
            Stage::Joint => reached(Hook::MapJoint),
            Stage::Rescued => reached(Hook::MapRescued),
            Stage::Steady => {}
        }
        let bytes = map.encode();
        self.replica.group_commit.log_map(Ballot::NONE, &bytes);
        self.membership.unsaved = Some(self.replica.group_commit.gathering());
        self.send_frames(now);
        let links: Vec<LinkId> =
            self.peers.iter().flat_map(|peer| [peer.inbound, peer.link()]).flatten().collect();
        links.into_iter().for_each(|link| self.say(link, Frame::Map { map: &bytes }));
        let Some(mut members) = self.members.under(map.clone()) else {
            return self.leave(now, map);
        };
        // The map may bring an address that a member has left again, and no hello would correct it.
        for peer in self.peers.iter().filter(|peer| peer.live || peer.inbound.is_some()) {
            members.set_address(peer.id, self.members.address(peer.id));
        }
        let gone: Vec<NodeId> = self.members.peers().filter(|id| map.get(*id).is_none()).collect();
        if self.voting.formation.may_start_disaster()
            && !self.voting.recovery.is_ready()
            && map.stage != Stage::Rescued
        {
            self.distrust(&gone);
        }
        gone.into_iter().for_each(|id| self.part_from(now, id));
        let merges = map.stage == Stage::Rescued && self.voting.formation.has_formed();
        if merges {
            self.stop_voting();
        }
        self.set_members(now, members);
        if merges {
            self.lose_data(now, NotVoting::Requested);
        } else if !self.votes() {
            // What they have shown under another map may be too little under this one (M8).
            for (id, incarnation, link) in self.peers.sessions() {
                link.into_iter().for_each(|link| self.close(now, link));
                self.on_restarted(id, incarnation);
            }
        }
    }

    fn set_members(&mut self, now: Now, members: Members) {
        let (map, membership) = (members.map(), &mut self.membership);
        membership.accepted.take_if(|(_, accepted)| accepted.epoch <= map.epoch);
        membership.protocols.retain(|id, _| map.get(*id).is_some());
        (membership.since, membership.due_at) = (now.mono, Some(now.mono));
        self.peers.set_members(&members, &self.setup.limits, now);
        self.replica.watermarks.set_members(members.ids().collect(), map.next_id);
        self.voting.formation.on_members_changed();
        self.on_links_changed(now);
        self.admin.stats.forget_lags();
        let (recovery, mut ctx) = self.recovery(now);
        recovery.set_members(&mut ctx, &members);
        let (quorum, mut ctx) = self.quorum(now);
        quorum.set_members(&mut ctx, &members);
        self.members = members;
        self.note_outdated();
        self.update_service();
        self.maybe_refilled();
        self.actions.push_back(Action::SetMembers);
    }

    pub(crate) fn update_service(&mut self) {
        let own = self.members.own();
        self.peers.service = if self.displacement().is_some() {
            Service::Displaced
        } else if self.is_removed() || (self.map().stage == Stage::Joint && !own.stays()) {
            Service::None
        } else if (!own.is_voter && !self.votes()) || self.peers.relays.load().0 > 0 {
            Service::Relayed
        } else {
            Service::Full
        };
    }

    /// A node that has lost its map with its disk may have copied from nodes that were removed long ago (M11).
    /// What the members have of their versions, they show again.
    fn distrust(&mut self, gone: &[NodeId]) {
        self.replica.watermarks.forget_donor_among(gone);
        // The log knows whom it has met, also before a restart.
        let has_met = gone.iter().any(|id| self.membership.protocols.contains_key(id));
        if has_met && self.voting.formation.has_never_voted() {
            let is_theirs = |user: Record<'_>| gone.contains(&user.version.node());
            if self.replica.store.records(Db::USERS).any(is_theirs) {
                self.clients.accounts.admission.begin_again();
            }
            // Under a watermark they would count as deleted.
            self.replica.lose(false);
            self.replica.remove_versions_of(gone);
        }
    }

    /// A member may have lost its data, and with it the only map that lists this learner (M8).
    pub(crate) fn distrust_donor(&mut self, member: NodeId) {
        if !self.members.own().is_voter && self.voting.formation.is_lost() {
            self.replica.watermarks.forget_donor_among(&[member]);
        }
    }

    /// Ends the links with a node. Its own one stays until it has the map.
    fn part_from(&mut self, now: Now, id: NodeId) {
        let Some(peer) = self.peers.get_mut(id) else { return };
        let (inbound, dialed): (Option<LinkId>, _) = (peer.inbound, peer.link());
        if let Some(link) = inbound
            && let Some(open) = self.links.peer_mut(link)
        {
            open.closing = true;
            let side = open.side;
            self.on_peer_link_gone(now, link, side);
        }
        dialed.into_iter().for_each(|link| self.close(now, link));
    }

    pub(crate) fn stop_voting(&mut self) {
        self.voting.recovery.stop_voting();
        self.quorum.stop_voting();
        self.voting.hearing.until = None;
    }

    fn leave(&mut self, now: Now, map: Map) {
        // Only this last step waits until the node has handed over its writes (M7).
        let own = self.members.map();
        let is_last_step = own.stage == Stage::Joint && map.epoch == own.epoch + 1;
        if is_last_step && map.stage == Stage::Steady && self.members.own().intent == Intent::Leaves
        {
            tracing::info!(
                "this node is removed from the cluster, and stops; it has handed over its data"
            );
        } else {
            tracing::warn!(
                "this node is removed from the cluster, and stops. Its data directory may hold the only \
                 copy of acknowledged writes: save them with `quorate backup DIR FILE`"
            );
        }
        self.stop_voting();
        let peers: Vec<NodeId> = self.members.peers().collect();
        peers.into_iter().for_each(|id| self.part_from(now, id));
        (self.membership.newer, self.membership.due_at) = (Some(map), Some(now.mono));
        self.update_service();
        self.stopping.stops = true;
    }
}

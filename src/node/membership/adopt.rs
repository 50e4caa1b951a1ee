//! Applies a chosen configuration to the components of a node (M2, M3, M10, M11).

use crate::{
    Action, Node,
    ctx::{ctx, exchange},
};
use base::{
    members::{Map, MemberAddress, Members, Stage},
    probe::{Hook, reached},
    record::{Ballot, Db, NodeId, Record},
    time::Now,
};
use cluster::NotVoting;
use log::{Batch, Entry};
use net::wire::Frame;

impl Node {
    /// Handles a configuration that the driver has obtained from a member that it discovered.
    pub fn handle_map(&mut self, now: Now, map: Map) {
        if self.misses_members() && !self.cluster.is_foreign(&map) {
            self.adopt(now, map);
        }
    }

    /// Handles a report that a member is at `address`. The report is ignored if there is a link with that member.
    pub fn handle_address(&mut self, now: Now, member: NodeId, address: &MemberAddress) {
        if self.peers.on_address(now, &mut self.members, member, address) {
            self.actions.push_back(Action::SetMembers);
        }
    }

    /// At startup, switches to the newest configuration in the data directory.
    pub(crate) fn resume_map(&mut self, now: Now) {
        if self.map().epoch > self.members.map().epoch {
            self.membership.unsaved = Some(Batch::default());
        }
        if self.cluster.has_proposal() {
            self.membership.due_at = Some(now.mono);
        }
        if let Some(members) =
            self.members.under(self.map().clone()).filter(|members| !members.map().is_first())
        {
            self.set_members(now, members);
        }
        self.stopping.stops = self.is_removed();
        self.update_service();
    }

    /// Adopts a chosen configuration, unless this node already has it or a newer one.
    pub(crate) fn adopt(&mut self, now: Now, map: Map) {
        if map.epoch <= self.map().epoch {
            return;
        }
        self.strong.learn_map(&map);
        self.announce_map(now, &map);
        let Some(members) = self.peers.members_under(&self.members, &map) else {
            return self.leave(now, map);
        };
        let removed: Vec<NodeId> =
            self.members.peers().filter(|id| map.get(*id).is_none()).collect();
        if self.cluster.distrusts_removed(&map) {
            self.drop_records_of(&removed);
        }
        removed.into_iter().for_each(|id| self.part_from(now, id));
        let merges = map.stage == Stage::Rescued && self.cluster.is_bootstrapped();
        if merges {
            self.stop_voting(now, NotVoting::Requested);
        }
        self.set_members(now, members);
        if merges {
            self.fetch_lost_data(now, true);
        } else if !self.votes() {
            // What peers sent for the recovery under another configuration may not be enough under this one (M8).
            for (id, incarnation, link) in self.peers.sessions() {
                self.close_all(now, link);
                self.on_restarted(id, incarnation);
            }
        }
    }

    /// Logs a newer configuration, and sends it to all peers. Nothing is sent until it is synced (M2).
    fn announce_map(&mut self, now: Now, map: &Map) {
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
        self.replica
            .group_commit
            .log_before_talking(&Entry::Map { ballot: Ballot::NONE, map: &bytes });
        self.membership.unsaved = Some(self.replica.group_commit.gathering());
        self.send_frames(now);
        exchange!(self, now).send_to_all(&Frame::Map { map: &bytes });
    }

    /// Drops the records written by removed members, if this node may have copied from them (M11). The current members
    /// resend those of the records that they have.
    fn drop_records_of(&mut self, removed: &[NodeId]) {
        self.replica.watermarks.forget_donor_among(removed);
        if !self.cluster.is_new_and_has_met(removed) {
            return;
        }
        let is_theirs = |user: Record<'_>| removed.contains(&user.version.node());
        if self.replica.store.records(Db::USERS).any(is_theirs) {
            self.clients.accounts.admission.begin_again();
        }
        // Drop the GC watermark first, or the removed records below it would count as deleted.
        self.replica.lose(false);
        self.replica.remove_versions_of(removed);
    }

    fn set_members(&mut self, now: Now, members: Members) {
        self.membership.since = now.mono;
        self.membership.due_at = Some(now.mono);
        self.peers.set_members(&members, &self.setup.limits, now);
        self.replica.watermarks.set_members(members.ids().collect(), members.map().next_id);
        self.rounds.on_links_changed(now, &self.setup.timing);
        self.admin.stats.forget_lags();
        self.with_cluster(now, |cluster, _, rng| cluster.set_members(&members, rng));
        self.quorum.set_members(&mut ctx!(self, now), &members);
        self.members = members;
        self.update_service();
        self.maybe_refilled();
        self.actions.push_back(Action::SetMembers);
    }

    /// Adopts a configuration that does not list this node.
    fn leave(&mut self, now: Now, map: Map) {
        self.quorum.stop_voting();
        self.with_cluster(now, |cluster, _, _| cluster.handle_removed(map));
        Vec::from_iter(self.members.peers()).into_iter().for_each(|id| self.part_from(now, id));
        self.membership.due_at = Some(now.mono);
        self.update_service();
        self.stopping.stops = true;
    }
}

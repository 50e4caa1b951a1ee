//! Whether this node votes: the forming of the cluster, recovery after a loss of data, and disaster
//! recovery starts. The rules are in `peers::formation` and `recovery`;
//! here they act on the whole node.

use crate::{LinkId, Node, peers::Peer, wire::Frame};
use base::{
    members::Votes,
    probe::{
        Hook,
        claims::{Word, say},
        reached,
    },
    record::NodeId,
    time::Now,
};
use raft::Mark;

/// Whether this node votes, and how far it is on the way there.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Voting {
    pub(crate) formation: crate::peers::formation::Formation,
    pub(crate) hearing: crate::peers::log_end::Hearing,
    pub(crate) recovery: crate::recovery::Recovery,
    pub(crate) lost_data: crate::loss::LostData,
}

impl Node {
    /// A member says whether it votes.
    pub(crate) fn on_formed(&mut self, now: Now, from: NodeId, directory_id: u64, votes: bool) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        peer.on_formed(directory_id, votes);
        peer.waits = peer.waits.filter(|_| !votes);
        let votes = votes && !self.voting.recovery.has_known_loss(from, peer.peer_incarnation);
        let begins = votes && !std::mem::replace(&mut peer.votes, votes);
        if begins {
            let (recovery, mut ctx) = self.recovery(now);

            recovery.on_live(&mut ctx, from);
            let (quorum, mut ctx) = self.quorum(now);
            quorum.on_live(&mut ctx, from, false);
        }
    }

    /// A member says with which data directories the cluster has formed.
    pub(crate) fn on_formation(&mut self, now: Now, directory_ids: &[u8]) {
        let batch = self.replica.group_commit.gathering();
        if self.voting.recovery.is_ready() && self.voting.formation.may_start_disaster() {
            let directory_ids = self.voting.recovery.disaster_directory_ids();
            self.replica
                .group_commit
                .log_formed(self.voting.formation.start_disaster(directory_ids, batch));
            return;
        }
        let known = self.voting.formation.is_lost();
        if let Some(directory_ids) = self.voting.formation.learn(directory_ids, batch) {
            self.replica.group_commit.log_formed(directory_ids);
        } else if self.voting.formation.is_lost() && !known {
            if self.members.own().is_voter {
                tracing::warn!("this node has lost the data that it had when the cluster formed");
            }
            self.part_from_restored(now);
            let (recovery, mut ctx) = self.recovery(now);
            recovery.on_formed_without(&mut ctx);
            self.begin_recovery(now);
        }
    }

    /// Before it votes, the node gets from the others what it may have lost.
    pub(crate) fn begin_recovery(&mut self, now: Now) {
        tracing::info!("this node recovers its data from the other members before it votes");
        self.mark_strong(now, Mark::Lost);
        self.start_strong(now);
        let (recovery, mut ctx) = self.recovery(now);
        recovery.begin(&mut ctx);
    }

    /// During a recovery, closes the links of members that have begun to vote since their hello. What
    /// they have shown may be less than what they have acknowledged, so they begin again.
    pub(crate) fn restart_repair_of_new_voters(&mut self, now: Now) {
        if !self.voting.formation.is_lost() || self.voting.recovery.is_ready() {
            return;
        }
        let same_incarnation = |peer: &&Peer| peer.peer_incarnation == peer.cursor.incarnation;
        let outdated = self.peers.iter().filter(same_incarnation).filter(|p| p.votes && !p.voted);
        let outdated: Vec<LinkId> = outdated.filter_map(|peer| peer.inbound).collect();
        outdated.into_iter().for_each(|link| self.close(now, link));
    }

    /// Ends a recovery once all databases are complete.
    pub(crate) fn maybe_rejoin(&mut self) {
        if !self.voting.recovery.is_answered() || !self.strong.has_recovered() {
            return;
        }

        // The sources must include one of each majority that has acknowledged a write of database 1.
        // Each must have voted, and known that this node's earlier acknowledgements count no more.
        let counts = |id| self.voting.recovery.has_recorded_loss(id);
        let sources = self.peers.iter().filter(|p| p.has_full_pass && p.voted && counts(p.id));
        let sources: Votes = sources.map(|peer| peer.id).collect();
        // Records whose deletion all others have forgotten must be gone from this node.
        let clean = self.replica.is_clean();
        if !self.peers.quorums.is_covered(sources) || !clean {
            return;
        }
        self.voting.recovery.end();
        sources.iter(self.peers.ids).for_each(|peer| say(Word::RecoveredFrom(peer.0)));
        tracing::info!("this node has recovered from the other members, and votes");
        let batch = self.replica.group_commit.gathering();
        let directory_ids = self.voting.formation.rejoin(batch);
        self.replica.group_commit.log_formed(directory_ids);
    }

    /// The first member asks this node to take part in a disaster recovery start.
    pub(crate) fn on_disaster_start(
        &mut self,
        now: Now,
        from: NodeId,
        nonce: u64,
        directory_ids: &[u8],
    ) {
        if self.voting.formation.may_start_disaster() {
            let directory_id = self.voting.formation.directory_id();
            let (recovery, mut ctx) = self.recovery(now);
            recovery.on_disaster_start(&mut ctx, from, (nonce, directory_ids), directory_id);
        }
    }

    /// Continues a disaster recovery start. The first member also begins one if it is needed.
    pub(crate) fn maybe_start_disaster(&mut self, now: Now) {
        if !self.voting.formation.may_start_disaster() {
            return;
        }
        let directory_id = self.voting.formation.directory_id();
        let (recovery, mut ctx) = self.recovery(now);
        if let Some(directory_ids) = recovery.lead_disaster_start(&mut ctx, directory_id) {
            let batch = self.replica.group_commit.gathering();
            self.replica
                .group_commit
                .log_formed(self.voting.formation.start_disaster(&directory_ids, batch));
        }
        let first = self.voting.recovery.merges_restored(&self.peers);
        if first {
            self.voting.formation.set_restored();
        }
        // Databases 1 and 2 are merged once all others have shown what they have, and do not vote.
        let sources = self.peers.iter().filter(|peer| peer.has_full_pass && peer.waits.is_some());
        if self.voting.recovery.is_merging() && sources.count() + 1 >= self.members.len() {
            if first {
                self.strong.adopt_backup(&self.replica.store.strong);
            }
            // All agree to go on from the most up-to-date log.
            if !self.strong.has_recovered() {
                self.mark_strong(now, Mark::Accepted);
            }
            let batch = self.replica.group_commit.gathering();
            if first {
                self.replica.group_commit.force_sync();
            } else {
                let directory_ids =
                    self.voting.formation.renounce(self.voting.recovery.disaster_directory_ids());
                self.replica.group_commit.log_formed(directory_ids);
            }
            self.voting.recovery.on_merged(batch, first);
        }
    }

    /// Logs why the cluster can't start, whenever the reason changes.
    pub(crate) fn log_obstacle(&mut self, now: Now) {
        if let Some(obstacle) = self.voting.recovery.new_obstacle(&self.peers, now.mono) {
            tracing::warn!("all databases but 2 are stuck: {obstacle}");
        }
    }

    /// In the first member: forms the cluster if all members are connected and new.
    pub(crate) fn maybe_form(&mut self) {
        self.log_missing();
        let batch = self.replica.group_commit.gathering();
        let new =
            self.peers.iter().map(|peer| peer.directory_id.filter(|_| peer.live && !peer.formed));
        if let Some(directory_ids) = self.voting.formation.decide(new, batch) {
            self.replica.group_commit.log_formed(directory_ids);
        }
        self.maybe_choose_identity();
    }

    /// Logs which members a cluster that has not formed waits for, whenever they change.
    fn log_missing(&mut self) {
        let missing = self.peers.iter().filter(|peer| !peer.live).map(|peer| peer.id);
        let missing: Vec<NodeId> = missing.collect();
        if self.voting.formation.waits_for(&missing) {
            let names: Vec<&str> = missing.iter().map(|id| self.members.name(*id)).collect();
            tracing::info!("the cluster has not formed yet: waiting for {}", names.join(", "));
        }
    }

    /// This node votes from now on, and tells all members.
    pub(crate) fn begin_voting(&mut self, now: Now) {
        if self.is_removed() || self.peers.standing.is_copy() {
            return;
        }
        self.maybe_choose_identity();
        self.peers.backup_guard.lift();
        let is_after_disaster = self.voting.recovery.start_voting();
        self.start_strong(now);
        if is_after_disaster {
            reached(Hook::DisasterStartEnded);
            self.admin.stats.cold_starts += 1;
            tracing::warn!(
                "disaster recovery start complete: acknowledged writes that were on no disk are lost, \
                 and deletes that were on no disk may be undone"
            );
        }
        let (quorum, mut ctx) = self.quorum(now);
        quorum.start_voting(&mut ctx);
        let directory_ids = self.voting.formation.directory_ids().unwrap_or_default();
        let voting =
            Frame::Formed { directory_id: self.voting.formation.directory_id_told(), formed: true };
        for peer in self.peers.iter_mut() {
            peer.ask(&Frame::Formation { directory_ids });
            peer.say(&voting);
            // Earlier passes lacked what this node has recovered (M7).
            if self.members.map().is_changing() {
                peer.show_anew(now);
            }
        }
    }
}

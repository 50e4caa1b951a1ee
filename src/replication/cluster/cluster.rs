//! The [`Cluster`]: its state, its inputs, and what it answers about this node's status.

use crate::{
    advice::Advice,
    bootstrap::Bootstrap,
    disaster::{self, Disaster, DisasterKind, Logs, Phase},
    identity::Identity,
    membership::Membership,
    peers::{NotVoting, Output, Peer, Peers, Report},
    recovery::Recovery,
    restored::BackupGuard,
    rollback::{Rollback, RollbackCheck},
    startup::Startup,
    status::{Directory, Event, Status},
};
use base::{
    members::{ClusterIdentity, Configuration, Ids, Members, Provenance, Votes},
    probe::{
        Hook, Mutant,
        claims::{Word, say},
        planted, reached,
    },
    protocol::Protocol,
    record::NodeId,
    rng::Rng,
    time::{Instant, Millis},
};
use log::{Batch, Entry, Loss};
use net::{
    Side,
    wire::{Frame, Hello, PROTOCOL_FIRST, Welcome},
};
use std::collections::BTreeMap;

/// One node's view of its cluster. A parameter called `batch` is the batch of the log that the outputs of the call go
/// into.
#[derive(Clone, Debug, Hash)]
pub struct Cluster {
    status: Status,
    pub(crate) peers: Peers,
    pub(crate) bootstrap: Bootstrap,
    rollback: RollbackCheck,
    recovery: Recovery,
    pub(crate) disaster: Disaster,
    pub(crate) logs: Logs,
    /// The members that took part in the last disaster recovery start, and have sent no hello since.
    merged_with: Votes,
    pub(crate) backup_guard: BackupGuard,
    pub(crate) identity: Identity,
    pub(crate) membership: Membership,
    /// The newest version of the protocol that this node speaks.
    pub(crate) own_protocol: Protocol,
    /// How long this node waits for its peers before it votes without having heard from all of them.
    check_timeout: Millis,
    /// The random part of the cluster's identity, in case this node chooses it.
    salt: u64,
}

/// Why a peer's cluster identity is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdentityError {
    Foreign,
    Malformed,
}

/// Startup, the log and outputs.
impl Cluster {
    /// `directory_id` stands for this node's data directory until [`Cluster::handle_startup`].
    #[must_use]
    pub fn new(
        members: &Members,
        directory_id: u64,
        check_timeout: Millis,
        own_protocol: Protocol,
        salt: u64,
    ) -> Self {
        Self {
            status: Status::Bootstrapping(NotVoting::Empty),
            peers: Peers::new(members),
            bootstrap: Bootstrap::new(members, directory_id),
            rollback: RollbackCheck::default(),
            recovery: Recovery::default(),
            disaster: Disaster::default(),
            logs: Logs::default(),
            merged_with: Votes::default(),
            backup_guard: BackupGuard::default(),
            identity: Identity::default(),
            membership: Membership::default(),
            own_protocol,
            check_timeout,
            salt,
        }
    }

    /// Replays an entry of the log. Entries about other things are ignored.
    pub fn replay(&mut self, entry: &Entry<'_>) {
        match *entry {
            Entry::Cluster { identity } => self.identity.set(identity),
            Entry::Formed { directory_ids } => self.bootstrap.on_logged(directory_ids),
            Entry::Known { member, incarnation } => self.recovery.replay(member, incarnation),
            Entry::Configuration { ballot, configuration } => {
                if let Some(configuration) = Configuration::decode(configuration) {
                    self.membership.replay(
                        self.peers.members.configuration(),
                        ballot,
                        configuration,
                    );
                }
            }
            Entry::Protocol { member, version } => _ = self.membership.on_protocol(member, version),
            _ => {}
        }
    }

    /// Appends entries that restore all durable state. A node that has lost data keeps the record of the bootstrap too,
    /// or it would seem new after its next start.
    pub fn write_checkpoint(&self, out: &mut Vec<u8>) {
        if self.bootstrap.is_logged() {
            Entry::Formed { directory_ids: self.bootstrap.directory_ids() }.encode(out);
        }
        self.recovery.write_checkpoint(out);
        self.membership.write_checkpoint(self.peers.members.configuration(), out);
        self.identity.write_checkpoint(out);
    }

    /// Determines the first status, after the log was replayed.
    pub fn handle_startup(&mut self, now: Instant, startup: &Startup) {
        self.bootstrap.on_started(startup.directory_id, startup.loss);
        if startup.is_restored || startup.has_old_data {
            self.bootstrap.on_restored();
        }
        self.rollback = RollbackCheck::new(startup, !self.bootstrap.has_never_voted());
        self.disaster.was_killed = startup.was_killed;
        let is_member = self.bootstrap.is_logged();
        let why = match startup.loss {
            loss if startup.is_disaster && (is_member || loss == Loss::More) => {
                NotVoting::Requested
            }
            Loss::More => NotVoting::Damaged,
            Loss::None | Loss::Tail if is_member => NotVoting::UnsyncedTail,
            Loss::None | Loss::Tail if self.bootstrap.is_restored() => NotVoting::Restored,
            Loss::None | Loss::Tail => NotVoting::Empty,
        };
        self.status = if !is_member {
            Status::Bootstrapping(why)
        } else if self.bootstrap.is_intact(self.bootstrap.directory_ids()) {
            Status::Checking { why: None, until: now + self.check_timeout }
        } else {
            Status::Recovering(why)
        };
        if self.is_removed() {
            self.advance(Event::Removed);
        }
        // A log without protocol versions was written by the first release, which all members ran at that time.
        if !self.membership.knows_protocols() && self.is_member() && self.configuration().is_first()
        {
            for peer in Vec::from_iter(self.peers.members.peers()) {
                self.handle_protocol(peer, PROTOCOL_FIRST);
            }
        }
        if startup.is_restored && !is_member && self.lacks_identity() {
            self.backup_guard.begin(startup.directory_id);
        }
    }

    /// Reports that the log is durable up to `durable`.
    pub fn handle_durable(&mut self, now: Instant, durable: Batch) {
        let before = self.status;
        self.advance(Event::Durable { batch: durable, until: now + self.check_timeout });
        if self.status != before {
            reached(Hook::Formed);
            tracing::info!("the cluster has formed");
            self.rollback.on_joined(durable);
        }
        self.disaster.on_durable(&mut self.peers, durable, self.bootstrap.directory_id());
    }

    /// Reports that this node has switched to a higher incarnation.
    pub fn handle_renumbered(&mut self, incarnation: u64) {
        self.rollback.on_renumbered(incarnation);
    }

    /// Reports that this node could not hear from its peers for `span`.
    pub fn handle_pause(&mut self, span: Millis) {
        if let Status::Checking { until, .. } = &mut self.status {
            *until = *until + span;
        }
    }

    /// Returns when [`Cluster::may_start_voting`] becomes true at the latest.
    #[inline]
    #[must_use]
    pub const fn poll_timeout(&self) -> Option<Instant> {
        if let Status::Checking { until, .. } = self.status { Some(until) } else { None }
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        self.peers.poll_output()
    }

    /// Changes the status. A recovery and a disaster recovery start don't outlast the status that they were for.
    pub(crate) fn advance(&mut self, event: Event) {
        self.status = self.status.next(event);
        if matches!(event, Event::Checked | Event::Lost(_) | Event::Removed | Event::Cloned) {
            self.recovery.end();
            self.disaster = Disaster::default();
        }
    }

    /// Logs the ids of the members' data directories, for this event.
    fn log_directories(&mut self, directory_ids: Vec<u8>, event: Event) {
        self.bootstrap.on_logged(&directory_ids);
        self.peers.push(Output::LogBootstrap(directory_ids));
        self.advance(event);
    }
}

/// Starting and stopping to vote.
impl Cluster {
    /// On the first member, bootstraps the cluster if all members are connected and have new directories.
    pub fn maybe_bootstrap(&mut self, batch: Batch) {
        if !self.is_bootstrapped()
            && let Some(directory_ids) = self.bootstrap.decide(&self.peers)
        {
            self.log_directories(directory_ids, Event::Admitted(batch));
        }
        self.maybe_choose_identity();
    }

    /// Whether the check for a rollback has ended. `have_answered` returns whether each peer has sent its welcome, or
    /// could not be connected to.
    #[inline]
    pub fn may_start_voting(&self, now: Instant, have_answered: impl FnOnce() -> bool) -> bool {
        self.poll_timeout()
            .is_some_and(|until| until <= now || !self.rollback.is_needed() || have_answered())
    }

    /// Starts voting, after [`Cluster::may_start_voting`]. Returns the disaster recovery start that this completes, if
    /// any. [`Cluster::announce_vote`] must follow.
    pub fn start_voting(&mut self) -> Option<DisasterKind> {
        let disaster = self.disaster.kind();
        self.disaster.was_killed = false;
        self.maybe_choose_identity();
        self.backup_guard.lift();
        self.advance(Event::Checked);
        disaster
    }

    /// Tells all members that this node votes.
    pub fn announce_vote(&mut self) {
        self.peers.request_all(&Frame::Formation { directory_ids: self.bootstrap.directory_ids() });
        self.peers.respond_all(Frame::Formed { directory_id: 0, formed: true });
    }

    /// Reports that this node has lost data while it was running, and stops voting.
    pub fn handle_own_loss(&mut self, why: NotVoting, batch: Batch) {
        let was_member = self.status.directory() == Directory::Member;
        self.rollback.on_loss(was_member.then_some(batch));
        self.bootstrap.on_loss();
        if was_member {
            let directory_ids = self.bootstrap.with_own(self.bootstrap.directory_ids(), 0);
            self.log_directories(directory_ids, Event::Lost(why));
        } else {
            self.advance(Event::Lost(why));
        }
    }

    /// Fences this node permanently, because it is a clone of a member. `evidence` says how that was detected.
    pub fn handle_cloned(&mut self, evidence: &str) {
        self.identity.on_cloned(&self.peers.members, evidence);
        self.advance(Event::Cloned);
        self.peers.push(Output::FenceChanged);
    }

    /// Asks the voting members to record that this node has lost data.
    pub fn begin_recovery(&mut self, rng: &mut Rng) {
        self.recovery.begin(&mut self.peers, rng);
    }

    /// Ends a recovery if the members that have completed a repair pass to this node are enough. The caller must have
    /// checked [`Cluster::is_recovery_answered`], and that the rest of this node's data is complete.
    pub fn maybe_rejoin(&mut self, repaired_by: Votes, batch: Batch) {
        // The sources must include a member of every majority that may have acknowledged a write of the quorum
        // database. Each source must have been voting, and must have known that this node's earlier acknowledgements
        // are void.
        let sources = self
            .peers
            .those(|peer| peer.voted_at_hello)
            .among(repaired_by)
            .among(self.recovery.recorded_by());
        if !self.peers.quorums.is_covered(sources) {
            return;
        }
        self.recovery.end();
        sources
            .iter(Ids::of(self.peers.members.ids()))
            .for_each(|peer| say(Word::RecoveredFrom(peer.0)));
        tracing::info!("this node has recovered from the other members, and votes");
        let directory_ids =
            self.bootstrap.with_own(self.bootstrap.directory_ids(), self.bootstrap.directory_id());
        self.log_directories(directory_ids, Event::Admitted(batch));
    }

    /// Advances a disaster recovery start. The first member also begins one if it is needed. Returns `Some` once the
    /// weaker databases are merged, with whether the merge is the cluster's bootstrap. [`Cluster::handle_merged`] must
    /// then follow. `repaired_by` are the members that have completed a repair pass to this node.
    pub fn run_disaster_start(
        &mut self,
        repaired_by: Votes,
        batch: Batch,
        rng: &mut Rng,
    ) -> Option<bool> {
        let own = self.status.reason().filter(|_| self.is_waiting())?;
        if disaster::coordinator(&self.peers) == self.peers.me() && self.coordinate(own, rng) {
            self.log_directories(self.disaster.directory_ids().to_vec(), Event::Admitted(batch));
        }
        let phase = self.disaster.phase().filter(|phase| *phase != Phase::Paused)?;
        let is_bootstrap = disaster::is_restore(&self.peers, Some(own));
        if is_bootstrap {
            // This node now has data that another member may lack if the attempt is interrupted.
            self.bootstrap.on_restored();
            self.advance(Event::MergedBackup);
        }
        let sources = self.peers.those(|peer| peer.reason.is_some()).among(repaired_by);
        (phase == Phase::Merging && sources.count() + 1 >= self.peers.members.len())
            .then_some(is_bootstrap)
    }

    /// Whether this node should give up its vote, because damage has left too few voters for a recovery. A member
    /// without data rules that out: it may only have the wrong directory, and the right one would end the outage.
    #[must_use]
    pub fn blocks_repair(&self) -> bool {
        let (intact, _, needed) = disaster::intact_voters(&self.peers, true);
        let is_repairing =
            |peer: &Peer| matches!(peer.reason, Some(NotVoting::Damaged | NotVoting::Intact));
        self.votes()
            && intact < needed
            && self.peers.iter().all(|peer| peer.votes || peer.is_waiting())
            && self.peers.iter().any(is_repairing)
            && disaster::blockers(&self.peers, None, true).is_empty()
    }

    /// Whether the members should merge their logs: all wait for a disaster recovery start, and some may have damage.
    /// [`Cluster::set_logs`] must then be called before [`Cluster::run_disaster_start`].
    #[must_use]
    pub fn merges_logs(&self) -> bool {
        let mut reasons = self.peers.reasons(self.status.reason());
        self.status.reason().is_some()
            && self.is_waiting()
            && self.peers.members.len() > 1
            && self.peers.all_wait()
            && reasons.any(|(_, why)| matches!(why, NotVoting::Damaged | NotVoting::Requested))
    }

    pub fn set_logs(&mut self, logs: Logs) {
        self.logs = logs;
    }

    /// Reports that all databases are merged, in a disaster recovery start or a bootstrap from restored data.
    pub fn handle_merged(&mut self, is_bootstrap: bool, batch: Batch) {
        self.merged_with = self.peers.those(Peer::is_waiting);
        if is_bootstrap {
            self.peers.push(Output::SyncLog);
        } else {
            // If this node restarts before the decision, it must count as a node that has lost data.
            let directory_ids = self.bootstrap.with_own(self.disaster.directory_ids(), 0);
            self.log_directories(directory_ids, Event::Merged);
        }
        self.disaster.on_merged(batch, is_bootstrap);
    }

    /// Takes the coordinator's next step of a disaster recovery start. Returns whether the start is decided.
    fn coordinate(&mut self, own: NotVoting, rng: &mut Rng) -> bool {
        // The result of the merge holds for the whole attempt, which ends if a member restarts.
        let has_begun = self.disaster.is_coordinating();
        let is_merging = !has_begun && self.logs == Logs::Merging;
        let blockers =
            disaster::blockers(&self.peers, Some(own), has_begun || self.logs == Logs::Complete);
        if !self.peers.all_wait() || is_merging || !blockers.is_empty() {
            self.disaster.abort_round();
            return false;
        }
        if !has_begun {
            self.disaster.begin_round(&mut self.peers, rng.bits(), self.bootstrap.directory_id());
            self.recovery.restart(&mut self.peers, rng);
        }
        self.disaster.advance_round(&mut self.peers, own)
    }

    /// On the first member, chooses the cluster's identity, at the bootstrap or after an upgrade. Every other member
    /// has by then sent a hello without an identity, so none was chosen before.
    fn maybe_choose_identity(&mut self) {
        if self.lacks_identity()
            && self.peers.me() == NodeId(0)
            && self.status.directory() == Directory::Member
            && self.peers.iter().all(|peer| peer.is_connected)
        {
            let identity = ClusterIdentity::of(&self.provenance().directory_ids);
            self.adopt_identity(identity.salted(self.salt));
        }
    }

    fn adopt_identity(&mut self, identity: ClusterIdentity) {
        tracing::info!("this node is of cluster {identity}");
        self.identity.set(identity);
        self.peers.push(Output::Identity(identity));
    }

    fn lacks_identity(&self) -> bool {
        self.peers.members.configuration().is_first() && self.chosen_identity().is_none()
    }

    /// Adopts a chosen configuration that lists this node. A recovery in progress starts over, because it may need
    /// answers from different members (M8).
    pub fn set_members(&mut self, members: &Members, rng: &mut Rng) {
        self.membership.on_adopted(members.me(), members.configuration());
        self.peers.set_members(members);
        self.bootstrap.on_members_changed();
        self.recovery.forget_removed(members.configuration());
        if !self.votes() {
            self.disaster.abort_round();
            self.recovery.on_members_changed(&mut self.peers, rng);
        }
    }
}

/// Links, and the frames of peers.
impl Cluster {
    /// Records the protocol version in a member's hello.
    pub fn handle_protocol(&mut self, member: NodeId, protocol: Protocol) {
        let version = u64::from(protocol.0);
        if self.membership.on_protocol(member, version) {
            self.peers.push(Output::LogProtocol { member, version });
        }
    }

    /// Handles the cluster identity that a peer has sent.
    ///
    /// # Errors
    /// If this node has a different one, or the bits are none.
    pub fn handle_identity(&mut self, bits: u64) -> Result<(), IdentityError> {
        let identity = ClusterIdentity::from_bits(bits).ok_or(IdentityError::Malformed)?;
        if self.lacks_identity() {
            self.adopt_identity(identity);
        }
        if self.chosen_identity().is_some_and(|own| own != identity) {
            Err(IdentityError::Foreign)
        } else {
            Ok(())
        }
    }

    /// Handles a member's hello that was not refused. Returns whether the member must send all its records again: a
    /// recovering node counts only the repair passes of members that were voting at their hello.
    pub fn handle_hello(&mut self, hello: &Hello<'_>) -> bool {
        let is_needed = !self.votes();
        self.merged_with.retract(hello.from);
        let Some(peer) = self.peers.get_mut(hello.from) else { return false };
        let is_new_voter = hello.formed && !peer.voted_at_hello;
        peer.on_claim(hello.directory_id, hello.formed);
        peer.voted_at_hello = hello.formed;
        peer.reason = None;
        is_new_voter && is_needed
    }

    /// Reports that this node has sent its welcome to a member.
    pub fn handle_welcome_sent(&mut self, to: NodeId) {
        self.recovery.send_known_losses(&mut self.peers, to);
        self.maybe_choose_identity();
    }

    /// Checks this node's directory against what a member's welcome remembers of it. Unless that finds a rollback,
    /// [`Cluster::handle_connected`] must follow.
    pub fn handle_welcome(&mut self, from: NodeId, welcome: &Welcome) -> Option<Rollback> {
        self.peers.get_mut(from)?.on_claim(welcome.directory_id, welcome.formed);
        self.rollback.compare(&self.peers.members, from, welcome.logged, self.is_lost())
    }

    /// Reports that the link to this incarnation of a member carries this node's stream from now on.
    pub fn handle_connected(&mut self, to: NodeId, incarnation: u64, batch: Batch) {
        let has_ended = self.has_known_loss(to, incarnation);
        let Some(peer) = self.peers.get_mut(to) else { return };
        peer.is_connected = true;
        peer.incarnation = incarnation;
        peer.votes = peer.claims_vote && !has_ended;
        // A member that does not vote may have lost data, so its earlier incarnations are declared ended before it is
        // sent anything. Otherwise a write that arrives too late to be sent to it could still reach a majority by
        // counting their acknowledgements.
        if !peer.claims_vote && self.votes() {
            self.recovery.on_loss(&mut self.peers, to, incarnation);
        }
        self.maybe_bootstrap(batch);
        if self.is_member() {
            self.peers
                .request(to, &Frame::Formation { directory_ids: self.bootstrap.directory_ids() });
        }
        self.send_status(to);
        if self.identity.on_confirmed(to) {
            self.peers.push(Output::FenceChanged);
        }
    }

    /// Reports that a newly dialed link to a member replaces the current one, if any.
    pub fn handle_dialed(&mut self, to: NodeId) {
        if let Some(peer) = self.peers.get_mut(to) {
            peer.on_disconnected();
        }
    }

    /// Reports that the link that this node had dialed has closed. The member may return with different data.
    pub fn handle_disconnected(&mut self, to: NodeId) {
        self.handle_dialed(to);
        self.recovery.retract_answer(to);
        self.disaster.abort_round();
    }

    /// Returns false if a frame would make a restored node learn of another bootstrap. The link must then be closed,
    /// and the peer is told the reason at its next hello.
    #[inline]
    pub fn admit(&mut self, side: Side, frame: &Frame<'_>) -> bool {
        !self.guards_backup() || self.backup_guard.admit(self.peers.me(), side, frame)
    }

    /// Handles a member's report of the directories with which the cluster was bootstrapped. Returns whether this node
    /// thereby learns that it has lost its data, and must call [`Cluster::begin_recovery`].
    pub fn handle_bootstrapped(&mut self, directory_ids: &[u8], batch: Batch) -> bool {
        if self.has_merged() && self.is_waiting() {
            self.log_directories(self.disaster.directory_ids().to_vec(), Event::Admitted(batch));
            return false;
        }
        if self.is_bootstrapped() {
            return false;
        }
        // What this node has lost may include votes and writes since the bootstrap.
        if self.bootstrap.is_intact(directory_ids) || planted(Mutant::VotesAtOnce) {
            self.log_directories(directory_ids.to_vec(), Event::Admitted(batch));
            return false;
        }
        if self.peers.members.own().is_voter {
            tracing::warn!("this node has lost the data that it had when the cluster formed");
        }
        if self.status.reason() == Some(NotVoting::Restored) {
            self.peers.request_all(&Frame::Waiting { why: NotVoting::Empty as u8 });
        }
        self.bootstrap.on_left_out(directory_ids);
        self.advance(Event::LeftOut);
        true
    }

    /// Handles a member's report of whether it votes. Returns whether its acknowledgements count from now on.
    pub fn handle_vote_claim(&mut self, from: NodeId, directory_id: u64, votes: bool) -> bool {
        let Some(peer) = self.peers.get_mut(from) else { return false };
        peer.on_claim(directory_id, votes);
        peer.reason.take_if(|_| votes);
        let starts = votes && !peer.votes && !self.recovery.has_known_loss(from, peer.incarnation);
        if starts {
            peer.votes = true;
            self.send_status(from);
        }
        starts
    }

    /// Handles a member's report of why it does not vote.
    pub fn handle_waiting(&mut self, from: NodeId, why: NotVoting) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.reason = Some(why);
        }
    }

    /// Handles the recovery request of this incarnation of a member. The answer is sent once the end of its earlier
    /// incarnations is durable.
    pub fn handle_recover(&mut self, from: NodeId, incarnation: u64, nonce: u64) {
        if self.votes() {
            self.recovery.on_loss(&mut self.peers, from, incarnation);
            self.peers.push(Output::DurableResponse { to: from, frame: Frame::Recorded { nonce } });
        }
    }

    /// Handles a member's answer to this node's recovery request.
    pub fn handle_recorded(&mut self, from: NodeId, nonce: u64) {
        self.recovery.on_recorded(&self.peers, from, nonce);
    }

    /// Handles a report that a member's incarnations before `incarnation` may have lost data.
    pub fn handle_known_loss(&mut self, member: NodeId, incarnation: u64) {
        self.recovery.on_loss(&mut self.peers, member, incarnation);
    }

    /// Handles the coordinator's request to pause for a disaster recovery start or, with directory ids, to merge.
    pub fn handle_disaster_start(
        &mut self,
        from: NodeId,
        nonce: u64,
        directory_ids: &[u8],
        rng: &mut Rng,
    ) {
        let applies = self.is_waiting() && from == disaster::coordinator(&self.peers);
        let Some(own) = self.status.reason().filter(|_| applies) else { return };
        if directory_ids.is_empty() {
            self.disaster.pause(nonce);
            self.recovery.restart(&mut self.peers, rng);
            let directory_id = self.bootstrap.directory_id();
            self.peers
                .respond(from, Frame::DisasterStarting { nonce, directory_id, merged: false });
        } else if self.bootstrap.is_listed(directory_ids) && self.disaster.is_paused_for(nonce) {
            self.disaster.merge(&self.peers, own, directory_ids.to_vec());
        }
    }

    /// On the coordinator, handles a member's report that it has paused or merged.
    pub fn handle_disaster_progress(
        &mut self,
        from: NodeId,
        nonce: u64,
        directory_id: u64,
        has_merged: bool,
    ) {
        self.disaster.on_progress(from, nonce, directory_id, has_merged);
    }

    /// Handles a member's progress report under the configuration of this epoch.
    pub fn handle_report(&mut self, from: NodeId, epoch: u32, report: Report) {
        let is_current = epoch == self.peers.members.configuration().epoch;
        if let Some(peer) = self.peers.get_mut(from).filter(|_| is_current) {
            peer.report = Some(report);
        }
    }

    /// Tells a member why this node does not vote, and repeats any recovery request.
    fn send_status(&mut self, to: NodeId) {
        if let Some(why) = self.status.reason() {
            self.peers.request(to, &Frame::Waiting { why: why as u8 });
        }
        self.recovery.repeat_request(&mut self.peers, to);
    }
}

/// Queries.
impl Cluster {
    #[must_use]
    pub const fn status(&self) -> Status {
        self.status
    }

    #[inline]
    #[must_use]
    pub const fn votes(&self) -> bool {
        matches!(self.status, Status::Voting)
    }

    /// Whether the cluster is bootstrapped, with this node's data or without.
    #[inline]
    #[must_use]
    pub fn is_bootstrapped(&self) -> bool {
        self.status.directory() != Directory::New
    }

    /// Whether this node's log durably records that the cluster counts on its data.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.status.directory() == Directory::Member
            && !matches!(self.status, Status::Joining { .. })
    }

    /// Whether this node has lost data since the bootstrap.
    #[inline]
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.status.directory() == Directory::Lost
    }

    /// Whether this node waits for the cluster to accept its data, by a bootstrap or a recovery.
    #[inline]
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.status.directory() != Directory::Member
    }

    /// Whether a recovery or a disaster recovery start is in progress.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        self.recovery.is_under_way() || self.disaster.phase().is_some()
    }

    /// Whether enough members have answered this node's recovery request.
    #[inline]
    #[must_use]
    pub const fn is_recovery_answered(&self) -> bool {
        self.recovery.is_answered()
    }

    /// Whether this node is a learner that is still copying the cluster's data.
    #[must_use]
    pub fn is_empty_learner(&self) -> bool {
        !self.peers.members.own().is_voter && !self.votes()
    }

    /// Whether this node is a clone of a member, and so stays disconnected from all members.
    #[must_use]
    pub const fn is_clone(&self) -> bool {
        matches!(self.status, Status::Fenced(_))
    }

    /// If this node is displaced, returns why it serves no data and what the operator should do.
    #[must_use]
    pub fn fence_reason(&self) -> Option<&str> {
        self.fence_advice().map(Advice::text)
    }

    /// Like [`Cluster::fence_reason`], with the remedies.
    #[must_use]
    pub fn fence_advice(&self) -> Option<&Advice> {
        self.identity.fence_reason(&self.peers, self.is_bootstrapped())
    }

    #[must_use]
    pub fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.get(id)
    }

    /// Returns the peers that last reported this reason for not voting.
    #[must_use]
    pub fn peers_waiting_as(&self, why: NotVoting) -> Votes {
        self.peers.those(|peer| peer.reason == Some(why))
    }

    /// During a recovery, returns the members that have started to vote since their hello. Their repair passes may lack
    /// writes that they have acknowledged, so they must dial again.
    #[must_use]
    pub fn new_voters(&self) -> Votes {
        let applies = self.is_lost() && !self.has_merged();
        self.peers.those(|peer| applies && peer.votes && !peer.voted_at_hello)
    }

    /// Whether a disaster recovery start has no operator's consent, and goes on despite damage only because the merge
    /// of the logs is complete.
    #[must_use]
    pub fn relies_on_merged_logs(&self) -> bool {
        let has = |reason| self.peers.reasons(self.status.reason()).any(|(_, why)| why == reason);
        self.peers.members.len() > 1 && has(NotVoting::Damaged) && !has(NotVoting::Requested)
    }

    /// Whether this node votes, and a member that has reconnected since the last disaster recovery start waits again
    /// (L27). That includes learners, because a log may already list them as voters.
    #[must_use]
    pub fn is_merge_outdated(&self) -> bool {
        self.votes() && self.peers.those(Peer::is_waiting).without(self.merged_with).count() > 0
    }

    /// Whether a disaster recovery start keeps every write that was synced: the members have only had a power failure,
    /// or have repaired their logs.
    #[must_use]
    pub fn all_have_what_was_synced(&self) -> bool {
        let reasons = self.peers.reasons(self.status.reason());
        self.disaster.kind() == Some(DisasterKind::Lossless)
            || reasons.filter(|(_, why)| *why == NotVoting::UnsyncedTail).count()
                == self.peers.members.len()
    }

    /// Whether this incarnation of a member is known to have ended with a possible data loss.
    #[must_use]
    pub fn has_known_loss(&self, member: NodeId, incarnation: u64) -> bool {
        self.recovery.has_known_loss(member, incarnation)
    }

    /// Returns, for each member that has lost data, the incarnation before which its acknowledgements don't count.
    #[must_use]
    pub const fn known_losses(&self) -> &BTreeMap<NodeId, u64> {
        self.recovery.known_losses()
    }

    /// Returns the batch that must be durable before this node reports its log position to peers, or `None` while they
    /// must keep the position that they remember.
    #[inline]
    #[must_use]
    pub fn position_needs(&self) -> Option<Batch> {
        self.poll_timeout().is_none().then(|| self.rollback.loss_batch())
    }

    /// Returns the cluster's identity. It has none before the bootstrap, nor after an upgrade from a release without
    /// identities until all members have been connected or the members have changed.
    #[must_use]
    pub fn identity(&self) -> Option<ClusterIdentity> {
        self.chosen_identity().or_else(|| self.peers.members.configuration().identity())
    }

    /// Returns the identity that peers compare. A derived one does not count, because a member that was cut off may
    /// have chosen another, and must not be taken for a stranger.
    #[must_use]
    pub const fn chosen_identity(&self) -> Option<ClusterIdentity> {
        self.identity.get(self.peers.members.configuration())
    }

    #[must_use]
    pub fn provenance(&self) -> Provenance {
        Provenance {
            identity: self.chosen_identity(),
            directory_ids: self.bootstrap.ids_by_member(),
        }
    }

    #[must_use]
    pub const fn directory_id(&self) -> u64 {
        self.bootstrap.directory_id()
    }

    /// Returns the id of this node's data directory, if a cluster may be bootstrapped with it.
    #[must_use]
    pub fn offered_directory_id(&self) -> Option<u64> {
        (!self.is_bootstrapped() && self.bootstrap.is_eligible()).then(|| self.directory_id())
    }

    /// Whether this node's log records a bootstrap, or is about to.
    #[must_use]
    pub const fn has_logged_bootstrap(&self) -> bool {
        self.bootstrap.is_logged()
    }

    /// Whether this node has data from before the bootstrap.
    #[must_use]
    pub const fn is_restored(&self) -> bool {
        self.bootstrap.is_restored()
    }

    /// Whether this node knows of no bootstrap, and its directory was not restored from a backup.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.lacks_identity()
            && self.bootstrap.has_never_voted()
            && self.bootstrap.directory_ids().is_empty()
            && !self.guards_backup()
    }

    /// Whether this incarnation has bootstrapped the cluster from empty directories.
    #[must_use]
    pub const fn has_bootstrapped_empty(&self) -> bool {
        self.bootstrap.was_empty()
    }

    /// Whether this node's merged data is durable, so that it votes as soon as it hears that any member does.
    pub(crate) fn has_merged(&self) -> bool {
        self.disaster.phase() == Some(Phase::Ready)
    }

    /// Whether peers are checked against a restored backup.
    #[inline]
    pub(crate) fn guards_backup(&self) -> bool {
        self.backup_guard.is_on() && !self.has_merged() && !self.is_bootstrapped()
    }

    /// Returns the members that are reachable and vote, this node included if it does.
    pub(crate) fn voting(&self) -> Votes {
        self.peers
            .those(|peer| peer.votes)
            .with(self.votes().then(|| self.peers.me()).into_iter().collect())
    }
}

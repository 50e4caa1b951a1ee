//! The state of one Raft member, and the methods through which the application drives it.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    bytes::Bytes,
    candidate::Candidate,
    embargo::Embargo,
    entry::{DataLoss, Entry, Index, Payload, Position, Record, Snapshot, Term},
    follower::Follower,
    follower_lease::FollowerLease,
    leader::{Leader, Refused},
    lease,
    local::{Config, Local},
    log::Log,
    message::{Append, Body, Campaign, Fitness, Message, Round, Unfit},
    read_requests::{Question, ReadRequests},
    salvage::Salvage,
    term_starts::{Comparison, TermStarts},
    timer::Timer,
};
use base::{
    members::Configuration,
    probe::{Mutant, planted},
    record::NodeId,
    rng::Rng,
    time::{Earliest, Instant, Millis},
};

/// One Raft member. The [crate] documentation says how to drive it.
#[derive(Clone, Debug, Hash)]
pub struct Raft {
    pub(crate) local: Local,
    pub(crate) role: Role,
    /// The answers to the pre-vote in progress, which a follower or a candidate runs before it campaigns in the next
    /// term.
    pub(crate) pre_vote: Option<Candidate>,
    /// The election timer: when this member asks for pre-votes, unless a leader contacts it first.
    pub(crate) election_deadline: Option<Timer>,
    /// Whether a candidate with an older log has asked for this member's vote, although this member is not a voter in
    /// its own configuration. The member may then campaign itself.
    pub(crate) is_needed: bool,
    /// See [`Raft::set_damaged`].
    pub(crate) is_damaged: bool,
    /// The application sets this to [`Salvage::Possible`] while it has the intact part of a damaged snapshot.
    pub salvage: Salvage,
    /// See [`Raft::set_diverged`].
    pub(crate) diverged_in: Option<Term>,
    pub(crate) read_requests: ReadRequests,
    pub(crate) follower_lease: FollowerLease,
    /// See [`Raft::last_transfer`].
    pub(crate) last_transfer: Timer<Option<SeenTransfer>>,
    /// Whether `start` was called. Until then the member ignores messages and does not campaign.
    pub(crate) is_started: bool,
}

/// An election that a member has started while the leader was alive, as that leader has asked it to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeenTransfer {
    pub to: NodeId,
    pub term: Term,
    pub at: Instant,
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum Role {
    Candidate { votes: Candidate, is_disaster: bool },
    Follower(Follower),
    Leader(Box<Leader>),
}

/// Startup.
impl Raft {
    /// Creates a member with an empty log. `configuration` is the newest configuration that is known to be in force.
    #[must_use]
    pub fn new(me: NodeId, configuration: &Configuration, config: Config) -> Self {
        Self {
            local: Local::new(me, Arc::new(configuration.clone()), config),
            role: Role::Follower(Follower::default()),
            pre_vote: None,
            election_deadline: None,
            is_needed: false,
            is_damaged: false,
            salvage: Salvage::Impossible,
            diverged_in: None,
            read_requests: ReadRequests::default(),
            follower_lease: FollowerLease::default(),
            last_transfer: Timer(None),
            is_started: false,
        }
    }

    /// Replays a record from the disk.
    ///
    /// # Errors
    /// If records before it are missing. The record then has no effect.
    pub fn restore(&mut self, record: Record) -> Result<(), Unfit> {
        let log = &mut self.local.log;
        match record {
            Record::Commit(at) if at.index <= log.commit() => {}
            Record::Commit(at) if log.matches(at) => log.commit_to(at.index),
            Record::Commit(_) => return Err(Unfit("a committed entry is missing")),
            Record::Entry { previous, .. } if previous.index < log.commit() => {}
            Record::Entry { previous, entry }
                if log.matches(previous) && entry.term >= previous.term =>
            {
                log.truncate(previous.index);
                log.push(entry);
            }
            Record::Entry { .. } => return Err(Unfit("entries are missing")),
            Record::Promise(promise) => self.local.restore_promise(promise),
            Record::Snapshot(snapshot) => *log = Log::new(snapshot),
        }
        self.local.on_log_restored();
        Ok(())
    }

    /// Starts to take part in the cluster, or continues under a new incarnation. `incarnation` must be higher than all
    /// earlier ones.
    pub fn start(&mut self, now: Instant, incarnation: u64, rng: &mut Rng) {
        (self.is_started, self.local.incarnation) = (true, incarnation);
        self.local.wait_out_rescue();
        // A repaired disk may have entries without the `Promise` record of their term.
        let term = self.local.promise.term.max(self.local.log.last().term);
        self.follow(now, term, rng);
        // Ask for pre-votes without a timeout. If there is a leader, the pre-vote fails.
        self.wait(now, Millis(0), rng);
    }

    /// Starts a recovery: this member may have lost entries that it acknowledged, or votes that it cast.
    pub fn set_data_loss(&mut self, now: Instant, data_loss: DataLoss, rng: &mut Rng) {
        if data_loss > self.local.promise.data_loss {
            self.change_data_loss(now, data_loss, rng);
        }
    }

    /// Reports that the voters have merged their logs, and that one of them has every committed entry. That replaces
    /// an earlier consent, which was for another loss.
    pub fn set_merged(&mut self, now: Instant, rng: &mut Rng) {
        if self.local.promise.data_loss != DataLoss::Tail {
            self.change_data_loss(now, DataLoss::Tail, rng);
        }
    }

    fn change_data_loss(&mut self, now: Instant, data_loss: DataLoss, rng: &mut Rng) {
        let before = std::mem::replace(&mut self.local.promise.data_loss, data_loss);
        self.diverged_in = None;
        // A member can win with another one's consent before it gives its own. That is no reason to step down.
        if before == DataLoss::None || data_loss == DataLoss::Lost || self.leads().is_none() {
            self.follow(now, self.local.promise.term, rng);
        }
    }

    /// Reports a configuration that the application knows to be in force: it is committed, or an operator has rescued
    /// the cluster with it.
    pub fn learn_configuration(&mut self, configuration: &Configuration) {
        self.local.learn(configuration);
    }

    /// Reports that the disk lacks a part of the snapshot that the log starts from, so this member can never lead with
    /// that log. See also [`Raft::salvage`].
    pub const fn set_damaged(&mut self) {
        self.is_damaged = true;
    }

    pub const fn set_fitness(&mut self, fitness: Fitness) {
        self.local.fitness = fitness;
    }

    /// Sets the duration of the promises that this member asks for while it leads: 0 for none, and at most
    /// [`Config::lease_max`]. As a follower it promises what its leader asks for, whatever is set here.
    ///
    /// Reads then rely on the clocks of all members running at most 10% fast or slow, also while a process or its
    /// machine is suspended. See also [`Raft::on_inputs_received`].
    pub fn set_lease(&mut self, duration: Millis) {
        self.local.lease = duration.min(self.local.config.lease_max);
    }

    /// Sets whether this member grants leases to its followers, and asks its leader for one. The leader needs a
    /// [lease](Raft::set_lease), and a commit waits for all followers that hold one.
    pub const fn set_follower_leases(&mut self, is_on: bool) {
        self.local.has_follower_leases = is_on;
    }

    /// Sets the priorities of the members, which are 0 by default. They decide who campaigns first, and who is the
    /// [successor](Raft::successor). No vote depends on them.
    pub fn set_priorities(&mut self, priorities: BTreeMap<NodeId, i32>) {
        self.local.priorities = priorities;
    }
}

/// Inputs.
impl Raft {
    /// Reports a new connection on which requests can be sent to a member.
    pub fn on_connected(&mut self, member: NodeId) {
        self.local.connected.add(member);
        self.read_requests.repeat();
        self.resend(member);
        if self.pre_vote.is_some() {
            self.ask_for_vote(member, true);
        }
    }

    pub const fn on_disconnected(&mut self, member: NodeId) {
        self.local.connected.retract(member);
    }

    /// Reports that nothing more can arrive from a member, because its connection is closed. If that member was the
    /// leader, an election starts as soon as no promise forbids it.
    pub fn on_silenced(&mut self, now: Instant, member: NodeId, rng: &mut Rng) {
        if let Role::Follower(follower) = &mut self.role
            && follower.leader.take_if(|leader| *leader == member).is_some()
        {
            if planted(Mutant::PromiseEndsWithLink) {
                self.local.embargo = Embargo::default();
            }
            self.reset_election_timer(now, Some(member), Millis(0), rng);
        }
    }

    /// Restarts a member's timeout, because a `Busy` frame or a part of a long message has arrived from it.
    pub fn on_sign_of_life(&mut self, now: Instant, member: NodeId, rng: &mut Rng) {
        match &mut self.role {
            Role::Follower(follower)
                if follower.leader == Some(member) && !planted(Mutant::IgnoresBusyLeader) =>
            {
                let last_received = follower.on_leader_alive(now, member);
                follower.owe_ack();
                self.wait(last_received, self.local.config.silence, rng);
            }
            Role::Leader(leader) => leader.on_sign_of_life(&self.local, now, member),
            Role::Candidate { .. } | Role::Follower(_) => {}
        }
    }

    /// Reports that this member has been too busy to read its messages until `now`. That is no sign of life from
    /// anybody. A leader gives its followers time to answer. A follower hears from its leader without asking, so it
    /// only takes the time to read what has arrived.
    pub fn on_long_turn(&mut self, now: Instant, rng: &mut Rng) {
        match &mut self.role {
            Role::Follower(Follower { leader: Some(leader), .. })
                if planted(Mutant::LongTurnIsSignOfLife) =>
            {
                let leader = *leader;
                self.on_sign_of_life(now, leader, rng);
            }
            Role::Follower(follower) if follower.leader.is_some() => {
                follower.owe_ack();
                let earliest = now + self.local.config.heartbeat;
                if !follower.has_postponed
                    && self.election_deadline.is_some_and(|at| at.0 < earliest)
                {
                    follower.has_postponed = true;
                    self.wait(earliest, Millis(0), rng);
                }
            }
            Role::Leader(leader) => {
                leader.peers.iter_mut().for_each(|peer| peer.silence.0.on_long_turn(now))
            }
            Role::Candidate { .. } | Role::Follower(_) => {}
        }
    }

    /// Handles a message from another member.
    ///
    /// # Errors
    /// If no correct member would send that message.
    pub fn handle(
        &mut self,
        now: Instant,
        from: NodeId,
        message: Message,
        rng: &mut Rng,
    ) -> Result<(), Unfit> {
        let Message { term, incarnation, body } = message;
        if !self.is_started || from == self.local.me {
            return Ok(());
        }
        self.local.read_clock(now);
        if term > self.local.promise.term {
            if matches!(body, Body::Campaign(Campaign { is_pre_vote: false, .. }))
                && (self.leads().is_some() || self.hears_leader(now))
            {
                self.last_transfer.0 = Some(SeenTransfer { to: from, term, at: now });
            }
            self.follow(now, term, rng);
        }
        if term < self.local.promise.term && !planted(Mutant::FollowsDeposedLeader) {
            if !body.is_answer() {
                self.local.send(from, Body::Outdated);
            }
            return Ok(());
        }
        if self.has_diverged() {
            return Ok(());
        }
        let may_campaign =
            body == Body::Stand && self.may_campaign() && !self.local.is_recovering();
        match (body, &mut self.role) {
            (Body::Ack(ack), Role::Leader(leader)) => {
                let was_sent = leader.on_ack(now, &mut self.local, from, incarnation, ack);
                if !was_sent {
                    return Err(Unfit("an acknowledgement of what was never sent"));
                }
            }
            (Body::Append(_), Role::Leader(_)) => return Err(Unfit("two leaders in one term")),
            (Body::Append(append), _) => return self.on_append(now, from, append, rng),
            (Body::Ask { number, data_loss }, Role::Leader(leader)) => {
                leader.on_read_request(from, incarnation, number, data_loss)
            }
            (Body::Campaign(campaign), _) => self.on_campaign(now, from, campaign, rng),
            (Body::Durable { index }, Role::Follower(follower)) => follower.on_announced(index),
            (
                Body::ReadIndex { incarnation, number, index, is_committed },
                Role::Follower(follower),
            ) => {
                if is_committed || planted(Mutant::CommitsReadIndex) {
                    follower.on_commit(&mut self.local, index);
                }
                if incarnation == self.local.incarnation {
                    self.read_requests.on_answer(Question(number), index);
                }
            }
            (Body::Stand, Role::Follower(_)) if may_campaign => {
                self.start_election(now, false, rng);
                self.last_transfer.0 =
                    Some(SeenTransfer { to: self.local.me, term: self.term(), at: now });
            }
            (Body::Vote(vote), _) => self.on_vote(now, from, vote, rng),
            (body, _) => self.on_lease_message((from, incarnation), term, &body),
        }
        Ok(())
    }

    fn on_lease_message(&mut self, (from, sender): (NodeId, u64), term: Term, body: &Body) {
        let Self { local, follower_lease, .. } = self;
        match (body, &mut self.role) {
            (&Body::Lease { duration, until }, Role::Follower(_)) => {
                lease::promise(local, from, duration, until);
                if local.fitness == Fitness::Fit && !local.is_recovering() {
                    follower_lease.maybe_ask(local, from);
                }
            }
            (&Body::Promised { until }, Role::Leader(leader)) => {
                leader.on_promised(local, from, sender, until);
            }
            (&Body::Release { incarnation, until }, _) if incarnation == local.incarnation => {
                local.embargo.release(term, until);
            }
            (&Body::WantGrant { asked }, Role::Leader(leader)) => {
                leader.on_grant_request(from, sender, asked);
            }
            (&Body::Granted { incarnation, asked, duration, index }, Role::Follower(_))
                if incarnation == local.incarnation || planted(Mutant::GrantOutlivesRestart) =>
            {
                follower_lease.on_granted(local.clock.0, asked, duration, index);
            }
            (Body::Recall, Role::Follower(_)) => follower_lease.give_back(local, from),
            (&Body::Returned { asked }, Role::Leader(leader)) => {
                leader.grants.on_returned((from, sender), asked);
            }
            // The message is for a role or an incarnation that has ended, or is `Outdated`, which has only its term.
            _ => {}
        }
    }

    /// Reports a reading of the clock that was taken after all inputs of this turn, including the application's reads,
    /// had been received. Leases and promises are measured by it (L15). The application must call this before
    /// [`Raft::end_turn`], unless the time that it passes there is such a reading.
    pub fn on_inputs_received(&mut self, at: Instant) {
        if !planted(Mutant::LeaseByEarlyClock) {
            self.local.read_clock(at);
        }
    }

    /// Reports that all records from [`Raft::poll_write`] are durable.
    pub fn on_written(&mut self, now: Instant, rng: &mut Rng) {
        let was_held = self.local.holds_messages();
        self.local.on_written();
        if was_held && self.local.promise.vote.is_some() && self.leader().is_none() {
            // The vote is sent only now, so restart the election timer. A sole voter has nobody to wait for.
            let timeout = if self.is_sole_voter() { Millis(0) } else { self.local.config.silence };
            self.wait(now, timeout, rng);
            self.count_votes(now, rng);
        }
    }

    /// Counts the answers that have come, so that [`Raft::commit`], [`Raft::confirmed`] and [`Raft::readable`] are
    /// up to date.
    pub fn advance(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.advance(&mut self.local);
        }
        self.read_requests.on_commit(&self.local.log, self.local.promise.term);
    }

    /// Handles the timers that have expired, and queues the messages to send.
    pub fn end_turn(&mut self, now: Instant, rng: &mut Rng) {
        self.local.read_clock(now);
        self.local.embargo.end_turn(self.local.clock.0);
        if self.election_deadline.is_some_and(|at| at.0 <= now) {
            self.begin_pre_vote(now, rng);
        }
        match &mut self.role {
            Role::Candidate { .. } => {}
            Role::Follower(follower) => {
                follower.end_turn(&mut self.local);
                if self.local.fitness != Fitness::Fit
                    && self.follower_lease.is_requested()
                    && let Some(leader) = follower.leader
                {
                    self.follower_lease.give_back(&mut self.local, leader);
                }
                if let Some(leader) =
                    follower.leader.filter(|leader| self.local.connected.contains(*leader))
                    && let Some(Question(number)) = self.read_requests.poll()
                {
                    self.local.send(
                        leader,
                        Body::Ask { number, data_loss: self.local.promise.data_loss },
                    );
                }
            }
            Role::Leader(leader) => {
                leader.end_turn(now, &mut self.local);
                let is_removed = !self.local.voters.has(self.local.me)
                    && self.local.is_configuration_committed()
                    && leader.has_committed(&self.local)
                    && !leader.awaits_successor();
                if is_removed || !leader.has_quorum(now, &self.local) {
                    self.follow(now, self.local.promise.term, rng);
                }
            }
        }
        self.read_requests.on_commit(&self.local.log, self.local.promise.term);
        self.local.schedule_commit_write(now);
    }
}

/// Diverged logs (L20). A member whose log has diverged takes no part in Raft, which keeps its entries.
impl Raft {
    /// Sets the starts of the terms in a snapshot that was just restored or installed.
    pub fn restore_term_starts(&mut self, mut starts: TermStarts) {
        let log = &mut self.local.log;
        if log.last() == log.base() {
            starts.truncate(log.base().index);
            log.starts = starts;
        }
    }

    /// Compares this log with that of the leader of `term`. A member that has diverged from an earlier leader takes
    /// part again if this one has its entries.
    pub fn compare_terms(&mut self, term: Term, leader: &TermStarts) -> Comparison {
        let log = &self.local.log;
        let is_outdated = term < self.local.promise.term.max(log.last().term);
        let Some(committed) = log.position(log.commit()).filter(|_| !is_outdated) else {
            return Comparison::Unknown;
        };
        let comparison = log.starts.compare(committed, leader);
        if comparison == Comparison::Consistent {
            self.diverged_in.take_if(|diverged_in| *diverged_in < term);
        }
        comparison
    }

    /// Reports that the leader of `term` lacks entries that may be committed here.
    pub fn set_diverged(&mut self, now: Instant, term: Term, rng: &mut Rng) {
        if planted(Mutant::FollowsDivergedLeader) {
            return;
        }
        self.diverged_in = self.diverged_in.max(Some(term));
        if self.is_started {
            self.follow(now, self.local.promise.term, rng);
        }
    }
}

/// The merge of damaged logs (L21).
impl Raft {
    /// Whether this member may take entries from another that does not lead. Nobody relies on the entries of a
    /// recovering member, so it can replace them.
    #[must_use]
    pub fn may_extend(&self) -> bool {
        self.is_started
            && self.local.is_recovering()
            && self.local.fitness != Fitness::Void
            && self.leader().is_none()
    }

    /// Returns the last entry of this log that is neither after `position`, nor of a later term, nor before the commit
    /// index.
    #[must_use]
    pub fn last_within(&self, position: Position) -> Option<Position> {
        let log = &self.local.log;
        let index = log.last_within(position.index, position.term);
        let is_within = |own: &Position| own.term <= position.term && own.index <= position.index;
        log.position(index).filter(|own| is_within(own) && own.index >= log.commit())
    }

    /// Replaces the entries after `previous` by those that follow it in a more up-to-date log, which is committed up to
    /// `commit`. Does nothing unless this member [may](Raft::may_extend), and has `previous`.
    pub fn extend(
        &mut self,
        now: Instant,
        previous: Position,
        entries: Vec<Entry>,
        commit: Index,
        rng: &mut Rng,
    ) {
        if !self.may_extend() || self.last_within(previous) != Some(previous) {
            return;
        }
        let log = &mut self.local.log;
        log.truncate(previous.index);
        entries.into_iter().for_each(|entry| _ = log.push(entry));
        let last = log.last();
        log.commit_to(commit.min(last.index));
        self.local.update_voters();
        self.follow(now, last.term, rng);
    }
}

/// Outputs.
impl Raft {
    /// Returns when [`Raft::end_turn`] next has something to do.
    #[must_use]
    pub fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        due.maybe(self.election_deadline.map(|at| at.0));
        due.maybe(self.as_leader().map(Leader::next_timer));
        due.get()
    }

    pub fn poll_message(&mut self) -> Option<(NodeId, Message)> {
        self.local.poll_message()
    }

    /// Changes [`Config::kept`] and [`Config::kept_for_snapshot`], and sends followers only `window` bytes ahead.
    /// [`Config::window`] still decides which followers have caught up.
    pub const fn set_memory(&mut self, kept: u64, kept_for_snapshot: u64, window: u64) {
        self.local.send_window = window;
        (self.local.config.kept, self.local.config.kept_for_snapshot) = (kept, kept_for_snapshot);
    }

    /// Drops entries up to `applied` from memory, unless a member lacks them and they are within the limits.
    pub fn compact(&mut self, applied: Index) {
        let (shared, pinned) = match &self.role {
            Role::Candidate { .. } => (Index(0), None),
            Role::Follower(follower) => (follower.shared(), None),
            Role::Leader(leader) => (leader.shared(&self.local), leader.pinned(&self.local)),
        };
        let Local { log, config, .. } = &mut self.local;
        let last = applied.min(log.commit()).min(log.durable());
        while log.base().index < last {
            let base = log.base().index;
            let (size, most) = match pinned {
                // The proposal at the front does not count, for it alone may exceed the limit.
                Some(pinned) if base >= pinned => {
                    let size = log.size(base, last).saturating_sub(log.first_proposal_size());
                    (size, config.kept_for_snapshot)
                }
                _ => (log.size(base, last), config.kept),
            };
            if base >= shared && size <= most {
                break;
            }
            log.pop(config.terms_kept);
        }
    }
}

/// Requests from the application to a leader or a follower.
impl Raft {
    /// Appends a proposal in entries of at most `piece_size` bytes, if this member [leads](Raft::leads). Returns the
    /// position of the last one, with which the proposal is committed.
    pub fn propose(&mut self, data: Vec<u8>, piece_size: usize) -> Option<Position> {
        self.leads()?;
        let mut bytes = Bytes::from(data);
        while let Some(piece) = bytes.split_off_piece(piece_size) {
            self.local.append(Payload::Piece(piece));
        }
        self.local.append(Payload::Data(bytes));
        Some(self.local.log.last())
    }

    /// Appends a new configuration, and returns the index of its entry.
    ///
    /// # Errors
    /// If this member can't append it now.
    pub fn propose_configuration(
        &mut self,
        configuration: &Configuration,
    ) -> Result<Index, Refused> {
        let Role::Leader(leader) = &mut self.role else { return Err(Refused::NotLeader) };
        leader.propose_configuration(&mut self.local, configuration)
    }

    /// In a leader: requests a confirmation round, and returns its number. Once that round is
    /// [confirmed](Raft::confirmed), this member is known to have been the leader at the time of this call.
    ///
    /// `sender` is the follower, with its incarnation, that has forwarded the request in this term. That proves that it
    /// followed this member after the request arrived (L5). So if the two are a majority, no round is needed.
    pub fn confirm(&mut self, sender: Option<(NodeId, u64)>) -> Round {
        if let Some((leader, sender)) = self.as_leader().zip(sender)
            && leader.is_quorum_with(&self.local, sender)
        {
            return Round(0);
        }
        self.as_leader_mut().map_or(Round(u64::MAX), Leader::want_round)
    }

    /// In a follower: requests a read index. A read that has arrived by now may run once the returned request is
    /// [readable](Raft::readable), and all committed entries are applied.
    pub const fn ask(&mut self) -> Question {
        self.read_requests.want()
    }

    /// In a follower: notes that clients read, and returns whether it holds a lease. If so, its log has every entry
    /// that any member had committed when the inputs of this turn arrived. A read that the uncommitted entries of that
    /// log don't affect then needs no [read index](Raft::ask).
    pub fn use_follower_lease(&mut self, now: Instant) -> bool {
        self.local.read_clock(now);
        self.follower_lease.on_read(self.local.clock.0);
        self.holds_follower_lease()
    }

    /// In a leader: records that a follower waits for the commit of all current entries, so that it learns of that
    /// commit without delay.
    pub fn notify(&mut self, member: NodeId) {
        let last = self.local.log.last().index;
        self.as_leader_mut()
            .and_then(|leader| leader.peer_mut(member))
            .into_iter()
            .for_each(|peer| peer.awaited_commit = last);
    }

    /// In a leader: sends entries without delay to all followers, and not only to a quorum, until the next heartbeat.
    pub fn await_all(&mut self) {
        if let Some(leader) = self.as_leader_mut() {
            leader.peers.iter_mut().for_each(|peer| peer.is_awaited.0 = true);
        }
    }

    /// In a leader: records that a follower must get all current entries once they are committed, even if its disk
    /// hangs.
    pub fn deliver_to(&mut self, member: NodeId) {
        let last = self.local.log.last().index;
        if let Some(peer) = self.as_leader_mut().and_then(|leader| leader.peer_mut(member)) {
            peer.needed = last;
        }
    }

    /// In a leader: returns the voter that could take over the leadership soonest.
    #[must_use]
    pub fn successor(&self, now: Instant) -> Option<NodeId> {
        self.as_leader()?.successor(now, &self.local)
    }

    /// In a leader: starts a leadership transfer to a voter. Returns false if that voter can't lead, or if a transfer
    /// has just failed.
    pub fn transfer(&mut self, now: Instant, to: NodeId) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        leader.begin_transfer(now, &self.local, to)
    }

    /// Whether this member leads, and is transferring the leadership.
    #[inline]
    pub fn is_transferring(&self) -> bool {
        self.as_leader().is_some_and(Leader::is_transferring)
    }

    /// In a leader: returns a follower that needs a snapshot, and the snapshot's metadata. The application must send
    /// its state at the commit index. A later state won't do, because this follower may be needed to commit it.
    pub fn poll_snapshot(&mut self) -> Option<(NodeId, Snapshot)> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let (connected, commit) = (self.local.connected, self.local.log.commit());
        let peer = leader
            .peers
            .iter_mut()
            .find(|peer| peer.needs_snapshot() && connected.contains(peer.id))?;
        peer.on_snapshot_begun(commit);
        let id = peer.id;
        Some((id, self.snapshot(commit)?))
    }

    /// In a leader: returns the index of the snapshot that a follower is being sent.
    #[must_use]
    pub fn snapshot_for(&self, member: NodeId) -> Option<Index> {
        self.as_leader()?.peer(member)?.snapshot()
    }

    /// In a leader: probes a follower again, because the entries or the snapshot that it was sent may be lost.
    pub fn resend(&mut self, member: NodeId) {
        self.as_leader_mut()
            .and_then(|leader| leader.peer_mut(member))
            .into_iter()
            .for_each(|peer| peer.probe());
    }

    /// In a follower: whether a snapshot that the leader sends in this term is needed. If so, the application sets
    /// [`Fitness::Void`] until the snapshot is installed.
    #[must_use]
    pub fn wants_snapshot(&self, term: Term, snapshot: &Snapshot) -> bool {
        let is_current = self.is_started && term == self.term() && self.as_leader().is_none();
        // A `Void` member is recovering, or has lacked a committed entry. In the latter case a quorum without it has
        // all the entries that it discards.
        is_current
            && !self.has_diverged()
            && (self.local.fitness == Fitness::Void || !self.local.log.matches(snapshot.last))
    }

    /// Returns the snapshot that this member was elected to make (L29), and commits its whole log. The application must
    /// apply that log, save its state as the snapshot, and [install](Raft::install) it.
    pub fn poll_salvage(&mut self) -> Option<Snapshot> {
        let Salvage::Won(term) = self.salvage else { return None };
        self.salvage = Salvage::Saving;
        let last = self.local.log.last().index;
        self.local.log.commit_to(last);
        let configuration = self.local.voters.configuration().clone();
        Some(Snapshot { last: Position { term, index: last.next() }, configuration })
    }

    /// Replaces the log with a snapshot, which must already be complete and synced on the disk.
    pub fn install(&mut self, snapshot: Snapshot) {
        if let Role::Follower(follower) = &mut self.role {
            follower.on_installed(snapshot.last.index);
        }
        self.follower_lease.end();
        (self.local.log, self.is_damaged) = (Log::new(snapshot), false);
        self.salvage = Salvage::Impossible;
        self.local.on_log_restored();
    }
}

impl Raft {
    pub(crate) fn as_leader(&self) -> Option<&Leader> {
        if let Role::Leader(leader) = &self.role { Some(leader) } else { None }
    }

    fn as_leader_mut(&mut self) -> Option<&mut Leader> {
        if let Role::Leader(leader) = &mut self.role { Some(leader) } else { None }
    }

    fn on_append(
        &mut self,
        now: Instant,
        from: NodeId,
        append: Append,
        rng: &mut Rng,
    ) -> Result<(), Unfit> {
        if matches!(self.role, Role::Candidate { .. }) {
            self.follow(now, self.local.promise.term, rng);
        }
        let Role::Follower(follower) = &mut self.role else { return Ok(()) };
        if follower.poll_repeat(now, self.local.config.silence) {
            self.read_requests.repeat();
        }
        let last_received = follower.on_leader_alive(now, from);
        let fits = follower.on_append(&mut self.local, append);
        (self.pre_vote, self.is_needed) = (None, false);
        self.wait(last_received, self.local.config.silence, rng);
        if fits { Ok(()) } else { Err(Unfit::CONTRADICTION) }
    }
}

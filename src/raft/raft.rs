//! One member: its state, and all that its owner can tell it.

use std::sync::Arc;

use crate::{
    bytes::Bytes,
    candidate::Candidate,
    entry::{Index, Mark, Payload, Position, Record, Snapshot, Term},
    follower::Follower,
    leader::{Leader, Refused},
    local::{Config, Local, Timer},
    log::Log,
    message::{Append, Body, Fitness, Message, Round, Unfit},
    questions::{Question, Questions},
};
use base::{
    members::Map,
    probe::{Flaw, flawed},
    record::NodeId,
    rng::Rng,
    time::{Earliest, Instant, Millis},
};

/// One member. The [crate] says how to drive it.
#[derive(Clone, Debug, Hash)]
pub struct Raft {
    pub(crate) local: Local,
    pub(crate) role: Role,
    /// The answers to its pre-vote, which a follower or a candidate holds before it stands in the next term.
    pub(crate) pre_vote: Option<Candidate>,
    /// When it asks for pre-votes, unless it hears a leader first.
    pub(crate) stands_at: Option<Timer>,
    /// It has no vote by its own map, but a candidate with an older log has asked for one.
    pub(crate) is_needed: bool,
    /// See [`Raft::set_damaged`].
    pub(crate) is_damaged: bool,
    pub(crate) questions: Questions,
    /// Before that it takes no part.
    pub(crate) is_started: bool,
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum Role {
    Candidate { votes: Candidate, is_disaster: bool },
    Follower(Follower),
    Leader(Box<Leader>),
}

/// Starting.
impl Raft {
    /// A member with an empty log. `map` is the newest one that it knows to be in force.
    #[must_use]
    pub fn new(me: NodeId, map: &Map, config: Config) -> Self {
        Self {
            local: Local::new(me, Arc::new(map.clone()), config),
            role: Role::Follower(Follower::default()),
            pre_vote: None,
            stands_at: None,
            is_needed: false,
            is_damaged: false,
            questions: Questions::default(),
            is_started: false,
        }
    }

    /// Replays a record.
    ///
    /// # Errors
    /// If records before it are missing. It has no effect then.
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

    /// Takes part from now on, or goes on under a higher incarnation. That must be above all earlier ones.
    pub fn start(&mut self, now: Instant, incarnation: u64, rng: &mut Rng) {
        (self.is_started, self.local.incarnation) = (true, incarnation);
        // A repaired disk may have entries without the promise of their term.
        let term = self.local.promise.term.max(self.local.log.last().term);
        self.follow(now, term, rng);
        // If there is a leader, the pre-vote fails.
        self.wait(now, Millis(0), rng);
    }

    /// This member may have lost what it acknowledged or promised.
    pub fn set_mark(&mut self, now: Instant, mark: Mark, rng: &mut Rng) {
        if mark > self.local.promise.mark {
            self.local.promise.mark = mark;
            self.follow(now, self.local.promise.term, rng);
        }
    }

    /// The owner knows that a map is in force: it is committed, or an operator has rescued the cluster with it.
    pub fn learn_map(&mut self, map: &Map) {
        self.local.learn(map);
    }

    /// The disk lacks a part of the state that the log begins with, so this member can never lead with that log.
    pub const fn set_damaged(&mut self) {
        self.is_damaged = true;
    }

    pub const fn set_fitness(&mut self, fitness: Fitness) {
        self.local.fitness = fitness;
    }
}

/// Inputs.
impl Raft {
    /// Requests can be sent to a member, on a new link.
    pub fn on_connected(&mut self, member: NodeId) {
        self.local.connected.add(member);
        self.questions.repeat();
        self.resend(member);
        if self.pre_vote.is_some() {
            self.ask_for_vote(member, true, false);
        }
    }

    pub const fn on_disconnected(&mut self, member: NodeId) {
        self.local.connected.retract(member);
    }

    /// Nothing more can come from a member, because its link is closed. If it led, an election begins at once.
    pub fn on_silenced(&mut self, now: Instant, member: NodeId, rng: &mut Rng) {
        if let Role::Follower(follower) = &mut self.role
            && follower.leader.take_if(|leader| *leader == member).is_some()
        {
            self.plan_election(now, Some(member), Millis(0), rng);
        }
    }

    /// A part of a long message has come from a member, or one of the two will be busy until `until`. Neither is
    /// silence.
    pub fn on_sign_of_life(&mut self, until: Instant, member: NodeId, rng: &mut Rng) {
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(member) => {
                let heard = follower.on_heard(until, member);
                follower.owe_ack();
                self.wait(heard, self.local.config.silence, rng);
            }
            Role::Leader(leader) => {
                leader
                    .peer_mut(member)
                    .into_iter()
                    .for_each(|peer| peer.heard = Timer(until.max(peer.heard.0)));
            }
            Role::Candidate { .. } | Role::Follower(_) => {}
        }
    }

    /// This member has been too busy to read its messages, so the silence of the others counts from `now`.
    pub fn on_long_turn(&mut self, now: Instant, rng: &mut Rng) {
        let peers: Vec<NodeId> = self.local.peers().collect();
        peers.into_iter().for_each(|peer| self.on_sign_of_life(now, peer, rng));
    }

    /// Like [`Raft::on_sign_of_life`], but it replaces what was said before, so the patience may end sooner.
    pub fn expect_at(&mut self, at: Instant, member: NodeId, rng: &mut Rng) {
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(member) => {
                follower.heard = Timer(at)
            }
            Role::Leader(leader) => {
                leader.peer_mut(member).into_iter().for_each(|peer| peer.heard = Timer(at));
            }
            Role::Candidate { .. } | Role::Follower(_) => {}
        }
        self.on_sign_of_life(at, member, rng);
    }

    /// # Errors
    /// If no correct member sends that.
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
        if term > self.local.promise.term {
            self.follow(now, term, rng);
        }
        if term < self.local.promise.term && !flawed(Flaw::FollowsDeposedLeader) {
            if !body.is_answer() {
                self.local.send(from, Body::Outdated);
            }
            return Ok(());
        }
        let may_stand = body == Body::Stand && self.may_stand() && !self.local.is_marked();
        match (body, &mut self.role) {
            (Body::Ack(ack), Role::Leader(leader)) => {
                if !leader.on_ack(now, &self.local, from, incarnation, ack) {
                    return Err(Unfit("an acknowledgement of what was never sent"));
                }
            }
            (Body::Append(_), Role::Leader(_)) => return Err(Unfit("two leaders in one term")),
            (Body::Append(append), _) => return self.on_append(now, from, append, rng),
            (Body::Ask { number, mark }, Role::Leader(leader)) => {
                leader.on_ask(from, incarnation, number, mark)
            }
            (Body::Campaign(campaign), _) => self.on_campaign(now, from, campaign, rng),
            (Body::ReadIndex { incarnation, number, index }, Role::Follower(follower)) => {
                follower.on_commit(&mut self.local, index);
                if incarnation == self.local.incarnation {
                    self.questions.on_answer(Question(number), index);
                }
            }
            (Body::Stand, Role::Follower(_)) if may_stand => {
                self.stand(now, false, rng);
            }
            (Body::Vote(vote), _) => self.on_vote(now, from, vote, rng),
            // For a role that this member no longer has. The term was all that `Outdated` had to say.
            (
                Body::Ack(_)
                | Body::Ask { .. }
                | Body::Outdated
                | Body::ReadIndex { .. }
                | Body::Stand,
                _,
            ) => {}
        }
        Ok(())
    }

    /// The disk has all that [`Raft::poll_write`] showed.
    pub fn on_written(&mut self, now: Instant, rng: &mut Rng) {
        let was_held = self.local.holds_messages();
        self.local.on_written();
        if was_held && self.local.promise.vote.is_some() && self.leader().is_none() {
            // The vote leaves only now. A sole voter has nobody to wait for.
            let patience = if self.is_sole_voter() { Millis(0) } else { self.local.config.silence };
            self.wait(now, patience, rng);
            self.count_votes(now, rng);
        }
    }

    /// Counts the answers that have come, so that [`Raft::commit`], [`Raft::confirmed`] and [`Raft::readable`] are
    /// up to date.
    pub fn advance(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.advance(&mut self.local);
        }
        self.questions.on_commit(self.local.log.commit());
    }

    /// Does what is due, and decides what to send.
    pub fn end_turn(&mut self, now: Instant, rng: &mut Rng) {
        if self.stands_at.is_some_and(|at| at.0 <= now) {
            self.begin_pre_vote(now, rng);
        }
        match &mut self.role {
            Role::Candidate { .. } => {}
            Role::Follower(follower) => {
                follower.end_turn(&mut self.local);
                if let Some(leader) =
                    follower.leader.filter(|leader| self.local.connected.contains(*leader))
                    && let Some(Question(number)) = self.questions.poll()
                {
                    self.local.send(leader, Body::Ask { number, mark: self.local.promise.mark });
                }
            }
            Role::Leader(leader) => {
                leader.end_turn(now, &mut self.local);
                let is_removed = !self.local.voters.has(self.local.me)
                    && self.local.is_map_committed()
                    && leader.has_committed(&self.local);
                if is_removed || !leader.has_quorum(now, &self.local) {
                    self.follow(now, self.local.promise.term, rng);
                }
            }
        }
        self.questions.on_commit(self.local.log.commit());
        self.local.plan_commit(now);
    }
}

/// Outputs.
impl Raft {
    /// When [`Raft::end_turn`] has something to do.
    #[must_use]
    pub fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        due.maybe(self.stands_at.map(|at| at.0));
        due.maybe(self.as_leader().map(Leader::next_timer));
        due.get()
    }

    pub fn poll_message(&mut self) -> Option<(NodeId, Message)> {
        self.local.poll_message()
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

/// What the owner asks of a leader, and of a follower.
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

    /// # Errors
    /// If this member can't append it now.
    pub fn propose_map(&mut self, map: &Map) -> Result<Index, Refused> {
        let Role::Leader(leader) = &mut self.role else { return Err(Refused::NotLeader) };
        leader.propose_map(&mut self.local, map)
    }

    /// In a leader: the round that shows that it still led at this moment, once it is [confirmed](Raft::confirmed).
    pub fn confirm(&mut self) -> Round {
        self.as_leader_mut().map_or(Round(u64::MAX), Leader::want_round)
    }

    /// In a follower: asks for a read index. A read that has arrived by now may run once that question is
    /// [readable](Raft::readable), and all that is committed is applied.
    pub const fn ask(&mut self) -> Question {
        self.questions.want()
    }

    /// In a leader: a follower waits for the commit of all entries so far, and is told of it at once.
    pub fn notify(&mut self, member: NodeId) {
        let last = self.local.log.last().index;
        self.as_leader_mut()
            .and_then(|leader| leader.peer_mut(member))
            .into_iter()
            .for_each(|peer| peer.awaits = last);
    }

    /// In a leader: the voter that could take over soonest.
    #[must_use]
    pub fn successor(&self, now: Instant) -> Option<NodeId> {
        self.as_leader()?.successor(now, &self.local)
    }

    /// In a leader: hands over to a voter. Returns false if that can't lead.
    pub fn transfer(&mut self, now: Instant, to: NodeId) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        leader.begin_transfer(now, &self.local, to)
    }

    /// In a leader: a follower that needs a snapshot. The owner sends it its state at the commit index. A later one
    /// won't do: this follower may be needed to commit it.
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

    /// In a leader: the index of the snapshot that a follower is being sent.
    #[must_use]
    pub fn snapshot_for(&self, member: NodeId) -> Option<Index> {
        self.as_leader()?.peer(member)?.snapshot()
    }

    /// In a leader: what a follower was sent may be lost, be it entries or a snapshot.
    pub fn resend(&mut self, member: NodeId) {
        self.as_leader_mut()
            .and_then(|leader| leader.peer_mut(member))
            .into_iter()
            .for_each(|peer| peer.probe());
    }

    /// In a follower: whether a snapshot that a leader sends in this term would be of use. The owner then sets
    /// [`Fitness::Void`] until it is installed.
    #[must_use]
    pub fn wants_snapshot(&self, term: Term, snapshot: &Snapshot) -> bool {
        let is_current = self.is_started && term == self.term() && self.as_leader().is_none();
        // A void member is marked, or has lacked a committed entry: then a quorum without it has all that it gives up.
        is_current
            && (self.local.fitness == Fitness::Void || !self.local.log.matches(snapshot.last))
    }

    /// The disk has that snapshot, whole and synced, in place of the log.
    pub fn install(&mut self, snapshot: Snapshot) {
        if let Role::Follower(follower) = &mut self.role {
            follower.on_installed(snapshot.last.index);
        }
        (self.local.log, self.is_damaged) = (Log::new(snapshot), false);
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
            self.questions.repeat();
        }
        let heard = follower.on_heard(now, from);
        let fits = follower.on_append(&mut self.local, append);
        (self.pre_vote, self.is_needed) = (None, false);
        self.wait(heard, self.local.config.silence, rng);
        if fits { Ok(()) } else { Err(Unfit::CONTRADICTION) }
    }
}

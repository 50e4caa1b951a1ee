//! Elections: when a member campaigns, how it votes, and when it has won.
//!
//! A member first asks for pre-votes, which bind nobody, and only starts an election in a new term if it would win. So
//! a member that was partitioned does not depose the leader when it returns.

use std::cmp::Reverse;

use crate::{
    candidate::{Candidate, Win},
    entry::{Promise, Term},
    follower::Follower,
    leader::Leader,
    local::{Config, Local},
    message::{Body, Campaign, Fitness, Vote},
    raft::{Raft, Role},
    salvage::Salvage,
    timer::Timer,
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    rng::Rng,
    time::{Instant, Millis},
};

/// A disaster recovery start skips this many terms, because lost disks may have had higher terms than any remaining
/// disk (L12).
pub const TERMS_SKIPPED: u64 = 1 << 20;
/// The terms per millisecond in [`Raft::skip_lost_terms`]. That outpaces three disaster recovery starts a second, and
/// terms stay exact as JSON numbers until 2039.
const TERMS_PER_MS: u64 = 1 << 12;
/// The latest time that [`Raft::skip_lost_terms`] uses, so that a wrong clock can't give a term too high to decode.
const TIME_MAX_MS: u64 = 1 << 46;
/// The number of terms without a log entry in which a refused candidate retries without a random delay.
const QUICK_RETRIES_MAX: u64 = 4;

impl Raft {
    /// Raises the term to one derived from the Unix time `time_ms`, and so above those that this member has used. For
    /// the only member of a cluster, whose disk may have lost the term, and which has no peer to learn it from.
    pub fn skip_lost_terms(&mut self, now: Instant, time_ms: u64, rng: &mut Rng) {
        self.follow(now, Term(time_ms.min(TIME_MAX_MS) * TERMS_PER_MS), rng);
    }

    /// Becomes a follower without a leader.
    pub(crate) fn follow(&mut self, now: Instant, term: Term, rng: &mut Rng) {
        if term > self.local.promise.term {
            // A stored lease delays each restart, so drop it with this write unless a promise is still in force.
            let lease = self.local.embargo_end().map_or(Millis(0), |_| self.local.promise.lease);
            self.local.promise = Promise { term, vote: None, lease, ..self.local.promise };
            self.read_requests.on_new_term();
        }
        self.follower_lease.end();
        let mut follower = Follower::default();
        if planted(Mutant::AnnouncementOutlivesTerm)
            && let Role::Follower(earlier) = &self.role
        {
            follower.on_announced(earlier.announced());
        }
        (self.role, self.pre_vote) = (Role::Follower(follower), None);
        self.wait(now, self.local.config.silence, rng);
    }

    pub(crate) fn wait(&mut self, now: Instant, timeout: Millis, rng: &mut Rng) {
        self.reset_election_timer(now, self.leader(), timeout, rng);
    }

    /// Sets the election timer. After the timeout `timeout`, the connected voters campaign one after another, by
    /// falling priority and then by id. `led`, the previous leader, is left out of that order.
    pub(crate) fn reset_election_timer(
        &mut self,
        now: Instant,
        led: Option<NodeId>,
        timeout: Millis,
        rng: &mut Rng,
    ) {
        let Local { me, config, connected, voters, fitness, .. } = &self.local;
        let is_before =
            |id: &NodeId| self.goes_first(*id) && connected.contains(*id) && Some(*id) != led;
        let rank = voters.configuration().voters().filter(is_before).count() as u64;
        let is_eager =
            (*fitness == Fitness::Fit && voters.keeps(*me)) || self.local.is_sole_voter();
        let delay = rank * config.stagger.0 + if is_eager { 0 } else { config.silence.0 };
        let jitter = if timeout.0 == 0 { 0 } else { rng.below(config.stagger.0 / 2 + 1) };
        self.election_deadline =
            self.is_started.then(|| Timer(now + Millis(timeout.0 + delay + jitter)));
    }

    /// Whether another member campaigns before this one.
    fn goes_first(&self, other: NodeId) -> bool {
        let place = |id| (Reverse(self.local.priority(id)), id);
        place(other) < place(self.local.me)
    }

    /// Whether this member may campaign. A member that the newest configuration leaves out must still campaign while
    /// that configuration is not committed, because it may be the only one that has it. That includes a member that was
    /// about to join, if a joint configuration is reverted.
    ///
    /// A learner must also campaign if its log is ahead of a candidate that counts it as a voter, because that
    /// candidate may be the most up to date of the voters. In both cases the member leads at most until its log is
    /// committed.
    ///
    /// No member campaigns while it is bound by a promise, because it would vote for itself (L17).
    pub(crate) fn may_campaign(&self) -> bool {
        let local = &self.local;
        let configuration = local.committed_configuration();
        let voted_before =
            || configuration.voters().chain(configuration.candidates()).any(|id| id == local.me);
        (local.fitness != Fitness::Void || self.salvage.may_campaign(local.promise.data_loss))
            && !self.has_diverged()
            && (local.embargo_end().is_none() || planted(Mutant::StandsDespitePromise))
            && (local.voters.has(local.me) || voted_before() || self.is_needed)
    }

    pub(crate) fn begin_pre_vote(&mut self, now: Instant, rng: &mut Rng) {
        if let Role::Follower(follower) = &mut self.role {
            follower.leader = None;
        }
        match self.local.embargo_end() {
            Some(end) => self.wait(end, Millis(0), rng),
            None => self.wait(now, self.local.config.heartbeat, rng),
        }
        if self.may_campaign() && !self.local.holds_messages() {
            // Keep earlier answers. Otherwise links that are slower than the retries would never bring a quorum.
            self.pre_vote.get_or_insert_default().count_own(&self.local);
            self.ask_voters(true);
            self.count_votes(now, rng);
        }
    }

    pub(crate) fn start_election(&mut self, now: Instant, is_disaster: bool, rng: &mut Rng) {
        let step =
            if is_disaster && !planted(Mutant::DisasterReusesTerms) { TERMS_SKIPPED } else { 1 };
        self.follow(now, Term(self.local.promise.term.0 + step), rng);
        self.local.promise.vote = Some(self.local.me);
        self.role = Role::Candidate { votes: Candidate::new(&self.local), is_disaster };
        self.ask_voters(false);
    }

    fn ask_voters(&mut self, is_pre_vote: bool) {
        let peers: Vec<NodeId> = self.local.peers().collect();
        peers.into_iter().for_each(|peer| self.ask_for_vote(peer, is_pre_vote));
    }

    pub(crate) fn ask_for_vote(&mut self, member: NodeId, is_pre_vote: bool) {
        if self.local.voters.has(member) && self.local.connected.contains(member) {
            let last = self.salvage.position(self.local.log.last());
            self.local.send(member, Body::Campaign(Campaign { is_pre_vote, last }));
        }
    }

    pub(crate) fn on_campaign(
        &mut self,
        now: Instant,
        from: NodeId,
        campaign: Campaign,
        rng: &mut Rng,
    ) {
        let Campaign { is_pre_vote, last } = campaign;
        let (own, Config { silence, stagger, .. }) = (self.local.log.last(), self.local.config);
        let defers = self.is_damaged
            && self.local.promise.data_loss.awaits_election()
            && self.salvage.defers_to(own, last);
        let is_up_to_date = last >= own || defers || planted(Mutant::VotesForAnyLog);
        let is_free = match &self.role {
            _ if self.local.embargo_end().is_some() && !planted(Mutant::VotesDespitePromise) => {
                false
            }
            _ if !is_pre_vote => self.local.promise.vote.is_none_or(|vote| vote == from),
            Role::Candidate { .. } => true,
            // Refuse while the leader is alive, so that a member that alone can't reach it does not depose it.
            Role::Follower(follower) => {
                follower.leader.is_none() || follower.last_received.0 + silence <= now
            }
            Role::Leader(_) => false,
        };
        self.is_needed |= is_free && !is_up_to_date && !self.local.voters.has(self.local.me);
        let is_granted = is_free && (is_up_to_date || self.local.is_recovering());
        if is_granted && !is_pre_vote {
            self.local.promise.vote = Some(from);
            self.pre_vote = None;
            self.wait(now, silence, rng);
        } else if is_granted && is_up_to_date && (last > own || self.goes_first(from)) {
            // If two members ask for pre-votes at once, at most one of them yields. They may know different priorities,
            // and each see the other go first, so the ids must agree with that order.
            if last > own || from < self.local.me {
                self.pre_vote = None;
            }
            self.election_deadline =
                self.election_deadline.map(|at| Timer(at.0.max(now + stagger)));
        }
        let data_loss = self.local.promise.data_loss;
        self.local
            .send(from, Body::Vote(Vote { is_pre_vote, is_granted, is_up_to_date, data_loss }));
    }

    pub(crate) fn on_vote(&mut self, now: Instant, from: NodeId, vote: Vote, rng: &mut Rng) {
        match (&mut self.pre_vote, &mut self.role) {
            (Some(votes), _) if vote.is_pre_vote => votes.on_vote(from, vote),
            (_, Role::Candidate { votes, .. }) if !vote.is_pre_vote => {
                votes.on_vote(from, vote);
                if !vote.is_granted {
                    let timeout = self.retry_timeout(rng);
                    self.wait(now, timeout, rng);
                }
            }
            _ => return,
        }
        self.count_votes(now, rng);
    }

    /// Returns how long a candidate waits after a refusal. The votes may be split, so it retries soon. On slow nodes
    /// and links the stagger may never separate two candidates, so after several terms the timeout is random.
    fn retry_timeout(&self, rng: &mut Rng) -> Millis {
        let Config { silence, stagger, .. } = self.local.config;
        let terms = self.local.promise.term.0.saturating_sub(self.local.log.last().term.0);
        if terms <= QUICK_RETRIES_MAX { stagger } else { Millis(stagger.0 + rng.below(silence.0)) }
    }

    pub(crate) fn count_votes(&mut self, now: Instant, rng: &mut Rng) {
        if let Role::Candidate { votes, is_disaster } = &self.role
            && let Some(win) = votes.outcome(&self.local)
            && (win == Win::Quorum || *is_disaster)
            && !self.local.holds_messages()
        {
            if self.salvage == Salvage::Possible {
                self.salvage = Salvage::Won(self.local.promise.term);
                return self.follow(now, self.local.promise.term, rng);
            }
            self.role =
                Role::Leader(Box::new(Leader::new(now, &mut self.local, win == Win::Disaster)));
            (self.pre_vote, self.election_deadline, self.is_needed) = (None, None, false);
        } else if let Some(win) =
            self.pre_vote.as_ref().and_then(|votes| votes.outcome(&self.local))
            && self.may_campaign()
        {
            self.start_election(now, win == Win::Disaster, rng);
        }
    }
}

//! The leader role: it replicates its log, commits what a quorum has, and confirms its leadership for reads.

use std::{collections::VecDeque, sync::Arc};

use crate::{
    batching::{BATCH_SIZE_MAX, Batching, Indexes},
    entry::{DataLoss, Index, Payload, TermId},
    follower::{end_recovery, has_recovered},
    grants::Grants,
    lease::Lease,
    local::Local,
    message::{Ack, Append, Body, Fitness, Round},
    progress::Progress,
    timer::Timer,
    voters::{Tally, Voters},
};
use base::{
    members::{Configuration, Votes},
    probe::{Mutant, planted},
    record::NodeId,
    time::{Earliest, Instant, Millis},
};

/// A confirmation round, and the entries of a busy leader, first go only to enough members for a quorum. A new commit
/// index goes only to the members that wait for it. The others get all that after at most this delay.
const BROADCAST_DELAY: Millis = Millis(5);
/// The maximum number of read index requests that wait for a confirmation round. A follower repeats a request that is
/// dropped.
const PENDING_READS_MAX: usize = 1024;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Leader {
    pub(crate) peers: Vec<Progress>,
    batching: Timer<Batching>,
    /// The index of the first entry of this leader's term.
    first: Index,
    /// Whether this leader was elected in a disaster recovery start, so that all voters together are a quorum,
    /// recovering or not (L12). That ends when an ordinary quorum has its first entry: the next disaster needs a start
    /// of its own.
    is_disaster_recovery: bool,
    /// The index of the `Payload::Name` entry for this member, if it is recovering.
    recovery_entry: Option<Index>,
    /// The highest index of a [`Body::Durable`] message. A follower may have committed that, and answered clients.
    announced: Index,
    /// The member and incarnation that got the last announcement. No other got an index above `announced_to_others`.
    announced_to: Option<(NodeId, u64)>,
    announced_to_others: Index,
    /// The last confirmation round that has started. `confirmed` is the last one that a quorum has answered.
    round: Round,
    confirmed: Round,
    wants_round: bool,
    pending_reads: VecDeque<PendingRead>,
    lease: Lease,
    /// The epoch of the configuration in which the promises for `lease` are counted.
    lease_epoch: u32,
    pub(crate) grants: Grants,
    transfer: Option<Transfer>,
    /// The time of the next heartbeat. One that only serves to renew the lease may leave out some followers, but all
    /// must get one by `heartbeat_for_all_by`.
    heartbeat_at: Timer,
    heartbeat_for_all_by: Timer,
    broadcast_at: Option<Timer>,
    /// No leadership transfer starts before this time, because the last one failed.
    transfer_backoff_until: Timer,
}

/// A follower's request for a read index.
#[derive(Clone, Copy, Debug, Hash)]
struct PendingRead {
    id: NodeId,
    incarnation: u64,
    number: u64,
    data_loss: DataLoss,
    /// The first confirmation round that starts after the request arrived.
    round: Round,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Transfer {
    to: NodeId,
    until: Timer,
    is_sent: bool,
}

/// Why a proposed configuration is not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The last configuration or the leader's first entry is not committed yet, or a leadership transfer is in
    /// progress.
    Busy,
    NotLeader,
    /// The configuration's epoch is not the next one, or it changes the voters without joint consensus.
    NotNext,
}

impl Leader {
    pub(crate) fn new(now: Instant, local: &mut Local, is_disaster_recovery: bool) -> Self {
        let last = local.log.last().index;
        let peers = local.peers().map(|id| Progress::new(now, id, last)).collect();
        // After a rescue the configuration in force is in no member's log, so it becomes the first entry.
        let (_, logged) = local.log.configuration_at(last);
        let configuration = Some(Arc::clone(local.voters.configuration()))
            .filter(|configuration| configuration != logged);
        let start = Payload::Start(TermId::of(local.me, local.incarnation));
        let first = local.append(configuration.map_or(start, Payload::Configuration));
        Self {
            peers,
            batching: Timer::default(),
            first,
            is_disaster_recovery,
            recovery_entry: None,
            announced: Index(0),
            announced_to: None,
            announced_to_others: Index(0),
            round: Round(0),
            confirmed: Round(0),
            wants_round: false,
            pending_reads: VecDeque::new(),
            lease: Lease::default(),
            lease_epoch: local.voters.configuration().epoch,
            grants: Grants::default(),
            transfer: None,
            heartbeat_at: Timer(now + Lease::heartbeat(local)),
            heartbeat_for_all_by: Timer(now + local.config.heartbeat),
            broadcast_at: None,
            transfer_backoff_until: Timer(now),
        }
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<&Progress> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// Whether this leader has committed an entry of its term, and so knows all that earlier leaders have committed.
    pub(crate) fn has_committed(&self, local: &Local) -> bool {
        local.log.commit() >= self.first
    }

    /// Returns an index above which no member has committed an entry in this term, except perhaps `reader`: an
    /// incarnation of a member knows its own commits (L16).
    pub(crate) fn read_index(&self, local: &Local, reader: (NodeId, u64)) -> Index {
        let commit = local.log.commit();
        let is_last = self.announced_to == Some(reader)
            || (planted(Mutant::ReadIndexIgnoresRestart)
                && self.announced_to.is_some_and(|(id, _)| id == reader.0));
        let announced = if is_last { self.announced_to_others } else { self.announced };
        if planted(Mutant::ReadIndexBelowAnnounced) { commit } else { commit.max(announced) }
    }

    /// Returns the index after which the entries wait for the next batch, if any do.
    pub(crate) fn holds_entries_after(&self) -> Option<Index> {
        self.batching.0.next_timer().map(|_| self.batching.0.released())
    }

    pub(crate) const fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// Whether a transfer has begun, and the successor has yet to be told to campaign.
    pub(crate) fn awaits_successor(&self) -> bool {
        self.transfer.is_some_and(|transfer| !transfer.is_sent)
    }

    pub(crate) const fn want_round(&mut self) -> Round {
        self.wants_round = true;
        Round(self.round.0 + 1)
    }

    pub(crate) const fn confirmed(&self) -> Round {
        self.confirmed
    }

    /// Returns the index up to which all members have the log on disk.
    pub(crate) fn shared(&self, local: &Local) -> Index {
        self.peers.iter().map(|peer| peer.matched).fold(local.log.durable(), Index::min)
    }

    /// Returns the index after which entries must stay in memory beyond the usual limit. These are the entries that
    /// follow a snapshot that was sent, and the pieces of a large proposal, which a healthy follower may lack only
    /// because it is slower than the quorum.
    pub(crate) fn pinned(&self, local: &Local) -> Option<Index> {
        let lacks_pieces = |peer: &&Progress| {
            peer.matched < local.log.last_piece()
                && peer.matched >= local.log.base().index
                && peer.is_replicating()
                && local.connected.contains(peer.id)
        };
        let behind = self.peers.iter().filter(lacks_pieces).map(|peer| peer.matched);
        self.peers.iter().filter_map(|peer| peer.pinned).chain(behind).min()
    }

    pub(crate) fn propose_configuration(
        &mut self,
        local: &mut Local,
        configuration: &Configuration,
    ) -> Result<Index, Refused> {
        let next = Voters::of(Arc::new(configuration.clone()));
        let is_safe = local.voters.may_precede(&next) || planted(Mutant::SkipsJointConsensus);
        if configuration.epoch != local.voters.configuration().epoch + 1 || !is_safe {
            return Err(Refused::NotNext);
        }
        if !self.has_committed(local)
            || !local.is_configuration_committed()
            || self.is_transferring()
        {
            return Err(Refused::Busy);
        }
        Ok(self.append_for_all(local, Payload::Configuration(Arc::clone(next.configuration()))))
    }

    /// Starts a leadership transfer to a voter, which takes over once it has the whole log. Returns false if that voter
    /// can't lead, or if a transfer has just failed, because each attempt holds up the writes.
    pub(crate) fn begin_transfer(&mut self, now: Instant, local: &Local, to: NodeId) -> bool {
        let is_fit = self.transfer_backoff_until.0 <= now
            && self.peer(to).is_some_and(|peer| can_lead(now, local, peer));
        if is_fit && self.transfer.is_none() {
            self.transfer =
                Some(Transfer { to, until: Timer(now + local.config.silence), is_sent: false });
        }
        is_fit
    }

    /// Returns the voter that can take over the leadership soonest. One that stays goes first, then a fit one, and then
    /// the priority decides.
    pub(crate) fn successor(&self, now: Instant, local: &Local) -> Option<NodeId> {
        let able = self.peers.iter().rev().filter(|peer| can_lead(now, local, peer));
        let rank = |peer: &&Progress| {
            let is_fit = peer.fitness == Fitness::Fit;
            (local.voters.keeps(peer.id), is_fit, local.priority(peer.id), peer.matched)
        };
        able.max_by_key(rank).map(|peer| peer.id)
    }

    /// Handles an acknowledgement. Returns false if it acknowledges an entry or a round that was never sent.
    pub(crate) fn on_ack(
        &mut self,
        now: Instant,
        local: &mut Local,
        from: NodeId,
        incarnation: u64,
        ack: Ack,
    ) -> bool {
        let is_possible = ack.durable <= local.log.last().index && ack.round <= self.round;
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.id == from && is_possible) {
            // A member that has lost its disk has forgotten its promise, and will vote again once it has recovered.
            if peer.shows_loss(incarnation, &ack) && !planted(Mutant::LostPromiseCounts) {
                self.lease.end();
                self.grants.recall(local, |_| true);
            }
            peer.on_ack(now, &local.log, incarnation, ack);
        }
        is_possible
    }

    /// Handles a follower's promise, and extends the lease as far as a quorum has promised (L15).
    pub(crate) fn on_promised(
        &mut self,
        local: &Local,
        from: NodeId,
        incarnation: u64,
        mut until: Instant,
    ) {
        if !self.lease.was_asked(until) {
            return;
        }
        if planted(Mutant::LeaseFromAnswer) {
            until = local.clock.0 + Millis(local.lease.0 / 2);
        }
        if let Some(peer) = self.peer_mut(from).filter(|peer| peer.incarnation == incarnation) {
            peer.promised.0 = peer.promised.0.max(until);
            peer.renewals.on_promised(local, until);
        }
        // The leader itself counts without a promise, because it can't vote without giving up the lease.
        let agreed =
            self.quorum_value(local, until.as_micros(), 0, |peer| peer.promised.0.as_micros());
        self.lease.extend(Instant::from_micros(agreed));
    }

    /// Notes a request for a grant. It is answered at the end of the turn, by a clock that was read after it arrived.
    pub(crate) fn on_grant_request(&mut self, from: NodeId, incarnation: u64, asked: Instant) {
        if let Some(peer) = self.peer_mut(from).filter(|peer| peer.incarnation == incarnation) {
            peer.grant_requests.pending = Some(asked);
        }
    }

    /// Notes that a follower is alive. That keeps this member from stepping down, but promises nothing.
    pub(crate) fn on_sign_of_life(&mut self, local: &Local, now: Instant, member: NodeId) {
        let Some(peer) = self.peer_mut(member) else { return };
        peer.silence.0.on_sign_of_life(now);
        // A busy follower requests no grant, and has caught up when it next does.
        peer.grant_requests.check_pace(local, now, peer.matched);
        if planted(Mutant::BusyRenewsLease) {
            self.lease.extend(now + Millis(local.lease.0 / 2));
        }
    }

    pub(crate) fn holds_lease(&self, local: &Local) -> bool {
        self.lease.is_held(local)
    }

    pub(crate) fn on_read_request(
        &mut self,
        id: NodeId,
        incarnation: u64,
        number: u64,
        data_loss: DataLoss,
    ) {
        let Some(peer) = self.peer_mut(id) else { return };
        peer.is_awaited.0 = true;
        if self.pending_reads.len() < PENDING_READS_MAX {
            self.pending_reads.push_back(PendingRead {
                id,
                incarnation,
                number,
                data_loss,
                round: Round(self.round.0 + 1),
            });
        }
    }

    /// Commits what a quorum has, and notes which round a quorum has answered.
    pub(crate) fn advance(&mut self, local: &mut Local) {
        let own = if planted(Mutant::CountsOwnMemory) {
            local.log.last().index
        } else {
            local.log.durable()
        };
        let mut quorum_value =
            Index(self.quorum_value(local, own.0, local.log.commit().0, |peer| peer.matched.0));
        self.grants.expire(local.clock.0);
        if !self.grants.is_empty() && !planted(Mutant::CommitsPastHolder) {
            quorum_value = quorum_value.min(self.grants.limit(local.me, &self.peers));
        }
        // An entry of an earlier term can be replaced although a quorum has it (figure 3.7 of the thesis).
        if quorum_value >= self.first || planted(Mutant::CommitsEarlierTerm) {
            local.log.commit_to(quorum_value);
        }
        self.confirmed =
            Round(self.quorum_value(local, self.round.0, self.confirmed.0, |peer| peer.round.0));
        if self.is_disaster_recovery {
            let tally = self.tally(local, own >= self.first, |peer| peer.matched >= self.first);
            self.is_disaster_recovery = !local.voters.is_quorum(tally);
        }
    }

    /// Whether the members that have answered within the last `silence` are a quorum (check-quorum).
    pub(crate) fn has_quorum(&self, now: Instant, local: &Local) -> bool {
        self.is_quorum(
            local,
            self.tally(local, true, |peer| peer.silence.0.since() + local.config.silence > now),
        )
    }

    /// Whether the connected members are a quorum.
    pub(crate) fn reaches_quorum(&self, local: &Local) -> bool {
        let is_connected = |peer: &Progress| local.connected.contains(peer.id);
        let is_alone = self.peers.is_empty() && local.promise.data_loss == DataLoss::None;
        is_alone || self.is_quorum(local, self.tally(local, true, is_connected))
    }

    pub(crate) fn next_timer(&self) -> Instant {
        let mut due = Earliest::NONE;
        due.maybe(self.batching.0.next_timer());
        due.maybe(self.broadcast_at.map(|at| at.0));
        due.maybe(self.grants.next_expiry());
        due.maybe(self.transfer.map(|transfer| transfer.until.0));
        due.maybe((!self.peers.is_empty()).then_some(self.heartbeat_at.0));
        due.get().unwrap_or(Instant::FAR)
    }

    pub(crate) fn end_turn(&mut self, now: Instant, local: &mut Local) {
        self.follow_configuration(now, local);
        self.advance(local);
        // A successor that was told to campaign would miss a new entry, and lose the election for that reason.
        if !self.transfer.is_some_and(|transfer| transfer.is_sent) {
            self.append_recovery_entries(now, local);
        }
        self.answer_pending_reads(local);
        let is_heartbeat = self.heartbeat_at.0 <= now;
        let is_for_all = is_heartbeat && self.schedule_heartbeat(now, local);
        let renewed =
            if is_heartbeat { self.to_renew(local, is_for_all) } else { Votes::default() };
        let mut asked = Votes::default();
        if std::mem::take(&mut self.wants_round) {
            self.round.0 += 1;
            if self.holds_lease(local) {
                self.confirmed = self.round;
            } else {
                asked = self.smallest_quorum(local, true, |peer| peer.round);
                self.advance(local);
            }
        }
        self.release_entries(now, local);
        self.send_appends(now, local, asked.with(renewed), is_for_all);
        self.announce_durable(local);
        self.run_transfer(now, local);
        if local.has_follower_leases && !self.is_transferring() {
            let index = local.log.commit().max(self.announced);
            self.peers
                .iter_mut()
                .for_each(|peer| self.grants.answer(local, peer, &self.lease, index));
        }
        if is_heartbeat {
            self.renew_lease(local, is_for_all);
        }
    }

    fn release_entries(&mut self, now: Instant, local: &Local) {
        let log = &local.log;
        let indexes =
            Indexes { last: log.last().index, durable: log.durable(), commit: log.commit() };
        let may_wait = !local.is_sole_voter()
            && !self.is_transferring()
            && log.size(self.batching.0.released(), indexes.last) < BATCH_SIZE_MAX;
        self.batching.0.end_turn(now, indexes, may_wait);
    }

    /// If this leader is busy, returns the followers that a commit waits for. The others can sync less often.
    fn fastest_quorum(&self, now: Instant, local: &Local) -> Option<Votes> {
        if !self.batching.0.is_busy(now) || self.is_transferring() {
            return None;
        }
        let own_disk_keeps_up = local.log.durable() >= local.log.commit();
        let rank = |peer: &Progress| (peer.matched, peer.has_waiting_client());
        let holders: Votes = self.grants.holders().collect();
        let rank = |peer: &Progress| (holders.contains(peer.id), rank(peer));
        Some(self.smallest_quorum(local, own_disk_keeps_up, rank).with(holders))
    }

    /// Sends the followers what they lack. Those in `asked` must answer at once, and with `is_for_all` all must.
    fn send_appends(&mut self, now: Instant, local: &mut Local, asked: Votes, is_for_all: bool) {
        let is_late = self.broadcast_at.take_if(|at| at.0 <= now).is_some();
        let (released, fastest) = (self.batching.0.released(), self.fastest_quorum(now, local));
        let (shared, commit) = (self.shared(local), local.log.commit());
        let mut is_owing = self.confirmed < self.round;
        for peer in &mut self.peers {
            peer.move_pin(&local.log, local.config.window.min(local.config.kept));
            if !local.connected.contains(peer.id) {
                continue;
            }
            let is_overdue = is_late && self.confirmed < self.round && peer.asked < self.round;
            let previous = peer.previous(&local.log);
            let is_urgent =
                peer.poll_probe() || is_for_all || is_overdue || asked.contains(peer.id);
            let is_spare = fastest.is_some_and(|quorum| !quorum.contains(peer.id));
            if is_spare && !is_urgent && !is_late && peer.can_wait(&local.log, released) {
                is_owing = true;
                continue;
            }
            let mut window = local.send_window;
            if is_for_all {
                peer.is_awaited.0 = false;
                window = peer.window_at_heartbeat(&local.log, window);
            }
            let entries = peer.take_entries(&local.log, released, window);
            is_owing |= !entries.is_empty() && peer.is_append_full(&local.log, previous.index);
            let lacks_commit = peer.is_replicating() && peer.known_commit() < commit;
            if is_urgent
                || !entries.is_empty()
                || (lacks_commit && (is_late || peer.known_commit() < peer.awaited_commit))
            {
                peer.commit_sent = commit;
                peer.asked = if is_urgent { self.round } else { peer.asked };
                let append =
                    Append { previous, entries, commit, shared, round: self.round, is_urgent };
                local.send(peer.id, Body::Append(append));
            } else {
                is_owing |= lacks_commit;
            }
        }
        if is_owing {
            self.broadcast_at.get_or_insert(Timer(now + BROADCAST_DELAY));
        }
    }

    /// Sets the time of the next heartbeat. Returns whether the one that is due now must go to all followers.
    fn schedule_heartbeat(&mut self, now: Instant, local: &Local) -> bool {
        self.heartbeat_at = Timer(now + Lease::heartbeat(local));
        let is_for_all = self.heartbeat_at.0 > self.heartbeat_for_all_by.0;
        if is_for_all {
            self.heartbeat_for_all_by = Timer(now + local.config.heartbeat);
        }
        is_for_all
    }

    /// Returns the voters to ask for new promises. A heartbeat for all ignores the flow control, because the unanswered
    /// requests may be lost.
    ///
    /// A leader that has not committed in its term has no use for a lease, because it may not know all committed
    /// entries. In a disaster recovery start its quorum is not one of intact members.
    fn to_renew(&self, local: &Local, is_for_all: bool) -> Votes {
        let is_settled =
            self.has_committed(local) && !self.is_disaster_recovery && !self.is_transferring();
        if local.lease.0 == 0 || !is_settled {
            return Votes::default();
        }
        let ready =
            self.peers.iter().filter(|peer| is_for_all || peer.renewals.has_room(peer.promised));
        ready
            .map(|peer| peer.id)
            .filter(|id| local.connected.contains(*id) && local.voters.has(*id))
            .collect()
    }

    fn renew_lease(&mut self, local: &mut Local, is_for_all: bool) {
        let renewed = self.to_renew(local, is_for_all);
        for peer in self.peers.iter_mut().filter(|peer| renewed.contains(peer.id)) {
            local.send(peer.id, self.lease.request(local, &mut peer.renewals));
        }
    }

    /// Tells the followers that wait for a commit how much of the log is on this leader's disk, if their own disks
    /// would complete a quorum. That saves them the round trip of their acknowledgement and the commit index (L16).
    fn announce_durable(&mut self, local: &mut Local) {
        let log = &local.log;
        let own = if planted(Mutant::AnnouncesMemory) { log.last().index } else { log.durable() };
        // Copies are counted only for entries of this term (L3), and all earlier ones must be committed. An announced
        // piece would make all reads at followers wait until the whole of its large proposal is committed.
        if own <= log.commit()
            || log.last_piece() > log.commit()
            || !(self.has_committed(local) || planted(Mutant::AnnouncesEarlierTerm))
            || !local.is_configuration_committed()
            || local.is_recovering()
        {
            return;
        }
        for at in 0..self.peers.len() {
            let limit = self.grants.limit(self.peers[at].id, &self.peers);
            let limit = if planted(Mutant::AnnouncesPastHolder) { own } else { limit };
            let peer = &mut self.peers[at];
            let index = own.min(peer.awaited_commit).min(limit);
            let intact = Votes::from_iter([local.me, peer.id]);
            if index > peer.announced.max(local.log.commit())
                && peer.is_replicating()
                && peer.data_loss == DataLoss::None
                && local.connected.contains(peer.id)
                && (local.voters.is_quorum(Tally { intact, recovering: Votes::default() })
                    || planted(Mutant::AnnouncesWithoutQuorum))
            {
                let receiver = (peer.id, peer.incarnation);
                if self.announced_to.replace(receiver) != Some(receiver)
                    && !planted(Mutant::ReadIndexIgnoresOthers)
                {
                    self.announced_to_others = self.announced;
                }
                (peer.announced, self.announced) = (index, self.announced.max(index));
                local.send(peer.id, Body::Durable { index });
            }
        }
    }

    fn follow_configuration(&mut self, now: Instant, local: &mut Local) {
        let epoch = local.voters.configuration().epoch;
        if std::mem::replace(&mut self.lease_epoch, epoch) != epoch
            && !planted(Mutant::LeaseOutlivesChange)
        {
            // The members that have promised need not be a quorum of the new configuration (L18).
            self.lease.end();
            self.grants.recall(local, |_| true);
        }
        if !local.peers().eq(self.peers.iter().map(|peer| peer.id)) {
            let known = |id| self.peer(id).cloned();
            let new = |id| Progress::new(now, id, local.log.last().index);
            self.peers = local.peers().map(|id| known(id).unwrap_or_else(|| new(id))).collect();
        }
    }

    /// Appends a `Payload::Name` entry for each recovering member that accepts entries, including this one (L10).
    fn append_recovery_entries(&mut self, now: Instant, local: &mut Local) {
        let (commit, timeout) = (local.log.commit(), local.config.silence);
        while let Some(peer) =
            self.peers.iter_mut().find(|peer| peer.needs_recovery_entry(commit, timeout))
        {
            peer.recovery_entry = Some((local.log.last().index.next(), Timer(now)));
            let recovery_entry = Payload::Name { member: peer.id, incarnation: peer.incarnation };
            self.append_for_all(local, recovery_entry);
        }
        match self.recovery_entry {
            _ if !local.is_recovering() => {}
            None => {
                let recovery_entry =
                    Payload::Name { member: local.me, incarnation: local.incarnation };
                self.recovery_entry = Some(self.append_for_all(local, recovery_entry));
            }
            Some(recovery_entry) if has_recovered(local, recovery_entry) => end_recovery(local),
            Some(_) => {}
        }
    }

    /// Appends an entry whose commit is sent to all members without delay.
    fn append_for_all(&mut self, local: &mut Local, payload: Payload) -> Index {
        let index = local.append(payload);
        self.peers.iter_mut().for_each(|peer| peer.awaited_commit = index);
        index
    }

    /// Answers the read index requests for which the leadership is confirmed. This leader must have committed in its
    /// term, and be confirmed after the request arrived. The requesting follower counts towards the quorum for its own
    /// request (L5). A lease confirms the leader without any answers.
    fn answer_pending_reads(&mut self, local: &mut Local) {
        if self.pending_reads.is_empty()
            || !(self.has_committed(local) || planted(Mutant::ReadIndexBeforeCommit))
        {
            return;
        }
        let mut pending_reads = std::mem::take(&mut self.pending_reads);
        pending_reads.retain(|&PendingRead { id, incarnation, number, data_loss, round }| {
            let index = self.read_index(local, (id, incarnation));
            let is_committed = index == local.log.commit();
            let mut tally = self.tally(local, true, |peer| peer.round >= round);
            tally.add(id, data_loss);
            let is_confirmed = self.is_quorum(local, tally)
                || self.holds_lease(local)
                || planted(Mutant::ReadIndexUnconfirmed);
            if is_confirmed {
                local.send(id, Body::ReadIndex { incarnation, number, index, is_committed });
                if let Some(peer) = self.peer_mut(id).filter(|_| !is_committed) {
                    peer.awaited_commit = peer.awaited_commit.max(index);
                }
            }
            self.wants_round |= !is_confirmed && round > self.round;
            !is_confirmed
        });
        self.pending_reads = pending_reads;
    }

    /// Picks just enough followers for a quorum, preferring a high `rank`. `with_own` counts this leader.
    fn smallest_quorum<R: Ord>(
        &self,
        local: &Local,
        with_own: bool,
        rank: impl Fn(&Progress) -> R,
    ) -> Votes {
        let mut chosen = Votes::default();
        while !self.is_quorum(local, self.tally(local, with_own, |peer| chosen.contains(peer.id))) {
            let is_left = |id| {
                local.connected.without(chosen).contains(id) && local.voters.all().contains(id)
            };
            let left = self.peers.iter().filter(|peer| is_left(peer.id));
            let Some(next) = left.max_by_key(|peer| (peer.data_loss == DataLoss::None, rank(peer)))
            else {
                break;
            };
            chosen.add(next.id);
        }
        chosen
    }

    fn run_transfer(&mut self, now: Instant, local: &mut Local) {
        if self.transfer.take_if(|transfer| transfer.until.0 <= now).is_some() {
            self.transfer_backoff_until = Timer(now + Millis(4 * local.config.silence.0));
        }
        let wants_to_go = local.fitness != Fitness::Fit || !local.voters.keeps(local.me);
        if wants_to_go && let Some(to) = self.successor(now, local) {
            self.begin_transfer(now, local, to);
        }
        let Some(Transfer { to, is_sent: false, until }) = self.transfer else { return };
        if let Some(expiry) = self.grants.last_expiry()
            && !planted(Mutant::TransferIgnoresGrants)
        {
            // The election must wait for the holders, and that time does not count toward the timeout (L25).
            self.grants.recall(local, |_| true);
            let until = Timer(until.0.max(expiry + local.config.silence));
            self.transfer = Some(Transfer { to, is_sent: false, until });
        } else if self.peer(to).is_some_and(|peer| peer.matched == local.log.last().index) {
            let until = Timer(until.0.min(now + local.config.silence));
            self.transfer = Some(Transfer { to, is_sent: true, until });
            // The election must not wait for the promises to run out, so give them up and then release them (L18).
            if !planted(Mutant::LeaseOutlivesTransfer) {
                self.lease.end();
            }
            self.lease.unbind_leader(local);
            for peer in &self.peers {
                if let Some(release) = self.lease.release(peer.incarnation)
                    && local.connected.contains(peer.id)
                {
                    local.send(peer.id, release);
                }
            }
            local.send(to, Body::Stand);
        }
    }

    /// Returns the highest value that a quorum has reached, but at least `least`. `own` is the leader's value, and `of`
    /// gives a follower's.
    fn quorum_value(
        &self,
        local: &Local,
        own: u64,
        least: u64,
        of: impl Fn(&Progress) -> u64,
    ) -> u64 {
        self.peers.iter().map(&of).chain([own]).fold(least, |best, value| {
            let is_agreed =
                || self.is_quorum(local, self.tally(local, own >= value, |peer| of(peer) >= value));
            if value > best && is_agreed() { value } else { best }
        })
    }

    fn tally(&self, local: &Local, with_own: bool, says_yes: impl Fn(&Progress) -> bool) -> Tally {
        let mut tally = Tally::default();
        self.peers
            .iter()
            .filter(|peer| says_yes(peer))
            .for_each(|peer| tally.add(peer.id, peer.data_loss));
        if with_own {
            tally.add(local.me, local.promise.data_loss);
        }
        tally
    }

    /// Whether this leader and one incarnation of a follower are a majority. Another incarnation may have lost data.
    pub(crate) fn is_quorum_with(&self, local: &Local, follower: (NodeId, u64)) -> bool {
        let tally = self.tally(local, true, |peer| (peer.id, peer.incarnation) == follower);
        self.is_quorum(local, tally)
    }

    fn is_quorum(&self, local: &Local, tally: Tally) -> bool {
        local.voters.is_quorum(tally)
            || (self.is_disaster_recovery
                && tally.intact.with(tally.recovering).includes(local.voters.all()))
    }
}

/// Whether a follower could lead, and would have the whole log soon.
fn can_lead(now: Instant, local: &Local, peer: &Progress) -> bool {
    let is_suitable = match peer.fitness {
        Fitness::Fit => true,
        // A leader that is not among the new voters is about to be removed, so it can't wait for a fit successor.
        Fitness::Reluctant => !local.voters.configuration().candidates().any(|id| id == local.me),
        Fitness::Void => false,
    };
    // A new change can make a leader a learner again while all voters are leaving. One of them must then take over.
    let is_eligible =
        local.voters.keeps(peer.id) || (local.voters.has(peer.id) && !local.voters.has(local.me));
    is_suitable
        && is_eligible
        && peer.data_loss == DataLoss::None
        && peer.is_replicating()
        && !peer.lacks_dropped(&local.log)
        && local.connected.contains(peer.id)
        && peer.silence.0.since() + Millis(2 * local.config.heartbeat.0) > now
        && local.log.size(peer.matched, local.log.commit()) <= local.config.window
}

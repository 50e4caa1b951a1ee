//! The leader role of Raft: it replicates its log, commits what a quorum has, and confirms its leadership for reads.
//!
//! The `on_*` methods note what the followers send. Nearly all sending happens in [`Leader::end_turn`], once in each
//! *turn*, which is one iteration of the event loop. `local` is the state that this member has in every role, such as
//! its log. `Votes` is a set of members, in which `with` is the union and `among` the intersection. A `Tally` is such a
//! set in which the recovering members are kept apart.
//!
//! A *peer* is the leader's record of one follower, a `Progress`. The follower has the log on disk up to `matched`. It
//! is *replicating* if it is being sent entries, which it is not while the leader searches for the point where their
//! logs match, or while it needs a snapshot. Its *window* is the number of bytes that it may have unacknowledged.
//!
//! - Before the leader answers reads, it checks in a *confirmation round* that a quorum still follows it. It raises a
//!   number that all its appends carry, and waits for acknowledgements that repeat the new number.
//! - Before a follower answers reads, it asks the leader for a *read index*, and applies the log that far.
//! - A *read lease* saves the confirmation rounds. The leader holds it while a quorum has *promised* to stay out of
//!   elections.
//! - A *grant* is a read lease that the leader gives to a follower, its *holder*, for the rest of its own lease. The
//!   holder answers reads without a read index, so an entry may only be committed once the holder has it. If the leader
//!   *recalls* a grant, nothing is committed until the holder has returned it, or it has expired.
//! - If the leader and one follower are a quorum, the leader *announces* to it how much of the log is on the leader's
//!   disk. That follower can then commit entries before the leader does.
//! - A member is *recovering* while it may have lost entries or votes, which is whenever its `data_loss` is not `None`.
//!   It does not count toward quorums. The leader appends a *recovery entry* (`Payload::Name`) that names the member.
//!   The recovery ends when that entry is committed and on the member's disk.
//! - An *incarnation* is one run of a member, and its number is higher after each restart.
//! - A *proposal* is data that is replicated as one unit. A large one is split over several entries, and those before
//!   the last one are called *pieces*.
//! - New entries may wait for a larger batch. They are sent only once they are *released*.
//! - A *configuration* is the list of members, and each change raises its *epoch*. A voter is *staying* unless it is
//!   being removed from the cluster.
//!
//! Numbers such as L16 refer to the rules in `docs/internals`.
//!
//! `planted(..)` is always false in the product; tests use it to switch on a deliberate bug. `Unhashed` wraps a value,
//! `.0`, that tests ignore when they compare states.

use std::{collections::VecDeque, sync::Arc};

use crate::{
    batching::{BATCH_SIZE_MAX, Batching, Indexes},
    entry::{DataLoss, Index, Payload, TermId},
    follower::{end_recovery, has_recovered},
    grants::Grants,
    lease::Lease,
    local::Local,
    message::{Ack, Append, Body, Fitness, Incarnation, Round, Unfit},
    progress::{Progress, RecoveryEntry},
    unhashed::Unhashed,
    voters::{Tally, Voters},
};
use base::{
    hint::rarely,
    members::{Configuration, Votes},
    probe::{Mutant, planted},
    record::NodeId,
    time::{Earliest, Instant, Millis},
};

/// To save messages, the leader does not send everything to all followers at once. A confirmation round first goes to
/// just enough followers for a quorum, and under load so do new entries. A new commit index first goes only to the
/// followers that wait for it. The other followers get what they have missed in a *broadcast*, after at most this
/// delay.
const BROADCAST_DELAY: Millis = Millis(5);
/// The maximum number of requests for a read index that wait for a confirmation round. Further requests are dropped,
/// and their followers repeat them.
const PENDING_READS_MAX: usize = 1024;
/// The value of the parameter `counts_leader` with which the leader counts itself toward a quorum.
const WITH_LEADER: bool = true;

/// The state of a leader. `Raft` creates it when this member wins an election, and drops it when the member steps down.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Leader {
    // Replication.
    /// What the leader knows about each other member, including the learners.
    pub(crate) peers: Vec<Progress>,
    /// Decides when new entries are written and sent.
    batching: Unhashed<Batching>,
    /// The index of the first entry of this leader's term.
    term_start: Index,

    // Recovery from a loss of data.
    /// Whether this leader is in the *recovery from a disaster* (L12). That begins if so many voters are recovering
    /// that no ordinary quorum is left, and all voters together elect the leader. While it lasts, all voters together
    /// count as a quorum, or the recovery entries could never be committed. It ends once an ordinary quorum has the
    /// first entry of this term. If a majority loses data after that, a new election of this kind is needed.
    is_disaster_recovery: bool,
    /// The index of this member's own recovery entry, if it was elected while it was recovering.
    recovery_entry: Option<Index>,

    // Announcements.
    /// The highest index that has been announced, or 0. A follower may have committed it, and answered clients.
    announced: Index,
    /// The follower that got the latest announcement.
    announced_to: Option<Incarnation>,
    /// No follower other than `announced_to` has got an announcement above this index.
    announced_to_others: Index,

    // Reads.
    /// The last confirmation round that has started, or 0 before the first.
    round: Round,
    /// The last confirmation round that a quorum has answered.
    confirmed: Round,
    /// Whether a read waits for a new round, which starts at the end of this turn.
    wants_round: bool,
    /// The followers' requests for a read index that are not answered yet.
    pending_reads: VecDeque<PendingRead>,
    /// This leader's own read lease.
    lease: Lease,
    /// The epoch of the configuration under which the promises for `lease` were counted.
    lease_epoch: u32,
    /// The read leases that followers hold.
    pub(crate) grants: Grants,

    // The leadership transfer, and the timers.
    /// The leadership transfer in progress.
    transfer: Option<Transfer>,
    /// The time of the next heartbeat. With a short lease there are extra heartbeats, which only renew the lease and
    /// may leave out some followers.
    heartbeat_at: Unhashed<Instant>,
    /// The time by which a heartbeat must go to all followers.
    heartbeat_for_all_by: Unhashed<Instant>,
    /// The time of the next broadcast, if some follower has missed something. See [`BROADCAST_DELAY`].
    broadcast_at: Option<Unhashed<Instant>>,
    /// The successor of the last transfer that has failed, and the time before which no other transfer starts.
    transfer_backoff: Unhashed<Option<(NodeId, Instant)>>,
}

/// A follower's request for a read index, which the leader has not answered yet.
#[derive(Clone, Copy, Debug, Hash)]
struct PendingRead {
    from: Incarnation,
    /// The follower's number for the request.
    number: u64,
    /// Whether the follower was recovering when it asked. If so, its request does not count toward a confirmation.
    data_loss: DataLoss,
    /// The first confirmation round that starts after the request arrived.
    round: Round,
}

/// A leadership transfer.
#[derive(Clone, Copy, Debug, Hash)]
struct Transfer {
    /// The successor.
    to: NodeId,
    /// When the leader abandons the transfer.
    deadline: Unhashed<Instant>,
    /// Whether the successor has been told to start its election.
    is_sent: bool,
}

/// Why a proposed change of the membership is not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The last change or the leader's first entry is not committed yet, or a leadership transfer is in progress.
    Busy,
    /// This member is not the leader.
    NotLeader,
    /// The configuration's epoch is not the next one, or it changes the voters without joint consensus.
    NotNext,
}

/// The start of the term, and the course of a turn.
impl Leader {
    /// Takes over the leadership, and appends the first entry of the new term.
    pub(crate) fn new(now: Instant, local: &mut Local, is_disaster_recovery: bool) -> Self {
        let last = local.log.last().index;
        let peers = local.peers().map(|id| Progress::new(now, id, last)).collect();

        // The first entry is usually a no-op. It names this leader and its incarnation, so that members can notice if a
        // loss of data has let two leaders use one term. But after a majority is lost, an operator can force a
        // configuration on the cluster. That one is in no log yet, so it becomes the first entry instead.
        let configuration = local.voters.configuration();
        let first_payload = if configuration == local.log.configuration_at(last) {
            Payload::Start(TermId::of(local.me, local.incarnation))
        } else {
            Payload::Configuration(Arc::clone(configuration))
        };
        let term_start = local.append(first_payload);

        Self {
            peers,
            batching: Unhashed::default(),
            term_start,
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
            heartbeat_at: Unhashed(now + Lease::heartbeat_interval(local)),
            heartbeat_for_all_by: Unhashed(now + local.config.heartbeat),
            broadcast_at: None,
            transfer_backoff: Unhashed(None),
        }
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<&Progress> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// Returns the record of a follower, provided that its last acknowledgement came from this incarnation.
    fn current_peer_mut(&mut self, from: Incarnation) -> Option<&mut Progress> {
        self.peer_mut(from.member).filter(|peer| peer.incarnation == from.number)
    }

    /// Whether this leader has committed an entry of its own term. Only then does its commit index cover all that
    /// earlier leaders have committed.
    pub(crate) fn has_committed_in_term(&self, local: &Local) -> bool {
        local.log.commit() >= self.term_start
    }

    /// Returns when [`Leader::end_turn`] must be called at the latest, or `Instant::FAR` if no timer is set.
    pub(crate) fn next_timer(&self) -> Instant {
        let mut due = Earliest::NONE;
        due.maybe(self.batching.0.next_timer());
        due.maybe(self.broadcast_at.map(|at| at.0));
        due.rare(self.grants.next_expiry());
        due.rare(self.transfer.map(|transfer| transfer.deadline.0));
        due.maybe((!self.peers.is_empty()).then_some(self.heartbeat_at.0));
        due.get().unwrap_or(Instant::FAR)
    }

    /// Acts on all that has happened in this turn, and queues the messages for the followers.
    pub(crate) fn end_turn(&mut self, now: Instant, local: &mut Local) {
        // Count the acknowledgements that have arrived, under the current membership.
        self.follow_configuration(now, local);
        self.advance(local);

        // Append nothing once a successor has been told to campaign. It would lack the entry, and lose the election.
        let is_successor_campaigning = self.transfer.is_some_and(|transfer| transfer.is_sent);
        if !is_successor_campaigning {
            self.append_recovery_entries(now, local);
        }
        self.answer_pending_reads(local);

        // Decide which followers get an append that they must answer at once, even if there are no new entries. An
        // ordinary heartbeat goes to all followers. An extra one, which only renews the lease, goes to the voters that
        // are asked for a promise. A new confirmation round goes to just enough followers for a quorum.
        let is_heartbeat = self.heartbeat_at.0 <= now;
        let mut is_heartbeat_for_all = false;
        let mut must_answer = Votes::default();
        if rarely(is_heartbeat) {
            is_heartbeat_for_all = self.schedule_heartbeat(now, local);
            must_answer = self.voters_to_renew(local, is_heartbeat_for_all);
        }
        if self.wants_round {
            must_answer = must_answer.with(self.start_round(local));
        }

        // Send the new entries, unless they wait for a larger batch.
        self.release_entries(now, local);
        self.send_appends(now, local, must_answer, is_heartbeat_for_all);
        self.announce_durable(local);
        self.run_transfer(now, local);

        // Answer the requests for grants, except during a transfer, because the successor's election must wait until
        // all grants have ended. A new holder must first have every entry that any member may have committed, and that
        // includes the announced ones.
        if local.has_follower_leases && !self.is_transferring() {
            let highest_commit = local.log.commit().max(self.announced);
            for peer in &mut self.peers {
                self.grants.answer_request(local, peer, &self.lease, highest_commit);
            }
        }
        if rarely(is_heartbeat) {
            self.renew_lease(local, is_heartbeat_for_all);
        }
    }

    /// Sets the time of the next heartbeat. Returns whether the heartbeat that is due now must go to all followers,
    /// because the next one would be too late for that.
    fn schedule_heartbeat(&mut self, now: Instant, local: &Local) -> bool {
        self.heartbeat_at = Unhashed(now + Lease::heartbeat_interval(local));
        let is_for_all = self.heartbeat_at.0 > self.heartbeat_for_all_by.0;
        if is_for_all {
            self.heartbeat_for_all_by = Unhashed(now + local.config.heartbeat);
        }
        is_for_all
    }
}

/// Replication and commit.
impl Leader {
    /// Handles a follower's acknowledgement. Fails if it names an entry or a round that was never sent.
    pub(crate) fn on_ack(
        &mut self,
        now: Instant,
        local: &mut Local,
        from: Incarnation,
        ack: Ack,
    ) -> Result<(), Unfit> {
        if ack.durable > local.log.last().index || ack.round > self.round {
            return Err(Unfit("an acknowledgement of what was never sent"));
        }
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.id == from.member) {
            // The lease may rest on this follower's promise. A follower that has lost its disk has forgotten that
            // promise, and will vote again once it has recovered. So whenever a follower restarts or reports a loss,
            // the leader ends the lease, and recalls the grants that depend on it (L18).
            if peer.shows_restart_or_loss(from.number, &ack) && !planted(Mutant::LostPromiseCounts)
            {
                self.lease.end();
                self.grants.recall_all(local);
            }
            peer.on_ack(now, &local.log, from.number, ack);
        }
        Ok(())
    }

    /// Notes that a follower is alive but busy. That keeps this leader from stepping down, but does not extend its
    /// lease.
    pub(crate) fn on_sign_of_life(&mut self, local: &Local, now: Instant, member: NodeId) {
        let Some(peer) = self.peer_mut(member) else { return };
        peer.silence.0.on_sign_of_life(now);
        // A slow holder would slow down all commits, so a follower that takes too long to acknowledge an entry gets no
        // grants for a while. Check that now, while the follower is busy. By the time of its next request for a grant,
        // it will have caught up, and the delay would go unnoticed.
        peer.grant_requests.check_pace(local, now, peer.matched);
        if planted(Mutant::BusyRenewsLease) {
            self.lease.extend(now + Millis(local.lease_duration.0 / 2));
        }
    }

    /// Advances the commit index and the confirmed round, as far as the acknowledgements allow.
    pub(crate) fn advance(&mut self, local: &mut Local) {
        // Find the highest index that a quorum has on disk. The leader's own copy also counts only once it is on disk.
        let own = if planted(Mutant::CountsOwnMemory) {
            local.log.last().index
        } else {
            local.log.durable()
        };
        let commit = local.log.commit();
        let mut stored = Index(self.quorum_value(local, own.0, commit.0, |peer| peer.matched.0));

        // An entry is only committed once the holders of grants have it too (L24). `commit_limit` returns the highest
        // index that the grants allow the given member to commit.
        self.grants.expire(local.now());
        if !self.grants.is_empty() && !planted(Mutant::CommitsPastHolder) {
            stored = stored.min(self.grants.commit_limit(local.me, &self.peers));
        }

        // Commit only if that index is in this term. An entry of an earlier term can still be replaced although a
        // quorum has it (figure 3.7 of Ongaro's thesis).
        if stored >= self.term_start || planted(Mutant::CommitsEarlierTerm) {
            local.log.commit_to(stored);
        }

        // Find the last round that a quorum has answered.
        let answered =
            self.quorum_value(local, self.round.0, self.confirmed.0, |peer| peer.acked_round.0);
        self.confirmed = Round(answered);

        // The recovery from a disaster is over when an ordinary quorum has the first entry of this term.
        if rarely(self.is_disaster_recovery) {
            let has_own_copy = own >= self.term_start;
            let tally = self.tally(local, has_own_copy, |peer| peer.matched >= self.term_start);
            self.is_disaster_recovery = !local.voters.is_quorum(tally);
        }
    }

    /// Releases the new entries for writing and sending, unless it pays to collect a larger batch first.
    fn release_entries(&mut self, now: Instant, local: &Local) {
        let log = &local.log;
        let indexes =
            Indexes { last: log.last().index, durable: log.durable(), commit: log.commit() };
        // Waiting is pointless without other voters or with a full batch, and it would delay a transfer.
        let may_wait = !local.is_sole_voter()
            && !self.is_transferring()
            && log.size(self.batching.0.released(), indexes.last) < BATCH_SIZE_MAX;
        self.batching.0.end_turn(now, indexes, may_wait);
    }

    /// If entries are waiting for the next batch, returns the index after which they begin. They don't yet call for a
    /// disk write.
    pub(crate) fn holds_entries_after(&self) -> Option<Index> {
        let batching = &self.batching.0;
        let has_waiting_entries = batching.next_timer().is_some();
        has_waiting_entries.then_some(batching.released())
    }

    /// Sends each follower an append, if it needs one now. The followers in `must_answer` get an *urgent* append, which
    /// is sent even without entries and must be answered at once. If `is_heartbeat_for_all`, all followers get one.
    ///
    /// Whatever is left for later sets `needs_broadcast`, which schedules a broadcast after `BROADCAST_DELAY`.
    fn send_appends(
        &mut self,
        now: Instant,
        local: &mut Local,
        must_answer: Votes,
        is_heartbeat_for_all: bool,
    ) {
        let is_broadcast = self.broadcast_at.is_some_and(|at| at.0 <= now);
        if is_broadcast {
            self.broadcast_at = None;
        }
        let released = self.batching.0.released();
        let fastest = self.fastest_quorum(now, local);
        let shared = self.shared(local);
        let commit = local.log.commit();
        // An unconfirmed round needs a broadcast later, in case the followers that were asked first don't answer.
        let is_round_open = self.confirmed < self.round;
        let mut needs_broadcast = is_round_open;

        for peer in &mut self.peers {
            // After a snapshot, the entries that a follower still lacks are *pinned*: they stay in memory beyond the
            // usual limit of `kept` bytes. Unpin those that it has acknowledged, and all of them once it lacks no more
            // than fits both into one window and into that usual limit.
            peer.move_pin(&local.log, local.config.window.min(local.config.kept));
            if !local.connected.contains(peer.id) {
                continue;
            }

            // `previous` is the entry that the append follows. Besides the cases that the caller names, the append is
            // urgent in two more. It may be a *probe*, an empty append that asks whether the follower has `previous`.
            // Or this broadcast extends an unconfirmed round to a follower that was not asked at first.
            let previous = peer.prepare_append(&local.log);
            let is_probe = peer.poll_probe();
            let joins_round = is_broadcast && is_round_open && peer.asked_round < self.round;
            let is_urgent =
                is_probe || is_heartbeat_for_all || joins_round || must_answer.contains(peer.id);

            // Under load, a follower that no commit waits for gets its entries only with the next broadcast. `can_wait`
            // is false if a client waits for them, or if the follower is far behind.
            let is_spare = fastest.is_some_and(|quorum| !quorum.contains(peer.id));
            if is_spare && !is_urgent && !is_broadcast && peer.can_wait(&local.log, released) {
                needs_broadcast = true;
                continue;
            }

            // `is_awaited` keeps entries from being delayed after a read or a WAIT command has depended on this
            // follower. It lasts until the next heartbeat for all. That heartbeat also widens the window of a follower
            // whose disk hangs, if its clients wait for entries. Such a follower acknowledges nothing, but can still
            // apply entries from memory.
            let mut window = local.send_window;
            if is_heartbeat_for_all {
                peer.is_awaited.0 = false;
                window = peer.window_at_heartbeat(&local.log, window);
            }
            // Take the entries to send. If they don't all fit into one append, the broadcast sends more.
            let entries = peer.take_entries(&local.log, released, window);
            if !entries.is_empty() && peer.is_append_full(&local.log, previous.index) {
                needs_broadcast = true;
            }

            // A new commit index alone is worth an append only in a broadcast, or if the follower waits for it.
            // `awaited_commit` is the index whose commit it waits for, for example that of a write which it has
            // forwarded.
            let lacks_commit = peer.is_replicating() && peer.known_commit() < commit;
            let is_commit_due =
                lacks_commit && (is_broadcast || peer.known_commit() < peer.awaited_commit);
            if is_urgent || !entries.is_empty() || is_commit_due {
                peer.commit_sent = commit;
                if is_urgent {
                    peer.asked_round = self.round;
                }
                let append =
                    Append { previous, entries, commit, shared, round: self.round, is_urgent };
                local.send(peer.id, Body::Append(append));
            } else if lacks_commit {
                needs_broadcast = true;
            }
        }

        if needs_broadcast {
            self.broadcast_at.get_or_insert(Unhashed(now + BROADCAST_DELAY));
        }
    }

    /// Returns the followers that the next commit needs: the holders of grants, and enough of the most advanced
    /// followers for a quorum. The others can get larger batches, and so sync less often.
    ///
    /// Returns `None` if no follower's entries should be delayed. They are delayed only *under load*, which means that
    /// entries have recently had to wait for a batch, and never during a transfer.
    fn fastest_quorum(&self, now: Instant, local: &Local) -> Option<Votes> {
        if !self.batching.0.is_busy(now) || self.is_transferring() {
            return None;
        }
        // If the leader's own disk lags behind the commits, the quorum must do without it.
        let own_disk_keeps_up = local.log.durable() >= local.log.commit();
        // Prefer the holders, which are needed anyway, then the followers with the most entries, and then those that
        // get their entries at once in any case because a client waits.
        let holders: Votes = self.grants.holders().collect();
        let rank =
            |peer: &Progress| (holders.contains(peer.id), peer.matched, peer.has_waiting_client());
        Some(self.smallest_quorum(local, own_disk_keeps_up, rank).with(holders))
    }

    /// Tells the followers that wait for a commit how much of the log is on this leader's disk. Such a follower can
    /// then commit without the round trip of its acknowledgement and the new commit index (L16).
    fn announce_durable(&mut self, local: &mut Local) {
        let log = &local.log;
        let commit = log.commit();
        let own = if planted(Mutant::AnnouncesMemory) { log.last().index } else { log.durable() };
        if own <= commit {
            return;
        }

        // A read index covers the announced entries, so reads at followers wait until those are committed. A piece is
        // only committed together with the rest of its proposal, so announcing one would hold up those reads for the
        // whole proposal.
        let has_uncommitted_pieces = log.last_piece() > commit;
        // The follower commits by counting copies, which Raft only allows for entries of the current term.
        let is_in_term = self.has_committed_in_term(local) || planted(Mutant::AnnouncesEarlierTerm);
        // As a precaution, nothing is announced while the membership changes or this leader is recovering.
        let is_settled = local.is_configuration_committed() && !local.is_recovering();
        if has_uncommitted_pieces || !is_in_term || !is_settled {
            return;
        }

        for at in 0..self.peers.len() {
            // Announce no more than the follower waits for, and no more than the holders of grants have.
            let limit = self.grants.commit_limit(self.peers[at].id, &self.peers);
            let limit = if planted(Mutant::AnnouncesPastHolder) { own } else { limit };
            let peer = &mut self.peers[at];
            let index = own.min(peer.awaited_commit).min(limit);
            // The index is only worth a message if it is neither committed nor already announced to this follower.
            let is_news = index > peer.announced.max(commit);
            if !is_news || !may_commit_by_itself(local, peer) {
                continue;
            }

            // Remember who got which index, because `read_index` depends on that. If the receiver changes, all earlier
            // announcements count as having gone to others.
            let receiver = Some(Incarnation { member: peer.id, number: peer.incarnation });
            if self.announced_to != receiver && !planted(Mutant::ReadIndexIgnoresOthers) {
                self.announced_to_others = self.announced;
            }
            self.announced_to = receiver;
            self.announced = self.announced.max(index);
            peer.announced = index;
            local.send(peer.id, Body::Durable { index });
        }
    }

    /// Returns the index up to which all members have the log on disk. Nobody will need to be sent those entries, so
    /// all members can drop them from memory.
    pub(crate) fn shared(&self, local: &Local) -> Index {
        self.peers.iter().map(|peer| peer.matched).fold(local.log.durable(), Index::min)
    }

    /// Returns the index after which entries are *pinned*, or `None` if none are. Applied entries that a follower lacks
    /// stay in memory only up to a size limit, and a separate, higher limit applies to pinned ones.
    pub(crate) fn pinned(&self, local: &Local) -> Option<Index> {
        // A follower that gets a snapshot will need the entries after it.
        let after_snapshots = self.peers.iter().filter_map(|peer| peer.pinned);

        // One large proposal can exceed the usual limit. A healthy follower may lack its pieces merely because it is a
        // little slower than the quorum, and should not need a snapshot for that. Pinning only helps if the follower is
        // being sent entries, and if all that it lacks are still in memory, which means after `base`.
        let lacks_pieces = |peer: &&Progress| {
            peer.matched < local.log.last_piece()
                && peer.matched >= local.log.base().index
                && peer.is_replicating()
                && local.connected.contains(peer.id)
        };
        let before_pieces = self.peers.iter().filter(lacks_pieces).map(|peer| peer.matched);
        after_snapshots.chain(before_pieces).min()
    }
}

/// Reads and leases.
impl Leader {
    /// Asks for a new confirmation round, and returns the number that it will have.
    pub(crate) const fn want_round(&mut self) -> Round {
        self.wants_round = true;
        Round(self.round.0 + 1)
    }

    /// Returns the last confirmation round that is complete. The reads that waited for it may be answered.
    pub(crate) const fn confirmed(&self) -> Round {
        self.confirmed
    }

    /// Starts the next confirmation round, and returns the followers that must be asked to answer it.
    fn start_round(&mut self, local: &mut Local) -> Votes {
        self.wants_round = false;
        self.round.0 += 1;
        if self.holds_lease(local) {
            self.confirmed = self.round;
            return Votes::default();
        }
        // Ask the followers that have answered most recently.
        let asked = self.smallest_quorum(local, WITH_LEADER, |peer| peer.acked_round);
        // A leader that is a quorum by itself has confirmed the round already.
        self.advance(local);
        asked
    }

    /// Queues a follower's request for a read index, which is answered at the end of a turn.
    pub(crate) fn on_read_request(&mut self, from: Incarnation, number: u64, data_loss: DataLoss) {
        let Some(peer) = self.peer_mut(from.member) else { return };
        peer.is_awaited.0 = true;
        if self.pending_reads.len() < PENDING_READS_MAX {
            let round = Round(self.round.0 + 1);
            self.pending_reads.push_back(PendingRead { from, number, data_loss, round });
        }
    }

    /// Answers the requests for a read index that can be answered, and keeps the others.
    fn answer_pending_reads(&mut self, local: &mut Local) {
        // Until the leader has committed in its term, its commit index may miss writes of earlier leaders.
        let knows_commit =
            self.has_committed_in_term(local) || planted(Mutant::ReadIndexBeforeCommit);
        if !knows_commit {
            return;
        }
        // Take each request from the front once, and put it back at the end if it must wait.
        for _ in 0..self.pending_reads.len() {
            let Some(read) = self.pending_reads.pop_front() else { break };
            if self.is_confirmed_for(local, read) {
                self.answer_read(local, read);
            } else {
                // Start the round that this request needs, unless it has started already.
                self.wants_round |= read.round > self.round;
                self.pending_reads.push_back(read);
            }
        }
    }

    /// Whether this member is known to have still led after `read` was requested, by a quorum or by its lease (L5).
    fn is_confirmed_for(&self, local: &Local, read: PendingRead) -> bool {
        let mut tally = self.tally(local, WITH_LEADER, |peer| peer.acked_round >= read.round);
        // The request itself shows that its sender follows this leader. Among three voters, that is already a quorum.
        tally.add(read.from.member, read.data_loss);
        self.is_quorum(local, tally)
            || self.holds_lease(local)
            || planted(Mutant::ReadIndexUnconfirmed)
    }

    /// Sends the read index for a confirmed request. If that index is committed, the answer says so, and the follower
    /// may then commit up to it.
    fn answer_read(&mut self, local: &mut Local, read: PendingRead) {
        let PendingRead { from, number, .. } = read;
        let index = self.read_index(local, from);
        let is_committed = index == local.log.commit();
        let answer = Body::ReadIndex { incarnation: from.number, number, index, is_committed };
        local.send(from.member, answer);

        // If the index is only announced, the follower now waits for its commit, and must learn of that without delay.
        if !is_committed && let Some(peer) = self.peer_mut(from.member) {
            peer.awaited_commit = peer.awaited_commit.max(index);
        }
    }

    /// Returns the index that a read at `reader` must wait for.
    ///
    /// A follower may have committed announced entries, and answered its clients. So the result is the highest
    /// announced index, if that is above the commit index. But a reader knows what it has committed itself, and waits
    /// for that too. If it got the latest announcement, only those to other followers or incarnations count (L16).
    pub(crate) fn read_index(&self, local: &Local, reader: Incarnation) -> Index {
        let commit = local.log.commit();
        let got_latest = self.announced_to == Some(reader)
            || (planted(Mutant::ReadIndexIgnoresRestart)
                && self.announced_to.is_some_and(|to| to.member == reader.member));
        let announced = if got_latest { self.announced_to_others } else { self.announced };
        if planted(Mutant::ReadIndexBelowAnnounced) { commit } else { commit.max(announced) }
    }

    pub(crate) fn holds_lease(&self, local: &Local) -> bool {
        self.lease.is_held(local)
    }

    /// Returns the voters that this heartbeat asks for new promises.
    fn voters_to_renew(&self, local: &Local, is_heartbeat_for_all: bool) -> Votes {
        // A `lease_duration` of 0 turns the lease off. The leader also asks for no promises in three cases. Before it
        // has committed in its term, it can't answer reads anyway. During the recovery from a disaster, its quorum
        // includes members that have lost data. And during a transfer, new promises would block the successor's
        // election.
        let can_use_lease = self.has_committed_in_term(local)
            && !self.is_disaster_recovery
            && !self.is_transferring();
        if local.lease_duration.0 == 0 || !can_use_lease {
            return Votes::default();
        }

        // An extra heartbeat, which only renews the lease, skips the followers with too many unanswered requests. A
        // heartbeat for all followers includes them, because those requests may have been lost.
        self.peers
            .iter()
            .filter(|peer| is_heartbeat_for_all || peer.renewals.has_room(peer.promised_until.0))
            .map(|peer| peer.id)
            .filter(|id| local.connected.contains(*id) && local.voters.has(*id))
            .collect()
    }

    /// Sends the requests for new promises.
    fn renew_lease(&mut self, local: &mut Local, is_heartbeat_for_all: bool) {
        let voters = self.voters_to_renew(local, is_heartbeat_for_all);
        for peer in self.peers.iter_mut().filter(|peer| voters.contains(peer.id)) {
            // `renewals` remembers the latest requests to this follower, so that the unanswered ones can be counted.
            let request = self.lease.request(local, &mut peer.renewals);
            local.send(peer.id, request);
        }
    }

    /// Handles a follower's promise, and extends the lease as far as a quorum has promised (L15). `until` is the time
    /// on the leader's clock up to which the leader may rely on the promise. The leader chose it in its request.
    pub(crate) fn on_promised(&mut self, local: &Local, from: Incarnation, mut until: Instant) {
        // A promise repeats the `until` of its request. One that reaches beyond all requests is not meant for this
        // leader.
        if !self.lease.was_requested(until) {
            return;
        }
        if planted(Mutant::LeaseFromAnswer) {
            until = local.now() + Millis(local.lease_duration.0 / 2);
        }
        if let Some(peer) = self.current_peer_mut(from) {
            peer.promised_until.0 = peer.promised_until.0.max(until);
            // Note whether the promise had run out on arrival. If so, this follower gets fewer requests.
            peer.renewals.on_promised(local, until);
        }

        // The leader itself counts as having promised, because it can't vote without stepping down first. If no quorum
        // has promised, the result is the floor of 0, which extends nothing.
        let promised_micros = |peer: &Progress| peer.promised_until.0.as_micros();
        let agreed = self.quorum_value(local, until.as_micros(), 0, promised_micros);
        self.lease.extend(Instant::from_micros(agreed));
    }

    /// Notes a follower's request for a grant, which it sent at `asked` on its own clock. A grant lasts for the rest of
    /// the leader's lease, and an old reading of the clock would make that rest seem too long. So the answer waits for
    /// the end of the turn, when the clock has been read again.
    pub(crate) fn on_grant_request(&mut self, from: Incarnation, asked: Instant) {
        if let Some(peer) = self.current_peer_mut(from) {
            peer.grant_requests.pending = Some(asked);
        }
    }
}

/// Changes of the membership, and recovering members.
impl Leader {
    /// Appends a new configuration, which is the list of members, and returns the index of its entry.
    pub(crate) fn propose_configuration(
        &mut self,
        local: &mut Local,
        configuration: &Configuration,
    ) -> Result<Index, Refused> {
        let next = Voters::of(Arc::new(configuration.clone()));
        let is_next_epoch = configuration.epoch == local.voters.configuration().epoch + 1;
        // The change is safe if every new quorum shares a member with every old quorum.
        let is_safe = local.voters.may_precede(&next) || planted(Mutant::SkipsJointConsensus);
        if !is_next_epoch || !is_safe {
            return Err(Refused::NotNext);
        }

        // Raft allows one change at a time. A change that an earlier leader has begun is only known to be settled once
        // this leader has committed an entry of its own term.
        let is_settled = self.has_committed_in_term(local) && local.is_configuration_committed();
        if !is_settled || self.is_transferring() {
            return Err(Refused::Busy);
        }
        Ok(self.append_for_all(local, Payload::Configuration(Arc::clone(next.configuration()))))
    }

    /// Adapts the lease and the list of followers to the current configuration, if that has changed.
    fn follow_configuration(&mut self, now: Instant, local: &mut Local) {
        // The members that have promised may not be a quorum of the new configuration. So the lease ends, and the
        // grants that depend on it are recalled (L18).
        let epoch = local.voters.configuration().epoch;
        let has_changed = self.lease_epoch != epoch;
        self.lease_epoch = epoch;
        if rarely(has_changed && !planted(Mutant::LeaseOutlivesChange)) {
            self.lease.end();
            self.grants.recall_all(local);
        }

        // Keep the records of the members that stay, and create records for new members.
        let has_same_peers = local.peers().eq(self.peers.iter().map(|peer| peer.id));
        if rarely(!has_same_peers) {
            let progress_of = |id| match self.peer(id) {
                Some(known) => known.clone(),
                None => Progress::new(now, id, local.log.last().index),
            };
            self.peers = local.peers().map(progress_of).collect();
        }
    }

    /// Appends a recovery entry for each member that needs one (L10). That includes this leader, whose own recovery
    /// also ends here.
    fn append_recovery_entries(&mut self, now: Instant, local: &mut Local) {
        let commit = local.log.commit();
        let timeout = local.config.election_timeout;
        // A recovering follower needs an entry once it is replicating. It needs another one if it has the first, that
        // is committed, and it still reports a loss `timeout` after the first was appended.
        while let Some(peer) =
            self.peers.iter_mut().find(|peer| peer.needs_recovery_entry(commit, timeout))
        {
            std::hint::cold_path();
            let index = local.log.last().index.next();
            peer.recovery_entry = Some(RecoveryEntry { index, appended_at: Unhashed(now) });
            let payload = Payload::Name { member: peer.id, incarnation: peer.incarnation };
            self.append_for_all(local, payload);
        }

        if !local.is_recovering() {
            return;
        }
        std::hint::cold_path();
        match self.recovery_entry {
            None => {
                let payload = Payload::Name { member: local.me, incarnation: local.incarnation };
                self.recovery_entry = Some(self.append_for_all(local, payload));
            }
            // The entry is committed and on this member's disk, so the member counts toward quorums again.
            Some(index) if has_recovered(local, index) => end_recovery(local),
            Some(_) => {}
        }
    }

    /// Appends an entry. When that entry is committed, all followers are told so without delay.
    fn append_for_all(&mut self, local: &mut Local, payload: Payload) -> Index {
        let index = local.append(payload);
        for peer in &mut self.peers {
            peer.awaited_commit = index;
        }
        index
    }
}

/// Leadership transfer.
impl Leader {
    pub(crate) const fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// Whether a transfer has begun, and the successor has yet to be told to campaign.
    pub(crate) fn awaits_successor(&self) -> bool {
        self.transfer.is_some_and(|transfer| !transfer.is_sent)
    }

    /// Returns the best voter to take over the leadership, if any can.
    pub(crate) fn successor(&self, now: Instant, local: &Local) -> Option<NodeId> {
        // The criteria, the most important first: the voter stays in the cluster, it is fit to lead, it has a high
        // priority, and it has much of the log.
        let rank = |peer: &&Progress| {
            let is_fit = peer.fitness == Fitness::Fit;
            (local.voters.is_staying(peer.id), is_fit, local.priority(peer.id), peer.matched)
        };
        // `max_by_key` picks the last of equals, so reversing the list makes the lowest id win a tie.
        let able = self.peers.iter().rev().filter(|peer| can_lead(now, local, peer));
        able.max_by_key(rank).map(|peer| peer.id)
    }

    /// Starts a transfer to the voter `to`, unless one is in progress. Returns false if that voter can't lead, or if a
    /// transfer has failed recently.
    pub(crate) fn begin_transfer(&mut self, now: Instant, local: &Local, to: NodeId) -> bool {
        // A broken link to the last successor explains that failure, so another member need not wait.
        let must_wait = |(failed, until)| now < until && local.connected.contains(failed);
        let is_possible = !self.transfer_backoff.0.is_some_and(must_wait)
            && self.peer(to).is_some_and(|peer| can_lead(now, local, peer));
        if is_possible && self.transfer.is_none() {
            let deadline = Unhashed(now + local.config.election_timeout);
            self.transfer = Some(Transfer { to, deadline, is_sent: false });
        }
        is_possible
    }

    /// Starts, continues or abandons a transfer, as needed.
    fn run_transfer(&mut self, now: Instant, local: &mut Local) {
        // Abandon a transfer that takes too long. No new writes start during a transfer, so pause for four election
        // timeouts before the next attempt.
        let timeout = local.config.election_timeout;
        if let Some(failed) = self.transfer.take_if(|transfer| transfer.deadline.0 <= now) {
            self.transfer_backoff = Unhashed(Some((failed.to, now + Millis(4 * timeout.0))));
        }

        // A leader starts a transfer by itself if it is unfit to lead, for example because it is shutting down, or if
        // it is leaving the cluster.
        let wants_to_go = local.fitness != Fitness::Fit || !local.voters.is_staying(local.me);
        if rarely(wants_to_go)
            && let Some(to) = self.successor(now, local)
        {
            self.begin_transfer(now, local, to);
        }

        let Some(Transfer { to, is_sent: false, deadline }) = self.transfer else { return };
        std::hint::cold_path();
        // `last_expiry` is `None` if no follower holds a grant.
        if let Some(expiry) = self.grants.last_expiry()
            && !planted(Mutant::TransferIgnoresGrants)
        {
            // A new leader would not know of the grants, and would commit without their holders. So the election must
            // wait until each grant is returned or has expired (L25). Extend the deadline by that wait.
            self.grants.recall_all(local);
            let deadline = Unhashed(deadline.0.max(expiry + timeout));
            self.transfer = Some(Transfer { to, is_sent: false, deadline });
        } else if self.peer(to).is_some_and(|peer| peer.matched == local.log.last().index) {
            // The successor has the whole log, so tell it to campaign, which is what `Body::Stand` does. It gets at
            // most one election timeout to win.
            let deadline = Unhashed(deadline.0.min(now + timeout));
            self.transfer = Some(Transfer { to, is_sent: true, deadline });
            self.release_promises(local);
            local.send(to, Body::Stand);
        }
    }

    /// Gives up the lease, and then frees all members from their promises, so that they can vote at once (L18).
    fn release_promises(&mut self, local: &mut Local) {
        if !planted(Mutant::LeaseOutlivesTransfer) {
            self.lease.end();
        }
        // A leader that gives a grant also promises to stay out of elections itself. End that promise, so that it can
        // vote for its successor.
        self.lease.unbind_leader(local);
        for peer in &self.peers {
            // `release` returns the message that frees a follower, or `None` if no promise was ever requested.
            if let Some(release) = self.lease.release(peer.incarnation)
                && local.connected.contains(peer.id)
            {
                local.send(peer.id, release);
            }
        }
    }
}

/// Counting quorums.
impl Leader {
    /// Whether a quorum has been heard from within the election timeout. If not, the leader steps down (check-quorum).
    pub(crate) fn hears_quorum(&self, now: Instant, local: &Local) -> bool {
        let is_alive = |peer: &Progress| peer.silent_since() + local.config.election_timeout > now;
        self.is_quorum(local, self.tally(local, WITH_LEADER, is_alive))
    }

    /// Whether this leader and the members that it is connected to are a quorum.
    pub(crate) fn reaches_quorum(&self, local: &Local) -> bool {
        let is_connected = |peer: &Progress| local.connected.contains(peer.id);
        self.is_alone(local) || self.is_quorum(local, self.tally(local, WITH_LEADER, is_connected))
    }

    /// Whether this leader is the only member, and so a quorum by itself.
    pub(crate) fn is_alone(&self, local: &Local) -> bool {
        self.peers.is_empty() && !local.is_recovering()
    }

    /// Whether this leader and one follower are a quorum. The follower counts only in the incarnation that the leader
    /// knows, because another one may have lost data.
    pub(crate) fn is_quorum_with(&self, local: &Local, follower: Incarnation) -> bool {
        let is_follower =
            |peer: &Progress| peer.id == follower.member && peer.incarnation == follower.number;
        self.is_quorum(local, self.tally(local, WITH_LEADER, is_follower))
    }

    /// Picks just enough connected voters for a quorum, or all of them if they are too few. It prefers those that are
    /// not recovering, and then those with a high `rank`. `counts_leader` says whether this leader is part of the
    /// quorum.
    fn smallest_quorum<R: Ord>(
        &self,
        local: &Local,
        counts_leader: bool,
        rank: impl Fn(&Progress) -> R,
    ) -> Votes {
        let mut chosen = Votes::default();
        loop {
            let tally = self.tally(local, counts_leader, |peer| chosen.contains(peer.id));
            if self.is_quorum(local, tally) {
                return chosen;
            }
            let available = local.connected.among(local.voters.all()).without(chosen);
            let best = self
                .peers
                .iter()
                .filter(|peer| available.contains(peer.id))
                .max_by_key(|peer| (peer.data_loss == DataLoss::None, rank(peer)));
            let Some(best) = best else { return chosen };
            chosen.add(best.id);
        }
    }

    /// Returns the highest value that a quorum has reached, or `floor` if that is higher. The values may be indexes,
    /// rounds or times. `own` is the leader's value, and `value_of` returns a follower's.
    fn quorum_value(
        &self,
        local: &Local,
        own: u64,
        floor: u64,
        value_of: impl Fn(&Progress) -> u64,
    ) -> u64 {
        let quorum_has_reached = |value: u64| {
            let tally = self.tally(local, own >= value, |peer| value_of(peer) >= value);
            self.is_quorum(local, tally)
        };
        // A quorum is not always a simple majority, so the median would be wrong. Try each member's value instead.
        let values = self.peers.iter().map(&value_of).chain([own]);
        values.fold(floor, |best, value| {
            let is_better = value > best && quorum_has_reached(value);
            if is_better { value } else { best }
        })
    }

    /// Collects the followers for which `agrees` is true, and also this leader if `counts_leader`.
    fn tally(
        &self,
        local: &Local,
        counts_leader: bool,
        agrees: impl Fn(&Progress) -> bool,
    ) -> Tally {
        let mut tally = Tally::default();
        for peer in &self.peers {
            if agrees(peer) {
                tally.add(peer.id, peer.data_loss);
            }
        }
        if counts_leader {
            tally.add(local.me, local.data_loss());
        }
        tally
    }

    /// Whether the members in `tally` are a quorum. During the recovery from a disaster, all voters together are one
    /// too, even if they are recovering.
    fn is_quorum(&self, local: &Local, tally: Tally) -> bool {
        let has_all_voters = || tally.intact.with(tally.recovering).includes(local.voters.all());
        local.voters.is_quorum(tally) || (self.is_disaster_recovery && has_all_voters())
    }
}

/// Whether a follower may get announcements. It must be connected, replicating and not recovering. It must also be a
/// quorum together with the leader, so that an entry on both their disks is committed.
fn may_commit_by_itself(local: &Local, peer: &Progress) -> bool {
    let is_ready = peer.is_replicating()
        && peer.data_loss == DataLoss::None
        && local.connected.contains(peer.id);
    let both =
        Tally { intact: Votes::from_iter([local.me, peer.id]), recovering: Votes::default() };
    is_ready && (local.voters.is_quorum(both) || planted(Mutant::AnnouncesWithoutQuorum))
}

/// Whether a follower could take over the leadership, and would have the whole log soon.
fn can_lead(now: Instant, local: &Local, peer: &Progress) -> bool {
    let is_suitable = match peer.fitness {
        Fitness::Fit => true,
        // This follower should not lead, for example because its disk is full. It is only chosen if the leader is about
        // to be removed, and so can't wait for a better successor. `candidates` returns the voters, or during joint
        // consensus only the new voters.
        Fitness::Reluctant => !local.voters.configuration().candidates().any(|id| id == local.me),
        // This follower has no data until it gets a snapshot.
        Fitness::Void => false,
    };

    // The successor should stay in the cluster. But a change of the membership can turn the leader into a learner while
    // all voters are leaving, and then one of those must take over.
    let is_eligible = local.voters.is_staying(peer.id)
        || (local.voters.has(peer.id) && !local.voters.has(local.me));

    let has_answered_lately = peer.silent_since() + Millis(2 * local.config.heartbeat.0) > now;
    let is_reachable = local.connected.contains(peer.id) && has_answered_lately;
    // The entries that the follower lacks must still be in memory, and the committed ones must fit into one window.
    let has_caught_up = peer.is_replicating()
        && !peer.lacks_dropped_entries(&local.log)
        && local.log.size(peer.matched, local.log.commit()) <= local.config.window;

    is_suitable && is_eligible && peer.data_loss == DataLoss::None && is_reachable && has_caught_up
}

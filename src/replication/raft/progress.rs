//! What a leader knows about one follower, and which entries it sends to that follower next.

use crate::{
    batching::BATCH_SIZE_MAX,
    entry::{DataLoss, Entry, Index, Position},
    grant_requests::GrantRequests,
    lease::Renewals,
    log::Log,
    message::{Ack, Fitness, Round},
    timer::Timer,
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    silence::Silence,
    time::{Instant, Millis},
};

/// A follower that needs entries, and stores none for this many heartbeats, is sent them beyond its window.
const STUCK_HEARTBEATS: u8 = 5;
/// The leader's clients wait while it encodes an append. So one has about this many bytes of committed entries at
/// most, plus [`BURST_FACTOR`] times the size of the uncommitted ones, which lets a follower catch up under any load.
const BURST_SIZE: u64 = 512 * 1024;
const BURST_FACTOR: u64 = 4;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Progress {
    pub(crate) id: NodeId,
    /// The follower's newest incarnation that has answered; 0 before the first answer.
    pub(crate) incarnation: u64,
    pub(crate) data_loss: DataLoss,
    pub(crate) fitness: Fitness,
    /// The index up to which the follower is known to have the leader's log on disk.
    pub(crate) matched: Index,
    /// The last confirmation round that the follower has answered.
    pub(crate) round: Round,
    pub(crate) silence: Timer<Silence>,
    /// The time up to which the leader may rely on the follower's promise.
    pub(crate) promised: Timer,
    pub(crate) renewals: Renewals,
    pub(crate) grant_requests: GrantRequests,
    /// The last round in which the follower was asked to answer at once.
    pub(crate) asked: Round,
    /// The commit index that was last sent to the follower.
    pub(crate) commit_sent: Index,
    /// The follower waits for the commit of this index, and is told without delay what brings that closer.
    pub(crate) awaited_commit: Index,
    /// Whether a read or a WAIT has depended on the follower's log since the last heartbeat.
    pub(crate) is_awaited: Timer<bool>,
    /// The follower needs the entries up to this index to answer its clients, whether or not its disk stores them.
    pub(crate) needed: Index,
    /// `matched` at the last heartbeat, and for how many heartbeats it has stayed there although entries were needed.
    stuck: Timer<(Index, u8)>,
    /// The index of the last [`crate::Body::Durable`] message to the follower.
    pub(crate) announced: Index,
    /// The index of the `Payload::Name` entry for the follower's incarnation, and when it was appended. Reset to `None`
    /// if a snapshot may hide that entry from the follower.
    pub(crate) recovery_entry: Option<(Index, Timer)>,
    /// Set while the follower catches up after a snapshot: it needs the entries after this index.
    pub(crate) pinned: Option<Index>,
    next: Index,
    flow: Flow,
    /// Dropped entries from `next` on, which the application has read from its disk.
    from_disk: Vec<Entry>,
    /// `from_disk` is sent once the follower has this index, so that at most two such batches are in flight.
    from_disk_after: Index,
    /// Set while entries are unacknowledged that were dropped from memory, so that their size is not known: the last
    /// entry that had been sent then, and the cumulative size up to it. Only half a window follows until it is stored.
    unmeasured: Option<(Index, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Flow {
    /// The leader does not know where the logs match, and sends one append at a time to find out.
    Probing { is_sent: bool },
    /// Entries are sent ahead of the acknowledgements.
    Replicating,
    /// The follower needs a snapshot. The index is that of the snapshot being sent, once the application has started to
    /// send one.
    Snapshot(Option<Index>),
}

impl Progress {
    pub(crate) fn new(now: Instant, id: NodeId, last: Index) -> Self {
        Self {
            id,
            incarnation: 0,
            data_loss: DataLoss::None,
            fitness: Fitness::Fit,
            matched: Index(0),
            round: Round(0),
            silence: Timer(Silence::new(now)),
            promised: Timer::default(),
            renewals: Renewals::default(),
            grant_requests: GrantRequests::default(),
            asked: Round(0),
            commit_sent: Index(0),
            awaited_commit: last.next(),
            announced: Index(0),
            is_awaited: Timer(false),
            needed: Index(0),
            stuck: Timer::default(),
            recovery_entry: None,
            pinned: None,
            next: last.next(),
            flow: Flow::Probing { is_sent: false },
            from_disk: Vec::new(),
            from_disk_after: Index(0),
            unmeasured: None,
        }
    }

    pub(crate) fn is_replicating(&self) -> bool {
        self.flow == Flow::Replicating
    }

    /// Returns the index up to which the follower has been told of the commit, or has found it out itself (L16).
    pub(crate) fn known_commit(&self) -> Index {
        self.commit_sent.max(self.announced.min(self.matched))
    }

    /// Whether a client waits for the follower to get entries.
    pub(crate) fn has_waiting_client(&self) -> bool {
        self.is_awaited.0 || self.known_commit() < self.awaited_commit
    }

    /// Whether the follower has some unsent entries up to `last`, which can wait for more if no quorum needs them.
    pub(crate) fn can_wait(&self, log: &Log, last: Index) -> bool {
        self.is_replicating()
            && self.next <= last
            && !self.has_waiting_client()
            && !self.lacks_dropped(log)
            && log.size(self.next.previous(), last) < BATCH_SIZE_MAX
    }

    pub(crate) fn needs_snapshot(&self) -> bool {
        self.flow == Flow::Snapshot(None)
    }

    /// Whether the follower has yet to be sent entries that are no longer in memory.
    pub(crate) fn lacks_dropped(&self, log: &Log) -> bool {
        self.next <= log.base().index
    }

    /// Returns the index of the first dropped entry that must now be read from the disk for this follower, if any.
    pub(crate) fn wanted_from_disk(&self, log: &Log) -> Option<Index> {
        (self.lacks_dropped(log) && self.is_replicating() && self.from_disk.is_empty())
            .then_some(self.next)
    }

    /// Takes the entries that the application has read from [`Progress::wanted_from_disk`] on. An empty list means that
    /// the disk does not have them, so the follower needs a snapshot.
    pub(crate) fn on_read(&mut self, entries: Vec<Entry>) {
        if entries.is_empty() {
            self.flow = Flow::Snapshot(None);
        }
        self.from_disk = entries;
    }

    /// Whether a `Payload::Name` entry must be appended to end this follower's recovery (L10). A running member that
    /// has another data loss forgets the `Name` entry that it has seen. So it gets another one if it is still
    /// recovering after that entry is committed and `timeout` has passed.
    pub(crate) fn needs_recovery_entry(&self, commit: Index, timeout: Millis) -> bool {
        let is_spent = |(index, at): (Index, Timer)| {
            index <= commit.min(self.matched) && at.0 + timeout <= self.silence.0.since()
        };
        self.data_loss != DataLoss::None
            && self.is_replicating()
            && self.recovery_entry.is_none_or(is_spent)
    }

    /// Returns the index of the snapshot that the follower is being sent.
    pub(crate) const fn snapshot(&self) -> Option<Index> {
        if let Flow::Snapshot(index) = self.flow { index } else { None }
    }

    /// Records that a snapshot at `index` is being sent. The entries after an earlier snapshot stay pinned, because the
    /// follower may be saving that one, and then declines the new one.
    pub(crate) fn on_snapshot_begun(&mut self, index: Index) {
        (self.flow, self.recovery_entry) = (Flow::Snapshot(Some(index)), None);
        self.from_disk = Vec::new();
        self.pinned.get_or_insert(index);
    }

    /// Unpins the entries that the follower has. Unpins all entries once it lacks at most `near` bytes, or once the
    /// first entry that it needs has been dropped.
    pub(crate) fn move_pin(&mut self, log: &Log, near: u64) {
        let Some(pinned) = self.pinned else { return };
        let has_caught_up = self.is_replicating() && log.size(self.matched, log.commit()) <= near;
        let mut needed = [pinned.max(self.matched)].into_iter().chain(self.snapshot());
        self.pinned = needed.find(|index| *index >= log.base().index).filter(|_| !has_caught_up);
    }

    /// Goes back to probing, because what was sent may be lost.
    pub(crate) fn probe(&mut self) {
        self.flow = Flow::Probing { is_sent: false };
        (self.commit_sent, self.announced) = (Index(0), Index(0));
        (self.from_disk, self.from_disk_after, self.unmeasured) = (Vec::new(), Index(0), None);
    }

    /// Whether this acknowledgement is the first to show that the follower has restarted or lost data.
    pub(crate) fn shows_loss(&self, incarnation: u64, ack: &Ack) -> bool {
        let has_lost = ack.data_loss != DataLoss::None && self.data_loss == DataLoss::None;
        self.incarnation != 0 && (incarnation > self.incarnation || has_lost)
    }

    pub(crate) fn on_ack(&mut self, now: Instant, log: &Log, incarnation: u64, ack: Ack) {
        if incarnation < self.incarnation && !planted(Mutant::OldAcksCount) {
            return;
        }
        if self.shows_loss(incarnation, &ack) {
            // The follower may have lost what it acknowledged before (L10).
            (self.matched, self.round, self.recovery_entry) = (Index(0), Round(0), None);
            self.grant_requests.pending = None;
            self.probe();
        }
        self.incarnation = self.incarnation.max(incarnation);
        (self.data_loss, self.fitness) = (ack.data_loss, ack.fitness);
        self.silence.0.on_sign_of_life(now);
        self.round = self.round.max(ack.round);
        self.matched = self.matched.max(ack.durable);
        match (self.flow, ack.rejected) {
            (Flow::Snapshot(index), _) => {
                if ack.fitness != Fitness::Void
                    && self.matched >= index.unwrap_or_else(|| log.base().index)
                {
                    (self.flow, self.next) = (Flow::Replicating, self.matched.next());
                    self.from_disk = Vec::new();
                }
            }
            _ if ack.fitness == Fitness::Void => self.flow = Flow::Snapshot(None),
            (Flow::Probing { .. }, Some((index, _))) if index != self.next.previous() => {}
            (_, Some((_, hint))) if hint < log.oldest() => {
                (self.flow, self.matched) = (Flow::Snapshot(None), self.matched.min(hint));
            }
            (_, Some((_, hint))) => {
                self.matched = self.matched.min(hint);
                self.next = hint.next().min(self.next);
                self.probe();
            }
            (Flow::Probing { is_sent: true }, None) if ack.durable.next() >= self.next => {
                (self.flow, self.next) = (Flow::Replicating, ack.durable.next());
            }
            (Flow::Probing { .. } | Flow::Replicating, None) => {}
        }
    }

    /// Returns the position of the entry that the next append follows.
    ///
    /// A follower may have more than the leader knows, for instance a snapshot whose acknowledgement was lost. So a
    /// probe asks at least for the start of the log, and a heartbeat during a snapshot transfer asks for the end of
    /// that snapshot.
    pub(crate) fn previous(&mut self, log: &Log) -> Position {
        let base = log.base();
        if self.next <= base.index && self.next <= log.oldest() {
            match self.flow {
                Flow::Probing { is_sent: false } => self.next = log.oldest().next(),
                Flow::Probing { is_sent: true } | Flow::Replicating => {
                    self.flow = Flow::Snapshot(None)
                }
                Flow::Snapshot(_) => {}
            }
        }
        let position = match self.flow {
            Flow::Snapshot(index) => index.and_then(|index| log.position(index)),
            Flow::Probing { .. } | Flow::Replicating => log.known_position(self.next.previous()),
        };
        position.unwrap_or(base)
    }

    /// Whether a probe is to be sent. Returns true once for each probe.
    pub(crate) fn poll_probe(&mut self) -> bool {
        let is_due = self.flow == Flow::Probing { is_sent: false };
        if is_due {
            self.flow = Flow::Probing { is_sent: true };
        }
        is_due
    }

    /// Returns the window for a heartbeat. A follower whose disk hangs acknowledges nothing, but can apply committed
    /// entries from memory. It is sent another `window` with each heartbeat, until it has those that it needs.
    pub(crate) fn window_at_heartbeat(&mut self, log: &Log, window: u64) -> u64 {
        let (needed, (before, heartbeats)) = (self.needed.min(log.commit()), self.stuck.0);
        let is_stuck = before == self.matched && self.next <= needed;
        self.stuck.0 = (self.matched, if is_stuck { heartbeats.saturating_add(1) } else { 0 });
        if !is_stuck || heartbeats < STUCK_HEARTBEATS || planted(Mutant::WaitsForHungDisk) {
            return window;
        }
        let unacknowledged = log.size(self.matched, self.next.previous());
        (unacknowledged + window).min(log.size(self.matched, needed))
    }

    /// Returns the next batch of `from_disk`. The disk is read in whole frames, which can be far larger than `window`.
    #[cold]
    fn take_from_disk(&mut self, log: &Log, window: u64) -> Vec<Entry> {
        let mut size = 0;
        let is_beyond = |entry: &Entry| {
            let is_full = size >= window;
            size += entry.size();
            is_full
        };
        let count = self.from_disk.iter().position(is_beyond).unwrap_or(self.from_disk.len());
        let rest = self.from_disk.split_off(count);
        self.next = Index(self.next.0 + count as u64);
        let rest = if self.lacks_dropped(log) { rest } else { Vec::new() };
        std::mem::replace(&mut self.from_disk, rest)
    }

    /// Returns the entries to send now: the new ones up to `last`, until `window` bytes are unacknowledged.
    pub(crate) fn take_entries(&mut self, log: &Log, last: Index, window: u64) -> Vec<Entry> {
        if !self.from_disk.is_empty()
            && self.is_replicating()
            && self.matched >= self.from_disk_after
        {
            self.from_disk_after = self.next.previous();
            return self.take_from_disk(log, window);
        }
        let (mut entries, start) = (Vec::new(), self.next.previous());
        while self.is_replicating()
            && self.next <= last
            && let Some(entry) = log.entry(self.next)
            && !self.is_append_full(log, start)
            && log.size(self.matched, self.next.previous()) < window
            && (self.matched >= log.base().index || self.has_room_after_dropped(log, window))
        {
            entries.push(entry.clone());
            self.next = self.next.next();
        }
        entries
    }

    /// Whether an append of the entries after `start` has no room for the next one.
    pub(crate) fn is_append_full(&self, log: &Log, start: Index) -> bool {
        let size_max = || BURST_SIZE + BURST_FACTOR * log.size(log.commit(), log.last().index);
        self.next <= log.commit() && log.size(start, self.next.previous()) >= size_max()
    }

    /// Whether the next entry may be sent although the follower has not acknowledged all dropped ones.
    #[cold]
    fn has_room_after_dropped(&mut self, log: &Log, window: u64) -> bool {
        let (last, is_stuck) = (self.next.previous(), self.stuck.0.1 > STUCK_HEARTBEATS);
        self.unmeasured.take_if(|(index, _)| *index <= self.matched);
        let (_, size) = *self.unmeasured.get_or_insert_with(|| (last, log.size_up_to(last)));
        log.size_up_to(last).saturating_sub(size) <= window / 2 || (is_stuck && last < self.needed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::entry::{Payload, Snapshot, Term};
    use base::members::Members;

    /// Returns how many of 100 entries of 64 KiB go into the first append, if the last `open` are not committed.
    fn first_append_len(open: u64) -> usize {
        let configuration = Arc::new(Members::single(1).configuration().clone());
        let mut log = Log::new(Snapshot { last: Position::default(), configuration });
        for _ in 0..100 {
            log.push(Entry { term: Term(1), payload: Payload::Data(vec![0; 64 << 10].into()) });
        }
        log.commit_to(Index(100 - open));
        let mut progress = Progress::new(Instant::ZERO, NodeId(1), Index(0));
        progress.flow = Flow::Replicating;
        progress.take_entries(&log, Index(100), u64::MAX).len()
    }

    #[test]
    fn an_append_has_few_committed_entries_unless_many_are_uncommitted() {
        assert_eq!([0, 2, 30, 100].map(first_append_len), [8, 16, 100, 100]);
    }
}

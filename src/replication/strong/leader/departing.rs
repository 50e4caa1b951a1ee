//! How a leader moves slots to another shard (S5). It sends their keys, and then the changes committed since. When the
//! other shard has nearly everything, the leader releases the slots and sends the rest. It deletes the keys once the
//! other shard owns the slots.

use super::throttle::Throttle;
use crate::{
    format::pieces::{SliceKind, Slices, Splitter},
    pubsub::backlog::Released,
    replication::raft_log::RaftLog,
    shard::{
        state::{Shard, high_version, log_shard_state},
        transfer::{Obstacle, Progress, Step, Transfer},
    },
    turn::Turn,
};
use base::{
    limits::Limits,
    probe::{Mutant, planted},
    shards::{Owner, Release, ShardId, ShardState, Slots},
    slot::Slot,
    time::{Earliest, Instant, Millis},
};
use data::store::strong::{Change, StrongDb, Tables};
use raft::{Index, Payload};
use std::collections::{BTreeMap, VecDeque};

/// One move covers at most `1 / SLOTS_SHARE` of all slots, and adds no more slots once they hold about `MOVE_SIZE`
/// bytes.
const SLOTS_SHARE: u32 = 64;
const MOVE_SIZE: u64 = 16 * 1024 * 1024;
/// Number of messages that may be sent ahead of what the other shard has committed. After the release, requests have to
/// wait for up to this many.
const WINDOW: usize = 8;
/// Maximum bytes of unsent changes, besides those of the largest entry. Beyond that the other shard can't keep up, and
/// the move restarts.
const TAIL_SIZE_MAX: usize = 256 * 1024 * 1024;
/// Delay before retrying a move that the other shard has refused, for example because it is full or its log contradicts
/// this shard's. `Obstacle::Disturbed` uses the redial delay instead.
const RETRY: Millis = Millis(1000);

/// The outgoing moves of one term. One runs at a time.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Departures {
    current: Option<Departure>,
    /// The shards that refused the last attempt, with the reason and the earliest time for a retry.
    refused: BTreeMap<ShardId, (Obstacle, Instant)>,
    /// When work is due that no message or commit will trigger.
    pub(super) due_at: Option<Instant>,
}

/// One attempt to move slots.
#[derive(Clone, Debug, Hash)]
struct Departure {
    release: Release,
    attempt: u64,
    stage: MoveStage,
    snapshot: Slices,
    /// The unsent changes to these slots in the entries after the snapshot, up to `scanned`.
    tail: VecDeque<Unsent>,
    tail_size: usize,
    /// The most bytes that one entry has added to the tail.
    largest_entry: usize,
    scanned: Index,
    /// Bytes sent to the other shard.
    sent: u64,
    /// Bytes that the other shard has committed. `None` until it has cleared the slots and answered.
    taken: Option<u64>,
    /// The value of `sent` after the last piece of a large change, if there has been one.
    pieces_end: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum MoveStage {
    Copying,
    /// Everything has been sent.
    Finished,
    /// The other shard owns the slots.
    Owned,
    Failed,
}

/// Committed changes to departing slots that are not sent yet.
#[derive(Clone, Debug, Hash)]
enum Unsent {
    Changes(Vec<u8>),
    Large(Splitter),
}

/// Events from the links to other shards.
impl Departures {
    /// Fails the move to a shard whose leader can't be reached any more, unless that shard already owns the slots.
    pub(crate) fn on_unreachable(&mut self, shard: ShardId) {
        if let Some(departure) = &self.current
            && departure.release.to.shard == shard
            && departure.stage != MoveStage::Owned
        {
            self.fail();
        }
    }

    pub(crate) fn on_progress(
        &mut self,
        now: Instant,
        (from, attempt): (ShardId, u64),
        progress: Progress,
        log: &RaftLog,
        throttle: &mut Throttle,
    ) {
        let is_meant = |of: &&mut Departure| of.attempt == attempt && of.release.to.shard == from;
        let Some(departure) = self.current.as_mut().filter(is_meant) else { return };
        match progress {
            Progress::Owned => departure.stage = MoveStage::Owned,
            Progress::Refused(obstacle) => {
                let pause =
                    if obstacle == Obstacle::Disturbed { log.timing.redial_min } else { RETRY };
                self.on_refused(from, obstacle, now + pause);
            }
            Progress::Taken(size) => {
                departure.taken = Some(size.min(departure.sent));
                if size >= departure.sent {
                    throttle.on_taken(now);
                }
                self.refused.remove(&from);
            }
        }
    }

    /// Returns a shard that refuses this shard's slots, and the reason.
    pub(crate) fn obstacle(&self) -> Option<(ShardId, Obstacle)> {
        let mut all = self.refused.iter().map(|(shard, (obstacle, _))| (*shard, *obstacle));
        all.find(|(_, obstacle)| *obstacle != Obstacle::Disturbed)
    }

    /// Fails the move, and delays the next one to that shard.
    fn on_refused(&mut self, to: ShardId, obstacle: Obstacle, retry_at: Instant) {
        self.fail();
        let before = self.refused.insert(to, (obstacle, retry_at));
        match obstacle {
            _ if before.is_some_and(|(before, _)| before == obstacle) => {}
            Obstacle::Disturbed | Obstacle::Incomplete => {}
            Obstacle::Full => {
                tracing::warn!(shard = %to, "slots can't move: that shard has no room for them")
            }
            Obstacle::Misfit => {
                tracing::error!(
                    shard = %to,
                    "slots can't move: that shard's log contradicts this one's, or its release lacks a key's type"
                )
            }
        }
    }

    /// Marks the current move as failed. The next turn ends it.
    pub(crate) const fn fail(&mut self) {
        if let Some(departure) = &mut self.current {
            departure.stage = MoveStage::Failed;
        }
    }

    /// Fails the move if it still reads its snapshot.
    pub(crate) fn fail_if_copying(&mut self) {
        if self.current.as_ref().is_some_and(|departure| departure.stage == MoveStage::Copying) {
            self.fail();
        }
    }
}

/// The work of a turn.
impl Departures {
    /// Starts, advances or ends a move. Returns the slots if their new owner has just been logged.
    pub(super) fn run(
        &mut self,
        turn: &mut Turn<'_>,
        log: &mut RaftLog,
        shard: &mut Shard,
        throttle: &mut Throttle,
    ) -> Option<Slots> {
        self.scan_entries(log, turn.tables);
        let (_, shard_state) = turn.tables.metadata.logged_shard_state().cloned()?;
        let is_settled = Shard::may_change_shard_state(log, turn.tables);
        let released = shard_state.holding.released.as_ref();
        match &self.current {
            None if is_settled => self.begin(turn, log, shard, &shard_state),
            Some(Departure { stage: MoveStage::Owned, release, .. })
                if released == Some(release) =>
            {
                let (mut next, slots) = (ShardState::clone(&shard_state), release.slots.clone());
                next.holding.owners.set(&slots, release.to);
                next.holding.released = None;
                self.end(shard, turn.tables);
                log_shard_state(turn, log, &next);
                return Some(slots);
            }
            // The other shard can't own slots that were never released, unless one of the two shards was rolled back.
            Some(Departure { stage: MoveStage::Owned, release, .. }) => {
                self.on_refused(release.to.shard, Obstacle::Misfit, turn.now.mono + RETRY);
            }
            Some(Departure { release, .. })
                if released.is_none()
                    && !shard_state.assignment.moves_to(&release.slots, release.to.shard) =>
            {
                self.fail()
            }
            Some(_) | None => {}
        }
        let departure = self.current.as_mut()?;
        match departure.stage {
            MoveStage::Copying => {
                match departure.send_changes(turn, log, shard, throttle, &shard_state) {
                    Sent::All if is_settled => departure.release(turn, log, shard, &shard_state),
                    Sent::All | Sent::Window => {}
                    Sent::Until(at) => self.wake_at(at),
                }
            }
            MoveStage::Failed => self.end(shard, turn.tables),
            MoveStage::Finished | MoveStage::Owned => {}
        }
        None
    }

    /// Ends the current move, and tells the other shard if it has failed.
    pub(crate) fn end(&mut self, shard: &mut Shard, tables: &mut Tables) {
        let Some(mut departure) = self.current.take() else { return };
        if departure.stage == MoveStage::Failed {
            departure.send(0, Step::Abandon, shard);
        }
        departure.snapshot.abandon(tables);
        self.wake_at(Instant::ZERO);
    }

    /// Queues the changes to the departing slots from the entries that were committed since the last call.
    pub(crate) fn scan_entries(&mut self, log: &RaftLog, tables: &Tables) {
        let copying = self.current.as_mut().filter(|of| of.stage == MoveStage::Copying);
        let Some(departure) = copying else { return };
        while departure.scanned < log.committed().index {
            departure.scanned = departure.scanned.next();
            let is_whole = match log.raft.entry(departure.scanned).map(|entry| &entry.payload) {
                Some(Payload::Data(changes)) => {
                    departure.on_entry(changes.whole(), tables.keys.slots(), &log.limits)
                }
                other => other.is_some(),
            };
            if !is_whole || departure.tail_size > TAIL_SIZE_MAX + departure.largest_entry {
                departure.stage = MoveStage::Failed;
            }
            if departure.tail_size > 0 || !is_whole {
                self.due_at = Some(Instant::ZERO);
            }
        }
    }

    fn begin(
        &mut self,
        turn: &mut Turn<'_>,
        log: &mut RaftLog,
        shard: &mut Shard,
        shard_state: &ShardState,
    ) {
        let now = turn.now.mono;
        self.refused.retain(|to, _| shard_state.assignment.get(*to).is_some());
        let retry_at = self.refused.values().map(|(_, at)| *at).filter(|at| *at > now).min();
        self.due_at = Earliest::of(self.due_at, retry_at);
        let can_take = |to| {
            shard.reachable.contains(&to) && self.refused.get(&to).is_none_or(|(_, at)| *at <= now)
        };
        // Requests wait for released slots, so a shard accepts these even if it is full.
        let is_only_full = |to| {
            shard.reachable.contains(&to)
                && matches!(self.refused.get(&to), Some((Obstacle::Full, _)))
        };
        let release = match &shard_state.holding.released {
            Some(release) => Some(release.clone())
                .filter(|release| can_take(release.to.shard) || is_only_full(release.to.shard)),
            None => next_release(shard_state, turn.tables, can_take),
        };
        let Some(release) = release else { return };
        log.propose(turn.tables);
        let is_released = shard_state.holding.released.is_some();
        let step =
            Step::Begin { slots: release.slots.clone(), epoch: release.to.epoch, is_released };
        shard.last_attempt += 1;
        let (snapshot, _) = log.begin_snapshot_of(release.slots.clone(), turn.tables);
        let departure = self.current.insert(Departure {
            snapshot: snapshot.without_libraries(turn.tables),
            release,
            attempt: shard.last_attempt,
            stage: MoveStage::Copying,
            tail: VecDeque::new(),
            tail_size: 0,
            largest_entry: 0,
            scanned: log.committed().index,
            sent: 0,
            taken: None,
            pieces_end: None,
        });
        departure.send(high_version(log, turn.tables), step, shard);
    }

    fn wake_at(&mut self, at: Instant) {
        self.due_at = Earliest::of(self.due_at, Some(at));
    }
}

/// Why a move has stopped sending in this turn.
enum Sent {
    /// Nothing is left to send.
    All,
    /// The next slice may be sent at this time.
    Until(Instant),
    /// The other shard must first commit more of what it has got.
    Window,
}

impl Departure {
    /// Sends a slice of the snapshot, or the changes committed since.
    fn send_changes(
        &mut self,
        turn: &mut Turn<'_>,
        log: &RaftLog,
        shard: &mut Shard,
        throttle: &mut Throttle,
        shard_state: &ShardState,
    ) -> Sent {
        let (now, size) = (turn.now.mono, log.limits.checkpoint_slice);
        while self.sent < self.taken.unwrap_or(0) + (WINDOW * size) as u64 {
            let (mut changes, is_snapshot) = (Vec::new(), !self.snapshot.is_done());
            let kind = if is_snapshot {
                let next_send = throttle
                    .next_send(shard_state.assignment.rate, self.taken.unwrap_or(0) == self.sent);
                // Requests wait for released slots, so these are not throttled.
                if now < next_send && shard_state.holding.released.is_none() {
                    return Sent::Until(next_send);
                }
                let kind = self.snapshot.next_kind();
                self.snapshot.write(turn.tables, size, &mut changes);
                throttle.on_sent(now, changes.len() as u64);
                kind
            } else {
                let Some(kind) = self.write_tail(size, &mut changes) else { return Sent::All };
                kind
            };
            if kind == SliceKind::Piece {
                Change::Note(&std::mem::take(&mut changes)).encode(&mut changes);
                self.pieces_end = Some(self.sent + changes.len() as u64);
            }
            self.sent += changes.len() as u64;
            self.send(high_version(log, turn.tables), Step::Changes(changes), shard);
            if is_snapshot {
                return Sent::Until(Instant::ZERO);
            }
        }
        Sent::Window
    }

    /// Logs the release of the slots, or sends `Finish` if the release is committed. Called when all committed changes
    /// are sent and the shard state is committed.
    fn release(
        &mut self,
        turn: &mut Turn<'_>,
        log: &mut RaftLog,
        shard: &mut Shard,
        shard_state: &ShardState,
    ) {
        if self.taken.is_none() {
            return;
        }
        if shard_state.holding.released.is_none() {
            // A full shard can refuse only unreleased slots, so it must first accept some keys and all large values.
            // Requests wait for released slots, and a large value takes long to send.
            let may_refuse =
                (self.sent > 0 && self.taken == Some(0)) || self.taken < self.pieces_end;
            if may_refuse || self.has_large_change_ahead(log, turn.tables) {
                return;
            }
            let mut next = shard_state.clone();
            next.holding.released = Some(self.release.clone());
            Released::of(&self.release.slots).encode(&mut log.entry);
            log_shard_state(turn, log, &next);
            if !planted(Mutant::FinishesUncommitted) {
                return;
            }
        }
        self.stage = MoveStage::Finished;
        shard.backlog.last_release = log.committed().index;
        let step = Step::Finish(shard_state.me, log.committed().index);
        self.send(high_version(log, turn.tables), step, shard);
    }

    /// Whether an uncommitted change to the departing slots will have to be sent in pieces.
    fn has_large_change_ahead(&self, log: &RaftLog, tables: &Tables) -> bool {
        let changes_of = |index| match &log.raft.entry(Index(index))?.payload {
            Payload::Data(changes) => Some(&changes.whole()[..]),
            _ => None,
        };
        let open = (self.scanned.next().0..=log.raft.last().index.0).filter_map(changes_of);
        open.chain([&log.entry[..]]).flat_map(Change::all).flatten().any(|change| {
            change.is_large(log.limits.whole_value_max)
                && self.has_key_of(&change, tables.keys.slots())
        })
    }

    fn send(&self, high: u64, step: Step, shard: &mut Shard) {
        let transfer = Transfer { attempt: self.attempt, high, step };
        shard.transfers.push_back((self.release.to.shard, transfer));
    }

    /// Queues an entry's changes to the departing slots. Returns false if a whole database was flushed or swapped,
    /// which changes to single keys can't express.
    fn on_entry(&mut self, changes: &[u8], slots: u32, limits: &Limits) -> bool {
        let size_before = self.tail_size;
        let is_whole = Change::all(changes).flatten().all(|change| {
            if self.has_key_of(&change, slots) && !planted(Mutant::SendsNoTail) {
                self.push_tail(&change, limits);
            }
            !matches!(change, Change::Flush { .. } | Change::Swap { .. })
                || planted(Mutant::MovesOverFlush)
        });
        self.largest_entry = self.largest_entry.max(self.tail_size - size_before);
        is_whole
    }

    /// Whether a change concerns a key in the departing slots. `slots` is the total number of slots.
    fn has_key_of(&self, change: &Change<'_>, slots: u32) -> bool {
        change.key().is_some_and(|(_, key)| self.release.slots.contains(&Slot::of(key, slots).0))
    }

    fn push_tail(&mut self, change: &Change<'_>, limits: &Limits) {
        if change.is_large(limits.whole_value_max) {
            let large = Splitter::copy_of(change);
            self.tail_size += large.left();
            return self.tail.push_back(Unsent::Large(large));
        }
        if !matches!(self.tail.back(), Some(Unsent::Changes(last)) if last.len() < limits.checkpoint_slice)
        {
            self.tail.push_back(Unsent::Changes(Vec::new()));
        }
        if let Some(Unsent::Changes(last)) = self.tail.back_mut() {
            self.tail_size -= last.len();
            change.encode(last);
            self.tail_size += last.len();
        }
    }

    /// Moves the next slice of the tail into `out`, which is empty. Returns None if the tail is empty.
    fn write_tail(&mut self, size: usize, out: &mut Vec<u8>) -> Option<SliceKind> {
        match self.tail.pop_front()? {
            Unsent::Changes(changes) => {
                (self.tail_size, *out) = (self.tail_size - changes.len(), changes);
                Some(SliceKind::Changes)
            }
            Unsent::Large(mut large) => {
                self.tail_size -= large.left();
                large.write(size, out);
                self.tail_size += large.left();
                if large.left() > 0 {
                    self.tail.push_front(Unsent::Large(large));
                }
                Some(SliceKind::Piece)
            }
        }
    }
}

/// Returns the first slots of this shard whose target is another shard which can take them.
fn next_release(
    shard_state: &ShardState,
    tables: &Tables,
    can_take: impl Fn(ShardId) -> bool,
) -> Option<Release> {
    let ShardState { me, holding, assignment, .. } = shard_state;
    let own = holding.owners.runs().filter(|(_, it)| it.shard == *me && !assignment.is_stopped);
    for (run, owner) in own {
        let mut targets = assignment.targets.within(&run);
        if let Some((slots, target)) = targets.find(|(_, to)| to.shard != *me && can_take(to.shard))
        {
            let to = Owner { shard: target.shard, epoch: owner.epoch + 1 };
            return Some(Release { slots: first_slots(slots, tables), to });
        }
    }
    None
}

/// Returns a short prefix of `slots` for one move. That limits the work that a failed attempt wastes, and the keys that
/// two shards hold at once.
fn first_slots(slots: Slots, tables: &Tables) -> Slots {
    let all = tables.keys.totals();
    let last = slots.end.min(slots.start + tables.keys.slots().div_ceil(SLOTS_SHARE));
    let (mut end, mut size) = (slots.start, 0);
    while end < last && size < MOVE_SIZE {
        let count: usize = StrongDb::all().map(|db| tables.keys.slot(db, end).0).sum();
        (end, size) = (end + 1, size + count as u64 * (all.stored_bytes / all.keys.max(1)));
    }
    slots.start..end
}

//! How a leader moves slots to another shard (S5). It sends their keys, and then the changes committed since. When the
//! other shard has nearly everything, the leader releases the slots and sends the rest. It deletes the keys once the
//! other shard owns the slots.

use super::{
    backlog::Released,
    moves::{Departure, Stage, Unsent},
    transfer::{Obstacle, Progress, Step, Transfer},
};
use crate::strong::{
    engine::{Engine, Turn},
    pieces::{SliceKind, Slices, Splitter},
};
use base::{
    limits::Limits,
    probe::{Flaw, flawed},
    shards::{Layout, Owner, Release, ShardId, Slots},
    slot::Slot,
    time::{Instant, Millis},
};
use data::store::strong::{Change, StrongDb, Tables};
use raft::{Index, Payload};
use std::collections::VecDeque;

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
/// Delay before retrying a shard that has no room, or disagrees.
const RETRY: Millis = Millis(1000);

/// Events from the links to other shards.
impl Engine {
    /// Records that the link to a shard's leader is up or down. Everything in transit is lost with a link.
    pub(crate) fn on_reach(&mut self, shard: ShardId, is_in_reach: bool) {
        if is_in_reach {
            self.moves.in_reach.insert(shard);
        } else {
            self.moves.in_reach.remove(&shard);
            self.moves.outgoing.retain(|(to, _)| *to != shard);
            let cut = self.moves.departure.as_mut().filter(|of| of.release.to.shard == shard);
            cut.filter(|of| of.stage != Stage::Owned)
                .into_iter()
                .for_each(|of| of.stage = Stage::Broken);
        }
        self.work.is_left = true;
    }

    pub(crate) fn on_progress(
        &mut self,
        now: Instant,
        (from, attempt): (ShardId, u64),
        progress: Progress,
    ) {
        let is_meant = |of: &&mut Departure| of.attempt == attempt && of.release.to.shard == from;
        let Some(departure) = self.moves.departure.as_mut().filter(is_meant) else { return };
        match progress {
            Progress::Owned => departure.stage = Stage::Owned,
            Progress::Refused(obstacle) => {
                departure.stage = Stage::Broken;
                let has_pieces = departure.pieces_end.is_some();
                self.put_off_move(now, from, (obstacle, has_pieces));
            }
            Progress::Taken(size) => {
                departure.taken = Some(size.min(departure.sent));
                if size >= departure.sent {
                    self.moves.throttle.on_taken(now);
                }
                self.moves.refused.remove(&from);
            }
        }
    }

    pub(crate) fn poll_transfer(&mut self) -> Option<(ShardId, Transfer)> {
        self.moves.outgoing.pop_front()
    }

    /// Returns a shard that refuses this shard's slots, and the reason.
    pub(crate) fn obstacle(&self) -> Option<(ShardId, Obstacle)> {
        let mut all = self.moves.refused.iter().map(|(shard, (obstacle, _))| (*shard, *obstacle));
        all.find(|(_, obstacle)| *obstacle != Obstacle::Disturbed)
    }

    /// Delays the next move to a shard that has refused one. `has_pieces` means that the attempt has sent a piece of a
    /// large change.
    fn put_off_move(
        &mut self,
        now: Instant,
        to: ShardId,
        (obstacle, has_pieces): (Obstacle, bool),
    ) {
        let pause = if obstacle == Obstacle::Disturbed { self.timing.redial_min } else { RETRY };
        let before = self.moves.refused.insert(to, (obstacle, now + pause));
        match obstacle {
            _ if before.is_some_and(|(before, _)| before == obstacle) => {}
            Obstacle::Disturbed | Obstacle::Incomplete => {}
            Obstacle::Full => {
                tracing::warn!(shard = %to, "slots can't move: that shard has no room for them")
            }
            Obstacle::Misfit if has_pieces => {
                tracing::warn!(shard = %to, "slots with a value above 16 MiB can't move until all nodes are upgraded")
            }
            Obstacle::Misfit => {
                tracing::error!(shard = %to, "slots can't move: that shard's log contradicts this one's")
            }
        }
    }
}

/// The work of a turn.
impl Engine {
    pub(super) fn depart(&mut self, turn: &mut Turn<'_>) {
        self.scan_entries(turn.tables);
        let Some((_, layout)) = turn.tables.logged_layout().cloned() else { return };
        let is_settled = self.may_change_layout(turn);
        let released = layout.holding.released.as_ref();
        match &mut self.moves.departure {
            None if is_settled => self.begin_departure(turn, &layout),
            None => {}
            Some(Departure { stage: Stage::Owned, release, .. }) if released == Some(release) => {
                let mut next = Layout::clone(&layout);
                next.holding.owners.set(&release.slots, release.to);
                next.holding.released = None;
                let slots = release.slots.clone();
                self.moves.leave_over(&slots);
                self.end_departure(turn.tables);
                self.log_layout(turn, &next);
            }
            Some(Departure { stage: stage @ Stage::Owned, release, .. }) => {
                // The other shard can't own slots that were never released, unless one of the two shards was rolled
                // back.
                let to = release.to.shard;
                *stage = Stage::Broken;
                self.put_off_move(turn.now.mono, to, (Obstacle::Misfit, false));
            }
            Some(departure)
                if released.is_none()
                    && !layout
                        .plan
                        .moves_to(&departure.release.slots, departure.release.to.shard) =>
            {
                departure.stage = Stage::Broken;
            }
            Some(_) => {}
        }
        match self.moves.departure.as_ref().map(|departure| departure.stage) {
            Some(Stage::Broken) => self.end_departure(turn.tables),
            Some(Stage::Copying) if self.send_changes(turn, &layout) && is_settled => {
                self.release(turn, &layout)
            }
            Some(_) | None => {}
        }
    }

    fn begin_departure(&mut self, turn: &mut Turn<'_>, layout: &Layout) {
        let (now, moves) = (turn.now.mono, &mut self.moves);
        moves.refused.retain(|shard, _| layout.plan.get(*shard).is_some());
        let retry = moves.refused.values().map(|(_, at)| *at).filter(|at| *at > now).min();
        retry.into_iter().for_each(|at| moves.wake_at(at));
        let can_take = |shard| {
            moves.in_reach.contains(&shard)
                && moves.refused.get(&shard).is_none_or(|(_, at)| *at <= now)
        };
        // Requests wait for released slots, so a shard accepts these even if it is full.
        let is_only_full = |shard| {
            moves.in_reach.contains(&shard)
                && matches!(moves.refused.get(&shard), Some((Obstacle::Full, _)))
        };
        let release = match &layout.holding.released {
            Some(release) => Some(release.clone())
                .filter(|release| can_take(release.to.shard) || is_only_full(release.to.shard)),
            None => next_release(layout, turn.tables, can_take),
        };
        let Some(release) = release else { return };
        self.propose(turn.tables);
        let (image, _) =
            self.applied.begin_image_of(release.slots.clone(), &self.raft, turn.tables);
        let (slots, epoch) = (release.slots.clone(), release.to.epoch);
        self.moves.last_attempt += 1;
        self.moves.departure = Some(Departure {
            release,
            attempt: self.moves.last_attempt,
            image: Slices::new(image, self.limits.whole_value_max, turn.tables),
            tail: VecDeque::new(),
            tail_size: 0,
            largest_entry: 0,
            scanned: self.applied.committed().index,
            sent: 0,
            taken: None,
            pieces_end: None,
            stage: Stage::Copying,
        });
        self.send_step(
            self.high(turn),
            Step::Begin { slots, epoch, is_released: layout.holding.released.is_some() },
        );
    }

    /// Sends a slice of the snapshot, or the changes committed since. Returns whether nothing is left to send.
    fn send_changes(&mut self, turn: &mut Turn<'_>, layout: &Layout) -> bool {
        let (now, size, high) = (turn.now.mono, self.limits.checkpoint_slice, self.high(turn));
        while let Some(departure) = &mut self.moves.departure
            && departure.sent < departure.taken.unwrap_or(0) + (WINDOW * size) as u64
        {
            let (mut changes, is_image) = (Vec::new(), !departure.image.is_done());
            let is_taken = departure.taken.unwrap_or(0) == departure.sent;
            let next_send = self.moves.throttle.next_send(layout.plan.rate, is_taken);
            // Requests wait for released slots, so these are not throttled.
            if is_image && now < next_send && layout.holding.released.is_none() {
                self.moves.wake_at(next_send);
                return false;
            }
            let kind = if is_image {
                let kind = departure.image.next_kind();
                departure.image.write(turn.tables, size, &mut changes);
                self.moves.throttle.on_sent(now, changes.len() as u64);
                kind
            } else {
                let Some(kind) = departure.write_tail(size, &mut changes) else { return true };
                kind
            };
            if kind == SliceKind::Piece {
                Change::Note(&std::mem::take(&mut changes)).encode(&mut changes);
                departure.pieces_end = Some(departure.sent + changes.len() as u64);
            }
            departure.sent += changes.len() as u64;
            self.send_step(high, Step::Changes(changes));
            if is_image {
                self.moves.wake_at(Instant::ZERO);
                return false;
            }
        }
        false
    }

    /// Logs the release of the slots, or sends `Finish` if the release is committed. Called when all committed changes
    /// are sent and the layout is committed.
    fn release(&mut self, turn: &mut Turn<'_>, layout: &Layout) {
        let Some(departure) = self.moves.departure.as_ref().filter(|of| of.taken.is_some()) else {
            return;
        };
        if layout.holding.released.is_none() {
            // Don't release yet: requests wait for released slots, a large value takes long to send, and the other
            // shard may refuse it.
            if departure.taken < departure.pieces_end
                || self.has_large_change_ahead(departure, turn.tables)
            {
                return;
            }
            let mut next = layout.clone();
            next.holding.released = Some(departure.release.clone());
            Released::of(&departure.release.slots).encode(&mut self.work.changes);
            self.log_layout(turn, &next);
            if !flawed(Flaw::FinishesUncommitted) {
                return;
            }
        }
        self.moves.departure.iter_mut().for_each(|departure| departure.stage = Stage::Finished);
        self.guests.backlog.last_release = self.applied.committed().index;
        self.send_step(self.high(turn), Step::Finish(layout.me, self.guests.backlog.last_release));
    }

    /// Whether an uncommitted change to the departing slots will have to be sent in pieces.
    fn has_large_change_ahead(&self, departure: &Departure, tables: &Tables) -> bool {
        let open =
            (departure.scanned.next().0..=self.raft.last().index.0).filter_map(|index| match &self
                .raft
                .entry(Index(index))?
                .payload
            {
                Payload::Data(changes) => Some(&changes.whole()[..]),
                _ => None,
            });
        open.chain([&self.work.changes[..]]).flat_map(Change::all).flatten().any(|change| {
            change.is_large(self.limits.whole_value_max)
                && departure.has_key_of(&change, tables.slots())
        })
    }

    fn send_step(&mut self, high: u64, step: Step) {
        if let Some(Departure { release, attempt, .. }) = &self.moves.departure {
            self.moves
                .outgoing
                .push_back((release.to.shard, Transfer { attempt: *attempt, high, step }));
        }
    }

    pub(super) fn end_departure(&mut self, tables: &mut Tables) {
        if self.moves.departure.as_ref().is_some_and(|departure| departure.stage == Stage::Broken) {
            self.send_step(0, Step::Abandon);
        }
        if let Some(mut departure) = self.moves.departure.take() {
            departure.image.abandon(tables);
            self.work.is_left = true;
        }
    }

    /// Queues the changes to the departing slots from the entries that were committed since the last call.
    pub(super) fn scan_entries(&mut self, tables: &Tables) {
        let Some(departure) = self.moves.departure.as_mut().filter(|of| of.stage == Stage::Copying)
        else {
            return;
        };
        while departure.scanned < self.applied.committed().index {
            departure.scanned = departure.scanned.next();
            let is_whole = match self.raft.entry(departure.scanned).map(|entry| &entry.payload) {
                Some(Payload::Data(changes)) => {
                    departure.take(changes.whole(), tables.slots(), &self.limits)
                }
                other => other.is_some(),
            };
            if !is_whole || departure.tail_size > TAIL_SIZE_MAX + departure.largest_entry {
                departure.stage = Stage::Broken;
            }
            self.work.is_left |= departure.tail_size > 0 || !is_whole;
        }
    }
}

impl Departure {
    /// Queues an entry's changes to the departing slots. Returns false if a whole database was flushed or swapped,
    /// which changes to single keys can't express.
    fn take(&mut self, changes: &[u8], slots: u32, limits: &Limits) -> bool {
        let size_before = self.tail_size;
        let is_whole = Change::all(changes).flatten().all(|change| {
            if self.has_key_of(&change, slots) && !flawed(Flaw::SendsNoTail) {
                self.push_tail(&change, limits);
            }
            !matches!(change, Change::Flush { .. } | Change::Swap { .. })
                || flawed(Flaw::MovesOverFlush)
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

/// Returns the first slots of this shard that the plan assigns to another shard which can take them.
fn next_release(
    layout: &Layout,
    tables: &Tables,
    can_take: impl Fn(ShardId) -> bool,
) -> Option<Release> {
    let own = layout
        .holding
        .owners
        .runs()
        .filter(|(_, owner)| owner.shard == layout.me && !layout.plan.is_stopped);
    for (run, owner) in own {
        let mut targets = layout.plan.targets.within(&run);
        if let Some((slots, target)) =
            targets.find(|(_, to)| to.shard != layout.me && can_take(to.shard))
        {
            let to = Owner { shard: target.shard, epoch: owner.epoch + 1 };
            return Some(Release { slots: few(slots, tables), to });
        }
    }
    None
}

/// Returns a short prefix of `slots` for one move. That limits the work that a failed attempt wastes, and the keys that
/// two shards hold at once.
fn few(slots: Slots, tables: &Tables) -> Slots {
    let (keys, bytes) = tables.keys_and_bytes();
    let last = slots.end.min(slots.start + tables.slots().div_ceil(SLOTS_SHARE));
    let (mut end, mut size) = (slots.start, 0);
    while end < last && size < MOVE_SIZE {
        let count: usize = StrongDb::all().map(|db| tables.slot(db, end).0).sum();
        (end, size) = (end + 1, size + count as u64 * (bytes / keys.max(1)));
    }
    slots.start..end
}

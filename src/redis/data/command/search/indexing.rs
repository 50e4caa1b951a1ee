//! Brings the search indexes up to date with the keys of database 0, in slices of a limited number of steps.
//!
//! The end of each turn works on all indexes, and a query on its own. Only the end of a turn lets an index fail.

use std::{rc::Rc, sync::Arc};

use super::documents::{kind_of, look_up, next_expiry, read};
use base::{
    meter::Meter,
    probe::{Mutant, planted},
    time::{Clock, Earliest, Instant, Now},
};
use search::{Definition, Progress, Update, Work};
use store::{
    PageCursor,
    spill::Reader,
    strong::{
        ChangedKeys, IndexState, Indexes, LocalIndex, Pace, Scan, Slice, StrongDb, Tables,
        deadline_of,
    },
};

/// The steps of passing a key, besides one for each prefix.
const KEY_STEPS: usize = 4;
/// The further steps for a document that a scan has found, which is in no cache of the processor.
const FOUND_STEPS: usize = 1024;
/// Reading a JSON document copies this many bytes in a step.
const COPIED_PER_STEP: usize = 16;
/// A step takes about this long. Waiting for a cold document counts at that rate (D7).
const NANOS_PER_STEP: u64 = 32;
/// A scan finds at most this many keys before they are indexed.
const FOUND_MAX: usize = 64;

/// Runs the paused searches and the indexing of one turn. `slice` is `Limits::index_slice`, and `size_left` what a
/// request may allocate. Returns when the next turn should follow.
#[inline]
pub fn run_turn(
    tables: &mut Tables,
    now: Now,
    slice: usize,
    (clock, size_left): (Option<Clock>, usize),
) -> Option<Instant> {
    if !tables.cursors.is_empty() {
        tables.cursors.expire(now.wall_ms);
    }
    let of_searches = Slice { steps: Pace::search_steps(slice), clock, size_left };
    if tables.indexes.has_work() { update_all(tables, now, slice, of_searches) } else { None }
}

/// Indexes the changed keys with the steps that they have earned, in all but the costly indexes.
pub fn index_changes(tables: &mut Tables, wall_ms: u64, slice: usize) {
    if !tables.indexes.has_work() {
        return;
    }
    tables.update_indexes(|tables, indexes| {
        let work = budget(tables, indexes, slice, 0);
        let mut indexer = Indexer { tables, indexes, wall_ms, work, scans: false };
        for at in 0..indexer.indexes.all.len() {
            indexer.update(at, true);
        }
        indexer.indexes.pace.on_spent(&indexer.work);
    });
}

/// Works on one index for a query, with `slices` slices beyond what the changed keys have earned. Returns how that has
/// ended, and its steps.
pub(super) fn prepare(
    tables: &Tables,
    indexes: &mut Indexes,
    at: usize,
    Preparation { wall_ms, slice, slices, skips_rest }: Preparation,
) -> (Progress, usize) {
    let (work, scans) = (budget(tables, indexes, slice, slices), !indexes.free_some());
    let mut indexer = Indexer { tables, indexes, wall_ms, work, scans };
    let progress = indexer.update(at, !skips_rest && indexer.indexes.pace.rests());
    indexer.indexes.pace.on_spent(&indexer.work);
    (progress, indexer.work.total())
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Preparation {
    pub(super) wall_ms: u64,
    /// `Limits::index_slice`.
    pub(super) slice: usize,
    pub(super) slices: usize,
    /// Whether even a costly index is worked on while the node rests from those.
    pub(super) skips_rest: bool,
}

fn update_all(tables: &mut Tables, now: Now, slice: usize, of_searches: Slice) -> Option<Instant> {
    let mut due = Earliest::NONE;
    tables.update_indexes(|tables, indexes| {
        run_searches(tables, indexes, of_searches);
        let rests_until = indexes.pace.update_rest(now.mono);
        let work = budget(tables, indexes, slice, 1);
        let mut indexer = Indexer { tables, indexes, wall_ms: now.wall_ms, work, scans: false };
        indexer.indexes.pace.next_for_changes =
            indexer.update_each(indexer.indexes.pace.next_for_changes);
        indexer.indexes.pace.on_spent(&indexer.work);
        // A frozen index would spend all that its keys have earned in one turn.
        if indexer.indexes.all.iter().any(LocalIndex::is_frozen) {
            indexer.indexes.pace.on_caught_up();
        }

        // What was dropped must be freed before more is built, because it no longer counts as memory.
        let is_freeing = indexer.indexes.free_some();
        let needs_eviction =
            tables.memory() + indexer.indexes.memory() > indexer.indexes.limits.evicted_above;
        let waits_until = indexer.indexes.pace.wait_for_eviction(now.mono, needs_eviction);
        if !is_freeing
            && waits_until.is_none()
            && indexer.indexes.all.iter().any(LocalIndex::is_building)
        {
            (indexer.work, indexer.scans) = (Pace::slice(slice), true);
            indexer.indexes.pace.next_for_scans =
                indexer.update_each(indexer.indexes.pace.next_for_scans);
        }

        // The rest after an overrun begins with the next turn, whose time includes the overrun.
        due.maybe(rests_until.or_else(|| indexes.pace.rests().then_some(now.mono)));
        // Requests may be waiting for an index that has ended.
        if indexes.take_new_ending() || is_freeing || indexes.searches.running() > 0 {
            due.maybe(Some(now.mono));
        }
        for index in indexes.all.iter().filter(|index| index.is_behind()) {
            let rest = rests_until.filter(|_| index.is_costly);
            let wait = waits_until.filter(|_| index.is_building());
            due.maybe(rest.max(wait).or(Some(now.mono)));
        }
    });
    due.get()
}

/// Runs the paused searches for a slice. Those of a frozen index run to their ends if it might otherwise have no room
/// for the keys that it is behind.
fn run_searches(tables: &Tables, indexes: &mut Indexes, slice: Slice) {
    let running = indexes.searches.running();
    indexes.searches.run(&tables.keys, slice);
    for at in 0..indexes.all.len() {
        if indexes.is_frozen_too_long(at, tables.memory()) {
            indexes.searches.finish(&tables.keys, &indexes.all[at].contents, slice);
        }
    }
    if indexes.searches.running() < running {
        indexes.on_ending();
    }
}

/// Returns the budget for the changed keys, after adding what the latest have earned.
fn budget(tables: &Tables, indexes: &mut Indexes, slice: usize, slices: usize) -> Work {
    let prefixes = indexes.prefix_count();
    let Indexes { changed, pace, .. } = indexes;
    for (_, key) in changed.since(pace.earned_until) {
        let size = tables.keys.header_of(StrongDb::FIRST, key).map_or(0, |it| it.stored_size());
        pace.on_changed(size as usize, prefixes);
    }
    pace.earned_until = changed.end();
    pace.budget(slice, slices)
}

/// Spends one budget on indexes.
struct Indexer<'a> {
    tables: &'a Tables,
    indexes: &'a mut Indexes,
    wall_ms: u64,
    work: Work,
    /// Whether the existing keys are scanned too, after the changed ones.
    scans: bool,
}

impl Indexer<'_> {
    /// Updates all indexes, from `first` on, and lets some fail if the memory runs out. Returns the index after the one
    /// that has used up the budget, so that the next turn can begin there.
    fn update_each(&mut self, first: usize) -> usize {
        let (count, mut next) = (self.indexes.all.len(), first);
        for at in (first..first + count).map(|at| at % count) {
            let was_spent = self.work.is_spent();
            if self.update(at, self.indexes.pace.rests()) == Progress::OutOfMemory {
                let keys = self.tables.keys.counts(StrongDb::FIRST).keys;
                self.indexes.fail_one(at, self.tables.memory(), keys);
            }
            if self.work.is_spent() && !was_spent {
                next = at + 1;
            }
        }
        next
    }

    /// Makes an index show the keys as they are at `wall_ms`, as far as the budget and the memory allow. A costly index
    /// gets no work if the node `rests`.
    fn update(&mut self, at: usize, rests: bool) -> Progress {
        if self.indexes.all[at].has_failed() {
            return Progress::Done;
        }
        let room = self.indexes.room_for(at, self.tables.memory());
        let Indexes { all, changed, pace, .. } = self.indexes;
        let index = &mut all[at];
        let size = index.contents.memory();
        // A clock that was set back makes expired keys visible again.
        if self.wall_ms < index.updated_ms {
            std::mem::take(&mut index.expired).iter().for_each(|key| changed.add(key));
        }
        index.updated_ms = self.wall_ms;
        let keys = Keys { tables: self.tables, changed, wall_ms: self.wall_ms, scans: self.scans };
        if index.contents.is_shared() {
            return keys.freeze(index);
        }
        let works = !((rests && index.is_costly) || self.work.is_spent());
        let no_work = &mut Work::new(0, 0);
        let progress = keys.update(index, if works { &mut self.work } else { no_work }, room);
        if works {
            index.is_costly = pace.on_overrun(self.work.overrun());
        }
        let has_ended = progress == Progress::Done && index.is_behind();
        if progress == Progress::Done {
            index.state = IndexState::Ready;
        } else if !index.is_building() && !planted(Mutant::SearchesLaggingIndex) {
            index.state = IndexState::CatchingUp;
        }
        self.indexes.on_resized(at, size);
        if has_ended {
            self.indexes.on_ending();
        }
        progress
    }
}

/// The keys that an index follows.
struct Keys<'a> {
    tables: &'a Tables,
    changed: &'a ChangedKeys,
    wall_ms: u64,
    scans: bool,
}

impl Keys<'_> {
    /// Indexes keys until none is left. The contents may grow to `room` bytes.
    fn update(&self, index: &mut LocalIndex, work: &mut Work, room: u64) -> Progress {
        if index
            .unfinished
            .take_if(|(key, _)| self.changed.has_since(index.position, key))
            .is_some()
        {
            index.contents.get_mut().abandon();
        }
        loop {
            if work.is_spent() {
                return if self.has_more(index) { Progress::Paused } else { Progress::Done };
            }
            let is_resumed = index.unfinished.is_some();
            let next = index.unfinished.take();
            let Some((key, wall_ms)) =
                next.or_else(|| Some((self.next(index, work)?, self.wall_ms)))
            else {
                return if self.has_more(index) { Progress::Paused } else { Progress::Done };
            };
            let waited = || self.tables.spilling.file().map_or(0, |file| file.waited_nanos());
            let before = waited();
            let progress =
                Key { key: &key, wall_ms, is_resumed }.index(self.tables, index, work, room);
            work.spend(((waited() - before) / NANOS_PER_STEP) as usize);
            if progress != Progress::Done {
                index.unfinished = Some((key, wall_ms));
                return progress;
            }
        }
    }

    /// Passes the changed keys that an index does not cover, while searches share its contents.
    fn freeze(&self, index: &mut LocalIndex) -> Progress {
        let mut changed = self.changed.since(index.position);
        let covered = changed.find(|(_, key)| index.definition().covers(key));
        index.position = covered.map_or_else(|| self.changed.end(), |(at, _)| at);
        if !self.has_more(index) {
            return Progress::Done;
        }
        if !index.is_behind() {
            index.state = IndexState::Frozen { data: self.tables.memory() };
        }
        Progress::Paused
    }

    fn has_more(&self, index: &LocalIndex) -> bool {
        let is_scanning = |scan: &Scan| scan.next.is_some() || !scan.found.is_empty();
        index.unfinished.is_some()
            || index.position < self.changed.end()
            || index.contents.first_due(self.wall_ms).is_some()
            || matches!(&index.state, IndexState::Building(scan) if is_scanning(scan))
    }

    /// Returns the next key that has changed, is due, or is found by the scan, unless `work` is spent on the search.
    fn next(&self, index: &mut LocalIndex, work: &mut Work) -> Option<Arc<[u8]>> {
        let LocalIndex { contents, position, state, .. } = index;
        let definition = contents.definition();
        for (at, key) in self.changed.since(*position) {
            *position = at + 1;
            work.spend(definition.prefixes().len());
            if definition.covers(key) {
                return Some(Arc::clone(key));
            } else if work.is_spent() {
                return None;
            }
        }
        *position = self.changed.end();
        if let Some(key) = contents.first_due(self.wall_ms) {
            return Some(key.into());
        }
        let IndexState::Building(scan) = state else { return None };
        while self.scans && scan.found.is_empty() && scan.next.is_some() && !work.is_spent() {
            scan_page(self.tables, definition, scan, work, 0);
        }
        if self.scans { scan.found.pop() } else { None }
    }
}

/// Finds the next keys that may be documents of an index. Each of them counts as `later_steps` more.
pub(super) fn scan_page(
    tables: &Tables,
    definition: &Definition,
    scan: &mut Scan,
    work: &mut Work,
    later_steps: usize,
) {
    let Some((slot, cursor)) = scan.next else { return };
    let rest = tables.keys.page(StrongDb::FIRST, slot, cursor, |header| {
        work.spend(KEY_STEPS + definition.prefixes().len());
        scan.passed += 1;
        if header.kind() == Some(kind_of(definition)) && definition.covers(header.key()) {
            scan.found.push(header.key().into());
            work.spend(FOUND_STEPS + later_steps);
        }
        !work.is_spent() && scan.found.len() < FOUND_MAX
    });
    scan.next = match rest {
        Some(cursor) => Some((slot, cursor)),
        None => tables
            .keys
            .occupied_slot(StrongDb::FIRST, slot + 1)
            .map(|next| (next, PageCursor::default())),
    };
}

/// A key to index, as it is at `wall_ms`.
struct Key<'a> {
    key: &'a Arc<[u8]>,
    wall_ms: u64,
    /// Whether an earlier slice has begun with it.
    is_resumed: bool,
}

impl Key<'_> {
    fn index(
        self,
        tables: &Tables,
        index: &mut LocalIndex,
        work: &mut Work,
        room: u64,
    ) -> Progress {
        let Self { key, wall_ms, is_resumed } = self;
        let (reader, kind) = (&Reader::default(), kind_of(index.definition()));
        let whole = look_up(tables, key, reader);
        let record = whole.map(|whole| whole.record);
        let expiry =
            record.and_then(|it| it.expires_at_ms.into_iter().chain(deadline_of(&it)).min());
        if expiry.is_some_and(|expiry| expiry <= wall_ms) {
            index.expired.insert(Arc::clone(key));
        } else {
            index.expired.remove(key);
        }
        // A key that has expired is not due again, or it would take the time of all turns until a leader deletes it.
        let due_ms = whole.and_then(|whole| next_expiry(whole, wall_ms));
        let update = Update { key, document: None, due_ms };
        let mut progress = None;
        if let Some(whole) = whole {
            let meter = &Meter::unlimited();
            let definition = Rc::clone(index.contents.shared_definition());
            read(whole, kind, wall_ms, (&|| definition.paths(), meter), &mut |document| {
                let copied = meter.size() / COPIED_PER_STEP + meter.steps() as usize;
                if is_resumed {
                    work.spend_on_resuming(copied);
                } else {
                    work.spend(copied);
                }
                let update = Update { document: Some(document), ..update };
                progress = Some(index.contents.get_mut().update(update, work, room));
            });
        }
        progress.unwrap_or_else(|| index.contents.get_mut().update(update, work, room))
    }
}

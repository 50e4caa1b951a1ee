//! SCAN, KEYS and RANDOMKEY, which iterate over all keys of this node's replica.
//!
//! KEYS takes several turns. A key that exists throughout is returned exactly once.

use std::sync::Arc;

use base::{
    buffer::OutBuf,
    meter::{Exceeded, Meter},
    probe::claims::Found,
    proto::{Style, reply::ReplyWriter},
    record::{Db, Record},
    rng::Rng,
    slot::Slot,
};
use data::{
    acl::User,
    command::glob,
    store::{PageCursor, ScanCursor, ScanSource, Store, strong::KeyHeader},
};

/// A SCAN ends before COUNT, and KEYS ends its turn, once its pattern has taken this many steps, or some ten
/// milliseconds.
const PATTERN_STEPS_MAX: u64 = 4 << 20;
/// The bytes that a key of a SCAN takes besides its name.
const MEMORY_PER_KEY: usize = 32;
/// The keys that are found are copied to the reply, and both buffers double their capacity.
const COPIES: usize = 4;
/// Maximum number of records that KEYS or RANDOMKEY visits per turn. This many take less than a millisecond.
const SEARCHED_PER_TURN: usize = 4096;
/// Number of random records that RANDOMKEY tries before it searches.
const DRAWS_MAX: usize = 32;
/// Maximum size of a reply to KEYS, in bytes. A SCAN that has found as much ends before COUNT.
pub const FOUND_SIZE_MAX: usize = 64 * 1024 * 1024;

/// Returns the error for a reply to KEYS that would exceed `FOUND_SIZE_MAX`.
pub fn too_many_keys() -> String {
    format!("ERR KEYS answers with {FOUND_SIZE_MAX} bytes at most, and more match; use SCAN")
}

/// The arguments of a SCAN.
pub struct Scan<'a> {
    pub cursor: u64,
    pub pattern: Option<&'a [u8]>,
    pub count: u64,
    pub nothing: bool,
    /// If set, only keys that this user may see are returned.
    pub user: Option<&'a User>,
}

impl Scan<'_> {
    pub fn run(
        &self,
        store: &Store,
        db: Db,
        wall_ms: u64,
        meter: &Meter,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Exceeded> {
        let (next, found) = self.page(store, (db, store.slots()), wall_ms, meter)?;
        Self::write(next, &found, reply);
        Ok(())
    }

    /// Scans one page from the slots before `end`. Returns the next cursor, which is 0 once `end` is reached, and the
    /// keys.
    pub fn page(
        &self,
        store: &Store,
        (db, end): (Db, u32),
        wall_ms: u64,
        meter: &Meter,
    ) -> Result<(u64, Vec<Vec<u8>>), Exceeded> {
        let (mut found, mut size) = (Vec::new(), 0);
        let (next, _) =
            ScanCursor(self.cursor).advance(&Slots { store, db }, end, self.count, |header| {
                let fits = self
                    .pattern
                    .is_none_or(|pattern| glob::matches_metered(pattern, header.key(), meter));
                let fits =
                    fits && self.user.is_none_or(|user| user.sees(db.number(), header.key()));
                if fits && !self.nothing && header.is_visible(wall_ms) {
                    found.push(header.key().to_vec());
                    size += header.key().len();
                }
                let fits = (size + found.len() * MEMORY_PER_KEY) * COPIES < meter.size_left();
                fits && size < FOUND_SIZE_MAX
                    && meter.steps() < PATTERN_STEPS_MAX
                    && meter.result().is_ok()
            });
        meter.result().map(|()| (next.0, found))
    }

    pub fn write(next: u64, found: &[Vec<u8>], reply: &mut ReplyWriter<'_>) {
        reply.array(2);
        reply.bulk(next.to_string().as_bytes());
        reply.array(found.len());
        found.iter().for_each(|key| reply.key(key));
    }
}

struct Slots<'a> {
    store: &'a Store,
    db: Db,
}

impl ScanSource for Slots<'_> {
    fn occupied_slot(&self, from: u32) -> Option<u32> {
        self.store.occupied_slot(self.db, from)
    }

    fn slot(&self, slot: u32) -> (usize, u64) {
        (self.store.slot_len(self.db, Slot(slot)), self.store.layout(self.db, Slot(slot)))
    }

    fn read(&self, slot: u32, mut visit: impl FnMut(KeyHeader<'_>) -> bool) {
        self.store.page(self.db, Slot(slot), PageCursor::default(), |record| {
            visit(KeyHeader::of(record))
        });
    }
}

/// An iteration over a database, some records at a time.
#[derive(Clone, Debug, Hash)]
struct Iteration {
    db: Db,
    /// Number of slots completed. `from` is the slot at which the iteration started.
    done: u32,
    from: u32,
    page: PageCursor,
}

impl Iteration {
    fn new(db: Db, from: u32) -> Self {
        Self { db, done: 0, from, page: PageCursor::default() }
    }

    /// Returns the current slot, or `None` at the end.
    const fn slot(&self, store: &Store) -> Option<Slot> {
        let slots = store.slots();
        if self.done < slots { Some(Slot((self.from + self.done) % slots)) } else { None }
    }

    /// Passes records of the current slot to `look` until it returns false. Returns whether the slot is complete.
    fn step(&mut self, store: &Store, look: impl FnMut(Record<'_>) -> bool) -> bool {
        let Some(slot) = self.slot(store) else { return true };
        match store.page(self.db, slot, self.page, look) {
            Some(rest) => self.page = rest,
            None => {
                let next = store.occupied_slot(self.db, slot.0 + 1);
                self.done += next.unwrap_or_else(|| store.slots()) - slot.0;
                self.page = PageCursor::default();
                return true;
            }
        }
        false
    }

    /// Whether the current slot must be restarted because its table was rehashed.
    fn is_outdated(&self, store: &Store) -> bool {
        let begun = self.page != PageCursor::default();
        begun && self.slot(store).is_some_and(|slot| !self.page.is_of(store.layout(self.db, slot)))
    }
}

/// A KEYS in progress. Keys are encoded as they are found, so that the end takes no longer than a step.
#[derive(Clone, Debug, Hash)]
pub struct KeySearch {
    iteration: Iteration,
    pattern: Box<[u8]>,
    /// If set, only keys that this user may see are returned.
    user: Option<Arc<User>>,
    style: Style,
    /// Number of keys found. `found` holds them encoded for the reply.
    count: usize,
    found: OutBuf,
    /// The values of `count` and `found.len()` before the current slot.
    before_slot: (usize, usize),
    /// The error that has ended the search.
    error: Option<String>,
    claims: Found,
}

impl KeySearch {
    pub fn new(db: Db, pattern: &[u8], style: Style) -> Self {
        let (found, pattern) = (OutBuf::new(), pattern.into());
        let (count, before_slot) = (0, (0, 0));
        let iteration = Iteration::new(db, 0);
        let (claims, user, error) = (Found::default(), None, None);
        Self { iteration, pattern, user, style, count, found, before_slot, error, claims }
    }

    pub fn only_for(self, user: Option<Arc<User>>) -> Self {
        Self { user, ..self }
    }

    /// Returns the encoded size of the keys found so far, in bytes.
    pub fn size(&self) -> usize {
        self.found.len()
    }

    /// Visits the next records. Returns whether the search is finished.
    pub fn step(&mut self, store: &Store, wall_ms: u64, meter: &Meter) -> bool {
        let mut left = SEARCHED_PER_TURN;
        if self.iteration.is_outdated(store) {
            let (count, size) = self.before_slot;
            self.count = count;
            self.found.tail().truncate(size);
        }
        while left > 0 && self.iteration.slot(store).is_some() {
            let Self { iteration, pattern, user, style, count, found, claims, .. } = self;
            let db = iteration.db.number();
            let slot_done = iteration.step(store, |record| {
                left -= 1;
                let seen =
                    user.as_ref().is_none_or(|user| user.sees(record.db.number(), record.key));
                if seen
                    && record.visible(wall_ms).is_some()
                    && glob::matches_metered(pattern, record.key, meter)
                {
                    *count += 1;
                    ReplyWriter::new(found, *style).key(record.key);
                    claims.push(db, record.key, record.version.to_bits());
                }
                if meter.check_size(found.len() * COPIES).is_err()
                    || meter.steps() > PATTERN_STEPS_MAX
                {
                    left = 0;
                }
                left > 0
            });
            if slot_done {
                self.before_slot = (self.count, self.found.len());
            }
            if self.found.len() > FOUND_SIZE_MAX {
                self.error = Some(too_many_keys());
                return true;
            } else if let Err(exceeded) = meter.result() {
                self.error = Some(exceeded.to_string());
                return true;
            }
        }
        self.iteration.slot(store).is_none()
    }

    pub fn write(&self, reply: &mut ReplyWriter<'_>) {
        if let Some(error) = &self.error {
            return reply.error(error);
        }
        self.claims.replied();
        reply.array_of(self.count, self.found.pending());
    }
}

/// Returns one of the keys that exist and that `user` may see, each with the same probability. If such keys are rare
/// among the records, it may find none, and a [`RandomSearch`] must decide.
pub fn draw_key<'s>(
    (store, db): (&'s Store, Db),
    user: Option<&User>,
    wall_ms: u64,
    rng: &mut Rng,
) -> Option<&'s [u8]> {
    let drawn = (0..DRAWS_MAX).map_while(|_| store.draw(db, rng.bits()));
    let mut keys =
        drawn.filter(|record| record.visible(wall_ms).is_some()).map(|record| record.key);
    keys.find(|key| user.is_none_or(|user| user.sees(db.number(), key)))
}

/// A RANDOMKEY for which [`draw_key`] has found nothing. It starts at a random slot, and picks a key from the first
/// slot that has any.
#[derive(Clone, Debug, Hash)]
pub struct RandomSearch {
    iteration: Iteration,
    /// Number of visible records to skip in the slot. If there are too few, the last one is chosen.
    skip: u64,
    rng: Rng,
    /// Number of visible records visited in the slot.
    passed: u64,
    chosen: Option<Vec<u8>>,
    /// If set, only a key that this user may see is returned.
    user: Option<Arc<User>>,
}

impl RandomSearch {
    pub fn new(store: &Store, db: Db, rng: &mut Rng) -> Self {
        let from = rng.below(u64::from(store.slots())) as u32;
        let mut search = Self {
            iteration: Iteration::new(db, from),
            skip: 0,
            rng: Rng::new(rng.bits()),
            passed: 0,
            chosen: None,
            user: None,
        };
        search.begin_slot(store);
        search
    }

    pub fn only_for(self, user: Option<Arc<User>>) -> Self {
        Self { user, ..self }
    }

    fn begin_slot(&mut self, store: &Store) {
        let slot = self.iteration.slot(store);
        let len = slot.map_or(0, |slot| store.slot_len(self.iteration.db, slot));
        (self.skip, self.passed) = (self.rng.below(len.max(1) as u64), 0);
    }

    /// Visits the next records. Returns whether the search is finished, with or without a key.
    pub fn step(&mut self, store: &Store, wall_ms: u64) -> bool {
        if store.live(self.iteration.db) == 0 {
            self.chosen = None;
            return true;
        }
        let mut left = SEARCHED_PER_TURN;
        while left > 0 {
            if self.iteration.slot(store).is_none() {
                return true;
            }
            let Self { iteration, skip, passed, chosen, user, .. } = self;
            let slot_done = iteration.step(store, |record| {
                left -= 1;
                let seen =
                    user.as_ref().is_none_or(|user| user.sees(record.db.number(), record.key));
                if seen && record.visible(wall_ms).is_some() {
                    *chosen = Some(record.key.to_vec());
                    *passed += 1;
                }
                left > 0 && *passed <= *skip
            });
            let enough = self.passed > self.skip;
            if (slot_done || enough) && self.chosen.is_some() {
                return true;
            }
            if slot_done {
                self.begin_slot(store);
            }
        }
        false
    }

    pub fn write(&self, reply: &mut ReplyWriter<'_>) {
        match &self.chosen {
            Some(key) => reply.key(key),
            None => reply.null(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::{NodeId, Version};

    const DB: Db = Db::EVENTUAL;

    fn put(store: &mut Store, key: usize, value: Option<&[u8]>) {
        let key = format!("k{key}");
        let held = store.get(DB, key.as_bytes()).map_or(0, |held| held.version.hlc());
        let version = Version::at(held + 1, NodeId(0), 1);
        store.merge(&Record {
            db: DB,
            key: key.as_bytes(),
            version,
            expires_at_ms: None,
            value,
            is_collection: false,
        });
    }

    #[test]
    fn keys_shows_what_is_there_all_the_time_once_though_tables_grow() {
        let mut store = Store::new(4, 1, 2);
        (0..20_000).for_each(|key| put(&mut store, key, Some(b"v")));
        let mut search = KeySearch::new(DB, b"k*", Style::Plain);
        let (mut turns, mut next) = (0, 20_000);
        while !search.step(&store, 0, &Meter::unlimited()) {
            turns += 1;
            (0..500).for_each(|more| put(&mut store, next + more, Some(b"v")));
            next += 500;
        }
        assert!(turns >= 20_000 / SEARCHED_PER_TURN, "bounded slices: {turns}");
        let text = String::from_utf8_lossy(search.found.pending());
        let mut found: Vec<&str> = text.lines().collect();
        let count = found.len();
        assert_eq!(count, search.count);
        found.sort_unstable();
        found.dedup();
        assert_eq!(found.len(), count, "no key twice");
        for key in 0..20_000 {
            assert!(found.binary_search(&&*format!("k{key}")).is_ok());
        }
    }

    /// Returns the keys of a complete SCAN. `between` may change the store before each step.
    fn scan(stores: &mut [Store], count: u64, between: impl Fn(&mut Store, usize)) -> Vec<String> {
        let (mut cursor, mut keys) = (0, Vec::new());
        for step in 0..100_000 {
            let turn = step % stores.len();
            let store = &mut stores[turn];
            between(store, step);
            let scan = Scan { cursor, pattern: None, count, nothing: false, user: None };
            let mut out = OutBuf::new();
            scan.run(
                store,
                DB,
                0,
                &Meter::unlimited(),
                &mut ReplyWriter::new(&mut out, Style::Plain),
            )
            .unwrap();
            let text = String::from_utf8_lossy(out.pending()).into_owned();
            let mut lines = text.lines().map(str::to_owned);
            let next: u64 = lines.next().expect("a cursor").parse().expect("a number");
            assert!(next < 1 << 53, "{next} is no exact double");
            keys.extend(lines.filter(|line| line.starts_with('k')));
            cursor = next;
            if cursor == 0 {
                keys.sort_unstable();
                keys.dedup();
                return keys;
            }
        }
        panic!("SCAN never ends");
    }

    #[test]
    fn cursors_are_exact_as_doubles_and_miss_nothing_while_tables_change() {
        for slots in [1, 16, base::slot::SLOTS, base::slot::SLOTS_MAX] {
            let mut store = Store::new(slots, 1, u64::MAX);
            (0..3000).for_each(|key| put(&mut store, key, Some(b"v")));
            for count in [1, 10, 1000] {
                let mut still = [store.clone()];
                assert_eq!(scan(&mut still, count, |_, _| ()).len(), 3000, "{slots} slots");
            }
            // The tables grow, and clean up after removed keys.
            let found = scan(&mut [store], 7, |store, step| {
                let key = 3000 + step % 1500;
                put(store, key, Some(b"v"));
                let name = format!("k{}", 3000 + (step + 700) % 1500);
                let held = store.get(DB, name.as_bytes()).map(|held| held.version);
                held.into_iter().for_each(|version| {
                    store.remove(DB, name.as_bytes(), version);
                });
            });
            let missed = (0..3000).find(|key| found.binary_search(&format!("k{key}")).is_err());
            assert_eq!(missed, None, "{slots} slots");
        }
    }

    #[test]
    fn a_random_key_is_found_among_many_deleted_ones_in_bounded_slices() {
        let mut store = Store::new(4, 1, 2);
        (0..50_000).for_each(|key| put(&mut store, key, None));
        let mut rng = Rng::new(1);
        let mut nothing = RandomSearch::new(&store, DB, &mut rng);
        assert!(nothing.step(&store, 0) && nothing.chosen.is_none(), "known without a look");
        put(&mut store, 77, Some(b"v"));
        let mut turns = Vec::new();
        for _ in 0..20 {
            let mut search = RandomSearch::new(&store, DB, &mut rng);
            let mut count = 1;
            while !search.step(&store, 0) {
                count += 1;
            }
            assert_eq!(search.chosen.as_deref(), Some(&b"k77"[..]));
            turns.push(count);
        }
        assert!(turns.iter().any(|turns| *turns > 1), "{turns:?}");
    }
}

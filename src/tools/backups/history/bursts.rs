//! Finds the mass deletions in one database, and tells a mistake from the work that goes on beside it.
//!
//! The log does not say who has deleted a key, so names and times must do. Keys whose names differ only in their ids
//! are a *family*. Families whose deletion begins together are counted together, and apart from all others. A sudden
//! surge within a long run is a mass deletion of its own.

use std::collections::{BTreeMap, HashMap, VecDeque};

use node::backup::Stamp;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Deletions are a mass deletion while each `MASS_KEYS` of them take at most `MASS_MS`.
pub(super) const MASS_KEYS: usize = 100;
pub(super) const MASS_MS: u64 = 1000;
/// A family is counted with the last new one if its first deletion follows within this time.
const TOGETHER_MS: u64 = 250;
/// The rate of a run is measured in intervals of this length.
const INTERVAL_MS: u64 = 100;
/// A surge comes after at least `CALM_MS` of a run, and has `SURGE_FACTOR` times its median rate.
pub(super) const CALM_MS: u64 = 2000;
const SURGE_FACTOR: u64 = 4;
/// How often writes and deletions must alternate in routine work.
const ROUNDS_MIN: u64 = 3;
/// Maximum bytes of the common prefix of deleted keys that are kept.
const PREFIX_SIZE_MAX: usize = 100;
/// Maximum numbers of the bursts of a database, of the intervals of a burst, and of the families that a run names.
const BURSTS_MAX: usize = 64;
const INTERVALS_MAX: usize = 6000;
const RUN_FAMILIES_MAX: usize = 16;
/// Maximum number of families, and of written keys, that are remembered.
pub(super) const REMEMBERED_MAX: usize = 200_000;

/// One or more deletions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) first: Stamp,
    /// The number of the first deletion among the changes of its entry.
    pub(super) place: usize,
    pub(super) last: Stamp,
    pub(super) count: u64,
    /// What all of the keys begin with.
    pub(super) prefix: Vec<u8>,
    pub(super) families: Vec<u64>,
    /// Whether the user has selected any of the keys.
    pub(super) is_selected: bool,
    /// Number of keys that were written just before their deletion, while others were already being deleted.
    fresh: u64,
    /// Number of deletions that follow a write to one of the families.
    rounds: u64,
}

/// The recent deletions in one database.
#[derive(Default)]
pub(super) struct Bursts {
    all: BTreeMap<u64, Burst>,
    /// For each family its burst, and the time of its last deletion.
    families: HashMap<u64, (u64, u64)>,
    /// The newest burst, and when it has last got a new family.
    newest: (u64, u64),
    /// The time of the last write, by the hash of a key of these families.
    written_ms: HashMap<u64, u64>,
    swept_ms: u64,
}

/// The recent deletions of some families.
#[derive(Default)]
struct Burst {
    /// The latest deletions, at most `MASS_KEYS`. Empty during a mass deletion.
    recent: VecDeque<Run>,
    /// The times of the latest deletions, at most `MASS_KEYS`.
    times_ms: VecDeque<u64>,
    /// The mass deletion that is going on: the part that has been searched for surges, and the rest.
    searched: Option<Run>,
    intervals: Vec<Run>,
    was_written: bool,
}

type Emit<'e> = &'e mut dyn FnMut(Run);

impl Run {
    pub(super) fn of(key: &[u8], stamp: Stamp, place: usize, is_selected: bool) -> Self {
        let (prefix, families) =
            (key[..key.len().min(PREFIX_SIZE_MAX)].to_vec(), vec![family(key)]);
        Self {
            first: stamp,
            place,
            last: stamp,
            count: 1,
            prefix,
            families,
            is_selected,
            fresh: 0,
            rounds: 0,
        }
    }

    /// Whether the keys come and go, like the jobs of a queue.
    pub(super) const fn is_routine(&self) -> bool {
        self.rounds >= ROUNDS_MIN && self.fresh * 3 >= self.count * 2
    }

    pub(super) fn append(&mut self, next: Self) {
        let common = self.prefix.iter().zip(next.prefix).take_while(|(own, other)| *own == other);
        self.prefix.truncate(common.count());
        for family in next.families {
            if self.families.len() < RUN_FAMILIES_MAX && !self.families.contains(&family) {
                self.families.push(family);
            }
        }
        self.last = next.last;
        self.count += next.count;
        self.is_selected |= next.is_selected;
        self.fresh += next.fresh;
        self.rounds += next.rounds;
    }
}

impl Bursts {
    pub(super) fn on_write(&mut self, key: &[u8], stamp: Stamp, emit: Emit<'_>) {
        self.maybe_sweep(time_of(stamp), emit);
        if !self.families.is_empty()
            && self.written_ms.len() < REMEMBERED_MAX
            && let Some((number, _)) = self.families.get(&family(key))
            && let Some(burst) = self.all.get_mut(number)
        {
            burst.was_written = true;
            self.written_ms.insert(xxh3_64(key), time_of(stamp));
        }
    }

    /// `deletion` is the run of just this key.
    pub(super) fn on_deletion(&mut self, key: &[u8], mut deletion: Run, emit: Emit<'_>) {
        let (time_ms, family) = (time_of(deletion.first), deletion.families[0]);
        self.maybe_sweep(time_ms, emit);
        let is_recent = |then_ms: u64| then_ms.abs_diff(time_ms) <= MASS_MS;
        let number = match self.families.get(&family) {
            Some(&(number, last_ms)) if is_recent(last_ms) => number,
            _ => {
                let (newest, joined_ms) = self.newest;
                let is_apart =
                    joined_ms.abs_diff(time_ms) > TOGETHER_MS && self.all.len() < BURSTS_MAX;
                self.newest = (newest + u64::from(is_apart), time_ms);
                self.newest.0
            }
        };
        if self.families.len() < REMEMBERED_MAX || self.families.contains_key(&family) {
            self.families.insert(family, (number, time_ms));
        }
        let burst = self.all.entry(number).or_default();
        deletion.fresh = self.written_ms.remove(&xxh3_64(key)).is_some_and(is_recent).into();
        deletion.rounds = std::mem::take(&mut burst.was_written).into();
        burst.add(deletion, emit);
    }

    /// Reports the mass deletions that are still going on, and forgets everything.
    pub(super) fn finish(&mut self, emit: Emit<'_>) {
        std::mem::take(self).all.values_mut().for_each(|burst| burst.end(emit));
    }

    fn maybe_sweep(&mut self, time_ms: u64, emit: Emit<'_>) {
        let is_recent = |then_ms: &u64| then_ms.abs_diff(time_ms) <= MASS_MS;
        if is_recent(&self.swept_ms) {
            return;
        }
        self.swept_ms = time_ms;
        self.families.retain(|_, (_, last_ms)| is_recent(last_ms));
        self.written_ms.retain(|_, written_ms| is_recent(written_ms));
        self.all.retain(|_, burst| {
            let goes_on = burst.times_ms.back().is_some_and(is_recent);
            if !goes_on {
                burst.end(emit);
            }
            goes_on
        });
    }
}

impl Burst {
    fn add(&mut self, deletion: Run, emit: Emit<'_>) {
        let time_ms = time_of(deletion.first);
        self.times_ms.push_back(time_ms);
        while self.times_ms.len() > MASS_KEYS || self.times_ms[0].abs_diff(time_ms) > MASS_MS {
            self.times_ms.pop_front();
        }
        self.recent.push_back(deletion);
        self.recent.drain(..self.recent.len().saturating_sub(self.times_ms.len()));
        if self.times_ms.len() < MASS_KEYS {
            return self.end(emit);
        }
        for next in self.recent.drain(..) {
            match self.intervals.last_mut() {
                Some(last) if time_of(last.first).abs_diff(time_of(next.first)) < INTERVAL_MS => {
                    last.append(next)
                }
                _ => self.intervals.push(next),
            }
        }
        if self.intervals.len() >= INTERVALS_MAX {
            self.emit_surges(emit);
        }
    }

    fn end(&mut self, emit: Emit<'_>) {
        self.emit_surges(emit);
        self.searched.take().into_iter().for_each(emit);
    }

    /// Reports the surges among the intervals, and moves the other intervals to `searched`.
    fn emit_surges(&mut self, emit: Emit<'_>) {
        let intervals = std::mem::take(&mut self.intervals);
        let Some(first) = intervals.first() else { return };
        let calm_until_ms = time_of(self.searched.as_ref().unwrap_or(first).first) + CALM_MS;
        let mut counts = Vec::from_iter(intervals.iter().map(|interval| interval.count));
        counts.sort_unstable();
        let high = counts[counts.len() / 2] * SURGE_FACTOR + MASS_KEYS as u64;
        let (mut is_surge, mut last_peak) = (vec![false; intervals.len() + 1], None);
        for (at, interval) in intervals.iter().enumerate() {
            let time_ms = time_of(interval.first);
            if interval.count > high && time_ms > calm_until_ms + INTERVAL_MS {
                // The first and the last keys of a surge may be in the neighbouring intervals.
                let from = match last_peak {
                    Some((peak, peak_ms)) if time_ms.abs_diff(peak_ms) <= MASS_MS => peak,
                    _ => at.saturating_sub(1),
                };
                is_surge[from..=at + 1].fill(true);
                last_peak = Some((at, time_ms));
            }
        }
        let mut surge = None;
        for (interval, is_surge) in intervals.into_iter().zip(is_surge) {
            if !is_surge {
                surge.take().into_iter().for_each(&mut *emit);
            }
            match if is_surge { &mut surge } else { &mut self.searched } {
                Some(run) => run.append(interval),
                none => *none = Some(interval),
            }
        }
        surge.into_iter().for_each(emit);
    }
}

/// Entries of an earlier release have no time. Each counts as a second, so only the deletions of one entry add up.
pub(super) fn time_of(stamp: Stamp) -> u64 {
    stamp.time_ms.unwrap_or_else(|| stamp.index.wrapping_mul(MASS_MS + 1))
}

/// Returns a hash of the words of a key that are not ids. The last word counts as an id, and so does one with a digit,
/// except for the letters of a word like `job17`.
pub(super) fn family(key: &[u8]) -> u64 {
    let (mut words, mut hash) = (key.split(u8::is_ascii_punctuation).peekable(), 0);
    while let Some(word) = words.next() {
        let digits = word.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
        let letters = &word[..word.len() - digits];
        let is_id = (digits == 0 && words.peek().is_none())
            || (digits > 0 && letters.len() < 3)
            || letters.iter().any(u8::is_ascii_digit)
            || (word.len() >= 4 && word.iter().all(u8::is_ascii_hexdigit));
        if !is_id && !letters.is_empty() {
            hash = xxh3_64_with_seed(letters, hash);
        }
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Workers write and delete 400 keys `app:job:N` a second. After 5 s, 2,000 keys with `prefix` are deleted.
    /// Returns the time, the count and whether it is routine, for each mass deletion.
    fn beside_a_queue(prefix: &str) -> Vec<(u64, u64, bool)> {
        let (mut bursts, mut found) = (Bursts::default(), Vec::new());
        let emit = &mut |run: Run| found.push((time_of(run.first), run.count, run.is_routine()));
        for index in 0..160 {
            let stamp = Stamp { index, term: 1, time_ms: Some(index * 50) };
            let mut keys =
                Vec::from_iter((0..20).map(|job| format!("app:job:{}", index * 20 + job)));
            keys.iter().for_each(|key| bursts.on_write(key.as_bytes(), stamp, emit));
            if index == 100 {
                keys.extend((10_000..12_000).map(|number| format!("{prefix}{number}")));
            }
            for key in keys.iter().map(String::as_bytes) {
                bursts.on_deletion(key, Run::of(key, stamp, 0, true), emit);
            }
        }
        bursts.finish(emit);
        found.sort_unstable();
        found
    }

    #[test]
    fn other_keys_are_counted_apart_from_a_busy_queue() {
        assert_eq!(beside_a_queue("app:session:"), [(0, 3200, true), (5000, 2000, false)]);
    }

    #[test]
    fn a_surge_of_the_same_keys_is_a_mass_deletion_of_its_own() {
        assert_eq!(beside_a_queue("app:job:"), [(0, 3080, true), (4900, 2120, false)]);
    }

    #[test]
    fn ids_do_not_change_the_family() {
        assert_eq!(family(b"user:17:cart"), family(b"user:9f3a-beef:cart"));
        assert_eq!(family(b"session:alice"), family(b"session:bob"));
        assert_ne!(family(b"job17"), family(b"session17"));
    }
}

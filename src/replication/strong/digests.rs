//! Checks that all members have equal tables, a few slots at a time.
//!
//! The leader periodically ends an entry with the digest of some slots. A member that applies the entry has the same
//! state at that point, so it must compute the same digest. A difference is reported, and never silently repaired.
//!
//! No digest reads the scratch file (D10). A leader with cold values logs digests of the keys' headers, and a member
//! with cold values checks only those.

use base::{
    probe::{Mutant, planted},
    record::fields::{Body, Fields},
    time::{Instant, Millis},
};
use data::store::strong::{Coverage, StrongDb, Tables};
use raft::Position;

/// Minimum time between two digests. A digest that has covered a multiple of `SIZE` is followed by the same multiple of
/// this pause.
const PAUSE: Millis = Millis(100);
/// No more slots are added to a digest once it has covered this many bytes: a tenth of a millisecond of work.
const SIZE: usize = 256 * 1024;
/// Slots larger than this many bytes are skipped, because hashing them would stall the turn.
const SLOT_SIZE_MAX: usize = 32 * 1024 * 1024;

/// The digest of the slots `first..end` of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Digest {
    pub(crate) coverage: Coverage,
    db: StrongDb,
    first: u32,
    end: u32,
    sum: u128,
}

#[derive(Clone, Debug, Default, Hash)]
pub struct Digests {
    /// On a leader: the database and slot at which the next digest starts. `due` is its earliest time.
    next: (StrongDb, u32),
    due: Instant,
    /// Number of the leader's digests that this node has checked. `differed` counts those that did not match.
    pub checked: u64,
    pub differed: u64,
}

impl Digest {
    pub(crate) fn encode(&self, out: Body<'_>) {
        out.u8(self.db.number()).u32(self.first).u32(self.end).rest(&self.sum.to_le_bytes());
    }

    pub(crate) fn decode(coverage: Coverage, fields: &mut Fields<'_>) -> Option<Self> {
        let (db, first, end) = (StrongDb::new(fields.u8()?)?, fields.u32()?, fields.u32()?);
        Some(Self {
            coverage,
            db,
            first,
            end,
            sum: u128::from_le_bytes(fields.rest()?.try_into().ok()?),
        })
    }
}

impl Digests {
    /// On a leader: returns the next digest, if one is due.
    pub(crate) fn poll(&mut self, now: Instant, tables: &Tables) -> Option<Digest> {
        if now < self.due {
            return None;
        }
        let (db, first) = self.next;
        let end = if tables.keys.counts(db).keys == 0 { tables.keys.slots() } else { first };
        let coverage = coverage_of(tables);
        let (mut digest, mut size, mut next) =
            (Digest { coverage, db, first, end, sum: 0 }, 0, end);
        while size < SIZE && next < tables.keys.slots() {
            let (sum, more) = tables.keys.digest_of((db, next), coverage, SLOT_SIZE_MAX);
            (next, size) = (next + 1, size + more);
            let Some(sum) = sum else { break };
            (digest.sum, digest.end) = (digest.sum.wrapping_add(sum), next);
        }
        let after = StrongDb::new(db.number() + 1).unwrap_or_default();
        self.next = if next < tables.keys.slots() { (db, next) } else { (after, 0) };
        self.due = now + Millis(PAUSE.0 * (size / SIZE).max(1) as u64);
        Some(digest)
    }

    /// Compares a digest from the entry being applied with this node's tables, and counts and logs a mismatch.
    pub(crate) fn check(
        &mut self,
        at: Position,
        Digest { coverage, db, first, end, sum }: Digest,
        tables: &Tables,
    ) {
        if coverage == Coverage::Values && coverage_of(tables) == Coverage::Headers {
            return;
        }
        let add = |own: u128, slot| {
            Some(own.wrapping_add(tables.keys.digest_of((db, slot), coverage, SLOT_SIZE_MAX).0?))
        };
        let filled = if tables.keys.counts(db).keys == 0 { 0 } else { tables.keys.slots() };
        self.checked += 1;
        if (first..end.min(filled)).try_fold(0, add) != Some(sum) {
            self.differed += 1;
            // The same slots differ again in each pass, so not every mismatch is logged.
            if self.differed.is_power_of_two() {
                let (database, slots) = (db.number(), first..end);
                tracing::error!(entry = %at, database, ?slots, "keys of this node differ from the leader's");
            }
        }
    }
}

/// Returns the most that a digest of these tables can cover.
fn coverage_of(tables: &Tables) -> Coverage {
    let is_hot = tables.cold_memory() == 0 || planted(Mutant::DigestReadsPages);
    if is_hot { Coverage::Values } else { Coverage::Headers }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use base::record::{Db, Record, Version};
    use data::store::spill::{MemoryScratch, SpillFile, SpillSizes};

    /// Returns tables whose keys are all in one slot, like those of a queue with a hash tag.
    fn tables(keys: usize, value: &[u8]) -> Tables {
        let mut tables = Tables::new(4, 1);
        for key in (0..keys).map(|at| format!("{{jobs}}{at}")) {
            let (key, version, value) = (key.as_bytes(), Version::from_bits(1), Some(value));
            let record = Record {
                db: Db::STRONG,
                key,
                version,
                expires_at_ms: None,
                value,
                is_collection: false,
            };
            tables.put(StrongDb::FIRST, tables.keys.key(key), &record);
        }
        tables
    }

    #[test]
    fn a_large_slot_is_followed_by_a_long_pause() {
        for (value_size, pauses) in [(1, 1), (SIZE, 10)] {
            let mut digests = Digests::default();
            digests.poll(Instant::ZERO, &tables(10, &vec![0; value_size])).unwrap();
            assert_eq!(digests.due, Instant::ZERO + Millis(pauses * PAUSE.0));
        }
    }

    /// Returns (digests checked, digests that differed, pages read).
    fn compare(leader: (&[u8], bool), member: (&[u8], bool)) -> (u64, u64, u64) {
        let file = SpillFile::new(Arc::new(MemoryScratch::default()), SpillSizes::DEFAULT);
        let [leader, member] = [leader, member].map(|(value, is_cold)| {
            let mut tables = tables(10, value);
            tables.spill_to(Arc::clone(&file));
            tables.set_hot_max(if is_cold { 0 } else { u64::MAX });
            while tables.balance() {}
            tables
        });
        let mut digests = Digests::default();
        let digest = digests.poll(Instant::ZERO, &leader).unwrap();
        digests.check(Position::default(), digest, &member);
        (digests.checked, digests.differed, file.stats().reads)
    }

    #[test]
    fn no_digest_reads_a_cold_value() {
        let (value, longer) = (&[1; 100][..], &[1; 101][..]);
        assert_eq!(compare((value, true), (value, true)), (1, 0, 0));
        assert_eq!(compare((value, true), (value, false)), (1, 0, 0));
        assert_eq!(compare((value, true), (longer, false)), (1, 1, 0));
        assert_eq!(compare((value, false), (value, true)), (0, 0, 0));
        base::probe::plant(Some(Mutant::DigestReadsPages));
        assert_eq!(compare((value, true), (value, true)), (1, 0, 2));
    }

    #[test]
    fn an_empty_database_differs_from_one_with_a_key() {
        for (leader, member) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let mut digests = Digests::default();
            let digest = digests.poll(Instant::ZERO, &tables(leader, b"v")).unwrap();
            digests.check(Position::default(), digest, &tables(member, b"v"));
            assert_eq!(digests.differed, u64::from(leader != member));
        }
    }
}

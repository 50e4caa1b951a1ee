//! The upgrade from a release before Raft: the *initial import*, which takes the first entries of every log
//! (`docs/internals/bootstrap.md#the-initial-import`).
//!
//! A directory of such a release, or of a backup that it made, has an *old table*: the records of database 0 with their
//! versions. A leader that has merged the old tables of enough members appends the result, slot by slot, before it runs
//! any request. The next leader continues with the first slot that is not committed. The last of these entries sets the
//! base of all versions. A new cluster has only that last entry.

use base::{
    record::{
        Db, Version,
        fields::{Body, Fields},
    },
    rng::Rng,
    slot::Slot,
};
use data::store::{
    PageCursor, Store,
    strong::{Change, StrongDb},
};
use raft::Term;

/// An import entry is closed once it has this many bytes of records.
const ENTRY_SIZE: usize = 256 * 1024;
/// The gap between the versions of an old table and those of the log, in the high half of a version. Ballots that no
/// disk has recorded may have been used, and clients may hold fencing tokens from them.
const ABOVE_OLD: u64 = 1 << 48;
/// Number of values from which the version base is randomly chosen, so that two clusters don't give the same version to
/// different data.
const BASES: u64 = 1 << 32;
/// By how much the high half of a restored cluster's first version grows with each millisecond of the wall clock. A
/// later restore takes that half as its term, which then still fits into the float of a metric.
const RESTORED_PER_MS: u64 = 1 << 12;
/// If a backup is ahead of that clock, the base grows by one in this many milliseconds, which outruns all elections.
const BASE_STEP_MS: u64 = 16;

/// The progress of the import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Import {
    /// The log contains the old records of all slots before this one.
    pub next_slot: u32,
    /// Added to the leader's term to form the high half of a version, so versions jump when terms do (L12). It is 0
    /// before the last import entry.
    pub(crate) version_base: u64,
}

impl Import {
    #[inline]
    pub const fn is_done(self) -> bool {
        self.version_base > 0
    }

    /// Returns the version above which the leader of `term` assigns its versions.
    pub const fn floor(self, term: Term) -> Version {
        Version::from_bits((self.version_base.saturating_add(term.0) as u128) << 64)
    }

    /// Takes the high half of `version` as the base, if there is none. A damaged checkpoint can lose the base and keep
    /// the keys.
    pub(crate) const fn or_base_of(self, version: Version) -> Self {
        if self.is_done() {
            self
        } else {
            Self { version_base: (version.to_bits() >> 64) as u64, ..self }
        }
    }

    pub(crate) fn encode(self, out: Body<'_>) -> Body<'_> {
        out.u32(self.next_slot).u64(self.version_base)
    }

    pub(crate) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        Some(Self { next_slot: fields.u32()?, version_base: fields.u64()? })
    }
}

/// A leader's cursor in its old table.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Importer {
    slot: u32,
    page: PageCursor,
    /// The highest version known to the old tables.
    highest: Version,
    is_done: bool,
}

impl Importer {
    /// Continues after the committed part of the import.
    pub(crate) fn new(committed: Import, highest: Version) -> Self {
        Self { slot: committed.next_slot, page: PageCursor::default(), highest, is_done: false }
    }

    /// Whether the last import entry has been written.
    pub(crate) const fn is_done(&self) -> bool {
        self.is_done
    }

    /// Appends the puts of the next entry. Returns the progress that this entry must record.
    pub(crate) fn write(
        &mut self,
        old: &Store,
        (term, wall_ms): (Term, u64),
        rng: &mut Rng,
        entry: &mut Vec<u8>,
    ) -> Import {
        while self.slot < old.slots() && entry.len() < ENTRY_SIZE {
            let rest = old.page(Db::STRONG, Slot(self.slot), self.page, |record| {
                self.highest = self.highest.max(record.version);
                if record.value.is_some() {
                    Change::Put { db: StrongDb::FIRST, record }.encode(entry);
                }
                entry.len() < ENTRY_SIZE
            });
            self.page = rest.unwrap_or_default();
            self.slot += u32::from(rest.is_none());
        }
        self.is_done = self.slot >= old.slots();
        let version_base = if self.is_done { self.version_base(term, wall_ms, rng) } else { 0 };
        Import { next_slot: self.slot, version_base }
    }

    /// A restored cluster, whose term is the high half of its backup's version, goes by the wall clock. So its versions
    /// also exceed those of clusters that were restored earlier from that backup, or from another of the same cluster.
    fn version_base(&self, term: Term, wall_ms: u64, rng: &mut Rng) -> u64 {
        let highest = (self.highest.to_bits() >> 64) as u64;
        let above = if highest < term.0 { 0 } else { highest.saturating_add(ABOVE_OLD) };
        if term.0 < BASES {
            return above.saturating_add(BASES + rng.below(BASES));
        }
        let random = rng.below(RESTORED_PER_MS);
        let by_clock = wall_ms.saturating_mul(RESTORED_PER_MS).saturating_add(random);
        let least = BASES + wall_ms / BASE_STEP_MS + random % BASE_STEP_MS;
        above.saturating_add(least).max(by_clock.saturating_sub(term.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    /// Returns the high half of the first version of a cluster that is restored from a backup with this high half.
    fn restored(backup: u64, wall_ms: u64, rng: &mut Rng) -> u64 {
        let importer =
            Importer::new(Import::default(), Version::from_bits(u128::from(backup) << 64));
        importer.version_base(Term(backup + 1), wall_ms, rng) + backup + 1
    }

    #[test]
    fn a_later_restore_begins_above_an_earlier_one() {
        let rng = &mut Rng::new(1);
        for backup in [BASES + 5, NOW_MS * RESTORED_PER_MS, 1 << 60] {
            let mut last = backup + BASES;
            for round in 0..100 {
                // Each backup is older by one election, and each cluster has had ten more.
                let first = restored(backup + 100 - round, NOW_MS + round * 1000, rng);
                assert!(first > last + 10, "backup {backup}, round {round}");
                last = first;
            }
        }
    }
}

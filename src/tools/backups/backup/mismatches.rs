//! Counts the changes in a data directory that don't fit their collection, which a starting node therefore
//! skips.
//!
//! An edit names the version that it was made for, and addresses elements by rank. So it is enough to keep the version
//! and the length of each collection, and none of its elements.

use std::collections::HashMap;

use base::record::Record;
use data::store::strong::{Base, Change, Copied, StrongDb, Tables};

/// The version and the number of elements of each collection in one database, by key.
type Summaries = HashMap<Box<[u8]>, (Base, usize)>;

pub(super) struct MismatchCounter {
    databases: [Summaries; StrongDb::STORED_COUNT],
    /// Holds the last collection that was put, in order to count its elements.
    scratch: Tables,
    pub(super) count: u64,
}

impl MismatchCounter {
    pub(super) fn new() -> Self {
        Self { databases: Default::default(), scratch: Tables::new(1, 0), count: 0 }
    }

    /// Applies the next committed change, and counts it if it does not fit.
    pub(super) fn take(&mut self, change: Change<'_>) {
        self.count += u64::from(self.apply(change).is_none());
    }

    fn apply(&mut self, change: Change<'_>) -> Option<()> {
        match change {
            Change::Put { db, record } if record.is_collection => {
                let summary = (Base::of(record.version), self.len_of(record)?);
                self.of(db).insert(record.key.into(), summary);
            }
            Change::Put { db, record: Record { key, .. } } | Change::Delete { db, key, .. } => {
                self.of(db).remove(key);
            }
            Change::Edit { db, version, key, base, steps, .. } => {
                let summary = self.of(db).get_mut(key).filter(|(current, _)| *current == base)?;
                *summary = (Base::of(version), steps.effect_on(summary.1)?.len);
            }
            Change::Deadline { db, version, key, base, .. } => {
                let summary = self.of(db).get_mut(key).filter(|(current, _)| *current == base)?;
                summary.0 = Base::of(version);
            }
            Change::Copy { db, version, key, from: (other, source, Copied::Collection(base)) } => {
                let (_, len) =
                    *self.of(other).get(source).filter(|(current, _)| *current == base)?;
                self.of(db).insert(key.into(), (Base::of(version), len));
            }
            // These changes apply only to strings.
            Change::Copy { db, key, from: (other, source, _), .. } => {
                (!self.of(other).contains_key(source)).then_some(())?;
                self.of(db).remove(key);
            }
            Change::Expire { db, key, .. } | Change::Splice { db, key, .. } => {
                return (!self.of(db).contains_key(key)).then_some(());
            }
            Change::Flush { db, .. } => *self.of(db) = Summaries::new(),
            Change::Swap { db, other, .. } => {
                self.databases.swap(db.number().into(), other.number().into());
            }
            Change::Following { .. }
            | Change::Library { .. }
            | Change::ShardState { .. }
            | Change::User { .. }
            | Change::Note(_) => {}
        }
        Some(())
    }

    fn of(&mut self, db: StrongDb) -> &mut Summaries {
        &mut self.databases[usize::from(db.number())]
    }

    fn len_of(&mut self, record: Record<'_>) -> Option<usize> {
        let (db, tables) = (StrongDb::FIRST, &mut self.scratch);
        tables.apply_at(Change::Put { db, record: Record { key: b"", ..record } }, None);
        Some(tables.keys.collection_of(db, b"")?.elements.len())
    }
}

#[cfg(test)]
mod tests {
    use base::{
        record::{Db, Version},
        rng::Rng,
    };
    use data::store::{sequence::Edit, strong::Kind};

    use super::*;

    #[test]
    fn a_change_is_a_mismatch_if_the_tables_skip_it() {
        let (rng, mut tables, mut mismatches) =
            (&mut Rng::new(1), Tables::new(1, 0), MismatchCounter::new());
        for step in 1..20_000 {
            let [db, other] = [(); 2].map(|()| StrongDb::new(rng.below(2) as u8).unwrap());
            let (key, source) = (&[rng.below(3) as u8], &[rng.below(3) as u8]);
            let (version, is_stale) = (Version::from_bits(step), rng.below(10) == 0);
            let base = |db, key| {
                let current = tables.keys.get(db, key).filter(|_| !is_stale);
                Base::of(current.map_or(Version::NONE, |current| current.version))
            };
            let (mut edit, rank) = (Edit::new(), rng.below(4) as usize);
            match rng.below(4) {
                0 => edit.insert(rank, &[b"inserted"]),
                1 => edit.remove(rank..rank + 2),
                _ => edit.push(&[b"pushed"]),
            }
            let put = |value: &'static [u8], is_collection| {
                let (value, expires_at_ms) = (Some(value), None);
                let record =
                    Record { db: Db::STRONG, key, version, expires_at_ms, value, is_collection };
                Change::Put { db, record }
            };
            let (steps, expires_at_ms) = (edit.steps(), None);
            let change = match rng.below(60) {
                0 => Change::Flush { db, version },
                1..4 if db != other => Change::Swap { db, version, other },
                4 => Change::Delete { db, version, key },
                5 => Change::Expire { db, version, key, at_ms: Some(1) },
                6 => Change::Splice { db, version, key, offset: 0, bytes: b"x" },
                7 => put(b"string", false),
                8..12 => put(&[Kind::List as u8], true),
                12..18 => {
                    let copied = Copied::Collection(base(other, source));
                    Change::Copy { db, version, key, from: (other, source, copied) }
                }
                18 => Change::Copy { db, version, key, from: (other, source, Copied::String) },
                19 => Change::Copy { db, version, key, from: (other, source, Copied::MovedString) },
                _ => Change::Edit { db, version, key, base: base(db, key), expires_at_ms, steps },
            };
            tables.apply_at(change, None);
            mismatches.take(change);
            assert_eq!(mismatches.count, tables.skipped, "{change:?}");
        }
        assert!((2000..15_000).contains(&mismatches.count), "{}", mismatches.count);
    }
}

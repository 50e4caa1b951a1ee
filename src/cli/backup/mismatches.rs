//! Counts the misfits in a data directory: changes that don't fit their collection, which a starting node therefore
//! skips.
//!
//! An edit names the version that it was made for, and addresses elements by rank. So it is enough to keep the version
//! and the length of each collection, and none of its elements.

use std::collections::HashMap;

use base::record::Record;
use data::store::strong::{Base, Change, StrongDb, Tables};

/// The version and the number of elements of each collection in one database, by key.
type Outlines = HashMap<Box<[u8]>, (Base, usize)>;

pub(super) struct Misfits {
    databases: [Outlines; StrongDb::COUNT],
    /// Holds the last collection that was put, in order to count its elements.
    scratch: Tables,
    pub(super) count: u64,
}

impl Misfits {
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
                let outline = (Base::of(record.version), self.len_of(record)?);
                self.of(db).insert(record.key.into(), outline);
            }
            Change::Put { db, record: Record { key, .. } } | Change::Delete { db, key, .. } => {
                self.of(db).remove(key);
            }
            Change::Edit { db, version, key, base, steps, .. } => {
                let outline = self.of(db).get_mut(key).filter(|(held, _)| *held == base)?;
                *outline = (Base::of(version), steps.effect_on(outline.1)?.len);
            }
            Change::Copy { db, version, key, from: (other, source, base) } => {
                let (_, len) = *self.of(other).get(source).filter(|(held, _)| *held == base)?;
                self.of(db).insert(key.into(), (Base::of(version), len));
            }
            // These changes apply only to strings.
            Change::Expire { db, key, .. } | Change::Splice { db, key, .. } => {
                return (!self.of(db).contains_key(key)).then_some(());
            }
            Change::Flush { db, .. } => *self.of(db) = Outlines::new(),
            Change::Swap { db, other, .. } => {
                self.databases.swap(db.number().into(), other.number().into());
            }
            Change::Layout { .. } | Change::Note(_) => {}
        }
        Some(())
    }

    fn of(&mut self, db: StrongDb) -> &mut Outlines {
        &mut self.databases[usize::from(db.number())]
    }

    fn len_of(&mut self, record: Record<'_>) -> Option<usize> {
        let (db, tables) = (StrongDb::FIRST, &mut self.scratch);
        tables.apply_at(Change::Put { db, record: Record { key: b"", ..record } }, None);
        Some(tables.collection(db, tables.find(db, tables.key(b""))?)?.elements.len())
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
    fn a_change_is_a_misfit_if_the_tables_pass_over_it() {
        let (rng, mut tables, mut misfits) = (&mut Rng::new(1), Tables::new(1, 0), Misfits::new());
        for step in 1..20_000 {
            let [db, other] = [(); 2].map(|()| StrongDb::new(rng.below(2) as u8).unwrap());
            let (key, source) = (&[rng.below(3) as u8], &[rng.below(3) as u8]);
            let (version, is_stale) = (Version::from_bits(step), rng.below(10) == 0);
            let base = |db, key| {
                let held = tables.get(db, key).filter(|_| !is_stale);
                Base::of(held.map_or(Version::NONE, |held| held.version))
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
                    Change::Copy { db, version, key, from: (other, source, base(other, source)) }
                }
                _ => Change::Edit { db, version, key, base: base(db, key), expires_at_ms, steps },
            };
            tables.apply_at(change, None);
            misfits.take(change);
            assert_eq!(misfits.count, tables.skipped(), "{change:?}");
        }
        assert!((2000..15_000).contains(&misfits.count), "{}", misfits.count);
    }
}

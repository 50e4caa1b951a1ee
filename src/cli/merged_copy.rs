//! Replays the entries of a data directory to one record per key, in bounded memory.
//!
//! When the records outgrow the limit, they and all later entries are spread over temporary files by a hash of
//! the key. Each file has the entries of its keys in their order, and is then replayed in the same way.

use std::{
    fs::File,
    hash::{BuildHasher as _, RandomState},
    io::{self, Seek as _},
    path::Path,
};

use base::record::{Db, RECORD_SIZE_MAX, Record, Version};
use data::store::Store;
use log::{
    Entry,
    archive::{Reader, Writer},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of records in memory. One key can't be spread, so each must fit.
pub(super) const MEMORY_MAX: u64 = RECORD_SIZE_MAX as u64;
/// Temporary files of one level. Each level takes this many times more data.
const PARTS: usize = 64;

/// Takes an entry, and the share of the work that is done, from 0 to 1.
type Visit<'a> = dyn FnMut(Entry<'_>, f64) -> io::Result<()> + 'a;

pub(super) struct MergedCopy<'a> {
    folder: &'a Path,
    memory_max: u64,
    /// Nobody who knows the keys can aim at one part or bucket.
    seed: u64,
    store: Store,
    parts: Vec<Writer<File>>,
    flushed: [Version; Db::STORED_COUNT],
    bound: u64,
}

impl<'a> MergedCopy<'a> {
    pub(super) fn new(folder: &'a Path, memory_max: u64) -> Self {
        let seed = RandomState::new().hash_one(0);
        let (store, flushed) = (Store::new(1, 0, seed), [Version::NONE; Db::STORED_COUNT]);
        Self { folder, memory_max, seed, store, parts: Vec::new(), flushed, bound: 0 }
    }

    pub(super) fn take(&mut self, entry: Entry<'_>) -> io::Result<()> {
        match entry {
            Entry::Record(Record { db: Db::USERS, .. }) => {}
            Entry::Record(Record { key, .. }) | Entry::Drop { key, .. }
                if !self.parts.is_empty() =>
            {
                self.parts[xxh3_64_with_seed(key, self.seed) as usize % PARTS].push(entry)?;
            }
            Entry::Record(record) => {
                self.store.merge(&record);
                // The same key in several databases stays together, so the limit is for each.
                if self.store.bytes(record.db) > self.memory_max {
                    self.spill()?;
                }
            }
            Entry::Drop { db, key, version } => {
                self.store.remove(db, key, version);
            }
            Entry::Flush { db, version } => {
                self.flushed[db.index()] = self.flushed[db.index()].max(version);
            }
            Entry::Bound { hlc } => self.bound = self.bound.max(hlc),
            // Of this replica alone; the cluster that the backup ends up in makes its own.
            Entry::Copied { .. }
            | Entry::Watermark { .. }
            | Entry::Horizon { .. }
            | Entry::Formed { .. }
            | Entry::Known { .. }
            | Entry::Map { .. }
            | Entry::Cluster { .. }
            | Entry::PeerLog { .. }
            | Entry::Protocol { .. }
            | Entry::Promise { .. } => {}
        }
        Ok(())
    }

    /// Passes on what a node would hold after a start.
    pub(super) fn finish(self, visit: &mut Visit<'_>) -> io::Result<()> {
        visit(Entry::Bound { hlc: self.bound }, 0.0)?;
        for (db, version) in Db::ALL.into_iter().zip(self.flushed) {
            if version > Version::NONE {
                visit(Entry::Flush { db, version }, 0.0)?;
            }
        }
        self.drain(0.0, 1.0, visit)
    }

    fn spill(&mut self) -> io::Result<()> {
        let part = |_| Writer::new(tempfile::tempfile_in(self.folder)?, 0);
        self.parts = (0..PARTS).map(part).collect::<Result<_, _>>()?;
        let store = std::mem::replace(&mut self.store, Store::new(1, 0, self.seed));
        records(&store).try_for_each(|record| self.take(Entry::Record(record)))
    }

    /// Passes on the records, which are `share` of all and come after `done` of them.
    fn drain(self, done: f64, share: f64, visit: &mut Visit<'_>) -> io::Result<()> {
        let Self { folder, memory_max, store, parts, flushed, .. } = self;
        let mut alive =
            records(&store).filter(|record| record.version > flushed[record.db.index()]);
        alive.try_for_each(|record| visit(Entry::Record(record), done))?;
        let files: Vec<_> = parts.into_iter().map(Writer::finish).collect::<Result<_, _>>()?;
        let share = share / PARTS as f64;
        for (index, (mut file, _)) in files.into_iter().enumerate() {
            let mut part = Self { flushed, ..Self::new(folder, memory_max) };
            file.rewind()?;
            let mut reader = Reader::new(file)?;
            while let Some(block) = reader.next_block()? {
                block.into_iter().try_for_each(|entry| part.take(entry))?;
            }
            drop(reader);
            part.drain(done + share * index as f64, share, visit)?;
        }
        Ok(())
    }
}

fn records(store: &Store) -> impl Iterator<Item = Record<'_>> {
    Db::ALL.into_iter().flat_map(|db| store.records(db))
}

#[cfg(test)]
mod tests {
    use base::{record::NodeId, rng::Rng};

    use super::*;

    /// The limits lead to no, one and two levels of files.
    #[test]
    fn the_result_is_that_of_a_store_whatever_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        for memory_max in [MEMORY_MAX, 2000, 200] {
            let (mut rng, mut store) = (Rng::new(memory_max), Store::new(1, 0, 0));
            let mut copy = MergedCopy::new(folder.path(), memory_max);
            for step in 1..3000 {
                let (db, key) = (Db::ALL[rng.below(3) as usize], &rng.below(300).to_le_bytes());
                let version = Version::at(step + rng.below(500), NodeId(0), step);
                let held = store.get(db, key).map(|held| held.version);
                let entry = if step == 1500 {
                    store.flush(db, version);
                    Entry::Flush { db, version }
                } else if let Some(version) = held.filter(|_| step % 4 == 0) {
                    store.remove(db, key, version);
                    Entry::Drop { db, key, version }
                } else {
                    let value = (step % 5 > 0).then_some(&b"v"[..]);
                    let record = Record { db, key, version, expires_at_ms: None, value };
                    store.merge(&record);
                    Entry::Record(record)
                };
                copy.take(entry).unwrap();
                assert!(copy.store.bytes(db) <= memory_max);
            }
            let mut tick_off = |entry: Entry<'_>, _| {
                if let Entry::Record(record) = entry {
                    assert_eq!(store.get(record.db, record.key), Some(record));
                    store.remove(record.db, record.key, record.version);
                }
                Ok(())
            };
            copy.finish(&mut tick_off).unwrap();
            assert_eq!(records(&store).count(), 0);
        }
    }
}

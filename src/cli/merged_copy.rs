//! Replays the entries of a data directory to one record per key, in bounded memory.
//!
//! When the records outgrow the limit, they and all later entries are spread over temporary files by a hash of
//! the key. Each file has the entries of its keys in their order, and is then replayed in the same way. A change of the
//! strong databases is an [`Entry::Strong`] there, and one of whole databases goes to every file.

use std::{
    fs::File,
    hash::{BuildHasher as _, RandomState},
    io::{self, Seek as _},
    path::Path,
};

use base::{
    record::{Db, RECORD_SIZE_MAX, Record, Version},
    slot::Slot,
};
use data::store::{
    Store,
    strong::{Change, StrongDb, Tables},
};
use log::{
    Entry,
    archive::{Reader, Writer},
};
use node::backup::BackupWriter;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of records in memory. One key can't be spread, so each must fit.
pub(super) const MEMORY_MAX: u64 = RECORD_SIZE_MAX as u64;
/// Temporary files of one level. Each level takes this many times more data.
const PARTS: usize = 64;

/// Takes an entry, and the share of the work that is done, from 0 to 1.
type Visit<'a> = dyn FnMut(Entry<'_>, f64) -> io::Result<()> + 'a;

/// The same for a record of this strong database, or else of its own.
type VisitRecord<'a> = dyn FnMut(Option<StrongDb>, Record<'_>, f64) -> io::Result<()> + 'a;

/// What the strong databases of a directory are.
#[derive(Clone, Copy, Debug)]
pub(super) enum Strong {
    /// The keys of the log, at this version. The old table is left out.
    Image(Version),
    /// Database 0 of a release before Raft. The log has replaced its records in the slots before `next_slot`.
    OldTable { next_slot: u32, slots: u32 },
}

impl Strong {
    /// Whether a record of the old table counts, if the log lacks its key.
    fn keeps_old(self, key: &[u8]) -> bool {
        match self {
            Self::Image(_) => false,
            Self::OldTable { next_slot, slots } => {
                next_slot == 0 || Slot::of(key, slots).0 >= next_slot
            }
        }
    }
}

pub(super) struct MergedCopy<'a> {
    folder: &'a Path,
    memory_max: u64,
    /// Nobody who knows the keys can aim at one part or bucket.
    seed: u64,
    store: Store,
    tables: Tables,
    parts: Vec<Writer<File>>,
    flushed: [Version; Db::STORED_COUNT],
    bound: u64,
}

impl<'a> MergedCopy<'a> {
    pub(super) fn new(folder: &'a Path, memory_max: u64) -> Self {
        let seed = RandomState::new().hash_one(0);
        let (store, flushed) = (Store::new(1, 0, seed), [Version::NONE; Db::STORED_COUNT]);
        let tables = Tables::new(1, seed);
        Self { folder, memory_max, seed, store, tables, parts: Vec::new(), flushed, bound: 0 }
    }

    /// Takes an entry of the directory. For the strong databases there is [`Self::change`].
    pub(super) fn take(&mut self, entry: Entry<'_>) -> io::Result<()> {
        match entry {
            Entry::Record(Record { db: Db::USERS, .. }) => {}
            Entry::Record(Record { key, .. }) | Entry::Drop { key, .. }
                if !self.parts.is_empty() =>
            {
                self.part_of(key).push(entry)?;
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
            | Entry::Promise { .. }
            | Entry::Strong(_) => {}
        }
        Ok(())
    }

    /// Takes a committed change of the strong databases.
    pub(super) fn change(&mut self, change: Change<'_>) -> io::Result<()> {
        if self.parts.is_empty() {
            self.tables.apply_at(change, None);
            while self.tables.has_garbage() {
                self.tables.free_garbage();
            }
            let is_full = change.key().is_some_and(|(db, _)| self.is_full(db));
            return if is_full { self.spill() } else { Ok(()) };
        }
        let mut encoded = Vec::new();
        change.encode(&mut encoded);
        match change.key() {
            Some((_, key)) => self.part_of(key).push(Entry::Strong(&encoded)),
            None => self.parts.iter_mut().try_for_each(|part| part.push(Entry::Strong(&encoded))),
        }
    }

    /// Passes on what a node would hold after a start.
    pub(super) fn finish(self, strong: Strong, visit: &mut Visit<'_>) -> io::Result<()> {
        let version = if let Strong::Image(version) = strong { Some(version) } else { None };
        visit(Entry::Bound { hlc: self.bound }, 0.0)?;
        for (db, flushed) in Db::ALL.into_iter().zip(self.flushed) {
            if flushed > Version::NONE && (db != Db::STRONG || version.is_none()) {
                visit(Entry::Flush { db, version: flushed }, 0.0)?;
            }
        }
        let begin = |version| BackupWriter::begin(version, |part| visit(Entry::Strong(part), 0.0));
        let mut image = version.map(begin).transpose()?;
        self.drain(strong, (0.0, 1.0), &mut |db, record, done| match image.as_mut().zip(db) {
            Some((image, db)) => image.push((db, record), |part| visit(Entry::Strong(part), done)),
            None => visit(Entry::Record(record), done),
        })?;
        image.map_or(Ok(()), |mut image| image.finish(|part| visit(Entry::Strong(part), 1.0)))
    }

    /// Whether the strong databases must be spread, after a change in this one. No file gets less than one key, which
    /// each database may have.
    fn is_full(&self, db: StrongDb) -> bool {
        let (keys, bytes) = self.tables.keys_and_bytes();
        bytes > self.memory_max
            && (keys > StrongDb::COUNT as u64 || self.tables.counts(db).bytes > self.memory_max)
    }

    fn part_of(&mut self, key: &[u8]) -> &mut Writer<File> {
        &mut self.parts[xxh3_64_with_seed(key, self.seed) as usize % PARTS]
    }

    fn spill(&mut self) -> io::Result<()> {
        let part = |_| Writer::new(tempfile::tempfile_in(self.folder)?, 0);
        self.parts = (0..PARTS).map(part).collect::<Result<_, _>>()?;
        let store = std::mem::replace(&mut self.store, Store::new(1, 0, self.seed));
        records(&store).try_for_each(|record| self.take(Entry::Record(record)))?;
        let tables = std::mem::replace(&mut self.tables, Tables::new(1, self.seed));
        tables.records().try_for_each(|(db, record)| self.change(Change::Put { db, record }))
    }

    /// Passes on the records, which are `share` of all and come after `done` of them.
    fn drain(
        self,
        strong: Strong,
        (done, share): (f64, f64),
        visit: &mut VisitRecord<'_>,
    ) -> io::Result<()> {
        let Self { folder, memory_max, store, tables, parts, flushed, .. } = self;
        tables.records().try_for_each(|(db, record)| visit(Some(db), record, done))?;
        let keeps_old = |key| strong.keeps_old(key) && tables.get(StrongDb::FIRST, key).is_none();
        records(&store)
            .filter(|record| record.version > flushed[record.db.index()])
            .filter(|record| record.db != Db::STRONG || keeps_old(record.key))
            .try_for_each(|record| visit(None, record, done))?;
        let files: Vec<_> = parts.into_iter().map(Writer::finish).collect::<Result<_, _>>()?;
        let share = share / PARTS as f64;
        for (index, (mut file, _)) in files.into_iter().enumerate() {
            let mut part = Self { flushed, ..Self::new(folder, memory_max) };
            file.rewind()?;
            let mut reader = Reader::new(file)?;
            while let Some(block) = reader.next_block()? {
                block.into_iter().try_for_each(|entry| part.take_spilled(entry))?;
            }
            drop(reader);
            part.drain(strong, (done + share * index as f64, share), visit)?;
        }
        Ok(())
    }

    fn take_spilled(&mut self, entry: Entry<'_>) -> io::Result<()> {
        let Entry::Strong(changes) = entry else { return self.take(entry) };
        Change::all(changes)
            .try_for_each(|change| self.change(change.ok_or(io::ErrorKind::InvalidData)?))
    }
}

fn records(store: &Store) -> impl Iterator<Item = Record<'_>> {
    Db::ALL.into_iter().flat_map(|db| store.records(db))
}

#[cfg(test)]
mod tests {
    use base::{record::NodeId, rng::Rng};
    use node::backup::{BackupReader, Piece};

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
                    let record = Record {
                        db,
                        key,
                        version,
                        expires_at_ms: None,
                        value,
                        is_collection: false,
                    };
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
            copy.finish(Strong::OldTable { next_slot: 0, slots: 0 }, &mut tick_off).unwrap();
            assert_eq!(records(&store).count(), 0);
        }
    }

    fn put(key: &[u8], version: u64) -> Record<'_> {
        let version = Version::from_bits(version.into());
        Record {
            db: Db::STRONG,
            key,
            version,
            expires_at_ms: None,
            value: Some(b"value"),
            is_collection: false,
        }
    }

    #[test]
    fn the_image_is_that_of_the_tables_whatever_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        for memory_max in [MEMORY_MAX, 2000, 300] {
            let (mut rng, mut tables) = (Rng::new(memory_max), Tables::new(1, 0));
            let mut copy = MergedCopy::new(folder.path(), memory_max);
            copy.take(Entry::Record(put(b"of the old table", 1))).unwrap();
            for step in 1..3000 {
                let [db, other] = [(); 2].map(|()| StrongDb::new(5 * rng.below(4) as u8).unwrap());
                let (key, version) = (&rng.below(200).to_le_bytes(), put(b"", step).version);
                let change = match rng.below(400) {
                    0 => Change::Flush { db, version },
                    1..5 if db != other => Change::Swap { db, version, other },
                    5..50 => Change::Delete { db, version, key },
                    50..100 => Change::Expire { db, version, key, at_ms: Some(step) },
                    offset @ 100..140 => {
                        Change::Splice { db, version, key, offset: offset as u32 % 20, bytes: b"x" }
                    }
                    _ => Change::Put { db, record: put(key, step) },
                };
                tables.apply_at(change, None);
                copy.change(change).unwrap();
                assert!(copy.tables.counts(db).bytes <= memory_max);
            }
            let (mut reader, version) = (BackupReader::default(), tables.version());
            let mut tick_off = |entry: Entry<'_>, _| {
                assert!(!matches!(entry, Entry::Record(_)), "{entry:?}");
                if let Entry::Strong(part) = entry
                    && let Piece::Keys(keys) = reader.take(part).unwrap()
                {
                    for (db, record) in keys.iter() {
                        assert_eq!(tables.get(db, record.key), Some(record));
                        tables.apply_at(Change::Delete { db, version, key: record.key }, None);
                    }
                }
                Ok(())
            };
            copy.finish(Strong::Image(version), &mut tick_off).unwrap();
            assert_eq!((tables.keys_and_bytes(), reader.finish()), ((0, 0), Ok(())));
        }
    }

    #[test]
    fn during_the_founding_the_log_and_the_old_table_are_merged() {
        let folder = tempfile::tempdir().unwrap();
        for (memory_max, next_slot, versions) in
            [(MEMORY_MAX, 0, &[2, 3, 4][..]), (40, 0, &[2, 3, 4]), (40, 1, &[3, 4])]
        {
            let (mut copy, mut all) = (MergedCopy::new(folder.path(), memory_max), Vec::new());
            for record in [put(b"both", 1), put(b"old", 2)] {
                copy.take(Entry::Record(record)).unwrap();
            }
            for record in [put(b"both", 3), put(b"logged", 4)] {
                copy.change(Change::Put { db: StrongDb::FIRST, record }).unwrap();
            }
            let mut note = |entry: Entry<'_>, _| {
                if let Entry::Record(record) = entry {
                    all.push(record.version.to_bits());
                }
                Ok(())
            };
            copy.finish(Strong::OldTable { next_slot, slots: 1 }, &mut note).unwrap();
            all.sort_unstable();
            assert_eq!(all, versions);
        }
    }
}

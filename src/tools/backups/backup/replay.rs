//! Replays the entries of a data directory or a backup into one record per key, in bounded memory.
//!
//! When the records outgrow the limit, they and all later entries are spilled to temporary files, partitioned by a hash
//! of the key. Each file has the entries of its keys in order, and is then replayed in the same way. A change to the
//! strong databases is stored there as an [`Entry::Strong`], and a change to whole databases goes to every file.
//!
//! Copying a large value (`Change::Copy`) needs the state of another key, so that change goes to every file too.
//! The changes of all keys linked by such copies are then gathered from the files and replayed separately. In that
//! replay a [group](super::key_groups) of keys is partitioned like one key. A single key or group can't be split, so
//! its tables get a scratch file, as those of a node do. But that applies only to the sources of the copies. A *sink*,
//! a key that only receives them, is passed on to a replay without groups, so a temporary key may be renamed to any
//! number of others.

use std::{
    collections::VecDeque,
    fs::File,
    hash::{BuildHasher as _, RandomState},
    io::{self, Seek as _},
    path::Path,
    rc::Rc,
    sync::Arc,
};

use base::{
    record::{Db, RECORD_SIZE_MAX, Record, Version},
    slot::Slot,
};
use data::store::{
    Store,
    strong::{Change, Libraries, Library, StrongDb, Tables},
};
use log::{
    Entry,
    backup::{Reader, Writer},
};
use node::backup::{BackupWriter, CHANGE_SIZE_MAX, lacks_base};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{accounts::Accounts, key_groups::KeyGroups};
use crate::large_key::Spilling;

/// Maximum bytes of records in memory, besides the parts of one key or group that can't be cold.
pub(crate) const MEMORY_MAX: u64 = RECORD_SIZE_MAX as u64;
/// Number of temporary files that one spill creates. Each level of spilling handles this many times more data.
const PARTS: usize = 64;

/// A callback that receives an entry and the fraction of the work that is done, from 0 to 1.
type Visit<'a> = dyn FnMut(Entry<'_>, f64) -> io::Result<()> + 'a;

/// A callback that receives the final state of a key and the fraction of the work that is done.
pub(crate) type VisitKey<'a> = dyn FnMut(FinalState<'_>, f64) -> io::Result<()> + 'a;

#[derive(Clone, Copy)]
pub(crate) enum FinalState<'a> {
    /// A key of the strong databases, and the tables that hold it.
    Strong(&'a Tables, StrongDb, Record<'a>),
    Record(Record<'a>),
}

/// How a data directory stores the strong databases.
#[derive(Clone, Copy, Debug)]
pub(super) enum StrongFormat {
    /// The keys come from the Raft log, and are written as a snapshot with this version. The old table is left out.
    Snapshot(Version),
    /// Database 0 is the old table of a release before Raft. In the slots before `next_slot`, the Raft log has replaced
    /// its records.
    OldTable { next_slot: u32, slots: u32 },
}

impl StrongFormat {
    /// The format in which no record is left out.
    const ALL_KEYS: Self = Self::OldTable { next_slot: 0, slots: 0 };

    /// Returns whether the old table's record for this key is kept, provided that the Raft log lacks the key.
    fn keeps_old(self, key: &[u8]) -> bool {
        match self {
            Self::Snapshot(_) => false,
            Self::OldTable { next_slot, slots } => {
                next_slot == 0 || Slot::of(key, slots).0 >= next_slot
            }
        }
    }
}

pub(crate) struct Replayer<'a> {
    folder: &'a Path,
    memory_max: u64,
    /// A random hash seed, so that nobody can choose keys that all fall into one temporary file or hash bucket.
    seed: u64,
    store: Store,
    tables: Tables,
    /// The function libraries, which are never spilled.
    libraries: Libraries,
    /// The users and settings, which are never spilled, and are not among the entries of `finish`.
    pub(super) accounts: Accounts,
    parts: Vec<Writer<File>>,
    flushed: [Version; Db::STORED_COUNT],
    bound: u64,
    /// Groups of keys that must go to the same temporary file.
    groups: Rc<KeyGroups>,
    /// The keys that copies have linked since the spill.
    links: KeyGroups,
    /// The replay of the sinks of `groups`, until the spill.
    sinks: Option<Box<Self>>,
    /// The group of the first change. `is_mixed` is set once a change of another group has been seen.
    first_group: Option<u64>,
    is_mixed: bool,
    spilling: Spilling,
    /// Number of changes that did not fit their collection before the spill.
    mismatches: u64,
    /// The version after which changes may lack the earlier changes of their key.
    first_gap: Option<Version>,
}

impl<'a> Replayer<'a> {
    pub(crate) fn new(folder: &'a Path, memory_max: u64) -> Self {
        let seed = RandomState::new().hash_one(0);
        let (store, flushed) = (Store::new(1, 0, seed), [Version::NONE; Db::STORED_COUNT]);
        Self {
            folder,
            memory_max,
            seed,
            store,
            tables: Tables::new(1, seed),
            libraries: Libraries::default(),
            accounts: Accounts::default(),
            parts: Vec::new(),
            flushed,
            bound: 0,
            groups: Rc::new(KeyGroups::new(seed)),
            links: KeyGroups::new(seed),
            sinks: None,
            first_group: None,
            is_mixed: false,
            spilling: Spilling::default(),
            mismatches: 0,
            first_gap: None,
        }
    }

    /// Applies an entry from the directory's log or checkpoint. For the strong databases use [`Self::change`].
    pub(crate) fn take(&mut self, entry: Entry<'_>) -> io::Result<()> {
        match entry {
            Entry::Record(Record { db: Db::USERS, .. }) | Entry::Drop { db: Db::USERS, .. } => {
                self.accounts.take(entry);
            }
            Entry::Record(Record { key, .. }) | Entry::Drop { key, .. }
                if !self.parts.is_empty() =>
            {
                self.part_of(key).push(entry)?;
            }
            Entry::Record(record) => {
                self.store.merge(&record);
                // The limit is per database, because the same key in several databases can't be split across files.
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
            // State of this replica only. The cluster that restores the backup creates its own.
            Entry::Copied { .. }
            | Entry::Watermark { .. }
            | Entry::Horizon { .. }
            | Entry::Formed { .. }
            | Entry::Gap
            | Entry::QuorumKeys
            | Entry::Known { .. }
            | Entry::Configuration { .. }
            | Entry::Cluster { .. }
            | Entry::PeerLog { .. }
            | Entry::Protocol { .. }
            | Entry::Promise { .. }
            | Entry::Strong(_) => {}
        }
        Ok(())
    }

    pub(crate) const fn libraries(&self) -> &Libraries {
        &self.libraries
    }

    /// Records that changes after this version are missing.
    pub(super) fn on_gap(&mut self, version: Version) {
        self.first_gap.get_or_insert(version);
        self.sinks.iter_mut().for_each(|sinks| sinks.on_gap(version));
    }

    /// Whether a change after a gap builds on bytes that its string lacks.
    fn lacks_base(&self, change: Change<'_>) -> bool {
        self.first_gap.is_some_and(|gap| change.version() > Some(gap))
            && lacks_base(&self.tables, change)
    }

    /// Applies a committed change to the strong databases.
    pub(crate) fn change(&mut self, change: Change<'_>) -> io::Result<()> {
        if let Change::Library { stamp, name, bytes, .. } = change {
            self.libraries.stamp = stamp;
            self.libraries.replace(name, Library::decode(bytes).map(Arc::new));
            return Ok(());
        }
        if self.parts.is_empty() {
            match change.key() {
                Some((db, key)) if self.groups.is_sink(key) => {
                    self.change_sink((db, key), change)?
                }
                Some(_) if self.lacks_base(change) => self.mismatches += 1,
                Some(_) => self.tables.apply_at(change, None),
                None => {
                    self.tables.apply_at(change, None);
                    self.sinks.iter_mut().try_for_each(|sinks| sinks.change(change))?;
                }
            }
            while !self.tables.old_values.garbage.is_empty() {
                self.tables.old_values.garbage.free_some();
            }
            if let Some((_, key)) = change.key().filter(|_| !self.is_mixed) {
                let group = self.groups.of(key);
                self.is_mixed = *self.first_group.get_or_insert(group) != group;
            }
            let is_full = self.is_mixed && self.tables.keys.totals().stored_bytes > self.memory_max;
            if is_full {
                return self.spill();
            }
            self.spilling.balance(&mut self.tables, self.folder, self.memory_max);
            return Ok(());
        }
        let mut encoded = Vec::new();
        change.encode(&mut encoded);
        let key = match change {
            Change::Copy { key, from: (_, source, _), .. }
                if self.groups.of(key) != self.groups.of(source) =>
            {
                self.links.join(key, source);
                None
            }
            _ => change.key(),
        };
        match key {
            Some((_, key)) => self.part_of(key).push(Entry::Strong(&encoded)),
            None => self.parts.iter_mut().try_for_each(|part| part.push(Entry::Strong(&encoded))),
        }
    }

    /// Passes a change of a sink on to the replay of the sinks. A copy from another name is passed on as its result.
    fn change_sink(&mut self, (db, key): (StrongDb, &[u8]), change: Change<'_>) -> io::Result<()> {
        let Self { folder, memory_max, tables, sinks, first_gap, .. } = self;
        let new = || Box::new(Self { first_gap: *first_gap, ..Self::new(folder, *memory_max) });
        let sinks = sinks.get_or_insert_with(new);
        let deletion = match change {
            Change::Copy { version, from: (_, source, _), .. } if source != key => {
                Change::Delete { db, version, key }
            }
            _ => return sinks.change(change),
        };
        let skipped = tables.skipped;
        tables.apply_at(change, None);
        match tables.keys.get(db, key) {
            Some(record) => unfold(tables, (db, record), |change| sinks.change(change))?,
            None if tables.skipped == skipped => sinks.change(deletion)?,
            None => {}
        }
        tables.apply_at(deletion, None);
        Ok(())
    }

    /// Passes to `visit` the data that a node would hold after starting from the directory, except the staged keys
    /// and those that `is_own` rejects. Returns the number of changes that did not fit their collection.
    pub(super) fn finish(
        self,
        strong: StrongFormat,
        is_own: &dyn Fn(Db, &[u8]) -> bool,
        visit: &mut Visit<'_>,
    ) -> io::Result<u64> {
        let version =
            if let StrongFormat::Snapshot(version) = strong { Some(version) } else { None };
        visit(Entry::Bound { hlc: self.bound }, 0.0)?;
        for (db, flushed) in Db::ALL.into_iter().zip(self.flushed) {
            if flushed > Version::NONE && (db != Db::STRONG || version.is_none()) {
                visit(Entry::Flush { db, version: flushed }, 0.0)?;
            }
        }
        let begin = |version| BackupWriter::begin(version, |part| visit(Entry::Strong(part), 0.0));
        let mut snapshot = version.map(begin).transpose()?;
        if let Some((version, snapshot)) = version.zip(snapshot.as_mut()) {
            for library in self.libraries.iter() {
                let (stamp, name, bytes) = (self.libraries.stamp, &library.name, &library.encode());
                snapshot.push(Change::Library { version, stamp, name, bytes }, |part| {
                    visit(Entry::Strong(part), 0.0)
                })?;
            }
        }
        let mismatches =
            self.drain(strong, 0.0, 1.0, &mut |state, done| match (state, &mut snapshot) {
                (FinalState::Strong(_, db, _), _) if db.is_staging() => Ok(()),
                (FinalState::Strong(.., record), _) if !is_own(Db::STRONG, record.key) => Ok(()),
                (FinalState::Record(record), _) if !is_own(record.db, record.key) => Ok(()),
                (FinalState::Strong(tables, db, record), Some(snapshot)) => {
                    unfold(tables, (db, record), |change| {
                        snapshot.push(change, |part| visit(Entry::Strong(part), done))
                    })
                }
                (FinalState::Strong(.., record) | FinalState::Record(record), _)
                    if !record.is_collection =>
                {
                    visit(Entry::Record(record), done)
                }
                _ => {
                    Err(io::Error::new(io::ErrorKind::InvalidData, "an old table has a collection"))
                }
            })?;
        snapshot.map_or(Ok(()), |mut snapshot| {
            snapshot.finish(|part| visit(Entry::Strong(part), 1.0))
        })?;
        Ok(mismatches)
    }

    /// Passes the final state of each key of a backup to `visit`, tombstones included.
    pub(crate) fn each_key(self, visit: &mut VisitKey<'_>) -> io::Result<()> {
        self.drain(StrongFormat::ALL_KEYS, 0.0, 1.0, visit).map(drop)
    }

    fn part_of(&mut self, key: &[u8]) -> &mut Writer<File> {
        let group = self.groups.of(key).to_le_bytes();
        &mut self.parts[xxh3_64_with_seed(&group, self.seed) as usize % PARTS]
    }

    fn spill(&mut self) -> io::Result<()> {
        let part = |_| {
            Ok(Writer::new(tempfile::tempfile_in(self.folder)?, 0)?
                .with_entry_size_max(CHANGE_SIZE_MAX))
        };
        self.parts = (0..PARTS).map(part).collect::<io::Result<_>>()?;
        let store = std::mem::replace(&mut self.store, Store::new(1, 0, self.seed));
        records(&store).try_for_each(|record| self.take(Entry::Record(record)))?;
        let tables = std::mem::replace(&mut self.tables, Tables::new(1, self.seed));
        self.mismatches += tables.skipped;
        if let Some(sinks) = self.sinks.take() {
            let skipped =
                sinks.drain(StrongFormat::ALL_KEYS, 0.0, 0.0, &mut |state, _| match state {
                    FinalState::Strong(tables, db, record) => {
                        unfold(tables, (db, record), |change| self.change(change))
                    }
                    FinalState::Record(record) => self.take(Entry::Record(record)),
                })?;
            self.mismatches += skipped;
        }
        tables.keys.records().try_for_each(|key| unfold(&tables, key, |change| self.change(change)))
    }

    /// Passes the final state of each key to `visit`. For the progress, these keys are the fraction `share` of all, and
    /// the fraction `done` precedes them. Returns the number of changes that did not fit their collection.
    fn drain(
        self,
        strong: StrongFormat,
        done: f64,
        share: f64,
        visit: &mut VisitKey<'_>,
    ) -> io::Result<u64> {
        let Self { folder, memory_max, store, tables, parts, flushed, groups, links, .. } = self;
        let mut mismatches = self.mismatches + tables.skipped;
        let first_gap = self.first_gap;
        let empty = || Self { first_gap, ..Self::new(folder, memory_max) };
        if let Some(sinks) = self.sinks {
            mismatches += sinks.drain(strong, done, 0.0, visit)?;
        }
        tables
            .keys
            .records()
            .try_for_each(|(db, record)| visit(FinalState::Strong(&tables, db, record), done))?;
        let keeps_old =
            |key| strong.keeps_old(key) && tables.keys.get(StrongDb::FIRST, key).is_none();
        records(&store)
            .filter(|record| record.version > flushed[record.db.index()])
            .filter(|record| record.db != Db::STRONG || keeps_old(record.key))
            .try_for_each(|record| visit(FinalState::Record(record), done))?;
        let finish = |part: Writer<File>| part.finish().map(|(file, _)| file);
        let files: Vec<_> = parts.into_iter().map(finish).collect::<Result<_, _>>()?;
        let (links, share) = (Rc::new(links), share / PARTS as f64);
        if !links.is_empty() {
            let mut linked = Self { groups: Rc::clone(&links), ..empty() };
            linked.take_linked(&files)?;
            mismatches += linked.drain(strong, done, 0.0, visit)?;
        }
        for (index, file) in files.into_iter().enumerate() {
            let mut part = Self { flushed, groups: Rc::clone(&groups), ..empty() };
            let mut reader = reopen(&file)?;
            while let Some(block) = reader.next_block()? {
                block.into_iter().try_for_each(|entry| part.take_unlinked(entry, &links))?;
            }
            drop(reader);
            drop(file);
            mismatches += part.drain(strong, done + share * index as f64, share, visit)?;
        }
        Ok(mismatches)
    }

    fn take_unlinked(&mut self, entry: Entry<'_>, links: &KeyGroups) -> io::Result<()> {
        let Entry::Strong(encoded) = entry else { return self.take(entry) };
        let change = decode(encoded)?;
        if change.key().is_some_and(|(_, key)| links.has(key)) {
            Ok(())
        } else {
            self.change(change)
        }
    }

    /// Applies the changes of the keys in `self.groups` from the files. A change that is in all files acts as a
    /// barrier: between two such changes, the order across files does not matter.
    fn take_linked(&mut self, files: &[File]) -> io::Result<()> {
        let open = |file| {
            Ok(Linked { reader: reopen(file)?, changes: VecDeque::new(), is_finished: false })
        };
        let mut all = files.iter().map(open).collect::<io::Result<Vec<_>>>()?;
        loop {
            let mut shared = None;
            for one in &mut all {
                while let Some(encoded) = one.next(&self.groups)? {
                    let change = decode(&encoded)?;
                    if is_in_all_files(change) {
                        shared = Some(encoded);
                        break;
                    }
                    self.change(change)?;
                }
            }
            let Some(encoded) = shared else { return Ok(()) };
            self.change(decode(&encoded)?)?;
        }
    }
}

/// Reads the changes of linked keys, and changes to whole databases, from one temporary file.
struct Linked<'f> {
    reader: Reader<&'f File>,
    /// The changes from the last block read that have not been returned yet.
    changes: VecDeque<Vec<u8>>,
    is_finished: bool,
}

impl Linked<'_> {
    fn next(&mut self, links: &KeyGroups) -> io::Result<Option<Vec<u8>>> {
        while self.changes.is_empty() && !self.is_finished {
            let block = self.reader.next_block()?;
            self.is_finished = block.is_none();
            for entry in block.into_iter().flatten() {
                if let Entry::Strong(encoded) = entry
                    && decode(encoded)?.key().is_none_or(|(_, key)| links.has(key))
                {
                    self.changes.push_back(encoded.to_vec());
                }
            }
            self.reader.free_large_block();
        }
        Ok(self.changes.pop_front())
    }
}

/// Returns whether a change was written to every temporary file. This is correct only if there were no groups at the
/// spill. If there were, no further keys get linked, and this function is not needed.
fn is_in_all_files(change: Change<'_>) -> bool {
    matches!(change, Change::Copy { key, from: (_, source, _), .. } if key != source)
        || change.key().is_none()
}

fn reopen(mut file: &File) -> io::Result<Reader<&File>> {
    file.rewind()?;
    Ok(Reader::new(file)?.with_entry_size_max(CHANGE_SIZE_MAX))
}

fn decode(encoded: &[u8]) -> io::Result<Change<'_>> {
    Change::all(encoded).next().flatten().ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Calls `visit` with the changes that rebuild a key of the tables.
fn unfold(
    tables: &Tables,
    (db, record): (StrongDb, Record<'_>),
    mut visit: impl FnMut(Change<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut visited = Ok(());
    data::store::strong::unfold(&tables.keys, db, record, |change| {
        if visited.is_ok() {
            visited = visit(change);
        }
    });
    visited
}

fn records(store: &Store) -> impl Iterator<Item = Record<'_>> {
    Db::ALL.into_iter().flat_map(|db| store.records(db))
}

#[cfg(test)]
mod tests {
    use base::{record::NodeId, rng::Rng};
    use data::store::{
        sequence::Edit,
        strong::{Base, Copied, Kind},
    };
    use node::backup::{BackupReader, Piece};

    use super::*;

    /// The three limits lead to zero, one and two levels of temporary files.
    #[test]
    fn the_result_is_that_of_a_store_whatever_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        for memory_max in [MEMORY_MAX, 2000, 200] {
            let (mut rng, mut store) = (Rng::new(memory_max), Store::new(1, 0, 0));
            let mut replayer = Replayer::new(folder.path(), memory_max);
            for step in 1..3000 {
                let (db, key) = (Db::ALL[rng.below(3) as usize], &rng.below(300).to_le_bytes());
                let version = Version::at(step + rng.below(500), NodeId(0), step);
                let stored = store.get(db, key).map(|stored| stored.version);
                let entry = if step == 1500 {
                    store.flush(db, version);
                    Entry::Flush { db, version }
                } else if let Some(version) = stored.filter(|_| step % 4 == 0) {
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
                replayer.take(entry).unwrap();
                assert!(replayer.store.bytes(db) <= memory_max);
            }
            let mut check_and_remove = |entry: Entry<'_>, _| {
                if let Entry::Record(record) = entry {
                    assert_eq!(store.get(record.db, record.key), Some(record));
                    store.remove(record.db, record.key, record.version);
                }
                Ok(())
            };
            replayer
                .finish(
                    StrongFormat::OldTable { next_slot: 0, slots: 0 },
                    &|_, _| true,
                    &mut check_and_remove,
                )
                .unwrap();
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
    fn the_snapshot_is_that_of_the_tables_whatever_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        for memory_max in [MEMORY_MAX, 2000, 300] {
            let (mut rng, mut tables) = (Rng::new(memory_max), Tables::new(1, 0));
            let mut replayer = Replayer::new(folder.path(), memory_max);
            replayer.take(Entry::Record(put(b"of the old table", 1))).unwrap();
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
                replayer.change(change).unwrap();
                assert!(replayer.tables.keys.counts(db).stored_bytes <= memory_max);
            }
            let (mut reader, version) = (BackupReader::default(), tables.version());
            let mut check_and_remove = |entry: Entry<'_>, _| {
                assert!(!matches!(entry, Entry::Record(_)), "{entry:?}");
                if let Entry::Strong(part) = entry
                    && let Piece::Keys(keys) = reader.take(part).unwrap()
                {
                    for (db, record) in keys.iter() {
                        assert_eq!(tables.keys.get(db, record.key), Some(record));
                        tables.apply_at(Change::Delete { db, version, key: record.key }, None);
                    }
                }
                Ok(())
            };
            replayer
                .finish(StrongFormat::Snapshot(version), &|_, _| true, &mut check_and_remove)
                .unwrap();
            assert_eq!((tables.keys.totals(), reader.finish()), (Default::default(), Ok(())));
        }
    }

    /// Lists grow beyond the limit, and are copied to other keys and databases.
    #[test]
    fn collections_and_their_copies_are_whole_whatever_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        for memory_max in [MEMORY_MAX, 40_000, 3000] {
            let (mut rng, mut tables) = (Rng::new(memory_max), Tables::new(1, 0));
            let (mut replayer, mut mismatches) = (Replayer::new(folder.path(), memory_max), 0);
            for step in 1..2000_u64 {
                let [db, other] = [(); 2].map(|()| StrongDb::new(rng.below(2) as u8).unwrap());
                let number = rng.below(40) as u8;
                let (key, target) = (&[number], &[number / 4 * 4 + rng.below(3) as u8]);
                let (version, mut edit) = (put(b"", step).version, Edit::new());
                edit.insert(0, &[&step.to_le_bytes().repeat(60)]);
                let list = Record {
                    value: Some(&[Kind::List as u8]),
                    is_collection: true,
                    ..put(key, step)
                };
                let fill = |base| Change::Edit {
                    db,
                    version,
                    key,
                    base,
                    expires_at_ms: None,
                    steps: edit.steps(),
                };
                let change = match (
                    rng.below(200),
                    tables.keys.get(db, key).map(|stored| Base::of(stored.version)),
                ) {
                    (0, _) if db != other => Change::Swap { db, version, other },
                    (1..5, _) => Change::Delete { db, version, key },
                    (5, _) => {
                        mismatches += 1;
                        fill(Base::of(version))
                    }
                    (6..20, Some(base)) => {
                        let from = (db, &key[..], Copied::Collection(base));
                        Change::Copy { db: other, version, key: target, from }
                    }
                    (_, Some(base)) => fill(base),
                    (_, None) => Change::Put { db, record: list },
                };
                tables.apply_at(change, None);
                replayer.change(change).unwrap();
            }
            let (mut reader, mut restored) = (BackupReader::default(), Tables::new(1, 0));
            restored.reset(tables.version());
            let mut load = |entry: Entry<'_>, _| {
                if let Entry::Strong(part) = entry
                    && let Piece::Keys(keys) = reader.take(part).unwrap()
                {
                    keys.changes().for_each(|change| restored.apply_at(change, None));
                }
                Ok(())
            };
            assert_eq!(
                replayer
                    .finish(StrongFormat::Snapshot(tables.version()), &|_, _| true, &mut load)
                    .unwrap(),
                mismatches
            );
            assert_eq!((restored.digest(), restored.skipped), (tables.digest(), 0));
        }
    }

    /// Three temporary keys are written again and again, and are copied or renamed to many others.
    #[test]
    fn the_destinations_of_copies_are_not_held_in_memory_together() {
        let folder = tempfile::tempdir().unwrap();
        for memory_max in [MEMORY_MAX, 30_000, 4000] {
            let (mut rng, mut tables) = (Rng::new(memory_max), Tables::new(1, 0));
            let mut replayer = Replayer::new(folder.path(), memory_max);
            for step in 1..1500_u64 {
                let [db, other] = [(); 2].map(|()| StrongDb::new(rng.below(2) as u8).unwrap());
                let number = rng.below(120) as u8;
                let (key, source) = (&[b'k', number][..], &[number % 3][..]);
                let (version, value) = (put(b"", step).version, &step.to_le_bytes().repeat(300));
                let copy = |source, copied| Change::Copy {
                    db,
                    version,
                    key,
                    from: (other, source, copied),
                };
                let change = match rng.below(100) {
                    0 if db != other => Change::Swap { db, version, other },
                    1..5 if db != other => copy(key, Copied::MovedString),
                    5..15 => Change::Splice { db, version, key, offset: 1, bytes: b"x" },
                    15..35 => copy(source, Copied::String),
                    35..55 => copy(source, Copied::MovedString),
                    _ => Change::Put {
                        db,
                        record: Record { value: Some(value), ..put(source, step) },
                    },
                };
                tables.apply_at(change, None);
                replayer.change(change).unwrap();
            }
            let mut left = tables.keys.totals().keys;
            let mut check = |state: FinalState<'_>, _| {
                let FinalState::Strong(held, db, record) = state else { panic!("not strong") };
                assert_eq!(tables.keys.get(db, record.key), Some(record));
                // One name may be in both databases.
                assert!(held.keys.totals().stored_bytes <= memory_max.max(5000));
                left -= 1;
                Ok(())
            };
            replayer.each_key(&mut check).unwrap();
            assert_eq!(left, 0);
        }
    }

    #[test]
    fn during_the_import_the_log_and_the_old_table_are_merged() {
        let folder = tempfile::tempdir().unwrap();
        for (memory_max, next_slot, versions) in
            [(MEMORY_MAX, 0, &[2, 3, 4][..]), (40, 0, &[2, 3, 4]), (40, 1, &[3, 4])]
        {
            let (mut replayer, mut all) = (Replayer::new(folder.path(), memory_max), Vec::new());
            for record in [put(b"both", 1), put(b"old", 2)] {
                replayer.take(Entry::Record(record)).unwrap();
            }
            for record in [put(b"both", 3), put(b"logged", 4)] {
                replayer.change(Change::Put { db: StrongDb::FIRST, record }).unwrap();
            }
            let mut collect = |entry: Entry<'_>, _| {
                if let Entry::Record(record) = entry {
                    all.push(record.version.to_bits());
                }
                Ok(())
            };
            replayer
                .finish(StrongFormat::OldTable { next_slot, slots: 1 }, &|_, _| true, &mut collect)
                .unwrap();
            all.sort_unstable();
            assert_eq!(all, versions);
        }
    }
}

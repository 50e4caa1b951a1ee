//! Reads the strong databases of a directory without a node, for `backup`, `verify` and the
//! [timeline](super::timeline).
//!
//! The [parts](crate::format::parts) are interpreted as at [startup](crate::replication::disk), but
//! without tables: the keys of the snapshot, and the changes that the log shows to be committed, are passed to a
//! callback. Only the uncommitted entries stay in memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    backup::MalformedPart,
    notes::{Note, time_in},
    parts::{Part, position_of_backup},
    pieces::Joiner,
};
use crate::upgrade::Import;
use base::{
    probe::{Mutant, planted},
    record::{Db, Version},
    shards::ShardState,
};
use data::store::strong::{Change, Following, LoggedUsers, StrongDb, Tables};
use raft::{Entry, Index, Payload, Position, Record, Term};

type Visit<'a> = &'a mut dyn FnMut(Change<'_>);

/// The state after replaying the parts so far.
#[derive(Clone, Debug, Default)]
pub struct Replay {
    /// Whether the node is the only member. It then keeps all that a repair has left, since no leader can supply the
    /// rest.
    is_alone: bool,
    gaps: Gaps,
    committed: Position,
    /// The time of the last entry with data up to `committed`.
    time_ms: Option<u64>,
    /// The entries after `committed`.
    open: VecDeque<Entry>,
    /// The index up to which the entries in `open` are known to be committed, and so are due to be applied.
    due: Index,
    /// Whether the last entry that was read continues a log of which some entries are missing here.
    is_detached: bool,
    promised: Term,
    /// The version of the snapshot, or of the last committed change.
    version: Version,
    import: Import,
    /// Number of parts with keys read so far, while a snapshot has started and not ended.
    loading: Option<u64>,
    /// Reassembles the large changes of a snapshot from their pieces.
    joiner: Joiner,
    /// Whether the keys come from a backup that no cluster has adopted.
    is_backup: bool,
    /// Whether some keys do not come from an old table, the data of a release before Raft.
    has_own_keys: bool,
    has_gap: bool,
    /// Whether a key of the weaker databases was among the other entries of the files.
    has_weaker_keys: bool,
    all_are_strong: bool,
    shard_state: Option<ShardState>,
    users: LoggedUsers,
    /// The last value of each stream of a [`Change::Following`].
    following: BTreeMap<Box<[u8]>, Box<[u8]>>,
    /// The names of the libraries, which a later snapshot has to delete.
    libraries: BTreeSet<Box<[u8]>>,
    counts: ChangeCounts,
}

/// What becomes of the entries after a gap in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Gaps {
    /// The entries are treated as at a start of the node.
    #[default]
    AsAtStart,
    /// The entries are left for a second reading. The position is the last of them, until the log reaches it.
    Postponed(Option<Position>),
    /// This is that second reading, which applies them.
    Skipped,
}

/// The position of an entry in the Raft log, and its time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    pub index: u64,
    pub term: u64,
    /// When the entry ran, in Unix milliseconds. An entry of a leader with protocol 18 has no time.
    pub time_ms: Option<u64>,
}

impl Stamp {
    /// Returns the time of the entry with these encoded changes.
    #[must_use]
    pub fn time_of(changes: &[u8]) -> Option<u64> {
        Change::all(changes).flatten().find_map(time_in)
    }

    /// Raises the position to the one that a part shows to be committed, and the time to that of an entry in it. This
    /// finds the end of a log without its beginning.
    pub fn advance(&mut self, part: &[u8]) {
        let (committed, time_ms) = match Part::decode(part) {
            Some(Part::Raft(Record::Commit(at))) => (at, None),
            Some(Part::Begin(head)) => (head.snapshot.last, None),
            Some(Part::Raft(Record::Entry {
                entry: Entry { payload: Payload::Data(changes), .. },
                ..
            })) => (self.position(), Self::time_of(changes.own())),
            other => (self.position(), other.and_then(|part| part.time_ms())),
        };
        *self = Self::new(committed.max(self.position()), time_ms.max(self.time_ms));
    }

    pub(super) const fn new(at: Position, time_ms: Option<u64>) -> Self {
        Self { index: at.index.0, term: at.term.0, time_ms }
    }

    #[must_use]
    pub const fn position(self) -> Position {
        Position { term: Term(self.term), index: Index(self.index) }
    }
}

/// Statistics of the snapshot and the committed changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeCounts {
    /// Number of single-key changes, including deletions.
    pub records: u64,
    pub deletions: u64,
    pub flushes: u64,
    /// The lowest and highest version among the changes counted in `records`.
    pub versions: Option<(Version, Version)>,
}

impl Replay {
    /// Starts a replay. `is_alone` means that the directory's node is the only member.
    #[must_use]
    pub fn new(is_alone: bool) -> Self {
        Self { is_alone, ..Self::default() }
    }

    /// Starts a replay that saves the entries after a gap too. All parts must be passed to [`Replay::take`], and once
    /// more if [`Replay::skip_gaps`] says so. One reading won't do, because a node logs the entries that it fetches for
    /// a gap after those that follow the gap.
    #[must_use]
    pub fn accepting_loss() -> Self {
        Self { gaps: Gaps::Postponed(None), ..Self::default() }
    }

    /// Ends the first reading of [`Replay::accepting_loss`]. Returns whether entries are left for a second one.
    ///
    /// # Errors
    /// If an entry can't be decoded.
    pub fn skip_gaps(&mut self, visit: Visit<'_>) -> Result<bool, MalformedPart> {
        let Gaps::Postponed(Some(_)) = self.gaps else { return Ok(false) };
        self.gaps = Gaps::Skipped;
        self.commit_all(visit).map(|()| true)
    }

    /// Applies the entries that are not known to be committed.
    ///
    /// # Errors
    /// If one can't be decoded.
    pub fn commit_all(&mut self, visit: Visit<'_>) -> Result<(), MalformedPart> {
        self.commit_up_to(self.last(), visit)
    }

    /// Applies the entries up to one that other files show to be committed, if it is among them.
    ///
    /// # Errors
    /// If one can't be decoded.
    pub fn commit_up_to(&mut self, at: Position, visit: Visit<'_>) -> Result<(), MalformedPart> {
        self.commit(at);
        self.apply_due(visit)
    }

    /// Replays the next part of the checkpoint or the log, and calls `visit` for each change that takes effect with it.
    ///
    /// # Errors
    /// If the part, or an entry that it commits, can't be decoded.
    pub fn take(&mut self, part: &[u8], visit: Visit<'_>) -> Result<(), MalformedPart> {
        self.read(Part::decode(part).ok_or(MalformedPart::UNREADABLE)?, visit)?;
        self.apply_due(visit)
    }

    /// Like [`Replay::take`], but leaves the entries that the part commits to [`Replay::apply_next`].
    pub(super) fn read(&mut self, part: Part<'_>, visit: Visit<'_>) -> Result<(), MalformedPart> {
        match part {
            Part::Raft(record @ (Record::Commit(_) | Record::Entry { .. }))
                if self.gaps == Gaps::Skipped =>
            {
                self.take_record(record, visit)?;
            }
            _ if self.gaps == Gaps::Skipped => {}
            Part::Adopted => self.adopt(),
            Part::Backup(version) => {
                self.begin(version, Position::default(), Import::default(), visit);
                (self.is_backup, self.has_own_keys) = (true, true);
            }
            Part::Begin(head) => self.begin(head.version, head.snapshot.last, head.import, visit),
            Part::End { parts } => {
                self.has_gap |= self.loading.take() != Some(parts) || !self.joiner.is_empty()
            }
            Part::Keys(puts) => {
                self.count_part();
                self.apply(puts, visit)?;
            }
            Part::Piece(piece) => {
                self.count_part();
                match self.joiner.take(piece) {
                    Ok(change) => self.apply(&change.unwrap_or_default(), visit)?,
                    Err(_) => self.has_gap = true,
                }
            }
            Part::Numbers { all_are_strong } => self.all_are_strong = all_are_strong,
            Part::Raft(record) => {
                if self.is_backup {
                    self.begin(Version::NONE, Position::default(), Import::default(), visit);
                    self.loading = None;
                }
                self.has_gap |= self.loading.is_some();
                self.take_record(record, visit)?;
            }
        }
        Ok(())
    }

    /// Returns the version for a backup of these keys, as SNAPSHOT would give it. Returns None until the initial import
    /// of all `slots` has ended, because the keys are then only a part of the old table.
    #[must_use]
    pub fn version(&self, slots: u32) -> Option<Version> {
        // A cluster that has adopted a backup imports no slot from an old table.
        let is_snapshot =
            self.has_own_keys || self.import.is_done() || self.import.next_slot >= slots.max(1);
        is_snapshot.then(|| self.version.max(self.import.floor(self.committed.term)))
    }

    /// Returns the first slot that the log has not imported from the old tables. The old records of earlier slots are
    /// obsolete.
    #[must_use]
    pub const fn next_old_slot(&self) -> u32 {
        self.import.next_slot
    }

    /// Returns the highest term in the node's stored vote or its entries.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.promised.max(self.last().term).0
    }

    #[must_use]
    pub const fn commit_index(&self) -> u64 {
        self.committed.index.0
    }

    /// Returns the number of entries after the commit index.
    #[must_use]
    pub fn open_entries(&self) -> u64 {
        self.open.len() as u64
    }

    /// Whether a repair has removed a part of the snapshot or, on a single node, of the log.
    #[must_use]
    pub const fn has_gap(&self) -> bool {
        self.has_gap || self.loading.is_some()
    }

    /// Returns the version of the last change so far, if changes before it are missing.
    #[must_use]
    pub fn version_after_gap(&self) -> Option<Version> {
        self.has_gap.then_some(self.version)
    }

    /// Notes an entry of the files that is not about the strong databases.
    pub fn skip(&mut self, entry: log::Entry<'_>) {
        self.has_weaker_keys |= entry.is_weaker_key();
    }

    /// Whether a [skipped](Self::skip) entry was a key of the weaker databases.
    #[must_use]
    pub const fn has_weaker_keys(&self) -> bool {
        self.has_weaker_keys
    }

    /// Whether databases 1 and 2 are strong databases.
    #[must_use]
    pub const fn all_are_strong(&self) -> bool {
        self.all_are_strong
    }

    /// Returns the last committed shard state, if the directory belongs to one of several shards. The visited changes
    /// include those of slots that the shard does not own.
    #[must_use]
    pub fn sharded(&self) -> Option<&ShardState> {
        self.shard_state.as_ref().filter(|shard_state| shard_state.is_sharded())
    }

    /// Like [`Replay::sharded`], but also if the other shards have been removed or have not joined yet.
    #[must_use]
    pub const fn shard_state(&self) -> Option<&ShardState> {
        self.shard_state.as_ref()
    }

    /// Returns the committed following state.
    #[must_use]
    pub fn following(&self) -> Following {
        let mut tables = Tables::new(1, 0);
        for (stream, value) in &self.following {
            tables.apply_at(Change::Following { version: self.version, stream, value }, None);
        }
        tables.metadata.following().clone()
    }

    /// Returns the committed users.
    #[must_use]
    pub const fn users(&self) -> &LoggedUsers {
        &self.users
    }

    #[must_use]
    pub const fn counts(&self) -> ChangeCounts {
        self.counts
    }

    /// Returns the last entry that is applied, with the time of the last one that has data.
    #[must_use]
    pub const fn stamp(&self) -> Stamp {
        Stamp::new(self.committed, self.time_ms)
    }

    /// Whether the visited changes are all that the cluster had after the last applied entry.
    pub(super) fn is_exact(&self, slots: u32) -> bool {
        !self.has_gap() && !self.is_backup && self.version(slots).is_some()
    }

    /// Whether the log goes on from a state that the parts so far don't lead to.
    #[must_use]
    pub const fn is_stuck(&self) -> bool {
        self.is_detached || self.has_gap()
    }

    /// Whether an entry that is not applied may have changed something before `time_ms`.
    pub(super) fn has_open_before(&self, time_ms: u64) -> bool {
        let first = self.open.iter().find_map(|entry| match &entry.payload {
            Payload::Data(changes) => Some(changes.whole()),
            _ => None,
        });
        match first {
            Some(changes) => Stamp::time_of(changes).is_none_or(|first| first < time_ms),
            None => self.open.iter().any(Entry::is_piece),
        }
    }

    /// Counts a part with keys or with a piece.
    const fn count_part(&mut self) {
        match &mut self.loading {
            Some(parts) => *parts += 1,
            None => (self.has_gap, self.has_own_keys) = (true, true),
        }
    }

    /// Starts a snapshot, which replaces all earlier keys and libraries.
    fn begin(&mut self, version: Version, last: Position, import: Import, visit: Visit<'_>) {
        if self.counts.records > 0 {
            StrongDb::all_stored().for_each(|db| visit(Change::Flush { db, version }));
        }
        for name in &self.libraries {
            visit(Change::Library { version, stamp: Version::NONE, name, bytes: &[] });
        }
        let Self { is_alone, gaps, promised, all_are_strong, .. } = *self;
        let kept = Self { is_alone, gaps, promised, all_are_strong, ..Self::default() };
        *self = Self { committed: last, version, import, loading: Some(0), ..kept };
    }

    /// Adopts the backup, which counts as a log that ends at the backup's version.
    fn adopt(&mut self) {
        if std::mem::take(&mut self.is_backup) {
            self.committed = position_of_backup(self.version);
        }
    }

    fn take_record(&mut self, record: Record, visit: Visit<'_>) -> Result<(), MalformedPart> {
        match record {
            Record::Commit(at) => self.commit(at),
            Record::Entry { previous, .. } if previous.index.0 == u64::MAX => {
                return Err(MalformedPart("an entry has no index"));
            }
            Record::Entry { previous, entry } if self.passes_over(previous, entry.term) => {}
            Record::Entry { previous, mut entry } => {
                if (self.is_alone || self.gaps == Gaps::Skipped) && !self.has(previous) {
                    self.commit_all(visit)?;
                    self.open.clear();
                    (self.committed, self.due, self.has_gap) = (previous, previous.index, true);
                    // The gap may hide the end of the initial import.
                    self.has_own_keys |= self.gaps == Gaps::Skipped;
                }
                self.is_detached = !self.has(previous);
                if !self.is_detached {
                    self.open.truncate((previous.index.0 - self.committed.index.0) as usize);
                    entry.join_pieces(self.open.iter_mut().rev());
                    self.open.push_back(entry);
                    if planted(Mutant::RecoversOpenEntries) {
                        self.commit(self.last());
                    }
                }
            }
            Record::Promise(promise) => self.promised = promise.term,
            Record::Snapshot(snapshot) => {
                (self.committed, self.open) = (snapshot.last, VecDeque::new());
                (self.due, self.time_ms) = (snapshot.last.index, None);
            }
        }
        Ok(())
    }

    /// Whether the entry of `term` after `previous` is applied already, or is left for the second reading.
    fn passes_over(&mut self, previous: Position, term: Term) -> bool {
        let at = Position { term, index: previous.index.next() };
        match self.gaps {
            Gaps::AsAtStart => previous.index < self.committed.index,
            Gaps::Postponed(_) | Gaps::Skipped if at <= self.committed => true,
            Gaps::Postponed(detached) => {
                // If a later leader has gone on without the detached entries, its own must be applied after them.
                let is_later = detached.is_some_and(|last| last.term < term);
                let is_postponed = is_later || !self.has(previous);
                let detached = detached.max(is_postponed.then_some(at));
                let is_filled = |last: &Position| !is_postponed && *last == at;
                self.gaps = Gaps::Postponed(detached.filter(|last| !is_filled(last)));
                is_postponed
            }
            Gaps::Skipped => false,
        }
    }

    /// Whether `at` is the last committed entry, or one of the stored entries after it.
    fn has(&self, at: Position) -> bool {
        let place = at.index.0.checked_sub(self.committed.index.0).and_then(|n| n.checked_sub(1));
        let entry = place.and_then(|place| self.open.get(usize::try_from(place).ok()?));
        at == self.committed || entry.is_some_and(|entry| entry.term == at.term)
    }

    fn last(&self) -> Position {
        let term = self.open.back().map_or(self.committed.term, |entry| entry.term);
        Position { term, index: Index(self.committed.index.0 + self.open_entries()) }
    }

    /// Records that the entry `at` is committed. That has no effect unless it is one of the stored entries.
    pub(super) fn commit(&mut self, at: Position) {
        if self.has(at) {
            // Trailing pieces stay uncommitted, because the entry that completes them may follow.
            let count = (at.index.0 - self.committed.index.0) as usize;
            let pieces = self.open.iter().take(count).rev().take_while(|entry| entry.is_piece());
            self.due = self.due.max(Index(at.index.0 - pieces.count() as u64));
        }
    }

    /// Returns the committed entry that is to be applied next, if there is one, with its changes if it has data.
    pub(super) fn next_due(&self) -> Option<(Position, Option<&[u8]>)> {
        let entry = self.open.front().filter(|_| self.committed.index < self.due)?;
        let at = Position { term: entry.term, index: self.committed.index.next() };
        match &entry.payload {
            Payload::Data(changes) => Some((at, Some(&changes.whole()[..]))),
            _ => Some((at, None)),
        }
    }

    /// Applies the entry that [`Replay::next_due`] has returned.
    pub(super) fn apply_next(&mut self, visit: Visit<'_>) -> Result<(), MalformedPart> {
        let Some(Entry { term, payload }) = self.open.pop_front() else { return Ok(()) };
        self.committed = Position { term, index: self.committed.index.next() };
        let Payload::Data(changes) = payload else { return Ok(()) };
        // The first pieces of a large request may have been in the gap.
        if self.has_gap && Change::all(changes.whole()).any(|change| change.is_none()) {
            return Ok(());
        }
        self.time_ms = None;
        self.apply(changes.whole(), visit)
    }

    fn apply_due(&mut self, visit: Visit<'_>) -> Result<(), MalformedPart> {
        while self.next_due().is_some() {
            self.apply_next(visit)?;
        }
        Ok(())
    }

    fn apply(&mut self, changes: &[u8], visit: Visit<'_>) -> Result<(), MalformedPart> {
        for change in Change::all(changes) {
            let unreadable = MalformedPart("a change can't be read");
            let change = change.ok_or(unreadable)?;
            let version = match change {
                Change::Note(note) => {
                    match Note::decode(note) {
                        Some(Note::Import(import)) => self.import = import,
                        Some(Note::Time { ms }) => self.time_ms = Some(ms),
                        _ => {}
                    }
                    continue;
                }
                Change::ShardState { version, bytes } => {
                    self.shard_state = ShardState::decode(bytes);
                    self.version = self.version.max(version);
                    continue;
                }
                Change::Following { version, stream, value } => {
                    if value.is_empty() {
                        self.following.remove(stream);
                    } else {
                        self.following.insert(stream.into(), value.into());
                    }
                    self.version = self.version.max(version);
                    continue;
                }
                Change::User { version, .. } => {
                    self.users.apply(change);
                    self.version = self.version.max(version);
                    continue;
                }
                Change::Library { version, name, bytes, .. } => {
                    if bytes.is_empty() {
                        self.libraries.remove(name);
                    } else {
                        self.libraries.insert(name.into());
                    }
                    version
                }
                Change::Put { record, .. } if record.db != Db::STRONG => return Err(unreadable),
                _ => change.version().ok_or(unreadable)?,
            };
            self.version = self.version.max(version);
            // The edits in a snapshot only carry the elements of a key that is already counted.
            if self.loading.is_none() || !matches!(change, Change::Edit { .. }) {
                self.counts.add(&change, version);
            }
            visit(change);
        }
        Ok(())
    }
}

/// Whether a change would fill a string with zeros, or make an empty one. If earlier changes are lost, those bytes may
/// stand for a value that the key had.
#[must_use]
pub fn lacks_base(tables: &Tables, change: Change<'_>) -> bool {
    let size = |db, key| Some(tables.keys.get(db, key)?.value?.len());
    match change {
        Change::Expire { db, key, .. } => size(db, key).is_none(),
        Change::Splice { db, key, offset, .. } => size(db, key).unwrap_or(0) < offset as usize,
        _ => false,
    }
}

impl ChangeCounts {
    fn add(&mut self, change: &Change<'_>, version: Version) {
        self.flushes += u64::from(matches!(change, Change::Flush { .. }));
        self.deletions += u64::from(matches!(change, Change::Delete { .. }));
        if change.key().is_some() {
            self.records += 1;
            let (low, high) = self.versions.unwrap_or((version, version));
            self.versions = Some((low.min(version), high.max(version)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::backup::BackupWriter, *};
    use data::store::strong::Library;

    const SLOTS: u32 = 8;

    /// A replay of a directory, and the tables built from its changes.
    struct Read(Replay, Tables);

    const fn at(term: u64, index: u64) -> Position {
        Position { term: Term(term), index: Index(index) }
    }

    fn record(key: &str, version: u128) -> base::record::Record<'_> {
        let (key, version, value) = (key.as_bytes(), Version::from_bits(version), Some(&b"v"[..]));
        base::record::Record {
            db: Db::STRONG,
            key,
            version,
            expires_at_ms: None,
            value,
            is_collection: false,
        }
    }

    fn put(key: &str, version: u128) -> Vec<u8> {
        let mut changes = Vec::new();
        Change::Put { db: StrongDb::FIRST, record: record(key, version) }.encode(&mut changes);
        changes
    }

    impl Read {
        fn new(is_alone: bool) -> Self {
            Self(Replay::new(is_alone), Tables::new(SLOTS, 1))
        }

        /// Returns a directory restored from a backup that contains the key `saved`.
        fn restored(version: u128) -> Self {
            let mut read = Self::new(false);
            let mut take = |part: &[u8]| read.take(part);
            let mut writer = BackupWriter::begin(Version::from_bits(version), &mut take).unwrap();
            writer
                .push(Change::Put { db: StrongDb::FIRST, record: record("saved", 1) }, &mut take)
                .unwrap();
            let library =
                Library { name: (*b"shop").into(), code: Box::default(), functions: Vec::new() };
            let (version, name, bytes) =
                (Version::from_bits(version), &library.name, &library.encode());
            writer
                .push(Change::Library { version, stamp: version, name, bytes }, &mut take)
                .unwrap();
            writer.finish(take).unwrap();
            read
        }

        fn take(&mut self, part: &[u8]) -> Result<(), MalformedPart> {
            self.0.take(part, &mut |change| self.1.apply_at(change, None))
        }

        fn log(&mut self, record: &Record) -> Result<(), MalformedPart> {
            let mut part = Vec::new();
            Part::encode_record(record, &mut part);
            self.take(&part)
        }

        fn append(&mut self, previous: Position, term: u64, changes: Vec<u8>) {
            let entry = Entry { term: Term(term), payload: Payload::Data(changes.into()) };
            self.log(&Record::Entry { previous, entry }).unwrap();
        }

        /// Commits up to `at`, and returns the sorted keys.
        fn commit(&mut self, at: Position) -> Vec<String> {
            self.log(&Record::Commit(at)).unwrap();
            let name = |key| String::from_utf8_lossy(key).into_owned();
            let mut keys: Vec<_> =
                self.1.keys.records().map(|(_, record)| name(record.key)).collect();
            keys.sort();
            keys
        }
    }

    #[test]
    fn only_what_is_committed_counts_and_a_later_entry_replaces_the_rest() {
        let mut read = Read::new(false);
        read.append(at(0, 0), 1, put("a", 1));
        read.append(at(1, 1), 1, put("replaced", 2));
        read.append(at(1, 2), 1, put("behind it", 3));
        assert_eq!(read.commit(at(1, 1)), ["a"]);
        read.append(at(1, 1), 2, put("b", 4));
        read.append(at(2, 2), 2, put("open", 5));
        assert_eq!(read.commit(at(1, 3)), ["a"]);
        assert_eq!(read.commit(at(2, 2)), ["a", "b"]);
        read.append(at(0, 0), 1, put("before the commit", 1));
        assert_eq!((read.0.term(), read.0.commit_index(), read.0.open_entries()), (2, 2, 1));
    }

    #[test]
    fn the_keys_are_a_snapshot_once_the_import_is_committed() {
        let (mut read, mut last) = (Read::new(false), put("b", 2));
        read.append(at(0, 0), 3, put("a", 1));
        Note::Import(Import { next_slot: SLOTS, version_base: 10 }).encode(&mut last);
        read.append(at(3, 1), 3, last);
        assert_eq!((read.commit(at(3, 1)).len(), read.0.version(SLOTS)), (1, None));
        read.commit(at(3, 2));
        assert_eq!(read.0.version(SLOTS), Some(Version::from_bits(13 << 64)));
        read.append(at(3, 2), 3, put("c", 13 << 64 | 1));
        read.commit(at(3, 3));
        assert_eq!(read.0.version(SLOTS), Some(Version::from_bits(13 << 64 | 1)));
    }

    #[test]
    fn a_backup_counts_unless_the_log_begins_without_it() {
        let version = 5 << 64 | 7;
        let (mut adopted, mut dropped) = (Read::restored(version), Read::restored(version));
        assert_eq!(adopted.0.version(0), Some(Version::from_bits(version)));
        let mut part = Vec::new();
        Part::encode_adopted(&mut part);
        adopted.take(&part).unwrap();
        adopted.append(at(5, 8), 6, put("new", version + 1));
        assert_eq!(adopted.commit(at(6, 9)), ["new", "saved"]);
        dropped.append(at(0, 0), 1, put("theirs", 1));
        assert_eq!(dropped.commit(at(1, 1)), ["theirs"]);
        assert_eq!(
            [&adopted, &dropped].map(|read| read.1.metadata.libraries().iter().len()),
            [1, 0]
        );
        assert!(!adopted.0.has_gap() && !dropped.0.has_gap());
    }

    #[test]
    fn only_a_node_alone_goes_on_behind_a_gap() {
        for (is_alone, keys) in [(false, &["a"][..]), (true, &["a", "c"])] {
            let mut read = Read::new(is_alone);
            read.append(at(0, 0), 1, put("a", 1));
            read.commit(at(1, 1));
            read.append(at(1, 2), 1, put("c", 3));
            assert_eq!(read.commit(at(1, 3)), keys);
            assert_eq!(read.0.has_gap(), is_alone);
        }
    }

    #[test]
    fn what_cannot_be_read_is_an_error() {
        let mut read = Read::new(true);
        assert_eq!(read.take(&[99]), Err(MalformedPart::UNREADABLE));
        read.append(at(0, 0), 1, vec![99]);
        assert!(read.log(&Record::Commit(at(1, 1))).is_err());
        let entry = Entry { term: Term(1), payload: Payload::Start(raft::TermId::UNKNOWN) };
        assert!(read.log(&Record::Entry { previous: at(1, u64::MAX), entry }).is_err());
    }
}

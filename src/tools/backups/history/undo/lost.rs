//! The keys that an incident has destroyed, with the values that they had.
//!
//! Each shard is recovered by itself, so no common moment is needed. The values wait in an unlinked temporary file, and
//! only a hash of each key is in memory.

use std::{
    collections::BTreeSet,
    env,
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read as _, Seek as _, Write as _},
};

use base::{
    record::{
        Record, Version,
        fields::{Body, Fields},
    },
    shards::{ShardId, ShardState},
    slot::Slot,
};
use client::loader::{Parted, Parts};
use data::{
    command::value_of,
    rdb::{self, Value},
    search::Definition,
    store::strong::{Change, Copied, StrongDb, Tables},
    tx::Removal,
};
use node::backup::{CommittedEntry, Point};
use tool::Failure;

use super::window::{KeyId, Window, key_changes};
use crate::{
    Before,
    backup::{
        FinalState,
        recovery::{Recovery, recover},
        sources::Group,
    },
    history::{
        bursts::time_of,
        filter::Filter,
        walk::{Coverage, walk_range},
    },
    large_key::{KeyFile, is_large, read_in_parts},
};

pub(super) struct Lost {
    file: BufWriter<File>,
    /// The value of `--into-db`.
    into: Option<StrongDb>,
    /// The keys, in the databases that they are written to.
    ids: Vec<KeyId>,
    /// For each of `ids`, whether it has been in use since the incident.
    are_used: Vec<bool>,
    /// The databases that the keys were in.
    pub(super) databases: BTreeSet<StrongDb>,
    /// The shards that had slots at the time.
    pub(super) owners: BTreeSet<ShardId>,
    /// The search indexes that the incident has dropped.
    pub(super) indexes: Vec<Definition>,
}

pub(super) struct LostKey {
    /// The database that the key is written to.
    pub(super) db: StrongDb,
    pub(super) key: Vec<u8>,
    /// The first parts of a large list or stream. `value` is then only its last one.
    pub(super) earlier: Option<Parts>,
    pub(super) value: Value,
    pub(super) expires_at_ms: Option<u64>,
    /// The version that the incident has given the key, unless it has deleted it.
    pub(super) version: Option<Version>,
    /// Whether the key was written or deleted since. If it is missing now, a client wants it so.
    pub(super) is_used: bool,
}

impl LostKey {
    pub(super) const fn parted(&self) -> Parted<'_> {
        Parted { earlier: self.earlier.as_ref(), last: &self.value }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// The key was destroyed by the incident, or removed since by a flush, an eviction or a slot move.
    Missing,
    /// The key was written or deleted since.
    Used,
}

impl Lost {
    pub(super) fn new(into: Option<StrongDb>) -> Result<Self, Failure> {
        let file = BufWriter::new(tempfile::tempfile().map_err(temporary)?);
        let (databases, owners) = (BTreeSet::new(), BTreeSet::new());
        Ok(Self {
            file,
            into,
            ids: Vec::new(),
            are_used: Vec::new(),
            databases,
            owners,
            indexes: Vec::new(),
        })
    }

    pub(super) const fn count(&self) -> u64 {
        self.ids.len() as u64
    }

    /// Recovers the state before a window, replays the window without each key's changes from its cut on, and keeps the
    /// selected keys that have a cut.
    pub(super) fn add(
        &mut self,
        window: &Window,
        group: &Group,
        filter: &Filter<'_>,
    ) -> Result<(), Failure> {
        let (before, folder) = (Before::Point(Point::Position(window.first)), env::temp_dir());
        let Recovery { mut replayer, recovered, slots, source, .. } =
            recover(group, &before, &folder)?.map_err(|misses| {
                let reasons = Vec::from_iter(misses.into_iter().map(|miss| miss.text)).join("; ");
                Failure::Refused(format!("can't recover the state {before}: {reasons}"))
            })?;
        let mut served = Vec::new();
        if let Some(state) = recovered.strong.sharded() {
            served.push(state.served());
            self.owners.extend(state.holding.owners.runs().map(|(_, owner)| owner.shard));
        }
        let (end, mut replayed) = (window.end(), Ok(()));
        let mut replay = |entry: CommittedEntry<'_>| {
            for (number, change) in entry.changes().enumerate() {
                let cut = change.key().and_then(|(db, key)| window.cut_of(db, key));
                match change {
                    _ if (entry.stamp.index, number) >= cut.unwrap_or(end) || replayed.is_err() => {
                    }
                    Change::Note(_) => {}
                    Change::ShardState { bytes, .. } => {
                        served.extend(ShardState::decode(bytes).map(|state| state.served()));
                    }
                    // The deletion of the source may be its cut.
                    Change::Copy {
                        db,
                        version,
                        key,
                        from: (other, source, Copied::MovedString),
                    } => {
                        let from = (other, source, Copied::String);
                        replayed = replayer.change(Change::Copy { db, version, key, from });
                    }
                    _ => replayed = replayer.change(change),
                }
            }
        };
        walk_range(source, window.first..=window.last, &mut replay)?;
        for index in replayer.libraries().indexes().filter_map(|library| library.index()) {
            if window.drops_index(index.name())
                && self.indexes.iter().all(|known| known.name() != index.name())
            {
                self.indexes.push(index);
            }
        }
        // A slot that is still arriving may have incomplete keys.
        let is_own = |key: &[u8]| {
            served.is_empty() || served.iter().any(|own| own.contains(Slot::of(key, slots).0))
        };
        let mut keep = |state: FinalState<'_>, _| match state {
            FinalState::Strong(tables, db, record @ Record { key, .. })
                if window.cut_of(db, key).is_some() && filter.has(db, key) && is_own(key) =>
            {
                self.push(tables, db, record, window.versions.get(&KeyId::of(db, key)).copied())
            }
            FinalState::Strong(..) | FinalState::Record(_) => Ok(()),
        };
        replayed.and_then(|()| replayer.each_key(&mut keep)).map_err(temporary)
    }

    fn push(
        &mut self,
        tables: &Tables,
        db: StrongDb,
        record: Record<'_>,
        version: Option<Version>,
    ) -> io::Result<()> {
        let collection = tables.keys.collection_of(db, record.key);
        let value = match collection {
            None => Some(Value::String(record.value.unwrap_or_default().to_vec())),
            // A repair has lost all elements.
            Some(collection) if collection.elements.is_empty() => return Ok(()),
            Some(collection) if is_large(collection) => None,
            Some(collection) => Some(value_of(collection)),
        };
        if matches!(&value, Some(hash @ Value::Hash(..)) if hash.count() == 0) {
            return Ok(());
        }
        let (to, mut head, payload) = (
            self.into.unwrap_or(db),
            Vec::new(),
            value.as_ref().map(rdb::dump).unwrap_or_default(),
        );
        Body::of(&mut head)
            .u8(to.number())
            .sized(record.key)
            .u64(record.expires_at_ms.unwrap_or(0))
            .version(version.filter(|_| to == db).unwrap_or(Version::NONE));
        self.databases.insert(db);
        self.ids.push(KeyId::of(to, record.key));
        let size = ((head.len() + payload.len()) as u64).to_le_bytes();
        [&size[..], &head, &payload].iter().try_for_each(|part| self.file.write_all(part))?;
        // A large value has an empty payload, and follows it as a file.
        if value.is_none() {
            io::copy(&mut KeyFile::new(tables.keys.whole(db, record)), &mut self.file)?;
        }
        Ok(())
    }

    /// Reads in the logs which of the keys clients have used since the incident, which began at `first_ms`. These
    /// include the jobs that an earlier undo has brought back, which workers may finish at any moment.
    pub(super) fn trace(
        &mut self,
        groups: &[(&Group, &Coverage)],
        windows: &[Window],
        first_ms: u64,
    ) -> Result<(), Failure> {
        self.ids.sort_unstable();
        self.are_used = vec![false; self.ids.len()];
        for (log, history) in groups.iter().copied().enumerate() {
            let mut fates = vec![Fate::Missing; self.ids.len()];
            walk_since((log, history), windows, first_ms, &mut |entry, window| {
                self.follow(entry, window, &mut fates);
            })?;
            self.are_used
                .iter_mut()
                .zip(fates)
                .for_each(|(is_used, fate)| *is_used |= fate == Fate::Used);
        }
        Ok(())
    }

    /// Updates what one log says about each of `ids`.
    fn follow(&self, entry: &CommittedEntry<'_>, window: Option<&Window>, fates: &mut [Fate]) {
        for change in entry.changes() {
            let emptied = match change {
                Change::Flush { db, .. } => [db, db],
                Change::Swap { db, other, .. } => [db, other],
                _ => continue,
            };
            for db in emptied.map(StrongDb::number) {
                let start = self.ids.partition_point(|id| id.db() < db);
                fates[start..self.ids.partition_point(|id| id.db() <= db)].fill(Fate::Missing);
            }
        }
        for change in key_changes(entry) {
            let Ok(at) = self.ids.binary_search(&KeyId::of(change.db, change.key)) else {
                continue;
            };
            let is_later =
                window.is_none_or(|window| window.is_over(self.ids[at], entry.stamp.index));
            fates[at] = match (fates[at], change.removal) {
                (_, Some(Removal::Evicted | Removal::Moved)) => Fate::Missing,
                _ if !is_later || change.removes && change.is_of_flush => Fate::Missing,
                _ if !change.removes => Fate::Used,
                (_, None) => Fate::Used,
                (fate, _) => fate,
            };
        }
    }

    /// Whether a key of the incident had a value before it. [`Self::trace`] must have been called.
    pub(super) fn has(&self, db: StrongDb, key: &[u8]) -> bool {
        self.ids.binary_search(&KeyId::of(self.into.unwrap_or(db), key)).is_ok()
    }

    /// Passes each key to `visit`. [`Self::trace`] must have been called.
    pub(super) fn each(
        &mut self,
        visit: &mut dyn FnMut(LostKey) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.file.rewind().map_err(temporary)?;
        let mut reader = BufReader::new(self.file.get_ref());
        let mut read = || {
            let mut size = [0; size_of::<u64>()];
            reader.read_exact(&mut size)?;
            let mut bytes = vec![0; u64::from_le_bytes(size) as usize];
            reader.read_exact(&mut bytes)?;
            self.decode(&bytes, &mut reader)
                .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))
        };
        (0..self.count()).try_for_each(|_| visit(read().map_err(temporary)?))
    }

    fn decode(&self, bytes: &[u8], rest: &mut dyn BufRead) -> Option<LostKey> {
        let mut fields = Fields::of(bytes);
        let (db, key) = (StrongDb::new(fields.u8()?)?, fields.sized()?.to_vec());
        let expires_at_ms = Some(fields.u64()?).filter(|at_ms| *at_ms > 0);
        let version = Some(fields.version()?).filter(|version| *version != Version::NONE);
        let is_used = *self.are_used.get(self.ids.binary_search(&KeyId::of(db, &key)).ok()?)?;
        let (earlier, value) = match fields.rest()? {
            [] => read_in_parts(rest).ok().map(|(parts, last)| (Some(parts), last))?,
            payload => (None, load(payload)?),
        };
        Some(LostKey { db, key, earlier, value, expires_at_ms, version, is_used })
    }
}

/// Passes the entries of one log from the incident on to `visit`, with the incident's window in that log.
pub(super) fn walk_since(
    (log, (group, listed)): (usize, (&Group, &Coverage)),
    windows: &[Window],
    first_ms: u64,
    visit: &mut dyn FnMut(&CommittedEntry<'_>, Option<&Window>),
) -> Result<(), Failure> {
    let window = windows.iter().rfind(|window| window.log == log);
    let since = window.map_or(Point::Time(first_ms), |window| Point::Position(window.first));
    listed.walk_to_present(group, since, &mut |entry| {
        let stamp = entry.stamp;
        if window.map_or_else(|| time_of(stamp) >= first_ms, |window| stamp.index >= window.first) {
            visit(&entry, window);
        }
    })
}

/// Decodes a payload of DUMP.
pub(super) fn load(payload: &[u8]) -> Option<Value> {
    rdb::load(payload, u64::MAX).ok()?.ok()
}

fn temporary(error: io::Error) -> Failure {
    Failure::disk("use temporary files in", env::temp_dir().display(), &error)
}

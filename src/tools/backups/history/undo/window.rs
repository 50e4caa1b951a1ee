//! Finds the changes that an incident consists of, in each shard's log.
//!
//! A mass deletion takes time, and clients write meanwhile. So no single moment has the right value of all its keys.
//! Each key has its own *cut* instead: the change before which its value is taken.

use std::collections::{HashMap, HashSet};

use base::record::Version;
use data::{
    messages::Listening,
    store::strong::{Change, StrongDb},
    tx::{IndexDrop, Removal},
};
use node::backup::{CommittedEntry, Point, Stamp};
use tool::Failure;
use xxhash_rust::xxh3::xxh3_128;

use super::outcome::{Outcome, Tallies};
use crate::{
    backup::sources::Group,
    history::{
        bursts::{CALM_MS, MASS_MS, REMEMBERED_MAX, Run, family, time_of},
        events::{Event, What},
        filter::Filter,
        incidents::Incident,
        walk::Coverage,
    },
};

/// The position of an entry, and the number of a change in it.
pub(super) type Place = (u64, usize);

/// The number of a database, followed by 120 bits of the hash of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct KeyId(u128);

/// The entries of one log in which an incident has destroyed keys.
pub(super) struct Window {
    pub(super) log: usize,
    /// The positions of the first and of the last entry.
    pub(super) first: u64,
    pub(super) last: u64,
    /// The cut of all keys of some databases.
    flush: Option<(Place, Vec<StrongDb>)>,
    /// The start of each slice of an FT.DROPINDEX, in order, with the name of its index.
    drops: Vec<(Place, Vec<u8>)>,
    pub(super) cuts: HashMap<KeyId, Place>,
    /// The versions of the keys that the incident has changed and not deleted.
    pub(super) versions: HashMap<KeyId, Version>,
    /// The position of the last change of each key, if the incident consists of listed changes.
    pub(super) ends: HashMap<KeyId, u64>,
}

impl KeyId {
    pub(super) fn of(db: StrongDb, key: &[u8]) -> Self {
        Self(u128::from(db.number()) << 120 | xxh3_128(key) >> 8)
    }

    pub(super) const fn db(self) -> u8 {
        (self.0 >> 120) as u8
    }
}

impl Window {
    /// Returns the windows of an incident. Other keys that were deleted at the same time are counted in `tallies`.
    pub(super) fn all(
        incident: &Incident<'_>,
        groups: &[(&Group, &Coverage)],
        filter: &Filter<'_>,
        tallies: &mut Tallies,
    ) -> Result<Vec<Self>, Failure> {
        let mut all = Vec::from_iter((0..groups.len()).map(Self::new));
        let mut runs = Vec::new();
        for (log, Event { stamp, place, what }) in &incident.parts {
            let place = (stamp.index, *place);
            match what {
                What::Change { db, key, version, .. } => {
                    let (window, id) = (&mut all[*log], KeyId::of(*db, key));
                    window.include(place);
                    window.cuts.entry(id).or_insert(place);
                    if filter.lists_changes {
                        window.ends.insert(id, stamp.index);
                    }
                    match version {
                        Some(version) => window.versions.insert(id, *version),
                        None => window.versions.remove(&id),
                    };
                }
                What::Deletions { db, run } => runs.push((*log, *db, run)),
                What::DropIndex { name, later, .. } => {
                    let later = later.iter().map(|(stamp, place)| (stamp.index, *place));
                    for place in [place].into_iter().chain(later) {
                        all[*log].include(place);
                        all[*log].drops.push((place, name.clone()));
                    }
                }
                What::Flush { emptied, .. } if !emptied.is_empty() => {
                    all.push(Self::of_flush(*log, place, emptied.clone()));
                }
                What::Switch { db } => all.push(Self::of_flush(*log, place, vec![*db])),
                What::Flush { .. } | What::Swap { .. } => {}
            }
        }
        for (window, &(group, listed)) in all.iter_mut().zip(groups) {
            if !runs.is_empty() {
                window.add_deletions(group, listed, &runs, filter, tallies)?;
            } else if !window.drops.is_empty() {
                window.add_documents(group, listed)?;
            } else if !window.cuts.is_empty() && !filter.lists_changes {
                window.add_neighbours(group, listed, filter)?;
            }
        }
        all.retain(|window| window.first <= window.last);
        Ok(all)
    }

    fn new(log: usize) -> Self {
        Self {
            log,
            first: u64::MAX,
            last: 0,
            flush: None,
            drops: Vec::new(),
            cuts: HashMap::new(),
            versions: HashMap::new(),
            ends: HashMap::new(),
        }
    }

    fn of_flush(log: usize, place: Place, emptied: Vec<StrongDb>) -> Self {
        Self { first: place.0, last: place.0, flush: Some((place, emptied)), ..Self::new(log) }
    }

    /// Whether a change of a key at this position comes after the incident.
    pub(super) fn is_over(&self, id: KeyId, position: u64) -> bool {
        if self.ends.is_empty() {
            position > self.last
        } else {
            self.ends.get(&id).is_none_or(|end| position > *end)
        }
    }

    /// Returns `None` for a key that the incident has not destroyed.
    pub(super) fn cut_of(&self, db: StrongDb, key: &[u8]) -> Option<Place> {
        match &self.flush {
            Some((place, emptied)) => emptied.contains(&db).then_some(*place),
            None => self.cuts.get(&KeyId::of(db, key)).copied(),
        }
    }

    /// Whether the incident has dropped this search index, if it existed.
    pub(super) fn drops_index(&self, name: &[u8]) -> bool {
        self.flush.as_ref().is_some_and(|(_, emptied)| emptied.contains(&StrongDb::FIRST))
            || self.drops.iter().any(|(_, own)| own == name)
    }

    /// Returns the last cut.
    pub(super) fn end(&self) -> Place {
        let flush = self.flush.iter().map(|(place, _)| place);
        let drops = self.drops.iter().map(|(place, _)| place);
        self.cuts.values().chain(flush).chain(drops).max().copied().unwrap_or_default()
    }

    fn include(&mut self, (position, _): Place) {
        (self.first, self.last) = (self.first.min(position), self.last.max(position));
    }

    /// Adds the deletions of FT.DROPINDEX with DD. Of a document that it has deleted twice, the first one counts.
    fn add_documents(&mut self, group: &Group, listed: &Coverage) -> Result<(), Failure> {
        listed.walk_to_present(group, Point::Position(self.first), &mut |entry| {
            let first = self.drops.partition_point(|(place, _)| place.0 < entry.stamp.index);
            for &((position, start), _) in
                self.drops[first..].iter().take_while(|(place, _)| place.0 == entry.stamp.index)
            {
                let rest = entry.changes().enumerate().skip(start + 1);
                for (number, change) in
                    rest.take_while(|(_, change)| IndexDrop::of(*change).is_none())
                {
                    if let Change::Delete { db, key, .. } = change {
                        self.cuts.entry(KeyId::of(db, key)).or_insert((position, number));
                    }
                }
            }
        })
    }

    /// Adds the deletions directly before and after that of a large collection, since one DEL can name several keys.
    fn add_neighbours(
        &mut self,
        group: &Group,
        listed: &Coverage,
        filter: &Filter<'_>,
    ) -> Result<(), Failure> {
        listed.walk_to_present(group, Point::Position(self.first), &mut |entry| {
            if entry.stamp.index != self.first {
                return;
            }
            let changes = Vec::from_iter(key_changes(&entry));
            for row in changes.split(|change| !change.is_deletion()) {
                if row.iter().any(|change| self.cut_of(change.db, change.key) == Some(change.place))
                {
                    for change in row.iter().filter(|change| filter.has(change.db, change.key)) {
                        self.cuts.entry(KeyId::of(change.db, change.key)).or_insert(change.place);
                    }
                }
            }
        })
    }

    /// Adds the deletions of `runs`, each of which comes with its log and its database. A shard that has lost too few
    /// keys to have a run of its own is searched by time.
    fn add_deletions(
        &mut self,
        group: &Group,
        listed: &Coverage,
        runs: &[(usize, StrongDb, &Run)],
        filter: &Filter<'_>,
        tallies: &mut Tallies,
    ) -> Result<(), Failure> {
        let own =
            Vec::from_iter(runs.iter().filter(|(log, ..)| *log == self.log).map(|(.., run)| *run));
        let first_ms = time_of(own.first().unwrap_or(&runs[0].2).first);
        let last_ms = runs.iter().map(|(.., run)| time_of(run.last)).max().unwrap_or(first_ms);
        let is_within = |stamp: Stamp| match own.as_slice() {
            [] => (first_ms.saturating_sub(MASS_MS)..=last_ms + MASS_MS).contains(&time_of(stamp)),
            own => own.iter().any(|run| (run.first.index..=run.last.index).contains(&stamp.index)),
        };
        // The families that were being deleted before the incident.
        let (mut busy, busy_ms) = (HashSet::new(), first_ms.saturating_sub(CALM_MS)..=first_ms);
        listed.walk_to_present(group, Point::Time(*busy_ms.start()), &mut |entry| {
            let is_within = is_within(entry.stamp);
            if !is_within && !busy_ms.contains(&time_of(entry.stamp)) {
                return;
            }
            for KeyChange { place, db, key, .. } in
                key_changes(&entry).filter(KeyChange::is_deletion)
            {
                if db != runs[0].1 || !filter.has(db, key) {
                    continue;
                }
                let family = family(key);
                let has_key = |(.., run): &(usize, StrongDb, &Run)| {
                    run.families.contains(&family)
                        || key.starts_with(&run.prefix) && !busy.contains(&family)
                };
                if !is_within {
                    if busy.len() < REMEMBERED_MAX {
                        busy.insert(family);
                    }
                } else if !filter.patterns.is_empty() || runs.iter().any(has_key) {
                    self.include(place);
                    let cut = self.cuts.entry(KeyId::of(db, key)).or_insert(place);
                    *cut = place.max(*cut);
                } else {
                    tallies.count(Outcome::Unrelated, db, key);
                }
            }
        })
    }
}

/// A change of one key.
pub(super) struct KeyChange<'e> {
    pub(super) place: Place,
    pub(super) db: StrongDb,
    pub(super) key: &'e [u8],
    pub(super) removes: bool,
    /// A small database is flushed key by key.
    pub(super) is_of_flush: bool,
    /// Why the leader has removed the key of its own accord.
    pub(super) removal: Option<Removal>,
}

impl KeyChange<'_> {
    /// Whether a client has deleted the key.
    pub(super) const fn is_deletion(&self) -> bool {
        self.removes && self.removal.is_none() && !self.is_of_flush
    }
}

/// Returns the changes of single keys in an entry.
pub(super) fn key_changes<'e>(
    entry: &CommittedEntry<'e>,
) -> impl Iterator<Item = KeyChange<'e>> + use<'e> {
    let position = entry.stamp.index;
    let (mut removal, mut is_flushing) = (None, false);
    entry.changes().enumerate().filter_map(move |(number, change)| {
        if let Change::Note(note) = change {
            removal = Removal::decode(note).or(removal);
            if let Some(Listening::Flushes(begins)) = Listening::decode(note) {
                is_flushing = begins;
            }
        }
        let (db, key) = change.key()?;
        let (place, removes) = ((position, number), matches!(change, Change::Delete { .. }));
        Some(KeyChange {
            place,
            db,
            key,
            removes,
            is_of_flush: is_flushing,
            removal: removal.take(),
        })
    })
}

//! Turns the committed entries of one shard into the events that `quorate history` lists.

use std::collections::BTreeMap;

use base::record::Version;
use client::loader::is_incomplete_name;
use data::{
    audit::{self, FlushKind},
    messages::Listening,
    store::strong::{Change, Library, StrongDb},
    tx::{IndexDrop, LargeLoss, Removal},
};
use node::backup::Stamp;

use super::{
    bursts::{Bursts, Run, time_of},
    filter::Filter,
};

/// An FT.DROPINDEX that goes on within this time, at another leader or because it was repeated, is one event.
const RESUMED_MS: u64 = 60_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    /// The first entry of the event.
    pub(super) stamp: Stamp,
    /// The number of the event's first change within that entry.
    pub(super) place: usize,
    pub(super) what: What,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// A change of a selected key.
    Change {
        db: StrongDb,
        key: Vec<u8>,
        action: Action,
        /// The key's version after the change, unless that has removed it.
        version: Option<Version>,
        loss: Option<LargeLoss>,
    },
    Deletions {
        db: StrongDb,
        run: Run,
    },
    /// FT.DROPINDEX. With shards, each deletes its documents before the first one drops the definition.
    DropIndex {
        name: Vec<u8>,
        documents: u64,
        has_definition: bool,
        /// The entry and the first change of each slice after the first.
        later: Vec<(Stamp, usize)>,
    },
    /// `emptied` has the databases that had keys or search indexes. The log of an earlier release has no `kind` and no
    /// `author`.
    Flush {
        kind: Option<FlushKind>,
        emptied: Vec<StrongDb>,
        author: Option<Author>,
    },
    Swap {
        dbs: [StrongDb; 2],
        author: Option<Author>,
    },
    /// FOLLOW SWITCH has replaced a database by a new copy of the source.
    Switch {
        db: StrongDb,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Author {
    pub(super) user: Vec<u8>,
    pub(super) address: Vec<u8>,
    pub(super) name: Vec<u8>,
}

/// The effect of a change on its key. The log does not have the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Changed,
    Deleted,
    Evicted,
    Expired,
    ExpiryChanged,
    Moved,
    /// A tool has renamed its temporary key to this one.
    Restored,
    Written,
}

/// Finds events.
pub(super) struct Detector<'a> {
    filter: &'a Filter<'a>,
    bursts: [Bursts; StrongDb::COUNT],
    /// The drops whose definition still exists, by the name of its library.
    drops: BTreeMap<Vec<u8>, Event>,
}

type Emit<'e> = &'e mut dyn FnMut(Event);

impl Event {
    /// Returns the last entry of the event.
    pub(super) fn last(&self) -> Stamp {
        match &self.what {
            What::Deletions { run, .. } => run.last,
            What::DropIndex { later, .. } => later.last().map_or(self.stamp, |(stamp, _)| *stamp),
            _ => self.stamp,
        }
    }

    const fn of_run(db: StrongDb, run: Run) -> Self {
        Self { stamp: run.first, place: run.place, what: What::Deletions { db, run } }
    }
}

impl What {
    /// Whether the event concerns a database.
    pub(super) fn concerns(&self, wanted: StrongDb) -> bool {
        match self {
            Self::Change { db, .. }
            | Self::Deletions { db, .. }
            | Self::Switch { db }
            | Self::Flush { kind: Some(FlushKind::Db(db)), .. } => *db == wanted,
            Self::DropIndex { .. } => wanted == StrongDb::FIRST,
            Self::Flush { kind: Some(FlushKind::All), .. } => true,
            Self::Flush { emptied, .. } => emptied.contains(&wanted),
            Self::Swap { dbs, .. } => dbs.contains(&wanted),
        }
    }
}

impl<'a> Detector<'a> {
    pub(super) fn new(filter: &'a Filter<'a>) -> Self {
        Self { filter, bursts: Default::default(), drops: BTreeMap::new() }
    }

    /// Takes the changes of the next entry.
    pub(super) fn take<'c>(
        &mut self,
        stamp: Stamp,
        changes: impl Iterator<Item = Change<'c>> + Clone,
        emit: Emit<'_>,
    ) {
        // The notes that describe the next change.
        let (mut request, mut removal, mut loss) = (None::<audit::Flush<'c>>, None, None);
        let mut changes = changes.enumerate();
        while let Some((place, change)) = changes.next() {
            if let Some(IndexDrop::Begin(name)) = IndexDrop::of(change)
                && !self.filter.lists_changes
            {
                self.finish_in(StrongDb::FIRST, emit);
                self.take_drop((stamp, place), name, changes.by_ref().map(|(_, it)| it), emit);
                continue;
            }
            let what = match change {
                Change::Note(note) if Listening::decode(note) == Some(Listening::Flushes(true)) => {
                    let rest = changes.by_ref().map(|(_, change)| change);
                    let emptied = emptied_by(rest.filter(|change| !change.is_staged()));
                    let (kind, author) =
                        request.take().map(|of| (of.kind, Author::of(&of))).unzip();
                    What::Flush { kind, emptied, author }
                }
                Change::Note(note) => {
                    request = audit::Flush::decode(note).or(request);
                    removal = Removal::decode(note).or(removal);
                    loss = LargeLoss::decode(note).or(loss);
                    continue;
                }
                _ if change.is_staged() => {
                    (removal, loss) = (None, None);
                    continue;
                }
                Change::Library { name, .. } => {
                    self.drops.remove(name).into_iter().for_each(&mut *emit);
                    continue;
                }
                Change::Flush { db, .. } => {
                    What::Flush { kind: None, emptied: vec![db], author: None }
                }
                Change::Swap { db, other, .. } if other.is_staging() => What::Switch { db },
                Change::Swap { db, other, .. } => {
                    What::Swap { dbs: [db, other], author: request.take().as_ref().map(Author::of) }
                }
                _ => {
                    let mut action = Action::of(change, removal.take());
                    if self.filter.lists_changes && action == Action::Written {
                        let next = changes.clone().find(|(_, next)| next.key().is_some());
                        if matches!(next, Some((_, Change::Delete { key, .. })) if is_incomplete_name(key))
                        {
                            action = Action::Restored;
                        }
                    }
                    self.take_change((stamp, place), change, action, loss.take(), emit);
                    continue;
                }
            };
            // No mass deletion spans a change of its whole database.
            StrongDb::all().filter(|db| what.concerns(*db)).for_each(|db| self.finish_in(db, emit));
            emit(Event { stamp, place, what });
        }
    }

    /// Consumes the changes of one slice of an FT.DROPINDEX.
    fn take_drop<'c>(
        &mut self,
        (stamp, place): (Stamp, usize),
        name: &[u8],
        changes: impl Iterator<Item = Change<'c>>,
        emit: Emit<'_>,
    ) {
        let library = Library::name_for_index(name).to_vec();
        let mut earlier = self.drops.remove(&library);
        let is_over = |it: &mut Event| time_of(stamp) > time_of(it.last()) + RESUMED_MS;
        earlier.take_if(is_over).into_iter().for_each(&mut *emit);
        let mut event = earlier.unwrap_or_else(|| {
            let (name, later) = (name.to_vec(), Vec::new());
            Event {
                stamp,
                place,
                what: What::DropIndex { name, documents: 0, has_definition: false, later },
            }
        });
        let is_later = (event.stamp, event.place) != (stamp, place);
        let What::DropIndex { documents, has_definition, later, .. } = &mut event.what else {
            return;
        };
        later.extend(is_later.then_some((stamp, place)));
        for change in changes.take_while(|change| IndexDrop::of(*change).is_none()) {
            *documents += u64::from(matches!(change, Change::Delete { .. }));
            *has_definition |= matches!(change, Change::Library { .. });
        }
        if *has_definition {
            emit(event);
        } else {
            self.drops.insert(library, event);
        }
    }

    fn take_change(
        &mut self,
        (stamp, place): (Stamp, usize),
        change: Change<'_>,
        action: Action,
        loss: Option<LargeLoss>,
        emit: Emit<'_>,
    ) {
        let Some((db, key)) = change.key().filter(|(_, key)| !is_incomplete_name(key)) else {
            return;
        };
        let removes = matches!(change, Change::Delete { .. });
        if (self.filter.lists_changes || loss.is_some()) && self.filter.has(db, key) {
            let version = change.version().filter(|_| !removes);
            emit(Event {
                stamp,
                place,
                what: What::Change { db, key: key.to_vec(), action, version, loss },
            });
        }
        if self.filter.lists_changes {
            return;
        }
        let (bursts, emit) =
            (&mut self.bursts[usize::from(db.number())], &mut |run| emit(Event::of_run(db, run)));
        if action == Action::Deleted {
            bursts.on_deletion(key, Run::of(key, stamp, place, self.filter.has(db, key)), emit);
        } else if !removes {
            bursts.on_write(key, stamp, emit);
        }
    }

    /// Reports the mass deletions and the drops of indexes that are still going on.
    pub(super) fn finish(mut self, emit: Emit<'_>) {
        StrongDb::all().for_each(|db| self.finish_in(db, emit));
        self.drops.into_values().for_each(emit);
    }

    fn finish_in(&mut self, db: StrongDb, emit: Emit<'_>) {
        self.bursts[usize::from(db.number())].finish(&mut |run| emit(Event::of_run(db, run)));
    }
}

impl Author {
    fn of(request: &audit::Flush<'_>) -> Self {
        let audit::Author { user, address, name } = request.author;
        Self { user: user.to_vec(), address: address.to_vec(), name: name.to_vec() }
    }
}

impl Action {
    const fn of(change: Change<'_>, removal: Option<Removal>) -> Self {
        match (change, removal) {
            (Change::Delete { .. }, Some(Removal::Evicted)) => Self::Evicted,
            (Change::Delete { .. }, Some(Removal::Expired)) => Self::Expired,
            (Change::Delete { .. }, Some(Removal::Moved)) => Self::Moved,
            (Change::Delete { .. }, None) => Self::Deleted,
            (Change::Copy { .. } | Change::Put { .. }, _) => Self::Written,
            (Change::Deadline { is_of_stream: false, .. } | Change::Expire { .. }, _) => {
                Self::ExpiryChanged
            }
            _ => Self::Changed,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Changed => "changed",
            Self::Deleted => "deleted",
            Self::Evicted => "evicted",
            Self::Expired => "expired",
            Self::ExpiryChanged => "expiry changed",
            Self::Moved => "moved",
            Self::Restored => "restored",
            Self::Written => "written",
        }
    }
}

/// Consumes the changes of a FLUSHDB or FLUSHALL, and returns the databases in which it has deleted something.
fn emptied_by<'c>(changes: impl Iterator<Item = Change<'c>>) -> Vec<StrongDb> {
    let mut emptied = Vec::new();
    for change in changes {
        match change {
            Change::Note(note) if Listening::decode(note) == Some(Listening::Flushes(false)) => {
                break;
            }
            Change::Delete { db, .. } | Change::Flush { db, .. } if !emptied.contains(&db) => {
                emptied.push(db);
            }
            Change::Library { name, .. }
                if Library::index_name(name).is_some() && !emptied.contains(&StrongDb::FIRST) =>
            {
                emptied.push(StrongDb::FIRST);
            }
            _ => {}
        }
    }
    emptied
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first position, the count and the prefix of each mass deletion. Each run is an entry with a time, a
    /// prefix for its keys, their number, and the reason for their deletion.
    fn masses(runs: &[(u64, &str, usize, Option<Removal>)]) -> Vec<(u64, u64, String)> {
        let filter = Filter::default();
        let (mut detector, mut found) = (Detector::new(&filter), Vec::new());
        let mut emit = |event: Event| {
            if let What::Deletions { run: Run { count, prefix, .. }, .. } = event.what {
                found.push((event.stamp.index, count, prefix.escape_ascii().to_string()));
            }
        };
        for (index, &(time_ms, prefix, count, removal)) in (1..).zip(runs) {
            let mut entry = Vec::new();
            for key in (0..count).map(|number| format!("{prefix}{number}")) {
                removal.into_iter().for_each(|why| Change::Note(&[why as u8]).encode(&mut entry));
                let (db, version, key) = (StrongDb::FIRST, Version::from_bits(1), key.as_bytes());
                Change::Delete { db, version, key }.encode(&mut entry);
            }
            let stamp = Stamp { index, term: 1, time_ms: Some(time_ms) };
            detector.take(stamp, Change::all(&entry).flatten(), &mut emit);
        }
        detector.finish(&mut emit);
        found
    }

    #[test]
    fn a_mass_deletion_begins_with_its_first_key_and_ends_with_a_pause() {
        let found = masses(&[
            (0, "alone", 99, None),
            (5000, "user:a", 60, None),
            (5900, "user:b", 60, None),
            (6000, "user:c", 500, None),
            (7001, "job:", 100, None),
        ]);
        assert_eq!(found, [(2, 620, "user:".to_owned()), (5, 100, "job:".to_owned())]);
    }

    #[test]
    fn what_the_leader_deletes_by_itself_is_no_mass_deletion() {
        for why in [Removal::Expired, Removal::Evicted, Removal::Moved] {
            assert_eq!(masses(&[(0, "k", 500, Some(why)), (1, "k", 99, None)]), []);
        }
    }
}

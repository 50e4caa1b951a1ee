//! Turns the committed entries of one shard into the events that `quorate history` lists.

use std::collections::VecDeque;

use data::{
    audit::{self, FlushKind},
    command::glob,
    messages::Listening,
    store::strong::{Change, StrongDb},
    tx::Removal,
};
use node::backup::Stamp;

/// Deletions in one database are a mass deletion while each `MASS_KEYS` of them take at most `MASS_MS`.
pub(super) const MASS_KEYS: usize = 100;
const MASS_MS: u64 = 1000;
/// Maximum bytes of the common prefix of deleted keys that are kept.
const PREFIX_SIZE_MAX: usize = 100;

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
    /// A change of a key that matches the pattern.
    Change {
        db: StrongDb,
        key: Vec<u8>,
        action: &'static str,
    },
    /// `prefix` is what all of the keys begin with.
    Deletions {
        db: StrongDb,
        count: u64,
        prefix: Vec<u8>,
        last: Stamp,
    },
    /// `emptied` has the databases that had keys. The log of an earlier release has no `kind` and no `author`.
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

/// Finds events. With a pattern it reports each change of a matching key instead of mass deletions.
pub(super) struct Detector<'a> {
    pattern: Option<&'a [u8]>,
    bursts: [Burst; StrongDb::COUNT],
}

/// The recent deletions in one database.
#[derive(Default)]
struct Burst {
    /// The latest deletions, at most `MASS_KEYS`, each as an event of its own. Empty while `open` is set.
    recent: VecDeque<Event>,
    /// The times of the latest deletions, at most `MASS_KEYS`.
    times_ms: VecDeque<u64>,
    /// The mass deletion that is going on.
    open: Option<Event>,
}

type Emit<'e> = &'e mut dyn FnMut(Event);

impl What {
    /// Whether the event concerns a database.
    pub(super) fn concerns(&self, wanted: StrongDb) -> bool {
        match self {
            Self::Change { db, .. }
            | Self::Deletions { db, .. }
            | Self::Switch { db }
            | Self::Flush { kind: Some(FlushKind::Db(db)), .. } => *db == wanted,
            Self::Flush { kind: Some(FlushKind::All), .. } => true,
            Self::Flush { emptied, .. } => emptied.contains(&wanted),
            Self::Swap { dbs, .. } => dbs.contains(&wanted),
        }
    }
}

impl<'a> Detector<'a> {
    pub(super) fn new(pattern: Option<&'a [u8]>) -> Self {
        Self { pattern, bursts: Default::default() }
    }

    /// Takes the changes of the next entry.
    pub(super) fn take<'c>(
        &mut self,
        stamp: Stamp,
        changes: impl Iterator<Item = Change<'c>>,
        emit: Emit<'_>,
    ) {
        // The notes that describe the next change.
        let (mut request, mut removal) = (None::<audit::Flush<'c>>, None);
        let mut changes = changes.enumerate().filter(|(_, change)| !change.is_staged());
        while let Some((place, change)) = changes.next() {
            let event = |what| Event { stamp, place, what };
            match change {
                Change::Note(note) if Listening::decode(note) == Some(Listening::Flushes(true)) => {
                    let emptied = emptied_by(changes.by_ref().map(|(_, change)| change));
                    let (kind, author) =
                        request.take().map(|of| (of.kind, Author::of(&of))).unzip();
                    emit(event(What::Flush { kind, emptied, author }));
                }
                Change::Note(note) => {
                    request = audit::Flush::decode(note).or(request);
                    removal = Removal::decode(note).or(removal);
                }
                Change::Flush { db, .. } => {
                    emit(event(What::Flush { kind: None, emptied: vec![db], author: None }));
                }
                Change::Swap { db, other, .. } if other.is_staging() => {
                    emit(event(What::Switch { db }))
                }
                Change::Swap { db, other, .. } => {
                    let author = request.take().as_ref().map(Author::of);
                    emit(event(What::Swap { dbs: [db, other], author }));
                }
                _ => self.take_change((stamp, place), change, removal.take(), emit),
            }
        }
    }

    fn take_change(
        &mut self,
        (stamp, place): (Stamp, usize),
        change: Change<'_>,
        removal: Option<Removal>,
        emit: Emit<'_>,
    ) {
        let Some((db, key)) = change.key() else { return };
        match self.pattern {
            Some(pattern) if glob::matches(pattern, key) => {
                let what = What::Change { db, key: key.to_vec(), action: action(change, removal) };
                emit(Event { stamp, place, what });
            }
            None if matches!(change, Change::Delete { .. }) && removal.is_none() => {
                let prefix = key[..key.len().min(PREFIX_SIZE_MAX)].to_vec();
                let what = What::Deletions { db, count: 1, prefix, last: stamp };
                self.bursts[usize::from(db.number())].add(Event { stamp, place, what }, emit);
            }
            _ => {}
        }
    }

    /// Reports the mass deletions that are still going on.
    pub(super) fn finish(self, emit: Emit<'_>) {
        self.bursts.into_iter().filter_map(|burst| burst.open).for_each(emit);
    }
}

impl Author {
    fn of(request: &audit::Flush<'_>) -> Self {
        let audit::Author { user, address, name } = request.author;
        Self { user: user.to_vec(), address: address.to_vec(), name: name.to_vec() }
    }
}

impl Burst {
    fn add(&mut self, deletion: Event, emit: Emit<'_>) {
        // Entries of an earlier release have no time. Each counts as a second, so only those of one entry add up.
        let stamp = deletion.stamp;
        let time_ms = stamp.time_ms.unwrap_or_else(|| stamp.index.wrapping_mul(MASS_MS + 1));
        self.times_ms.push_back(time_ms);
        while self.times_ms.len() > MASS_KEYS || self.times_ms[0].abs_diff(time_ms) > MASS_MS {
            self.times_ms.pop_front();
        }
        let is_mass = self.times_ms.len() == MASS_KEYS;
        self.open.take_if(|_| !is_mass).into_iter().for_each(emit);
        self.recent.push_back(deletion);
        self.recent.drain(..self.recent.len().saturating_sub(self.times_ms.len()));
        if is_mass {
            self.open = self.open.take().into_iter().chain(self.recent.drain(..)).reduce(join);
        }
    }
}

/// Joins two consecutive runs of deletions.
fn join(mut first: Event, second: Event) -> Event {
    if let What::Deletions { count, prefix, last, .. } = &mut first.what
        && let What::Deletions { count: more, prefix: other, last: end, .. } = second.what
    {
        let common = prefix.iter().zip(other).take_while(|(own, other)| *own == other).count();
        prefix.truncate(common);
        (*count, *last) = (*count + more, end);
    }
    first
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
            _ => {}
        }
    }
    emptied
}

/// Names the effect on a key. The log does not have the command.
const fn action(change: Change<'_>, removal: Option<Removal>) -> &'static str {
    match (change, removal) {
        (Change::Delete { .. }, Some(Removal::Evicted)) => "evicted",
        (Change::Delete { .. }, Some(Removal::Expired)) => "expired",
        (Change::Delete { .. }, Some(Removal::Moved)) => "moved",
        (Change::Delete { .. }, None) => "deleted",
        (Change::Copy { .. } | Change::Put { .. }, _) => "written",
        (Change::Deadline { .. } | Change::Expire { .. }, _) => "expiry changed",
        _ => "changed",
    }
}

#[cfg(test)]
mod tests {
    use base::record::Version;

    use super::*;

    /// Returns the first position, the count and the prefix of each mass deletion. Each run is an entry with a time, a
    /// prefix for its keys, their number, and the reason for their deletion.
    fn masses(runs: &[(u64, &str, usize, Option<Removal>)]) -> Vec<(u64, u64, String)> {
        let (mut detector, mut found) = (Detector::new(None), Vec::new());
        let mut emit = |event: Event| {
            if let What::Deletions { count, prefix, .. } = event.what {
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

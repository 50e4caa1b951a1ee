//! Which clients are blocked on which key, in the order in which they blocked. The leader keeps this state, and
//! identifies each blocked client by a number.
//!
//! The clients that are blocked on a key are grouped by what they need from it. So a change to the key costs one check
//! for each distinct need, however many clients have that need.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use hashbrown::HashTable;

use crate::store::{
    Key,
    strong::{Kind, StrongDb, Tables},
};

/// What a blocking command waits for. The command is run again when one of the keys meets its need.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Wait {
    pub(crate) db: StrongDb,
    pub(crate) needs: Vec<(Box<[u8]>, Need)>,
    /// `None` if the command blocks without a timeout.
    pub timeout_ms: Option<u64>,
    /// If set, the command is also run again after this time, although its keys have not changed.
    pub recheck_ms: Option<u64>,
    /// State that the command needs when it is run again, possibly by another leader.
    pub state: Vec<u8>,
}

impl Wait {
    /// Whether the command waits for no key, but only for its next slice.
    #[must_use]
    pub const fn is_between_slices(&self) -> bool {
        self.needs.is_empty()
    }
}

/// What a key must hold for a blocked command to get its reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Need {
    /// A collection of this kind.
    Elements(Kind),
    /// A list with at least this many elements.
    Length(usize),
    /// A stream with an entry after this id, given as (milliseconds, sequence number).
    EntryAfter(u64, u64),
    /// A stream with an entry that the consumer group of this name has not delivered. Also met if the group has ceased
    /// to exist.
    GroupEntry(Arc<[u8]>),
    /// A stream with an entry that has been pending in the group of this name for this many milliseconds. Time meets
    /// this need, and not a change to the key: see [`Wait::recheck_ms`].
    IdleEntry(Arc<[u8]>, u64),
}

/// The numbers of the clients that are blocked on one key, grouped by need. No set is empty.
pub(super) type ByNeed = BTreeMap<Need, BTreeSet<u64>>;

#[derive(Clone, Debug, Default)]
pub struct Waiters {
    queues: HashTable<Queue>,
    /// Keys that have changed while clients were blocked on them, in the order in which they changed.
    ready: VecDeque<(StrongDb, Box<[u8]>)>,
    /// The numbers of the clients whose commands must be run again whatever their keys hold.
    pub again: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
struct Queue {
    hash: u64,
    db: StrongDb,
    key: Box<[u8]>,
    waits: ByNeed,
    is_ready: bool,
}

impl std::hash::Hash for Waiters {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (self.queues.len(), &self.ready, &self.again).hash(state);
    }
}

impl Queue {
    fn is(&self, db: StrongDb, key: Key<'_>) -> bool {
        self.db == db && *self.key == *key.bytes
    }

    fn oldest(&self) -> Option<u64> {
        self.waits.values().filter_map(BTreeSet::first).min().copied()
    }
}

impl Waiters {
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub fn add(&mut self, number: u64, Wait { db, needs, .. }: &Wait, tables: &Tables) {
        for (key, need) in needs {
            let (key, db) = (tables.keys.key(key), *db);
            let hash = key.hash();
            let new =
                || Queue { hash, db, key: key.bytes.into(), waits: ByNeed::new(), is_ready: false };
            let queue = self.queues.entry(hash, |queue| queue.is(db, key), |queue| queue.hash);
            let queue = queue.or_insert_with(new).into_mut();
            queue.waits.entry(need.clone()).or_default().insert(number);
        }
    }

    pub fn remove(&mut self, number: u64, Wait { db, needs, .. }: &Wait, tables: &Tables) {
        for (key, need) in needs {
            let key = tables.keys.key(key);
            let Ok(mut queue) = self.queues.find_entry(key.hash(), |queue| queue.is(*db, key))
            else {
                continue;
            };
            let waits = &mut queue.get_mut().waits;
            if waits.get_mut(need).is_some_and(|some| some.remove(&number) && some.is_empty()) {
                waits.remove(need);
            }
            if waits.is_empty() {
                queue.remove();
            }
        }
    }

    /// Returns the clients that are blocked on a key, if there are any.
    pub(super) fn of(&self, db: StrongDb, key: Key<'_>) -> Option<&ByNeed> {
        self.queues.find(key.hash(), |queue| queue.is(db, key)).map(|queue| &queue.waits)
    }

    #[inline]
    #[must_use]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Removes and returns the next key that has changed.
    pub(super) fn pop_ready(&mut self, tables: &Tables) -> Option<(StrongDb, Box<[u8]>)> {
        let (db, bytes) = self.ready.pop_front()?;
        let key = tables.keys.key(&bytes);
        self.queues
            .find_mut(key.hash(), |queue| queue.is(db, key))
            .into_iter()
            .for_each(|queue| queue.is_ready = false);
        Some((db, bytes))
    }

    /// Marks the keys that `wait` is for as changed.
    pub fn touch(&mut self, wait: &Wait, tables: &Tables) {
        wait.needs.iter().for_each(|(key, _)| self.on_change(wait.db, tables.keys.key(key)));
    }

    #[inline]
    pub(super) fn on_change(&mut self, db: StrongDb, key: Key<'_>) {
        if let Some(queue) = self.queues.find_mut(key.hash(), |queue| queue.is(db, key))
            && !std::mem::replace(&mut queue.is_ready, true)
        {
            self.ready.push_back((db, queue.key.clone()));
        }
    }

    /// Schedules the clients that wait for the same idle entries as `wait` does. They are run together, so that the one
    /// that blocked first gets the entry, whichever timer has fired.
    pub fn recheck(&mut self, wait: &Wait, tables: &Tables) {
        for (key, own) in wait.needs.iter().filter(|(_, need)| matches!(need, Need::IdleEntry(..)))
        {
            self.schedule(wait.db, tables.keys.key(key), |need| need == own);
        }
    }

    /// Schedules the clients that are blocked on a key with a need that `is_chosen` accepts.
    pub(super) fn schedule(
        &mut self,
        db: StrongDb,
        key: Key<'_>,
        is_chosen: impl Fn(&Need) -> bool,
    ) {
        if let Some(queue) = self.queues.find(key.hash(), |queue| queue.is(db, key)) {
            let chosen = queue.waits.iter().filter(|(need, _)| is_chosen(need));
            self.again.extend(chosen.flat_map(|(_, numbers)| numbers));
        }
    }

    /// Marks all keys of `db` that have blocked clients as changed, after a flush or swap.
    pub(super) fn on_change_of_all(&mut self, db: StrongDb) {
        let mut all = Vec::from_iter(
            self.queues.iter_mut().filter(|queue| queue.db == db && !queue.is_ready),
        );
        all.sort_by_cached_key(|queue| (queue.oldest(), queue.key.clone()));
        for queue in all {
            queue.is_ready = true;
            self.ready.push_back((db, queue.key.clone()));
        }
    }
}

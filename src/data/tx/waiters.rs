//! Who waits for which key, in the order in which they began to. A leader has this; it names each wait by a number.

use std::collections::{BTreeSet, VecDeque};

use hashbrown::HashTable;

use crate::store::{
    Key,
    strong::{Kind, StrongDb, Tables},
};

/// What a blocking command waits for. It is run again when one of the keys may have something for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Wait {
    pub(crate) db: StrongDb,
    pub(crate) keys: Vec<Box<[u8]>>,
    /// It is run again only for a key of this type. With none, for any change of a key.
    pub(crate) kind: Option<Kind>,
    /// None for a wait without end.
    pub timeout_ms: Option<u64>,
    /// What the command must know when it is run again, also by another leader.
    pub memo: Vec<u8>,
}

#[derive(Clone, Debug, Default)]
pub struct Waiters {
    queues: HashTable<Queue>,
    /// Keys that have changed while somebody waited for them, in that order.
    ready: VecDeque<(StrongDb, Box<[u8]>)>,
}

#[derive(Clone, Debug)]
struct Queue {
    hash: u64,
    db: StrongDb,
    key: Box<[u8]>,
    /// The numbers of the waits, which rise.
    waits: BTreeSet<u64>,
    is_ready: bool,
    /// One of its waits is, or was, for any change of the key.
    wants_all_changes: bool,
}

impl std::hash::Hash for Waiters {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (self.queues.len(), &self.ready).hash(state);
    }
}

impl Wait {
    /// Whether it is worth running the command again, now that a key holds this: nothing, a string or a collection.
    #[must_use]
    pub fn is_woken_by(&self, held: Option<Kind>) -> bool {
        self.kind.is_none() || self.kind == held
    }
}

impl Queue {
    fn is(&self, db: StrongDb, key: Key<'_>) -> bool {
        self.db == db && *self.key == *key.bytes
    }
}

impl Waiters {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub fn add(&mut self, number: u64, Wait { db, keys, kind, .. }: &Wait, tables: &Tables) {
        for key in keys.iter().map(|key| tables.key(key)) {
            let (hash, db) = (key.hash(), *db);
            let new = || Queue {
                hash,
                db,
                key: key.bytes.into(),
                waits: BTreeSet::new(),
                is_ready: false,
                wants_all_changes: false,
            };
            let queue = self.queues.entry(hash, |queue| queue.is(db, key), |queue| queue.hash);
            let queue = queue.or_insert_with(new).into_mut();
            queue.waits.insert(number);
            queue.wants_all_changes |= kind.is_none();
        }
    }

    pub fn remove(&mut self, number: u64, Wait { db, keys, .. }: &Wait, tables: &Tables) {
        for key in keys.iter().map(|key| tables.key(key)) {
            let Ok(mut queue) = self.queues.find_entry(key.hash(), |queue| queue.is(*db, key))
            else {
                continue;
            };
            queue.get_mut().waits.remove(&number);
            if queue.get().waits.is_empty() {
                queue.remove();
            }
        }
    }

    /// The first wait for a key that has a higher number than `after`. None if none of them can be woken by what the
    /// key holds, as after the last element was taken.
    #[must_use]
    pub fn next(
        &self,
        (db, key): (StrongDb, Key<'_>),
        after: u64,
        held: Option<Kind>,
    ) -> Option<u64> {
        let queue = self.queues.find(key.hash(), |queue| queue.is(db, key))?;
        queue
            .waits
            .range(after + 1..)
            .next()
            .copied()
            .filter(|_| held.is_some() || queue.wants_all_changes)
    }

    #[inline]
    #[must_use]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next key that has changed.
    pub fn pop_ready(&mut self, tables: &Tables) -> Option<(StrongDb, Box<[u8]>)> {
        let (db, bytes) = self.ready.pop_front()?;
        let key = tables.key(&bytes);
        self.queues
            .find_mut(key.hash(), |queue| queue.is(db, key))
            .into_iter()
            .for_each(|queue| queue.is_ready = false);
        Some((db, bytes))
    }

    /// The keys of a wait count as changed.
    pub fn touch(&mut self, wait: &Wait, tables: &Tables) {
        wait.keys.iter().for_each(|key| self.on_change(wait.db, tables.key(key)));
    }

    #[inline]
    pub(super) fn on_change(&mut self, db: StrongDb, key: Key<'_>) {
        if let Some(queue) = self.queues.find_mut(key.hash(), |queue| queue.is(db, key))
            && !std::mem::replace(&mut queue.is_ready, true)
        {
            self.ready.push_back((db, queue.key.clone()));
        }
    }

    /// A database was flushed or swapped.
    pub(super) fn on_change_of_all(&mut self, db: StrongDb) {
        let mut all = Vec::from_iter(
            self.queues.iter_mut().filter(|queue| queue.db == db && !queue.is_ready),
        );
        all.sort_by(|a, b| (a.waits.first(), &a.key).cmp(&(b.waits.first(), &b.key)));
        for queue in all {
            queue.is_ready = true;
            self.ready.push_back((db, queue.key.clone()));
        }
    }
}

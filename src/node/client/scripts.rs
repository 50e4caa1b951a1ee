//! The scripts that are known by their hashes, and the clients that wait to run one.
//!
//! Each script is a record in the database of users, under a key that is no user's name. So it is logged,
//! sent to all members and repaired as they are. Its value is a byte that says whether SCRIPT LOAD
//! brought it, then its text.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use crate::LinkId;
use base::record::{Db, VALUE_SIZE_MAX};
use data::{command::script::Hash, store::Store};

/// Bytes of the largest script that is kept: what fits into the value of a record. A larger one runs by EVAL only.
pub(crate) const KEPT_SIZE_MAX: usize = VALUE_SIZE_MAX - 1;

/// Before the hash in the key of a record.
const PREFIX: &[u8] = b"\0script ";

#[derive(Clone, Debug, Hash)]
pub(super) struct Cached {
    pub(super) text: Arc<[u8]>,

    /// By SCRIPT LOAD: only another SCRIPT LOAD evicts it.
    pub(super) is_loaded: bool,
    /// Whether it has a record. Otherwise only this node knows it, until it stops.
    pub(super) is_stored: bool,
    /// Outside the first shard, if a client of this node has loaded it: when, or 0 if the first shard has confirmed it.
    /// No other member can take it away then, for that one may only now hear of an earlier flush.
    pub(super) loaded_ms: Option<u64>,
    used: u64,
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Scripts {
    cached: BTreeMap<Hash, Cached>,
    /// Outside the first shard: those that clients of this node have brought, and the first shard may lack.
    pub(crate) unshared: BTreeSet<Hash>,
    /// A record has changed since the leader of the first shard last looked.
    pub(crate) is_stirred: bool,
    most: usize,
    /// Bytes of all texts, and their limit.
    size: usize,
    size_max: usize,
    uses: u64,
    /// Clients whose next request needs the interpreter, which has had its share of a turn.
    waiting: VecDeque<LinkId>,
    /// The first of them goes on just now.
    is_resuming: bool,
}

pub(super) fn key_of(hash: &Hash) -> Vec<u8> {
    [PREFIX, hash].concat()
}

impl Cached {
    pub(super) fn value(&self) -> Vec<u8> {
        [&[u8::from(self.is_loaded)], &*self.text].concat()
    }
}

impl Scripts {
    pub(crate) fn new(most: usize, size_max: usize) -> Self {
        Self { most, size_max, ..Self::default() }
    }

    /// Whether a further script of so many bytes fits.
    pub(super) fn has_room(&self, size: usize) -> bool {
        self.len() < self.most && self.size + size <= self.size_max
    }

    pub(crate) fn len(&self) -> usize {
        self.cached.len()
    }

    pub(crate) fn contains(&self, hash: &Hash) -> bool {
        self.cached.contains_key(hash)
    }

    pub(super) fn peek(&self, hash: &Hash) -> Option<&Cached> {
        self.cached.get(hash)
    }

    /// Each one, and whether SCRIPT LOAD has brought it.
    pub(crate) fn list(&self) -> Vec<(Hash, bool)> {
        self.cached.iter().map(|(hash, cached)| (*hash, cached.is_loaded)).collect()
    }

    /// Counts as a use.
    pub(super) fn get(&mut self, hash: &Hash) -> Option<&mut Cached> {
        let cached = self.cached.get_mut(hash)?;
        self.uses += 1;
        cached.used = self.uses;
        Some(cached)
    }

    pub(super) fn insert(&mut self, hash: Hash, text: &[u8]) -> &mut Cached {
        self.uses += 1;
        self.cached.entry(hash).or_insert_with(|| {
            self.size += text.len();
            let (text, used) = (text.into(), self.uses);
            Cached { text, is_loaded: false, is_stored: false, loaded_ms: None, used }
        })
    }

    pub(super) fn remove(&mut self, hash: &Hash) {
        self.size -= self.cached.remove(hash).map_or(0, |cached| cached.text.len());
        self.unshared.remove(hash);
    }

    pub(super) fn hashes(&self) -> Vec<Hash> {
        self.cached.keys().copied().collect()
    }

    /// The least recently used script, first of those that only EVAL has brought.
    pub(super) fn evictable(&self, by_load: bool) -> Option<Hash> {
        let all = self.cached.iter().filter(|(_, cached)| by_load || !cached.is_loaded);
        all.min_by_key(|(_, cached)| (cached.is_loaded, cached.used)).map(|(hash, _)| *hash)
    }

    /// A record of the database of users has changed. Returns whether it is that of a script.
    pub(super) fn on_changed(&mut self, store: &Store, key: &[u8]) -> bool {
        let Some(Ok(hash)) = key.strip_prefix(PREFIX).map(Hash::try_from) else { return false };
        match store.get(Db::USERS, key).and_then(|record| record.value?.split_first()) {
            Some((loaded, text)) => {
                let cached = self.insert(hash, text);
                (cached.is_loaded, cached.is_stored) =
                    (*loaded == 1 || cached.loaded_ms.is_some(), true);
            }
            None => match self.cached.get_mut(&hash).filter(|cached| cached.loaded_ms.is_some()) {
                Some(cached) => cached.is_stored = false,
                None => self.remove(&hash),
            },
        }
        self.is_stirred = true;
        true
    }

    /// Whether a client must wait for a later turn. It is queued then, and nobody passes it.
    pub(super) fn defer(&mut self, link: LinkId, is_busy: bool) -> bool {
        let waits = is_busy || (self.has_waiting() && !self.is_resuming);
        if waits && !self.waiting.contains(&link) {
            self.waiting.push_back(link);
        }
        waits
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The next client to go on, if any `may`. It passes the others until this is called again.
    pub(crate) fn poll_waiting(&mut self, may: bool) -> Option<LinkId> {
        let next = self.waiting.pop_front_if(|_| may);
        self.is_resuming = next.is_some();
        next
    }

    /// A connection is closed.
    pub(super) fn forget(&mut self, link: LinkId) {
        self.waiting.retain(|waiting| *waiting != link);
    }
}

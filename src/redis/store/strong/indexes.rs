//! This node's contents of the search indexes, and the keys in which they are behind database 0.
//!
//! Only definitions are logged. Every change of a key, and every undo of one, marks the key here. The crate `data`,
//! which knows the layouts of documents, then indexes it again (`docs/internals/search.md`).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use super::libraries::{Libraries, Library};
use crate::cursor::PageCursor;
use search::{Definition, DroppedIndex, Index};

/// Beyond this many dropped indexes the oldest is freed at once, so that no client can outpace the freeing.
const DROPPED_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct Indexes {
    by_name: BTreeMap<Box<[u8]>, LocalIndex>,
    dropped: VecDeque<DroppedIndex>,
    /// Whether the definitions may have changed since [`Indexes::follow`].
    is_outdated: bool,
    has_work: bool,
    memory: u64,
}

/// Invariant: `contents` is current for each key that the scan has passed and that is not in `changed`.
#[derive(Clone, Debug)]
pub struct LocalIndex {
    library: Arc<Library>,
    aliases: BTreeSet<Box<[u8]>>,
    pub contents: Index,
    pub changed: BTreeSet<Box<[u8]>>,
    /// Where the scan of the existing keys continues. `None` once the index is built.
    pub scan: Option<(u32, PageCursor)>,
    /// The keys that have expired, or have expired fields, by this node's clock, but are still stored.
    pub expired: BTreeSet<Box<[u8]>>,
    /// The time of the last update, in Unix milliseconds.
    pub updated_ms: u64,
}

impl Indexes {
    /// Looks up an index by its name or an alias.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&LocalIndex> {
        self.by_name
            .get(name)
            .or_else(|| self.by_name.values().find(|index| index.aliases.contains(name)))
    }

    pub fn get_mut(&mut self, name: &[u8]) -> Option<&mut LocalIndex> {
        if self.by_name.contains_key(name) {
            return self.by_name.get_mut(name);
        }
        self.iter_mut().find(|index| index.aliases.contains(name))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut LocalIndex> {
        self.by_name.values_mut()
    }

    /// Iterates over the names and aliases of the indexes that are still being built.
    pub fn unfinished_names(&self) -> impl Iterator<Item = &[u8]> {
        let unfinished = self.by_name.iter().filter(|(_, index)| index.scan.is_some());
        unfinished.flat_map(|(name, index)| index.aliases.iter().chain([name])).map(AsRef::as_ref)
    }

    /// Whether an index may be behind its definition or the keys, or has yet to be freed.
    #[inline]
    #[must_use]
    pub const fn has_work(&self) -> bool {
        self.has_work
    }

    #[inline]
    #[must_use]
    pub const fn memory(&self) -> u64 {
        self.memory
    }

    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    #[inline(never)]
    pub(super) fn on_key_changed(&mut self, key: &[u8]) {
        for index in self.by_name.values_mut() {
            if index.contents.definition().covers(key) {
                index.changed.insert(key.into());
                self.has_work = true;
            }
        }
    }

    pub(super) const fn on_definitions_changed(&mut self) {
        (self.is_outdated, self.has_work) = (true, true);
    }

    /// Drops all contents, because a flush, a swap or a snapshot has replaced the keys.
    pub(super) fn on_keys_replaced(&mut self) {
        if !self.is_empty() {
            std::mem::take(&mut self.by_name).into_values().for_each(|old| self.discard(old));
            self.memory = 0;
            self.on_definitions_changed();
        }
    }

    /// Adds and drops indexes to match the definitions. An index whose schema is unchanged keeps its contents.
    pub(super) fn follow(&mut self, libraries: &Libraries, seed: u64) {
        if !std::mem::take(&mut self.is_outdated) {
            return;
        }
        let mut earlier = std::mem::take(&mut self.by_name);
        for library in libraries.indexes() {
            let name = Library::index_name(&library.name).unwrap_or_default();
            let index = match earlier.remove(name) {
                Some(old) if Arc::ptr_eq(&old.library, library) => old,
                mut old => {
                    let definition = library.index().expect("it was checked with its change");
                    if let Some(altered) =
                        old.take_if(|old| !old.contents.definition().has_same_schema(&definition))
                    {
                        self.discard(altered);
                    }
                    LocalIndex::new(Arc::clone(library), definition, old, seed)
                }
            };
            self.by_name.insert(name.into(), index);
        }
        earlier.into_values().for_each(|old| self.discard(old));
    }

    fn discard(&mut self, index: LocalIndex) {
        if self.dropped.len() == DROPPED_MAX {
            self.dropped.pop_front();
        }
        self.dropped.push_back(DroppedIndex::new(index.contents));
    }

    /// Frees some memory of the dropped indexes, and returns whether any is left.
    pub fn free_some(&mut self) -> bool {
        self.dropped.retain_mut(DroppedIndex::free_some);
        !self.dropped.is_empty()
    }

    pub(super) fn on_updated(&mut self) {
        let all = || self.by_name.values();
        self.memory = all().map(|index| index.contents.memory()).sum();
        self.has_work = !self.dropped.is_empty()
            || all().any(|index| index.scan.is_some() || !index.changed.is_empty());
    }
}

impl LocalIndex {
    fn new(library: Arc<Library>, definition: Definition, old: Option<Self>, seed: u64) -> Self {
        let aliases = definition.aliases.clone();
        match old {
            Some(old) => Self { library, aliases, ..old },
            None => Self {
                library,
                aliases,
                contents: Index::new(definition, seed),
                changed: BTreeSet::new(),
                scan: Some((0, PageCursor::default())),
                expired: BTreeSet::new(),
                updated_ms: 0,
            },
        }
    }
}

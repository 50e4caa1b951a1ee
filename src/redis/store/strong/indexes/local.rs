//! One search index at this node: its contents, its state, and how far it has followed the keys.

use std::{collections::BTreeSet, ops::Deref, rc::Rc, sync::Arc};

use super::failure::Failure;
use crate::{cursor::PageCursor, strong::libraries::Library};
use search::{Definition, Index};

/// Invariant: `contents` is current for each key that the scan has passed, unless the key is `unfinished`, or has
/// changed at `position` or later.
#[derive(Clone, Debug)]
pub struct LocalIndex {
    pub(super) library: Arc<Library>,
    pub(super) aliases: BTreeSet<Box<[u8]>>,
    /// Counts the indexes that this node has begun before.
    pub number: u64,
    pub contents: Contents,
    /// The bytes that the index takes without documents.
    empty_size: u64,
    /// The spare bytes of the contents, or 0 if they are few.
    pub(super) spare: u64,
    pub state: IndexState,
    /// Whether these contents replace those of a failed index.
    pub(super) follows_failure: bool,
    /// The position of the next change to index, among the changed keys.
    pub position: u64,
    /// The key whose update has paused, and the time at which its document is read.
    pub unfinished: Option<(Arc<[u8]>, u64)>,
    /// Whether its last update has overrun its budget by far.
    pub is_costly: bool,
    /// The keys that have expired, or have expired fields, by this node's clock, but are still stored.
    pub expired: BTreeSet<Arc<[u8]>>,
    /// The time of the last update, in Unix milliseconds.
    pub updated_ms: u64,
}

/// The contents of an index, which paused searches may share.
#[derive(Debug)]
pub struct Contents(Rc<Index>);

#[derive(Clone, Debug)]
pub enum IndexState {
    /// The index takes in the keys that existed before it.
    Building(Scan),
    /// The last update could not take in all changed keys.
    CatchingUp,
    /// The index has run out of memory, and has no contents.
    Failed(Failure),
    /// Keys have changed, but paused searches still share the contents. The tables had `data` bytes at first.
    Frozen { data: u64 },
    /// The last update has taken in all changed keys.
    Ready,
}

#[derive(Clone, Debug)]
pub struct Scan {
    /// The slot and the cursor at which the scan continues. `None` after the last slot.
    pub next: Option<(u32, PageCursor)>,
    /// The keys that it has found, and that are not indexed yet.
    pub found: Vec<Arc<[u8]>>,
    /// The number of keys that it has passed.
    pub passed: u64,
}

impl LocalIndex {
    /// Returns an index that is about to be built. `position` is the end of the changed keys.
    pub(super) fn new(library: Arc<Library>, contents: Index, position: u64) -> Self {
        let scan = Scan { next: Some((0, PageCursor::default())), found: Vec::new(), passed: 0 };
        Self {
            library,
            aliases: contents.definition().aliases.clone(),
            number: 0,
            empty_size: contents.definition().memory() as u64,
            contents: Contents(Rc::new(contents)),
            spare: 0,
            state: IndexState::Building(scan),
            follows_failure: false,
            position,
            unfinished: None,
            is_costly: false,
            expired: BTreeSet::new(),
            updated_ms: 0,
        }
    }

    #[must_use]
    pub fn definition(&self) -> &Definition {
        self.contents.definition()
    }

    /// Whether a search has to wait for the index.
    #[must_use]
    pub const fn is_behind(&self) -> bool {
        matches!(
            self.state,
            IndexState::Building(_) | IndexState::CatchingUp | IndexState::Frozen { .. }
        )
    }

    #[must_use]
    pub const fn is_building(&self) -> bool {
        matches!(self.state, IndexState::Building(_))
    }

    #[must_use]
    pub const fn is_frozen(&self) -> bool {
        matches!(self.state, IndexState::Frozen { .. })
    }

    #[must_use]
    pub const fn has_failed(&self) -> bool {
        matches!(self.state, IndexState::Failed(_))
    }

    /// Whether the index has failed, and has not been built since.
    #[must_use]
    pub const fn is_missing(&self) -> bool {
        self.has_failed() || (self.follows_failure && self.is_building())
    }

    /// Describes the failure of this index, which has filled `room` bytes in a database of `keys` keys.
    pub(super) fn failure(&self, room: u64, keys: u64) -> Failure {
        // The document that did not fit counts too.
        let indexed = self.contents.document_count() as u64 + 1;
        let documents = match &self.state {
            IndexState::Building(Scan { next: Some(_), found, passed }) => {
                let found = indexed + found.len() as u64;
                (found.saturating_mul(keys) / found.max(*passed)).max(indexed)
            }
            IndexState::Building(scan) => indexed + scan.found.len() as u64,
            _ => indexed,
        };
        Failure { room, keys, documents, bytes_per_document: self.contents.memory() / indexed }
    }

    /// Returns the fraction of the work that is done, in tables with `slots` slots.
    #[must_use]
    pub fn progress(&self, slots: u32) -> f64 {
        const NEARLY: f64 = 0.99;
        match &self.state {
            IndexState::Building(Scan { next: Some((slot, _)), .. }) => {
                (f64::from(*slot) / f64::from(slots)).min(NEARLY)
            }
            IndexState::Building(_) | IndexState::CatchingUp | IndexState::Frozen { .. } => NEARLY,
            IndexState::Failed(_) => 0.0,
            IndexState::Ready => 1.0,
        }
    }

    pub(super) fn memory(&self) -> u64 {
        self.empty_size + self.contents.memory()
    }
}

impl Contents {
    #[must_use]
    pub fn share(&self) -> Rc<Index> {
        Rc::clone(&self.0)
    }

    #[must_use]
    pub fn is_shared(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }

    /// # Panics
    /// If the contents are shared.
    pub fn get_mut(&mut self) -> &mut Index {
        Rc::get_mut(&mut self.0).expect("no search shares the index")
    }
}

impl Deref for Contents {
    type Target = Index;

    fn deref(&self) -> &Index {
        &self.0
    }
}

impl Clone for Contents {
    fn clone(&self) -> Self {
        Self(Rc::new(Index::clone(self)))
    }
}

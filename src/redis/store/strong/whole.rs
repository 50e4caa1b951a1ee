//! A key with all that it holds, for readers that need whole keys rather than changes.

use std::hash::{Hash, Hasher};

use super::{
    change::StrongDb,
    collection::{Collection, CollectionHeader, Storage},
    unfold::Unfolding,
};
use crate::{
    large::Large,
    sequence::{Pack, Sequence},
};
use base::record::{Encoded, Record};

#[derive(Clone, Copy, Debug)]
pub struct WholeKey<'a> {
    pub db: StrongDb,
    /// The key's name and expiry time, and the value of a string.
    pub record: Record<'a>,
    /// `None` for a string.
    pub collection: Option<Collection<'a>>,
}

/// A key that later changes of the tables don't affect. Unless it is small, it shares its memory with them.
#[derive(Clone, Debug)]
pub struct SharedKey(pub(super) SharedValue);

#[derive(Clone, Debug)]
pub(super) enum SharedValue {
    /// An encoded record.
    Copy(StrongDb, Box<[u8]>),
    String(StrongDb, Large),
    Tree(Unfolding),
}

impl<'a> WholeKey<'a> {
    /// Returns the key of a record that is a string or has its elements inline.
    pub(super) fn inline(db: StrongDb, record: Record<'a>) -> Self {
        let collection = CollectionHeader::of(&record).map(|(head, storage)| match storage {
            Storage::Packed(pack) => {
                Collection { head, elements: Sequence::Packed(Pack::of(pack)) }
            }
            Storage::Tree { .. } => unreachable!("a tree is not inline"),
        });
        Self { db, record, collection }
    }
}

impl SharedKey {
    #[must_use]
    pub fn get(&self) -> WholeKey<'_> {
        match &self.0 {
            SharedValue::Copy(db, bytes) => {
                WholeKey::inline(*db, Encoded::at_start_of(bytes).record())
            }
            SharedValue::String(db, large) => WholeKey::inline(*db, large.record()),
            SharedValue::Tree(unfolding) => {
                let ((db, record), elements) =
                    (unfolding.record(), Sequence::Tree(&unfolding.tree));
                let collection =
                    CollectionHeader::of(&record).map(|(head, _)| Collection { head, elements });
                WholeKey { db, record, collection }
            }
        }
    }
}

/// Hashes the name and the version, which identify the contents.
impl Hash for SharedKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let WholeKey { db, record, .. } = self.get();
        (db, record.key, record.version).hash(state);
    }
}

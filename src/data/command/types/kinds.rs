//! The list of the types of collections.

use super::{bloom, descriptor::Descriptor, hashes, json, lists, sets, sorted_sets, streams};
use rdb::Value;
use store::strong::{Collection, Kind};

pub(super) const fn descriptor(kind: Kind) -> &'static Descriptor {
    match kind {
        Kind::Bloom => &bloom::descriptor::DESCRIPTOR,
        Kind::Hash => &hashes::descriptor::DESCRIPTOR,
        Kind::Json => &json::descriptor::DESCRIPTOR,
        Kind::List => &lists::descriptor::DESCRIPTOR,
        Kind::Set => &sets::descriptor::DESCRIPTOR,
        Kind::SortedSet => &sorted_sets::descriptor::DESCRIPTOR,
        Kind::Stream => &streams::descriptor::DESCRIPTOR,
    }
}

/// Copies the contents of a collection into a `Value`.
#[must_use]
pub fn value_of(collection: Collection<'_>) -> Value {
    (descriptor(collection.head.kind).value)(collection)
}

//! The commands of the types that only the strong databases have. Each module has its functions and its rows of the
//! table.
//!
//! A collection is a [sequence](crate::store::sequence) of elements. Each module says how its type is laid out in one.
//! These layouts are in logs, checkpoints and backups, so they must not change.
//!
//! A function checks its arguments, looks its keys up, writes its reply and makes one edit of each key.

pub(crate) mod bits;
pub(crate) mod dump;
pub(crate) mod geo;
pub(crate) mod hashes;
pub(crate) mod hyperloglog;
pub(crate) mod lists;
pub(crate) mod sets;
pub(crate) mod sort;
pub(crate) mod sorted_sets;
pub(crate) mod streams;

mod hashed;
mod members;
mod words;

use super::spec::Spec;
use crate::store::strong::{Collection, Kind};

/// In the order of HELP.
pub(super) const ROWS: &[&[Spec]] = &[
    hashes::ROWS,
    lists::ROWS,
    sets::ROWS,
    sorted_sets::ROWS,
    streams::ROWS,
    geo::ROWS,
    bits::ROWS,
    hyperloglog::ROWS,
    sort::ROWS,
    dump::ROWS,
];

/// What OBJECT ENCODING answers: the name of the form that Redis would have, with its default settings.
pub(super) fn encoding(collection: Collection<'_>) -> &'static str {
    match collection.head.kind {
        Kind::Hash => hashes::encoding(collection),
        Kind::List => lists::encoding(collection),
        Kind::Set => sets::encoding(collection),
        Kind::SortedSet => sorted_sets::encoding(collection),
        Kind::Stream => "stream",
    }
}

//! The commands of the types that only the strong databases support. Each module has its command functions and its rows
//! of the command table.
//!
//! A collection is a [sequence](crate::store::sequence) of elements. Each module describes how its type is laid out in
//! that sequence. These layouts are stored in logs, checkpoints and backups, so they must not change.
//!
//! A command function validates its arguments, looks up its keys, writes its reply and makes one edit per key.

pub(crate) mod bits;
pub(crate) mod dump;
pub(crate) mod geo;
pub(crate) mod hashes;
pub(crate) mod hyperloglog;
pub(crate) mod lists;
pub(crate) mod prefetch;
pub(crate) mod propagation;
pub(crate) mod sets;
pub(crate) mod sort;
pub(crate) mod sorted_sets;
pub(crate) mod streams;

mod hashed;
mod members;
mod rewrite;
mod words;

use super::spec::Spec;
use crate::store::strong::{Collection, Kind};

/// The rows of each type, in the order in which HELP lists them.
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

/// Returns the reply to OBJECT ENCODING: the encoding that Redis would use with its default settings.
pub(super) fn encoding(collection: Collection<'_>) -> &'static str {
    match collection.head.kind {
        Kind::Hash => hashes::encoding(collection),
        Kind::List => lists::encoding(collection),
        Kind::Set => sets::encoding(collection),
        Kind::SortedSet => sorted_sets::encoding(collection),
        Kind::Stream => "stream",
    }
}

/// Returns the length of a collection, as LLEN, HLEN, SCARD, ZCARD or XLEN reports it.
pub(crate) fn len(collection: Collection<'_>) -> usize {
    match collection.head.kind {
        Kind::Hash | Kind::Set => members::Members::from(collection).len(),
        Kind::List => collection.elements.len(),
        Kind::SortedSet => sorted_sets::members(collection).len(),
        Kind::Stream => streams::entry_count(collection),
    }
}

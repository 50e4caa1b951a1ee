//! Lists and bitmaps in frames.
//!
//! A list is written by calling a `push_` function for each entry. The iterator that reads it yields `None` for a
//! malformed entry, and nothing after that.

use crate::encoding::{Body, Fields};
use base::record::Version;

/// Appends one entry of [`directory_ids`].
#[inline]
pub fn push_directory_id(directory_ids: &mut Vec<u8>, directory_id: u64) {
    Body::of(directory_ids).u64(directory_id);
}

/// Decodes the ids of the members' data directories, in the order of the members.
pub fn directory_ids(directory_ids: &[u8]) -> impl Iterator<Item = Option<u64>> {
    list(directory_ids, Fields::u64)
}

/// Appends one entry of [`keys`].
#[inline]
pub fn push_key(keys: &mut Vec<u8>, key: &[u8]) {
    Body::of(keys).sized(key);
}

/// Decodes a list of keys, each preceded by its size in 16 bits.
pub fn keys(keys: &[u8]) -> impl Iterator<Item = Option<&[u8]>> + Clone {
    list(keys, Fields::sized)
}

/// Appends one entry of [`incarnations`].
#[inline]
pub fn push_incarnation(incarnations: &mut Vec<u8>, incarnation: u64) {
    Body::of(incarnations).u64(incarnation);
}

/// Decodes the members' incarnations, in the order of the members.
pub fn incarnations(incarnations: &[u8]) -> impl Iterator<Item = Option<u64>> {
    list(incarnations, Fields::u64)
}

/// Appends one entry of [`applied_clocks`].
#[inline]
pub fn push_applied_clock(applied_clocks: &mut Vec<u8>, incarnation: u64, hlc: u64) {
    Body::of(applied_clocks).pair((incarnation, hlc));
}

/// Decodes an incarnation and a clock reading for each member, in the order of the members.
pub fn applied_clocks(applied_clocks: &[u8]) -> impl Iterator<Item = Option<(u64, u64)>> {
    list(applied_clocks, Fields::pair)
}

/// Appends one entry of [`offers`].
#[inline]
pub fn push_offer(entries: &mut Vec<u8>, version: Version, key: &[u8]) {
    Body::of(entries).version(version).sized(key);
}

/// Decodes the entries of a repair offer: a version and a key each.
pub fn offers(entries: &[u8]) -> impl Iterator<Item = Option<(Version, &[u8])>> {
    list(entries, |fields| Some((fields.version()?, fields.sized()?)))
}

/// Appends one entry of [`records`].
#[inline]
pub fn push_record(records: &mut Vec<u8>, record: &[u8]) {
    Body::of(records).long(record);
}

/// Reads a list of encoded records, each preceded by its size in 32 bits. An entry is empty if there is no record.
pub fn records(records: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    list(records, Fields::long)
}

/// Appends one entry of [`states`].
#[inline]
pub fn push_state(entries: &mut Vec<u8>, version: Version, is_record: bool) {
    Body::of(entries).version(version).flag(is_record);
}

/// Decodes a replica's answer to a version query: a version and a flag for each key. The flag is true if the replica
/// has a record for the key; otherwise the version is that of the last flush (FLUSHDB). A query without keys gets two
/// entries: the replica's clock and its flush version.
pub fn states(entries: &[u8]) -> impl Iterator<Item = Option<(Version, bool)>> {
    list(entries, |fields| Some((fields.version()?, fields.flag()?)))
}

#[inline]
pub fn bit(bits: &[u8], index: usize) -> bool {
    bits.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}

/// Sets a bit. `bits` grows as needed.
#[inline]
pub fn set_bit(bits: &mut Vec<u8>, index: usize) {
    if bits.len() <= index / 8 {
        bits.resize(index / 8 + 1, 0);
    }
    if let Some(byte) = bits.get_mut(index / 8) {
        *byte |= 1 << (index % 8);
    }
}

fn list<'a, T>(
    entries: &'a [u8],
    read: impl Fn(&mut Fields<'a>) -> Option<T> + Clone,
) -> impl Iterator<Item = Option<T>> + Clone {
    let mut fields = Fields::of(entries);
    std::iter::from_fn(move || {
        if fields.is_empty() {
            return None;
        }
        let entry = read(&mut fields);
        if entry.is_none() {
            fields.rest();
        }
        Some(entry)
    })
}

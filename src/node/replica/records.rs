//! RECORDS: this node's records with their versions, in pages, for a backup of the whole cluster.
//!
//! The merged records of a majority that votes have everything that was acknowledged before. A page has
//! whole entries as in the log, and says where the next one begins. If the table of a slot has moved its
//! records since, the slot begins again. A collection is no single record, so a page that would have one is an error.

use base::record::Record;
use base::{
    probe::{Hook, reached},
    proto::reply::ReplyWriter,
    record::{Db, Version},
    slot::Slot,
};
use data::store::{PageCursor, Store};
use log::Entry;

/// Bytes after which a page ends.
const SIZE: usize = 256 * 1024;
/// Records after which it ends, which take one or two milliseconds.
const COUNT: usize = 4096;

pub(crate) const NO_TEXT: &str =
    "ERR this command returns binary data, not text; use quorate backup";
const NO_COLLECTIONS: &str = "ERR RECORDS shows only strings, and this database has other types; use SNAPSHOT, \
    or quorate backup of this release";

/// Takes records while it returns true.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(Record<'_>) -> bool;

/// Writes the page of database 1 or 2 that begins at `at`. A horizon comes first, unless it is 0.
pub(crate) fn write(
    (store, horizon): (&Store, u64),
    db: Db,
    at: [u64; 3],
    reply: &mut ReplyWriter<'_>,
) {
    let mut entries = Vec::new();
    if horizon > 0 {
        Entry::Horizon { hlc: horizon, awaited: 0, needed: 0, prepared: 0, coordinators: 0 }
            .encode(&mut entries);
    }
    let flushed = store.flushed(db);
    if flushed > Version::NONE {
        Entry::Flush { db, version: flushed }.encode(&mut entries);
    }
    write_page(
        entries,
        (store.slots(), at),
        |slot, page, visit| store.page(db, Slot(slot), page, visit),
        reply,
    );
}

/// Writes where the next page begins, and `entries` with the records of this one. A page begins at a slot, and a
/// place in its table; the number of slots means the end.
pub(crate) fn write_page(
    mut entries: Vec<u8>,
    (slots, [slot, layout, place]): (u32, [u64; 3]),
    show: impl Fn(u32, PageCursor, Visit<'_>) -> Option<PageCursor>,
    reply: &mut ReplyWriter<'_>,
) {
    reached(Hook::RecordsShown);
    let (mut slot, mut page, mut count) =
        (u32::try_from(slot).unwrap_or(u32::MAX), PageCursor::from_pair((layout, place)), 0);
    let mut has_collection = false;
    while slot < slots && entries.len() < SIZE && count < COUNT {
        let rest = show(slot, page, &mut |record| {
            Entry::Record(record).encode(&mut entries);
            (count, has_collection) = (count + 1, has_collection || record.is_collection);
            entries.len() < SIZE && count < COUNT
        });
        page = rest.unwrap_or_default();
        slot += u32::from(rest.is_none());
    }
    if has_collection {
        return reply.error(NO_COLLECTIONS);
    }
    let (layout, place) = page.to_pair();
    reply.array(4);
    for number in [u64::from(slot), layout, place] {
        reply.bulk(number.to_string().as_bytes());
    }
    reply.bulk(&entries);
}

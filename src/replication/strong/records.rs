//! The RECORDS command, which returns this node's records with their versions, in pages, for a backup of the whole
//! cluster.
//!
//! The merged records of a voting majority include every write that was acknowledged earlier. A page contains whole
//! entries in the format of the log, and the position of the next page. If a slot's table was rehashed in the meantime,
//! that slot starts again. A collection is not a single record, so a page that would contain one is an error.

use base::{
    probe::{Hook, reached},
    proto::reply::ReplyWriter,
    record::Record,
};
use data::store::PageCursor;
use log::Entry;

/// A page ends once it has this many bytes.
const SIZE: usize = 256 * 1024;
/// A page ends once it has this many records, which take one or two milliseconds.
const COUNT: usize = 4096;

pub const NO_TEXT: &str = "ERR this command returns binary data, not text; use quorate backup";
const NO_COLLECTIONS: &str = "ERR RECORDS shows only strings, and this database has other types; use SNAPSHOT, \
    or quorate backup of this release";

/// A callback that is given records until it returns false.
pub type Visit<'a> = &'a mut dyn FnMut(Record<'_>) -> bool;

/// Appends one page of records to `entries`, and replies with the position of the next page followed by `entries`. A
/// position is a slot and a cursor into its table. A slot equal to the number of slots marks the end.
pub fn write_page(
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

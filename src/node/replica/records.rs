//! The command RECORDS in databases 1 and 2.

use base::{
    proto::reply::ReplyWriter,
    record::{Db, Version},
    slot::Slot,
};
use data::store::Store;
use log::Entry;
pub(crate) use strong::records::NO_TEXT;
use strong::records::write_page;

/// Writes the page of database 1 or 2 that starts at `at`. The page begins with the horizon, unless that is 0.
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

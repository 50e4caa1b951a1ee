//! RECORDS: this node's records with their versions, in pages, for a backup of the whole cluster.
//!
//! The merged records of a majority that votes have everything that was acknowledged before. A page has
//! whole entries as in the log, and says where the next one begins. If the table of a slot has moved its
//! records since, the slot begins again.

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

/// Where a page begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordsCursor {
    /// The number of slots means the end.
    pub(crate) slot: u32,
    /// The place in the slot's table.
    pub(crate) page: (u64, u64),
}

/// Writes the page at `at`: where the next one begins, and entries. A horizon comes first, unless it is 0.
pub(crate) fn write(
    (store, horizon): (&Store, u64),
    db: Db,
    at: RecordsCursor,
    reply: &mut ReplyWriter<'_>,
) {
    reached(Hook::RecordsShown);
    let mut entries = Vec::new();
    if horizon > 0 {
        Entry::Horizon { hlc: horizon, awaited: 0, needed: 0, prepared: 0, coordinators: 0 }
            .encode(&mut entries);
    }
    let flushed = store.flushed(db);
    if flushed > Version::NONE {
        Entry::Flush { db, version: flushed }.encode(&mut entries);
    }
    let RecordsCursor { mut slot, page } = at;
    let (mut page, mut count) = (PageCursor::from_pair(page), 0);
    while slot < store.slots() && entries.len() < SIZE && count < COUNT {
        let rest = store.page(db, Slot(slot), page, |record| {
            Entry::Record(record).encode(&mut entries);
            count += 1;
            entries.len() < SIZE && count < COUNT
        });
        page = rest.unwrap_or_default();
        slot += u32::from(rest.is_none());
    }
    let (layout, place) = page.to_pair();
    reply.array(4);
    for number in [u64::from(slot), layout, place] {
        reply.bulk(number.to_string().as_bytes());
    }
    reply.bulk(&entries);
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{
        buffer::OutBuf,
        proto::Style,
        record::{NodeId, Record},
    };

    #[test]
    fn pages_are_bounded_and_have_all_records() {
        let mut store = Store::new(4, 1, 2);
        let value = vec![b'v'; 1000];
        for key in 0..2000_u64 {
            let (key, version) = (key.to_le_bytes(), Version::at(key + 1, NodeId(0), 1));
            let value = Some(&value[..]);
            store.merge(&Record { db: Db::QUORUM, key: &key, version, expires_at_ms: None, value });
        }
        let (mut at, mut seen) = (RecordsCursor { slot: 0, page: (0, 0) }, 0);
        while at.slot < 4 {
            let mut out = OutBuf::new();
            write((&store, 0), Db::QUORUM, at, &mut ReplyWriter::new(&mut out, Style::Resp));
            let reply = out.pending();
            assert!(reply.len() < SIZE + 2000);
            let mut rest = reply.strip_prefix(b"*4\r\n").expect("four parts");
            let mut next = || {
                let head = rest.iter().position(|byte| *byte == b'\n').expect("a line") + 1;
                let size = str::from_utf8(&rest[1..head - 2]).expect("text").parse().expect("size");
                let (part, tail) = rest[head..].split_at(size);
                rest = &tail[2..];
                part
            };
            let number = |part: &[u8]| str::from_utf8(part).expect("text").parse().expect("number");
            at.slot = number(next()) as u32;
            at.page = (number(next()), number(next()));
            let mut entries = next();
            while let Some(Entry::Record(_)) = Entry::split_first(&mut entries).expect("entries") {
                seen += 1;
            }
        }
        assert_eq!(seen, 2000);
    }
}

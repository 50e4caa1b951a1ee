//! Test helpers: numbered entries, and functions that open the log and return the replayed numbers. Used by the tests
//! in `sim/disk/tests`.

use base::record::{Db, NodeId, Record, Version};
use log::{Entry, Home, Mode, OpenError, Opened};
use quorate_disk::{MemoryDisk, open};

/// Returns the owner of the directory in all tests.
pub(super) fn home() -> Home {
    let members = vec!["localhost:9000".to_owned(), "localhost:9001".to_owned()];
    Home { cluster: 0xc1, node: NodeId(1), slots: 8, configuration: None, members }
}

/// Encodes entry `number` as written by `incarnation`.
pub(super) fn entry(number: u64, incarnation: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let (key, value) = (number.to_le_bytes(), incarnation.to_le_bytes());
    let value = value.repeat(1 + (number % 7) as usize * 20);
    let version = Version::at(number, NodeId(1), incarnation);
    let value = Some(&value[..]);
    let record = Record {
        db: Db::QUORUM,
        key: &key,
        version,
        expires_at_ms: None,
        value,
        is_collection: false,
    };
    Entry::Record(record).encode(&mut bytes);
    bytes
}

/// Returns the number and the incarnation that are stored in an entry.
pub(super) fn number(entry: &Entry<'_>) -> (u64, u64) {
    let Entry::Record(record) = entry else { panic!("{entry:?} was never written") };
    let incarnation = record.value.expect("a value").first_chunk().expect("an incarnation");
    let key = record.key.try_into().expect("eight bytes");
    (u64::from_le_bytes(key), u64::from_le_bytes(*incarnation))
}

pub(super) type Replayed = Vec<(u64, u64)>;

/// Opens the log, and returns it with the replayed entries.
pub(super) fn replay(
    disk: &mut MemoryDisk,
    mode: &Mode,
) -> Result<(Opened<MemoryDisk>, Replayed), OpenError> {
    let mut shown = Vec::new();
    let mut show = |entry: Entry<'_>| shown.extend((entry != Entry::Gap).then(|| number(&entry)));
    let opened = open(disk, &home(), 5, mode, &mut show, &mut |_| {})?;
    Ok((opened, shown))
}

pub(super) fn reopen(disk: &mut MemoryDisk) -> (Opened<MemoryDisk>, Replayed) {
    replay(disk, &Mode::Normal).unwrap_or_else(|error| panic!("this is no damage: {error}"))
}

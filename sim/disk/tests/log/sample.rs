//! Numbered entries, and a start that returns their numbers. `sim/disk/tests` uses them too.

use base::record::{Db, NodeId, Record, Version};
use log::{Entry, Home, Mode, OpenError, Opened};
use quorate_disk::{MemoryDisk, open};

/// Whose directory it is, in all tests.
pub(super) fn home() -> Home {
    let members = vec!["localhost:9000".to_owned(), "localhost:9001".to_owned()];
    Home { cluster: 0xc1, node: NodeId(1), slots: 8, map: None, members }
}

/// The bytes of entry `number`, as the incarnation `incarnation` writes it.
pub(super) fn entry(number: u64, incarnation: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let (key, value) = (number.to_le_bytes(), incarnation.to_le_bytes());
    let value = value.repeat(1 + (number % 7) as usize * 20);
    let version = Version::at(number, NodeId(1), incarnation);
    let value = Some(&value[..]);
    let record = Record { db: Db::QUORUM, key: &key, version, expires_at_ms: None, value };
    Entry::Record(record).encode(&mut bytes);
    bytes
}

/// A number and an incarnation, as read back.
pub(super) fn number(entry: &Entry<'_>) -> (u64, u64) {
    let Entry::Record(record) = entry else { panic!("{entry:?} was never written") };
    let incarnation = record.value.expect("a value").first_chunk().expect("an incarnation");
    let key = record.key.try_into().expect("eight bytes");
    (u64::from_le_bytes(key), u64::from_le_bytes(*incarnation))
}

pub(super) type Replayed = Vec<(u64, u64)>;

/// Opens and returns what was shown.
pub(super) fn replay(
    disk: &mut MemoryDisk,
    mode: &Mode,
) -> Result<(Opened<MemoryDisk>, Replayed), OpenError> {
    let mut shown = Vec::new();
    let mut show = |entry: Entry<'_>| shown.push(number(&entry));
    let opened = open(disk, &home(), 5, mode, &mut show, &mut |_| {})?;
    Ok((opened, shown))
}

pub(super) fn reopen(disk: &mut MemoryDisk) -> (Opened<MemoryDisk>, Replayed) {
    replay(disk, &Mode::Normal).unwrap_or_else(|error| panic!("this is no damage: {error}"))
}

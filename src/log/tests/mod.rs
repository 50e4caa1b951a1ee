//! The log on a disk in memory. `tests/log` tries every crash and every damage.

use super::{Appender, memory::MemoryDisk};
use sample::{entry, home, number, reopen, replay};

mod basic;
mod boot;
mod kinds;
mod padding;
mod sample;

/// Appends entry `number` of incarnation 1.
fn put(appender: &mut Appender<MemoryDisk>, disk: &mut MemoryDisk, number: u64, rotate: bool) {
    appender.append(disk, &entry(number, 1), rotate).expect("a healthy disk");
}

//! Tests the log on an in-memory disk: without faults, with a crash at every change, and with damage at every byte.

use log::Appender;
use quorate_disk::MemoryDisk;
use sample::{Replayed, entry, home, number, reopen, replay};

mod basic;
mod boot;
mod crash;
mod history;
mod kinds;
mod misdirected;
mod padding;
mod rot;
mod sample;
mod world;

/// Appends entry `number` of incarnation 1.
fn put(appender: &mut Appender<MemoryDisk>, disk: &mut MemoryDisk, number: u64, rotate: bool) {
    appender.append(disk, &entry(number, 1), rotate).expect("a healthy disk");
}

//! The log on a disk in memory, with a crash at every change and damage at every byte.

use quorate::log;
use sample::{Replayed, entry, home, number, reopen, replay};

mod crash;
mod misdirected;
mod rot;
#[path = "../../src/log/tests/sample.rs"]
mod sample;
mod world;

//! The flags for data beyond memory.
//!
//! Tests and benchmarks have two more settings, which are only variables (`docs/internals/development.md`).

use std::{env, path::PathBuf, time::Duration};

use clap::Args;
use data::command::parameters::{NOT_A_SIZE, bytes};
use os::SpillSettings;

/// With this variable set to 1, a node that has `max-spill` spills every value that it can.
const SPILLS_ALL_VARIABLE: &str = "_QUORATE_SPILLS_ALL";
/// The milliseconds that a read from the medium of the scratch file takes.
const READ_DELAY_VARIABLE: &str = "_QUORATE_SPILL_READ_MS";
/// The lowest `max-spill` besides 0. A lower one is a size whose unit was forgotten.
const SIZE_MIN: u64 = 1 << 20;
/// The highest one. The file has 2^32 blocks of 4 KiB, and reserves twice the setting.
const SIZE_MAX: u64 = 8 << 40;

#[derive(Debug, Args)]
#[command(next_help_heading = "Data beyond memory")]
pub(crate) struct SpillFlags {
    /// Hold this much more data, on disk, like 8gb
    ///
    /// Values that were written long ago then move to a scratch file, which reserves twice this size. Keys stay in
    /// memory. Set it on all members. 0 turns it off.
    #[arg(long, value_name = "SIZE", default_value = "0", value_parser = size)]
    max_spill: u64,

    /// Put the scratch file here [default: the data directory]
    ///
    /// The directory must exist, and be on a disk. Nothing in it needs to outlive the process.
    #[arg(long, value_name = "DIR")]
    spill_dir: Option<PathBuf>,
}

impl SpillFlags {
    pub(crate) fn settings(&self) -> SpillSettings {
        let number = |name| env::var(name).ok()?.parse::<u64>().ok();
        SpillSettings {
            size_max: self.max_spill,
            directory: self.spill_dir.clone(),
            spills_all: number(SPILLS_ALL_VARIABLE) == Some(1),
            read_delay: number(READ_DELAY_VARIABLE).map(Duration::from_millis),
        }
    }
}

fn size(text: &str) -> Result<u64, &'static str> {
    match bytes(text.as_bytes()).ok_or(NOT_A_SIZE)? as u64 {
        size @ (0 | SIZE_MIN..=SIZE_MAX) => Ok(size),
        _ => Err("it must be 0, or from 1mb to 8192gb"),
    }
}

//! The environment in which tests, fuzz targets and the simulator run the server's code. None of it is part of the
//! binary.
//!
//! [`cluster`] runs real nodes on an in-memory network with in-memory [logs](MemoryLog). [`fuzzing`] contains the
//! bodies of the fuzz targets.

pub mod cluster;
pub mod fuzzing;
mod memory_log;

use base::record::Db;
pub use memory_log::MemoryLog;

/// Returns the number that SELECT takes for a database of a test or a simulation. There, as in records, 1 and 2 stand
/// for the levels `quorum` and `eventual`.
#[must_use]
pub fn select_number(db: u8) -> u16 {
    Db::new(db).map_or_else(|| db.into(), Db::select_number)
}

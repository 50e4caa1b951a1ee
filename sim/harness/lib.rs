//! What tests, fuzz targets and the simulator run the product in. None of it is part of the program.
//!
//! [`cluster`] has real nodes on a network and on [logs](MemoryLog) in memory. [`fuzzing`] has the bodies of
//! the fuzz targets.

pub mod cluster;
pub mod fuzzing;
mod memory_log;

pub use memory_log::MemoryLog;

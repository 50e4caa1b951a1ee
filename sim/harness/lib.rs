//! The environment in which tests, fuzz targets and the simulator run the server's code. None of it is part of the
//! binary.
//!
//! [`cluster`] runs real nodes on an in-memory network with in-memory [logs](MemoryLog). [`fuzzing`] contains the
//! bodies of the fuzz targets.

pub mod cluster;
pub mod fuzzing;
mod memory_log;

pub use memory_log::MemoryLog;

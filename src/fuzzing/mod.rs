//! The code of the fuzz targets, which `cargo test` runs on their seeds too, and the cluster in
//! memory on which they and scripts run.

pub mod cluster;
mod dialogue;
mod dumps;
mod log;
mod lua;
mod memory;
mod model;
mod peer;

pub use dialogue::{resp, text};
pub use dumps::{backup, rdb};
pub use log::log;
pub use lua::{eval, lua};
pub use memory::MemoryLog;
pub use model::model;
pub use peer::peer;

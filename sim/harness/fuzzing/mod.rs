//! The bodies of the fuzz targets, which `cargo test` runs on their seeds too.
//!
//! The targets of parsers include their file by its path, so that they build only what they fuzz. Such a
//! file uses nothing else of this crate.

mod backup;
mod connection;
mod directory;
mod dump;
mod lua;
mod model;
mod peer;
mod rdb;
mod requests;
mod shard;
mod strong;

pub use backup::backup;
pub use connection::connection;
pub use directory::log;
pub use dump::dump;
pub use lua::{carry_out, eval, eval_by, lua};
pub use model::model;
pub use peer::peer;
pub use rdb::rdb;
pub use requests::{resp, text};
pub use shard::shard;
pub use strong::{is_read_by_strong, strong};

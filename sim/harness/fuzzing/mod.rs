//! The bodies of the fuzz targets. `cargo test` also runs them on their seed inputs.
//!
//! The parser targets include their file by path, so that they build only what they fuzz. Such a file must not use
//! anything else from this crate.

mod acl_file;
mod backup;
mod connection;
mod directory;
mod dump;
mod lua;
mod model;
mod peer;
mod rdb;
mod requests;
mod s3_archive;
mod shard;
mod strong;

pub use acl_file::acl_file;
pub use backup::backup;
pub use connection::connection;
pub use directory::log;
pub use dump::dump;
pub use lua::{carry_out, eval, eval_by, lua};
pub use model::model;
pub use peer::peer;
pub use rdb::rdb;
pub use requests::{resp, text};
pub use s3_archive::s3_archive;
pub use shard::shard;
pub use strong::{is_read_by_strong, strong};

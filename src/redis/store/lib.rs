//! The tables in memory. [`strong`] has those of the strong databases, [`sequence`] the elements of collections, and
//! `leaderless` the [`Store`] of the weaker databases. [`Databases`] counts over all databases. [`spill`] is the
//! scratch file, to which the strong databases move cold values.

mod arena;
mod cursor;
mod databases;
mod garbage;
mod key;
mod large;
mod leaderless;
mod occupancy;
mod scan;
pub mod sequence;
pub mod spill;
pub mod strong;
mod table;

pub use cursor::PageCursor;
pub use databases::Databases;
pub use key::{Key, PREFETCH_MAX};
pub use leaderless::{Found, Search, Store};
pub use scan::{ScanCursor, ScanSource};
pub use table::RECORD_COST;

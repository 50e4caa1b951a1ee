//! The terms on which a request runs, and what it counts.

use crate::store::strong::StrongDb;
use base::{proto::Args, record::Version};

/// Where a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// On this node's copy, whatever the leader has: a value that is over is absent.
    Copy,
    /// At a follower that has its read index. Only the leader can find that a value is over (L9).
    Follower,
    /// Anywhere, as long as it touches no key.
    Keyless,
    /// Its versions are above this one.
    Leader { floor: Version },
}

/// What the user of a request may do, as far as that depends on more than the request's words.
pub trait Rights {
    fn sees(&self, db: StrongDb, key: &[u8]) -> bool;
    fn may_use(&self, db: StrongDb) -> bool;
    /// Whether this request may read keys that it does not name.
    fn reads_all_in(&self, db: StrongDb, request: Args<'_>) -> bool;
}

/// How many keys were found by reads, and how many were not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lookups {
    pub hits: u32,
    pub misses: u32,
}

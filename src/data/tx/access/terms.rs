//! The terms on which a request runs, and what it counts.

use crate::store::strong::StrongDb;
use base::{
    proto::Args,
    record::Version,
    shards::{Layout, SlotSet},
    slot::Slot,
};

pub const NEEDS_UPGRADE: &str =
    "ERR this command needs all members to be upgraded; MEMBERS shows their versions";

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

/// What a request may reach in a cluster with shards.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardScope<'a> {
    /// This shard is one of several.
    pub(crate) is_sharded: bool,
    /// The error for requests that add data, if they are of a node that can't see how full this shard is.
    pub(crate) shortage: Option<&'static str>,
    /// Each request must be admitted, for one of these two reasons.
    pub(crate) is_guarded: bool,
    /// That of the keys which the request has named.
    pub(crate) slot: Option<Slot>,
    /// The slots that a command on all keys was asked for.
    pub(crate) asked: Option<&'a SlotSet>,
}

impl ShardScope<'_> {
    #[inline]
    pub(crate) const fn new(is_sharded: bool) -> Self {
        Self { is_sharded, shortage: None, is_guarded: is_sharded, slot: None, asked: None }
    }
}

impl Mode {
    /// A leader's versions are above those of the shards from which its own has taken slots.
    #[inline]
    pub(super) fn under(self, layout: Option<&Layout>) -> Self {
        let (Self::Leader { floor }, Some(layout)) = (self, layout) else { return self };
        Self::Leader {
            floor: Version::from_bits(
                floor.to_bits().saturating_add(u128::from(layout.lift) << 64),
            ),
        }
    }
}

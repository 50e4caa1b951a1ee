//! The conditions under which a request runs (mode, permissions, shard), and its hit and miss counts.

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
    /// On this node's own data, whatever the leader has. An expired key counts as absent.
    Copy,
    /// At a follower that has reached its read index. Only the leader can expire a key (L9).
    Follower,
    /// On any node, as long as the request touches no key.
    Keyless,
    /// At the leader, which assigns versions above `floor`.
    Leader { floor: Version },
}

/// The permissions of a request's user, for the checks that depend on more than the request's arguments.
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

/// What a request may access in a cluster with shards.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardScope<'a> {
    /// Whether this shard is one of several.
    pub(crate) is_sharded: bool,
    /// The error for requests that add data while this shard is full. Set for requests from a node that can't see how
    /// full this shard is.
    pub(crate) shortage: Option<&'static str>,
    /// Whether each request must pass `Requests::admit`, because of `is_sharded` or `shortage`.
    pub(crate) is_guarded: bool,
    /// The slot of the keys that the request names.
    pub(crate) slot: Option<Slot>,
    /// The slots that a command on all keys was asked to cover.
    pub(crate) asked: Option<&'a SlotSet>,
}

impl ShardScope<'_> {
    #[inline]
    pub(crate) const fn new(is_sharded: bool) -> Self {
        Self { is_sharded, shortage: None, is_guarded: is_sharded, slot: None, asked: None }
    }
}

impl Mode {
    /// Raises a leader's floor, so that its versions are above those of the shards from which its shard has taken
    /// slots.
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

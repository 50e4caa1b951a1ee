//! Shards, and which of them owns which slots (`docs/internals/shards.md#slot-ownership`).
//!
//! A shard is a cluster with a Raft log of its own. This module has the values that shards log and send to each other.
//!
//! | module | what it owns |
//! |---|---|
//! | `slots` | sets of slots |
//! | `owners` | the owner and the epoch of each slot |
//! | `assignment` | the list of shards, and the target assignment of slots to shards |
//! | `catalog` | the users of the whole cluster |
//! | `levels` | which shard owns the keys of the weaker databases |
//! | `shard_state` | the shard state: everything that the log of one shard records about sharding |

mod assignment;
mod catalog;
mod levels;
mod owners;
mod shard_state;
mod slots;

pub use assignment::{
    IDS_MAX, Phase, SHARDS_MAX, Shard, TargetAssignment, decode_addresses, encode_addresses,
};
pub use catalog::{
    CATALOG_SIZE_MAX, Catalog, CatalogEntry, USERS_KEY, USERS_SIZE_MAX, creation_key, is_of_user,
    is_user,
};
pub use levels::{Levels, Move};
pub use owners::{Owner, Owners, ShardId};
pub use shard_state::{Holding, Release, ShardState};
pub use slots::{SlotSet, Slots, decode_slots, encode_slots};

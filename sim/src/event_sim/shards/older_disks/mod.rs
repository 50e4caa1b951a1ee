//! The last phase of some runs, in which nodes start from older disks. It loses committed entries, so it follows the
//! checks of the ordinary clients, and has clients and oracles of its own.
//!
//! | module | what it owns |
//! |---|---|
//! | `shard` | the rollback of all members of a shard (S11) |
//! | `keys` | the client that writes and reads meanwhile, and the values that it may see |
//! | `member` | the rollback of one member, which makes the logs diverge (L20) |

mod keys;
mod member;
mod shard;

use super::requesting::{POLL_INTERVAL, TIMEOUT, ask, insist, run_for};
pub(super) use member::{diverge, repair_disks};
pub(super) use shard::{Copies, UncommittedIds};

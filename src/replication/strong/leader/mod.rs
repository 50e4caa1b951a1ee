//! What only a leader has. All of it is dropped at the end of the term.
//!
//! | module | what it owns |
//! |---|---|
//! | `state` | the `Leader`, which holds the other parts |
//! | `runner`, `writer`, `shard_view` | nothing: they borrow it, for batches, other changes, and other shards |
//! | `job`, `inbox` | a batch of requests from any client; the batches of other nodes that wait to be run |
//! | `reply_path` | how the replies to a batch get back to its client |
//! | `reply_messages` | the replies that go to followers in messages |
//! | `blocked` | the commands that are blocked on a key |
//! | `origins` | the responses that are owed to origin nodes |
//! | `slow_commands` | the slow commands of other nodes, for this node's slow log |
//! | `expiry` | the search for expired keys |
//! | `moves`, `departing`, `arriving` | the slots that are moving from or to this shard |
//! | `throttle` | when the next keys of a move may be sent, or deleted |

mod arriving;
mod blocked;
mod departing;
mod expiry;
mod inbox;
pub(crate) mod job;
mod moves;
pub(crate) mod origins;
mod reply_messages;
pub(crate) mod reply_path;
pub(crate) mod runner;
pub(crate) mod shard_view;
pub(crate) mod slow_commands;
pub(crate) mod state;
#[cfg(test)]
mod tests;
mod throttle;
pub(crate) mod writer;

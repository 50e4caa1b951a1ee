//! The engine's part in a cluster with shards (`docs/protocol.md#shards`). It knows no link to another shard: the part
//! `shards` of the node hands it what comes, and takes what is to be said.
//!
//! A *guest* is a node that has a link to this one because of its shard. It may be of the same shard.
//!
//! | module | what it owns |
//! |---|---|
//! | `transfer` | what the two shards of a move say |
//! | `receipts` | the replies to relayed writes, which all members keep for a while |
//! | `backlog` | the last messages, which they keep for the subscribers at other shards |
//! | `tracked`, `notices` | the keys that clients at other shards have cached; what is said about them |
//! | `served` | which changes of a log make cached values stale |
//! | `spread` | how many members hold a write that a shard has acknowledged |
//! | `guest`, `guests` | the name of one; what a leader owes them |
//! | `moves` | the slots that are on their way to this shard, and from it |
//! | `throttle` | when the next keys of a move may be sent, or deleted |
//! | `doubts` | whether the log may have gone back to an earlier state |
//! | `routing` | the engine's methods that hand the requests of its own clients to the router |
//! | `hosting` | those that carry out what guests relay |
//! | `departing`, `arriving` | those that give slots away, and that take them |
//! | `setback` | those that keep a shard from serving while its log may be behind |
//! | `layouts` | those that change the layout, and run the others in their turn |

mod arriving;
mod backlog;
mod departing;
mod doubts;
mod guest;
mod guests;
mod hosting;
mod layouts;
mod moves;
mod notices;
mod receipts;
mod routing;
mod served;
mod setback;
mod spread;
mod throttle;
mod tracked;
mod transfer;

pub(super) use backlog::Backlog;
pub(crate) use backlog::{Released, Succession, notes_in};
pub(crate) use doubts::{Certainty, Setback};
pub(crate) use guest::Guest;
pub(super) use guests::Guests;
pub(crate) use guests::Said;
pub(super) use moves::Moves;
pub(crate) use notices::{Interest, Notice};
pub(super) use receipts::GUEST;
pub(crate) use routing::Routed;
pub(crate) use served::Served;
pub(crate) use setback::unsure;
pub(crate) use spread::Spread;
pub(super) use tracked::Tracked;
pub(crate) use transfer::{Obstacle, Progress, Transfer};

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
//! | `spread` | how many members hold a write that a shard has acknowledged |
//! | `guests` | what a leader owes its guests |
//! | `moves` | the slots that are on their way to this shard, and from it |
//! | `throttle` | when the next keys of a move may be sent, or deleted |
//! | `routing` | the engine's methods that hand the requests of its own clients to the router |
//! | `hosting` | those that carry out what guests relay |
//! | `departing`, `arriving` | those that give slots away, and that take them |
//! | `layouts` | those that change the layout, and run the others in their turn |

mod arriving;
mod backlog;
mod departing;
mod guests;
mod hosting;
mod layouts;
mod moves;
mod receipts;
mod routing;
mod spread;
mod throttle;
mod transfer;

pub(super) use backlog::Backlog;
pub(crate) use backlog::{Succession, notes_in};
pub(super) use guests::Guests;
pub(crate) use guests::{Guest, Said};
pub(super) use moves::Moves;
pub(super) use receipts::GUEST;
pub(crate) use routing::Routed;
pub(crate) use spread::Spread;
pub(crate) use transfer::{Obstacle, Progress, Transfer};

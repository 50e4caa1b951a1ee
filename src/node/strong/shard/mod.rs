//! The engine's part in a cluster with shards (`docs/protocol.md#shards`). It knows nothing of the links to other
//! shards: the node's `shards` module passes it incoming messages, and takes the outgoing ones.
//!
//! A *guest* is a node that has a link to this one in order to reach its shard. It may belong to the same shard.
//!
//! | module | what it owns |
//! |---|---|
//! | `transfer` | the messages between the two shards of a slot move |
//! | `receipts` | the replies to relayed writes, which all members keep for a while |
//! | `backlog` | recent Pub/Sub messages, which all members keep for subscribers at other shards |
//! | `tracked`, `notices` | the keys that clients at other shards have cached; the messages about them |
//! | `served` | which changes in a log make cached values stale |
//! | `spread` | how many members hold a write that a shard has acknowledged |
//! | `guests` | a leader's pending responses to guests |
//! | `moves` | the slots that are moving to or from this shard |
//! | `throttle` | when the next keys of a move may be sent, or deleted |
//! | `doubts` | whether the log may have been rolled back |
//! | `routing` | engine methods that hand the requests of this node's clients to the router |
//! | `hosting` | engine methods that accept the requests that guests relay |
//! | `departing`, `arriving` | engine methods that send slots, and that receive them |
//! | `setback` | engine methods that keep a shard from serving while its log may be rolled back |
//! | `layouts` | engine methods that change the layout, and call the others during a turn |

mod arriving;
mod backlog;
mod departing;
mod doubts;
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
pub(crate) use guests::Said;
pub(super) use guests::{Due, Guests};
pub(super) use moves::Moves;
pub(crate) use notices::{Interest, Notice};
pub(crate) use routing::Routed;
pub(crate) use served::Served;
pub(crate) use setback::unsure;
pub(crate) use spread::Spread;
pub(super) use tracked::Tracked;
pub(crate) use transfer::{Obstacle, Transfer};

//! A node among those of other shards (`docs/protocol.md#shards`). It has a link to the leader of each shard, its own
//! included. On these it relays the requests of its clients, hears who owns what, and as a leader moves slots.
//!
//! A node has none of this until its cluster is given a shard, or is asked to become one.
//!
//! | module | what it owns |
//! |---|---|
//! | `message`, `channel` | what is said on a link, and its bytes |
//! | `doors` | the cluster ports of a shard |
//! | `guests` | the links that others have dialed |
//! | `search`, `relay` | the link to the leader of one shard, and what is open there |
//! | `relays` | those of all shards, and their timers |
//! | `ways` | where a request goes |
//! | `joint`, `scatter` | one request for several shards; the requests of one client |
//! | `router` | those of all clients, and their timers |
//! | `listening`, `feeding` | what is said for the sake of subscribers; the nodes to which a leader sends messages |
//! | `feeds`, `merge` | the shards that this node listens to; their messages until they can be delivered |
//! | `caches` | what the other shards are asked to tell, for the clients that cache keys |
//! | `commons`, `housekeeping` | the users and scripts of the whole cluster; their part of a turn |
//! | `survey` | what the members have counted of requests that a second shard would refuse |
//! | `levels` | all that concerns databases 1 and 2 |
//! | `planner` | the changes of the plan that follow from what the shards tell |
//! | `comparison` | the layout of a leader beside what the other shards tell |
//! | `findings`, `review` | what is known of shards that have gone back to older data; what is done about them |
//! | `report` | what operators are told |
//! | `state` | all of these together |
//! | `talk` | what each link and message leads to |
//! | `turn` | what is done before and after the strong databases have their turn |

mod caches;
mod channel;
mod commons;
mod comparison;
mod doors;
mod feeding;
mod feeds;
mod findings;
mod guests;
mod housekeeping;
mod joint;
pub(crate) mod levels;
mod listening;
mod merge;
mod message;
mod planner;
mod relay;
mod relays;
mod report;
mod review;
mod router;
mod scatter;
mod search;
mod state;
mod survey;
mod talk;
mod turn;
mod ways;

pub(crate) use caches::{Caches, Lapse};
pub(crate) use feeds::{Feeds, Outage};
pub(crate) use merge::{Merge, Next};
pub(crate) use report::Report;
pub(crate) use state::{Abroad, Outlook, Shards, shard_of_route};

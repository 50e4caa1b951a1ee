//! A node's dealings with other shards (`docs/protocol.md#shards`). The node has a link to the leader of each shard,
//! its own included. On these links it relays the requests of its clients, learns which shard owns which slots, and as
//! a leader moves slots.
//!
//! A node has none of this state until its cluster is given a shard, or is asked to become one.
//!
//! | module | what it owns |
//! |---|---|
//! | `message` | the messages on a link |
//! | `doors` | the advertised cluster ports of a shard |
//! | `guests` | the links that other nodes have dialed to this one |
//! | `search`, `relay` | the link to the leader of one shard, and the requests pending there |
//! | `relays` | the relays of all shards, and their timers |
//! | `ways` | the choice of the shard for a request |
//! | `joint`, `scatter` | one request for several shards; the requests of one client |
//! | `router` | the requests of all clients, and their timers |
//! | `listening`, `feeding` | the wire format of Pub/Sub and caching; the nodes to which a leader streams messages |
//! | `feeds`, `merge` | the shards that this node gets Pub/Sub messages from; those messages until their delivery |
//! | `caches` | the keys that other shards track for this node's caching clients |
//! | `commons`, `housekeeping` | the users and scripts of the whole cluster; their part of a turn |
//! | `survey` | the members' counts of requests that would fail with a second shard |
//! | `levels` | all that concerns databases 1 and 2 |
//! | `planner` | the changes of the plan that follow from what the shards report |
//! | `comparison` | the comparison of a leader's layout with what the other shards report |
//! | `findings`, `review` | what is known of shards that were rolled back to older data; what is done about them |
//! | `report` | the status shown to operators |
//! | `state` | all of these together |
//! | `talk` | the handling of link events and messages |
//! | `turn` | the work of a turn, before and after the strong databases run |

mod caches;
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
pub(crate) use state::{Abroad, Outlook, Shards};

//! Simulates several shards, between which slots move while clients send requests and faults occur
//! (`docs/simulator.md#shards`).
//!
//! This simulator drives the [cluster in memory](harness::cluster). It shares only its random numbers and its failure
//! type with the simulators of a single cluster. A *tag* is a key prefix with a hash tag, so the keys of a tag are in
//! one slot.
//!
//! | module | what it owns |
//! |---|---|
//! | `case` | what a seed draws before the run |
//! | `net` | the simulated time, and the order of events |
//! | `clocks` | the skew between the nodes' clocks |
//! | `line` | one connection of a client |
//! | `model` | what requests do to the keys of one tag |
//! | `requests` | how requests are drawn and encoded, and how their replies are parsed |
//! | `history` | what clients saw, and its oracles |
//! | `clients` | the clients that send those requests |
//! | `compass` | the slot maps of clients in cluster mode, and the oracles for `MOVED` |
//! | `archive` | keys that never change, and the client that lists them |
//! | `register` | the values that one key of database 1 or 2 may hold |
//! | `scribe` | the client of database 1 or 2 |
//! | `warden` | the client that creates users and loads scripts |
//! | `listeners` | subscribers, and clients that cache keys |
//! | `watch` | observation of the shard state (layout) of all nodes, and its oracles |
//! | `operator` | the client that adds and removes shards |
//! | `steward` | the client that replaces members of shards |
//! | `quota` | shards that are out of memory |
//! | `faults` | which faults occur, and when |
//! | `world` | all of these together: one run |
//! | `batch` | many runs, and what they print |
//! | `shrink` | smaller cases that fail with the same oracle |
//! | `idle` | many shards without requests or faults |

mod archive;
mod batch;
mod case;
mod clients;
mod clocks;
mod compass;
mod faults;
mod history;
mod idle;
mod line;
mod listeners;
mod model;
mod net;
mod operator;
mod quota;
mod register;
mod requests;
mod scribe;
mod shrink;
mod steward;
mod warden;
mod watch;
mod world;

pub use batch::{Batch, describe, describe_shrunk};
pub use case::Case;
pub use idle::{Idle, report_idle};
pub use world::{Outcome, run};

//! Simulates several shards, between which slots move while clients send requests and faults occur
//! (`docs/simulator.md#shards`).
//!
//! This simulator drives the [cluster in memory](harness::cluster). It shares only its random numbers and its failure
//! type with the simulators of a single cluster. A *tag* is a key prefix with a hash tag, so the keys of a tag are in
//! one slot.
//!
//! | module | what it owns |
//! |---|---|
//! | `setup` | what a seed draws before the run |
//! | `net` | the simulated time, and the order of events |
//! | `clocks` | the skew between the nodes' clocks |
//! | `connection` | one connection of a client |
//! | `model` | what requests do to the keys of one tag |
//! | `requests` | how requests are drawn and encoded, and how their replies are parsed |
//! | `history` | what clients saw, and its oracles |
//! | `clients` | the clients that send those requests |
//! | `redirects` | the slot maps of clients in cluster mode, and the oracles for `MOVED` |
//! | `scans` | keys that never change, and the client that lists them |
//! | `register` | the values that one key of database 1 or 2 may hold |
//! | `levels` | the client of database 1 or 2 |
//! | `users` | the client that creates users and loads scripts |
//! | `pubsub` | subscribers, and clients that cache keys |
//! | `observer` | observation of the shard state (layout) of all nodes, and its oracles |
//! | `operator` | the client that adds and removes shards |
//! | `members` | the client that replaces members of shards |
//! | `capacity` | shards that are out of memory |
//! | `faults` | which faults occur, and when |
//! | `run` | all of these together: one run |
//! | `batch` | many runs, and what they print |
//! | `shrink` | smaller cases that fail with the same oracle |
//! | `idle` | many shards without requests or faults |

mod batch;
mod capacity;
mod clients;
mod clocks;
mod connection;
mod faults;
mod history;
mod idle;
mod levels;
mod members;
mod model;
mod net;
mod observer;
mod operator;
mod pubsub;
mod redirects;
mod register;
mod requests;
mod run;
mod scans;
mod setup;
mod shrink;
mod users;

pub use batch::{Batch, describe, describe_shrunk};
pub use idle::{Idle, report_idle};
pub use run::{Outcome, run};
pub use setup::Case;

//! Several shards, between which slots move while clients work and faults strike (`docs/simulator.md#shards`).
//!
//! It drives the [cluster in memory](harness::cluster), and shares only its random numbers and its failures with the
//! simulators of one cluster.
//!
//! | module | what it owns |
//! |---|---|
//! | `case` | what a seed draws before the run |
//! | `net` | the time, and the order of what happens |
//! | `clocks` | how those of the nodes differ |
//! | `line` | one connection of a client |
//! | `model` | what requests do to the keys of one tag |
//! | `requests` | how they are drawn and written, and how their replies are read |
//! | `history` | what clients saw, and its oracles |
//! | `clients` | those who send these requests |
//! | `compass` | what those in cluster mode know about the slots, and the oracles of `MOVED` |
//! | `archive` | keys that never change, and the client that lists them |
//! | `register` | what one key of database 1 or 2 may hold |
//! | `scribe` | the client of such a database |
//! | `warden` | the client that makes users and loads scripts |
//! | `listeners` | subscribers, and clients that cache keys |
//! | `watch` | what the layouts of all nodes show, and its oracles |
//! | `operator` | who adds and removes shards |
//! | `steward` | who replaces their members |
//! | `quota` | shards that are full |
//! | `faults` | what strikes, and when |
//! | `world` | all of these together: one run |
//! | `batch` | many runs, and what they print |
//! | `shrink` | smaller cases that fail alike |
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

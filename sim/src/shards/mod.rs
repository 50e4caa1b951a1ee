//! Several shards, between which slots move while clients work and faults strike (`docs/simulator.md#shards`).
//!
//! It drives the [cluster in memory](harness::cluster), and shares only its random numbers and its failures with the
//! simulators of one cluster. Clients, operator and faults react to the run, so a case is no list that could be shrunk.
//!
//! | module | what it owns |
//! |---|---|
//! | `case` | what a seed draws before the run |
//! | `net` | the time, and the order of what happens |
//! | `line` | one connection of a client |
//! | `model` | what requests do to the keys of one tag |
//! | `requests` | how they are drawn and written, and how their replies are read |
//! | `history` | what clients saw, and its oracles |
//! | `clients` | those who send these requests |
//! | `archive` | keys that never change, and the client that lists them |
//! | `scribe` | the client of database 1 |
//! | `watch` | what the layouts of all nodes show, and its oracles |
//! | `operator` | who adds and removes shards |
//! | `faults` | what strikes, and when |
//! | `world` | all of these together: one run |
//! | `batch` | many runs, and what they print |
//! | `idle` | many shards without requests or faults |

mod archive;
mod batch;
mod case;
mod clients;
mod faults;
mod history;
mod idle;
mod line;
mod model;
mod net;
mod operator;
mod requests;
mod scribe;
mod watch;
mod world;

pub use batch::{Batch, describe};
pub use case::Case;
pub use idle::{Idle, report_idle};
pub use world::{Outcome, run};

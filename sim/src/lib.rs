//! Seeded simulations of quorate clusters.
//!
//! A seed generates a [`case`]: a cluster, client requests and faults. One of two simulators runs it and passes what
//! happened to the [`oracle`]s: [`event_sim`] has its own event queue and supports every fault; [`turmoil_sim`] uses
//! the crate turmoil and shares no network code with the first. Both run the real node and end its turns with
//! [`node::turn::finish_turn`].
//!
//! The seed alone decides what happens. [`batch`] checks that: it runs some seeds twice and compares the hashes of
//! their [`trace`]s.
//!
//! [`event_sim::shards`] has the clients and the oracles of the cases with several shards.
//!
//! [`mutants`] checks the oracles with planted bugs. `docs/internals/simulator.md` is the manual.

pub mod batch;
pub mod case;
pub mod chance;
pub mod describe;
pub mod dialect;
pub mod event_sim;
pub mod exhaustive;
pub mod history;
pub mod mutants;
pub mod node_config;
pub mod oracle;
pub mod page;
pub mod pairs;
pub mod recording;
pub mod regressions;
pub mod renew;
pub mod report;
pub mod runner;
pub mod shrink;
pub mod trace;
pub mod turmoil_sim;

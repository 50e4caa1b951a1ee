//! Runs in which `quorate import` follows one simulated cluster into another, and cuts over
//! (`docs/internals/simulator-following.md`). They share the hosts, the faults and the replacement of members with the
//! runs with shards.
//!
//! | module | what it owns |
//! |---|---|
//! | `run` | the phases of one run |
//! | `writers` | the clients of the source, and what they were told |
//! | `copies` | the oracles for C1, C2 and C3 |
//! | `machine` | the host of one tool: its command line, its faults and its connections |
//! | `process` | the threads, the clock and the sockets of one run of a tool |

mod copies;
mod machine;
mod process;
mod run;
mod writers;

pub use run::run;

//! Tests the `raft` crate in isolation, without keys, connections or files.
//!
//! A [`world::World`] contains some members with their disks, the packets between them, and a `checker` that observes
//! all of them. Three drivers run it:
//!
//! | driver | runs | finds |
//! |---|---|---|
//! | [`script`] | the steps of a script | changes in the expected transcripts, and each planted bug |
//! | [`random`] | seeded faults; lost, duplicated and reordered packets | rare combinations, and lack of progress |
//! | [`search`] | every order of packets, writes and a few faults | all that can happen within these bounds |
//!
//! [`noise`] feeds a single member with input that no correct member sends.

mod checker;
mod host;
pub mod noise;
pub mod random;
pub mod script;
pub mod search;
pub mod world;

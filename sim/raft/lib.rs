//! The proof of the crate `raft` alone, without keys, links or files.
//!
//! A [`world::World`] has some members with their disks and the packets between them, and a `checker` that sees all
//! of them. Three drivers move it:
//!
//! | driver | chooses | finds |
//! |---|---|---|
//! | [`script`] | the steps that a text names | what a reader should see happen, and each planted bug |
//! | [`random`] | faults by a seed; packets are lost, doubled and overtaken | rare combinations, and lack of progress |
//! | [`search`] | every order of packets, writes and a few faults | all that can happen within these bounds |
//!
//! [`noise`] feeds a single member with what no correct member sends.

mod checker;
mod host;
pub mod noise;
pub mod random;
pub mod script;
pub mod search;
pub mod world;

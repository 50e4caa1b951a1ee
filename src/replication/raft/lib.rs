//! Raft, as in Diego Ongaro's thesis "Consensus: Bridging Theory and Practice" (2014).
//!
//! The members elect a *leader* for a *term*. It appends *entries* to its log and sends them to the *followers*. An
//! entry is *committed* once a quorum has it durably, and a member only votes for a candidate whose log is at least as
//! up to date as its own. So every later leader has all committed entries.
//!
//! This crate knows nothing of keys, commands, connections or files. The *application* (the code that owns a [`Raft`])
//! passes it messages, the time and randomness, and ends each turn like this:
//!
//! ```text
//!   end_turn      elections and heartbeats that are due, appends, acknowledgements
//!   poll_write    records for the disk;  on_written when they are durable
//!   poll_message  messages for other members; they may be lost, duplicated or reordered
//!   entry         the application applies what is committed;  compact then frees it
//! ```
//!
//! From the thesis the crate also has pre-vote, check-quorum, ReadIndex, leadership transfer, learners and joint
//! consensus, and the leader writes to its own disk while it sends. Beyond the thesis, a member may lose its disk: see
//! [`DataLoss`]. No read depends on a clock, unless the application asks for a [lease](Raft::set_lease). Comments cite
//! the rules L1 to L26 of `docs/internals`.
//!
//! Deliberately left out: the contents of snapshots, which the application transfers, and any membership change that
//! the application did not propose.
//!
//! | module | what it owns |
//! |---|---|
//! | `entry`, `message`, `codec` | what is stored and sent, and its encoding |
//! | `log` | the entries in memory, and how many of them the disk has |
//! | `voters` | the members that vote, and which answers are a quorum |
//! | `local` | the state that a member has in every role |
//! | `follower`, `candidate`, `leader` | the state of each role; `progress` is the leader's view of one follower |
//! | `term_starts` | whether this log has diverged from a leader's |
//! | `salvage` | the election among members whose snapshots are all damaged |
//! | `batching` | when a leader writes and sends its new entries |
//! | `read_requests` | the read indexes that a follower waits for |
//! | `lease` | the leader's read lease, and the followers' promises on which it rests |
//! | `grants`, `follower_lease` | the read leases of followers: the leader's side, and the follower's |
//! | `grant_requests` | whether a follower is fast enough for a lease |
//! | `bytes` | the bytes of a proposal, which all its pieces share |
//! | `raft`, `queries`, `election`, `writing` | the interface, the changes of role, and what goes to the disk |
//!
//! `sim/raft` has the crate's scripted tests, a random simulation and an exhaustive search.

mod batching;
mod bytes;
mod candidate;
mod codec;
mod dropped;
mod election;
mod embargo;
mod entry;
mod follower;
mod follower_lease;
mod grant_requests;
mod grants;
mod leader;
mod lease;
mod local;
mod log;
mod message;
mod progress;
mod queries;
mod raft;
mod read_requests;
mod salvage;
mod term_starts;
mod terms;
mod timer;
mod voters;
mod writing;

pub use crate::{
    bytes::Bytes,
    election::TERMS_SKIPPED,
    entry::{DataLoss, Entry, Index, Payload, Position, Promise, Record, Snapshot, Term, TermId},
    leader::Refused,
    local::Config,
    message::{Ack, Append, Body, Campaign, Fitness, Message, Round, Unfit, Vote},
    raft::{Raft, SeenTransfer},
    read_requests::Question,
    salvage::Salvage,
    term_starts::{Comparison, TermStarts},
};

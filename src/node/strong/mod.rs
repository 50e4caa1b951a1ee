//! The strong databases on one Raft log (`docs/raft.md`).
//!
//! The leader carries out requests, the log carries their changes, and replies wait for the commit. A follower
//! forwards writes, and answers reads itself once it has a read index.
//!
//! This part knows no connection, link or file. The node hands it requests, messages and the tables, and takes
//! replies, messages and records from it at the end of each turn.
//!
//! | module | what it owns |
//! |---|---|
//! | `session`, `sessions` | the requests of each client until they are answered |
//! | `applied` | how far the tables are, and the undo of a leader |
//! | `notes` | the replies in an entry, by which a follower learns what became of its requests |
//! | `inbox` | the requests that followers have forwarded to a leader |
//! | `copies` | snapshots for followers that are far behind |
//! | `stored` | what is in the log and in checkpoints |
//! | `message`, `post` | what members say, and its way in frames |
//! | `engine` | all of these together; `serve` begins flights, `settle` ends them, `talk` takes messages |

mod applied;
mod copies;
mod engine;
mod inbox;
mod message;
mod notes;
mod post;
mod serve;
mod session;
mod sessions;
mod settle;
mod stored;
mod talk;

pub(crate) use engine::{Engine, Turn};
pub(crate) use serve::LONG_WORK;
pub(crate) use session::{Batch, Outcome};
pub(crate) use talk::Heard;

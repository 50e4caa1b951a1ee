//! The strong databases on one Raft log (`docs/protocol.md`).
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
//! | `waits` | the blocking commands that wait at a leader |
//! | `suspect` | the error for a request that may have stopped its leader |
//! | `upgrade` | the limits and notices that nodes of the last release need |
//! | `subscriptions` | how many clients of each member have subscribed to what |
//! | `news` | committed entries on their way to subscribers, and to clients that cache keys |
//! | `copies` | snapshots for followers that are far behind |
//! | `digests` | the check that all members have the same keys |
//! | `founding`, `founder` | the first entries, which bring the keys of a release before Raft |
//! | `hooks` | the clock and the callback that a driver provides for long requests |
//! | `pieces` | large values in checkpoints, snapshots, backups and slot moves |
//! | `log_reader` | the search for entries on the disk, for followers that are far behind |
//! | `stored` | what is in the log and in checkpoints |
//! | `saved`, `replay` | the image in a backup, and the keys of a directory without its node |
//! | `report` | what operators are told of the log |
//! | `message`, `post` | what members say, and its way in frames |
//! | `shard` | what it takes to be one of several shards |
//! | `engine` | all of these together |
//! | `serve`, `settle` | the engine's methods that begin attempts, and that end them |
//! | `lead`, `waking` | those that carry out requests at a leader, and that begin and end waits |
//! | `telling` | those that tell of subscriptions, and hand out the news |
//! | `talk`, `disk`, `export` | those that take messages, replay and write the log, and serve backups |

mod applied;
mod copies;
mod digests;
mod disk;
mod engine;
mod export;
mod founder;
mod founding;

mod hooks;
mod inbox;
mod lead;
mod log_reader;

mod message;
mod news;
mod notes;
mod pieces;
mod post;
mod replay;
mod report;
mod saved;
mod serve;
mod session;
mod sessions;
mod settle;
mod shard;
mod stored;
mod subscriptions;
mod suspect;
mod talk;
mod telling;
mod upgrade;
mod waits;
mod waking;

pub(crate) use engine::{Engine, Turn};
pub use hooks::{RequestId, RequestWatcher};
pub use message::name_of_message;
pub(crate) use message::{Waited, decode_replies, encode_replies};
pub(crate) use news::{Address, Item};
pub use pieces::CHANGE_SIZE_MAX;
pub use replay::{ChangeCounts, Replay};
pub use saved::{BackupReader, BackupWriter, Keys, MalformedPart, Piece};
pub(crate) use session::{Batch, Ending, Moment, Outcome};
pub(crate) use shard::{Certainty, Setback, unsure};
pub(crate) use shard::{Guest, Obstacle, Progress, Routed, Said, Transfer};
pub(crate) use shard::{Interest, Notice, Released, Served, Spread, Succession, notes_in};
pub(crate) use subscriptions::Subscriptions;
pub(crate) use suspect::suspect_replies;
pub(crate) use talk::Heard;
pub(crate) use upgrade::{limits_while_mixed, requests as while_mixed};

//! The strong databases, which share one Raft log (`docs/protocol.md`).
//!
//! The leader runs requests, the log carries their changes, and replies wait for the commit. A follower forwards
//! writes, and answers reads itself once it has a read index.
//!
//! This module knows nothing of connections, links or files. The node hands it requests, messages and the tables, and
//! takes replies, messages and records from it at the end of each turn.
//!
//! | module | what it owns |
//! |---|---|
//! | `session`, `sessions` | the requests of each client until they are answered |
//! | `applied` | which entries are applied to the tables, and a leader's undo information |
//! | `notes` | the replies in an entry, from which a follower learns the outcome of its requests |
//! | `request_id`, `job` | the id of a batch that another node has sent; a batch as the leader sees it |
//! | `reply_path` | how the replies to a batch get back to its client |
//! | `inbox` | the requests that followers have forwarded to a leader |
//! | `waits` | the commands that are blocked at a leader |
//! | `suspect` | the error for a request that may have stopped its leader |
//! | `upgrade` | the limits and notices that nodes of the previous release need |
//! | `subscriptions` | the subscriber counts of each member |
//! | `news` | committed entries for Pub/Sub subscribers and client-side caching |
//! | `copies` | snapshots for followers that are far behind |
//! | `digests` | the check that all members have the same keys |
//! | `founding`, `founder` | the first entries, which import the keys of a release before Raft |
//! | `hooks` | the clock and the callback that a driver provides for long requests |
//! | `pieces` | large values in checkpoints, snapshots, backups and slot moves |
//! | `log_reader` | the search for entries on disk, for followers that are far behind |
//! | `stored` | the format of the log and of checkpoints |
//! | `saved`, `replay` | the snapshot in a backup; reading a directory without a node |
//! | `report` | log statistics for operators |
//! | `message`, `post` | the messages between members, and their framing |
//! | `shard` | support for being one of several shards |
//! | `engine` | the `Engine`, which ties all of these together |
//! | `serve`, `settle` | engine methods that start attempts to run requests, and that end them |
//! | `lead`, `waking` | engine methods that run requests at a leader, and that block and unblock clients |
//! | `telling` | engine methods that send subscriber counts and hand out committed entries |
//! | `talk`, `disk`, `export` | engine methods that handle messages, replay and write the log, and serve backups |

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
mod job;
mod lead;
mod log_reader;

mod message;
mod news;
mod notes;
mod pieces;
mod post;
mod replay;
mod reply_path;
mod report;
mod request_id;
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
pub use hooks::RequestWatcher;
pub use message::name_of_message;
pub(crate) use message::{ReplyList, Waited};
pub(crate) use news::{Address, Item};
pub use pieces::CHANGE_SIZE_MAX;
pub use replay::{ChangeCounts, Replay};

pub use request_id::{Guest, RequestId, Sender};
pub use saved::{BackupReader, BackupWriter, Keys, MalformedPart, Piece};
pub(crate) use session::{Batch, Ending, Moment, Outcome};
pub(crate) use shard::{Certainty, Setback, unsure};
pub(crate) use shard::{Interest, Notice, Released, Served, Spread, Succession, notes_in};
pub(crate) use shard::{Obstacle, Routed, Said, Transfer};
pub(crate) use subscriptions::Subscriptions;
pub(crate) use suspect::suspect_replies;
pub(crate) use talk::Heard;
pub(crate) use upgrade::{limits_while_mixed, requests as while_mixed};

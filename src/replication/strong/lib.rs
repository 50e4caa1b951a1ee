//! The strong databases, which share one Raft log (`docs/internals/raft.md#the-raft-log`).
//!
//! The leader runs a batch of requests on its tables at once, and logs their changes. It holds the replies until those
//! changes are committed, and undoes them if it is deposed first. Followers only apply changes. A follower forwards
//! writes to the leader and finds their replies in the log; it answers reads itself once it has a read index.
//!
//! This crate knows nothing of connections, sockets or files, and a client is only a number to it. The node owns the
//! tables and an [`Engine`]. It calls the engine's parts directly for what concerns only one of them, and runs each
//! turn like this:
//!
//! ```text
//!   Sessions::submit, Engine::handle_frame       requests, and messages of other members
//!   Replicator::on_written                       completions of the disk
//!   Engine::end_turn                             runs requests, appends and applies entries, and ends attempts
//!   Sessions::poll_finished, Post::poll_frames   replies, and messages for other members
//!   Replicator::poll_write                       records for the disk
//! ```
//!
//! An *origin node* is a node of any shard that has a link to this shard's leader, to relay requests or move slots.
//!
//! Each module uses only those above it in this table.
//!
//! | module | what it owns |
//! |---|---|
//! | `request_id`, `turn` | the id of a batch from another node; the inputs and the budget of a turn |
//! | `allowance` | the memory that the node leaves for entries, requests and replies |
//! | `message`, `post` | the messages between members, and their framing |
//! | `count`, `records` | a counter that is not hashed; the pages of the command RECORDS |
//! | `digests` | the check that all members have the same keys |
//! | `progress` | the steps toward a slow commit, for which requests wait |
//! | `upgrade` | the import of the keys of a release before Raft |
//! | `format` | the contents of entries, checkpoints and backups |
//! | `replication` | the [`Replicator`]: Raft, the entries that are applied, the disk, and snapshots for followers |
//! | `standbys` | the registration of standbys, and the entries that each reads next |
//! | `pubsub` | subscriber counts, and committed entries for subscribers and caching clients |
//! | `feeds` | the [`Feeds`], which pass committed entries to the last two, and to Redis replicas |
//! | `shard` | what every member keeps if there are several shards |
//! | `client` | the [`Sessions`]: the requests of this node's clients, until they are answered |
//! | `leader` | what only a leader has |
//! | `engine` | the order of a turn, and the inputs that concern several parts |

mod allowance;
mod client;
mod count;
mod digests;
mod engine;
mod feeds;
mod format;
mod leader;
mod message;
mod post;
mod progress;
mod pubsub;
pub mod records;
mod replication;
mod request_id;
mod shard;
mod standbys;
#[cfg(test)]
mod testing;
mod turn;
mod upgrade;

pub use crate::{
    allowance::{Allowance, cost_of_request},
    client::{
        follower::FollowerReads,
        forwarding::Routed,
        retries::suspect_replies,
        session::{Batch, Moment, Outcome, Place, Session, Unblock},
        sessions::{Finished, Sessions},
        spread::Replication,
        submission::{After, Submission, Ticket},
    },
    client::{postponed::has_postponed_reads, sessions::busy_clients},
    count::Count,
    digests::Digests,
    engine::{messages::Notification, state::Engine},
    feeds::Feeds,
    format::{
        backup::{BackupReader, BackupWriter, Keys, MalformedPart, Piece},
        outline::Outline,
        pieces::CHANGE_SIZE_MAX,
        replay::{ChangeCounts, Replay, Stamp, lacks_base},
        timeline::{CommittedEntry, HistoryError, Point, Recovered, Span, Timeline, Walked},
    },
    leader::{
        origins::Response, shard_view::ShardView, slow_commands::SlowCommands, writer::Writer,
    },
    message::{BlockProgress, ReplyList, name_of_message},
    post::Post,
    pubsub::{
        backlog::{Backlog, Released, Succession, notes_in},
        events::{Address, CommittedEvent, CommittedEvents},
        notices::{Interest, Notice},
        served::Served,
        subscriptions::Subscriptions,
    },
    replication::changes_between,
    replication::{
        detached::Detached,
        disk::Disk,
        elections::Elections,
        log_reader::LogRead,
        merge::{Merged, Participant},
        raft_log::{RaftLog, TIME_AHEAD_MAX_MS},
        replicator::Replicator,
        status::Lag,
    },
    request_id::{OriginId, RequestId, Sender},
    shard::{
        lost_state::Mark,
        rollback::{Certainty, Rollback, unverified},
        state::Shard,
        transfer::{Obstacle, Progress, Step, Transfer},
    },
    standbys::{
        StandbyLimits, Standbys,
        tail::{Gap, LogPosition},
    },
    turn::{Hooks, RequestWatcher, Turn},
    upgrade::Import,
};

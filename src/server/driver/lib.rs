//! The types that a node and its driver exchange.
//!
//! A *node* (the crate `node`) makes all decisions of a server, but does no I/O. Its *driver* is the event loop that
//! does the I/O for it: the reactor in production, or a simulator in tests. The driver passes the node its inputs, and
//! then carries out the node's output through the traits in `node::turn`.
//!
//! | file | has |
//! |---|---|
//! | this one | what the node asks of its driver ([`Action`], [`Append`]), and what is on its disk ([`Found`]) |
//! | `config.rs` | what the driver creates a node with |
//! | `links.rs` | what the driver tells the node about a connection |
//! | `busy.rs` | the messages with which a driver says that its node is alive, but busy with a long request |
//!
//! Terms used here:
//! - A *link* is one connection, to a client or to another node. To *dial* is to open a link to another node.
//! - A *keepalive connection* is a second connection between two nodes. It belongs to their drivers, which send the
//!   [`Busy`] messages on it while a long request keeps a node from using its links.
//! - A *shard* is a cluster that owns some of the hash slots, while other clusters own the rest.
//! - The log on disk is a sequence of files, which are called *segments*. They hold numbered *frames* of entries.
//! - A *checkpoint* is a snapshot of all data on disk, which replaces the segments before it.
//! - An *incarnation* is one run of a node, from its start to its stop. Each has a higher number than the one before.

mod busy;
mod config;
mod links;

use base::record::NodeId;
use log::{Batch, Disk, Incarnations, Loss, Opened, Seq};
use net::Target;

pub use busy::{Busy, Interrupt, Task};
pub use config::{
    Access, ClusterOptions, NodeConfig, Refusals, SentinelOptions, UnixSocketOptions,
};
pub use links::{Addresses, Endpoint, Origin, Proof, route_of, target_of};
pub use net::LinkId;

/// Something that the node wants its driver to do, other than sending bytes or writing the log.
///
/// The node queues actions while it handles its inputs. At the end of each iteration of the event loop,
/// `node::turn::finish_turn` takes them from the queue, and calls one of the driver's methods for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Take over this link, which has turned out to be a keepalive connection from another node.
    AcceptKeepalive(LinkId),
    /// Close this link.
    Close(LinkId),
    /// Open a link to this member or shard.
    Dial(Target),
    /// Open a keepalive connection to the node at the other end of this link, which was dialed to this target.
    DialKeepalive(LinkId, Target),
    /// Close this link for writing only. The other side may still be sending, and must be able to read the last
    /// replies, which a full close could destroy.
    HangUp(LinkId),
    /// Send this request, such as to kill a script, to a busy member. It goes on the keepalive connection.
    Interrupt(NodeId, Interrupt),
    /// Take note of the cluster's members, because they or their addresses have changed.
    SetMembers,
    /// Take note of the members of the other shards, because they have changed.
    SetShards,
    /// Record in the data directory's identity file that the directory has reached this milestone. A *milestone* says
    /// whether the directory has ever held Raft's state, or has belonged to a shard. A later start needs to know that
    /// if the log itself is damaged or missing.
    SaveMilestone(log::Reached),
    /// Save the node's incarnation number, which the node has raised while running. The next start must recognize that
    /// number as its own.
    SaveIncarnation,
    /// Save the list of members, which has changed. It is in the log too, but the next start needs it before it reads
    /// the log.
    SaveConfiguration,
}

/// A batch of entries that the node wants appended to its log. The driver writes one batch at a time, while the node
/// collects the next one.
#[derive(Debug)]
pub struct Append<'a> {
    /// The number of the batch. The driver passes it to `Node::handle_durable` once the entries are durable.
    pub batch: Batch,
    /// The encoded entries. The driver must leave the vector empty, which it can do by swapping it for another one. A
    /// batch has no entries if the node only wants a new segment.
    pub entries: &'a mut Vec<u8>,
    /// Whether the batch must be synced before it is reported as durable, even with `--fsync everysec`.
    pub sync: bool,
    /// Whether the batch must start a new segment. The node asks for that before each checkpoint.
    pub rotate: bool,
}

/// What the driver has found in the data directory at startup.
///
/// The driver first replays the checkpoint and the log into the node, and then passes this to `Node::recovered`. Above
/// all, it tells the node whether it may have lost data that it had acknowledged. Such a node must get the data back
/// from the others before it votes again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Found {
    /// The number of the incarnation that is starting.
    pub incarnation: u64,
    /// The number of the first incarnation that used this data directory. It identifies the directory.
    pub directory_id: u64,
    /// The size of the checkpoint in bytes.
    pub checkpoint_size: u64,
    /// The size of the log in bytes, without the checkpoint.
    pub log_size: u64,
    /// How much acknowledged data may be lost. That includes an earlier loss from which the node has not recovered.
    pub loss: Loss,
    /// Whether this start has found that the end of the log may be missing.
    pub lacks_end: bool,
    /// Whether the only reason for `loss` is that the previous incarnation was killed, and left no record of how long
    /// its log was. The node then recovers as after a power failure, but has no sign of a real loss to report.
    pub was_killed: bool,
    /// A description of the first damage that this start has found in the files.
    pub damage: Option<String>,
    /// Whether the directory was created from a backup.
    pub restored: bool,
    /// Whether the node has ever been in a cluster with shards. A log that has lost data might not show that any more.
    pub had_shards: bool,
    /// Whether the operator has requested a disaster recovery start (`--cold-start`). If too many nodes have lost
    /// writes, the cluster then continues with the data that is left on their disks.
    pub disaster: bool,
    /// The number that the first frame of this incarnation will get; 0 if the driver keeps no log.
    pub next: Seq,
    /// The recent incarnations that used the directory, each with the number of its last frame. Empty if the driver
    /// keeps no log.
    pub history: Incarnations,
}

impl Found {
    /// Describes a data directory that was just opened. In the result, `checkpoint_size` is 0 and `log_size` includes
    /// the checkpoint. A caller that knows the checkpoint's size must correct both.
    #[must_use]
    pub fn of<D: Disk>(opened: &Opened<D>, disaster: bool) -> Self {
        let Opened { incarnation, directory_id, next, report, .. } = opened;
        Self {
            incarnation: *incarnation,
            directory_id: *directory_id,
            checkpoint_size: 0,
            log_size: report.bytes,
            loss: report.loss,
            lacks_end: report.lacks != Loss::None,
            was_killed: report.was_killed,
            damage: report.damage(),
            restored: report.restored,
            had_shards: report.milestone == log::Milestone::Shards,
            disaster,
            next: *next,
            history: report.history.clone(),
        }
    }
}

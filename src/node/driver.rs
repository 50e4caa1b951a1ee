//! What the node and its driver exchange besides bytes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use base::{
    limits::{Limits, Timing},
    members::{MemberAddress, Members},
    record::NodeId,
};
use log::{Batch, Disk, History, Loss, Opened, Seq};

/// A link's number, chosen by the driver: small and dense, and free for another link once this one
/// is closed and the turn is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u32);

impl LinkId {
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// Who opened a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// The other side connected. It is a client unless it begins as a peer does.
    Accepted(Addresses),
    /// This node connected to a member.
    Dialed(NodeId),
}

/// What the other side of an accepted link has proved before its first byte.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Proof {
    /// It is a member of this cluster.
    Member,
    /// It is this user: the common name of its certificate.
    User(Box<str>),
}

/// Who may talk to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Access {
    /// Only a link that has proved to be a member's ([`Proof::Member`]) may speak as one. Without
    /// this, whoever reaches the port may.
    pub members_prove: bool,
    /// Clients on other hosts may do what the default user may, even if that has no password.
    pub trusts_network: bool,
    /// Clients are asked for certificates, so a user without a password can log in.
    pub asks_certificates: bool,
    /// Connections to this port get pages without a login, and nothing else.
    pub http_port: Option<u16>,
}

/// The port at which a node answers as Redis Sentinel does.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SentinelOptions {
    pub port: u16,
    /// The name that clients ask for.
    pub name: Box<str>,
    /// Where clients reach this node, unless that is where the members do.
    pub advertise: Option<MemberAddress>,
    /// The port at which clients reach the sentinel, unless that is `port`.
    pub announced_port: Option<u16>,
    /// Whether followers are listed as replicas, and say on their main port that they are.
    pub lists_replicas: bool,
}

impl SentinelOptions {
    #[must_use]
    pub fn new(port: u16, name: &str) -> Self {
        Self {
            port,
            name: name.into(),
            advertise: None,
            announced_port: None,
            lists_replicas: false,
        }
    }
}

/// The port at which a node answers as one of Redis Cluster does.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterOptions {
    pub port: u16,
    /// Where clients reach that port, unless that is at the host which the node has among the members.
    pub advertise: Option<MemberAddress>,
}

/// What the node wants its driver to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// This accepted link is a keepalive connection: see [`crate::turn::Transport::accept_keepalive`].
    AcceptKeepalive(LinkId),
    Close(LinkId),
    /// Connect to this member, or by this route to a shard: see [`crate::turn::Transport::set_route`].
    Dial(NodeId),
    /// The node at the other end of this dialed link sends and takes [`crate::Busy`] frames: see
    /// [`crate::turn::Transport::dial_keepalive`].
    DialKeepalive(LinkId, NodeId),
    /// Close this link for writing. The other side may still be sending, and must be able to read the
    /// last replies.
    HangUp(LinkId),
    /// The members or their addresses have changed.
    SetMembers,
    /// The members of other shards have changed.
    SetShards,
    /// The directory is of the newest format from now on.
    SaveFormat(log::Format),
    /// The node goes on under a higher incarnation, which the next start must know as its own.
    SaveIncarnation,
    /// The log has a new map, which the next start needs before it reads the log.
    SaveMap,
}

/// What a node is created with.
#[derive(Clone, Debug, Hash)]
pub struct NodeConfig {
    pub members: Members,
    /// Higher than that of any earlier run of this node.
    pub incarnation: u64,
    /// Slots of the cluster; the same on all members.
    pub slots: u32,
    pub limits: Limits,
    pub timing: Timing,
    pub access: Access,
    /// Whether durable means synced to disk, not only written to the operating system.
    pub synced: bool,
    /// For hash tables and jitter. Random in production, so that clients can't provoke collisions; in
    /// simulations it follows from the seed of the case.
    pub seed: u64,
}

/// The addresses of an accepted connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Addresses {
    /// The client's.
    pub from: SocketAddr,
    /// The node's.
    pub to: SocketAddr,
}

impl Addresses {
    /// For simulated connections.
    pub const UNKNOWN: Self = Self { from: NOWHERE, to: NOWHERE };
}

const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A batch of entries for the log.
#[derive(Debug)]
pub struct Append<'a> {
    /// The driver names it when it is durable.
    pub batch: Batch,
    /// The driver must leave this empty, and may swap the memory. If it is empty, only a new segment
    /// is wanted.
    pub entries: &'a mut Vec<u8>,
    /// Report it as durable only once it is synced, even with `--fsync everysec`.
    pub sync: bool,
    /// It must begin a new segment.
    pub rotate: bool,
}

/// What a start found on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Found {
    /// The number of the incarnation that begins, above all earlier ones.
    pub incarnation: u64,
    /// The number of the first incarnation of this data directory.
    pub directory_id: u64,
    /// In bytes.
    pub checkpoint_size: u64,
    /// In bytes, without the checkpoint.
    pub log_size: u64,
    /// What was durable and may be gone.
    pub loss: Loss,
    /// The directory was created from a backup.
    pub restored: bool,
    /// The operator asks for a disaster recovery start.
    pub disaster: bool,
    /// The frame of the log that this incarnation begins with; 0 if its driver keeps no log.
    pub next: Seq,
    /// Empty if its driver keeps no log.
    pub history: History,
}

impl Found {
    /// What was found in a directory.
    #[must_use]
    pub fn of<D: Disk>(opened: &Opened<D>, disaster: bool) -> Self {
        let Opened { incarnation, directory_id, next, report, .. } = opened;
        Self {
            incarnation: *incarnation,
            directory_id: *directory_id,
            checkpoint_size: 0,
            log_size: report.bytes,
            loss: report.loss,
            restored: report.restored,
            disaster,
            next: *next,
            history: report.history.clone(),
        }
    }
}

/// A part of the log that the disk is to read, with [`log::read_chunk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LogRead {
    pub from: log::Cursor,
    pub size: usize,
}

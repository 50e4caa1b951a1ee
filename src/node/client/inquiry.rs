//! Inquiries: requests about the node, the cluster or other connections. They are queued while the requests of one
//! connection run, and answered right afterwards, when the whole node is accessible.

use crate::{
    LinkId,
    client::{background::Job, keeper, sleep::Delayed, wait::Wanted},
    cluster::Question,
    conn::{Ticket, Tracking},
    failover::Target,
};
use base::{members::Change, proto::http::Get, record::Db, time::Millis};
use data::command::{ClientKind, Kill, op::Answer};
use data::store::strong::StrongDb;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Inquiry {
    pub(crate) link: LinkId,
    pub(crate) ticket: Ticket,
    pub(crate) about: About,
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum About {
    /// A change of users, scripts or settings in a cluster with several shards.
    Change(keeper::Change),
    Clients(Errand),
    CrossSlot {
        json: bool,
        shows_keys: bool,
    },
    /// FAILOVER or CLUSTER FAILOVER, with the timeout that the client has given.
    Failover(Target, Option<Millis>),
    FailoverAbort,
    Members {
        json: bool,
    },
    MembersChange(Change),
    MemoryDoctor,
    MemoryStats,
    /// CONFIG SET has changed the limits of connections. This inquiry produces no reply.
    NewLimits,
    Page(Get),
    Shards {
        json: bool,
    },
    ShardsRecover,
    Shutdown,
    Status,
    StatusJson,
    /// Whether the numbers 1 and 2 are to name strong databases.
    StrongDatabases(bool),
    Topology(Question),
    /// CLIENT UNBLOCK of the connection with this ID.
    Unblock(u64, crate::strong::Ending),
}

/// A request that one of the parts of [`super::Clients`] answers.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Errand {
    ClientInfo,
    ClientKill(Kill<Box<[u8]>>),
    /// CLIENT LIST of the connections with these IDs. Without IDs it lists all connections, or all of the given kind.
    ClientList(Vec<u64>, Option<ClientKind>),
    ConfigRewrite,
    /// A request that takes several turns.
    Job(Job),
    Monitor,
    Replicas {
        db: (Db, StrongDb),
        key: Box<[u8]>,
    },
    /// The answer to a change of scripts or keyspace events, to be sent once the reachable members have the change.
    Replicated(Answer<'static>),
    /// A reply that is delayed by this time: to DEBUG SLEEP, or to a failed login.
    Sleep(Millis, Delayed),
    /// CLIENT TRACKING. `None` means OFF.
    Tracking(Option<Tracking>),
    Wait(Wanted),
}

impl From<Errand> for About {
    fn from(errand: Errand) -> Self {
        Self::Clients(errand)
    }
}

//! What a node knows of one client.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use super::{buffers::Counted, jobs::Jobs};
use crate::connections::{Connection, Ticket};
use base::{
    record::Db,
    time::{Instant, Now},
};
use data::{
    acl::PasswordHash,
    audit::Signature,
    command::{Spec, spec::Group},
};
use driver::{Addresses, Endpoint, LinkId, Proof, UnixSocketOptions};
use monitoring::{load::Asked, slow_log::SlowLogClient};

/// Identifies where a reply goes: the client's link, and the position among its replies.
pub type Caller = (LinkId, Ticket);

/// The other end of an accepted link.
#[derive(Clone, Debug, Hash)]
pub struct Client {
    pub connection: Connection,
    /// Whether the link has sent nothing yet, so that it may still turn out to be a peer's.
    pub fresh: bool,
    /// The identity that the other side has proved before its first byte.
    pub proof: Option<Proof>,
    /// Whether the client is in the list of those whose replies wait for the disk.
    pub waits: bool,
    /// Whether the client is in the list of those that need the next slice of a long reply.
    pub is_sliced: bool,
    pub input: InputState,
    /// The size of the connection's buffers, as it is included in the total of all clients.
    pub counted: Counted,
    /// The databases that the client has written to, for WAIT.
    pub wrote: Wrote,
    pub jobs: Jobs,
    pub client_info: ClientInfo,
    /// Operations that are not answered yet.
    pub asked: Asked,
}

/// Whether the request or transaction that a client is sending needs an admission, and has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum InputState {
    #[default]
    Small,
    Admitted,
    Waiting,
}

impl Client {
    #[cold]
    pub fn for_slow_log(&self) -> SlowLogClient {
        let address = self.client_info.addr().to_string();
        SlowLogClient { address, name: self.connection.name().into() }
    }

    /// Whether the client uses only strong databases, and has no READONLY in effect. Operators and their tools don't
    /// count: their last request was about the node or the connection.
    pub fn needs_leader(&self, ignores_readonly: bool) -> bool {
        let Self { connection, wrote, .. } = self;
        let uses_data = |last: &Spec| !matches!(last.group, Group::Connection | Group::Server);
        connection.db() == Db::STRONG
            && !(wrote.majority || wrote.alone || (connection.is_readonly() && !ignores_readonly))
            && (connection.is_subscribed() || connection.last().is_some_and(uses_data))
    }
}

/// Clients that connected while the node recovered, and were answered by its driver.
#[derive(Debug, Default)]
pub struct Connected {
    /// Open links. The connection is `None` if nothing was read from it yet.
    pub links: Vec<(LinkId, Addresses, Option<Box<Connection>>)>,
    /// The number of connections so far, which is the ID of the last one.
    pub count: u64,
}

#[derive(Clone, Debug)]
pub struct ClientInfo {
    pub addresses: Addresses,
    /// The node's Unix socket, if the client is connected to it.
    unix_socket: Option<Arc<UnixSocketOptions>>,
    pub since: Instant,
    /// When the client last sent something.
    pub heard: Instant,
    /// When the check for idle clients last found this one waiting for replies or reading them.
    pub active: Instant,
    /// The number of reply bytes that had been sent at the last check for idle clients.
    pub written: u64,
    /// The number of bytes that the client has sent.
    pub received: u64,
    /// The number of bytes in the last read.
    pub last_read: usize,
    /// The number of the client's commands that have started, including those in transactions.
    pub commands: u64,
    /// The last signature that the audit trail has made for the client.
    pub signature: Option<Signature>,
    pub login: LoginFacts,
    /// Whether the node has checked that it accepts clients from this address.
    pub(crate) is_let_in: bool,
}

/// When and how a connection logged in.
#[derive(Clone, Copy, Debug)]
pub struct LoginFacts {
    /// The time of the login, in Unix milliseconds. `None` as long as the node's users may be outdated.
    pub at_ms: Option<u64>,
    /// The hash of the password that was given. `None` if the login needed no password, or used a certificate.
    pub password: Option<PasswordHash>,
}

/// Hashes nothing: node states that differ only in statistics count as the same state.
impl Hash for ClientInfo {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl ClientInfo {
    /// `unix_socket` is that of the node, whether or not this client uses it.
    pub fn new(
        addresses: Addresses,
        unix_socket: Option<&Arc<UnixSocketOptions>>,
        now: Now,
        login: LoginFacts,
    ) -> Self {
        let unix_socket = unix_socket.filter(|_| addresses.is_unix).cloned();
        let (since, heard, active) = (now.mono, now.mono, now.mono);
        Self {
            addresses,
            unix_socket,
            since,
            heard,
            active,
            written: 0,
            received: 0,
            last_read: 0,
            commands: 0,
            signature: None,
            login,
            is_let_in: false,
        }
    }

    /// The client's end of the connection: `addr` in CLIENT LIST.
    pub fn addr(&self) -> Endpoint {
        self.unix_socket.clone().map_or(Endpoint::Tcp(self.addresses.from), Endpoint::Unix)
    }

    /// The node's end of the connection: `laddr` in CLIENT LIST.
    pub(crate) fn laddr(&self) -> Endpoint {
        self.unix_socket.clone().map_or(Endpoint::Tcp(self.addresses.to), Endpoint::Unix)
    }
}

/// The databases that a connection has written to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Wrote {
    /// A strong database, whose writes are entries of the Raft log.
    pub strong: bool,
    /// The quorum database, where a majority holds each acknowledged write.
    pub majority: bool,
    /// The eventual database, where only this node is certain to hold an acknowledged write.
    pub alone: bool,
    /// Whether the peers may have refused the writes to the eventual database, and no WAIT has reported that to the
    /// client yet.
    pub is_doubted: bool,
    /// Whether some writes in the weaker databases were relayed. Only one other node is certain to hold those.
    pub(crate) is_relayed: bool,
}

impl Wrote {
    pub fn note(&mut self, db: Db) {
        match db {
            Db::STRONG => self.strong = true,
            Db::EVENTUAL => self.alone = true,
            _ => self.majority = true,
        }
    }
}

//! What a node knows of one client.

use std::hash::{Hash, Hasher};

use crate::{
    Addresses, LinkId, Proof,
    admin::load::Asked,
    conn::{Connection, Ticket},
};
use base::{
    record::Db,
    time::{Instant, Now},
};
use data::{
    acl::PasswordHash,
    command::{Spec, spec::Group},
};

/// Whom a reply is for: a client, and the place among its replies.
pub(crate) type Caller = (LinkId, Ticket);

/// The other end of an accepted link.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Client {
    pub(crate) connection: Connection,
    /// It has sent nothing yet, and may still turn out to be a peer.
    pub(crate) fresh: bool,
    /// What it has proved before its first byte.
    pub(crate) proof: Option<Proof>,
    /// It is in the list of clients whose replies wait for the disk.
    pub(crate) waits: bool,
    /// It is in the list of clients that need the next slice of a long reply.
    pub(crate) is_sliced: bool,
    /// For WAIT.
    pub(crate) wrote: Wrote,
    pub(crate) client_info: ClientInfo,
    /// Operations that are not answered yet.
    pub(crate) asked: Asked,
}

impl Client {
    /// Whether it uses only strong databases, and not this node's copy of them. Operators and their tools don't
    /// count: their last request was about the node or the connection.
    pub(crate) fn needs_leader(&self) -> bool {
        let Self { connection, wrote, .. } = self;
        let uses_data = |last: &Spec| !matches!(last.group, Group::Connection | Group::Server);
        connection.db() == Db::STRONG
            && !(wrote.majority || wrote.alone || connection.is_readonly())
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

#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientInfo {
    pub(crate) addresses: Addresses,
    pub(crate) since: Instant,
    /// When it last sent something.
    pub(crate) heard: Instant,
    pub(crate) login: LoginFacts,
    /// The node has checked whether it takes clients from there.
    pub(crate) is_let_in: bool,
}

/// How a connection came to be its user.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoginFacts {
    /// When, in Unix milliseconds. None as long as the node's users may be outdated.
    pub(crate) at_ms: Option<u64>,
    /// None if it needed no password, or has a certificate.
    pub(super) password: Option<PasswordHash>,
}

/// Statistics don't distinguish states.
impl Hash for ClientInfo {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl ClientInfo {
    pub(crate) const fn new(addresses: Addresses, now: Now, login: LoginFacts) -> Self {
        Self { addresses, since: now.mono, heard: now.mono, login, is_let_in: false }
    }
}

/// To which databases a connection has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Wrote {
    /// A strong one, whose writes are entries of the log.
    pub(super) strong: bool,
    /// Database 1, where a majority holds each acknowledged write.
    pub(super) majority: bool,
    /// Database 2, where only this node holds it for certain.
    pub(super) alone: bool,
    /// The others may have refused these writes, and no WAIT has told the client so.
    pub(super) is_doubted: bool,
    /// Some writes in databases 1 and 2 were relayed. Only one other node holds those for certain.
    pub(super) is_relayed: bool,
}

impl Wrote {
    pub(crate) fn note(&mut self, db: Db) {
        match db {
            Db::STRONG => self.strong = true,
            Db::EVENTUAL => self.alone = true,
            _ => self.majority = true,
        }
    }
}

//! A request as the node submits it.

use std::sync::Arc;

use base::proto::{Args, Stored};
use data::{
    command::{Spec, script},
    store::strong::StrongDb,
    tx::{self, Context},
};

/// A request for the strong databases.
#[derive(Clone, Copy, Debug)]
pub struct Submission<'a> {
    pub called: &'static Spec,
    pub args: Args<'a>,
    /// Short requests that follow this one and arrived with it. Like the first one, each names its keys and is not a
    /// script.
    pub more: &'a [(&'static Spec, Args<'a>)],
    /// Whether this request or any in `more` can change a key.
    pub may_write: bool,
    /// For EXEC, the queued requests and the watched keys.
    pub transaction: Option<(&'a Arc<Stored>, &'a [tx::Watched])>,
    pub scripts: &'a [(script::Hash, Arc<[u8]>)],
    pub context: &'a Context,
    /// Whether READONLY is set, so that a read may be answered from this node's replica.
    pub readonly: bool,
    /// Whether the client must get an invalidation when a key that its scripts have read changes.
    pub is_tracked: bool,
    /// Identifies the deferred reply. Consecutive requests may share a ticket.
    pub ticket: Ticket,
    pub after: After,
}

/// What the node does after the reply to a request that forms a batch of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum After {
    /// The connection runs the requests of the transaction that the leader has left to it.
    Finish,
    /// The node also flushes the weaker databases.
    FlushAll,
    Nothing,
    /// The connection switches to this database, if the transaction was executed.
    Select(StrongDb),
    /// The node answers its client's change of users, for which it has submitted a [`tx::UserRequest`].
    Users,
    /// The connection stores the state of the watched keys, which the reply contains.
    Watch,
}

/// Identifies a deferred reply among those of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

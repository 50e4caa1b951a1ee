//! The interface that a connection needs from its owner.

use super::{Connection, Done, Note, Request, Run, Ticket, Wait};
use base::proto::Stored;
use base::{
    buffer::Shared,
    proto::{
        Args,
        http::{Get, Page, Refusal},
        reply::ReplyWriter,
    },
    record::Db,
};
use data::{
    acl::{Denial, Login, LoginError, WRONG_PASSWORD},
    command::{Spec, Subscribe, op::Op},
    store::Key,
};
use data::{
    command::script,
    store::strong::StrongDb,
    tx::{self, Context},
};
use std::sync::Arc;

/// A request for the strong databases, as the connection passes it to its host.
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
    /// The node also flushes databases 1 and 2.
    FlushAll,
    Nothing,
    /// The connection switches to this database, if the transaction was executed.
    Select(StrongDb),
    /// The connection stores the state of the watched keys, which the reply contains.
    Watch,
}

/// The role that a node reports to the clients of one of its ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    Master,
    /// A replica of the node with this address.
    Replica {
        host: String,
        port: u16,
        /// Whether this node reaches a leader.
        is_linked: bool,
    },
}

/// The owner of a connection, which executes its requests.
pub trait Host {
    /// Executes a request, or starts to.
    fn execute(&mut self, request: Request<'_>) -> Done;

    /// Whether operations can be answered at once, and no observer needs to see each one separately. If so,
    /// [`Host::execute_direct`] and [`Host::end_run`] may replace `begin`, `execute` and `end`.
    fn is_direct(&self, _db: Db) -> bool {
        false
    }

    /// Executes an operation on the fast path. It either writes the reply, or stores in the `Option` a large value that
    /// is the reply. Returns what the reply must wait for.
    fn execute_direct(
        &mut self,
        _db: Db,
        _hashed: Option<&Key<'_>>,
        _op: &Op<'_>,
        _reply: (&mut ReplyWriter<'_>, &mut Option<Shared>),
    ) -> Option<Wait> {
        unreachable!("no operation of this host is direct")
    }

    /// Queues a request for the strong databases. Its reply is deferred.
    ///
    /// # Errors
    /// Returns the error reply if the request is refused at once.
    fn submit(&mut self, _request: Submission<'_>) -> Result<(), String> {
        Err(self.refusal().unwrap_or_else(|| "ERR there are no strong databases here".to_owned()))
    }

    /// Announces that these requests will be submitted as a transaction with [`After::Finish`]. Returns whether the
    /// transaction must wait until the ticket is answered. That answer is either empty or an error that ends the
    /// connection.
    fn announce(&mut self, _requests: &Stored, _ticket: Ticket) -> bool {
        false
    }

    /// Reports that the reply to an `After::Finish` transaction is complete. Returns the messages that were held back
    /// for it.
    fn end_transaction(&mut self) -> Vec<u8> {
        Vec::new()
    }

    /// Whether HELLO reports the server name `redis`.
    fn says_redis(&self) -> bool {
        false
    }

    /// Returns the node's role on the port of this connection.
    fn role(&self) -> Role {
        Role::Master
    }

    /// Whether READONLY has an effect on a connection that [speaks cluster](Connection::speaks_cluster).
    fn is_cluster_replica(&self) -> bool {
        false
    }

    /// Returns the error for HELLO on the cluster port, if it must be refused. Some clients look for another node only
    /// if they can't connect to their current one.
    fn refusal_of_hello(&self) -> Option<&'static str> {
        None
    }

    /// Executes SUBSCRIBE or a related command. `counts` are the connection's numbers of channel, pattern and shard
    /// channel subscriptions, including unconfirmed ones.
    fn subscribe(
        &mut self,
        _wish: Subscribe<'_>,
        _ticket: Ticket,
        _counts: &mut [usize; 3],
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        reply.error(self.refusal().unwrap_or_else(|| "ERR there are no messages here".to_owned()));
        Done::Now(None)
    }

    /// Tracks a key that the client is about to read, so that it gets an invalidation when the key changes.
    fn track(&mut self, _key: &[u8]) {}

    /// Ends all subscriptions of the connection, and its key tracking.
    fn stop_pushes(&mut self) {}

    /// Reports that a run of fast-path operations was answered. If their replies must wait, a call of [`Host::note`]
    /// follows.
    fn end_run(&mut self, _db: Db, _run: &Run<'_>) {}

    /// Prefetches keys for which requests will probably follow. `hashed` is called with each hashed key in order, and
    /// the connection passes these back with the requests.
    fn prefetch<'k>(
        &self,
        _db: Db,
        _keys: impl Iterator<Item = &'k [u8]>,
        _hashed: impl FnMut(Key<'k>),
    ) {
    }

    /// Returns the error if no request can be executed now. INFO and requests that set up a connection are answered
    /// anyway.
    fn refusal(&self) -> Option<String> {
        None
    }

    /// Returns the identity of a connection that has not logged in.
    fn before_login(&self) -> Login {
        Login::Default
    }

    /// Checks the credentials of AUTH. Without a user name they are for the default user.
    ///
    /// # Errors
    /// If the password is wrong.
    fn log_in(&mut self, user: Option<&[u8]>, _password: &[u8]) -> Result<Login, LoginError> {
        Login::without_users(user)
    }

    /// Returns the connection's current login after one of its requests has changed the users, or `None` if its own
    /// user is gone.
    fn renewed(&self, login: &Login) -> Option<Login> {
        Some(login.clone())
    }

    /// Answers a failed login, in HTTP if `get` is given. The reply may be delayed, to slow down password guessing.
    fn refuse_login(
        &mut self,
        get: Option<Get>,
        _ticket: Ticket,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        match get {
            Some(get) => get.refuse(reply, Refusal::LOGIN),
            None => reply.error(WRONG_PASSWORD),
        }
        Done::Now(None)
    }

    /// Answers a request for an HTTP page. The default implementation serves only the health check.
    fn page(&mut self, get: Get, _ticket: Ticket, reply: &mut ReplyWriter<'_>) -> Done {
        match get.page {
            Page::Health => get.answer(reply, "ok\n"),
            _ => get.refuse(reply, Refusal::unavailable(&self.refusal().unwrap_or_default())),
        }
        Done::Now(None)
    }

    /// Checks a request that is about to be executed or queued.
    ///
    /// # Errors
    /// If there is no room for what the request may write.
    fn admit(&mut self, _called: &'static Spec, _args: Args<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    /// Returns the error for a transaction if there is no room for all its writes together.
    fn shortage_for(&self, _requests: &Stored) -> Option<&'static str> {
        None
    }

    /// Returns whether a request that runs or compiles a script must wait. If so, the owner calls
    /// [`Connection::resume`] later.
    fn defers_script(&mut self) -> bool {
        false
    }

    /// Reports that a client was denied a request.
    fn deny(&mut self, _client: &Connection, _denial: Denial) {}

    /// Reports that a request is about to be answered, by the host or by the connection itself.
    fn begin(&mut self, _called: &'static Spec, _args: Args<'_>, _db: u8) {}

    /// Whether a MONITOR client reads what [`Host::begin`] reports.
    fn is_watched(&self) -> bool {
        false
    }

    /// Reports that a request was answered. `failed` is the error code, if any.
    fn end(&mut self, _called: &'static Spec, _args: Args<'_>, _failed: Option<&'static str>) {}

    /// Reports that the replies to `times` requests like this one have to wait. The returned note is kept until they
    /// can be sent ([`super::Connection::take_ended`]). `alike` is the note of an earlier request whose reply will be
    /// sent together with these; the host may count them in that note instead. Bytes appended to `words` are stored
    /// with a new note.
    fn note(
        &mut self,
        _request: (&'static Spec, Args<'_>),
        _times: u32,
        _alike: Option<&mut Note>,
        _words: &mut Vec<u8>,
    ) -> Option<Note> {
        None
    }

    /// Reports that a malformed request was refused. The request may not even name a command.
    fn refuse(&mut self, _called: Option<&'static Spec>, _code: Option<&'static str>) {}

    /// Reports that a request was refused only because database 1 or 2 is not strong.
    fn on_level_refusal(&mut self) {}
}

impl<F: FnMut(Request<'_>) -> Done> Host for F {
    fn execute(&mut self, request: Request<'_>) -> Done {
        self(request)
    }
}

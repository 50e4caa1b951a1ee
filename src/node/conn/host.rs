//! What a connection needs of its owner.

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

/// A request, as the connection hands it over.
#[derive(Clone, Copy, Debug)]
pub struct Submission<'a> {
    pub called: &'static Spec,
    pub args: Args<'a>,
    /// Short requests behind it that arrived with it. Like the first one, each names its keys and is no script.
    pub more: &'a [(&'static Spec, Args<'a>)],
    /// One of all these can change a key.
    pub may_write: bool,
    /// With EXEC.
    pub transaction: Option<(&'a Arc<Stored>, &'a [tx::Watched])>,
    pub scripts: &'a [(script::Hash, Arc<[u8]>)],
    pub context: &'a Context,
    /// READONLY: this node's copy may answer a read.
    pub readonly: bool,
    /// The client must be told when a key changes that its scripts have read.
    pub is_tracked: bool,
    /// Requests in a row may share one.
    pub ticket: Ticket,
    pub after: After,
}

/// What the node does with the reply of a request that is a batch of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum After {
    /// The connection carries out those requests of the transaction that the leader has left to it.
    Finish,
    /// It flushes databases 1 and 2.
    FlushAll,
    Nothing,
    /// The connection is in this database, if the transaction was carried out.
    Select(StrongDb),
    /// The connection remembers what the reply says of the keys.
    Watch,
}

/// What a node is for the clients of one of its ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    Master,
    /// Of the node with this address.
    Replica {
        host: String,
        port: u16,
        /// Whether this node reaches a leader.
        is_linked: bool,
    },
}

/// The owner of a connection, which carries out requests.
pub trait Host {
    /// Carries out a request, or begins to.
    fn execute(&mut self, request: Request<'_>) -> Done;

    /// Whether operations can be answered at once, and nobody wants to see each by itself. Then
    /// [`Host::execute_direct`] and [`Host::end_run`] may stand for `begin`, `execute` and `end`.
    fn is_direct(&self, _db: Db) -> bool {
        false
    }

    /// Carries out such an operation. It writes the reply, or gives the value that is the reply. Returns what
    /// that must wait for.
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
    /// If it is refused at once.
    fn submit(&mut self, _request: Submission<'_>) -> Result<(), String> {
        Err(self.refusal().unwrap_or_else(|| "ERR there are no strong databases here".to_owned()))
    }

    /// Whether all members know types and messages. If not, each request for them is handed over alone.
    fn all_are_upgraded(&self) -> bool {
        true
    }

    /// Whether any leader notes what a script reads, and leaves requests of a transaction to the connection.
    fn all_are_newest(&self) -> bool {
        false
    }

    /// These requests will be a transaction with [`After::Finish`]. Returns whether that must wait until the ticket
    /// is answered, with no bytes or with an error that ends the connection.
    fn announce(&mut self, _requests: &Stored, _ticket: Ticket) -> bool {
        false
    }

    /// The reply to such a transaction is complete. Returns the messages that were held up for it.
    fn end_transaction(&mut self) -> Vec<u8> {
        Vec::new()
    }

    /// Whether HELLO names the server `redis`.
    fn says_redis(&self) -> bool {
        false
    }

    /// What the node is on the port of this connection.
    fn role(&self) -> Role {
        Role::Master
    }

    /// Whether READONLY has an effect on a connection that [speaks cluster](Connection::speaks_cluster).
    fn is_cluster_replica(&self) -> bool {
        false
    }

    /// Why HELLO is refused to such a connection, if so. Some clients look for another node only if they can't
    /// connect to theirs.
    fn refusal_of_hello(&self) -> Option<&'static str> {
        None
    }

    /// SUBSCRIBE or one of its kin. `counts` are the connection's subscriptions by topic, with those that are not
    /// confirmed yet.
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

    /// The client is about to read a key, and must be told when that changes.
    fn track(&mut self, _key: &[u8]) {}

    /// The connection has no subscriptions any more, and tracks no keys.
    fn stop_pushes(&mut self) {}

    /// Such operations were answered. If they wait, [`Host::note`] follows.
    fn end_run(&mut self, _db: Db, _run: &Run<'_>) {}

    /// Requests for these keys will probably follow. What `hashed` gets, in their order, comes back with them.
    fn prefetch<'k>(
        &self,
        _db: Db,
        _keys: impl Iterator<Item = &'k [u8]>,
        _hashed: impl FnMut(Key<'k>),
    ) {
    }

    /// Why nothing can be carried out now, if so. Requests that set up a connection, and INFO, are
    /// answered all the same.
    fn refusal(&self) -> Option<String> {
        None
    }

    /// Who a connection is that has not logged in.
    fn before_login(&self) -> Login {
        Login::Default
    }

    /// AUTH. Without a user it is for the default one.
    ///
    /// # Errors
    /// If the password is wrong.
    fn log_in(&mut self, user: Option<&[u8]>, _password: &[u8]) -> Result<Login, LoginError> {
        Login::without_users(user)
    }

    /// Who a connection is now, after it has changed users; none if its own is gone.
    fn renewed(&self, login: &Login) -> Option<Login> {
        Some(login.clone())
    }

    /// Answers a failed login, for a page if there is `get`. It may do so late: whoever guesses
    /// passwords has to wait.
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

    /// Answers a request for a page. A host that has none is alive, and no more.
    fn page(&mut self, get: Get, _ticket: Ticket, reply: &mut ReplyWriter<'_>) -> Done {
        match get.page {
            Page::Health => get.answer(reply, "ok\n"),
            _ => get.refuse(reply, Refusal::unavailable(&self.refusal().unwrap_or_default())),
        }
        Done::Now(None)
    }

    /// A request is about to be carried out, or queued.
    ///
    /// # Errors
    /// If there is no room for what it may write.
    fn admit(&mut self, _called: &'static Spec, _args: Args<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    /// The error for a transaction whose writes together have no room, if so.
    fn shortage_for(&self, _requests: &Stored) -> Option<&'static str> {
        None
    }

    /// Whether a request that runs or compiles a script must wait. The owner calls
    /// [`Connection::resume`] later then.
    fn defers_script(&mut self) -> bool {
        false
    }

    /// A client may not do what it has asked for.
    fn deny(&mut self, _client: &Connection, _denial: Denial) {}

    /// A request is about to be answered, by the host or by the connection itself.
    fn begin(&mut self, _called: &'static Spec, _args: Args<'_>, _db: u8) {}

    /// Whether anybody reads what [`Host::begin`] reports.
    fn is_watched(&self) -> bool {
        false
    }

    /// A request was answered. `failed` is the error code, if any.
    fn end(&mut self, _called: &'static Spec, _args: Args<'_>, _failed: Option<&'static str>) {}

    /// The replies to so many requests like this one have to wait. The note is kept until they leave
    /// ([`super::Connection::take_ended`]). `alike` is that of an earlier request
    /// whose reply will leave together with these; it may stand for all. What is appended to
    /// `words` is kept with a new note.
    fn note(
        &mut self,
        _request: (&'static Spec, Args<'_>),
        _times: u32,
        _alike: Option<&mut Note>,
        _words: &mut Vec<u8>,
    ) -> Option<Note> {
        None
    }

    /// A malformed request was refused. It may not even name a command.
    fn refuse(&mut self, _called: Option<&'static Spec>, _code: Option<&'static str>) {}

    /// A request was refused only because database 1 or 2 is not strong.
    fn on_level_refusal(&mut self) {}
}

impl<F: FnMut(Request<'_>) -> Done> Host for F {
    fn execute(&mut self, request: Request<'_>) -> Done {
        self(request)
    }
}

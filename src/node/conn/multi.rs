//! Transactions: the requests that a connection has queued since MULTI.
//!
//! The host executes them. EXEC is refused if one of the requests was malformed, is not allowed in a transaction, or
//! exceeded a size or capacity limit. It is also refused if a WATCH failed, because the requests would then run
//! unwatched.

use base::{
    proto::{Args, Stored},
    record::Db,
};
use data::command::{Ask, ClientAsk, Command, CommandError};

/// Bytes that each argument adds to the size of a transaction besides its own length: its minimum framing in RESP.
const ARGUMENT_COST: usize = 6;

/// The requests that EXEC is to execute.
#[derive(Clone, Debug, Default, Hash)]
pub struct Transaction {
    /// The queued requests. Each names a command, though its options may be invalid.
    pub requests: Stored,
    /// Whether the leader will leave some of the requests to the connection.
    pub(super) leaves_some: bool,
}

/// The transaction of a connection.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Multi {
    /// Whether the connection is between MULTI and EXEC.
    open: bool,
    /// Whether EXEC will be refused.
    broken: bool,
    transaction: Transaction,
}

/// The reason why a request is not queued. EXEC is then refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotQueued {
    /// Redis does not allow the command in a transaction.
    Forbidden,
    /// The transaction would have too many bytes.
    Full,

    /// quorate does not support the command in a transaction.
    NotOffered,
    /// The request selects another database, but the transaction is limited to one.
    OtherDb,
    /// The request selects a database that is not strong.
    OtherLevel,
}

impl Multi {
    pub(super) const fn is_open(&self) -> bool {
        self.open
    }

    pub(super) const fn open(&mut self) {
        self.open = true;
    }

    /// Makes EXEC fail because of a malformed request. Has no effect outside a transaction.
    pub(super) const fn mark_broken(&mut self) {
        self.broken |= self.open;
    }

    /// Whether requests are being queued for an EXEC that will not be refused.
    pub(super) const fn is_queuing(&self) -> bool {
        self.open && !self.broken
    }

    /// Returns the size of the queued requests in bytes, as it counts toward the limit of a transaction.
    pub(super) const fn size(&self) -> usize {
        let requests = &self.transaction.requests;
        requests.size() + requests.arguments() * ARGUMENT_COST
    }

    /// Queues a request, if it is allowed and counts for at most `room` bytes.
    pub(super) fn queue(
        &mut self,
        args: Args<'_>,
        allowed: Result<(), NotQueued>,
        room: usize,
    ) -> Result<(), NotQueued> {
        let requests = &mut self.transaction.requests;
        let fits = args.iter().map(|word| word.len() + ARGUMENT_COST).sum::<usize>() <= room;
        let outcome = match allowed {
            Ok(()) if fits => {
                requests.push(args);
                Ok(())
            }
            Ok(()) => Err(NotQueued::Full),
            refused => refused,
        };
        self.broken |= outcome.is_err();
        outcome
    }

    /// Records that the next request is left to the connection (see [`is_about_node`]).
    pub(super) const fn leave_some(&mut self) {
        self.transaction.leaves_some = true;
    }

    pub(super) const fn leaves_some(&self) -> bool {
        self.transaction.leaves_some
    }

    /// Ends the transaction for EXEC, and returns it unless it is broken.
    pub(super) fn take(&mut self) -> Option<Transaction> {
        let Self { broken, transaction, .. } = std::mem::take(self);
        (!broken).then_some(transaction)
    }

    /// Drops the transaction, for DISCARD, RESET, and an EXEC with arguments.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) const fn unwatch(&mut self) {
        self.broken = false;
    }

    /// Returns the requests that EXEC will execute, or `None` if it will be refused.
    pub(super) fn requests(&self) -> Option<&Stored> {
        self.is_queuing().then_some(&self.transaction.requests)
    }

    /// Returns the number of queued requests, or `None` outside a transaction.
    pub(super) fn queued(&self) -> Option<usize> {
        self.open.then(|| self.transaction.requests.len())
    }

    pub(super) const fn on_refused(&mut self) {
        self.broken = true;
    }

    /// Returns the memory that the queued requests hold, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.transaction.requests.memory()
    }
}

/// Whether this error is reported when the request is queued. Other errors are reported when it is executed. `count` is
/// the number of words in the request.
pub(super) fn is_early(error: &CommandError<'_>, count: usize) -> bool {
    match error {
        // Some commands detect a wrong number of arguments only when they are executed.
        CommandError::Arity { .. } => error.spec().is_none_or(|spec| !spec.takes(count)),
        CommandError::UnknownCommand { .. } | CommandError::UnknownSubcommand { .. } => true,
        _ => false,
    }
}

/// Whether a command is executed at once even between MULTI and EXEC.
pub(super) const fn is_immediate(command: &Command<'_>) -> bool {
    matches!(
        command,
        Command::Discard
            | Command::Exec
            | Command::Multi
            | Command::Quit
            | Command::Reset
            | Command::Watch { .. }
    )
}

/// Whether a command can be part of a transaction in the strong databases although the leader can't execute it. This
/// excludes commands that would change how the other requests run or are answered, because those have already run by
/// then.
pub(super) const fn is_about_node(command: &Command<'_>) -> bool {
    match command {
        Command::Ask(ask) => !matches!(
            ask,
            Ask::ClientTracking(_)
                | Ask::Failover(_)
                | Ask::MembersChange(_)
                | Ask::MemoryUsage(_)
                | Ask::Monitor
                | Ask::Shutdown
                | Ask::Sleep(_)
                | Ask::StrongDatabases(_)
        ),
        Command::Client(ask) => !matches!(
            ask,
            ClientAsk::Caching(_) | ClientAsk::ReplyOff | ClientAsk::ReplyOn | ClientAsk::ReplySkip
        ),
        Command::Command { .. }
        | Command::Fact(_)
        | Command::Info { .. }
        | Command::LastSave
        | Command::Save { background: true }
        | Command::Script(_)
        | Command::Subscribe(_)
        | Command::Wait { .. } => true,
        _ => false,
    }
}

/// Checks that a command can be part of a transaction: it must name its keys, or need no data.
pub(super) fn may_queue(command: &Command<'_>, selected: Db) -> Result<(), NotQueued> {
    match command {
        Command::Del { .. }
        | Command::Echo { .. }
        | Command::Eval(_)
        | Command::Exists { .. }
        | Command::Lcs { .. }
        | Command::MGet { .. }
        | Command::MSet { .. }
        | Command::NeedsStrong { .. }
        | Command::Op { .. }
        | Command::Ping { .. }
        | Command::Time
        | Command::Unwatch => Ok(()),
        Command::Select { db } if *db == selected => Ok(()),
        Command::Select { .. } => Err(NotQueued::OtherDb),
        Command::Ask(Ask::Shutdown) | Command::Save { background: false } => {
            Err(NotQueued::Forbidden)
        }
        _ => Err(NotQueued::NotOffered),
    }
}

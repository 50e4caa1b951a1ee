//! Transactions: the requests that a connection has queued since MULTI.
//!
//! The host carries them out. EXEC is refused if one of
//! the requests was malformed, is not allowed in a transaction, or found no room. It is also
//! refused if a WATCH failed, because the requests would be carried out unwatched.

use base::{
    proto::{Args, Stored},
    record::Db,
};
use data::command::{Ask, ClientAsk, Command, CommandError};

/// What an argument counts for in the size of a transaction, besides its bytes: the least framing that it has in RESP.
const ARGUMENT_COST: usize = 6;

/// What EXEC is to carry out.
#[derive(Clone, Debug, Default, Hash)]
pub struct Transaction {
    /// Each is a command, though its options may be invalid.
    pub requests: Stored,
    /// The leader will leave some of them to the connection.
    pub(super) leaves_some: bool,
}

/// The transaction of a connection.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Multi {
    /// Between MULTI and EXEC.
    open: bool,
    /// EXEC will be refused.
    broken: bool,
    transaction: Transaction,
}

/// Why a request is not queued. EXEC is refused then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotQueued {
    /// Redis does not allow it in a transaction.
    Forbidden,
    /// The transaction would have too many bytes.
    Full,
    /// The leader may be of a release that would refuse it.
    NeedsUpgrade,
    /// It is not supported in a transaction.
    NotOffered,
    /// It selects another database, but a transaction is in one.
    OtherDb,
    /// It selects a database that is not strong.
    OtherLevel,
}

impl Multi {
    pub(super) const fn is_open(&self) -> bool {
        self.open
    }

    pub(super) const fn open(&mut self) {
        self.open = true;
    }

    /// A malformed request came between MULTI and EXEC.
    pub(super) const fn mark_broken(&mut self) {
        self.broken |= self.open;
    }

    /// Whether requests are being queued for an EXEC that will not be refused.
    pub(super) const fn is_queuing(&self) -> bool {
        self.open && !self.broken
    }

    /// What the queued requests count for in the size of the transaction.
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

    /// The next request is one of [`is_about_node`].
    pub(super) const fn leave_some(&mut self) {
        self.transaction.leaves_some = true;
    }

    pub(super) const fn leaves_some(&self) -> bool {
        self.transaction.leaves_some
    }

    /// EXEC: returns the transaction unless it is broken. Afterwards there is none.
    pub(super) fn take(&mut self) -> Option<Transaction> {
        let Self { broken, transaction, .. } = std::mem::take(self);
        (!broken).then_some(transaction)
    }

    /// DISCARD, RESET, and an EXEC with arguments.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) const fn unwatch(&mut self) {
        self.broken = false;
    }

    /// What EXEC will carry out, if it is not refused.
    pub(super) fn requests(&self) -> Option<&Stored> {
        self.is_queuing().then_some(&self.transaction.requests)
    }

    /// The number of queued requests. None outside of a transaction.
    pub(super) fn queued(&self) -> Option<usize> {
        self.open.then(|| self.transaction.requests.len())
    }

    pub(super) const fn on_refused(&mut self) {
        self.broken = true;
    }

    /// Memory held, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.transaction.requests.memory()
    }
}

/// Whether a malformed request is found when it is queued. Others are found when they are carried
/// out.
pub(super) fn is_early(error: &CommandError<'_>, count: usize) -> bool {
    match error {
        // Some commands find a wrong number of arguments only when they are carried out.
        CommandError::Arity { .. } => error.spec().is_none_or(|spec| !spec.takes(count)),
        CommandError::UnknownCommand { .. } | CommandError::UnknownSubcommand { .. } => true,
        _ => false,
    }
}

/// Whether a command is carried out at once even between MULTI and EXEC.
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

/// Whether a command can be part of a transaction in the strong databases, although the leader can't carry it out. Not
/// those that would change how the other requests run or are answered, for these have run before.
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

/// Whether a command can be part of a transaction: it names its keys, or needs no data.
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

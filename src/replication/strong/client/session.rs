//! The requests of one client, from their arrival to their replies.
//!
//! Requests that can run together form a batch. Only the first batch ever has an *attempt* in progress: it is running
//! at the leader, has been forwarded to it, or waits for a read index. So a client's requests take effect in order
//! (L8), and none starts in a later term while one is unresolved in an earlier term (L7). Requests are kept until they
//! are answered, because they may need another attempt.

use std::collections::VecDeque;

use super::{
    spread::Replication,
    submission::{After, Submission, Ticket},
};
use crate::{format::parts::SnapshotWriter, message::BlockProgress};
use base::{
    buffer::OutBuf,
    probe::{Mutant, planted},
    proto::{Style, reply::ReplyWriter},
    record::Version,
    time::{Instant, Millis},
};
use data::{
    command::{Subscribe, may_block, search::deletes_documents, spec::Scope},
    store::strong::Tables,
    tx::{Excerpt, Extent, Listing, Replies, Requests, awaits_index},
};
use raft::{Position, Question, Round, Term};

/// No more requests are added to a batch once it has this many bytes of requests, or of scripts.
const BATCH_SIZE_MAX: usize = 1024 * 1024;
/// Maximum memory of the batch that an idle session keeps for reuse: enough for a short pipeline, and little enough for
/// 10,000 connections.
const KEPT_SIZE_MAX: usize = 32 * 1024;
/// Maximum memory of the batch that a session with further requests keeps for reuse: enough for a full batch of small
/// requests.
const REUSED_SIZE_MAX: usize = 8 * BATCH_SIZE_MAX;
/// Longer timeouts of blocking commands are clamped to this: a hundred years.
const TIMEOUT_MAX: Millis = Millis(100 * 365 * 24 * 3_600_000);

/// Where the requests of a batch can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Class {
    /// On this node's committed data, without confirming the leader.
    Copy,
    /// RECORDS and SNAPSHOT: on this node's tables, once they contain all writes that were acknowledged before.
    Export,
    /// A script without declared keys. If it touches no key, it needs no other member.
    Keyless,
    /// KEYS, which otherwise runs like `Scan`.
    Keys,
    /// KEYS after READONLY, which otherwise runs like `Copy`.
    KeysOfCopy,
    /// PUBSUB on the cluster port, which counts only the clients of this node.
    Own,
    /// At any member, after the leader is confirmed.
    Read,
    /// Like `Read`, but never batched with writes, because a cursor is valid on only one node.
    Scan,
    /// Like `Read`, but never batched with writes, because it may wait for this node's search index, or open a cursor.
    Search,
    /// At the leader, unless [`Batch::is_likely_read`] turns out to be right.
    Write,
}

#[derive(Clone, Debug, Hash)]
pub struct Batch {
    pub requests: Requests,
    /// Number of requests at the front of the batch that already have a reply.
    pub first: usize,
    pub places: VecDeque<Place>,
    pub after: After,
    pub(crate) class: Class,
    /// Whether the batch is a single blocking command.
    pub(crate) blocks: bool,
    /// Number of requests that may write, but probably don't. It is reset when one of them needs the leader.
    pub(crate) likely_reads: u32,
    pub(super) postponed: Option<Postponed>,
}

/// A read that waits for the memory of its reply.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Postponed {
    pub(super) since: Instant,
    /// The limit that it has exceeded.
    pub(super) work_max: usize,
}

/// The state of a blocking command. The client's node keeps it, so that any leader can continue with it.
#[derive(Clone, Debug, Hash)]
pub(crate) struct BlockState {
    /// A point in time at which the command had been blocked for `waited`.
    at: Instant,
    waited: Millis,
    /// Whether the command must stop blocking.
    pub(crate) is_expired: bool,
    /// The state that the command saved when it first blocked.
    pub(crate) saved: Option<Vec<u8>>,
}

/// Why a client is unblocked before its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unblock {
    /// CLIENT UNBLOCK with ERROR.
    Error,
    /// The client has closed its side of the connection, or the node is closing it. Later requests don't block either.
    Left,
    /// CLIENT UNBLOCK.
    Timeout,
    /// Like `Left`, but the connection ends in place of the reply to a timeout, so that the client sends the command
    /// again. No other reply may follow that one.
    Withdrawn,
}

impl BlockState {
    const fn new(now: Instant) -> Self {
        Self { at: now, waited: Millis(0), is_expired: false, saved: None }
    }

    pub(crate) fn from_wire(
        now: Instant,
        BlockProgress { ms, is_expired, saved }: BlockProgress<'_>,
    ) -> Self {
        Self { at: now, waited: Millis(ms), is_expired, saved: saved.map(<[u8]>::to_vec) }
    }

    pub(super) fn to_wire(&self, now: Instant) -> BlockProgress<'_> {
        let ms = if planted(Mutant::WaitsAnew) { 0 } else { now.since(self.at).0 };
        BlockProgress { ms, is_expired: self.is_expired, saved: self.saved.as_deref() }
    }

    /// Returns the time at which the command will have been blocked for `timeout`.
    pub(crate) fn end(&self, timeout: Millis) -> Instant {
        self.at + Millis(timeout.0.saturating_sub(self.waited.0).min(TIMEOUT_MAX.0))
    }
}

/// A run of consecutive requests that share one position (ticket) among the replies of their connection.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Place {
    pub ticket: Ticket,
    /// The index in the batch of the first request after this run.
    pub end: usize,
    pub since: Instant,
    /// Whether later requests have the same ticket.
    pub goes_on: bool,
}

/// The progress of a session's first batch.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) enum Attempt {
    #[default]
    Waiting,
    /// A follower waits for a read index (L5).
    Asked(Question),
    /// A leader has run the batch without changes, and waits until it may release the replies (L3, L4).
    Confirming(Confirmation),
    /// KEYS is iterating over a snapshot.
    Listing(Box<Listing>),
    /// The batch's changes are in the proposal that starts at this entry, which may never be committed.
    Logged(Position),
    /// The command is blocked on a key at this node, which is the leader.
    Blocked,
    /// The shard router is sending the requests to the shards that serve them.
    Routed,
    /// The batch was forwarded to the leader of `term` (L6).
    Sent { term: Term, number: u64 },
    /// The attempt has finished, and the node has yet to deliver this outcome.
    Over(Outcome),
}

/// What a leader's reply waits for: a majority must confirm `round` in `term`, and the version `saw` must be committed.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Confirmation {
    pub(crate) term: Term,
    pub(crate) round: Round,
    pub(crate) saw: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The session's replies answer a prefix of the requests.
    Answered,
    /// The requests before index `end` get an error. If `is_in_doubt`, their writes may have taken effect; otherwise
    /// they certainly have not.
    Failed { end: usize, is_in_doubt: bool },
}

/// A point in a session's history: the number of attempts that have been delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Moment(u64);

#[derive(Clone, Debug, Default, Hash)]
pub struct Session {
    /// A batch is boxed because it is large, and moves between this queue and `spare` for each request.
    pub(crate) batches: VecDeque<Box<Batch>>,
    pub(crate) attempt: Attempt,
    pub(crate) replies: Replies,
    /// The excerpts of dropped replies, until `Sessions::update` collects them.
    pub(crate) dropped: Vec<Excerpt>,
    /// Whether a snapshot may have replaced the entry that contains the attempt, so that it must not be run again (L7).
    pub(crate) is_hidden: bool,
    /// Whether the leader was seen running the attempt for a long time. If that leader is lost, the attempt is not
    /// retried (L14).
    pub(crate) is_suspect: bool,
    /// Whether a write is in doubt. The next batch then goes through the log, so that this write can't take effect
    /// after it (L7).
    pub(crate) is_fenced: bool,
    /// Whether the next attempt goes to the shard router: this shard has refused the first batch, or the router has
    /// started on it.
    pub(crate) is_routed: bool,
    /// Set if the first batch has stopped at an index that is behind: how many had stopped being behind by then.
    index_endings: Option<u64>,
    /// The weakest replication guarantee among this client's writes at other shards.
    pub spread: Option<Replication>,
    /// Whether the first batch, of [`Class::Export`] or [`Class::Keys`], has received the leader's confirmation.
    pub(crate) is_confirmed: bool,
    /// The snapshot that SNAPSHOT is iterating over.
    pub(crate) export: Option<SnapshotWriter>,
    /// Whether the client must read earlier replies before it gets more.
    pub(crate) is_paused: bool,
    /// The block state, if the first batch is a blocking command that has started.
    pub(crate) block: Option<BlockState>,
    /// Whether that command is blocked at the leader, in which case no request deadline applies.
    pub(crate) is_blocked: bool,
    /// The ending of the block, if it replaces the reply to a timeout.
    pub(super) ending: Option<Unblock>,
    /// Whether the client has closed its side of the connection, so that none of its commands may block.
    has_left: bool,
    /// See [`crate::Sessions::abandon`].
    pub(crate) is_abandoned: bool,
    /// Whether the session is in the list of those that can start an attempt.
    pub(super) is_queued: bool,
    /// Whether the session is in the list of those with an attempt in progress.
    pub(super) is_running: bool,
    /// When the last attempt succeeded, or the client last held up the session. Deadlines count from this time at the
    /// earliest.
    pub progress_at: Instant,
    /// Size of the session's requests in bytes.
    pub(crate) size: usize,
    pub moment: Moment,
    /// When the session last read a follower's tables, and their version at that time.
    pub(crate) last_read: Option<(Moment, Version)>,
    spare: Option<Box<Batch>>,
}

impl Submission<'_> {
    /// Whether the request may block: on a key, or between the slices of FT.DROPINDEX.
    #[inline(always)]
    fn blocks(&self) -> bool {
        may_block(self.called, self.args)
            || (self.called.keys.is_empty() && deletes_documents(self.called, self.args))
    }

    #[inline(always)]
    fn class(&self) -> Class {
        let may_write = self.may_write;
        let class = if may_write { Class::Write } else { Class::Read };
        // Fast path: the most common commands take a key as their first argument.
        if self.called.keys.first().is_some_and(|keys| keys.step > 0) {
            return if self.readonly && !may_write && self.after == After::Nothing {
                Class::Copy
            } else {
                class
            };
        }
        match self.called.scope() {
            _ if matches!(self.called.name, "records" | "snapshot") => Class::Export,
            Scope::Visible if self.called.name == "keys" && self.readonly => Class::KeysOfCopy,
            Scope::Visible if self.called.name == "keys" => Class::Keys,
            Scope::Visible if self.readonly => Class::Copy,
            Scope::Visible => Class::Scan,
            Scope::Indexed if self.called.name == "ft.cursor" => Class::Keyless,
            Scope::Indexed if !may_write => Class::Search,
            // Even a function without keys needs the current libraries.
            _ if self.called.calls_function() => class,
            _ if self.called.runs_script() && self.args.get(2) == Some(b"0") => Class::Keyless,
            _ if self.context.extent == Extent::Shard
                && self.called.name.starts_with("pubsub|") =>
            {
                Class::Own
            }
            Scope::Database | Scope::Everything | Scope::Indexed | Scope::Named => class,
        }
    }
}

impl Batch {
    /// Returns the class that the batch would have with one more request, or None if the request can't join it.
    #[inline(always)]
    fn joined(&self, class: Class, request: &Submission<'_>) -> Option<Class> {
        let is_full = self.requests.size() >= BATCH_SIZE_MAX
            || (!request.scripts.is_empty() && self.requests.scripts_size() >= BATCH_SIZE_MAX);
        if is_full
            || self.blocks
            || request.blocks()
            || (self.after, request.after) != (After::Nothing, After::Nothing)
            || !self.requests.context.is(request.context)
        {
            return None;
        }
        match (self.class, class) {
            (Class::Export, _) => None,
            (Class::Read, Class::Write) | (Class::Write, Class::Read) => Some(Class::Write),
            (own, _) => (own == class).then_some(own),
        }
    }

    /// Whether the batch is a blocking command.
    pub const fn blocks(&self) -> bool {
        self.blocks
    }

    /// Whether the batch is KEYS, RECORDS or SNAPSHOT, which can read the tables without being checked again (U2).
    pub const fn reads_all_keys(&self) -> bool {
        matches!(self.class, Class::Export | Class::Keys | Class::KeysOfCopy)
    }

    /// Whether the batch runs at the leader, because it may write.
    pub const fn needs_leader(&self) -> bool {
        matches!(self.class, Class::Write)
    }

    /// Whether any of the unanswered requests can change a key.
    pub(crate) fn may_write(&self) -> bool {
        (self.first..self.requests.len()).any(|at| self.requests.may_write(at))
    }

    /// Whether the batch may write in several entries, so that a part of it can be committed without the rest.
    pub(crate) fn writes_in_slices(&self) -> bool {
        self.blocks && deletes_documents(self.requests.called(0), self.requests.args(0))
    }

    /// Whether some requests may write, but probably none does.
    fn is_likely_read(&self) -> bool {
        let writes = (0..self.requests.len()).filter(|at| self.requests.may_write(*at));
        self.likely_reads > 0 && self.likely_reads as usize == writes.count()
    }

    /// Whether the batch is a transaction that contains SUBSCRIBE or a related command.
    pub(crate) fn subscribes(&self) -> bool {
        let subscribes = |args| Subscribe::of(args).is_some();
        self.after == After::Finish && self.requests.commands(self.first).any(subscribes)
    }
}

impl Session {
    /// Adds a request to the last batch or to a new one. Returns the number of bytes added.
    #[inline(always)]
    pub(crate) fn push(&mut self, now: Instant, request: &Submission<'_>) -> usize {
        let class = request.class();
        let is_open = self.batches.len() > 1 || matches!(self.attempt, Attempt::Waiting);
        let joined =
            self.batches.back().filter(|_| is_open).and_then(|last| last.joined(class, request));
        if let Some(last) = self.batches.back_mut().and_then(|last| last.places.back_mut()) {
            last.goes_on = last.ticket == request.ticket && (joined.is_none() || last.since != now);
        }
        if joined.is_none() {
            self.begin_batch(request);
        }
        let batch = self.batches.back_mut().expect("just begun");
        if request.context.author.is_some() && batch.requests.context.author.is_none() {
            batch.requests.context.author.clone_from(&request.context.author);
        }
        let before = batch.requests.size();
        match request.transaction {
            None => batch.requests.push_run((request.called, request.args), request.more),
            Some((commands, watched)) => {
                let watched =
                    watched.get(..1).filter(|_| planted(Mutant::WatchesOneKey)).unwrap_or(watched);
                // A transaction this large fills the batch, so no request will follow it.
                if commands.size() >= BATCH_SIZE_MAX {
                    batch.requests.push_last_transaction(request.called, watched, commands);
                } else {
                    batch.requests.push_transaction(request.called, watched, commands);
                }
            }
        }
        request.scripts.iter().for_each(|(hash, text)| batch.requests.add_script(*hash, text));
        batch.class = joined.unwrap_or(class);
        let end = batch.requests.len();
        match batch.places.back_mut() {
            Some(last) if last.ticket == request.ticket && last.since == now => last.end = end,
            _ => batch.places.push_back(Place {
                ticket: request.ticket,
                end,
                since: now,
                goes_on: false,
            }),
        }
        self.size += batch.requests.size() - before;
        batch.requests.size() - before
    }

    fn begin_batch(&mut self, request: &Submission<'_>) {
        let (context, after, blocks) = (request.context.clone(), request.after, request.blocks());
        self.batches.push_back(match self.spare.take() {
            Some(mut spare) => {
                spare.requests.context = context;
                spare.after = after;
                spare.blocks = blocks;
                spare.likely_reads = 0;
                spare
            }
            None => Box::new(Batch {
                requests: Requests::new(context),
                first: 0,
                places: VecDeque::new(),
                after,
                class: Class::Read,
                blocks,
                likely_reads: 0,
                postponed: None,
            }),
        });
    }

    /// Returns since when the oldest request has been waiting for other members, or None if it is not.
    pub(crate) fn waits_since(&self) -> Option<Instant> {
        let oldest = self.batches.front()?.places.front()?.since;
        let waits = match self.attempt {
            Attempt::Waiting => !self.is_paused && !self.is_routed,
            Attempt::Asked(_)
            | Attempt::Confirming(_)
            | Attempt::Logged(_)
            | Attempt::Sent { .. } => true,
            Attempt::Listing(..) | Attempt::Over(_) | Attempt::Blocked | Attempt::Routed => false,
        };
        (waits && !self.is_blocked).then_some(oldest.max(self.progress_at))
    }

    /// Prepares an attempt, and returns the class of its batch. Returns `None` if there is no batch to run.
    #[inline]
    pub(crate) fn begin_attempt(&mut self, now: Instant) -> Option<Class> {
        self.progress_at = self.progress_at.min(now);
        let batch = self.batches.front()?;
        // The router may have sent some of the requests already.
        if self.is_abandoned && batch.class == Class::Write && !self.is_routed {
            self.attempt =
                Attempt::Over(Outcome::Failed { end: batch.requests.len(), is_in_doubt: false });
            return None;
        }
        if batch.blocks {
            self.block.get_or_insert_with(|| BlockState::new(now)).is_expired |= self.has_left;
        }
        Some(batch.class)
    }

    /// Whether the first batch waits for its paused search, or for an index that is behind the keys of this node.
    pub(crate) fn awaits_index(&self, tables: &Tables) -> bool {
        let Some(batch) = self.batches.front() else { return false };
        let Batch { requests, first, .. } = &**batch;
        if let Some(is_running) = requests.search.is_running(*first, tables) {
            return is_running;
        }
        self.index_endings == Some(tables.indexes.endings())
            || (*first..requests.len()).any(|at| awaits_index(requests, at, tables))
    }

    /// Keeps a script that has computed the name of such an index from running again in each turn.
    #[cold]
    pub(crate) fn on_stopped_by_index(&mut self, tables: &Tables) {
        self.index_endings = Some(tables.indexes.endings());
    }

    /// Whether the first batch can be tried on a follower's tables, after a read index (L5).
    #[inline]
    pub(crate) fn may_read_at_follower(&self) -> bool {
        self.batches.front().is_some_and(|batch| {
            matches!(batch.class, Class::Keys | Class::Read | Class::Scan | Class::Search)
                || batch.is_likely_read()
        })
    }

    /// Resets the first batch for a new attempt. Nothing of its last attempt took effect, or ever will.
    pub(crate) fn restart(&mut self) {
        self.replies.take_excerpts(&mut self.dropped);
        self.replies.clear();
        self.attempt = Attempt::Waiting;
        self.is_hidden = false;
        self.is_suspect = false;
    }

    /// Continues with `next` now that the leader's replies are complete. If there are none, this shard does not serve
    /// the first request, and the batch goes to the shard router.
    #[inline]
    pub(crate) fn on_leader_replied(&mut self, next: Attempt) {
        self.is_fenced = false;
        if self.replies.is_empty() {
            self.restart();
            self.is_routed = true;
        } else {
            self.attempt = next;
        }
    }

    /// Stores what the first batch has saved when it blocked. Returns false if that is not a blocking command.
    pub(super) fn save_block_state(&mut self, saved: &[u8]) -> bool {
        let Some(block) = &mut self.block else { return false };
        block.saved = Some(saved.to_vec());
        true
    }

    /// Records that the client must stop blocking. Returns whether it has a blocking command in progress.
    pub(crate) fn end_block(&mut self, ending: Unblock) -> bool {
        self.has_left |= matches!(ending, Unblock::Left | Unblock::Withdrawn);
        let is_last = self.batches.len() == 1 && self.batches.iter().all(|batch| batch.blocks());
        if ending == Unblock::Error || (ending == Unblock::Withdrawn && is_last) {
            self.ending.get_or_insert(ending);
        }
        let Some(block) = &mut self.block else { return false };
        block.is_expired = true;
        true
    }

    /// Whether one of the requests may block on a key, depends on another shard, or is hidden by a snapshot, so that it
    /// may wait until its deadline.
    pub fn may_wait_long(&self) -> bool {
        (matches!(self.attempt, Attempt::Routed) && !planted(Mutant::HoldsInvalidation))
            || self.is_hidden
            || self.batches.iter().any(|batch| batch.blocks())
    }

    /// Whether all of the session's replies since `since`, and all future ones, certainly reflect the locally committed
    /// change with version `change`.
    pub fn shows(&self, since: Moment, change: Version) -> bool {
        let has_no_reply =
            matches!(self.attempt, Attempt::Waiting | Attempt::Asked(_)) && self.replies.is_empty();
        let has_read = self.last_read.is_some_and(|(at, saw)| at == since && change <= saw);
        match self.moment.0.checked_sub(since.0) {
            Some(0) => has_no_reply && !self.batches.is_empty(),
            Some(1) => has_no_reply && has_read,
            _ => false,
        }
    }

    /// Whether the session's requests count toward the limit on requests in progress. Those of a blocked client or slow
    /// reader don't, since they may be stalled for long.
    pub(crate) const fn counts(&self) -> bool {
        !self.is_paused && !self.is_blocked
    }

    /// Replaces the nil reply of a timeout with the error that CLIENT UNBLOCK has asked for, or with nothing.
    #[cold]
    pub(crate) fn replace_timeout(&mut self) {
        let style = self.batches.front().map_or(Style::Resp, |batch| batch.requests.context.style);
        let written = |write: fn(&mut ReplyWriter<'_>)| {
            let mut out = OutBuf::new();
            write(&mut ReplyWriter::new(&mut out, style));
            out
        };
        let reply = self.replies.bytes(0, self.replies.len());
        if [written(|to| to.null()), written(|to| to.null_list())]
            .iter()
            .any(|nil| nil.pending() == reply)
        {
            self.replies.clear();
            let error = written(|to| to.error("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
            let is_error = self.ending == Some(Unblock::Error);
            self.replies.push(if is_error { error.pending() } else { &[] });
        }
    }

    /// Releases the replies now that the leader is confirmed. An export or KEYS has none yet, and can start.
    pub(super) fn on_confirmed(&mut self) {
        if self.replies.is_empty() {
            self.attempt = Attempt::Waiting;
            self.is_confirmed = true;
        } else {
            self.attempt = Attempt::Over(Outcome::Answered);
        }
    }

    /// Records that the requests of the first batch before `end` are answered. Returns the number of bytes freed.
    pub(crate) fn on_delivered(&mut self, end: usize) -> usize {
        self.restart();
        self.moment.0 += 1;
        self.is_confirmed = false;
        self.ending = None;
        self.block = None;
        let batch = self.batches.front_mut().expect("it was under way");
        (batch.first, batch.postponed) = (end, None);
        while batch.places.pop_front_if(|place| place.end <= end).is_some() {}
        let Some(mut done) = self.batches.pop_front_if(|batch| batch.first == batch.requests.len())
        else {
            return 0;
        };
        let size = done.requests.size();
        self.size -= size;
        done.requests.clear();
        done.first = 0;
        let kept_max = if self.batches.is_empty() { KEPT_SIZE_MAX } else { REUSED_SIZE_MAX };
        self.spare = Some(done).filter(|done| done.requests.memory() <= kept_max);
        size
    }
}

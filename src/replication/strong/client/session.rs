//! The requests that one client has sent to the *strong* databases, those that Raft replicates, from the arrival of
//! each request until it is answered.
//!
//! The node parses a request, such as a SET, and adds it to the client's [`Session`]. The request stays there while it
//! is executed and replicated, because it may have to run again under a new leader. It leaves the session when the node
//! has passed its reply to the connection. The *engine* (`Engine`, in `engine/state.rs`) is the part of the node that
//! runs the strong databases. It holds the sessions, and has their requests executed and replicated.
//!
//! - A *batch* is a sequence of the client's requests that can run together. A session is a queue of batches.
//! - An *attempt* is one try to get the replies to a batch: for example, by running it at this node, or by forwarding
//!   it to the leader. Attempts start at the end of a *turn*, which is one iteration of the node's event loop.
//! - A write is *in doubt* if its attempt has failed, but the write may have taken effect or may still do so.
//! - The *router* exists only in a cluster of several shards. It sends requests to the shards that own their keys.
//! - A *search index* serves commands such as FT.SEARCH. Each node updates its own indexes after the keys have changed,
//!   so an index can be behind the keys, and a search then waits for it.
//! - A *version* is the number of a change to the keys. Later changes have higher versions.
//!
//! Only the first batch of a session has an attempt. So a client's requests take effect in order (L8), and no request
//! starts in a new term while the outcome of an earlier request is still open in an old term (L7).
//!
//! Labels such as L7 name rules in `docs/internals`. `planted(..)` is false in production: tests make it true, to check
//! that they find the resulting bug.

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

/// A batch is full once it has this many bytes of requests, or this many bytes of scripts.
const BATCH_SIZE_MAX: usize = 1024 * 1024;
/// An idle session keeps its last batch for reuse only if the batch takes at most this much memory. That is enough for
/// a short pipeline, and is still affordable with 10,000 connections.
const KEPT_SIZE_MAX: usize = 32 * 1024;
/// Replaces [`KEPT_SIZE_MAX`] while a session has more batches queued. It is enough for a full batch of small requests.
const REUSED_SIZE_MAX: usize = 8 * BATCH_SIZE_MAX;
/// The longest timeout of a blocking command: a hundred years. Longer timeouts are cut to this.
const TIMEOUT_MAX: Millis = Millis(100 * 365 * 24 * 3_600_000);

/// The queue of one client's unanswered requests, and the state of the attempt to run the first batch.
///
/// A request passes through it in four steps:
///
/// 1. The node submits the request, which calls `push`.
/// 2. At the end of the turn the engine calls `begin_attempt`, and then runs or forwards the first batch.
/// 3. In that turn or a later one, the attempt becomes `Attempt::Over`. If it must be tried again instead, for example
///    because its leader was replaced, `restart` leads back to step 2.
/// 4. The node passes the replies to the connection, and `on_delivered` removes the answered requests.
///
/// [`crate::Sessions`] owns the sessions of all clients.
///
/// Most of the flags record separate facts, so several can be true at once. The exceptions are `is_queued` and
/// `is_running`, whose comments say what they exclude.
#[derive(Clone, Debug, Default, Hash)]
pub struct Session {
    // The requests, and the attempt that is in progress. `restart` resets all of these fields except `batches` and
    // `dropped`.
    //
    /// The batches with unanswered requests, oldest first. A batch is boxed because it is large, and is moved between
    /// this queue and `spare` for each request.
    pub(crate) batches: VecDeque<Box<Batch>>,
    /// How far the attempt of the first batch has got.
    pub(crate) attempt: Attempt,
    /// The replies that the attempt has produced. The client gets them only when the attempt is over. This is empty
    /// before the batch has run, and also after a run that could not answer even its first request.
    pub(crate) replies: Replies,
    /// The excerpts of replies that were thrown away. An [`Excerpt`] is a part of a reply that shares memory with a
    /// large collection, and must be freed explicitly. `Sessions::update` takes them from here to have them freed.
    pub(crate) dropped: Vec<Excerpt>,
    /// True if this node may never see the log entry of the attempt, because a snapshot may have replaced that entry.
    /// The batch may have taken effect, so its writes must not run again (L7).
    pub(crate) is_hidden: bool,
    /// True if the leader has reported that the attempt keeps it busy for long. If that leader is then lost, the batch
    /// is not retried, because it might stop the next leader too (L14).
    pub(crate) is_suspect: bool,

    // Where and when the next attempt may run.
    //
    /// True if an earlier write of this client is in doubt. That write may still be on its way to the leader, and must
    /// not take effect after the client's next batch (L7). So a follower forwards the next batch even if it only reads,
    /// and the batch reaches the leader behind the write.
    pub(crate) is_fenced: bool,
    /// True if the next attempt must go to the router. Either this shard has refused the first batch, or the router has
    /// already handled a part of it.
    pub(crate) is_routed: bool,
    /// Set when a request has stopped at a search index that is not up to date. The value is `Indexes::endings` at that
    /// time, a counter that rises whenever an index may have caught up. The session waits until the counter changes.
    index_endings: Option<u64>,

    // State that only particular commands need.
    //
    /// For WAIT: how many members certainly have all the writes that other shards have run for this client. It is
    /// `None` until there is such a write. `forwarding.rs` updates it, and WAIT reads it in
    /// `server/clients/waiting/wait.rs`.
    pub spread: Option<Replication>,
    /// True once a majority has confirmed for the first batch that no newer leader exists. Only [`Class::Export`] and
    /// [`Class::Keys`] use this. They need two attempts: one that gets the confirmation, and one that runs the batch.
    pub(crate) is_confirmed: bool,
    /// The snapshot that the client is reading with the command SNAPSHOT, part by part. `export.rs` begins it, and
    /// drops it after the last part.
    pub(crate) export: Option<SnapshotWriter>,

    // Waiting for the client to read, or for a key.
    //
    /// True while the client has too many unread replies. No attempt starts until it has read them.
    pub(crate) is_paused: bool,
    /// Set if the first batch is a blocking command, such as BLPOP, from its first attempt until it is answered.
    pub(crate) block: Option<BlockState>,
    /// True while the blocking command waits for a key at the leader. The deadline for requests does not apply then.
    pub(crate) is_blocked: bool,
    /// Why the blocking command was ended early. This is set only if the command must not get the usual nil reply of a
    /// timeout.
    pub(super) ending: Option<Unblock>,

    // A client that is going away.
    //
    /// True if the connection is closing. None of the client's remaining commands may block then.
    has_left: bool,
    /// True if the client has hung up after a long delay, and may have repeated its writes at another node. Its writes
    /// then fail instead of being started or retried.
    pub(crate) is_abandoned: bool,

    // The bookkeeping of `Sessions`, in `sessions.rs`: its lists, its deadlines and its total of memory.
    //
    /// True while `Sessions` lists this session among those that can start an attempt. A session is put on that list
    /// only in the state `Attempt::Waiting`, and never while `is_paused` or `is_blocked` is true.
    pub(super) is_queued: bool,
    /// True while `Sessions` lists this session among those with an attempt in progress. That excludes `is_queued` and
    /// `is_blocked`, except for a short time: when the attempt ends or blocks, this flag stays set until
    /// `Sessions::for_each_attempt` next goes through the list.
    pub(super) is_running: bool,
    /// Deadlines count from this time at the earliest. It advances when an attempt succeeds, and when the session has
    /// waited for something other than the cluster, such as a client that was slow to read.
    ///
    /// When a paused session resumes, `Sessions::resume` does not know the time, and stores `Instant::FAR`, a time far
    /// in the future. The next attempt or check of the deadlines lowers that to the current time.
    pub progress_at: Instant,
    /// The total size of the batches' requests, in bytes.
    pub(crate) size: usize,

    // For clients that cache keys (CLIENT TRACKING).
    //
    /// The number of attempts whose outcome has been passed to the connection. [`Session::shows`] uses it as a clock.
    pub moment: Moment,
    /// The last read that this node has answered for the client as a follower. [`Session::shows`] uses it.
    pub(crate) last_read: Option<FollowerRead>,

    // Memory that is kept for reuse.
    //
    /// An empty batch that the next request reuses, to save allocations.
    spare: Option<Box<Batch>>,
}

/// Consecutive requests of one client that run together, in the same place and with the same connection state.
///
/// An attempt may answer only some of them, for example because the log entry is full. The batch then stays at the
/// front of its session, and the next attempt continues at `first`.
#[derive(Clone, Debug, Hash)]
pub struct Batch {
    /// The requests, with their connection's state: the selected database, the user and the protocol.
    pub requests: Requests,
    /// The index of the first request that is not answered yet.
    pub first: usize,
    /// Where the replies belong in the connection's output, in the order of the requests.
    pub places: VecDeque<Place>,
    /// What the node must do after the reply. Unless that is [`After::Nothing`], the batch has only one request.
    pub after: After,
    /// Where the batch can run.
    pub(crate) class: Class,
    /// True if the batch is a blocking command. It then has no other request.
    pub(crate) blocks: bool,
    /// The number of the batch's scripts that are allowed to write, but are expected to only read. If the batch has no
    /// other possible writes, a follower first tries it itself instead of forwarding it.
    ///
    /// The node raises the number with `Sessions::expect_last_to_read` after it has submitted such a script. Answering
    /// a script does not lower it, but it is reset to 0 when a request turns out to need the leader.
    pub(crate) likely_reads: u32,
    /// True if the batch must fail without running, because an earlier request of its pipeline has got LOADING.
    pub(super) is_refused: bool,
    /// Set while the batch waits until there is memory for its replies.
    pub(super) postponed: Option<Postponed>,
}

/// The kind of a request or a batch, which decides where it can run.
///
/// Most reads must *confirm the leader*: a majority must show that no newer leader exists, so that the read misses no
/// acknowledged write. A follower does that by asking for a read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Class {
    /// A read after READONLY. It uses this node's copy of the committed data, without confirming the leader.
    Copy,
    /// RECORDS or SNAPSHOT, which export this node's data. They wait until this node has all acknowledged writes.
    Export,
    /// A script without declared keys, or FT.CURSOR, which continues a search. It is tried at this node first, because
    /// it needs no other member unless it touches a key.
    Keyless,
    /// KEYS. It runs like `Scan`, but is spread over several turns if the database is large.
    Keys,
    /// KEYS after READONLY. It runs like `Copy`, but is spread over several turns if the database is large.
    KeysOfCopy,
    /// PUBSUB from a Redis Cluster client. It counts only the subscribers that are connected to this node.
    Own,
    /// An ordinary read. Any member can run it, but must confirm the leader.
    Read,
    /// SCAN, or another read that lists or counts keys. It runs like `Read`, but is never batched with writes. Writes
    /// would take it to the leader, and a cursor is valid on only one node.
    Scan,
    /// A search. It runs like `Read`, but is never batched with writes, because it may wait for this node's search
    /// index, or open a cursor here.
    Search,
    /// A request that may write. It runs at the leader. The exception is a script that seems to only read, which a
    /// follower first tries itself.
    Write,
}

/// The state of the attempt to run a session's first batch.
///
/// A SET goes from `Waiting` through `Logged` to `Over`. At a follower, it is `Sent` before it is `Logged`.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) enum Attempt {
    /// No attempt is in progress.
    #[default]
    Waiting,
    /// This node is a follower, and has asked for a read index. It runs the batch when it has applied that index (L5).
    Asked(Question),
    /// This node is the leader, and the batch changes nothing. It waits for the [`Confirmation`] (L3, L4).
    Confirming(Confirmation),
    /// KEYS is going through a snapshot of the database, one step per turn.
    Listing(Box<Listing>),
    /// The batch has run, and its changes are in the log entry at this position. (A large entry is split, and then this
    /// is its first piece.) The replies wait for the commit of that entry, which may never come.
    Logged(Position),
    /// This node is the leader, and the blocking command waits here for a key.
    Blocked,
    /// The router is sending the requests to the shards that serve them.
    Routed,
    /// This node has forwarded the batch to the leader of `term`. `number` identifies the batch to that leader (L6).
    Sent { term: Term, number: u64 },
    /// The attempt has ended, and the node has yet to pass this outcome to the connection.
    Over(Outcome),
}

/// What a leader waits for before it answers a batch that has changed nothing.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Confirmation {
    /// The term in which this node must still be the leader.
    pub(crate) term: Term,
    /// The round of heartbeats that a majority must answer. That proves that no newer leader had replaced this one.
    pub(crate) round: Round,
    /// The version of the newest change that the batch has seen. That change must be committed, or a failover could
    /// undo what the client has read.
    pub(crate) saw: Version,
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The session has replies to the next requests of the batch, though not necessarily to all of them.
    Answered,
    /// The unanswered requests before index `end` get an error. If `is_in_doubt` is true, their writes may have taken
    /// effect. Otherwise they certainly have not.
    Failed { end: usize, is_in_doubt: bool },
}

/// Consecutive requests of a batch that arrived together, and whose replies go to the same place.
///
/// A connection must send its replies in the order of the requests. So it reserves a place in its output for replies
/// that come later, and identifies that place by a ticket. The requests of a pipeline usually share one ticket.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Place {
    pub ticket: Ticket,
    /// The index in the batch of the first request after these.
    pub end: usize,
    /// When the requests arrived. Their deadline and their latency count from then.
    pub since: Instant,
    /// True if the next `Place` has the same ticket, so that the connection must expect more replies for that ticket.
    pub goes_on: bool,
}

/// The state of a batch of reads that waits because its replies needed more memory than was free.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Postponed {
    /// When the batch was first postponed.
    pub(super) since: Instant,
    /// The memory limit that its last attempt exceeded, in bytes.
    pub(super) work_max: usize,
}

/// The state of a blocking command, such as BLPOP.
///
/// The command blocks at the leader. The client's node keeps this state and sends it with each attempt, so that a new
/// leader can continue where the old one stopped.
#[derive(Clone, Debug, Hash)]
pub(crate) struct BlockState {
    /// When this node started the command, or received it from the client's node.
    at: Instant,
    /// How long the command had already waited at the time `at`. This is 0 at the client's own node.
    waited: Millis,
    /// True if the command must stop blocking. Unless it then finds what it waits for, it replies as after a timeout.
    pub(crate) is_expired: bool,
    /// What the command saved when it first blocked. It gets these bytes back whenever it runs again.
    pub(crate) saved: Option<Vec<u8>>,
}

/// Why a blocking command is ended before its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unblock {
    /// CLIENT UNBLOCK with the option ERROR.
    Error,
    /// The client has closed its side of the connection, or the node is closing it. Later requests don't block either.
    Left,
    /// CLIENT UNBLOCK without the option ERROR.
    Timeout,
    /// Like `Left`, but the command does not get the nil reply of a timeout. The client sees only that the connection
    /// closes, and sends the command again. The reply is left out only if no other request follows, because the client
    /// would mistake the next reply for the reply to the blocking command.
    Withdrawn,
}

/// A point in a session's history, expressed as the number of attempts that had been delivered by then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Moment(u64);

/// A read that this node has answered as a follower.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct FollowerRead {
    /// The session's moment when the read ran.
    pub(crate) moment: Moment,
    /// The version of the newest change that this node had applied by then.
    pub(crate) saw: Version,
}

/// Queueing requests.
impl Session {
    /// Adds a request to the last batch, or to a new batch if it can't join the last one. Returns by how many bytes the
    /// session has grown.
    #[inline(always)]
    pub(crate) fn push(&mut self, now: Instant, request: &Submission<'_>) -> usize {
        // Decide whether the request joins the last batch. A batch takes no more requests while it has an attempt, and
        // only the first batch can have one.
        let class = request.class();
        let last_is_open = self.batches.len() > 1 || matches!(self.attempt, Attempt::Waiting);
        let joined_class = match self.batches.back() {
            Some(last) if last_is_open => last.class_if_joined(class, request),
            _ => None,
        };
        let needs_new_batch = joined_class.is_none();

        // The request may have the ticket of the previous `Place`, but need a new `Place` because its batch or its
        // arrival time differs. The connection must then expect more replies for that ticket.
        if let Some(previous) = self.batches.back_mut().and_then(|last| last.places.back_mut()) {
            previous.goes_on =
                previous.ticket == request.ticket && (needs_new_batch || previous.since != now);
        }
        if needs_new_batch {
            self.begin_batch(request);
        }
        let batch = self.batches.back_mut().expect("just begun");

        // The audit trail records who has flushed a database. So a request that may flush carries the name of its
        // client, in `author`, and other requests don't. The batch has one context for all requests, and adopts the
        // name.
        if request.context.author.is_some() && batch.requests.context.author.is_none() {
            batch.requests.context.author.clone_from(&request.context.author);
        }

        // Store the request. An ordinary request may come with `more`, the pipelined requests that arrived behind it.
        // EXEC comes with the queued `commands` of its transaction, and the keys that are `watched`.
        let size_before = batch.requests.size();
        match request.transaction {
            None => batch.requests.push_run((request.called, request.args), request.more),
            Some((commands, watched)) => {
                // This leaves `watched` as it is, unless a test has planted the bug.
                let watched =
                    watched.get(..1).filter(|_| planted(Mutant::WatchesOneKey)).unwrap_or(watched);
                if commands.size() >= BATCH_SIZE_MAX {
                    // These commands alone fill the batch, so nothing will be appended behind them. The batch can
                    // therefore share their buffer instead of copying it.
                    batch.requests.push_last_transaction(request.called, watched, commands);
                } else {
                    batch.requests.push_transaction(request.called, watched, commands);
                }
            }
        }
        // The texts of the scripts that the request calls travel with the batch.
        for (hash, text) in request.scripts {
            batch.requests.add_script(*hash, text);
        }
        batch.class = joined_class.unwrap_or(class);

        // Remember where the reply belongs. Requests with the same ticket and arrival time share one `Place`.
        let end = batch.requests.len();
        match batch.places.back_mut() {
            Some(last) if last.ticket == request.ticket && last.since == now => last.end = end,
            _ => {
                let place = Place { ticket: request.ticket, end, since: now, goes_on: false };
                batch.places.push_back(place);
            }
        }

        let added = batch.requests.size() - size_before;
        self.size += added;
        added
    }

    /// Appends an empty batch for `request`, reusing the spare batch if there is one. The caller sets its class.
    fn begin_batch(&mut self, request: &Submission<'_>) {
        let context = request.context.clone();
        let after = request.after;
        let blocks = request.blocks();
        self.batches.push_back(match self.spare.take() {
            Some(mut spare) => {
                spare.requests.context = context;
                spare.after = after;
                spare.blocks = blocks;
                spare.likely_reads = 0;
                spare.is_refused = false;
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
                is_refused: false,
                postponed: None,
            }),
        });
    }
}

/// The life of an attempt, in order.
impl Session {
    /// Prepares an attempt for the first batch, and returns the batch's class so that the engine can decide where to
    /// run it. Returns `None` if there is no batch, or if the batch has failed without running.
    #[inline]
    pub(crate) fn begin_attempt(&mut self, now: Instant) -> Option<Class> {
        // A session is paused while its client has too many unread replies. When it resumes, `progress_at` is set far
        // into the future. Lowering that to `now` restarts the session's deadline.
        self.progress_at = self.progress_at.min(now);
        let batch = self.batches.front()?;

        // Fail the writes of a client that has hung up and may have repeated them elsewhere, because they could
        // overwrite newer data. A batch that belongs to the router does not fail here, because some of its requests may
        // have been sent already. The rest of a refused pipeline fails in the same way.
        let is_late_write = self.is_abandoned && batch.class == Class::Write && !self.is_routed;
        if is_late_write || batch.is_refused {
            self.attempt =
                Attempt::Over(Outcome::Failed { end: batch.requests.len(), is_in_doubt: false });
            return None;
        }

        // The timeout of a blocking command counts from its first attempt. If the connection is closing, the command
        // must not block at all.
        if batch.blocks {
            let block = self.block.get_or_insert_with(|| BlockState::new(now));
            block.is_expired |= self.has_left;
        }
        Some(batch.class)
    }

    /// Whether a follower may try the first batch on its own data, instead of forwarding it to the leader (L5).
    #[inline]
    pub(crate) fn may_read_at_follower(&self) -> bool {
        self.batches.front().is_some_and(|batch| {
            matches!(batch.class, Class::Keys | Class::Read | Class::Scan | Class::Search)
                || batch.is_likely_read()
        })
    }

    /// Called when the leader has run the batch, and its replies are in `self.replies`. The attempt continues in the
    /// state `next`.
    #[inline]
    pub(crate) fn on_leader_replied(&mut self, next: Attempt) {
        // This batch has reached the leader behind any earlier write that was in doubt. That write can't run any more,
        // so later batches need not be forwarded for its sake.
        self.is_fenced = false;
        if self.replies.is_empty() {
            // The batch has been to the leader, so an empty `replies` is a refusal here: this shard does not serve the
            // first request, and the router must take the batch.
            self.restart();
            self.is_routed = true;
        } else {
            self.attempt = next;
        }
    }

    /// Called for a batch that changes nothing, when a majority has confirmed that no newer leader exists.
    pub(super) fn on_confirmed(&mut self) {
        if self.replies.is_empty() {
            // Here an empty `replies` means that the batch has not run yet. An export or a long KEYS is confirmed
            // before it runs, and can start now.
            self.attempt = Attempt::Waiting;
            self.is_confirmed = true;
        } else {
            self.attempt = Attempt::Over(Outcome::Answered);
        }
    }

    /// Throws the attempt and its replies away, so that a new attempt can start. If the same requests are to run again,
    /// the caller must know that the old attempt has had no effect, and never will.
    pub(crate) fn restart(&mut self) {
        self.replies.take_excerpts(&mut self.dropped);
        self.replies.clear();
        self.attempt = Attempt::Waiting;
        self.is_hidden = false;
        self.is_suspect = false;
    }

    /// Called when the connection has been given the replies or errors for the first batch's requests before index
    /// `end`. Returns by how many bytes the session has shrunk.
    pub(crate) fn on_delivered(&mut self, end: usize) -> usize {
        // Clear everything that belonged to the finished attempt.
        self.restart();
        self.moment.0 += 1;
        self.is_confirmed = false;
        self.ending = None;
        self.block = None;

        // Move past the answered requests. If the batch has more, it stays for another attempt.
        let batch = self.batches.front_mut().expect("it was under way");
        batch.first = end;
        batch.postponed = None;
        while batch.places.front().is_some_and(|place| place.end <= end) {
            batch.places.pop_front();
        }
        let Some(mut done) = self.batches.pop_front_if(|batch| batch.first == batch.requests.len())
        else {
            return 0;
        };

        // The whole batch is answered. Empty it, and keep it for reuse unless it holds too much memory.
        let size = done.requests.size();
        self.size -= size;
        done.requests.clear();
        done.first = 0;
        let kept_max = if self.batches.is_empty() { KEPT_SIZE_MAX } else { REUSED_SIZE_MAX };
        self.spare = if done.requests.memory() <= kept_max { Some(done) } else { None };
        size
    }
}

/// What the session waits for.
impl Session {
    /// Returns the time from which the deadline of the oldest request counts. Returns `None` if no deadline applies,
    /// because the request is not waiting for the other members.
    pub(crate) fn waits_since(&self) -> Option<Instant> {
        let arrived_at = self.batches.front()?.places.front()?.since;
        let waits_for_members = match self.attempt {
            // A paused session waits for its own client, and the router keeps its own deadlines.
            Attempt::Waiting => !self.is_paused && !self.is_routed,
            Attempt::Asked(_)
            | Attempt::Confirming(_)
            | Attempt::Logged(_)
            | Attempt::Sent { .. } => true,
            Attempt::Listing(..) | Attempt::Over(_) | Attempt::Blocked | Attempt::Routed => false,
        };
        if waits_for_members && !self.is_blocked {
            Some(arrived_at.max(self.progress_at))
        } else {
            None
        }
    }

    /// Whether the session's requests count toward the node's limit on requests in progress. The requests of a blocked
    /// client or of a slow reader don't count, because they may wait for long and would hold up other clients.
    pub(crate) const fn counts(&self) -> bool {
        !self.is_paused && !self.is_blocked
    }

    /// Whether the first batch must wait for a search index of this node before an attempt makes sense.
    pub(crate) fn awaits_index(&self, tables: &Tables) -> bool {
        let Some(batch) = self.batches.front() else { return false };
        let Batch { requests, first, .. } = &**batch;

        // A search that does not finish at once continues in the background, and its request waits for that.
        // `is_running` returns `Some(true)` while the search goes on, `Some(false)` once it has ended, and `None` if
        // this request has no such search.
        if let Some(is_running) = requests.search.is_running(*first, tables) {
            return is_running;
        }

        // Otherwise the batch waits for an index that is behind the keys, in two cases. Its last attempt may have
        // stopped at such an index, and the unchanged counter `endings` shows that no index has caught up since. Or one
        // of its requests names such an index, which the imported function `awaits_index` checks.
        let is_still_stopped = self.index_endings == Some(tables.indexes.endings());
        is_still_stopped || (*first..requests.len()).any(|at| awaits_index(requests, at, tables))
    }

    /// Called when a request has stopped because its search index is not up to date. [`Session::awaits_index`] can't
    /// foresee that if a script computes the name of the index. Without this call, that script would run in every turn.
    #[cold]
    pub(crate) fn on_stopped_by_index(&mut self, tables: &Tables) {
        self.index_endings = Some(tables.indexes.endings());
    }
}

/// Blocking commands.
impl Session {
    /// Keeps the bytes that a command has saved when it blocked, for its next attempt. Returns false if no blocking
    /// command is in progress.
    pub(super) fn save_block_state(&mut self, saved: &[u8]) -> bool {
        let Some(block) = &mut self.block else { return false };
        block.saved = Some(saved.to_vec());
        true
    }

    /// Records that the client must stop blocking. Returns true if a blocking command is in progress. The caller must
    /// then tell the leader, where that command waits.
    pub(crate) fn end_block(&mut self, ending: Unblock) -> bool {
        self.has_left |= matches!(ending, Unblock::Left | Unblock::Withdrawn);

        // A command that is ended early replies with nil, as after a timeout. `Error` and `Withdrawn` replace that
        // reply, so they are stored for `replace_timeout`. `Withdrawn` sends no reply at all. That is safe only if no
        // other request follows, whose reply the client would mistake for the missing one.
        let is_only_request = self.batches.len() == 1 && self.batches[0].blocks();
        let replaces_reply =
            ending == Unblock::Error || (ending == Unblock::Withdrawn && is_only_request);
        if replaces_reply && self.ending.is_none() {
            self.ending = Some(ending);
        }

        let Some(block) = &mut self.block else { return false };
        block.is_expired = true;
        true
    }

    /// Replaces the nil reply of a timeout as `self.ending` demands: with an error for [`Unblock::Error`], and with no
    /// bytes at all for [`Unblock::Withdrawn`]. Called just before the reply is delivered.
    #[cold]
    pub(crate) fn replace_timeout(&mut self) {
        let style = self.batches.front().map_or(Style::Resp, |batch| batch.requests.context.style);
        let encode = |write: fn(&mut ReplyWriter<'_>)| {
            let mut out = OutBuf::new();
            write(&mut ReplyWriter::new(&mut out, style));
            out
        };

        // The command may have been served before the leader heard of the ending. Such a reply must reach the client.
        let reply = self.replies.bytes(0, self.replies.len());
        let nil_replies = [encode(|writer| writer.null()), encode(|writer| writer.null_list())];
        let has_timed_out = nil_replies.iter().any(|nil| nil.pending() == reply);
        if !has_timed_out {
            return;
        }

        self.replies.clear();
        if self.ending == Some(Unblock::Error) {
            let error =
                encode(|writer| writer.error("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
            self.replies.push(error.pending());
        } else {
            self.replies.push(&[]);
        }
    }
}

/// What the node asks before it sends an invalidation to a client that caches keys (CLIENT TRACKING).
///
/// Such a client keeps the values that it has read. When one of those keys changes, the node sends it an
/// *invalidation*, a message that makes it drop the value.
impl Session {
    /// Whether a reply may be delayed for long: by a blocking command, by another shard, or by a snapshot that hides
    /// the attempt's outcome. An invalidation must not wait behind such a reply.
    pub fn may_wait_long(&self) -> bool {
        (matches!(self.attempt, Attempt::Routed) && !planted(Mutant::HoldsInvalidation))
            || self.is_hidden
            || self.batches.iter().any(|batch| batch.blocks())
    }

    /// Whether an invalidation for a changed key is unnecessary, because the client's read of that key certainly shows
    /// the change. `since` is the session's `moment` when that read arrived. `change` is the version of the change,
    /// which this node has committed.
    ///
    /// Returns true only if every reply that the client gets after `since` reflects the change, so that none can have
    /// put the old value into its cache. If the result is false, the node sends the invalidation, which is always safe.
    pub fn shows(&self, since: Moment, change: Version) -> bool {
        // Requests that have not run yet will see the change. `Asked` is a read that still waits for its read index.
        let next_has_not_run =
            matches!(self.attempt, Attempt::Waiting | Attempt::Asked(_)) && self.replies.is_empty();
        let attempts_delivered = self.moment.0.checked_sub(since.0);
        match attempts_delivered {
            // No attempt was delivered since the read arrived, so the read must still be in the queue. If the queue is
            // empty, the read has not passed through this session, which then can't tell what it has seen.
            Some(0) => next_has_not_run && !self.batches.is_empty(),
            // The one delivered attempt must have been a read that ran after this node had applied the change. The
            // queue may be empty here, because that attempt may have answered the client's read.
            Some(1) => {
                let saw_change = |read: FollowerRead| read.moment == since && change <= read.saw;
                next_has_not_run && self.last_read.is_some_and(saw_change)
            }
            // The session does not remember what earlier attempts have seen.
            _ => false,
        }
    }
}

impl Batch {
    /// Returns the class that the batch would have after `request` has joined it, or `None` if the request needs a new
    /// batch. `class` is the class of the request.
    #[inline(always)]
    fn class_if_joined(&self, class: Class, request: &Submission<'_>) -> Option<Class> {
        let is_full = self.requests.size() >= BATCH_SIZE_MAX
            || (!request.scripts.is_empty() && self.requests.scripts_size() >= BATCH_SIZE_MAX);
        if is_full || self.is_refused {
            return None;
        }

        // A blocking command is alone in its batch. So is a request after whose reply the node has something to do
        // (`after`).
        let needs_own_batch = self.blocks
            || request.blocks()
            || self.after != After::Nothing
            || request.after != After::Nothing;
        if needs_own_batch {
            return None;
        }

        // All requests of a batch run with the same database, user and protocol.
        if !self.requests.context.is(request.context) {
            return None;
        }

        // An export runs alone. Ordinary reads go to the leader together with writes. No other classes mix.
        match (self.class, class) {
            (Class::Export, _) => None,
            (Class::Read, Class::Write) | (Class::Write, Class::Read) => Some(Class::Write),
            _ if self.class == class => Some(class),
            _ => None,
        }
    }

    /// Whether the batch is a blocking command.
    pub const fn blocks(&self) -> bool {
        self.blocks
    }

    /// Whether the batch is a blocking command that takes elements, such as BRPOP.
    pub(super) fn is_blocking_pop(&self) -> bool {
        self.blocks && self.requests.called(0).pops
    }

    /// Whether the batch is of a class that can have writes. This is cheaper than looking at its requests.
    #[inline]
    pub const fn can_have_writes(&self) -> bool {
        matches!(self.class, Class::Keyless | Class::Write)
    }

    /// Whether the batch is KEYS, RECORDS or SNAPSHOT. Other requests are checked again when they run, if their user's
    /// rights have changed (U2). These can read the data without such a check, so the node closes the connection if the
    /// rights are revoked meanwhile.
    pub const fn reads_all_keys(&self) -> bool {
        matches!(self.class, Class::Export | Class::Keys | Class::KeysOfCopy)
    }

    /// Whether the batch runs at the leader, because it may write.
    pub const fn needs_leader(&self) -> bool {
        matches!(self.class, Class::Write)
    }

    /// Whether any of the unanswered requests can change a key. They begin at `first`.
    pub(crate) fn may_write(&self) -> bool {
        (self.first..self.requests.len()).any(|at| self.requests.may_write(at))
    }

    /// Whether the batch is an FT.DROPINDEX that also deletes the indexed documents. It deletes them in slices, each in
    /// a log entry of its own. So some deletions can be committed although the command fails. The command blocks
    /// between two slices, and is therefore the batch's only request, with the index 0.
    pub(crate) fn writes_in_slices(&self) -> bool {
        self.blocks && deletes_documents(self.requests.called(0), self.requests.args(0))
    }

    /// Whether the batch has requests that are allowed to write, but all of those are scripts that seem to only read.
    fn is_likely_read(&self) -> bool {
        // Unlike `Batch::may_write`, this counts from the start of the batch, because `likely_reads` includes the
        // scripts that are answered already.
        let possible_writes = (0..self.requests.len()).filter(|at| self.requests.may_write(*at));
        self.likely_reads > 0 && self.likely_reads as usize == possible_writes.count()
    }

    /// Whether the batch is a transaction that contains SUBSCRIBE or a related command.
    pub(crate) fn subscribes(&self) -> bool {
        let subscribes = |args| Subscribe::of(args).is_some();
        // `After::Finish` marks a transaction with commands that the leader leaves to the client's own node, which runs
        // them after the leader's reply. SUBSCRIBE is one of those, so no other batch needs to be searched.
        self.after == After::Finish && self.requests.commands(self.first).any(subscribes)
    }
}

/// A [`Submission`] is a request as the node hands it in. `called` is the command table's row for its command.
impl Submission<'_> {
    /// Whether the request may block. Besides commands such as BLPOP, that includes an FT.DROPINDEX that deletes the
    /// documents: it blocks between two slices of its work.
    #[inline(always)]
    fn blocks(&self) -> bool {
        // The commands that drop an index name no keys. Testing that first spares all commands with keys the comparison
        // of names in `deletes_documents`.
        may_block(self.called, self.args)
            || (self.called.keys.is_empty() && deletes_documents(self.called, self.args))
    }

    /// Decides where the request can run.
    #[inline(always)]
    fn class(&self) -> Class {
        let called = self.called;
        let ordinary = if self.may_write { Class::Write } else { Class::Read };

        // Fast path: the most common commands have their keys at fixed positions. `called.keys` describes the ranges of
        // arguments that are keys. A range's `step` is the distance from one key to the next, and is 0 if an argument
        // gives the number of keys, as in EVAL. Such a command may have no keys, so it needs the cases below.
        if called.keys.first().is_some_and(|keys| keys.step > 0) {
            // READONLY applies only to plain reads. The test of `after` leaves out WATCH, which must note the current
            // state of its keys for a later EXEC, and not that of a copy which may be outdated.
            let reads_copy = self.readonly && !self.may_write && self.after == After::Nothing;
            return if reads_copy { Class::Copy } else { ordinary };
        }

        // The scope says which keys a command touches without naming them.
        match called.scope() {
            _ if matches!(called.name, "records" | "snapshot") => Class::Export,

            // These commands list or count the keys that the user may see.
            Scope::Visible if called.name == "keys" && self.readonly => Class::KeysOfCopy,
            Scope::Visible if called.name == "keys" => Class::Keys,
            Scope::Visible if self.readonly => Class::Copy,
            Scope::Visible => Class::Scan,

            // These commands use a search index.
            Scope::Indexed if called.name == "ft.cursor" => Class::Keyless,
            Scope::Indexed if !self.may_write => Class::Search,

            // FCALL is never `Keyless`: even a function without keys needs the current function libraries.
            _ if called.calls_function() => ordinary,
            // Argument 2 of EVAL is the number of keys.
            _ if called.runs_script() && self.args.get(2) == Some(b"0") => Class::Keyless,
            // `Extent::Shard` marks a Redis Cluster client, which asks each node separately and adds up the replies.
            _ if self.context.extent == Extent::Shard && called.name.starts_with("pubsub|") => {
                Class::Own
            }
            // Every other command is an ordinary read or write, whatever its scope.
            Scope::Database | Scope::Everything | Scope::Indexed | Scope::Named => ordinary,
        }
    }
}

impl BlockState {
    const fn new(now: Instant) -> Self {
        Self { at: now, waited: Millis(0), is_expired: false, saved: None }
    }

    /// Returns the state as the client's node sends it to the leader. It carries the time waited so far instead of the
    /// start time, because the two nodes have different clocks.
    pub(super) fn to_wire(&self, now: Instant) -> BlockProgress<'_> {
        let ms = if planted(Mutant::WaitsAnew) { 0 } else { now.since(self.at).0 };
        BlockProgress { ms, is_expired: self.is_expired, saved: self.saved.as_deref() }
    }

    /// Rebuilds the state at the leader, from a message that has arrived at the time `now`.
    pub(crate) fn from_wire(now: Instant, progress: BlockProgress<'_>) -> Self {
        let BlockProgress { ms, is_expired, saved } = progress;
        Self { at: now, waited: Millis(ms), is_expired, saved: saved.map(<[u8]>::to_vec) }
    }

    /// Returns the time at which the command will have been blocked for `timeout` in total.
    pub(crate) fn end(&self, timeout: Millis) -> Instant {
        let remaining_ms = timeout.0.saturating_sub(self.waited.0).min(TIMEOUT_MAX.0);
        self.at + Millis(remaining_ms)
    }
}

//! The requests of one client, from their arrival to their replies.
//!
//! Requests that can be carried out together form a batch. Only the first batch ever has an *attempt* under way: it is
//! carried out at the leader, forwarded to it, or waits for a read index. So a client's requests take effect in order
//! (L8), and none begins in a later term while one is open in an earlier term (L7). They are kept until they are
//! answered, for they may need another attempt.

use std::collections::VecDeque;

use super::{message::Waited, stored::ImageWriter};
use crate::conn::{After, Submission, Ticket};
use base::{
    buffer::OutBuf,
    probe::{Flaw, Mutant, flawed, planted},
    proto::{Style, reply::ReplyWriter},
    record::Version,
    time::{Instant, Millis},
};
use data::{
    command::{Command, spec::Scope},
    tx::{Excerpt, Extent, Listing, Replies, Requests},
};
use raft::{Position, Question, Round, Term};

/// A batch takes no more requests once it has so many bytes of requests, or of scripts.
const BATCH_SIZE_MAX: usize = 1024 * 1024;
/// An idle session keeps a batch of at most so much memory: enough for a short pipeline, and little enough for 10,000
/// connections.
const KEPT_SIZE_MAX: usize = 32 * 1024;
/// A session with further requests keeps a batch of at most so much memory: enough for a full one of small requests.
const REUSED_SIZE_MAX: usize = 8 * BATCH_SIZE_MAX;
/// A longer timeout of a wait counts as this one, a hundred years.
const TIMEOUT_MAX: Millis = Millis(100 * 365 * 24 * 3_600_000);

/// Where the requests of a batch can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Class {
    /// On what this node has committed.
    Copy,
    /// RECORDS and SNAPSHOT: on this node's tables, once they have all that was acknowledged before.
    Export,
    /// A script without declared keys. If it touches none, it needs no other member.
    Keyless,
    /// KEYS. Otherwise like `Scan`.
    Keys,
    /// PUBSUB on the cluster port, which counts only the clients of this node.
    Own,
    /// At any member, after the leader is confirmed.
    Read,
    /// The same, but never mixed with writes, for a cursor is of one node. Without a majority, like `Copy`.
    Scan,
    /// At the leader.
    Write,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Batch {
    pub(crate) requests: Requests,
    /// So many are answered.
    pub(crate) first: usize,
    pub(crate) places: VecDeque<Place>,
    pub(crate) after: After,
    pub(super) class: Class,
    /// It is one blocking command.
    pub(super) blocks: bool,
}

/// The wait of a blocking command, as its node keeps it for any leader.
#[derive(Clone, Debug, Hash)]
pub(super) struct Patience {
    /// At that time it had waited so long.
    waited: (Instant, Millis),
    /// It must not wait any longer.
    pub(super) is_over: bool,
    /// What the command noted when it began to wait.
    pub(super) memo: Option<Vec<u8>>,
}

/// Why a wait ends before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Ending {
    /// CLIENT UNBLOCK with ERROR.
    Error,
    /// The client has closed its side, or the node stops. Later requests don't wait either.
    Left,
    /// CLIENT UNBLOCK.
    Timeout,
}

impl Patience {
    pub(super) const fn new(now: Instant) -> Self {
        Self { waited: (now, Millis(0)), is_over: false, memo: None }
    }

    pub(super) fn heard(now: Instant, Waited { ms, is_over, memo }: Waited<'_>) -> Self {
        Self { waited: (now, Millis(ms)), is_over, memo: memo.map(<[u8]>::to_vec) }
    }

    pub(super) fn told(&self, now: Instant) -> Waited<'_> {
        let ms = if flawed(Flaw::WaitsAnew) { 0 } else { now.since(self.waited.0).0 };
        Waited { ms, is_over: self.is_over, memo: self.memo.as_deref() }
    }

    /// When it will have waited so long.
    pub(super) fn end(&self, timeout: Millis) -> Instant {
        self.waited.0 + Millis(timeout.0.saturating_sub(self.waited.1.0).min(TIMEOUT_MAX.0))
    }
}

/// Requests in a row that have one place among the replies of their connection.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Place {
    pub(crate) ticket: Ticket,
    /// The number of the request after them.
    pub(crate) end: usize,
    pub(crate) since: Instant,
    /// Later requests have the same ticket.
    pub(crate) goes_on: bool,
}

/// How far the first batch is.
#[derive(Clone, Debug, Default, Hash)]
pub(super) enum Attempt {
    #[default]
    Waiting,
    /// A follower waits for a read index (L5).
    Asked(Question),
    /// A leader has carried it out without a change (L3, L4).
    Confirming(Confirmation),
    /// KEYS goes through an image. At a leader the reply waits afterwards.
    Listing(Box<Listing>, Option<Confirmation>),
    /// Its changes are in the proposal that begins with this entry, which may never be committed.
    Logged(Position),
    /// It waits for a key at this node, which leads.
    Parked,
    /// The router sends its requests to the shards that serve them.
    Routed,
    /// It is forwarded to the leader of this term (L6).
    Sent { term: Term, number: u64 },
    /// The node is to deliver this.
    Over(Outcome),
}

/// What a reply of a leader waits for.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Confirmation {
    pub(super) term: Term,
    pub(super) round: Round,
    pub(super) saw: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Outcome {
    /// The replies answer the first requests.
    Answered,
    /// The requests before this number get an error. Their writes may have taken effect, or certainly have not.
    Failed { end: usize, is_in_doubt: bool },
}

/// A moment of a session: so many of its attempts have been delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Moment(u64);

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Session {
    pub(super) batches: VecDeque<Batch>,
    pub(super) attempt: Attempt,
    pub(super) replies: Replies,
    /// Those of replies that were dropped, until [`super::sessions::Sessions::update`] takes them.
    pub(super) dropped: Vec<Excerpt>,
    /// A snapshot may hide the entry that has the attempt, so it must not be run again (L7).
    pub(super) is_hidden: bool,
    /// The leader was seen to run the attempt for a long time. If that leader is lost, it is not run again (L14).
    pub(super) is_suspect: bool,
    /// A write is in doubt. The next batch goes through the log, so that this write can't overtake it (L7).
    pub(super) is_fenced: bool,
    /// The next attempt is the router's: this shard has refused the first batch, or the router has begun with it.
    pub(super) is_routed: bool,
    /// Of the writes that other shards have carried out.
    pub(super) spread: Option<super::Spread>,
    /// The first batch has waited for a majority in vain, and this node's copy may answer it.
    pub(super) has_waited: bool,
    /// The first batch, of [`Class::Export`], has waited for the leader's confirmation.
    pub(super) is_confirmed: bool,
    /// The image that SNAPSHOT goes through.
    pub(super) export: Option<ImageWriter>,
    /// Its client has yet to read earlier replies.
    pub(super) is_blocked: bool,
    /// If the first batch is a blocking command that has begun.
    pub(super) patience: Option<Patience>,
    /// The leader has that wait, so it has no deadline.
    pub(super) is_parked: bool,
    /// See [`Ending`].
    pub(super) is_unblocked: bool,
    pub(super) has_left: bool,
    /// It is in the list of sessions that can begin an attempt, and in that of those that have one.
    pub(super) is_queued: bool,
    pub(super) is_flying: bool,
    /// When its last attempt succeeded, or its client last held it up. Waiting counts from then at the earliest.
    pub(super) progress_at: Instant,
    /// Bytes of its requests.
    pub(super) size: usize,
    pub(super) moment: Moment,
    /// When it last read the tables of a follower, and their version then.
    pub(super) last_read: Option<(Moment, Version)>,
    spare: Option<Batch>,
}

impl Submission<'_> {
    #[inline(always)]
    fn class(&self) -> Class {
        let may_write = self.may_write;
        let class = if may_write { Class::Write } else { Class::Read };
        // The most common requests name a key first.
        if self.called.keys.first().is_some_and(|keys| keys.step > 0) {
            return if self.readonly && !may_write && self.after == After::Nothing {
                Class::Copy
            } else {
                class
            };
        }
        match self.called.scope() {
            _ if matches!(self.called.name, "records" | "snapshot") => Class::Export,
            Scope::Visible if self.called.name == "keys" => Class::Keys,
            Scope::Visible if self.readonly => Class::Copy,
            Scope::Visible => Class::Scan,
            _ if self.called.runs_script() && self.args.get(2) == Some(b"0") => Class::Keyless,
            _ if self.context.extent == Extent::Shard
                && self.called.name.starts_with("pubsub|") =>
            {
                Class::Own
            }
            Scope::Database | Scope::Everything | Scope::Named => class,
        }
    }
}

impl Batch {
    /// The class that it has with one more request, if it takes that.
    #[inline(always)]
    fn joined(&self, class: Class, request: &Submission<'_>) -> Option<Class> {
        let is_full = self.requests.size() >= BATCH_SIZE_MAX
            || (!request.scripts.is_empty() && self.requests.scripts_size() >= BATCH_SIZE_MAX);
        if is_full
            || self.blocks
            || request.called.blocks
            || (self.after, request.after) != (After::Nothing, After::Nothing)
            || !self.requests.context.is(request.context)
        {
            return None;
        }
        match (self.class, class) {
            (Class::Export | Class::Keys, _) => None,
            (Class::Read, Class::Write) | (Class::Write, Class::Read) => Some(Class::Write),
            (own, _) => (own == class).then_some(own),
        }
    }

    /// Whether it is a blocking command.
    pub(crate) const fn blocks(&self) -> bool {
        self.blocks
    }

    /// Whether one of the requests that are left can change a key.
    pub(super) fn may_write(&self) -> bool {
        (self.first..self.requests.len()).any(|at| self.requests.may_write(at))
    }

    /// Whether it is a transaction with SUBSCRIBE or one of its kin.
    pub(super) fn subscribes(&self) -> bool {
        let subscribes = |args| matches!(Command::parse(args), Ok(Command::Subscribe(_)));
        self.after == After::Finish && self.requests.commands(self.first).any(subscribes)
    }
}

impl Session {
    /// Returns the bytes that it has added.
    #[inline(always)]
    pub(super) fn push(&mut self, now: Instant, request: &Submission<'_>) -> usize {
        let class = request.class();
        let is_open = self.batches.len() > 1
            || matches!(self.attempt, Attempt::Waiting)
            || flawed(Flaw::JoinsAttempt);
        let joined =
            self.batches.back().filter(|_| is_open).and_then(|last| last.joined(class, request));
        if let Some(last) = self.batches.back_mut().and_then(|last| last.places.back_mut()) {
            last.goes_on = last.ticket == request.ticket && (joined.is_none() || last.since != now);
        }
        if joined.is_none() {
            self.begin_batch(request);
        }
        let batch = self.batches.back_mut().expect("just begun");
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
        let (context, after, blocks) =
            (request.context.clone(), request.after, request.called.blocks);
        self.batches.push_back(match self.spare.take() {
            Some(mut spare) => {
                (spare.requests.context, spare.after, spare.blocks) = (context, after, blocks);
                spare
            }
            None => Batch {
                requests: Requests::new(context),
                first: 0,
                places: VecDeque::new(),
                after,
                class: Class::Read,
                blocks,
            },
        });
    }

    /// Since when the oldest request waits for other members.
    pub(super) fn waits_since(&self) -> Option<Instant> {
        let oldest = self.batches.front()?.places.front()?.since;
        let waits = match self.attempt {
            Attempt::Waiting => !self.is_blocked && !self.is_routed,
            Attempt::Asked(_)
            | Attempt::Confirming(_)
            | Attempt::Logged(_)
            | Attempt::Sent { .. } => true,
            Attempt::Listing(..) | Attempt::Over(_) | Attempt::Parked | Attempt::Routed => false,
        };
        (waits && !self.is_parked).then_some(oldest.max(self.progress_at))
    }

    /// The first batch goes back to the start: nothing of its attempt took effect, or ever will.
    pub(super) fn restart(&mut self) {
        self.replies.take_excerpts(&mut self.dropped);
        self.replies.clear();
        (self.attempt, self.is_hidden, self.is_suspect) = (Attempt::Waiting, false, false);
    }

    /// The leader has logged that this shard does not serve the first request, and has carried out none.
    pub(super) fn on_refused(&mut self) {
        self.restart();
        (self.is_routed, self.is_fenced) = (true, false);
    }

    /// Whether all its replies since that moment, and those to come, certainly show a change that is committed here.
    pub(super) fn shows(&self, since: Moment, change: Version) -> bool {
        let has_no_reply =
            matches!(self.attempt, Attempt::Waiting | Attempt::Asked(_)) && self.replies.is_empty();
        let has_read = self.last_read.is_some_and(|(at, saw)| at == since && change <= saw);
        match self.moment.0.checked_sub(since.0) {
            Some(0) => has_no_reply && !self.batches.is_empty(),
            Some(1) => has_no_reply && has_read,
            _ => false,
        }
    }

    /// Whether its requests count among those in progress. It may be long before others go on.
    pub(super) const fn counts(&self) -> bool {
        !self.is_blocked && !self.is_parked
    }

    /// CLIENT UNBLOCK has asked for an error in place of the reply that the time is over.
    #[cold]
    pub(super) fn turn_timeout_into_error(&mut self) {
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
            self.replies.push(
                written(|to| to.error("UNBLOCKED client unblocked via CLIENT UNBLOCK")).pending(),
            );
        }
    }

    pub(super) fn on_confirmed(&mut self) {
        (self.attempt, self.is_confirmed) = (Attempt::Waiting, true);
    }

    /// The requests of the first batch before `end` are answered. Returns the bytes that it has freed.
    pub(super) fn on_delivered(&mut self, end: usize) -> usize {
        self.restart();
        self.moment.0 += 1;
        (self.has_waited, self.is_confirmed, self.is_unblocked, self.patience) =
            (false, false, false, None);
        let batch = self.batches.front_mut().expect("it was under way");
        batch.first = end;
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

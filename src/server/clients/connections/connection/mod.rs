//! One client's connection: the input that is not executed yet, the replies that are not sent yet, and the settings
//! that the client has chosen. It knows nothing of nodes, sockets and clocks, and executes no command.
//!
//! A request passes through a [`Connection`] in four steps:
//!
//! 1. The node passes the bytes from the socket to [`Input::feed`], which parses them and hands each request to a
//!    [`Server`] for execution.
//! 2. The server either writes the reply at once, or *defers* it, as for a SET that Raft has yet to commit ([`Done`]).
//!    A deferred reply gets a *place* in the connection's queue of replies, and a [`Ticket`] that identifies the place.
//! 3. The node supplies a deferred reply later, with [`Connection::reply`] or [`Connection::give`]. A reply that is
//!    already written may still have to wait for the disk, until [`Connection::release`].
//! 4. The node sends [`Connection::output`] to the socket, and reports with [`Connection::consume`] how much was sent.
//!
//! Replies are sent in the order of their requests, and don't depend on how the input was split into reads. The *style*
//! of a reply is its encoding: RESP2, RESP3, or plain text for a person who types lines into netcat.
//!
//! A *push message* is output that no request has asked for: a Pub/Sub message, or an invalidation of CLIENT TRACKING.
//!
//! # Pausing
//!
//! A connection is *paused* when it has too many unsent or deferred replies, or when the server makes it wait. It then
//! starts no request. So the output exceeds its limit by at most one reply, and no more than
//! [`Limits::requests_open_max`] replies are deferred. A paused connection may still buffer input, because some clients
//! send all their requests before they read any reply.
//!
//! Between MULTI and EXEC, unread replies cause no pause. They are shorter than their requests, and most clients send a
//! whole transaction before they read.
//!
//! # Closing
//!
//! After QUIT or a protocol error, a connection is *closing*, and ignores further input. If the client ends its input,
//! all its complete requests are still executed first. A closing connection is *finished* when its last reply was sent,
//! and the node then closes the socket.
//!
//! [`Connection`] has more methods in two other files: `session.rs` has those for the state that commands change, and
//! `refusal.rs` those for requests that are malformed or too large.
//!
//! `planted(..)` is always false in the product; tests use it to switch on a deliberate bug.

use base::{
    buffer::{OutBuf, Shared},
    limits::Limits,
    probe::{Mutant, planted},
    proto::{Dialect, Progress, Stored, Style, reply::ReplyWriter},
    record::Db,
    time::Instant,
};
use data::{acl::Login, tx::Excerpt};
use dropping::Dropping;
use hold::Reader;
use last::Last;
use listening::Pushes;
use multi::Multi;
use replies::Replies;
use strong_session::StrongSession;

pub use done::Done;
pub use finishing::Finishing;
pub use gate::Wait;
pub use input::{Input, Server};
pub use listening::{NO_TRACKING_HERE, Tracking, TrackingMode};
pub use monitoring::note::Note;
pub use multi::Transaction;
pub use reply_mode::ReplyMode;
pub use session::select_number;
pub use strong::{After, Submission, Ticket};

mod done;
mod dropping;
mod finishing;
mod gate;
mod hold;
mod input;
mod last;
mod listening;
mod multi;
mod notes;
mod pipeline;
pub mod push;
mod refusal;
mod replies;
mod reply_mode;
mod session;
mod spliced;
mod strong_session;

/// The role that a node reports to the clients of one of its ports, in the terms of Redis' replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node presents itself as a master.
    Master,
    /// The node presents itself as a replica of the node at `host` and `port`.
    Replica {
        host: String,
        port: u16,
        /// Whether this node can reach a Raft leader.
        is_linked: bool,
    },
}

/// The state of one client's connection.
///
/// The node creates one for each socket that it accepts, and keeps it in [`super::Connections`]. Commands change it
/// while they are executed. The node drops it once [`Connection::is_finished`], or when the socket closes.
#[derive(Clone, Debug, Hash)]
pub struct Connection {
    // The protocol, and what the client has chosen with its commands.
    /// Whether requests are read as RESP or as lines of text, or whether that is still detected for each request.
    pub dialect: Dialect,
    /// The ACL user as which the client is logged in, if any.
    login: Login,
    /// Whether this is a connection to the HTTP port, which serves pages such as the health check, and no commands.
    only_pages: bool,
    /// The consistency level of the database that the client has selected. The numbered databases of the level `strong`
    /// use Raft. The levels `quorum` and `eventual` have one database each, and don't use Raft.
    db: Db,
    /// The state for the level `strong`: the selected database number, and the keys of WATCH.
    pub strong: StrongSession,
    /// Set by READONLY, and cleared by READWRITE. If set, reads are answered from this node's own copy of the data.
    pub readonly: bool,
    /// Set by CLIENT NO-TOUCH.
    pub is_no_touch: bool,
    /// Whether the client has chosen RESP3 with HELLO.
    pub resp3: bool,
    /// The client ID, which is unique within the node.
    id: u64,
    /// Set by CLIENT SETNAME.
    pub name: Box<[u8]>,
    /// The requests that were queued since MULTI.
    pub multi: Multi,
    /// Set while this node has to complete the reply to an EXEC, because the transaction has commands, such as INFO,
    /// that the Raft leader can't execute for it. The second `impl` block of this file explains the steps.
    pub finishing: Option<Box<Finishing>>,
    /// The state of Pub/Sub and CLIENT TRACKING, the two sources of push messages. `None` until it is needed.
    pushes: Option<Box<Pushes>>,
    /// The name and the version of the client's library, in this order, as CLIENT SETINFO sets them.
    pub library: [Box<[u8]>; 2],
    /// Set by CLIENT REPLY.
    reply_mode: ReplyMode,
    /// The most recent command (`None` before the first), and the size of its request.
    last: Last,

    // The input.
    /// Input that is not executed yet: an unfinished request, or what has arrived during a pause.
    pub(super) tail: OutBuf,
    /// How far the parser has got in the request at the start of `tail`, so that it need not start over after each
    /// read.
    progress: Progress,
    /// The number of bytes that `tail` must have before it is worth parsing again, or 0 if that is not known.
    need: usize,
    /// Set while the rest of a request that is too large is being discarded.
    dropping: Option<Dropping>,

    // The output, and pauses.
    /// All replies that were not sent yet, including the deferred ones.
    pub replies: Replies,
    /// While the connection is paused: the conditions for resuming it.
    paused: Option<Pause>,
    /// Whether the connection has paused only to let other clients run. See [`Connection::take_yielded`].
    has_yielded: bool,

    // The end of the connection.
    /// Whether the node has read the client's input up to its end.
    eof: bool,
    /// Whether the operating system has reported that the client has closed its side of the socket. Unlike with `eof`,
    /// some input may still be unread.
    pub has_hung_up: bool,
    /// Whether the client is assumed to have given up, so that its remaining writes must not start. See
    /// [`Connection::on_delayed`].
    is_abandoned: bool,
    /// Whether the connection accepts no more requests. If so, `tail` is empty.
    closing: bool,
}

/// The conditions for ending a pause: the replies must have shrunk to both of these limits. `usize::MAX` sets no limit.
#[derive(Clone, Copy, Debug, Hash)]
struct Pause {
    /// Maximum size of the unsent replies, in bytes.
    size: usize,
    /// Maximum number of places in the queue of replies.
    places: usize,
}

impl Connection {
    /// Creates a connection on database 0, with the client ID 1.
    pub fn new() -> Self {
        Self::numbered(1, Ticket(0))
    }

    /// Creates a connection on database 0 with the client ID `id`. Its tickets count up from `first`.
    ///
    /// The caller chooses `first` so that no two connections use the same ticket. Otherwise a late reply for a closed
    /// connection could reach a new one.
    pub fn numbered(id: u64, first: Ticket) -> Self {
        Self {
            dialect: Dialect::Detect,
            login: Login::Default,
            only_pages: false,
            db: Db::STRONG,
            strong: StrongSession::default(),
            readonly: false,
            is_no_touch: false,
            resp3: false,
            id,
            name: Box::default(),
            multi: Multi::default(),
            finishing: None,
            pushes: None,
            library: Default::default(),
            reply_mode: ReplyMode::On,
            last: Last(None, 0),
            tail: OutBuf::new(),
            progress: Progress::default(),
            need: 0,
            dropping: None,
            replies: Replies::new(first),
            paused: None,
            has_yielded: false,
            eof: false,
            has_hung_up: false,
            is_abandoned: false,
            closing: false,
        }
    }

    /// Supplies the deferred reply for `ticket`. `write` gets a writer for the style of the request. Returns false if
    /// no such reply is awaited.
    ///
    /// The reply goes to the output as soon as all earlier ones are there. If the unsent replies are now too large, the
    /// connection pauses.
    pub fn reply(
        &mut self,
        ticket: Ticket,
        limits: &Limits,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) -> bool {
        let awaited = self.replies.fill(ticket, write);
        if self.replies.size() > limits.output_pause && !self.closing {
            self.maybe_pause(limits);
        }
        awaited
    }

    /// Returns the next reply bytes that may be sent. The slice is empty only if there are none.
    #[inline]
    pub fn output(&self) -> &[u8] {
        self.output_parts()[0]
    }

    /// Like [`Connection::output`], but returns up to three slices for one vectored write. A large value is not copied
    /// into the output buffer, so the slices are the bytes before the value, the value, and the bytes after it.
    #[inline]
    pub fn output_parts(&self) -> [&[u8]; 3] {
        self.replies.output()
    }

    /// Whether any reply can't be sent yet, because it is deferred or waits for the disk.
    pub fn is_held(&self) -> bool {
        self.replies.is_held()
    }

    /// Whether any reply waits for the disk, so that [`Connection::release`] must be called when the disk has
    /// progressed.
    pub(crate) fn awaits_disk(&self) -> bool {
        self.replies.awaits_disk()
    }

    /// Releases the replies that no longer wait for the disk. A [`Wait`] names a batch of the log or a checkpoint, and
    /// `is_over` tells whether that is on the disk. Returns whether any output was released.
    pub fn release(&mut self, is_over: impl Fn(Wait) -> bool) -> bool {
        self.replies.release(is_over)
    }

    /// Removes the first `count` bytes of the output, which the socket has taken.
    pub fn consume(&mut self, count: usize) {
        self.replies.consume(count);
    }

    /// Returns the number of bytes sent so far. The node uses it to tell a slow reader from a client that reads
    /// nothing.
    pub const fn written(&self) -> u64 {
        self.replies.taken()
    }

    /// Makes the connection accept no more requests, and drops the input that is not executed yet. The requests that
    /// have started still get their replies.
    pub fn shut(&mut self) {
        // If replies are held back until the kind of client is known (see `is_undecided`), send them now, because no
        // further request will show it. Likewise, end a half-written reply to an EXEC.
        self.on_pause();
        self.give_up_finishing();
        self.closing = true;
        self.paused = None;
        self.tail = OutBuf::new();
    }

    /// Writes an error reply, and accepts no more requests.
    pub fn reject(&mut self, error: &str) {
        self.replies.say(Style::Resp, |reply| reply.error(error));
        self.shut();
    }

    /// Whether the connection is paused, so that no request starts.
    pub const fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Whether the connection is paused, and the pause may end now. The node then feeds it [`Input::Resume`].
    #[inline]
    pub fn can_resume(&self) -> bool {
        let Some(pause) = self.paused else { return false };
        let has_room = self.replies.size() <= pause.size && self.replies.places() <= pause.places;
        // If a transaction has a SUBSCRIBE or a related command, the reply to its EXEC contains the reply to that
        // command. `is_ready` is false until all such replies have arrived (see `on_confirmed`).
        has_room && self.finishing.as_ref().is_none_or(|finishing| finishing.is_ready())
    }

    /// Returns whether the connection has paused only to let other clients run, and clears that flag.
    ///
    /// Other pauses end when a reply is supplied or sent. No such event follows here, so the caller must queue the
    /// connection for resuming.
    pub(crate) const fn take_yielded(&mut self) -> bool {
        std::mem::replace(&mut self.has_yielded, false)
    }

    /// Whether the connection is closing and has nothing left to send. The node then closes the socket.
    #[inline]
    pub fn is_finished(&self) -> bool {
        self.closing && self.replies.is_empty()
    }

    /// Whether the connection is ready for more requests, so that the node should read from its socket.
    pub const fn wants_read(&self) -> bool {
        !self.is_paused() && !self.closing && !self.eof
    }

    /// Whether the node should read from the socket although no request can start, because the connection is paused or
    /// closing.
    ///
    /// A client that has unread replies may be blocked in sending, and would never start to read unless we take its
    /// input. So we read if there is output for it and its input has not ended, but only while the connection holds at
    /// most `room` bytes of memory.
    pub fn reads_ahead(&self, room: usize) -> bool {
        self.may_stall() && !self.eof && !self.output().is_empty() && self.buffered() <= room
    }

    /// Whether the connection is paused or closing. In these states, a client that does not read its replies could keep
    /// it open forever, so the node watches it with a timeout.
    pub const fn may_stall(&self) -> bool {
        self.is_paused() || self.closing
    }

    /// Whether the node has read the client's input up to its end.
    pub const fn has_ended(&self) -> bool {
        self.eof
    }

    /// Called when this connection's requests have been delayed for long, for example because the process was frozen.
    /// Returns whether the client has abandoned them.
    ///
    /// A client that has closed its socket meanwhile has probably timed out, and repeated its writes at another node.
    /// Executing them now could overwrite newer data.
    pub fn on_delayed(&mut self) -> bool {
        let has_left = self.eof || self.has_hung_up;
        self.is_abandoned = has_left && !planted(Mutant::RunsAbandonedWrites);
        self.is_abandoned
    }

    /// Whether [`Connection::on_delayed`] has found that the client has given up, so that its writes must be refused.
    #[inline]
    pub const fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Returns the memory that the connection holds, in bytes.
    #[inline]
    pub fn buffered(&self) -> usize {
        let finishing = self.finishing.as_ref().map_or(0, |finishing| finishing.memory());
        let transaction = self.multi.memory() + finishing;
        self.tail.capacity() + self.replies.memory() + transaction + self.strong.memory()
    }

    /// Frees the buffer capacity that is only kept for later requests and replies.
    pub fn free_spare(&mut self) {
        self.replies.free_spare();
        // Shrinking the input buffer costs a copy, so it is done only if more than half of the buffer is not needed.
        let needed = self.need.max(self.tail.len());
        if self.tail.capacity() > 2 * needed {
            free_unparsed_room(self);
        }
    }

    /// Returns the number of bytes that were received but not executed yet.
    pub fn unparsed(&self) -> usize {
        self.tail.len()
    }

    /// Returns a lower bound for the size of what the client is in the middle of sending: its unfinished request, plus
    /// its open transaction. Returns 0 if there is neither, or if the connection is not being read.
    ///
    /// The node uses this to reserve memory for a large request before it reads the rest.
    #[inline]
    pub fn incoming(&self) -> usize {
        let is_between_requests = self.tail.is_empty() && !self.multi.is_open();
        if is_between_requests || !self.wants_read() {
            return 0;
        }
        self.need.max(self.tail.len()) + self.multi.size()
    }

    /// Returns how many more bytes the unfinished request is known to need.
    pub const fn missing(&self) -> usize {
        self.need.saturating_sub(self.tail.len())
    }

    /// Returns how many more bytes fit into the input buffer without an allocation.
    pub fn unparsed_room(&self) -> usize {
        self.tail.capacity().saturating_sub(self.tail.len())
    }

    /// Returns the memory that the replies hold, in bytes.
    pub fn reply_memory(&self) -> usize {
        self.replies.memory()
    }

    /// Returns the number of bytes that were not sent yet. This includes the expected size of deferred replies, and the
    /// push messages that wait for the reply to an EXEC.
    pub const fn unwritten(&self) -> usize {
        match &self.finishing {
            Some(finishing) => self.replies.size() + finishing.pushed.len(),
            None => self.replies.size(),
        }
    }

    /// Returns the number of reply bytes that the client could read, or that wait only for the disk.
    pub const fn unread(&self) -> usize {
        self.replies.unread()
    }

    /// Sends a push message, such as a Pub/Sub message. It does not wait for deferred replies.
    pub fn push_message(&mut self, bytes: &[u8]) {
        // A closing connection gets no more messages, with one exception. The reply to UNSUBSCRIBE promises that all
        // earlier messages were delivered. So while the reply to a change of subscriptions is still deferred
        // (`owes_confirmation`), no message may be left out.
        if self.closing && !self.owes_confirmation() {
            return;
        }
        match &mut self.finishing {
            // The reply to an EXEC is being put together, and the message must not land in the middle of it.
            Some(finishing) => finishing.pushed.extend(bytes),
            None => self.replies.push_message(bytes),
        }
    }

    /// Whether any deferred reply has yet to be supplied.
    pub fn has_open(&self) -> bool {
        self.replies.has_open()
    }

    /// Like [`Connection::push_message`], but the message is sent after the replies to all requests so far, even the
    /// deferred ones. CLIENT TRACKING uses this, so that an invalidation follows the replies that it concerns.
    pub(crate) fn push_last(&mut self, bytes: &[u8]) {
        if self.finishing.is_some() {
            // `push_message` keeps the message until the reply to the EXEC is complete, which has the same effect.
            self.push_message(bytes);
        } else if !self.closing {
            // The message is queued like a reply, but CLIENT REPLY must not suppress it.
            self.replies.set_silent(false);
            self.replies.say(Style::Resp, |reply| reply.written(bytes));
        }
    }

    /// Supplies replies to requests that went to Raft. Unlike [`Connection::reply`], this needs no ticket. Consecutive
    /// requests to Raft share one place in the queue of replies, and they are submitted only when no other kind of
    /// reply is outstanding. So their place is the first in the queue, and `replies` go straight to the output.
    /// [`Connection::end_place`] must follow.
    ///
    /// `replies` must consist of whole replies, which are already encoded in the style of their requests.
    #[inline]
    pub fn give(&mut self, replies: &[u8]) {
        self.replies.extend_run(replies);
    }

    /// Like [`Connection::give`], for a reply that is one large value. The value is sent without being copied.
    pub fn give_value(&mut self, value: &Shared) {
        self.replies.extend_run_by(value);
    }

    /// Like [`Connection::give`], for one *long reply*, such as that to an LRANGE of a large list.
    ///
    /// To save memory, the elements of a long reply are not encoded in advance. An [`Excerpt`] refers to them, and they
    /// are encoded one *slice* at a time, as the client reads. Each excerpt comes with the offset in `reply` at which
    /// its elements belong.
    pub fn give_long(&mut self, reply: &[u8], excerpts: &[(usize, Excerpt)]) {
        self.replies.extend_run_around(reply, excerpts);
    }

    /// Whether the latest slice of a long reply has been sent, and the next one must be written.
    #[inline]
    #[must_use]
    pub fn needs_slice(&self) -> bool {
        self.replies.needs_slice()
    }

    /// Writes the next slice of a long reply. Returns the excerpt if that was its last slice.
    pub fn write_slice(&mut self, limits: &Limits) -> Option<Excerpt> {
        self.replies.write_slice(limits.reply_slice())
    }

    /// Drops the connection, and returns the excerpts of its unfinished long replies, so that the node can free them.
    pub fn into_excerpts(self) -> impl Iterator<Item = Excerpt> {
        self.replies.into_excerpts()
    }

    /// Ends a series of calls to [`Connection::give`] and its variants. If `is_complete`, the place at the front has
    /// all its replies, and leaves the queue. Otherwise the rest comes later.
    pub fn end_place(&mut self, is_complete: bool, limits: &Limits) {
        self.replies.end_run(is_complete);
        if self.replies.size() > limits.output_pause && !self.closing {
            // The client is not keeping up, so free the unused capacity of the output, and start no more requests.
            self.replies.trim();
            self.maybe_pause(limits);
        }
    }

    /// Whether the client has so many unread replies that it must read before more of its requests are executed.
    #[must_use]
    #[inline]
    pub const fn is_backed_up(&self, limits: &Limits) -> bool {
        self.replies.unread() > limits.output_pause
    }

    /// Pauses the connection, so that no request starts until the node feeds it [`Input::Resume`]. The pause sets no
    /// condition on the replies. If the connection is already paused, the conditions of that pause stay.
    pub fn defer(&mut self) {
        if !self.closing && self.paused.is_none() {
            self.paused = Some(Pause { size: usize::MAX, places: usize::MAX });
        }
    }

    /// Tells the connection that `size` bytes have arrived, before they are fed to it. They may begin a new pipeline.
    #[inline]
    pub fn on_bytes(&mut self, now: Instant, size: usize) {
        let is_idle = self.tail.is_empty() && self.replies.is_empty();
        self.replies.pipeline.on_bytes(now, size, is_idle);
    }

    /// Whether replies are held back because it is not known yet how to encode them.
    ///
    /// A client that sends lines may be a person, who expects plain text, or `redis-cli --pipe`, which expects RESP.
    /// While this returns true, the node must call [`Connection::on_pause`] if the client stops sending for a moment.
    pub fn is_undecided(&self) -> bool {
        self.replies.is_undecided()
    }

    /// Whether replies are held back (see [`Connection::is_undecided`]), and the client has sent just one line so far.
    /// Shell scripts begin like that, so the node then waits for a shorter silence before it calls `on_pause`.
    pub fn has_one_line(&self) -> bool {
        self.replies.hold.as_ref().is_some_and(|hold| hold.lines == 1)
    }

    /// Called when the client has stopped sending, for a moment or for good. This has nothing to do with a paused
    /// connection.
    ///
    /// `redis-cli --pipe` sends without a break, so this client is taken for a person. Any replies that were held back
    /// (see [`Connection::is_undecided`]) are sent as plain text.
    pub fn on_pause(&mut self) {
        self.replies.decide(Reader::Person);
    }

    /// Writes a reply that is known now and does not wait for the disk. It is sent after all earlier replies.
    pub fn say(&mut self, style: Style, write: impl FnOnce(&mut ReplyWriter<'_>)) {
        self.replies.say(style, write);
    }

    /// Whether the connection accepts no more requests.
    pub const fn is_closing(&self) -> bool {
        self.closing
    }

    /// Pauses the connection until all its requests are answered.
    pub const fn pause_until_answered(&mut self) {
        self.paused = Some(Pause { size: usize::MAX, places: 0 });
    }

    /// Pauses the connection if it has too many unsent or deferred replies.
    #[inline]
    pub fn maybe_pause(&mut self, limits: &Limits) {
        if self.is_paused() {
            return;
        }
        let size_max = limits.output_pause;
        let places_max = limits.requests_open_max;
        // Unread replies don't count between MULTI and EXEC, where most clients don't read.
        let is_backed_up = self.replies.size() > size_max && !self.multi.is_queuing();
        if is_backed_up || self.replies.places() >= places_max {
            // Resume only at half of each limit, so that the connection does not pause again after one request.
            self.paused = Some(Pause { size: size_max / 2, places: places_max / 2 });
        }
    }

    /// Whether the next request may be parsed and executed.
    const fn parses(&self) -> bool {
        !self.is_paused() && !self.closing
    }

    /// Starts to close the connection if its input has ended. A paused connection is left alone, because it may still
    /// have requests to execute. Otherwise the tail has at most an unfinished request, which is dropped.
    fn maybe_end(&mut self) {
        if self.eof && !self.is_paused() {
            self.closing = true;
            self.tail = OutBuf::new();
        }
    }
}

/// Finishing the reply to an EXEC whose transaction contains *server commands*.
///
/// A transaction is executed by the Raft leader, which may be another node. But a server command, such as INFO or
/// SUBSCRIBE, concerns the client's own node or connection, so the leader leaves it out. This node executes it instead,
/// and must insert its reply into the array that answers EXEC. The field `finishing` has the state of that work:
///
/// 1. The node submits the transaction to the leader. The reply to EXEC is deferred, and has a place in the queue.
/// 2. The leader's reply arrives, and is cut into *pieces* at the positions of the server commands. So there is one
///    more piece than there are server commands.
/// 3. The node alternately writes a piece and executes a server command.
/// 4. Push messages, which must not land in the middle of that reply, are sent after it.
///
/// SUBSCRIBE and its relatives are special server commands. A change of subscriptions is recorded in the Raft log, and
/// is *confirmed* when that record is committed. The command's reply, the *confirmation*, is known only then. It is
/// stored as part of step 2, and step 3 waits until all confirmations are there.
impl Connection {
    /// Stores the state of a transaction that has just been submitted to the leader (step 1).
    pub fn begin_finishing(&mut self, finishing: Box<Finishing>) {
        // `is_ready` is false while confirmations are missing, so here it means that the transaction changes
        // subscriptions. A subscriber gets its messages as plain text if it has subscribed in plain text.
        if !finishing.is_ready() {
            self.change_pushes(|pushes| pushes.is_plain = finishing.style == Style::Plain);
        }
        self.finishing = Some(finishing);
    }

    /// Stores the leader's reply to the transaction (step 2). `is_carried_out` says whether the leader has executed it.
    pub fn on_executed(&mut self, reply: &[u8], is_carried_out: bool, limits: &Limits) {
        // Remove the EXEC's place from the queue without giving it any bytes. Step 3 writes the pieces as new replies.
        let is_complete = true;
        self.end_place(is_complete, limits);
        let Some(finishing) = &mut self.finishing else { return };
        let are_subscriptions_in_doubt = finishing.on_reply(reply, is_carried_out);

        // A SELECT in the transaction takes effect only if the transaction was executed.
        if is_carried_out && let Some(db) = finishing.selects {
            self.select_strong(db);
        }

        // There are two reasons to call `shut`. First, a transaction that changes subscriptions may have failed with an
        // error that leaves open whether it took effect. Nobody then knows what the client is subscribed to, so the
        // connection must end. Second, the connection may be closing already. It will then execute no server command,
        // and `shut` completes the reply with errors in their positions.
        if are_subscriptions_in_doubt || self.closing {
            self.shut();
        }
    }

    /// Stores the confirmation of the transaction's next change of subscriptions (step 2). `answer` is the reply to
    /// that command. `counts` are the connection's new numbers of subscriptions by SUBSCRIBE, PSUBSCRIBE and
    /// SSUBSCRIBE, in this order.
    pub fn on_confirmed(&mut self, answer: OutBuf, counts: [usize; 3]) {
        self.change_pushes(|pushes| pushes.subscriptions = counts);
        if let Some(finishing) = &mut self.finishing {
            finishing.on_confirmed(answer);
        }
    }

    /// Writes the leader's reply up to the next server command (step 3). Returns that command, for the caller to
    /// execute, and the style of its reply. Returns `None` if the connection is paused or closing, or if no server
    /// command is left.
    pub fn write_to_next_server_command(&mut self) -> Option<(Stored, Style)> {
        if !self.parses() {
            return None;
        }
        let is_command_next = self.write_piece();
        if !is_command_next {
            return None;
        }
        let finishing = self.finishing.as_mut()?;
        Some((finishing.pop_request()?, finishing.style))
    }

    /// Writes the reply to a SUBSCRIBE or a related command in the transaction (step 3). The command is not executed
    /// again: its reply was stored by [`Connection::on_confirmed`].
    pub fn write_confirmation(&mut self, style: Style) {
        let answer = self.finishing.as_mut().and_then(|finishing| finishing.pop_confirmation());
        // The confirmation is a push message, so CLIENT REPLY does not suppress it.
        self.replies.set_silent(false);
        self.say(style, |reply| reply.one_written(answer.unwrap_or_default().pending()));
    }

    /// If the reply to EXEC is complete, sends the push messages that were held back for it, and returns true (step 4).
    pub fn end_finishing(&mut self) -> bool {
        let Some(finished) = self.finishing.take_if(|finishing| !finishing.has_pieces()) else {
            return false;
        };
        self.push_message(finished.pushed.pending());
        true
    }

    /// Completes the reply to EXEC when the connection is shut. The server commands that have not started get an error,
    /// so that the array still has as many elements as it has announced.
    #[cold]
    fn give_up_finishing(&mut self) {
        let Some(finishing) = &self.finishing else { return };
        // Without pieces there is nothing to complete: the leader's reply has not arrived, or is fully written.
        if !finishing.has_pieces() {
            return;
        }
        let style = finishing.style;
        while self.write_piece() {
            self.replies.say(style, |reply| reply.error("ERR the connection is being closed"));
        }
        self.finishing = None;
    }

    /// Writes the next piece of the leader's reply. Returns whether the reply to a server command must follow it.
    fn write_piece(&mut self) -> bool {
        let Some(finishing) = &mut self.finishing else { return false };
        // CLIENT REPLY may have turned off the reply to this EXEC. `say` then discards the piece. The piece is encoded
        // already, and `one_written` appends it as one reply.
        self.replies.set_silent(finishing.is_silent);
        if let Some(piece) = finishing.pop_piece()
            && !piece.is_empty()
        {
            self.replies.say(finishing.style, |reply| reply.one_written(&piece));
        }
        finishing.has_pieces()
    }
}

impl Default for Connection {
    fn default() -> Self {
        Self::new()
    }
}

/// Shrinks the input buffer of a connection to the bytes that have arrived, by copying them to a new buffer.
pub(super) fn free_unparsed_room(connection: &mut Connection) {
    let old_tail = std::mem::take(&mut connection.tail);
    connection.tail.extend(old_tail.pending());
}

#[cfg(test)]
mod tests;

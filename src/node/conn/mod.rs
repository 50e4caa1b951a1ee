//! One client's connection: requests in, replies out.
//!
//! The connection answers the commands that concern only itself, and passes every other command to its [`Host`]. The
//! host either writes the reply and says what it must wait for, or defers it ([`Done`]). A connection knows nothing of
//! nodes, sockets and clocks. Its owner moves the bytes, reports which waits have ended, supplies deferred replies
//! ([`Connection::reply`]), and closes the connection once [`Connection::is_finished`].
//!
//! Operations that need no other node take a fast path (`direct`).
//!
//! - Replies are in the order of their requests, and don't depend on how the input was split into reads.
//! - A paused connection parses nothing. So the output exceeds its limit by at most one reply, and no more than
//!   [`Limits::requests_open_max`] replies are deferred. It may still read ahead ([`Connection::reads_ahead`]), because
//!   a client may send everything before it reads.
//! - Between MULTI and EXEC unread replies cause no pause. They are shorter than their requests, and most clients send
//!   a whole transaction before they read.
//! - After QUIT or a broken frame, further input is ignored. At the end of input every earlier request is still
//!   answered. In both cases the connection is finished when the last reply is known and all output was sent.

use std::sync::Arc;

pub use direct::Run;
use dropping::{Dropped, Dropping};
use finishing::Finishing;
use gate::Gate;
pub use gate::Wait;
pub use host::{After, Host, Role, Submission};
use listening::Pushes;
pub(crate) use listening::Tracking;
use memchr::memchr;
use multi::Multi;
pub use multi::Transaction;
pub use notes::Note;
use own::ReplyMode;
use parsed::Parsed;
pub(crate) use pushes::NO_TRACKING_HERE;
use replies::Replies;
use view::Last;

use base::{
    buffer::OutBuf,
    limits::Limits,
    proto::{Dialect, Progress, Step, Style, Workspace, next_request, reply::ReplyWriter},
    record::Db,
};
use chosen::Chosen;
use data::store::strong::StrongDb;
use data::{
    acl::{Login, User},
    command::Command,
    store::Key,
};

mod chosen;
mod cluster;
mod cluster_down;
mod direct;
mod dropping;
mod finish;
mod finishing;
mod gate;
mod hold;
mod host;
mod http;
mod listening;
mod login;
mod multi;
mod notes;
mod own;
mod parsed;
mod pipeline;
mod pushes;
mod replies;
mod request;
mod sizes;
mod spliced;
mod strong;
mod view;

/// Once an unfinished request has this many bytes, all input that arrives is appended to it, instead of one element at
/// a time.
const LARGE_REQUEST: usize = 64 * 1024;
/// Maximum number of request bytes that one call parses before the connection yields to others. What these requests
/// write to databases 1 and 2 goes into one batch of the log, whose size is limited.
const PARSED_AT_ONCE_MAX: usize = 8 * 1024 * 1024;

/// A command that the connection can't answer by itself.
#[derive(Debug)]
pub struct Request<'a> {
    pub db: Db,
    /// The selected strong database, if `db` is [`Db::STRONG`].
    pub strong_db: StrongDb,
    pub command: &'a Command<'a>,
    /// The likely key of the request, as hashed by [`Host::prefetch`].
    pub hashed: Option<&'a Key<'a>>,
    /// The writer for a reply that is known at once, in the style of the request.
    pub reply: ReplyWriter<'a>,
    /// Identifies the reply if it is deferred.
    pub ticket: Ticket,
    /// Whether READONLY is set, so that reads may be answered from this node's replica.
    pub readonly: bool,
    /// Whether the request came in on the cluster port.
    pub speaks_cluster: bool,
    /// The user who sent the request, or `None` if that user may do everything.
    pub user: Option<Arc<User>>,
    /// The transaction that EXEC is to execute. `None` for other commands.
    pub transaction: Option<&'a Transaction>,
}

/// Identifies a deferred reply among those of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The outcome of passing a request to the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Done {
    /// The reply is deferred. Its values are expected to have this many bytes, which already count as output, so that a
    /// client that asks for much at once can't use up the memory.
    Later(usize),
    /// Like `Later`, but no later request of the connection starts before the reply is supplied. This is for requests
    /// that are about all keys or the node, or that take several turns.
    Alone(usize),
    /// The reply is written. It may have to wait before it is sent.
    Now(Option<Wait>),
}

/// The state of one client's connection.
#[derive(Clone, Debug, Hash)]
pub struct Connection {
    dialect: Dialect,
    login: Login,
    /// Whether this is a connection to the HTTP port.
    only_pages: bool,
    db: Db,
    strong: Chosen,
    /// Set by READONLY and READWRITE.
    readonly: bool,
    /// Set by HELLO: replies to clients are in RESP3.
    resp3: bool,
    /// The client ID, which is unique within the node.
    id: u64,
    /// Set by CLIENT SETNAME.
    name: Box<[u8]>,
    multi: Multi,
    finishing: Option<Box<Finishing>>,
    pushes: Option<Box<Pushes>>,
    /// The name and the version of the client's library.
    library: [Box<[u8]>; 2],
    /// Set by CLIENT REPLY.
    reply_mode: ReplyMode,
    last: Last,
    /// Input that is not parsed yet: an unfinished request, or what arrived during a pause.
    tail: OutBuf,
    /// The parser's progress in the request at the start of `tail`.
    progress: Progress,
    /// Number of bytes that `tail` must have before it is worth parsing again.
    need: usize,
    /// A request over a limit that is being skipped.
    dropping: Option<Dropping>,
    replies: Replies,
    paused: Option<Pause>,
    /// Whether the connection has paused only to yield to others, and its owner does not know that yet.
    has_yielded: bool,
    /// Whether the client's input has ended.
    eof: bool,
    /// Whether the connection accepts no more requests. If so, `tail` is empty.
    closing: bool,
}

/// The thresholds of a pause. Requests wait until the unsent replies are within both.
#[derive(Clone, Copy, Debug, Hash)]
struct Pause {
    /// Maximum size of the unsent replies, in bytes.
    size: usize,
    /// Maximum number of places in the reply queue: deferred replies, and those queued after them.
    places: usize,
}

impl Connection {
    /// Creates a connection on database 0.
    pub fn new() -> Self {
        Self::numbered(1, Ticket(0))
    }

    /// Creates a connection on database 0 with this client ID, whose tickets start at `first`. No ticket may identify
    /// replies of two connections.
    pub fn numbered(id: u64, first: Ticket) -> Self {
        Self {
            dialect: Dialect::Detect,
            login: Login::Default,
            only_pages: false,
            db: Db::STRONG,
            strong: Chosen::default(),
            readonly: false,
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
            closing: false,
        }
    }

    /// Executes each request in `bytes`, unless paused.
    ///
    /// Only an unfinished request is copied: bytes are added to the tail until its request is
    /// complete, and what follows is parsed in place.
    pub fn handle_bytes(
        &mut self,
        bytes: &[u8],
        limits: &Limits,
        workspace: &mut Workspace,
        host: &mut impl Host,
    ) {
        debug_assert!(!self.eof, "bytes behind the end of input");
        let mut rest = bytes;
        while !rest.is_empty() && !self.tail.is_empty() && self.parses() {
            let (more, after) = rest.split_at(self.lacking(rest));
            self.tail.extend_input(more, self.need);
            rest = after;
            if self.tail.len() >= self.need {
                self.parse_tail(limits, workspace, host);
            }
        }
        if self.parses() && !rest.is_empty() {
            let consumed = self.parse(rest, limits, workspace, host);
            rest = rest.split_at(consumed).1;
        }
        if !self.closing && !rest.is_empty() {
            self.tail.extend_input(rest, self.need);
        }
    }

    /// Continues after a pause, if [`Connection::can_resume`].
    pub fn resume(&mut self, limits: &Limits, workspace: &mut Workspace, host: &mut impl Host) {
        if !self.can_resume() {
            return;
        }
        self.paused = None;
        if self.finishing.is_some() {
            self.finish(limits, host);
        }
        self.parse_tail(limits, workspace, host);
        self.maybe_end();
    }

    /// Handles the end of input, which completes an unfinished line and drops an unfinished RESP frame.
    pub fn handle_eof(&mut self, limits: &Limits, workspace: &mut Workspace, host: &mut impl Host) {
        self.eof = true;
        self.on_pause();
        if self.parses() {
            self.parse_tail(limits, workspace, host);
        }
        self.maybe_end();
    }

    /// Supplies a deferred reply, in the style of its request. Returns false if no reply with this ticket is awaited.
    /// The reply goes to the output if no earlier one is missing, and may pause the connection.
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
    pub fn output(&self) -> &[u8] {
        self.output_parts()[0]
    }

    /// Returns the next reply bytes that may be sent, in up to three parts if a large value is among them. The first
    /// part is `output`.
    #[inline]
    pub fn output_parts(&self) -> [&[u8]; 3] {
        self.replies.output()
    }

    /// Whether any reply waits for something other than the client reading it.
    pub fn is_held(&self) -> bool {
        self.replies.is_held()
    }

    /// Whether [`Connection::release`] has anything to do.
    pub(crate) fn awaits_disk(&self) -> bool {
        self.replies.awaits_disk()
    }

    /// Releases the replies whose wait has ended. Returns whether there were any.
    pub fn release(&mut self, is_over: impl Fn(Wait) -> bool) -> bool {
        self.replies.release(is_over)
    }

    /// Removes `count` bytes of output that were sent.
    pub fn consume(&mut self, count: usize) {
        self.replies.consume(count);
    }

    /// Returns the number of bytes sent so far, which distinguishes a slow reader from one that reads nothing.
    pub const fn written(&self) -> u64 {
        self.replies.taken()
    }

    /// Accepts no more requests. The connection is finished when earlier ones are answered and all
    /// output was sent.
    pub fn shut(&mut self) {
        self.on_pause();
        self.give_up_finishing();
        self.closing = true;
        self.paused = None;
        self.tail = OutBuf::new();
    }

    /// Sends an error, and shuts the connection.
    pub fn reject(&mut self, error: &str) {
        self.replies.say(Style::Resp, |reply| reply.error(error));
        self.shut();
    }

    /// Whether requests wait until the client reads its replies, or until deferred replies are supplied.
    pub const fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Whether enough output was sent, and enough deferred replies were supplied, to end the pause.
    pub fn can_resume(&self) -> bool {
        self.paused.is_some_and(|pause| {
            self.replies.size() <= pause.size
                && self.replies.places() <= pause.places
                && self.finishing.as_ref().is_none_or(|finishing| finishing.is_ready())
        })
    }

    /// Returns whether the connection has paused only to yield to others since the last call. In that case no reply or
    /// write will prompt its owner to resume it.
    pub(crate) const fn take_yielded(&mut self) -> bool {
        std::mem::replace(&mut self.has_yielded, false)
    }

    /// Whether the connection is closing and has nothing left to send. The owner then closes the link.
    pub fn is_finished(&self) -> bool {
        self.closing && self.replies.is_empty()
    }

    /// Whether more input is to be read.
    pub const fn wants_read(&self) -> bool {
        !self.is_paused() && !self.closing && !self.eof
    }

    /// Whether more input is to be read although no request can start. That is the case when the client does not read
    /// its replies, perhaps because it is still sending. Input is buffered as long as the connection holds at most
    /// `room` bytes in total.
    pub fn reads_ahead(&self, room: usize) -> bool {
        self.may_stall() && !self.eof && !self.output().is_empty() && self.buffered() <= room
    }

    /// Whether the connection can continue, or finish, only when the client reads its replies.
    pub const fn may_stall(&self) -> bool {
        self.is_paused() || self.closing
    }

    /// Whether the client has sent its last byte.
    pub const fn has_ended(&self) -> bool {
        self.eof
    }

    /// Returns the memory that the connection holds, in bytes.
    pub fn buffered(&self) -> usize {
        let transaction =
            self.multi.memory() + self.finishing.as_ref().map_or(0, |finishing| finishing.memory());
        self.tail.capacity() + self.replies.memory() + transaction + self.strong.memory()
    }

    /// Returns the style to reply in: RESP becomes RESP3 after HELLO 3.
    const fn spoken(&self, style: Style) -> Style {
        match style {
            Style::Resp if self.resp3 => Style::Resp3,
            Style::Plain | Style::Resp | Style::Resp3 => style,
        }
    }

    const fn parses(&self) -> bool {
        !self.is_paused() && !self.closing
    }

    /// Returns how many bytes of `rest` the request in the tail needs at least, between 1 and `rest.len()`.
    fn lacking(&self, rest: &[u8]) -> usize {
        let is_frame = self.tail.pending().first() == Some(&b'*');
        let lacking = if self.tail.len() >= LARGE_REQUEST {
            rest.len()
        } else if is_frame && self.dialect != Dialect::Text {
            self.need.saturating_sub(self.tail.len())
        } else {
            memchr(b'\n', rest).map_or(rest.len(), |at| at + 1)
        };
        lacking.clamp(1, rest.len())
    }

    fn parse_tail(&mut self, limits: &Limits, workspace: &mut Workspace, host: &mut impl Host) {
        let mut tail = std::mem::take(&mut self.tail);
        let consumed = self.parse(tail.pending(), limits, workspace, host);
        if consumed > 0 {
            tail.consume(consumed);
            tail.shrink_input();
            workspace.clear();
        }
        self.tail = tail;
        // Only at the end of input is it known that an overlong line has no line ending.
        if self.eof
            && self.parses()
            && let Some(Dropping::Line(_)) = self.dropping.take()
        {
            self.refuse_line(limits, false);
        }
    }

    /// Answers the requests in `bytes`. Returns the number of bytes consumed.
    fn parse(
        &mut self,
        bytes: &[u8],
        limits: &Limits,
        workspace: &mut Workspace,
        host: &mut impl Host,
    ) -> usize {
        let mut rest = bytes;
        self.need = 0;
        self.replies.size_max = limits.reply_size_max;
        while !rest.is_empty() && self.parses() {
            if bytes.len() - rest.len() >= PARSED_AT_ONCE_MAX {
                self.defer();
                self.has_yielded = true;
                break;
            }
            let mut consumed = self.take_pipeline(rest, limits, workspace, host);
            if consumed == 0 && self.parses() {
                let limits = self.limits(limits);
                let Some(size) = self.take_any(rest, limits, workspace, host) else { break };
                consumed = size;
                self.maybe_pause(limits);
            }
            rest = rest.split_at(consumed).1;
        }
        if self.closing { bytes.len() } else { bytes.len() - rest.len() }
    }

    /// Handles whatever is at the start of `bytes`. Returns the number of bytes consumed, or `None` if the request is
    /// incomplete or must wait.
    fn take_any(
        &mut self,
        bytes: &[u8],
        limits: &Limits,
        workspace: &mut Workspace,
        host: &mut impl Host,
    ) -> Option<usize> {
        if let Some(dropping) = self.dropping {
            let consumed = match dropping {
                Dropping::Array(skip) => self.skip_array(bytes, skip),
                Dropping::Line(before) => self.drop_line(bytes, before, limits),
            };
            if consumed == 0 {
                self.need = bytes.len() + 1;
                return None;
            }
            return Some(consumed);
        }
        if self.is_http(bytes, limits) {
            return self.take_http(bytes, host);
        }
        let (dialect, eof) = (self.dialect, self.eof);
        let lower = self.lower_limits(limits);
        let parser_limits = lower.as_ref().unwrap_or(limits);
        let step = next_request(bytes, dialect, eof, parser_limits, workspace, &mut self.progress);
        if dialect == Dialect::Detect {
            self.detect_reader(&step, bytes.first() == Some(&b'*'), limits);
        }
        Some(match step {
            Step::Broken { error, style } => {
                self.refuse_size(error, self.spoken(style), limits);
                self.shut();
                bytes.len()
            }
            Step::Complete { args, consumed, style } => {
                let (called, command) = Command::called(args);
                let (command, style) = (&command, self.spoken(style));
                if !self.request(
                    &Parsed { called, args, command, hashed: None, style },
                    limits,
                    host,
                ) {
                    return None;
                }
                self.last.1 = consumed;
                consumed
            }
            Step::Incomplete { need } => {
                self.need = need;
                return None;
            }
            Step::Overlong => {
                self.dropping = Some(Dropping::Line(Dropped::default()));
                0
            }
            Step::Reject { error, consumed, style } => {
                self.refuse(error, self.spoken(style));
                consumed
            }
            Step::Skip { consumed } => consumed,
            Step::TooLarge { error, consumed, skip, style } => {
                self.refuse_size(error, self.spoken(style), limits);
                self.dropping = Some(Dropping::Array(skip));
                consumed
            }
        })
    }

    const fn pause_until_answered(&mut self) {
        self.paused = Some(Pause { size: usize::MAX, places: 0 });
    }

    #[inline]
    fn maybe_pause(&mut self, limits: &Limits) {
        if self.is_paused() {
            return;
        }
        let (size, places) = (limits.output_pause, limits.requests_open_max);
        let is_backed_up = self.replies.size() > size && !self.multi.is_queuing();
        if is_backed_up || self.replies.places() >= places {
            self.paused = Some(Pause { size: size / 2, places: places / 2 });
        }
    }

    /// Ends the connection once its input has ended and is answered. An unfinished frame is
    /// dropped.
    fn maybe_end(&mut self) {
        if self.eof && !self.is_paused() {
            self.closing = true;
            self.tail = OutBuf::new();
        }
    }
}

impl Default for Connection {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests;

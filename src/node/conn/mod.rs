//! One client's connection: requests in, replies out.
//!
//! It answers what concerns only itself, and hands every other command to its [`Host`]. That
//! answers, and says what the reply must wait for, or defers it ([`Done`]). A connection knows no
//! nodes, sockets and clocks: its owner moves the bytes, reports which waits are over, gives
//! deferred replies ([`Connection::reply`]), and closes what [`Connection::is_finished`].
//!
//! Operations that need nobody else take a shorter way (`direct`).
//!
//! - Replies are in the order of their requests, and the same however the input was cut.
//! - While paused it parses nothing. So replies exceed their limit by one at most, and no more than
//!   [`Limits::requests_open_max`] are deferred. It may still read ahead
//!   ([`Connection::reads_ahead`]), because a client may send everything before it reads.
//! - Between MULTI and EXEC unread replies cause no pause. They are shorter than their requests,
//!   and most clients send a whole transaction before they read.
//! - After QUIT or a broken frame, further input is ignored. At the end of input every request
//!   before it is still answered. In both cases the connection is finished when the last reply is
//!   known and all output was sent.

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

/// An unfinished request of so many bytes takes all input that arrives, instead of one element at a time.
const LARGE_REQUEST: usize = 64 * 1024;
/// Bytes of requests that begin in one call, before the connection lets others go first. What they write to databases
/// 1 and 2 goes into one batch of the log, which has a limit.
const PARSED_AT_ONCE_MAX: usize = 8 * 1024 * 1024;

/// A command that the connection can't answer by itself.
#[derive(Debug)]
pub struct Request<'a> {
    pub db: Db,
    /// Which one, if that is [`Db::STRONG`].
    pub strong_db: StrongDb,
    pub command: &'a Command<'a>,
    /// What [`Host::prefetch`] made of the likely key.
    pub hashed: Option<&'a Key<'a>>,
    /// Takes the reply if that is known now, in the style of the request.
    pub reply: ReplyWriter<'a>,
    /// Names the reply if it is deferred.
    pub ticket: Ticket,
    /// READONLY: this node's copy may answer reads.
    pub readonly: bool,
    /// It came to the cluster port.
    pub speaks_cluster: bool,
    /// Who asks, unless that user may do everything.
    pub user: Option<Arc<User>>,
    /// What EXEC is to carry out. None with other commands.
    pub transaction: Option<&'a Transaction>,
}

/// Names a deferred reply among those of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Done {
    /// The reply is deferred. Its values are expected to have so many bytes, which count as if they
    /// were there: a client that asks for much at once must not use up the memory.
    Later(usize),
    /// The same, and no later request of the connection begins before the reply is given: this one
    /// is about all keys or the node, or takes several turns.
    Alone(usize),
    /// The reply is written; it may have to wait before it leaves.
    Now(Option<Wait>),
}

/// The state of one client's connection.
#[derive(Clone, Debug, Hash)]
pub struct Connection {
    dialect: Dialect,
    login: Login,
    /// It came to the port for HTTP.
    only_pages: bool,
    db: Db,
    strong: Chosen,
    /// Set by READONLY and READWRITE.
    readonly: bool,
    /// Set by HELLO: replies to clients are in RESP3.
    resp3: bool,
    /// Unique in the node.
    id: u64,
    /// Set by CLIENT SETNAME.
    name: Box<[u8]>,
    multi: Multi,
    finishing: Option<Box<Finishing>>,
    pushes: Option<Box<Pushes>>,
    /// The client's library and its version.
    library: [Box<[u8]>; 2],
    /// Set by CLIENT REPLY.
    reply_mode: ReplyMode,
    last: Last,
    /// Input that is not parsed yet: an unfinished request, or what came during a pause.
    tail: OutBuf,
    /// What is known of the request at the start of the tail.
    progress: Progress,
    /// While the tail is shorter, parsing it says nothing new.
    need: usize,
    /// A request over a limit that is being skipped.
    dropping: Option<Dropping>,
    replies: Replies,
    paused: Option<Pause>,
    /// It has paused only to let others go first, and its owner does not know yet.
    has_yielded: bool,
    /// No input will follow.
    eof: bool,
    /// No request will be answered any more. Then the tail is empty.
    closing: bool,
}

/// Requests wait until no more than this is left.
#[derive(Clone, Copy, Debug, Hash)]
struct Pause {
    /// Bytes of replies.
    size: usize,
    /// Deferred replies, and those behind them.
    places: usize,
}

impl Connection {
    /// A new connection, on database 0.
    pub fn new() -> Self {
        Self::numbered(1, Ticket(0))
    }

    /// The same, with a number, and tickets from `first` on. No ticket must name replies of two
    /// connections.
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

    /// Goes on after a pause, if [`Connection::can_resume`].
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

    /// The input has ended. That ends a line, and drops an unfinished frame.
    pub fn handle_eof(&mut self, limits: &Limits, workspace: &mut Workspace, host: &mut impl Host) {
        self.eof = true;
        self.on_pause();
        if self.parses() {
            self.parse_tail(limits, workspace, host);
        }
        self.maybe_end();
    }

    /// Gives a deferred reply, in the style of its request. Returns false if it is not awaited. It
    /// goes to the output if no earlier reply is missing, and may make further requests wait.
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

    /// The next reply bytes that may be sent; empty only if there are none.
    pub fn output(&self) -> &[u8] {
        self.output_parts()[0]
    }

    /// The same, and what follows if a large value is among them.
    #[inline]
    pub fn output_parts(&self) -> [&[u8]; 3] {
        self.replies.output()
    }

    /// Whether replies wait for something else than the client.
    pub fn is_held(&self) -> bool {
        self.replies.is_held()
    }

    /// Whether [`Connection::release`] has anything to do.
    pub(crate) fn awaits_disk(&self) -> bool {
        self.replies.awaits_disk()
    }

    /// Releases replies whose wait is over. Returns whether there were any.
    pub fn release(&mut self, is_over: impl Fn(Wait) -> bool) -> bool {
        self.replies.release(is_over)
    }

    /// Removes `count` bytes of output that were sent.
    pub fn consume(&mut self, count: usize) {
        self.replies.consume(count);
    }

    /// Bytes sent so far. They tell a slow reader from one that reads nothing.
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

    /// Sends an error, and shuts.
    pub fn reject(&mut self, error: &str) {
        self.replies.say(Style::Resp, |reply| reply.error(error));
        self.shut();
    }

    /// Whether requests wait until the client takes its replies, or deferred ones are given.
    pub const fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Whether enough output was sent, and enough deferred replies were given, to go on.
    pub fn can_resume(&self) -> bool {
        self.paused.is_some_and(|pause| {
            self.replies.size() <= pause.size
                && self.replies.places() <= pause.places
                && self.finishing.as_ref().is_none_or(|finishing| finishing.is_ready())
        })
    }

    /// Whether it has paused only to let others go first since this was last asked. No reply or write will then cause
    /// its owner to resume it.
    pub(crate) const fn take_yielded(&mut self) -> bool {
        std::mem::replace(&mut self.has_yielded, false)
    }

    /// Whether nothing is left to send. Then the owner closes the link.
    pub fn is_finished(&self) -> bool {
        self.closing && self.replies.is_empty()
    }

    /// Whether more input is to be read.
    pub const fn wants_read(&self) -> bool {
        !self.is_paused() && !self.closing && !self.eof
    }

    /// Whether more input is to be read although no request can begin. The client does not read its
    /// replies, perhaps because it is still sending. What it sends is kept while all that is kept
    /// for it is within `room`.
    pub fn reads_ahead(&self, room: usize) -> bool {
        self.may_stall() && !self.eof && !self.output().is_empty() && self.buffered() <= room
    }

    /// Whether the connection goes on, or ends, only when the client reads its replies.
    pub const fn may_stall(&self) -> bool {
        self.is_paused() || self.closing
    }

    /// Whether the client has sent its last byte.
    pub const fn has_ended(&self) -> bool {
        self.eof
    }

    /// Memory held, in bytes.
    pub fn buffered(&self) -> usize {
        let transaction =
            self.multi.memory() + self.finishing.as_ref().map_or(0, |finishing| finishing.memory());
        self.tail.capacity() + self.replies.memory() + transaction + self.strong.memory()
    }

    /// The style of a reply: RESP is RESP3 after HELLO 3.
    const fn spoken(&self, style: Style) -> Style {
        match style {
            Style::Resp if self.resp3 => Style::Resp3,
            Style::Plain | Style::Resp | Style::Resp3 => style,
        }
    }

    const fn parses(&self) -> bool {
        !self.is_paused() && !self.closing
    }

    /// How many bytes of `rest` the request in the tail needs at least. Between 1 and all of them.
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
        // Only now is it known that an overlong line has no end.
        if self.eof
            && self.parses()
            && let Some(Dropping::Line(_)) = self.dropping.take()
        {
            self.refuse_line(limits, false);
        }
    }

    /// Answers the requests in `bytes`. Returns how many bytes are done with.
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

    /// Takes whatever is at the start of `bytes`. Returns how many are done with; none if it must
    /// wait.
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

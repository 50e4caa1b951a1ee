//! Cuts the bytes that a client sends into requests, and has each of them executed.
//!
//! This is the first step of every request after the socket. The node wraps the bytes of one read in an [`Input`] and
//! calls [`Input::feed`], which parses them and passes each complete request to the [`Server`] for execution.
//!
//! A request is either a RESP array, as client libraries send it, or a line of text, as a person types it into netcat.
//! The *style* of a reply is its encoding: RESP2, RESP3, or plain text for people. A connection may also carry a single
//! HTTP request, for a *page* such as the health check.
//!
//! A read can end in the middle of a request. The connection keeps such leftover bytes in a buffer, its *tail*. The
//! next read adds only enough bytes to the tail to complete that request, and the requests after it are parsed straight
//! from the read buffer. So most requests are never copied.
//!
//! A connection is *paused* while its next request must not start, for example because the client has too many unread
//! replies. All input that arrives during a pause goes into the tail, and is parsed on [`Input::Resume`]. A connection
//! is *closing* once it was *shut*: it still sends its replies, but ignores all input. `Connection::parses` is true if
//! it is neither paused nor closing. After each request, `maybe_pause` pauses it if it has too many replies.
//!
//! The *dialect* of a connection says how its requests are read. It begins as `Detect`, in which the first byte of each
//! request tells an array from a line. It becomes `Resp` with the first complete array. In the dialect `Text`, every
//! request is a line. While the dialect is `Detect`, the replies to lines may be *held back*, because it is not known
//! yet in which style the client expects them. `detect_reader` explains why.
//!
//! The methods of [`Connection`] that this file calls are in `mod.rs`, `session.rs` and `refusal.rs`. Two of them have
//! confusing names: `defer` pauses the connection, but `on_pause` only reports that the client has stopped sending.

use std::iter::Peekable;

use memchr::memchr;

use super::{
    Connection,
    dropping::{Dropped, Dropping},
    hold::Reader,
};
use base::{
    limits::Limits,
    proto::{Args, Dialect, Progress, Step, Style, Workspace, http, next_request, resp},
};
use data::store::PREFETCH_MAX;

/// Once the tail has this many bytes, each read is appended to it as a whole. Otherwise a request with many arguments
/// would be copied and parsed in one small step per argument.
const LARGE_REQUEST: usize = 64 * 1024;
/// Maximum number of request bytes that are executed in one go, before the connection pauses to let other clients run.
///
/// This also bounds a write to the disk. The node collects changes in a batch, whose size is limited, and writes them
/// together. In the databases that don't use Raft (`quorum` and `eventual`), a write is added to that batch as soon as
/// it is executed.
const PARSED_AT_ONCE_MAX: usize = 8 * 1024 * 1024;

/// An event on a client's connection. The node applies it with [`Input::feed`].
#[derive(Clone, Copy, Debug, Hash)]
pub enum Input<'a> {
    /// These bytes were read from the socket.
    Bytes(&'a [u8]),
    /// The client has sent its last byte. An unfinished RESP array is dropped. A last line without a line ending is
    /// passed to [`Server::execute_last_line`].
    Eof,
    /// The reason for a pause may be gone. This event has no effect unless [`Connection::can_resume`] is true.
    Resume,
    /// The node is stopping, so the connection accepts no more requests.
    Shutdown,
}

/// Executes the requests of one connection. [`Input::feed`] calls it for each request, in the order of their arrival.
///
/// The node implements this trait twice: for normal operation, and for the clients that connect while it is still
/// loading its data.
pub trait Server {
    /// Returns the connection. The parser borrows it anew after each request, because a command may change it.
    fn connection(&mut self) -> &mut Connection;

    /// Executes a request, and encodes its reply in `style`.
    ///
    /// Returns false if the request can't start yet. The server must then have paused the connection. The request stays
    /// in the input, and is passed to this method again when the connection resumes.
    fn execute(&mut self, args: Args<'_>, style: Style) -> bool;

    /// Like [`Server::execute`], for a line that has no line ending because the input ended first. The client may have
    /// been cut off in the middle of the line, so the server may refuse to execute it.
    fn execute_last_line(&mut self, args: Args<'_>, style: Style) -> bool {
        self.execute(args, style)
    }

    /// Offers the server the next requests of a RESP pipeline, because executing several together is faster. The
    /// iterator yields each request with its size in bytes.
    ///
    /// The server takes as many from the front as it likes, and returns their total size. By default it takes none.
    fn execute_run<'a>(
        &mut self,
        _: &mut Peekable<impl Iterator<Item = (Args<'a>, usize)> + Clone>,
    ) -> usize {
        0
    }

    /// Answers an HTTP request, which is the last request of its connection.
    fn serve_page(&mut self, request: http::Request);

    /// Called when a pause ends, before the waiting requests are executed.
    fn on_resume(&mut self) {}
}

impl Input<'_> {
    /// Applies the event to the server's connection, and executes the requests that can start as a result.
    ///
    /// `workspace` is scratch memory for the arguments of a request, which all connections share.
    #[inline]
    pub fn feed(self, server: &mut impl Server, limits: &Limits, workspace: &mut Workspace) {
        match self {
            Self::Bytes(bytes) => return read(server, bytes, limits, workspace),
            Self::Eof => {
                server.connection().eof = true;
                // No further request will show what kind of client this is, so send any replies that were held back.
                server.connection().on_pause();
            }
            Self::Resume if server.connection().can_resume() => {
                server.connection().paused = None;
                server.on_resume();
            }
            Self::Resume => return,
            Self::Shutdown => return server.connection().shut(),
        }

        // The end of the input or of a pause may let the requests in the tail start.
        if server.connection().parses() {
            parse_tail(server, limits, workspace);
        }
        // If the input has ended and no request waits any more, the connection starts to close.
        server.connection().maybe_end();
    }
}

/// Executes the requests that the newly read `bytes` complete or contain, and keeps the remainder in the tail.
#[inline]
fn read(server: &mut impl Server, mut bytes: &[u8], limits: &Limits, workspace: &mut Workspace) {
    debug_assert!(!server.connection().eof, "bytes behind the end of input");

    // If an earlier read has left a request unfinished, move bytes to the tail until that request is complete. `need`
    // is the size that the request is known to have at least, so the tail is parsed again only when it has reached that
    // size. `extend_input` gets `need` too, as a hint for how much to allocate.
    while let connection = server.connection()
        && !bytes.is_empty()
        && !connection.tail.is_empty()
        && connection.parses()
    {
        let (more, rest) = bytes.split_at(size_to_append(connection, bytes));
        connection.tail.extend_input(more, connection.need);
        bytes = rest;
        if connection.tail.len() >= connection.need {
            parse_tail(server, limits, workspace);
        }
    }

    // Parse the following requests where they are, without a copy.
    if !bytes.is_empty() && server.connection().parses() {
        let consumed = parse(server, bytes, limits, workspace);
        bytes = bytes.split_at(consumed).1;
    }

    // Keep what is left: the start of a request, or requests that wait for the end of a pause.
    if !bytes.is_empty() && !server.connection().closing {
        let connection = server.connection();
        connection.tail.extend_input(bytes, connection.need);
    }
}

/// Returns how many of the newly read `bytes` to append to the unfinished request in the tail before it is parsed
/// again. The result is between 1 and `bytes.len()`.
fn size_to_append(connection: &Connection, bytes: &[u8]) -> usize {
    let Connection { tail, dialect, need, .. } = connection;
    let starts_like_array = tail.pending().first() == Some(&b'*');
    let size = if tail.len() >= LARGE_REQUEST {
        bytes.len()
    } else if starts_like_array && *dialect != Dialect::Text {
        // A RESP array announces its sizes, so the parser has told us how many bytes it needs at least.
        need.saturating_sub(tail.len())
    } else {
        // A line ends at the next line feed.
        memchr(b'\n', bytes).map_or(bytes.len(), |at| at + 1)
    };
    size.clamp(1, bytes.len())
}

/// Executes the requests in the connection's tail, and removes them from it.
fn parse_tail(server: &mut impl Server, limits: &Limits, workspace: &mut Workspace) {
    // The requests borrow from the tail while the server changes the connection, so the tail is taken out meanwhile.
    let mut tail = std::mem::take(&mut server.connection().tail);
    let consumed = parse(server, tail.pending(), limits, workspace);
    if consumed > 0 {
        tail.consume(consumed);
        // Free the memory that a large request has taken.
        tail.shrink_input();
        workspace.clear();
    }
    let connection = server.connection();
    connection.tail = tail;

    // A line that exceeds the size limit is discarded as it arrives, and `dropping` is set meanwhile. Its error is
    // normally written when its line ending arrives. If the input has ended, no line ending will come, so the error is
    // written now. The kind of line ending helps to choose the style of the error, and this line has none.
    if connection.eof && connection.parses() {
        let skipped = connection.dropping.take();
        if let Some(Dropping::Line(_)) = skipped {
            let ends_with_crlf = false;
            connection.refuse_line(limits, ends_with_crlf);
        }
    }
}

/// Executes the requests in `bytes`, until one is incomplete or the connection pauses or closes. Returns the number of
/// bytes consumed. The caller keeps the other bytes in the tail.
fn parse(
    server: &mut impl Server,
    bytes: &[u8],
    limits: &Limits,
    workspace: &mut Workspace,
) -> usize {
    let connection = server.connection();
    // `parse_one` sets `need` again if it finds an incomplete request.
    connection.need = 0;
    // The limit on the size of a reply is a setting that can change, so the connection's copy is refreshed.
    connection.replies.size_max = limits.reply_size_max;

    let mut rest = bytes;
    while !rest.is_empty() && server.connection().parses() {
        // After a lot of input, pause so that other clients can run. `has_yielded` asks the node to resume this one.
        if bytes.len() - rest.len() >= PARSED_AT_ONCE_MAX {
            server.connection().defer();
            server.connection().has_yielded = true;
            break;
        }

        // Try the fast path, which takes several ordinary RESP requests at once.
        let mut consumed = parse_pipeline(server, rest, limits, workspace);

        // If that took nothing, handle one request of any kind. A client that has not logged in gets lower limits, so
        // that it can't make the node buffer much.
        if consumed == 0 && server.connection().parses() {
            let limits =
                if server.connection().is_logged_out() { &Limits::BEFORE_LOGIN } else { limits };
            let Some(size) = parse_one(server, rest, limits, workspace) else { break };
            consumed = size;
            server.connection().maybe_pause(limits);
        }
        rest = rest.split_at(consumed).1;
    }

    // A closing connection ignores all further input, so that counts as consumed.
    if server.connection().closing { bytes.len() } else { bytes.len() - rest.len() }
}

/// The fast path: executes complete RESP arrays from the start of `bytes`, and returns their total size.
///
/// Up to [`PREFETCH_MAX`] requests are parsed before the first is executed, so that the server can prefetch all their
/// keys into the processor's cache. Anything else, such as a line or an incomplete or malformed array, is left to
/// [`parse_one`].
#[inline]
fn parse_pipeline(
    server: &mut impl Server,
    bytes: &[u8],
    limits: &Limits,
    workspace: &mut Workspace,
) -> usize {
    let connection = server.connection();

    // The fast path is only for a client whose dialect is `Resp`, and that is logged in or needs no login.
    // `speaks_resp` checks both.
    if !connection.speaks_resp() {
        return 0;
    }
    // The fast path must begin at the start of a new request. That is not so if the rest of a refused request is being
    // discarded (`dropping`), or if the parser has stopped within an incomplete request and saved its position
    // (`progress`).
    if connection.dropping.is_some() || connection.progress != Progress::default() {
        return 0;
    }

    let mut requests = resp::pipeline(bytes, PREFETCH_MAX, limits, workspace).peekable();
    let mut taken = 0;
    loop {
        // Let the server take as many requests together as it can.
        taken += server.execute_run(&mut requests);
        let connection = server.connection();
        connection.maybe_pause(limits);

        // Execute the next request by itself, since the server did not take it. If the connection has just paused or is
        // closing, that request does not count as taken, and so is not consumed.
        let Some((args, size)) = requests.next() else { return taken };
        if !connection.parses() {
            return taken;
        }
        // CLIENT LIST shows the size of the last request. `spoken` turns RESP2 into RESP3 after HELLO 3.
        connection.set_last_size(size);
        let style = connection.spoken(Style::Resp);
        if !server.execute(args, style) {
            return taken;
        }
        taken += size;
        let connection = server.connection();
        connection.maybe_pause(limits);

        // The request may have paused the connection, logged the client out, or changed the protocol.
        if !connection.parses() || !connection.speaks_resp() {
            return taken;
        }
    }
}

/// The general path: handles the one request at the start of `bytes`, whatever its kind. Returns the number of bytes
/// consumed, or `None` if the request is incomplete or can't start yet.
fn parse_one(
    server: &mut impl Server,
    bytes: &[u8],
    limits: &Limits,
    workspace: &mut Workspace,
) -> Option<usize> {
    let connection = server.connection();

    // If a request was refused for its size, discard its remaining bytes as they arrive.
    if let Some(dropping) = connection.dropping {
        return skip_refused(connection, dropping, bytes, limits);
    }

    // Serve HTTP if this is the HTTP port (`only_pages`), or if the first request on another port looks like HTTP. A
    // request is the first one if the dialect is still `Detect`, and there has been no reply yet (`is_new`).
    let is_first = connection.dialect == Dialect::Detect && connection.replies.is_new();
    if connection.only_pages || (is_first && http::begins_request(bytes, limits.line_size_max)) {
        // If the HTTP request turns out to be incomplete, try again when at least one more byte is there.
        connection.need = bytes.len() + 1;
        let request = http::parse(bytes)?;
        // Accept no further input, so that no HTTP header is mistaken for a command.
        connection.shut();
        server.serve_page(request);
        return Some(bytes.len());
    }

    // Parse a RESP array or a line. `lower_limits` returns stricter limits in two cases. After MULTI, the limit for one
    // request applies to the whole transaction, so the queued requests are subtracted from it. And the databases that
    // don't use Raft take only smaller values. `refuse_size`, below, writes the error for the limit that was really
    // exceeded.
    let dialect = connection.dialect;
    let eof = connection.eof;
    let lower_limits = connection.lower_limits(limits);
    let parser_limits = lower_limits.as_ref().unwrap_or(limits);
    let step =
        next_request(bytes, dialect, eof, parser_limits, workspace, &mut connection.progress);

    // Until the client has sent a complete RESP array, each request may show what kind of client it is.
    if dialect == Dialect::Detect {
        let is_array = bytes.first() == Some(&b'*');
        detect_reader(connection, &step, is_array, limits);
    }

    // Act on what the parser has found. `spoken` turns the style RESP2 into RESP3 if the client has sent HELLO 3.
    match step {
        // After this error the start of the next request can't be found, so the connection ends.
        Step::Broken { error, style } => {
            connection.refuse_size(error, connection.spoken(style), limits);
            connection.shut();
            Some(bytes.len())
        }
        // A whole request has arrived.
        Step::Complete { args, consumed, style } => {
            connection.set_last_size(consumed);
            let style = connection.spoken(style);
            let lacks_line_ending = eof && !bytes.split_at(consumed).0.ends_with(b"\n");
            let has_started = if lacks_line_ending {
                server.execute_last_line(args, style)
            } else {
                server.execute(args, style)
            };
            has_started.then_some(consumed)
        }
        // Parsing again is pointless until the request has `need` bytes.
        Step::Incomplete { need } => {
            connection.need = need;
            None
        }
        // A line is too long. The next call starts to skip it, and writes the error at its end.
        Step::Overlong => {
            connection.dropping = Some(Dropping::Line(Dropped::default()));
            Some(0)
        }
        // A line is malformed. It gets an error, and the next line may be a valid request.
        Step::Reject { error, consumed, style } => {
            connection.refuse(error, connection.spoken(style));
            Some(consumed)
        }
        // An empty line or an empty array gets no reply.
        Step::Skip { consumed } => Some(consumed),
        // An array exceeds a limit. It gets its error now, and the next calls skip the rest of it.
        Step::TooLarge { error, consumed, skip, style } => {
            connection.refuse_size(error, connection.spoken(style), limits);
            connection.dropping = Some(Dropping::Array(skip));
            Some(consumed)
        }
    }
}

/// Discards the part of a refused request that is at the start of `bytes`. Returns the number of bytes consumed, or
/// `None` if more input is needed first.
fn skip_refused(
    connection: &mut Connection,
    dropping: Dropping,
    bytes: &[u8],
    limits: &Limits,
) -> Option<usize> {
    let consumed = match dropping {
        Dropping::Array(skip) => connection.skip_array(bytes, skip),
        Dropping::Line(so_far) => connection.drop_line(bytes, so_far, limits),
    };
    if consumed == 0 {
        // The header of the array's next element is incomplete. Try again when at least one more byte is there.
        connection.need = bytes.len() + 1;
        return None;
    }
    Some(consumed)
}

/// Infers from a request what kind of client reads the replies. `is_array` says whether the request is a RESP array
/// rather than a line.
///
/// Two kinds of clients send lines. A person or a shell script ([`Reader::Person`]) expects plain text. But `redis-cli
/// --pipe` ([`Reader::Tool`]), which sends a file of lines as it is, expects RESP. It can be recognized only by its
/// last request, an ECHO in a RESP array. So the replies to a connection's first lines are held back until the client
/// sends an array, or stops sending for a moment.
fn detect_reader(connection: &mut Connection, step: &Step<'_>, is_array: bool, limits: &Limits) {
    // Only a request that gets a reply now matters here.
    let mut is_end_of_pipe = false;
    let style = match step {
        Step::Complete { args, style, .. } => {
            if is_array {
                // A client that has sent a complete array gets RESP from now on, even for lines.
                connection.dialect = Dialect::Resp;
                connection.replies.pipeline.is_of_library = !connection.is_tool();
                is_end_of_pipe = is_last_echo(*args);
            }
            *style
        }
        Step::Broken { style, .. } | Step::Reject { style, .. } | Step::TooLarge { style, .. } => {
            *style
        }
        Step::Incomplete { .. } | Step::Overlong | Step::Skip { .. } => return,
    };

    // An array settles who reads the held replies. If it is that ECHO, the client is `redis-cli --pipe`. With any other
    // array it is not, and so its earlier lines are answered as for a person.
    //
    // A line never settles it. Redis clients end their lines with CRLF, but that is no clue here, because `redis-cli
    // --pipe` ends the last line of a file with CRLF too.
    if is_array {
        let reader = if is_end_of_pipe { Reader::Tool } else { Reader::Person };
        return connection.replies.decide(reader);
    }

    // Start to hold replies back if all of these are true:
    // - The feature is on. `held_max` is the most bytes that may be held, and 0 turns it off.
    // - The input has not ended, so the ECHO can still come.
    // - The reply would be plain text. A RESP reply suits `redis-cli --pipe` as it is.
    // - This is the connection's first reply. Earlier replies could no longer be encoded in another style.
    let may_hold = limits.held_max > 0 && !connection.eof && style == Style::Plain;
    if may_hold && connection.replies.is_new() {
        connection.replies.hold(limits.held_max);
    }

    // Count the lines, because the amount that may be held back grows with their number.
    if let Some(hold) = &mut connection.replies.hold {
        hold.lines += 1;
    }
}

/// Whether this is the request that `redis-cli --pipe` sends last: an ECHO of 20 random bytes. When that tool sees the
/// echo, it knows that it has read all other replies.
fn is_last_echo(args: Args<'_>) -> bool {
    let is_echo = args.get(0).is_some_and(|name| name.eq_ignore_ascii_case(b"echo"));
    is_echo && args.len() == 2 && args.get(1).is_some_and(|word| word.len() == 20)
}

//! The types of the request parser: a request's arguments, and the state of an incomplete request.

use std::{
    fmt,
    hash::{Hash, Hasher},
};

use super::{error::RequestError, skip::Skip};
use crate::limits::Limits;

/// Number of arguments for which a workspace keeps memory between requests.
pub(super) const SPANS_KEPT: usize = 1024;
/// Unescaped bytes for which a workspace keeps memory between requests.
const UNESCAPED_KEPT: usize = 64 * 1024;

/// How requests are recognised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Dialect {
    /// The first byte of each request decides. For a line, its line end decides the style of the reply.
    #[default]
    Detect,
    /// As Redis does: `*` starts an array, anything else is an inline command, and all replies are
    /// RESP.
    Resp,
    /// Every request is a line, even one that starts with `*`, and all replies are plain.
    Text,
}

/// How a reply is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Style {
    /// Lines without framing, for people and shell scripts.
    Plain,
    /// RESP2.
    Resp,
    /// RESP3, for clients that have sent HELLO 3.
    Resp3,
}

impl Style {
    /// Returns the reply style for a line. `crlf` says whether the line ends with CRLF.
    pub const fn of_line(dialect: Dialect, crlf: bool) -> Self {
        match dialect {
            Dialect::Detect if crlf => Self::Resp,
            Dialect::Detect | Dialect::Text => Self::Plain,
            Dialect::Resp => Self::Resp,
        }
    }
}

/// What the parser found at the start of a buffer. `consumed` is the number of bytes to remove from the buffer, at
/// least one.
#[derive(Debug)]
pub enum Step<'a> {
    /// The rest of the stream can't be trusted: the connection closes after this error.
    Broken { error: RequestError, style: Style },
    /// A request of at least one argument.
    Complete { args: Args<'a>, consumed: usize, style: Style },
    /// The request is incomplete. Parsing again is pointless until the buffer has `need` bytes.
    Incomplete { need: usize },
    /// A line that is too long. The caller must skip it up to its LF; the line end then decides the style of the error.
    Overlong,
    /// A malformed line. The next one may be a request.
    Reject { error: RequestError, consumed: usize, style: Style },
    /// Nothing to answer: an empty line, or an array without elements.
    Skip { consumed: usize },
    /// An array that exceeds a limit. The caller sends the error now, and skips the rest of the array as it arrives.
    TooLarge { error: RequestError, consumed: usize, skip: Skip, style: Style },
}

/// What is known of an unfinished request, so that its bytes are not parsed again whenever more
/// arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Progress {
    /// For a line: the number of bytes known to contain no LF. For an array: the number of validated bytes, up to the
    /// start of an element.
    pub(super) pos: usize,
    /// Number of array elements from `pos` on. 0 for a line, and while the array's count is not known.
    pub(super) missing: usize,
}

impl Progress {
    /// If an array is unfinished, returns the bytes of its complete elements, and what skips the others.
    #[must_use]
    pub fn skip_rest(self, limits: &Limits) -> Option<(usize, Skip)> {
        Skip::new(self.missing, limits).filter(|_| self.missing > 0).map(|skip| (self.pos, skip))
    }
}

/// The arguments of a request, of which the first is the command's name. They are borrowed from the
/// input, or from a [`Workspace`] if they had to be unescaped.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    pub(super) buf: &'a [u8],
    /// The position of each argument within `buf`.
    pub(super) spans: &'a [Span],
}

impl<'a> Args<'a> {
    pub const NONE: Self = Self { buf: &[], spans: &[] };

    pub const fn len(self) -> usize {
        self.spans.len()
    }

    pub const fn is_empty(self) -> bool {
        self.spans.is_empty()
    }

    pub fn get(self, index: usize) -> Option<&'a [u8]> {
        self.spans.get(index).map(|span| span.of(self.buf))
    }

    pub fn iter(self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone {
        self.spans.iter().map(move |span| span.of(self.buf))
    }

    /// Returns the number of bytes from the start of the first argument to the end of the last one.
    #[inline]
    #[must_use]
    pub fn size(self) -> usize {
        let ends = self.spans.first().zip(self.spans.last());
        ends.map_or(0, |(first, last)| (last.end - first.start) as usize)
    }

    /// Returns the arguments in pairs. An odd last argument is left out.
    pub fn pairs(self) -> impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> + Clone {
        let pairs = self.spans.as_chunks::<2>().0.iter();
        pairs.map(move |[first, second]| (first.of(self.buf), second.of(self.buf)))
    }

    /// All but the first `count` arguments.
    pub fn from(self, count: usize) -> Self {
        Self { spans: self.spans.get(count..).unwrap_or_default(), ..self }
    }

    /// The first `count` arguments, or all if there are fewer.
    pub fn first(self, count: usize) -> Self {
        let count = count.min(self.spans.len());
        Self { spans: self.spans.get(..count).unwrap_or_default(), ..self }
    }
}

impl fmt::Debug for Args<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(Escaped)).finish()
    }
}

struct Escaped<'a>(&'a [u8]);

impl fmt::Debug for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0.escape_ascii(), f)
    }
}

/// The position of an argument. A transaction may keep millions of spans, so the offsets have only 32 bits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) start: u32,
    pub(super) end: u32,
}

impl Span {
    /// The casts lose nothing, because the limits on requests keep every buffer with arguments below 4 GiB.
    #[inline(always)]
    pub(super) const fn new(start: usize, end: usize) -> Self {
        Self { start: start as u32, end: end as u32 }
    }

    pub(super) fn of(self, buf: &[u8]) -> &[u8] {
        let bytes = buf.get(self.start as usize..self.end as usize);
        debug_assert!(bytes.is_some(), "an argument lies within its buffer");
        bytes.unwrap_or_default()
    }
}

/// Memory for the arguments of one request. It is reused for the next request, of any connection.
#[derive(Clone, Debug, Default)]
pub struct Workspace {
    pub(super) spans: Vec<Span>,
    pub(super) unescaped: Vec<u8>,
    /// For each request of a pipeline: its size in bytes, and its number of arguments.
    pub(super) requests: Vec<(usize, usize)>,
}

/// Hashes nothing, because a workspace holds no state between requests.
impl Hash for Workspace {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Workspace {
    pub const fn new() -> Self {
        Self { spans: Vec::new(), unescaped: Vec::new(), requests: Vec::new() }
    }

    /// Adds an argument to a request that is built in code rather than parsed. Returns the total bytes of the
    /// arguments.
    pub fn push(&mut self, argument: &[u8]) -> usize {
        let start = self.unescaped.len();
        self.unescaped.extend_from_slice(argument);
        self.spans.push(Span::new(start, self.unescaped.len()));
        self.unescaped.len()
    }

    pub fn pushed(&self) -> Args<'_> {
        Args { buf: &self.unescaped, spans: &self.spans }
    }

    /// Forgets the last request, and frees memory if that was a huge one.
    pub fn clear(&mut self) {
        self.requests.clear();
        self.spans.clear();
        self.spans.shrink_to(SPANS_KEPT);
        self.unescaped.clear();
        self.unescaped.shrink_to(UNESCAPED_KEPT);
    }
}

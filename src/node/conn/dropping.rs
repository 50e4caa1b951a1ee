//! Requests that exceed a limit. They are answered with an error and skipped as their bytes arrive, so that the
//! connection can continue with the next request.

use memchr::memchr;

use super::Connection;
use base::{
    limits::Limits,
    proto::{RequestError, Skip, Skipped, Style},
};

/// A request over a limit that is being skipped.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Dropping {
    /// A RESP array, whose error reply is already written.
    Array(Skip),
    Line(Dropped),
}

/// The state of an overlong line that is being skipped.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Dropped {
    /// Whether the last byte was a CR. If an LF follows, the line ends with CRLF.
    cr: bool,
    /// Number of bytes skipped so far.
    size: usize,
}

impl Connection {
    /// Skips the received part of a refused array. Returns the number of bytes consumed, which is 0 if the header of an
    /// element is incomplete. If the end of the array can't be found, the connection closes.
    pub(super) fn skip_array(&mut self, bytes: &[u8], mut skip: Skip) -> usize {
        match skip.take(bytes) {
            Skipped::Done(consumed) => {
                self.dropping = None;
                consumed
            }
            Skipped::Lost => {
                self.shut();
                bytes.len()
            }
            Skipped::More(consumed) => {
                self.dropping = Some(Dropping::Array(skip));
                consumed
            }
        }
    }

    /// Skips the received part of an overlong line, and returns the number of bytes consumed. The error is written once
    /// the line ending shows the reply style, or once the input is so long that it can't be meant as a line.
    pub(super) fn drop_line(&mut self, bytes: &[u8], before: Dropped, limits: &Limits) -> usize {
        let end = memchr(b'\n', bytes);
        let line = bytes.split_at(end.unwrap_or(bytes.len())).0;
        let cr = line.last().map_or(before.cr, |&last| last == b'\r');
        let size = before.size + line.len();
        match end {
            _ if size > limits.line_dropped_max => {
                self.dropping = None;
                self.refuse_line(limits, true);
                self.closing = true;
                bytes.len()
            }
            Some(end) => {
                self.dropping = None;
                self.refuse_line(limits, cr);
                end + 1
            }
            None => {
                self.dropping = Some(Dropping::Line(Dropped { cr, size }));
                bytes.len()
            }
        }
    }

    pub(super) fn refuse_line(&mut self, limits: &Limits, crlf: bool) {
        let error = RequestError::LineSize { max: limits.line_size_max };
        self.refuse(error, self.spoken(Style::of_line(self.dialect, crlf)));
    }
}

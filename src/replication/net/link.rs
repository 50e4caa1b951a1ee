//! One open connection between two nodes: its buffers, its framing, and when the other side last showed that it is
//! alive. Members and shards use the same [`Link`].
//!
//! Each message is preceded by its size as a u32. Messages are read in place: only the beginning of one whose rest has
//! not arrived is copied.

use std::borrow::Cow;

use crate::frame_error::FrameError;
use base::{
    buffer::{OutBuf, free_spare},
    silence::Silence,
    time::{Instant, Millis},
};

const SIZE_BYTES: usize = size_of::<u32>();
/// Capacity that the input buffer keeps after a long message: enough for the requests of a turn.
const KEPT_SIZE_MAX: usize = 2 * 1024 * 1024;
/// Messages overtake at most this many held bytes. Beyond that nothing is sent, so the link times out and its buffer is
/// freed.
const OVERTAKEN_MAX: usize = 1024 * 1024;

#[derive(Clone, Debug, Hash)]
pub struct Link {
    /// The beginning of a message whose rest has not arrived.
    partial: Vec<u8>,
    output: OutBuf,
    /// Number of bytes at the front of `output` that may be sent. They end with a whole message.
    released: usize,
    /// Number of bytes after the released ones that are known to be held back.
    held: usize,
    /// Since when output has been held back.
    held_since: Option<Instant>,
    silence: Silence,
    /// Whether the last write left some of the released bytes unwritten.
    is_backed_up: bool,
    /// Whether the link was backed up, and has accepted more bytes since [`Link::poll_alive_at`] was last called.
    has_progress: bool,
}

/// What a message does while the output of its link is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// The message waits, and so do all later ones.
    Barrier,
    /// The message waits.
    Normal,
    /// The message is sent ahead of those that wait.
    Urgent,
}

/// Received bytes, taken out of their link so that handling a message may change the link.
#[derive(Debug)]
pub struct Input<'a> {
    bytes: Cow<'a, [u8]>,
    /// Number of bytes that were read as whole messages.
    read: usize,
}

impl Link {
    #[must_use]
    pub const fn new(now: Instant) -> Self {
        Self {
            partial: Vec::new(),
            output: OutBuf::new(),
            released: 0,
            held: 0,
            held_since: None,
            silence: Silence::new(now),
            is_backed_up: false,
            has_progress: false,
        }
    }

    /// Returns the input that `bytes` continue. Unless the link closes, [`Link::keep`] must get what is left of it.
    #[inline]
    pub fn handle_bytes<'a>(&mut self, now: Instant, bytes: &'a [u8]) -> Input<'a> {
        self.handle_alive(now);
        let mut partial = std::mem::take(&mut self.partial);
        if partial.is_empty() {
            return Input { bytes: Cow::Borrowed(bytes), read: 0 };
        }
        partial.extend_from_slice(bytes);
        Input { bytes: Cow::Owned(partial), read: 0 }
    }

    /// Keeps the unread part of the input until more bytes arrive.
    #[inline]
    pub fn keep(&mut self, Input { bytes, read }: Input<'_>) {
        self.partial = match bytes {
            Cow::Owned(bytes) if read == 0 => bytes,
            Cow::Owned(mut bytes) if read < bytes.len() => {
                bytes.drain(..read);
                bytes.shrink_to(KEPT_SIZE_MAX);
                bytes
            }
            _ => bytes[read..].to_vec(),
        };
    }

    /// Frees the capacity that the buffers keep for reuse.
    pub fn free_spare(&mut self) {
        free_spare(&mut self.partial);
        free_spare(self.output.tail());
    }

    /// Number of bytes received of a message that is not complete yet.
    #[must_use]
    pub const fn partial_size(&self) -> usize {
        self.partial.len()
    }

    /// Queues the message that `encode` appends to the vector.
    #[inline]
    pub fn send(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        write_message(self.output.tail(), encode);
    }

    /// Returns the output buffer, for appending messages that already have their sizes.
    #[inline]
    pub const fn queue(&mut self) -> &mut Vec<u8> {
        self.output.tail()
    }

    /// Queues messages that already have their sizes.
    #[inline]
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        self.output.extend(bytes);
    }

    /// Returns the queued bytes that have not been written.
    #[inline]
    #[must_use]
    pub fn unsent(&self) -> &[u8] {
        self.output.pending()
    }

    /// Returns the number of unsent bytes, without those that urgent messages have overtaken or may overtake.
    #[inline]
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.unsent().len() - self.held
    }

    /// Releases all queued bytes for writing, and returns them.
    #[inline]
    pub fn poll_output(&mut self) -> &[u8] {
        self.released = self.output.len();
        self.held = 0;
        self.held_since = None;
        self.output.pending()
    }

    /// Returns the bytes to write while output must be held back. Once that has lasted for `delay`, urgent messages
    /// overtake the others. `priority` gets each message without its size.
    pub fn poll_urgent(
        &mut self,
        now: Instant,
        delay: Millis,
        priority: impl Fn(&[u8]) -> Priority,
    ) -> &[u8] {
        if now < *self.held_since.get_or_insert(now) + delay {
            return &[];
        }
        let bytes = self.output.pending_mut();
        while self.held <= OVERTAKEN_MAX
            && let Ok(Some(message)) = read_message(&bytes[self.released + self.held..], usize::MAX)
        {
            let size = SIZE_BYTES + message.len();
            match priority(message) {
                Priority::Barrier => break,
                Priority::Normal => self.held += size,
                Priority::Urgent => {
                    bytes[self.released..][..self.held + size].rotate_right(size);
                    self.released += size;
                }
            }
        }
        &self.output.pending()[..self.released]
    }

    /// Removes the first `count` bytes of the output, which have been written.
    #[inline]
    pub fn handle_written(&mut self, count: usize) {
        self.has_progress |= self.is_backed_up && count > 0;
        self.output.consume_of_peer(count);
        self.released = self.released.saturating_sub(count);
        self.is_backed_up = self.released > 0;
    }

    /// Restarts the silence timeout, because the other side is known to be alive.
    #[inline]
    pub fn handle_alive(&mut self, now: Instant) {
        self.silence.on_sign_of_life(now);
    }

    /// See [`Silence::on_long_turn`].
    pub fn handle_long_turn(&mut self, now: Instant) {
        self.silence.on_long_turn(now);
    }

    /// Returns when the other side last showed that it is alive.
    #[must_use]
    pub const fn alive_at(&self) -> Instant {
        self.silence.since()
    }

    /// Like [`Link::alive_at`], but first counts it as a sign of life if a backed-up link has accepted more bytes. On a
    /// slow link a response may be queued for longer than the timeout. Bytes accepted by a link that is not backed up
    /// prove nothing, because the socket to a dead node accepts them too.
    pub fn poll_alive_at(&mut self, now: Instant) -> Instant {
        if std::mem::take(&mut self.has_progress) {
            self.handle_alive(now);
        }
        self.silence.since()
    }

    /// Returns whether the other side has shown no sign of life for `timeout`.
    pub fn poll_silent(&mut self, now: Instant, timeout: Millis) -> bool {
        self.poll_alive_at(now) + timeout <= now
    }
}

impl Input<'_> {
    /// Returns the next complete message, without its size.
    ///
    /// # Errors
    /// If the message declares a size above `limit`.
    #[inline]
    pub fn next_message(&mut self, limit: usize) -> Result<Option<&[u8]>, FrameError> {
        let message = read_message(&self.bytes[self.read..], limit)?;
        self.read += message.map_or(0, |message| SIZE_BYTES + message.len());
        Ok(message)
    }

    /// Returns the bytes after the last message that was read.
    #[inline]
    #[must_use]
    pub fn unread(&self) -> &[u8] {
        &self.bytes[self.read..]
    }
}

/// Appends a message, preceded by its size.
#[inline]
pub(crate) fn write_message(out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; SIZE_BYTES]);
    encode(out);
    let size = (out.len() - start - SIZE_BYTES) as u32;
    out[start..start + SIZE_BYTES].copy_from_slice(&size.to_le_bytes());
}

/// Returns the message at the front of `bytes` without its size, or `None` if it is not complete.
#[inline]
pub(crate) fn read_message(bytes: &[u8], limit: usize) -> Result<Option<&[u8]>, FrameError> {
    let Some((size, rest)) = bytes.split_first_chunk() else { return Ok(None) };
    let size = u32::from_le_bytes(*size) as usize;
    if size > limit { Err(FrameError::Size { size, limit }) } else { Ok(rest.get(..size)) }
}

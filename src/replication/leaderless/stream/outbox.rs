//! The replication buffer of one peer: the part of the stream that it has not acknowledged.
//!
//! The stream is a sequence of whole frames, and a position counts the bytes before it. On a new link
//! of the same session everything is sent again that the peer has not applied. An outbox that exceeds
//! its limit drops its frames and takes no more until the next session. The peer is then *behind*, and
//! gets what it lacks by repair.
//!
//! Invariant: `acked <= sent <= end`, and each of them is between two frames.

use base::{
    buffer::OutBuf,
    probe::{Hook, Mutant, planted, reached},
    record::{Db, Version},
};
use net::wire::{FLUSH_SIZE, FRAME_HEAD, Frame, STREAM_OVERHEAD};
#[derive(Clone, Debug, Hash)]
pub struct Outbox {
    /// Frames from `acked` to `end`.
    frames: OutBuf,
    acked: u64,
    sent: u64,
    behind: bool,
    pub(crate) size_max: usize,
}

impl Outbox {
    /// Creates an outbox. Before its first session a peer counts as behind, so that nothing is kept for a peer that was
    /// never connected.
    pub(crate) const fn new(size_max: usize) -> Self {
        Self { frames: OutBuf::new(), acked: 0, sent: 0, behind: true, size_max }
    }

    /// Appends an encoded record. Returns the position after it, or `None` if the peer is behind.
    pub(crate) fn push_record(&mut self, record: &[u8]) -> Option<u64> {
        self.push(STREAM_OVERHEAD + record.len(), |pos| Frame::Record { pos, record })
    }

    /// Appends the frame of `size` bytes that `frame` builds from its position. Returns the position after it, or
    /// `None` if the peer is behind.
    pub(crate) fn push<'f>(
        &mut self,
        size: usize,
        frame: impl FnOnce(u64) -> Frame<'f>,
    ) -> Option<u64> {
        if !self.make_room(size) {
            return None;
        }
        frame(self.end()).encode(self.frames.tail());
        Some(self.end())
    }

    /// Appends a flush. Returns the position after it, or `None` if the peer is behind.
    pub(crate) fn push_flush(&mut self, db: Db, version: Version) -> Option<u64> {
        self.push(FLUSH_SIZE, |pos| Frame::Flush { pos, db, version })
    }

    /// Takes whole frames to be sent: about `room` bytes at most, but at least one frame.
    pub(crate) fn take_unsent(&mut self, room: usize) -> &[u8] {
        let from = (self.sent - self.acked) as usize;
        let unsent = self.frames.pending().get(from..).unwrap_or_default();
        let size = whole_frames(unsent, room);
        self.sent += size as u64;
        debug_assert!(self.sent <= self.end());
        &unsent[..size]
    }

    /// Drops the frames before `pos`, which the peer has acknowledged. Returns false if `pos` is invalid.
    #[must_use]
    pub(crate) fn on_ack(&mut self, pos: u64) -> bool {
        if pos > self.sent || !self.is_between_frames(pos) {
            return false;
        }
        self.frames.consume_of_peer((pos - self.acked) as usize);
        self.acked = pos;
        true
    }

    /// Resumes the session on a new link. The peer has applied everything before `pos`, though perhaps not durably.
    /// Returns false if the session can't be resumed there.
    #[must_use]
    pub(crate) fn resume(&mut self, pos: u64) -> bool {
        if self.behind || !self.is_between_frames(pos) {
            return false;
        }
        if self.sent > pos {
            reached(Hook::SessionResumed);
        }
        if !planted(Mutant::NoResend) {
            self.sent = pos;
        }
        true
    }

    /// Starts a new session, empty and at position 0.
    pub(crate) fn reset(&mut self) {
        self.frames = OutBuf::new();
        (self.acked, self.sent, self.behind) = (0, 0, false);
    }

    /// Drops all frames, and accepts no more until the next session.
    pub(crate) fn give_up(&mut self) {
        self.reset();
        self.behind = true;
    }

    /// Whether frames were dropped, so that the peer needs a new session and repair.
    pub const fn is_behind(&self) -> bool {
        self.behind
    }
    pub const fn has_unsent(&self) -> bool {
        self.sent < self.end()
    }
    pub const fn acked(&self) -> u64 {
        self.acked
    }

    /// Returns the number of unacknowledged bytes.
    pub const fn len(&self) -> usize {
        self.frames.len()
    }

    /// Returns the number of unacknowledged frames. They are counted on demand, so that writes need not maintain a
    /// counter.
    pub fn frames(&self) -> usize {
        let (mut rest, mut count) = (self.frames.pending(), 0);
        while !rest.is_empty() {
            (rest, count) = (&rest[whole_frames(rest, 1)..], count + 1);
        }
        count
    }

    fn is_between_frames(&self, pos: u64) -> bool {
        let Some(size) = pos.checked_sub(self.acked) else { return false };
        pos <= self.end() && whole_frames(self.frames.pending(), size as usize) as u64 == size
    }

    /// Returns the position after the last frame.
    pub const fn end(&self) -> u64 {
        self.acked + self.frames.len() as u64
    }

    fn make_room(&mut self, size: usize) -> bool {
        if !self.behind && self.frames.len() + size > self.size_max {
            self.give_up();
        }
        !self.behind
    }
}

/// Returns the size of the shortest prefix of whole frames that has at least `least` bytes, or of all frames if they
/// are shorter.
fn whole_frames(frames: &[u8], least: usize) -> usize {
    if frames.len() <= least {
        return frames.len();
    }
    let mut size = 0;
    while size < least
        && let Some((head, _)) = frames.get(size..).and_then(|rest| rest.split_first_chunk())
    {
        size += FRAME_HEAD - 1 + u32::from_le_bytes(*head) as usize;
    }
    size
}

#[cfg(test)]
mod tests {
    use super::*;
    use net::wire::FrameStep;

    fn session(size_max: usize) -> Outbox {
        let mut outbox = Outbox::new(size_max);
        outbox.reset();
        outbox
    }

    fn positions(mut bytes: &[u8]) -> Vec<u64> {
        let mut positions = Vec::new();
        while let FrameStep::Complete { frame: Frame::Record { pos, .. }, consumed } =
            Frame::next(bytes, 1000)
        {
            positions.push(pos);
            bytes = &bytes[consumed..];
        }
        assert!(bytes.is_empty(), "only whole frames are taken");
        positions
    }

    #[test]
    fn resends_exactly_what_was_not_acknowledged() {
        let mut outbox = session(1000);
        for _ in 0..4 {
            outbox.push_record(b"1234567");
        }
        assert_eq!(positions(outbox.take_unsent(25)), [0, 20]);
        assert_eq!(positions(outbox.take_unsent(1)), [40]);
        assert!(outbox.on_ack(20));
        assert!(!outbox.on_ack(0), "acknowledgements never go back");
        assert!(!outbox.on_ack(80), "not sent yet");
        assert!(!outbox.on_ack(39) && !outbox.resume(39), "within a frame");
        assert!(outbox.resume(40), "the peer had more than it could say");
        assert_eq!(positions(outbox.take_unsent(1000)), [40, 60]);
        assert!(!outbox.has_unsent());
        assert!(!outbox.resume(10) && !outbox.resume(100));
        assert!(outbox.on_ack(80));
        assert_eq!(outbox.len(), 0);
    }

    #[test]
    fn over_its_limit_it_forgets_until_a_new_session() {
        let mut outbox = session(45);
        outbox.push_record(b"1234567");
        outbox.push_record(b"1234567");
        assert!(!outbox.is_behind());
        outbox.push_flush(Db::STRONG, Version::NONE);
        assert!(outbox.is_behind() && outbox.len() == 0);
        outbox.push_record(b"x");
        assert!(!outbox.has_unsent() && !outbox.resume(0));
        outbox.reset();
        outbox.push_record(b"x");
        assert_eq!(positions(outbox.take_unsent(1000)), [0]);
    }
}

//! Lingering closes: we have sent everything, but the other side may still be writing.
//!
//! If we close a socket with unread bytes, the system sends a reset. That destroys whatever the other side has not read
//! yet, which is exactly the error that explains the close. So we shut down only our direction, and read and discard
//! further input until the other side closes. The time, the bytes and the number of links are bounded; beyond these
//! limits the connection is reset.

use std::collections::VecDeque;

use base::time::{Instant, Millis};
use node::LinkId;

/// How long the other side may go on writing.
const TIME_MAX: Millis = Millis(30_000);
/// How long the other side may stay silent.
const SILENCE_MAX: Millis = Millis(3000);
/// How many more bytes may arrive: more than the largest request.
const SIZE_MAX: usize = 1 << 30;
/// Maximum number of lingering links. Adding another closes the oldest. A change of role may close all clients at
/// once, so this is the default of `max-clients`. A new connection that lacks room closes the oldest too.
const LINKS_MAX: usize = 10_000;

#[derive(Debug)]
struct LingeringClose {
    link: LinkId,
    /// Bytes dropped so far.
    size: usize,
    /// When the link is closed in any case.
    deadline: Instant,
    /// When the link is closed if no more bytes arrive.
    idle_deadline: Instant,
}

/// All lingering links, oldest first.
#[derive(Debug, Default)]
pub(super) struct LingeringCloses(VecDeque<LingeringClose>);

impl LingeringCloses {
    /// Adds a link. Returns the oldest one if there are too many: it must be closed.
    pub(super) fn add(&mut self, now: Instant, link: LinkId) -> Option<LinkId> {
        let (deadline, idle_deadline) = (now + TIME_MAX, now + SILENCE_MAX);
        self.0.push_back(LingeringClose { link, size: 0, deadline, idle_deadline });
        if self.0.len() > LINKS_MAX { self.pop() } else { None }
    }

    /// Removes and returns the oldest link.
    pub(super) fn pop(&mut self) -> Option<LinkId> {
        self.0.pop_front().map(|lingering| lingering.link)
    }

    pub(super) fn links(&self) -> impl Iterator<Item = LinkId> {
        self.0.iter().map(|lingering| lingering.link)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Discards the input of each link, and returns the links that should be closed now. `drop_unread` returns the
    /// number of bytes discarded, or `None` at the end of the stream.
    pub(super) fn run(
        &mut self,
        now: Instant,
        mut drop_unread: impl FnMut(LinkId) -> Option<usize>,
    ) -> Vec<LinkId> {
        let mut expired = Vec::new();
        self.0.retain_mut(|lingering| {
            let keeps_lingering = drop_unread(lingering.link)
                .is_some_and(|size| lingering.keeps_lingering(now, size));
            if !keeps_lingering {
                expired.push(lingering.link);
            }
            keeps_lingering
        });
        expired
    }

    /// Extends the deadlines of all links by `span`.
    pub(super) fn postpone(&mut self, span: Millis) {
        for lingering in &mut self.0 {
            lingering.deadline = lingering.deadline + span;
            lingering.idle_deadline = lingering.idle_deadline + span;
        }
    }

    /// When the next link times out if no more bytes arrive.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.0.iter().map(|lingering| lingering.deadline.min(lingering.idle_deadline)).min()
    }
}

impl LingeringClose {
    /// Records that `size` bytes have arrived. Returns whether the link may keep lingering.
    fn keeps_lingering(&mut self, now: Instant, size: usize) -> bool {
        self.size += size;
        if size > 0 {
            self.idle_deadline = now + SILENCE_MAX;
        }
        now < self.deadline.min(self.idle_deadline) && self.size <= SIZE_MAX
    }
}

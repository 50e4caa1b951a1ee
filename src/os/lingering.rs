//! Lingering closes: we have sent everything, but the other side may still be writing.
//!
//! If we close a socket with unread bytes, the system sends a reset, which destroys what the other side has not
//! read yet: just the error that says why we close. So we shut down our direction only, and read and drop what
//! still comes until the other side closes. Time, bytes and links are bounded; beyond that there is a reset.

use std::collections::VecDeque;

use base::time::{Instant, Millis};
use node::LinkId;

/// How long the other side may go on writing.
const TIME_MAX: Millis = Millis(30_000);
/// How long it may pause.
const SILENCE_MAX: Millis = Millis(3000);
/// How many bytes may still come: more than the largest request.
const SIZE_MAX: usize = 1 << 30;
/// Lingering links at a time. One more closes the oldest.
const LINKS_MAX: usize = 64;

#[derive(Debug)]
struct LingeringClose {
    link: LinkId,
    /// Bytes dropped so far.
    size: usize,
    /// When the link is closed in any case.
    end: Instant,
    /// When the link is closed if nothing comes until then.
    silent: Instant,
}

/// All of them, the oldest first.
#[derive(Debug, Default)]
pub(super) struct LingeringCloses(VecDeque<LingeringClose>);

impl LingeringCloses {
    /// Adds a link. Returns the oldest one if there are too many: it must be closed.
    pub(super) fn add(&mut self, now: Instant, link: LinkId) -> Option<LinkId> {
        let (end, silent) = (now + TIME_MAX, now + SILENCE_MAX);
        self.0.push_back(LingeringClose { link, size: 0, end, silent });
        if self.0.len() > LINKS_MAX { self.pop() } else { None }
    }

    /// Removes the oldest one.
    pub(super) fn pop(&mut self) -> Option<LinkId> {
        self.0.pop_front().map(|lingering| lingering.link)
    }

    pub(super) fn links(&self) -> impl Iterator<Item = LinkId> {
        self.0.iter().map(|lingering| lingering.link)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops what has come on each link, and returns the links that are over. `drop_unread` returns the number
    /// of bytes, or None at the end of the stream.
    pub(super) fn run(
        &mut self,
        now: Instant,
        mut drop_unread: impl FnMut(LinkId) -> Option<usize>,
    ) -> Vec<LinkId> {
        let mut over = Vec::new();
        self.0.retain_mut(|lingering| {
            let goes_on =
                drop_unread(lingering.link).is_some_and(|size| lingering.goes_on(now, size));
            if !goes_on {
                over.push(lingering.link);
            }
            goes_on
        });
        over
    }

    /// Gives all links this much more time.
    pub(super) fn postpone(&mut self, span: Millis) {
        for lingering in &mut self.0 {
            (lingering.end, lingering.silent) = (lingering.end + span, lingering.silent + span);
        }
    }

    /// When the next link is over if nothing comes.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.0.iter().map(|lingering| lingering.end.min(lingering.silent)).min()
    }
}

impl LingeringClose {
    /// `size` bytes have come. Whether more may come.
    fn goes_on(&mut self, now: Instant, size: usize) -> bool {
        self.size += size;
        if size > 0 {
            self.silent = now + SILENCE_MAX;
        }
        now < self.end.min(self.silent) && self.size <= SIZE_MAX
    }
}

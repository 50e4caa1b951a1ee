//! The replies to a batch of requests, kept until they may be sent.

use super::{access::Lookups, excerpt::Excerpt, timing::Timing};
use crate::lua::FailedCall;
use base::buffer::{OutBuf, Shared};

/// A part of a reply that is kept outside the buffer of reply bytes.
#[derive(Clone, Debug, Hash)]
pub enum Apart {
    /// Excerpts, each with the offset in the reply at which it is inserted. That is always before the reply's last
    /// byte.
    Excerpts(Vec<(usize, Excerpt)>),
    /// A large value that is the whole reply, which then has no bytes in the buffer.
    Value(Shared),
}

#[derive(Clone, Debug, Default, Hash)]
pub struct Replies {
    pub(super) bytes: OutBuf,
    /// The offset in `bytes` at which each reply ends.
    ends: Vec<usize>,
    /// The parts that are kept outside `bytes`, each with the index of its reply.
    apart: Vec<(usize, Apart)>,
    /// Number of bytes that the parts in `apart` keep allocated.
    apart_size: usize,
    /// The indexes of the replies that [`Replies::push_unanswered`] has added, in ascending order.
    unanswered: Vec<usize>,
    pub lookups: Lookups,
    /// The commands that failed inside scripts.
    pub failures: Vec<FailedCall>,
    pub timing: Timing,
}

impl Replies {
    #[must_use]
    pub const fn len(&self) -> usize {
        self.ends.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the size of all replies in bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes.len() + self.apart_size
    }

    /// The bytes of the replies from `first` up to `end`.
    #[inline]
    #[must_use]
    pub fn bytes(&self, first: usize, end: usize) -> &[u8] {
        let at = |count: usize| count.checked_sub(1).map_or(0, |last| self.ends[last]);
        &self.bytes.pending()[at(first)..at(end)]
    }

    /// Returns how many RESP replies, from `first` up to `end`, come before the first error. `first` must not be 0.
    #[inline]
    #[must_use]
    pub fn before_resp_error(&self, first: usize, end: usize) -> usize {
        let (bytes, starts) = (self.bytes.pending(), &self.ends[first - 1..end - 1]);
        starts.iter().take_while(|start| bytes.get(**start) != Some(&b'-')).count()
    }

    /// Returns the parts that are kept outside the buffer, each with the index of its reply.
    #[must_use]
    pub fn apart(&self) -> &[(usize, Apart)] {
        &self.apart
    }

    /// Moves the excerpts out, before the replies are dropped.
    #[inline]
    pub fn take_excerpts(&mut self, taken: &mut Vec<Excerpt>) {
        for (_, apart) in &mut self.apart {
            if let Apart::Excerpts(all) = apart {
                taken.extend(all.drain(..).map(|(_, excerpt)| excerpt));
            }
        }
    }

    /// Adds a reply that is already encoded.
    pub fn push(&mut self, reply: &[u8]) {
        self.bytes.extend(reply);
        self.end(None);
    }

    /// Adds the error that a node gives to a request for which it has no reply from a leader.
    pub fn push_unanswered(&mut self, error: &[u8]) {
        self.unanswered.push(self.len());
        self.push(error);
    }

    /// Whether reply `at` comes from [`Replies::push_unanswered`]. Its text does not tell, because a script can return
    /// any error.
    #[must_use]
    pub fn is_unanswered(&self, at: usize) -> bool {
        self.unanswered.binary_search(&at).is_ok()
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
        self.apart.clear();
        self.unanswered.clear();
        self.failures.clear();
        self.timing.clear();
        (self.apart_size, self.lookups) = (0, Lookups::default());
    }

    /// Ends the next reply, which consists of the bytes written since the last one, or of the value `shared`.
    #[inline]
    pub(super) fn end(&mut self, shared: Option<Shared>) {
        if let Some(value) = shared {
            self.apart_size += value.memory();
            self.apart.push((self.ends.len(), Apart::Value(value)));
        }
        self.ends.push(self.bytes.len());
    }

    /// Takes the excerpts of the next reply. Their offsets are given from the start of the first reply.
    #[cold]
    pub(super) fn add_excerpts(&mut self, excerpts: &mut Vec<(usize, Excerpt)>) {
        let start = self.ends.last().copied().unwrap_or(0);
        for (place, excerpt) in excerpts.iter_mut() {
            (*place, self.apart_size) = (*place - start, self.apart_size + excerpt.kept());
        }
        self.apart.push((self.ends.len(), Apart::Excerpts(std::mem::take(excerpts))));
    }

    /// Drops what was written since the last reply.
    pub(super) fn retract(&mut self) {
        let end = self.ends.last().copied().unwrap_or(0);
        self.bytes.tail().truncate(end);
        self.timing.retract();
    }
}

//! The replies to some requests, until they may leave.

use super::access::Lookups;
use base::buffer::{OutBuf, Shared};

#[derive(Clone, Debug, Default, Hash)]
pub struct Replies {
    pub(super) bytes: OutBuf,
    /// Where each reply ends.
    ends: Vec<usize>,
    /// Large values that stand for a reply, each with its number. Such a reply has no bytes.
    shared: Vec<(usize, Shared)>,
    shared_size: usize,
    pub lookups: Lookups,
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

    /// Bytes of all replies.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes.len() + self.shared_size
    }

    /// The bytes of the replies from `first` up to `end`.
    #[inline]
    #[must_use]
    pub fn bytes(&self, first: usize, end: usize) -> &[u8] {
        let at = |count: usize| count.checked_sub(1).map_or(0, |last| self.ends[last]);
        &self.bytes.pending()[at(first)..at(end)]
    }

    /// How many replies in RESP come before the first error, from `first` up to `end`. `first` is not 0.
    #[inline]
    #[must_use]
    pub fn before_resp_error(&self, first: usize, end: usize) -> usize {
        let (bytes, starts) = (self.bytes.pending(), &self.ends[first - 1..end - 1]);
        starts.iter().take_while(|start| bytes.get(**start) != Some(&b'-')).count()
    }

    /// The large values, each with the number of its reply.
    #[must_use]
    pub fn shared(&self) -> &[(usize, Shared)] {
        &self.shared
    }

    /// Adds a reply that is written already.
    pub fn push(&mut self, reply: &[u8]) {
        self.bytes.extend(reply);
        self.end(None);
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
        self.shared.clear();
        (self.shared_size, self.lookups) = (0, Lookups::default());
    }

    /// What was written since the last reply is the next one.
    #[inline]
    pub(super) fn end(&mut self, shared: Option<Shared>) {
        if let Some(value) = shared {
            self.shared_size += value.memory();
            self.shared.push((self.ends.len(), value));
        }
        self.ends.push(self.bytes.len());
    }

    /// Drops what was written since the last reply.
    pub(super) fn retract(&mut self) {
        let end = self.ends.last().copied().unwrap_or(0);
        self.bytes.tail().truncate(end);
    }
}

//! The replies to some requests, until they may leave.

use super::{access::Lookups, excerpt::Excerpt};
use crate::lua::FailedCall;
use base::buffer::{OutBuf, Shared};

/// What belongs to a reply, and is not among its bytes.
#[derive(Clone, Debug, Hash)]
pub enum Apart {
    /// Each belongs behind so many bytes of the reply, and before its last one.
    Excerpts(Vec<(usize, Excerpt)>),
    /// A large value that stands for the reply, which has no bytes then.
    Value(Shared),
}

#[derive(Clone, Debug, Default, Hash)]
pub struct Replies {
    pub(super) bytes: OutBuf,
    /// Where each reply ends.
    ends: Vec<usize>,
    /// Each with the number of its reply.
    apart: Vec<(usize, Apart)>,
    /// Bytes that these keep allocated.
    apart_size: usize,
    pub lookups: Lookups,
    /// Of the commands of scripts.
    pub failures: Vec<FailedCall>,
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
        self.bytes.len() + self.apart_size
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

    /// Each with the number of its reply.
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

    /// Adds a reply that is written already.
    pub fn push(&mut self, reply: &[u8]) {
        self.bytes.extend(reply);
        self.end(None);
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
        self.apart.clear();
        self.failures.clear();
        (self.apart_size, self.lookups) = (0, Lookups::default());
    }

    /// What was written since the last reply is the next one.
    #[inline]
    pub(super) fn end(&mut self, shared: Option<Shared>) {
        if let Some(value) = shared {
            self.apart_size += value.memory();
            self.apart.push((self.ends.len(), Apart::Value(value)));
        }
        self.ends.push(self.bytes.len());
    }

    /// Takes those of the next reply, whose places count from the start of the first one.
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
    }
}

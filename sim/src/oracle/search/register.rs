//! The values that one document, index or item of a Bloom filter may have when a request reads it.
//!
//! A read may see any write that was sent and not refused, unless that write is known to have been replaced before the
//! read began. A write in doubt may take effect at any later time, until some read has seen it.

/// When a pipeline was sent, or when its replies arrived.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub at_us: u64,
    /// A number that identifies the pipeline.
    pub pipeline: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Register<T> {
    writes: Vec<Write<T>>,
}

#[derive(Clone, Debug)]
pub(super) struct Write<T> {
    pub(super) revision: u64,
    pub(super) value: T,
    pub(super) sent_us: u64,
    /// The replies which show that the write has taken effect, and those which show that a later one has.
    done: Vec<Moment>,
    replaced: Vec<Moment>,
}

impl<T> Register<T> {
    pub(super) fn new(initial: T) -> Self {
        let done = vec![Moment { at_us: 0, pipeline: 0 }];
        let write = Write { revision: 0, value: initial, sent_us: 0, done, replaced: Vec::new() };
        Self { writes: vec![write] }
    }

    pub(super) fn on_sent(&mut self, revision: u64, value: T, sent_us: u64) {
        self.writes.push(Write {
            revision,
            value,
            sent_us,
            done: Vec::new(),
            replaced: Vec::new(),
        });
    }

    /// Forgets a write. Returns whether a read has seen it.
    pub(super) fn on_refused(&mut self, revision: u64) -> bool {
        let at = self.writes.iter().position(|write| write.revision == revision);
        at.is_some_and(|at| !self.writes.remove(at).done.is_empty())
    }

    /// Notes that a write was the current one at some time from `sent` to `now_us`.
    pub(super) fn on_current(&mut self, revision: u64, sent: Moment, now_us: u64) {
        if self.writes.iter().all(|write| write.revision != revision) {
            return;
        }
        let reply = Moment { at_us: now_us, ..sent };
        for write in &mut self.writes {
            let was_done = precedes(&write.done, sent);
            if write.revision == revision && !was_done {
                write.done.push(reply);
            } else if write.revision != revision && was_done && !precedes(&write.replaced, sent) {
                write.replaced.push(reply);
            }
        }
    }

    /// Returns the writes that a read may see. With `has_lost`, committed writes may have been lost.
    pub(super) fn visible(&self, sent: Moment, has_lost: bool) -> impl Iterator<Item = &Write<T>> {
        self.writes.iter().filter(move |write| has_lost || !precedes(&write.replaced, sent))
    }
}

impl<T> Write<T> {
    /// Returns the first time at which the write was known to have taken effect.
    pub(super) fn done_us(&self) -> Option<u64> {
        self.done.first().map(|reply| reply.at_us)
    }
}

/// Whether one of `replies` is to a request that ran before the one of `sent`. The replies of a pipeline are judged in
/// order, so those of the same pipeline belong to earlier requests.
fn precedes(replies: &[Moment], sent: Moment) -> bool {
    replies.iter().any(|reply| reply.at_us <= sent.at_us || reply.pipeline == sent.pipeline)
}

//! How long each request of a batch took to execute, for the statistics of the client's node.
//!
//! Between nodes each time takes two bytes, whatever its value. So what a leader measures never changes the size of an
//! entry or a message:
//!
//! ```text
//!   1 bit    set for a command of a transaction; these come before the time of their EXEC
//!   5 bits   exponent
//!   10 bits  mantissa; the time is `mantissa << exponent` nanoseconds, at most 36 minutes
//! ```

use std::{
    hash::{Hash, Hasher},
    ops::Range,
};

use super::requests::Requests;
use crate::command::{Spec, spec::Run};
use base::{proto::Args, time::Instant};

const QUEUED: u16 = 1 << 15;
const MANTISSA_BITS: u32 = 10;
const MANTISSA_MAX: u64 = (1 << MANTISSA_BITS) - 1;
const NANOS_MAX: u64 = MANTISSA_MAX << 31;
/// For how many commands of transactions a client's session keeps room between batches.
const QUEUED_KEPT_MAX: usize = 1024;

/// Execution times in nanoseconds, by the index of the reply. There are none if the node that ran the requests has no
/// clock.
#[derive(Clone, Debug, Default)]
pub struct Timing {
    requests: Vec<u64>,
    /// The commands of transactions, each with the index of the reply to its EXEC.
    queued: Vec<(usize, u64)>,
    /// When the leader of a shard ran the batch, if an origin node has relayed it.
    pub ran_at: Instant,
    /// What that leader has reported with the replies.
    pub holdups: Option<Holdups>,
    /// Whether a script or transaction was killed or has reached its time limit. Not sent to other nodes.
    pub was_stopped: bool,
}

/// What may have delayed the replies to a relayed batch, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdups {
    /// The time that the shard's leader has spent in long turns meanwhile.
    pub busy_us: u32,
    /// The time in which a majority of the shard's disks completes a write.
    pub disk_us: u32,
}

/// Hashes nothing, because measured times are no part of a node's state.
impl Hash for Timing {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Timing {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Returns the times of a range of requests, as far as they are known.
    #[inline]
    #[must_use]
    pub fn of(&self, range: Range<usize>) -> &[u64] {
        self.requests.get(range.start..range.end.min(self.requests.len())).unwrap_or_default()
    }

    /// Returns the times of the commands of transaction `at`, as far as they are known.
    pub fn queued(&self, at: usize) -> impl Iterator<Item = u64> {
        let first = self.queued.partition_point(|(of, _)| *of < at);
        self.queued[first..].iter().take_while(move |(of, _)| *of == at).map(|(_, nanos)| *nanos)
    }

    /// Whether a request took at least `least` nanoseconds.
    #[inline]
    #[must_use]
    pub fn reaches(&self, least: u64) -> bool {
        self.requests.iter().any(|nanos| *nanos >= least)
    }

    /// Calls `show` for each command that took at least `least` nanoseconds. `answered` are the indexes in `requests`
    /// of those that have a reply. As in Redis, the commands of a transaction are shown in place of EXEC. But if none
    /// of them is slow on its own, EXEC is shown.
    #[cold]
    pub fn show_slow(
        &self,
        requests: &Requests,
        answered: Range<usize>,
        least: u64,
        mut show: impl FnMut(&'static Spec, Args<'_>, u64),
    ) {
        for (index, at) in answered.enumerate() {
            let nanos = self.requests.get(index).copied().unwrap_or(0);
            if nanos < least {
                continue;
            }
            let (called, args, mut is_explained) = (requests.called(at), requests.args(at), false);
            for (args, nanos) in requests.commands(at).zip(self.queued(index)) {
                // The client's node runs and times the server commands of a transaction.
                if let Ok(called) = Spec::of(args)
                    && nanos >= least
                    && !matches!(called.run, Run::Never)
                {
                    show(called, args, nanos);
                    is_explained = true;
                }
            }
            if !is_explained {
                show(called, if called.name == "exec" { args.first(1) } else { args }, nanos);
            }
        }
    }

    /// Adds to the time of request `at`, which runs in several parts.
    pub fn add(&mut self, at: usize, nanos: u64) {
        self.requests.resize(self.requests.len().max(at + 1), 0);
        self.requests[at] = self.requests[at].saturating_add(nanos);
    }

    /// Adds the times of request `from` of `other` to those of request `at`.
    pub fn add_from(&mut self, at: usize, other: &Self, from: usize) {
        let Some(nanos) = other.requests.get(from) else { return };
        self.add(at, *nanos);
        if !other.queued.is_empty() {
            let place = self.queued.partition_point(|(of, _)| *of <= at);
            self.queued.splice(place..place, other.queued(from).map(|nanos| (at, nanos)));
        }
    }

    /// Removes and returns the times of the first `count` requests.
    #[must_use]
    pub fn take_first(&mut self, count: usize) -> Self {
        let requests = self.requests.split_off(count.min(self.requests.len()));
        let mut queued = self.queued.split_off(self.queued.partition_point(|(of, _)| *of < count));
        queued.iter_mut().for_each(|(of, _)| *of -= count);
        std::mem::replace(self, Self { requests, queued, ..*self })
    }

    pub fn clear(&mut self) {
        self.was_stopped = false;
        self.requests.clear();
        self.queued.clear();
        self.queued.shrink_to(QUEUED_KEPT_MAX);
        self.holdups = None;
    }

    /// Returns the times in the format of the module's comment.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        if self.queued.is_empty() {
            let pairs = self.requests.iter().map(|nanos| pack(*nanos).to_le_bytes());
            return Vec::from_iter(pairs).into_flattened();
        }
        let all = self.requests.iter().enumerate().flat_map(|(at, nanos)| {
            self.queued(at).map(|nanos| pack(nanos) | QUEUED).chain([pack(*nanos)])
        });
        all.flat_map(u16::to_le_bytes).collect()
    }

    /// Replaces the times by those that [`Timing::encode`] has written.
    pub fn decode(&mut self, bytes: &[u8]) {
        self.clear();
        for packed in bytes.as_chunks().0.iter().copied().map(u16::from_le_bytes) {
            let nanos = (u64::from(packed) & MANTISSA_MAX) << ((packed & !QUEUED) >> MANTISSA_BITS);
            if packed & QUEUED == 0 { self.push(nanos) } else { self.push_queued(nanos) }
        }
    }

    /// Adds the time of the next request.
    #[inline(always)]
    pub(super) fn push(&mut self, nanos: u64) {
        self.requests.push(nanos);
    }

    /// Adds the time of a command of the next request, which is a transaction.
    #[inline]
    pub(super) fn push_queued(&mut self, nanos: u64) {
        self.queued.push((self.requests.len(), nanos));
    }

    /// Drops the commands of the next request, which is undone.
    pub(super) fn retract(&mut self) {
        self.queued.truncate(self.queued.partition_point(|(of, _)| *of < self.requests.len()));
    }
}

#[inline]
fn pack(nanos: u64) -> u16 {
    let nanos = nanos.min(NANOS_MAX);
    let exponent = (nanos | MANTISSA_MAX).ilog2() + 1 - MANTISSA_BITS;
    (exponent << MANTISSA_BITS) as u16 | (nanos >> exponent) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy_of(timing: &Timing) -> Timing {
        let mut copy = Timing::default();
        copy.decode(&timing.encode());
        copy
    }

    #[test]
    fn a_time_takes_two_bytes_and_loses_at_most_a_fifth_of_a_percent() {
        for nanos in (0..41).flat_map(|bits| [(1 << bits) - 1, 1 << bits, (1 << bits) + 77]) {
            let mut timing = Timing::default();
            timing.push(nanos);
            let read = copy_of(&timing).requests[0];
            assert!(read <= nanos && nanos - read <= nanos / 500, "{nanos} became {read}");
            assert_eq!(timing.encode().len(), 2);
        }
        assert_eq!(pack(u64::MAX), !QUEUED);
    }

    #[test]
    fn the_room_for_a_large_transaction_is_not_kept() {
        let mut timing = Timing::default();
        (0..100_000).for_each(|nanos| timing.push_queued(nanos));
        timing.clear();
        assert!(timing.queued.capacity() < 2 * QUEUED_KEPT_MAX);
    }

    #[test]
    fn the_commands_of_a_transaction_stay_with_it() {
        let mut shard = Timing::default();
        shard.push(5);
        [1, 2].into_iter().for_each(|nanos| shard.push_queued(nanos));
        shard.push(4);
        shard.push_queued(9);
        shard.retract();
        let (shard, mut all) = (copy_of(&shard), Timing::default());
        for (at, from) in [(2, 1), (0, 0), (0, 0)] {
            all.add_from(at, &shard, from);
        }
        let first = all.take_first(2);
        assert_eq!((first.requests, first.queued), (vec![10, 0], vec![]));
        assert_eq!((all.requests, all.queued), (vec![4], vec![(0, 1), (0, 2)]));
    }
}

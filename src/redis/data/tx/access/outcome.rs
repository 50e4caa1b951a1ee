//! What the requests of a [`Tx`](super::Tx) add up to: the newest change that they have seen, their work, and counts.

use crate::tx::waiters::Wait;
use base::record::Version;

/// The work limit of one turn: processing this many keys, or `TURN_BYTES` bytes, takes a few milliseconds. A request of
/// a few bytes can cause that much work without it showing in the size of its reply or its changes.
pub(super) const TURN_KEYS: usize = 75_000;
const TURN_BYTES: usize = 32 * 1024 * 1024;

/// The results of a `Tx`, apart from its replies and changes.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The version of the newest change that the requests have made or seen. Their replies may be sent only when that
    /// change is committed (L3).
    pub saw: Version,
    pub expired: Expired,
    /// Whether the changes may contain a [`Flush`](crate::audit::Flush) note.
    pub has_signed: bool,
    /// Whether the last request has stopped because of [`Options::in_flight`](super::Options::in_flight).
    pub has_met_in_flight: bool,
    /// What the last request waits for, if it has blocked.
    pub wait: Option<Wait>,
    /// Whether a reply depends on something that a follower can't reproduce: the subscriber counts, this node's INFO or
    /// its running clock. Whoever logs the replies clears this after each.
    pub is_unrepeatable: bool,
    /// The hits and misses of the batch so far.
    pub(in crate::tx) lookups: Lookups,
    pub(in crate::tx) work: Work,
    /// The time that the commands have waited for the scratch file. It is no part of `work`, which limits scripts.
    pub(super) waited_nanos: u64,
    /// The time that a search has taken before its request ran again.
    pub(crate) search_nanos: u64,
}

/// The numbers of keys and of bytes that commands have processed.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::tx) struct Work {
    pub(in crate::tx) keys: usize,
    pub(in crate::tx) bytes: usize,
}

impl Work {
    pub(in crate::tx) const fn since(self, earlier: Self) -> Self {
        Self { keys: self.keys - earlier.keys, bytes: self.bytes - earlier.bytes }
    }
}

impl Outcome {
    /// Makes the replies wait for the commit of the change with this version.
    #[inline(always)]
    pub(super) fn see(&mut self, version: Version) {
        self.saw = self.saw.max(version);
    }

    /// Records that a command has processed `keys` keys and `bytes` bytes, which decides when the turn ends. Work that
    /// has to stop at a limit is charged to the meter instead.
    #[inline]
    pub(crate) const fn charge(&mut self, keys: usize, bytes: usize) {
        self.work.keys = self.work.keys.saturating_add(keys);
        self.work.bytes = self.work.bytes.saturating_add(bytes);
    }

    /// Ends the turn after the running request.
    #[inline]
    pub(crate) const fn end_turn(&mut self) {
        self.charge(TURN_KEYS + 1, 0);
    }

    /// Whether the requests have done enough work for one turn.
    #[inline]
    #[must_use]
    pub const fn has_done_enough(&self) -> bool {
        self.work.keys > TURN_KEYS || self.work.bytes > TURN_BYTES
    }

    /// Has the command that has just blocked run again after `ms`, even if its keys have not changed.
    pub(crate) const fn recheck_after(&mut self, ms: u64) {
        if let Some(wait) = &mut self.wait {
            wait.recheck_ms = Some(ms);
        }
    }
}

/// The numbers of keys and of hash fields that a leader has expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Expired {
    pub keys: u64,
    pub fields: u64,
}

impl std::ops::AddAssign for Expired {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.fields += other.fields;
    }
}

/// How many keys were found by reads, and how many were not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lookups {
    pub hits: u32,
    pub misses: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_ends_beyond_either_limit_or_on_demand() {
        for (keys, bytes) in [(1, 0), (0, 1), (usize::MAX, usize::MAX)] {
            let mut outcome = Outcome::default();
            outcome.charge(TURN_KEYS, TURN_BYTES);
            assert!(!outcome.has_done_enough());
            outcome.charge(keys, bytes);
            assert!(outcome.has_done_enough());
        }
        let mut outcome = Outcome::default();
        outcome.end_turn();
        assert!(outcome.has_done_enough());
    }

    #[test]
    fn the_replies_wait_for_the_newest_change_that_was_seen() {
        let mut outcome = Outcome::default();
        [3, 9, 5].into_iter().for_each(|bits| outcome.see(Version::from_bits(bits)));
        assert_eq!(outcome.saw, Version::from_bits(9));
    }
}

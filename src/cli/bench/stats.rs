//! The counts and latencies of a measurement.

use std::{collections::BTreeMap, time::Duration};

use hdrhistogram::Histogram;

use super::workload::RequestKind;

/// The highest latency that can be recorded, in microseconds. Longer ones are recorded as this.
const LATENCY_MAX_US: u64 = 120_000_000;
/// Significant digits of a latency.
const DIGITS: u8 = 3;
/// Maximum number of distinct error texts that are counted separately. Further ones are counted together.
const KINDS_MAX: usize = 16;
const OTHERS: &str = "others";
/// Error texts are cut to this many characters before they are compared.
const KIND_SIZE_MAX: usize = 100;

#[derive(Clone, Debug)]
pub(super) struct Stats {
    pub(super) reads: Histogram<u64>,
    pub(super) writes: Histogram<u64>,
    /// Number of reads of keys that do not exist.
    pub(super) misses: u64,
    /// Number of failed requests, by error text.
    pub(super) errors: BTreeMap<String, u64>,
    /// Number of requests that were due but never sent, because no connection was free.
    pub(super) unsent: u64,
    pub(super) elapsed: Duration,
    /// The longest time without a success.
    pub(super) pause: Duration,
}

impl Stats {
    pub(super) fn new() -> Self {
        let empty = Histogram::new_with_bounds(1, LATENCY_MAX_US, DIGITS);
        let empty = empty.expect("these bounds make a histogram");
        Self {
            reads: empty.clone(),
            writes: empty,
            misses: 0,
            errors: BTreeMap::new(),
            unsent: 0,
            elapsed: Duration::ZERO,
            pause: Duration::ZERO,
        }
    }

    /// Counts `times` successes that took equally long.
    pub(super) fn succeed(&mut self, kind: RequestKind, took: Duration, times: u64) {
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        match kind {
            RequestKind::Read => self.reads.saturating_record_n(took, times),
            RequestKind::Write => self.writes.saturating_record_n(took, times),
        }
    }

    pub(super) fn fail(&mut self, why: &str) {
        self.fail_times(why, 1);
    }

    pub(super) fn fail_times(&mut self, why: &str, times: u64) {
        if times == 0 {
            return;
        }
        let why: String = why.chars().take(KIND_SIZE_MAX).collect();
        let known = self.errors.contains_key(&why) || self.errors.len() < KINDS_MAX;
        *self.errors.entry(if known { why } else { OTHERS.to_owned() }).or_insert(0) += times;
    }

    /// Adds a later measurement.
    pub(super) fn add(&mut self, other: &Self) {
        self.elapsed += other.elapsed;
        self.pause = self.pause.max(other.pause);
        self.reads.add(&other.reads).expect("all have the same bounds");
        self.writes.add(&other.writes).expect("all have the same bounds");
        self.misses += other.misses;
        self.unsent += other.unsent;
        other.errors.iter().for_each(|(why, times)| self.fail_times(why, *times));
    }

    /// The number of successes.
    pub(super) fn done(&self) -> u64 {
        self.reads.len() + self.writes.len()
    }

    pub(super) fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    /// Successes per second.
    pub(super) fn rate(&self) -> f64 {
        let seconds = self.elapsed.as_secs_f64();
        if seconds > 0.0 { self.done() as f64 / seconds } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_never_lost_however_many_kinds_there_are() {
        let mut stats = Stats::new();
        for kind in 0..100 {
            stats.fail(&format!("ERR {kind}"));
            stats.fail(&"long ".repeat(100));
        }
        assert_eq!(stats.failed(), 200);
        assert_eq!(stats.errors.len(), KINDS_MAX + 1);
        let mut all = Stats::new();
        all.fail("ERR 0");
        all.add(&stats);
        assert_eq!((all.failed(), all.errors["ERR 0"]), (201, 2));
    }

    #[test]
    fn rates_are_of_successes() {
        let mut one = Stats::new();
        one.succeed(RequestKind::Read, Duration::from_micros(100), 1);
        one.succeed(RequestKind::Write, Duration::from_secs(9_999), 1);
        one.fail("ERR");
        one.elapsed = Duration::from_secs(2);
        let mut all = one.clone();
        all.add(&one);
        assert!((all.rate() - 1.0).abs() < 1e-9);
        assert_eq!((all.done(), all.failed()), (4, 2));
        assert_eq!(all.reads.value_at_quantile(0.5), 100);
        assert!(all.writes.max() >= LATENCY_MAX_US, "the longest is kept");
    }
}

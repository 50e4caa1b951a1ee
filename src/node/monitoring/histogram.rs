//! A histogram for Prometheus of all durations since the node started. Each bucket's upper bound is twice the previous
//! one.

/// Upper bound of the first bucket, in microseconds. The second to last bucket ends at 16 seconds.
const FIRST: u64 = 125;
const BUCKETS: usize = 19;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Histogram {
    counts: [u64; BUCKETS],
    pub(crate) sum_us: u64,
    pub(crate) max_us: u64,
}

impl Histogram {
    #[inline]
    pub fn record(&mut self, micros: u64, times: u64) {
        let bucket = u64::BITS - (micros.saturating_sub(1) / FIRST).leading_zeros();
        self.counts[(bucket as usize).min(BUCKETS - 1)] += times;
        self.sum_us += micros * times;
        self.max_us = self.max_us.max(micros);
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    pub fn mean_us(&self) -> u64 {
        self.sum_us / self.count().max(1)
    }

    /// Returns each bucket's upper bound in microseconds, with the number of durations that were at most that long.
    pub(crate) fn bounds(&self) -> impl Iterator<Item = (u64, u64)> {
        (0..BUCKETS - 1).map(|bucket| (FIRST << bucket, self.counts[..=bucket].iter().sum()))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let mut histogram = super::Histogram::default();
        [0, 125, 126, 250, 251, 1 << 40].into_iter().for_each(|micros| histogram.record(micros, 2));
        let bounds: Vec<_> = histogram.bounds().collect();
        assert_eq!(bounds[..3], [(125, 4), (250, 8), (500, 10)]);
        assert_eq!((bounds.last(), histogram.count()), (Some(&(16_384_000, 10)), 12));
    }
}

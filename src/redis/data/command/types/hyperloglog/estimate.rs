//! Maps elements to registers, and estimates the count from the registers.
//!
//! The hash is MurmurHash64A with Redis' seed. The estimator is the improved one of Otmar Ertl, "New cardinality
//! estimation algorithms for HyperLogLog sketches". Both must give the same results as Redis, bit for bit.

use crate::command::types::murmur::murmur;

const INDEX_BITS: u32 = 14;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;
/// Number of bits of a hash that don't select the register.
const OTHER_BITS: usize = 64 - INDEX_BITS as usize;
const SEED: u64 = 0xadc8_3b19;

/// How many registers have each value.
pub(super) type Histogram = [u32; 64];

/// Returns the index of an element's register, and the minimum value that the register must have after adding the
/// element.
pub(super) fn observe(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element, SEED);
    let zeros = (hash >> INDEX_BITS | 1 << OTHER_BITS).trailing_zeros();
    (hash as usize % REGISTERS, zeros as u8 + 1)
}

pub(super) fn count(histogram: &Histogram) -> i64 {
    let all = REGISTERS as f64;
    let full = all * tau((all - f64::from(histogram[OTHER_BITS + 1])) / all);
    let between = histogram[1..=OTHER_BITS].iter().rev();
    let sum = between.fold(full, |sum, registers| (sum + f64::from(*registers)) * 0.5);
    let sum = sum + all * sigma(f64::from(histogram[0]) / all);
    (0.5 * std::f64::consts::LOG2_E * all * all / sum).round() as i64
}

/// The correction for the share of registers that are zero.
fn sigma(share: f64) -> f64 {
    if share >= 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut power, mut weight) = (share, share, 1.0);
    loop {
        power *= power;
        let next = sum + power * weight;
        if next <= sum {
            return sum;
        }
        (sum, weight) = (next, 2.0 * weight);
    }
}

/// The correction for registers that have the maximum value. `share` is the fraction of all other registers.
fn tau(share: f64) -> f64 {
    if share <= 0.0 || share >= 1.0 {
        return 0.0;
    }
    let (mut sum, mut root, mut weight) = (1.0 - share, share, 1.0);
    loop {
        (root, weight) = (root.sqrt(), 0.5 * weight);
        let next = sum - (1.0 - root) * (1.0 - root) * weight;
        if next >= sum {
            return sum / 3.0;
        }
        sum = next;
    }
}

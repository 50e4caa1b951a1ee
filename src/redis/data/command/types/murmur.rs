//! MurmurHash64A, with which Redis hashes the items of HyperLogLogs and Bloom filters.

pub(super) const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;

#[inline]
pub(super) fn murmur(bytes: &[u8], seed: u64) -> u64 {
    let times = |number: u64| number.wrapping_mul(MULTIPLIER);
    let fold = |number: u64| number ^ number >> 47;
    let (words, rest) = bytes.as_chunks();
    let mut hash = seed ^ times(bytes.len() as u64);
    for word in words {
        hash = times(hash ^ times(fold(times(u64::from_le_bytes(*word)))));
    }
    if !rest.is_empty() {
        hash = times(hash ^ rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    fold(times(fold(hash)))
}

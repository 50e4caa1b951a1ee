//! The registers of a HyperLogLog, for commands that process all of them. They stay packed as in the dense encoding, so
//! that one operation on a word handles eight.

use super::estimate::{Histogram, REGISTERS};

const BITS: usize = 6;
const PER_WORD: usize = 8;
/// The size of a word in the dense encoding.
const WORD_SIZE: usize = PER_WORD * BITS / 8;
pub(super) const PACKED_SIZE: usize = REGISTERS / PER_WORD * WORD_SIZE;
/// The highest bit of each register in a word.
const HIGH_BITS: u64 = 0o4040_4040_4040_4040;

/// Each word has its registers in its lowest 48 bits.
pub(super) struct Registers([u64; REGISTERS / PER_WORD]);

impl Registers {
    pub(super) const fn new() -> Self {
        Self([0; REGISTERS / PER_WORD])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u8> {
        self.0.iter().flat_map(|word| unpack(*word))
    }

    /// Calls `visit` with the index and the value of each register that is not zero, in order.
    pub(super) fn for_each_set(&self, mut visit: impl FnMut(usize, u8)) {
        for (at, mut word) in self.0.iter().copied().enumerate() {
            while word != 0 {
                let place = word.trailing_zeros() as usize / BITS;
                visit(at * PER_WORD + place, (word >> (place * BITS)) as u8 & 0x3f);
                word &= !(0x3f << (place * BITS));
            }
        }
    }

    /// Sets a register to `value`, if that is higher.
    pub(super) fn raise(&mut self, (index, value): (usize, u8)) {
        let word = &mut self.0[index / PER_WORD];
        *word = max_of_each(*word, u64::from(value) << (index % PER_WORD * BITS));
    }

    /// Raises each register to its value in the dense encoding `packed`.
    pub(super) fn merge(&mut self, packed: &[u8]) {
        for (word, other) in self.0.iter_mut().zip(words(packed)) {
            *word = max_of_each(*word, other);
        }
    }

    /// Appends the dense encoding.
    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + PACKED_SIZE, 0);
        for (bytes, word) in out[start..].as_chunks_mut::<WORD_SIZE>().0.iter_mut().zip(&self.0) {
            bytes.copy_from_slice(&word.to_le_bytes()[..WORD_SIZE]);
        }
    }

    pub(super) fn histogram(&self) -> Histogram {
        histogram(self.0.iter().copied())
    }
}

/// Iterates over the words of a dense encoding.
pub(super) fn words(packed: &[u8]) -> impl Iterator<Item = u64> {
    let words = packed.as_chunks::<WORD_SIZE>().0.iter();
    words.map(|&[a, b, c, d, e, f]| u64::from_le_bytes([a, b, c, d, e, f, 0, 0]))
}

pub(super) fn histogram(words: impl Iterator<Item = u64>) -> Histogram {
    // Most registers have one of a few values. With one set of counters, each increment would wait for the last.
    let mut parts: [Histogram; PER_WORD] = [[0; 64]; PER_WORD];
    for word in words {
        for (part, value) in parts.iter_mut().zip(unpack(word)) {
            part[usize::from(value)] += 1;
        }
    }
    std::array::from_fn(|value| parts.iter().map(|part| part[value]).sum())
}

#[inline(always)]
fn unpack(word: u64) -> [u8; PER_WORD] {
    std::array::from_fn(|at| (word >> (at * BITS)) as u8 & 0x3f)
}

/// Returns the word in which each register has the higher of its two values.
#[inline(always)]
const fn max_of_each(one: u64, other: u64) -> u64 {
    // The high bit of a register survives the subtraction if the other five bits are at least as much in `one`.
    let by_low_bits = (one | HIGH_BITS) - (other & !HIGH_BITS);
    let is_at_least = ((one & !other) | (!(one ^ other) & by_low_bits)) & HIGH_BITS;
    let mask = (is_at_least << 1) - (is_at_least >> (BITS - 1));
    (one & mask) | (other & !mask)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_register_of_a_word_gets_the_higher_value() {
        let alternating = |even: u64, odd: u64| (even | odd << BITS) * 0o0001_0001_0001_0001;
        for (one, other) in (0..64).flat_map(|one| (0..64).map(move |other| (one, other))) {
            let word = max_of_each(alternating(one, other), alternating(other, one));
            assert_eq!(unpack(word), [one.max(other) as u8; PER_WORD]);
        }
    }
}

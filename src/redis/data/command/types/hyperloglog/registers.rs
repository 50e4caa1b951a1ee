//! The registers of a HyperLogLog, for commands that process all of them. Each takes a byte here, so that vector
//! instructions can compare and count them.

use fearless_simd::{Level, dispatch, prelude::*, u8x32, u8x64, u32x8};

use super::estimate::{Histogram, REGISTERS};

const BITS: usize = 6;
/// The number of registers in a vector, and their size in the dense encoding.
const LANES: usize = 32;
const PACKED_LANES_SIZE: usize = LANES * BITS / 8;
pub(super) const PACKED_SIZE: usize = REGISTERS * BITS / 8;
/// A histogram reads the registers in rows of two vectors, and has a counter for each place in a row. There are so few
/// rows that a counter fits into a byte.
const ROW_LANES: usize = 64;
const _: () = assert!(REGISTERS / (2 * ROW_LANES) <= u8::MAX as usize);

pub(super) struct Registers([u8; REGISTERS]);

impl Registers {
    pub(super) const fn new() -> Self {
        Self([0; REGISTERS])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u8> {
        self.0.iter().copied()
    }

    /// Calls `visit` with the index and the value of each register that is not zero, in order.
    pub(super) fn for_each_set(&self, mut visit: impl FnMut(usize, u8)) {
        for (at, eight) in self.0.as_chunks().0.iter().enumerate() {
            let mut word = u64::from_le_bytes(*eight);
            while word != 0 {
                let place = word.trailing_zeros() as usize / 8;
                visit(8 * at + place, eight[place]);
                word &= !(0xff << (8 * place));
            }
        }
    }

    /// Sets a register to `value`, if that is higher.
    pub(super) fn raise(&mut self, (index, value): (usize, u8)) {
        self.0[index] = self.0[index].max(value);
    }

    /// Raises each register to its value in the dense encoding `packed`, which has [`PACKED_SIZE`] bytes.
    pub(super) fn merge(&mut self, packed: &[u8]) {
        dispatch!(Level::new(), simd => self.merge_with(simd, packed));
    }

    /// Appends the dense encoding.
    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + PACKED_SIZE, 0);
        dispatch!(Level::new(), simd => self.pack_with(simd, &mut out[start..]));
    }

    /// Counts the registers in one pass for each value. The values lie close together, so that is faster than
    /// incrementing a counter for each register.
    pub(super) fn histogram(&self) -> Histogram {
        dispatch!(Level::new(), simd => self.histogram_with(simd))
    }

    #[inline(always)]
    fn histogram_with<S: Simd>(&self, simd: S) -> Histogram {
        let vectors = self.0.as_chunks::<ROW_LANES>().0;

        // Find the range of the values.
        let mut lowest = u8x64::splat(simd, u8::MAX);
        let mut highest = u8x64::splat(simd, 0);
        for bytes in vectors {
            let own = u8x64::load_array_ref(simd, bytes);
            lowest = lowest.min(own);
            highest = highest.max(own);
        }

        // Count each value in that range.
        let mut histogram: Histogram = [0; _];
        for value in lowest.reduce_min()..=highest.reduce_max() {
            let mut counters = [u8x64::splat(simd, 0); 2];
            for row in vectors.as_chunks::<2>().0 {
                for (counter, bytes) in counters.iter_mut().zip(row) {
                    let is_equal = u8x64::load_array_ref(simd, bytes).simd_eq(value);
                    *counter = is_equal.select(*counter + 1, *counter);
                }
            }
            let counts = counters.iter().flat_map(|counter| counter.as_array());
            histogram[usize::from(value)] = counts.map(|count| u32::from(*count)).sum();
        }
        histogram
    }

    #[inline(always)]
    fn merge_with<S: Simd>(&mut self, simd: S, packed: &[u8]) {
        // Three bytes hold four registers. The swizzle gives each such group a word of its own.
        let groups = u8x32::from_fn(simd, |lane| (lane / 4 * 3 + lane % 4) as u8);

        // A vector is wider than its registers are in the encoding, so the last one is read from a padded copy.
        let mut last = [0; LANES];
        last[..PACKED_LANES_SIZE].copy_from_slice(&packed[PACKED_SIZE - PACKED_LANES_SIZE..]);

        for (at, own) in self.0.as_chunks_mut::<LANES>().0.iter_mut().enumerate() {
            let bytes = packed[at * PACKED_LANES_SIZE..].first_chunk().unwrap_or(&last);
            let words: u32x8<S> = u8x32::load_array_ref(simd, bytes).swizzle_dyn(groups).bitcast();
            let spread = (words & 0x3f)
                | ((words << 2) & 0x3f00)
                | ((words << 4) & 0x3f_0000)
                | ((words << 6) & 0x3f00_0000);
            let other: u8x32<S> = spread.bitcast();
            *own = u8x32::load_array_ref(simd, own).max(other).to_array();
        }
    }

    #[inline(always)]
    fn pack_with<S: Simd>(&self, simd: S, packed: &mut [u8]) {
        // The swizzle drops the highest byte of each word, which is empty once its four registers are joined.
        let groups = u8x32::from_fn(simd, |lane| ((lane / 3 * 4 + lane % 3) % LANES) as u8);
        let packed = packed.as_chunks_mut::<PACKED_LANES_SIZE>().0;
        for (bytes, own) in packed.iter_mut().zip(self.0.as_chunks::<LANES>().0) {
            let words: u32x8<S> = u8x32::load_array_ref(simd, own).bitcast();
            let joined = (words & 0x3f)
                | ((words >> 2) & 0xfc0)
                | ((words >> 4) & 0x3_f000)
                | ((words >> 6) & 0xfc_0000);
            let joined: u8x32<S> = joined.bitcast();
            bytes.copy_from_slice(&joined.swizzle_dyn(groups).to_array()[..PACKED_LANES_SIZE]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::rng::Rng;

    #[test]
    fn all_processors_read_and_write_the_dense_encoding() {
        let rng = &mut Rng::new(1);
        let packed = Vec::from_iter((0..PACKED_SIZE).map(|_| rng.bits() as u8));
        let bit = |at: usize| packed[at / 8] >> (at % 8) & 1;
        let value = |index: usize| (0..BITS).map(|at| bit(index * BITS + at) << at).sum::<u8>();
        for level in [Level::baseline(), Level::new()] {
            let registers = &mut Registers::new();
            dispatch!(level, simd => registers.merge_with(simd, &packed));
            dispatch!(level, simd => registers.merge_with(simd, &[0; PACKED_SIZE]));
            assert!(registers.iter().eq((0..REGISTERS).map(value)));

            let mut written = vec![0; PACKED_SIZE];
            dispatch!(level, simd => registers.pack_with(simd, &mut written));
            assert_eq!(written, packed);
        }
    }

    #[test]
    fn the_histogram_counts_common_and_rare_values() {
        let registers = &mut Registers::new();
        for seen in [(0, 63), (200, 7), (REGISTERS - 1, 7)] {
            registers.raise(seen);
        }
        let mut expected: Histogram = [0; _];
        expected[0] = REGISTERS as u32 - 3;
        expected[7] = 2;
        expected[63] = 1;
        for level in [Level::baseline(), Level::new()] {
            assert_eq!(dispatch!(level, simd => registers.histogram_with(simd)), expected);
        }
    }
}

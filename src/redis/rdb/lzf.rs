//! Compresses with LZF, the format of compressed strings in RDB. `input` reads it.
//!
//! ```text
//!   000lllll, bytes                      l + 1 literal bytes
//!   lllddddd, [more u8], dddddddd        l + 2 bytes from d + 1 bytes back; if l is 7, `more` is added to it
//! ```
//! A block refers to nothing before it. So the outputs for the blocks of a string, one after the other, are the
//! compressed string. The output depends only on the block.

/// Maximum size of a block. Its positions, and the size of its output, fit in 16 bits.
pub const BLOCK_SIZE: usize = 48 * 1024;

const LITERALS_MAX: usize = 32;
const MATCH_MIN: usize = 3;
const MATCH_MAX: usize = 2 + 7 + 255;
const DISTANCE_MAX: usize = 8192;
/// The table grows with the block, because it is cleared for each.
const TABLE_LEN_MIN: usize = 256;
const TABLE_LEN_MAX: usize = 16 * 1024;
/// After each run of this many literal bytes, the search for a match takes steps that are one byte longer.
const SKIP_AFTER: usize = 128;

#[derive(Clone, Debug, Default, Hash)]
pub struct Compressor {
    /// The last position of three bytes, by their hash.
    positions: Vec<u16>,
    output: Vec<u8>,
}

impl Compressor {
    /// Replaces the output with that for a block. It may be larger than the block, by one byte in 32.
    ///
    /// # Panics
    /// If the block has more than [`BLOCK_SIZE`] bytes.
    pub fn compress(&mut self, block: &[u8]) {
        assert!(block.len() <= BLOCK_SIZE);
        let table_len = (2 * block.len()).clamp(TABLE_LEN_MIN, TABLE_LEN_MAX).next_power_of_two();
        self.positions.clear();
        self.positions.resize(table_len, 0);
        self.output.clear();
        let (mut written, mut at) = (0, 1);
        while let Some(from) = self.remember(block, at) {
            let size = common_size(&block[from..], &block[at..block.len().min(at + MATCH_MAX)]);
            if size < MATCH_MIN || at - from > DISTANCE_MAX {
                at += 1 + (at - written) / SKIP_AFTER;
                continue;
            }
            self.literals(&block[written..at]);
            self.reference(at - from, size);
            at += size;
            written = at;
            self.remember(block, at - 2);
            self.remember(block, at - 1);
        }
        self.literals(&block[written..]);
    }

    /// Returns the output for the last block.
    #[must_use]
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// Enters the three bytes from `at` on. Returns an earlier position that may have the same bytes, or `None` at the
    /// end of the block.
    #[inline]
    fn remember(&mut self, block: &[u8], at: usize) -> Option<usize> {
        let [a, b, c] = *block.get(at..)?.first_chunk::<3>()?;
        let hash = u32::from_le_bytes([a, b, c, 0]).wrapping_mul(0x9e37_79b1) >> 18;
        let slot = hash as usize & (self.positions.len() - 1);
        Some(std::mem::replace(&mut self.positions[slot], at as u16).into())
    }

    fn literals(&mut self, bytes: &[u8]) {
        for run in bytes.chunks(LITERALS_MAX) {
            self.output.push(run.len() as u8 - 1);
            self.output.extend_from_slice(run);
        }
    }

    fn reference(&mut self, distance: usize, size: usize) {
        let [high, low] = (distance as u16 - 1).to_be_bytes();
        match size - 2 {
            short @ ..7 => self.output.extend([(short as u8) << 5 | high, low]),
            long => self.output.extend([7 << 5 | high, (long - 7) as u8, low]),
        }
    }
}

/// Returns the number of equal bytes at the start of both. `later` is the shorter one.
#[inline]
fn common_size(earlier: &[u8], later: &[u8]) -> usize {
    let mut size = 0;
    while let (Some(a), Some(b)) = (earlier[size..].first_chunk(), later[size..].first_chunk()) {
        let difference = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        if difference != 0 {
            return size + difference.trailing_zeros() as usize / 8;
        }
        size += 8;
    }
    size + earlier[size..].iter().zip(&later[size..]).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use base::rng::Rng;

    use super::*;
    use crate::{input::Input, output::begin_compressed};

    /// Returns random bytes from an alphabet, mixed with copies of earlier ones at the edges of the format.
    fn draw(rng: &mut Rng) -> Vec<u8> {
        let size_max = [10, 300, 20_000, 3 * BLOCK_SIZE as u64][rng.below(4) as usize];
        let size = rng.below(size_max);
        let (alphabet, mut bytes) = (1 + rng.below(256), Vec::new());
        while bytes.len() < size as usize {
            let distance = [1, 2, 255, 256, 257, 8191, 8192, 8193][rng.below(8) as usize];
            let count = [2, 3, 8, 9, 10, 32, 33, 263, 264, 265, 700][rng.below(11) as usize];
            match bytes.len().checked_sub(distance).filter(|_| rng.below(2) == 0) {
                Some(from) => (from..from + count).for_each(|at| bytes.push(bytes[at])),
                None => bytes.extend((0..count).map(|_| rng.below(alphabet) as u8)),
            }
        }
        bytes.truncate(size as usize);
        bytes
    }

    #[test]
    fn the_reader_gets_back_what_was_compressed() {
        let mut compressor = Compressor::default();
        for seed in 0..300 {
            let (bytes, mut blocks) = (draw(&mut Rng::new(seed)), Vec::new());
            for block in bytes.chunks(BLOCK_SIZE) {
                compressor.compress(block);
                assert!(compressor.output().len() <= block.len() + block.len().div_ceil(32));
                blocks.extend_from_slice(compressor.output());
            }
            let (mut string, mut read) = (Vec::new(), Vec::new());
            begin_compressed(blocks.len(), bytes.len(), &mut string);
            string.extend(blocks);
            let is_whole = Input::new(&string[..]).string(usize::MAX, &mut read);
            assert!(is_whole.is_ok_and(|is_whole| is_whole) && read == bytes, "seed {seed}");
        }
    }

    #[test]
    fn repeated_bytes_take_three_for_each_longest_match() {
        let mut compressor = Compressor::default();
        compressor.compress(&[b'a'; 1 + 10 * MATCH_MAX]);
        assert_eq!(compressor.output(), [&[0, b'a'][..], &[0xe0, 255, 0].repeat(10)].concat());
    }
}

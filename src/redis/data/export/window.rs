//! The part of a step's output that belongs to one slice, and the compression of its strings.
//!
//! A compressed string begins with its size. So the blocks of a long one are compressed twice, first to measure them.
//! The sizes are kept until the step is complete, and a slice compresses only the blocks that it measures or writes.

use crate::rdb::{
    lzf::{BLOCK_SIZE, Compressor},
    output::{Output, begin_compressed, plain_string, short_string},
};

/// A string of fewer bytes is not compressed, as in Redis.
const COMPRESSED_SIZE_MIN: usize = 21;
/// A string is written as it is, unless its blocks shrink by this many bytes, which pay for the second size.
const SAVING_MIN: usize = 4;
/// Maximum size of a value that is copied into one buffer in order to be compressed.
pub(super) const JOINED_SIZE_MAX: usize = 1024 * 1024;
/// The work of compressing a byte, in bytes that could be written in that time.
const COMPRESSION_COST: usize = 2;

/// What is known of the strings of one step. Their blocks are numbered in the order of the output.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Compression {
    compressor: Compressor,
    /// The number of the block whose output `compressor` has.
    last: Option<usize>,
    /// The compressed size of each block that has been measured.
    sizes: Vec<u16>,
}

/// An output that drops its first `skipped` bytes, and all from the byte `end` on.
pub(super) struct Window<'o> {
    skipped: usize,
    end: usize,
    /// Number of bytes so far, including the dropped ones.
    at: usize,
    out: &'o mut Vec<u8>,
    compression: Option<&'o mut Compression>,
    /// Number of blocks so far.
    blocks: usize,
    compression_cost: usize,
}

/// What has become of a step in one slice.
pub(super) struct Outcome {
    pub(super) cost: usize,
    pub(super) has_output: bool,
    /// If the step is incomplete, the number of its bytes that have been written.
    pub(super) cut_at: Option<usize>,
}

impl<'o> Window<'o> {
    /// `skipped` bytes of the step have been written before. About `size` bytes of work are done now.
    pub(super) const fn new(
        skipped: usize,
        size: usize,
        compression: Option<&'o mut Compression>,
        out: &'o mut Vec<u8>,
    ) -> Self {
        let end = skipped.saturating_add(size);
        Self { skipped, end, at: 0, out, compression, blocks: 0, compression_cost: 0 }
    }

    pub(super) const fn compresses(&self) -> bool {
        self.compression.is_some()
    }

    pub(super) fn finish(self) -> Outcome {
        let cut_at = (self.at > self.end).then_some(self.end);
        if let (None, Some(compression)) = (cut_at, self.compression) {
            compression.last = None;
            compression.sizes.clear();
        }
        let cost = self.at.min(self.end) - self.skipped + self.compression_cost;
        Outcome { cost, has_output: self.at > 0, cut_at }
    }

    fn put_compressed(&mut self, string: &[u8], compression: &mut Compression) {
        let first = self.blocks;
        let blocks = (first..).zip(string.chunks(BLOCK_SIZE));
        self.blocks += string.len().div_ceil(BLOCK_SIZE);
        for (number, block) in blocks.clone().skip(compression.sizes.len() - first) {
            if !self.compress(number, block, compression) {
                return;
            }
            compression.sizes.push(compression.compressor.output().len() as u16);
        }
        let size: usize =
            compression.sizes[first..self.blocks].iter().map(|it| usize::from(*it)).sum();
        if size + SAVING_MIN > string.len() {
            return plain_string(string, self);
        }
        begin_compressed(size, string.len(), self);
        for (number, block) in blocks {
            let size = usize::from(compression.sizes[number]);
            if self.at + size <= self.skipped || self.at >= self.end {
                self.at += size;
            } else if self.compress(number, block, compression) {
                self.put(compression.compressor.output());
            } else {
                return;
            }
        }
    }

    /// Gives the compressor the output for a block. If the slice has had enough work, this ends the window instead, and
    /// returns false.
    fn compress(&mut self, number: usize, block: &[u8], compression: &mut Compression) -> bool {
        if compression.last == Some(number) {
            return true;
        } else if self.compression_cost >= self.end - self.skipped {
            (self.end, self.at) = (self.at, self.at + 1);
            return false;
        }
        compression.compressor.compress(block);
        compression.last = Some(number);
        self.compression_cost += COMPRESSION_COST * block.len();
        true
    }
}

impl Output for Window<'_> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        let [from, to] =
            [self.skipped, self.end].map(|edge| edge.saturating_sub(self.at).min(bytes.len()));
        self.out.extend_from_slice(&bytes[from..to]);
        self.at += bytes.len();
    }

    #[inline]
    fn put_string(&mut self, string: &[u8]) {
        let Some(compression) = self.compression.take() else { return plain_string(string, self) };
        if string.len() < COMPRESSED_SIZE_MIN {
            short_string(string, self);
        } else if self.at <= self.end {
            self.put_compressed(string, compression);
        }
        self.compression = Some(compression);
    }

    fn wants_joined(&self, size: usize) -> bool {
        self.compresses() && size <= JOINED_SIZE_MAX
    }
}

#[cfg(test)]
mod tests {
    use base::rng::Rng;

    use super::*;

    /// Returns the output of a step with these strings, and the highest cost of its slices.
    fn in_slices(strings: &[Vec<u8>], size: usize) -> (Vec<u8>, usize) {
        let (mut compression, mut out) = (Compression::default(), Vec::new());
        let (mut written, mut cost_max) = (Some(0), 0);
        while let Some(skipped) = written {
            let mut window = Window::new(skipped, size, Some(&mut compression), &mut out);
            strings.iter().for_each(|string| window.put_string(string));
            let outcome = window.finish();
            (written, cost_max) = (outcome.cut_at, cost_max.max(outcome.cost));
        }
        (out, cost_max)
    }

    #[test]
    fn slices_have_bounded_work_and_add_up_to_the_same_bytes() {
        let rng = &mut Rng::new(1);
        let mut random =
            |size, alphabet| Vec::from_iter((0..size).map(|_| rng.below(alphabet) as u8));
        let strings = [
            random(100, 2),
            vec![0; 10 * BLOCK_SIZE],
            b"-70000".to_vec(),
            random(2 * BLOCK_SIZE + 1, 256),
            random(3 * BLOCK_SIZE, 3),
            random(30, 256),
        ];
        let whole = in_slices(&strings, usize::MAX).0;
        assert!(whole.len() < 5 * BLOCK_SIZE, "{}", whole.len());
        for size in [97, 5000, 3 * BLOCK_SIZE] {
            let (sliced, cost_max) = in_slices(&strings, size);
            assert!(sliced == whole, "{size}");
            assert!(cost_max <= 2 * size + COMPRESSION_COST * BLOCK_SIZE, "{size}: {cost_max}");
        }
    }
}

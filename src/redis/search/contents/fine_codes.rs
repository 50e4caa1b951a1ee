//! Four bits for each dimension of a vector, for the vectors that their [signs](super::codes) don't rule out.
//!
//! The embeddings of many models share a large mean, so that their distances differ by less than the error of the
//! signs. A fine code has a seventh of that error. Unlike a centre, it depends on no other vector.
//!
//! Invariant: a bound depends only on its vector and the query. All processors compute the same bits.

use fearless_simd::{i16x16, i32x8, prelude::*, u8x32};
use prefetch_index::prefetch_index;

const LEVELS: f32 = 16.0;
/// The level that stands for 0.
const MIDDLE: f32 = (LEVELS - 1.0) / 2.0;
/// The distance between two levels, in standard deviations of the numbers. For normally distributed numbers, this gives
/// the least error.
const STEP: f32 = 0.3352;
/// A bound is this many deviations above the estimated cosine, which is too little in about one case of a thousand.
const DEVIATIONS: f32 = 3.0;
/// The greatest rounded number of a query. The products with the levels of 8,192 dimensions must add up to an `i32`.
const WEIGHT_MAX: f32 = 4095.0;
/// The variance that rounding adds, relative to that at a right angle.
const ROUNDING_VARIANCE: f32 = 1e-4;
/// The levels are stored in groups of this many. Each of a group's 16 words has one level from each of its quarters.
const GROUP_LEN: usize = 64;
const GROUP_SIZE: usize = GROUP_LEN / 2;
const PAGE_LEN: usize = 64;
const CACHE_LINE: usize = 64;
/// The bytes of a code after its levels: its scale and its margin.
const TRAILER_SIZE: usize = 2 * size_of::<f32>();

/// The fine codes of a field, in the order of its vectors.
#[derive(Clone, Debug)]
pub(super) struct FineCodes {
    /// The bytes of one code.
    size: usize,
    pages: Vec<Vec<u8>>,
}

/// A rotated query, whose numbers are rounded to integers, the weights.
#[derive(Debug)]
pub(super) struct FineQuery {
    weights: Vec<[[i16; GROUP_LEN / 4]; 4]>,
    /// The sum of the weights, times [`MIDDLE`].
    offset: f32,
    /// What a weight of 1 stands for.
    unit: f32,
}

impl FineCodes {
    pub(super) const fn new(dimensions: usize) -> Self {
        Self { size: dimensions.div_ceil(GROUP_LEN) * GROUP_SIZE + TRAILER_SIZE, pages: Vec::new() }
    }

    pub(super) const fn code_size(&self) -> usize {
        self.size
    }

    /// Appends the code of a rotated vector.
    pub(super) fn push(&mut self, numbers: Option<&[f32]>) {
        if self.pages.last().is_none_or(|page| page.len() == PAGE_LEN * self.size) {
            self.pages.push(Vec::with_capacity(self.size));
        }
        let page = self.pages.last_mut().expect("a page has room");
        let start = page.len();
        page.resize(start + self.size, 0);
        let Some(numbers) = numbers else { return };
        let square = product(numbers, numbers);
        let factor = (numbers.len() as f32 / square).sqrt() / STEP;
        let level = |number: &f32| (number * factor + LEVELS / 2.0).clamp(0.0, LEVELS - 1.0) as u8;
        let levels = Vec::from_iter(numbers.iter().map(level));
        let rounded = Vec::from_iter(levels.iter().map(|level| f32::from(*level) - MIDDLE));
        let scale = 1.0 / product(numbers, &rounded);
        // The error grows with the tangent of the angle between the vector and its code.
        let tangent_square = (square * product(&rounded, &rounded) * scale * scale - 1.0).max(0.0);
        let margin = DEVIATIONS * (tangent_square / numbers.len() as f32).sqrt();
        let (bytes, trailer) = page[start..].split_at_mut(self.size - TRAILER_SIZE);
        for (group, levels) in bytes.chunks_mut(GROUP_SIZE).zip(levels.chunks(GROUP_LEN)) {
            for (quarter, levels) in levels.chunks(GROUP_LEN / 4).enumerate() {
                for (word, level) in group.as_chunks_mut::<2>().0.iter_mut().zip(levels) {
                    word[quarter / 2] |= level << (quarter % 2 * 4);
                }
            }
        }
        trailer.copy_from_slice([scale, margin].map(f32::to_le_bytes).as_flattened());
    }

    /// Removes a code. The last one takes its place.
    pub(super) fn swap_remove(&mut self, at: usize) {
        let page = self.pages.last_mut().expect("there is a code");
        let last = page.split_off(page.len() - self.size);
        self.pages.pop_if(|page| page.is_empty());
        let start = at % PAGE_LEN * self.size;
        let page = self.pages.get_mut(at / PAGE_LEN);
        if let Some(code) = page.and_then(|page| page.get_mut(start..start + self.size)) {
            code.copy_from_slice(&last);
        }
    }

    /// Frees the codes from `len` on. They are unusable afterwards.
    pub(super) fn free_from(&mut self, len: usize) {
        self.pages.truncate(len.div_ceil(PAGE_LEN));
    }

    #[inline(always)]
    pub(super) fn prefetch(&self, at: usize) {
        let code = self.code(at);
        (0..code.len()).step_by(CACHE_LINE).for_each(|at| prefetch_index(code, at));
        prefetch_index(code, code.len() - 1);
    }

    /// Returns a cosine that a vector is unlikely to exceed, or `None` if the vector has no direction.
    #[inline(always)]
    pub(super) fn cosine_max<S: Simd>(&self, simd: S, at: usize, query: &FineQuery) -> Option<f32> {
        let (levels, trailer) = self.code(at).split_last_chunk::<TRAILER_SIZE>()?;
        let &[scale, margin] = trailer.as_chunks().0 else { return None };
        let (scale, margin) = (f32::from_le_bytes(scale), f32::from_le_bytes(margin));
        let estimate =
            (query.weighted_sum(simd, levels) as f32 - query.offset) * query.unit * scale;
        // The error is proportional to the sine.
        let variance = (1.0 - estimate * estimate).abs() + ROUNDING_VARIANCE;
        (scale > 0.0).then(|| estimate + margin * variance.sqrt())
    }

    #[inline(always)]
    fn code(&self, at: usize) -> &[u8] {
        &self.pages[at / PAGE_LEN][at % PAGE_LEN * self.size..][..self.size]
    }
}

impl FineQuery {
    pub(super) fn new(numbers: &[f32]) -> Self {
        let greatest = numbers.iter().fold(0.0, |greatest, number| number.abs().max(greatest));
        let unit = greatest / WEIGHT_MAX;
        let mut weights = vec![[[0; GROUP_LEN / 4]; 4]; numbers.len().div_ceil(GROUP_LEN)];
        let mut sum = 0;
        for (weight, number) in
            weights.as_flattened_mut().as_flattened_mut().iter_mut().zip(numbers)
        {
            *weight = (number / unit).round() as i16;
            sum += i32::from(*weight);
        }
        Self { weights, offset: sum as f32 * MIDDLE, unit }
    }

    /// Multiplies each level by its weight, and adds the products.
    #[inline(always)]
    fn weighted_sum<S: Simd>(&self, simd: S, levels: &[u8]) -> i32 {
        let mut sums = i32x8::splat(simd, 0);
        for (group, weights) in levels.as_chunks::<GROUP_SIZE>().0.iter().zip(&self.weights) {
            let words: i16x16<S> = u8x32::load_array_ref(simd, group).bitcast();
            for (quarter, weights) in (0_u32..).zip(weights) {
                let levels = words >> (4 * quarter) & 15;
                sums += levels.pairwise_dot_product(i16x16::load_array_ref(simd, weights));
            }
        }
        sums.reduce_sum()
    }
}

/// Returns the inner product of two vectors whose length is a multiple of 8. The sums have a fixed order.
fn product(one: &[f32], other: &[f32]) -> f32 {
    let mut lanes = [0.0; 8];
    for (one, other) in one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0) {
        lanes = std::array::from_fn(|lane| lanes[lane] + one[lane] * other[lane]);
    }
    lanes.iter().sum()
}

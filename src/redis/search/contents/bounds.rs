//! For each vector of a field, a distance to a query that it is not below, or is unlikely to be.

use fearless_simd::{f32x16, prelude::*};

/// The number of vectors in a block.
pub(super) const LANES: usize = 64;

#[derive(Debug)]
pub(crate) struct Bounds {
    pub(super) blocks: Vec<[f32; LANES]>,
    /// The least bound in each block, which may be that of an unused lane.
    least: Vec<f32>,
    len: usize,
}

impl Bounds {
    /// Returns room for the bounds of `len` vectors.
    pub(super) fn new(len: usize) -> Self {
        let count = len.div_ceil(LANES);
        Self { blocks: Vec::with_capacity(count), least: Vec::with_capacity(count), len }
    }

    /// Appends a block. No bound may be NaN.
    #[inline(always)]
    pub(super) fn push<S: Simd>(&mut self, simd: S, block: [f32; LANES]) {
        let [a, b, c, d] = [0, 1, 2, 3].map(|at| f32x16::from_slice(simd, &block[16 * at..][..16]));
        self.least.push(a.min(b).min(c.min(d)).reduce_min());
        self.blocks.push(block);
    }

    /// Returns the greatest of the `count` least bounds, where `count` is not 0. Vectors without a bound don't count,
    /// or a few of them would take the places of all candidates.
    pub(crate) fn nth_least(&self, count: usize) -> f32 {
        let mut least = Vec::with_capacity(2 * count);
        self.visit_up_to(f32::INFINITY, |_, bound, limit| {
            least.extend((bound > f32::NEG_INFINITY).then_some(bound));
            if least.len() == 2 * count {
                *limit = *least.select_nth_unstable_by(count - 1, f32::total_cmp).1;
                least.truncate(count);
            }
        });
        if least.len() < count {
            return f32::INFINITY;
        }
        *least.select_nth_unstable_by(count - 1, f32::total_cmp).1
    }

    /// Visits the position and the bound of each vector up to a limit, which `visit` may lower.
    pub(crate) fn visit_up_to(&self, mut limit: f32, mut visit: impl FnMut(usize, f32, &mut f32)) {
        for (at, (block, least)) in self.blocks.iter().zip(&self.least).enumerate() {
            if *least > limit {
                continue;
            }
            for (lane, bound) in block[..LANES.min(self.len - at * LANES)].iter().enumerate() {
                if *bound <= limit {
                    visit(at * LANES + lane, *bound, &mut limit);
                }
            }
        }
    }
}

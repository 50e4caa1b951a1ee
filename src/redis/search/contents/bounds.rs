//! For each vector of a field, a distance to a query that it is not below, or is unlikely to be.

use fearless_simd::{Level, dispatch, f32x16, prelude::*};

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
        self.least.push(least_of(simd, &block));
        self.blocks.push(block);
    }

    /// Replaces the bounds at some ascending positions, wherever `bound_at` returns one. No bound may be NaN.
    #[inline(always)]
    pub(super) fn replace<S: Simd>(
        &mut self,
        simd: S,
        positions: &[u32],
        mut bound_at: impl FnMut(usize) -> Option<f32>,
    ) {
        let block_of = |at: &u32| *at as usize / LANES;
        for some in positions.chunk_by(|one, other| block_of(one) == block_of(other)) {
            let block = &mut self.blocks[block_of(&some[0])];
            for at in some {
                let old = &mut block[*at as usize % LANES];
                *old = bound_at(*at as usize).unwrap_or(*old);
            }
            self.least[block_of(&some[0])] = least_of(simd, block);
        }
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

    /// Returns the positions of the vectors whose bound is at most `limit`.
    pub(crate) fn positions_up_to(&self, limit: f32) -> Vec<u32> {
        let mut positions = Vec::new();
        self.visit_up_to(
            limit,
            #[inline(always)]
            |at, _, _| positions.push(at as u32),
        );
        positions
    }

    /// Visits the position and the bound of each vector up to a limit, which `visit` may lower for the later blocks.
    #[inline(always)]
    pub(super) fn visit_up_to(&self, mut limit: f32, mut visit: impl FnMut(usize, f32, &mut f32)) {
        dispatch!(Level::new(), simd => for (at, (block, least)) in self.blocks.iter().zip(&self.least).enumerate() {
            if *least > limit {
                continue;
            }
            let used = u64::MAX >> (LANES - LANES.min(self.len - at * LANES));
            let mut lanes = lanes_up_to(simd, block, limit) & used;
            while lanes != 0 {
                let lane = lanes.trailing_zeros() as usize;
                visit(at * LANES + lane, block[lane], &mut limit);
                lanes &= lanes - 1;
            }
        });
    }
}

/// Returns a bit for each lane, which is set if its bound is at most `limit`.
#[inline(always)]
fn lanes_up_to<S: Simd>(simd: S, block: &[f32; LANES], limit: f32) -> u64 {
    let mut lanes = 0;
    for (at, some) in block.as_chunks().0.iter().enumerate() {
        lanes |= f32x16::load_array_ref(simd, some).simd_le(limit).to_bitmask() << (16 * at);
    }
    lanes
}

#[inline(always)]
fn least_of<S: Simd>(simd: S, block: &[f32; LANES]) -> f32 {
    let [a, b, c, d] = [0, 1, 2, 3].map(|at| f32x16::from_slice(simd, &block[16 * at..][..16]));
    a.min(b).min(c.min(d)).reduce_min()
}

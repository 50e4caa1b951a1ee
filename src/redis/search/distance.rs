//! Vectors: their number types, and the distances between them.
//!
//! Sums are kept in a fixed number of lanes, which the compiler turns into SIMD for each kind of processor. The lanes
//! are added in a fixed order, so every processor computes the same bits.
//!
//! A scan is limited by the speed of memory. So a FLOAT32 vector is stored in two halves: the upper 16 bits of each
//! number, and the lower ones. The upper half gives a lower bound for the distance, which rules out most vectors.

use std::ops::AddAssign;

use fearless_simd::{Level, dispatch, f32x16, prelude::*, u8x64, u32x16};
use prefetch_index::prefetch_index;

const LANES: usize = 16;
/// The upper halves of this many numbers fill a cache line.
const LINE: usize = 2 * LANES;
/// The upper 16 bits of a FLOAT32 differ from it by less than this fraction.
const TRUNCATION: f64 = 1.0 / 128.0;
/// The squared lengths for which neither overflow nor underflow can spoil the lower bound.
const ORDINARY_SQUARES: std::ops::Range<f64> = 1e-20..1e30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element {
    Bfloat16,
    Float16,
    Float32,
    Float64,
    Int8,
    Uint8,
}

impl Element {
    pub(crate) const ALL: [Self; 6] =
        [Self::Bfloat16, Self::Float16, Self::Float32, Self::Float64, Self::Int8, Self::Uint8];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Bfloat16 => "BFLOAT16",
            Self::Float16 => "FLOAT16",
            Self::Float32 => "FLOAT32",
            Self::Float64 => "FLOAT64",
            Self::Int8 => "INT8",
            Self::Uint8 => "UINT8",
        }
    }

    /// Appends the nearest value of this type.
    pub(crate) fn append(self, number: f64, out: &mut Vec<u8>) {
        let bits = (number as f32).to_bits();
        match self {
            Self::Bfloat16 => {
                out.extend(&bits.wrapping_add(0x7fff + (bits >> 16 & 1)).to_le_bytes()[2..])
            }
            Self::Float16 => out.extend(to_float16(number).to_le_bytes()),
            Self::Float32 => out.extend(bits.to_le_bytes()),
            Self::Float64 => out.extend(number.to_le_bytes()),
            Self::Int8 => out.push(number as i8 as u8),
            Self::Uint8 => out.push(number as u8),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    Cosine,
    InnerProduct,
    /// The square of the Euclidean distance.
    L2,
}

impl Metric {
    pub(crate) const ALL: [Self; 3] = [Self::Cosine, Self::InnerProduct, Self::L2];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Cosine => "COSINE",
            Self::InnerProduct => "IP",
            Self::L2 => "L2",
        }
    }
}

/// What the vectors of a field have in common.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    pub(crate) element: Element,
    pub(crate) dimensions: usize,
    pub(crate) metric: Metric,
}

impl Space {
    /// Returns the bytes of one vector.
    pub(crate) const fn size(self) -> usize {
        match self.element {
            Element::Int8 | Element::Uint8 => self.dimensions,
            Element::Bfloat16 | Element::Float16 => 2 * self.dimensions,
            Element::Float32 => 4 * self.dimensions,
            Element::Float64 => 8 * self.dimensions,
        }
    }

    /// Returns the upper and the lower half of a vector. Only FLOAT32 has a lower half.
    pub(crate) fn split(self, blob: &[u8]) -> (Vec<u8>, Vec<u8>) {
        if self.element != Element::Float32 {
            return (blob.to_vec(), Vec::new());
        }
        let numbers = blob.as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes));
        let half = |shift: u32| {
            let mut half = vec![0; blob.len() / 2];
            for (bytes, number) in half.as_chunks_mut().0.iter_mut().zip(numbers.clone()) {
                *bytes = ((number >> shift) as u16).to_le_bytes();
            }
            half
        };
        (half(16), half(0))
    }

    /// Converts a vector into `out`. FLOAT64 is not converted, because it is computed in its own precision.
    fn widen(self, upper: &[u8], lower: &[u8], out: &mut Vec<f32>) {
        let pairs = upper.as_chunks::<2>().0.iter().copied();
        out.clear();
        match self.element {
            Element::Bfloat16 => out.extend(pairs.map(|upper| of_halves(upper, [0; 2]))),
            Element::Float16 => out.extend(pairs.map(of_float16)),
            Element::Float32 => out.extend(
                pairs.zip(lower.as_chunks().0).map(|(upper, lower)| of_halves(upper, *lower)),
            ),
            Element::Float64 => {}
            Element::Int8 => out.extend(upper.iter().map(|byte| f32::from(*byte as i8))),
            Element::Uint8 => out.extend(upper.iter().map(|byte| f32::from(*byte))),
        }
    }
}

/// A vector as it is stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored<'a> {
    pub(crate) upper: &'a [u8],
    pub(crate) lower: &'a [u8],
    /// The square of its length.
    pub(crate) square: f64,
}

/// The vector from which distances are measured.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    space: Space,
    /// The numbers, unless they are FLOAT64.
    singles: Vec<f32>,
    /// For each whole [`LINE`] of `singles`, the numbers at even and at odd positions.
    lines: Vec<[[f32; LANES]; 2]>,
    /// The numbers, if they are FLOAT64.
    doubles: Vec<f64>,
    pub(crate) square: f64,
    pub(crate) length: f64,
}

impl Origin {
    pub(crate) fn new(space: Space, upper: &[u8], lower: &[u8]) -> Self {
        let (mut singles, mut doubles) = (Vec::new(), Vec::new());
        let square = if space.element == Element::Float64 {
            doubles.extend(upper.as_chunks().0.iter().copied().map(f64::from_le_bytes));
            sum(&doubles, &doubles, |a, b| a * b)
        } else {
            space.widen(upper, lower, &mut singles);
            sum(&singles, &singles, |a, b| a * b)
        };
        let split =
            |line: &[f32; LINE]| [0, 1].map(|odd| std::array::from_fn(|lane| line[2 * lane + odd]));
        let lines = singles.as_chunks().0.iter().map(split).collect();
        Self { space, singles, lines, doubles, square, length: square.sqrt() }
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.singles.iter().all(|number| *number == 0.0)
            && self.doubles.iter().all(|number| *number == 0.0)
    }

    /// Returns the vector with the length 1, unless it is zero or its numbers are extreme.
    pub(crate) fn direction(&self) -> Option<Vec<f32>> {
        let factor = 1.0 / self.length;
        let mut numbers = Vec::from_iter(self.singles.iter().map(|number| number * factor as f32));
        numbers.extend(self.doubles.iter().map(|number| (number * factor) as f32));
        ORDINARY_SQUARES.contains(&self.square).then_some(numbers)
    }

    pub(crate) fn distance(&self, to: Stored<'_>, scratch: &mut Vec<f32>) -> f64 {
        let is_double = self.space.element == Element::Float64;
        let doubles = to.upper.as_chunks().0;
        self.space.widen(to.upper, to.lower, scratch);
        let total = match (is_double, self.space.metric == Metric::L2) {
            (false, false) => sum(&self.singles, scratch, |a, b| a * b),
            (false, true) => sum(&self.singles, scratch, |a, b| squared(a - b)),
            (true, false) => sum(&self.doubles, doubles, |a, b| a * f64::from_le_bytes(b)),
            (true, true) => sum(&self.doubles, doubles, |a, b| squared(a - f64::from_le_bytes(b))),
        };
        self.finish(total, to.square)
    }

    /// Whether the upper half of another vector gives a [lower bound](Origin::lower_bound).
    pub(crate) fn has_lower_bounds(&self) -> bool {
        self.space.element == Element::Float32 && ORDINARY_SQUARES.contains(&self.square)
    }

    /// Whether the upper half alone proves that the distance is above `limit`.
    #[inline(always)]
    pub(crate) fn is_beyond(&self, to: Stored<'_>, limit: f64, ahead: &[u8]) -> bool {
        limit.is_finite()
            && self.has_lower_bounds()
            && f64::from(
                dispatch!(Level::new(), simd => self.lower_bound(simd, to.upper, to.square, ahead)),
            ) > limit
    }

    /// Returns a number that the distance is not below, from the upper half of a vector and the square of its length.
    /// Meanwhile prefetches `ahead`, the upper half of a later vector.
    #[inline(always)]
    pub(crate) fn lower_bound<S: Simd>(
        &self,
        simd: S,
        upper: &[u8],
        square: f64,
        ahead: &[u8],
    ) -> f32 {
        if !ORDINARY_SQUARES.contains(&square) {
            return f32::NEG_INFINITY;
        }
        // More than the relative rounding errors of this sum and of the exact one together.
        let rounding = (self.space.dimensions / LANES + 8) as f64 * 4.0 * f64::from(f32::EPSILON);
        let length = square.sqrt();
        let error = length * (TRUNCATION + rounding);
        let bound = if self.space.metric == Metric::L2 {
            // The triangle inequality.
            let rough = self.rough_sum::<S, true>(simd, upper, ahead);
            squared((rough.sqrt() * (1.0 - rounding) - error).max(0.0))
        } else {
            // The Cauchy-Schwarz inequality.
            let product_max = self.rough_sum::<S, false>(simd, upper, ahead) + self.length * error;
            let is_cosine = self.space.metric == Metric::Cosine;
            1.0 - if is_cosine { product_max / (self.length * length) } else { product_max }
        };
        // The bound stays below the distance when both are rounded.
        (bound - (bound.abs() + f64::from(f32::MIN_POSITIVE)) * 2.0 * f64::from(f32::EPSILON))
            as f32
    }

    /// Sums the squared differences, or else the products, of this vector and the upper half of another one. Each 32
    /// bits of that give two numbers, by a shift and by a mask.
    #[inline(always)]
    fn rough_sum<S: Simd, const IS_L2: bool>(&self, simd: S, upper: &[u8], ahead: &[u8]) -> f64 {
        let mut lanes = f32x16::splat(simd, 0.0);
        for (at, ([even, odd], line)) in self.lines.iter().zip(upper.as_chunks().0).enumerate() {
            // A burst of prefetches would stall the processor, so there is one for each cache line that is read.
            prefetch_index(ahead, at * size_of_val(line));
            let pairs: u32x16<S> = u8x64::load_array_ref(simd, line).bitcast();
            let (low, high): (f32x16<S>, f32x16<S>) =
                ((pairs << 16).bitcast(), (pairs & 0xffff_0000).bitcast());
            let (even, odd) =
                (f32x16::load_array_ref(simd, even), f32x16::load_array_ref(simd, odd));
            lanes += if IS_L2 {
                squared(even - low) + squared(odd - high)
            } else {
                even * low + odd * high
            };
        }
        let (low, high) = lanes.split();
        let (low, high) = (low + high).split();
        let quarters = (low + high).to_array();
        let mut sum = f64::from((quarters[0] + quarters[2]) + (quarters[1] + quarters[3]));
        let done = self.lines.len() * LINE;
        for (a, b) in self.singles[done..].iter().zip(&upper.as_chunks().0[done..]) {
            let b = of_halves(*b, [0; 2]);
            sum += f64::from(if IS_L2 { squared(a - b) } else { a * b });
        }
        sum
    }

    fn finish(&self, total: f64, square: f64) -> f64 {
        let distance = match self.space.metric {
            Metric::Cosine if self.square == 0.0 || square == 0.0 => 1.0,
            Metric::Cosine => 1.0 - (total / (self.square * square).sqrt()).clamp(-1.0, 1.0),
            Metric::InnerProduct => 1.0 - total,
            Metric::L2 => total,
        };
        if self.space.element == Element::Float64 { distance } else { f64::from(distance as f32) }
    }
}

#[inline(always)]
fn squared<F: Copy + std::ops::Mul<Output = F>>(number: F) -> F {
    number * number
}

fn sum<F, T: Copy>(a: &[F], b: &[T], term: impl Fn(F, T) -> F) -> f64
where
    F: AddAssign + Copy + Default + Into<f64>,
{
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks(), b.as_chunks());
    let rest = a_rest.iter().zip(b_rest).map(|(a, b)| term(*a, *b));
    let lanes = dispatch!(Level::new(), _ => sum_lanes(a, b, &term));
    lanes.into_iter().chain(rest).map(Into::into).sum()
}

#[inline(always)]
fn sum_lanes<F, T: Copy>(a: &[[F; LANES]], b: &[[T; LANES]], term: impl Fn(F, T) -> F) -> [F; LANES]
where
    F: AddAssign + Copy + Default,
{
    let mut lanes = [F::default(); LANES];
    for (a, b) in a.iter().zip(b) {
        for lane in 0..LANES {
            lanes[lane] += term(a[lane], b[lane]);
        }
    }
    lanes
}

fn of_halves(upper: [u8; 2], lower: [u8; 2]) -> f32 {
    f32::from_bits(
        u32::from(u16::from_le_bytes(upper)) << 16 | u32::from(u16::from_le_bytes(lower)),
    )
}

fn of_float16(bytes: [u8; 2]) -> f32 {
    let bits = u32::from(u16::from_le_bytes(bytes));
    let shifted = (bits & 0x7fff) << 13;
    let magnitude = match bits & 0x7c00 {
        0 => ((bits & 0x3ff) as f32 / (1 << 24) as f32).to_bits(),
        0x7c00 => shifted | 0x7f80_0000,
        _ => shifted + ((127 - 15) << 23),
    };
    f32::from_bits(magnitude | (bits & 0x8000) << 16)
}

fn to_float16(number: f64) -> u16 {
    let magnitude = number.abs().min(65536.0);
    let exponent = ((magnitude.to_bits() >> 52) as i32 - 1023).max(-14);
    let unit = f64::from_bits(((exponent - 10 + 1023) as u64) << 52);
    // The leading bit of the significand carries into the exponent.
    let bits = (((exponent + 14) as u16) << 10) + (magnitude / unit).round_ties_even() as u16;
    bits | u16::from(number.is_sign_negative()) << 15
}

#[cfg(test)]
mod tests {
    use base::rng::Rng;

    use super::*;

    #[test]
    fn every_float16_converts_back() {
        assert_eq!(of_float16(0xc100_u16.to_le_bytes()), -2.5);
        for bits in 0..=u16::MAX {
            let number = of_float16(bits.to_le_bytes());
            assert!(number.is_nan() || to_float16(number.into()) == bits, "{bits:x}");
        }
    }

    #[test]
    fn the_lower_bound_is_never_above_the_distance() {
        let mut rng = Rng::new(1);
        let mut ruled_out = 0;
        for round in 0..6000 {
            let space = Space {
                element: Element::Float32,
                dimensions: 1 + round % 100,
                metric: Metric::ALL[round % 3],
            };
            // The first mask gives numbers that lose the most by truncation.
            let (mask, ones) = [(0x80_0000, 0xffff), (0x80ff_ffff, 0)][rng.below(2) as usize];
            let [a, b] = [(); 2].map(|()| {
                let exponent = (55 + rng.below(16) as u32) << 24;
                let numbers =
                    (0..space.dimensions).map(|_| rng.bits() as u32 & mask | ones | exponent);
                space.split(&numbers.flat_map(u32::to_le_bytes).collect::<Vec<_>>())
            });
            let origin = Origin::new(space, &a.0, &a.1);
            let stored =
                Stored { upper: &b.0, lower: &b.1, square: Origin::new(space, &b.0, &b.1).square };
            let distance = origin.distance(stored, &mut Vec::new());
            assert!(!origin.is_beyond(stored, distance, &[]), "round {round}");
            ruled_out +=
                usize::from(origin.is_beyond(stored, distance - distance.abs() / 2.0, &[]));
        }
        assert!(ruled_out > 5000, "{ruled_out}");
    }
}

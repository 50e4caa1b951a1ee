//! Points on the earth, the grid cells that their scores encode, and distances.
//!
//! The constants and the order of operations give the same results as Redis, down to the last bit.

use std::{f64::consts::PI, ops::Range};

const LONGITUDE_MAX: f64 = 180.0;
/// The latitude up to which the Mercator projection is a square.
const LATITUDE_MAX: f64 = 85.051_128_78;
pub(super) const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
pub(super) const RADIANS_PER_DEGREE: f64 = PI / 180.0;
/// Number of bits of each coordinate in a score.
pub(super) const LEVEL_MAX: u32 = 26;
const BASE_32: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";

/// A longitude and a latitude, in degrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// A cell of the grid that has 2^`level` columns and as many rows. As in Redis, a point on the eastern or northern
/// edge of the map is in a cell beyond the grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    column: u32,
    row: u32,
    level: u32,
}

impl Point {
    /// Like [`Point::of`] for a score that ZADD may have stored. One that is negative or exceeds 64 bits has no point.
    pub(super) fn of_any(score: f64) -> Option<Self> {
        (0.0..u64::MAX as f64).contains(&score).then(|| Self::of(score))
    }

    /// Returns the centre of the cell that `score` encodes. Every score yields valid coordinates.
    pub(super) fn of(score: f64) -> Self {
        let bits = score as u64;
        let cell = Cell { column: gather(bits >> 1), row: gather(bits), level: LEVEL_MAX };
        let middle =
            |edges: Range<f64>, max: f64| ((edges.start + edges.end) / 2.0).clamp(-max, max);
        Self {
            longitude: middle(cell.longitudes(), LONGITUDE_MAX),
            latitude: middle(cell.latitudes(), LATITUDE_MAX),
        }
    }

    pub(super) fn is_on_the_map(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    pub(super) fn score(self) -> f64 {
        self.cell(LEVEL_MAX).scores().start
    }

    pub(super) fn cell(self, level: u32) -> Cell {
        self.cell_of_map(level, LATITUDE_MAX)
    }

    /// Returns the standard geohash, whose latitudes range up to the poles. A score has no bits for its last character.
    pub(super) fn geohash(self) -> [u8; 11] {
        let bits = self.cell_of_map(LEVEL_MAX, 90.0).bits();
        std::array::from_fn(|at| {
            BASE_32[47_usize.checked_sub(5 * at).map_or(0, |shift| (bits >> shift) as usize % 32)]
        })
    }

    /// Returns the great-circle distance in metres, by the haversine formula.
    pub(super) fn distance_m(self, to: Self) -> f64 {
        let half_sine = |from: f64, to: f64| {
            ((to * RADIANS_PER_DEGREE - from * RADIANS_PER_DEGREE) / 2.0).sin()
        };
        let east = half_sine(self.longitude, to.longitude);
        if east == 0.0 {
            return self.north_south_m(to);
        }
        let north = half_sine(self.latitude, to.latitude);
        let [own, other] = [self, to].map(|point| (point.latitude * RADIANS_PER_DEGREE).cos());
        2.0 * EARTH_RADIUS_M * (north * north + own * other * east * east).sqrt().min(1.0).asin()
    }

    /// Returns the distance between the latitudes of the two points, in metres.
    pub(super) fn north_south_m(self, to: Self) -> f64 {
        EARTH_RADIUS_M
            * (to.latitude * RADIANS_PER_DEGREE - self.latitude * RADIANS_PER_DEGREE).abs()
    }

    fn cell_of_map(self, level: u32, latitude_max: f64) -> Cell {
        let index =
            |degrees: f64, max: f64| ((degrees + max) / (2.0 * max) * f64::from(1 << level)) as u32;
        Cell {
            column: index(self.longitude, LONGITUDE_MAX),
            row: index(self.latitude, latitude_max),
            level,
        }
    }
}

impl Cell {
    /// Returns the cell at this offset. The grid wraps around in both directions.
    pub(super) fn moved(self, east: i32, north: i32) -> Self {
        let step = |index: u32, by| {
            if by == 0 { index } else { index.wrapping_add_signed(by) % (1 << self.level) }
        };
        Self { column: step(self.column, east), row: step(self.row, north), ..self }
    }

    /// Returns the range of scores of the points in this cell.
    pub(super) fn scores(self) -> Range<f64> {
        let score = |bits: u64| (bits << (2 * (LEVEL_MAX - self.level))) as f64;
        score(self.bits())..score(self.bits() + 1)
    }

    pub(super) fn longitudes(self) -> Range<f64> {
        self.edges(self.column, LONGITUDE_MAX)
    }

    pub(super) fn latitudes(self) -> Range<f64> {
        self.edges(self.row, LATITUDE_MAX)
    }

    fn edges(self, index: u32, max: f64) -> Range<f64> {
        let edge = |index: f64| index / f64::from(1 << self.level) * (2.0 * max) - max;
        edge(f64::from(index))..edge(f64::from(index) + 1.0)
    }

    fn bits(self) -> u64 {
        spread(self.column) << 1 | spread(self.row)
    }
}

/// Mask `n` has alternating runs of 2^`n` ones and zeros, starting with ones at the lowest bit.
const MASKS: [u64; 6] =
    [u64::MAX / 3, u64::MAX / 5, u64::MAX / 17, u64::MAX / 257, u64::MAX / 65_537, u32::MAX as u64];

/// Moves bit `n` to bit `2n`.
fn spread(index: u32) -> u64 {
    (0..5).rev().fold(index.into(), |bits, n| (bits | bits << (1 << n)) & MASKS[n])
}

/// The inverse of `spread`: moves bit `2n` to bit `n`, and ignores the odd bits.
fn gather(bits: u64) -> u32 {
    (0..5).fold(bits & MASKS[0], |bits, n| (bits | bits >> (1 << n)) & MASKS[n + 1]) as u32
}

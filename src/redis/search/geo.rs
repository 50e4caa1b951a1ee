//! Points and circles on the earth, with the radius and the grid of Redis.
//!
//! A point is indexed as the number of its cell. Cells are numbered by latitude first, so the points in a circle lie
//! within one range of numbers.

use crate::{
    error::{Result, fault},
    value::parse_number,
    words::keyword,
};

const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
const LATITUDE_MAX: f64 = 85.051_128_78;
const LONGITUDE_MAX: f64 = 180.0;
/// The grid has 2^26 cells in each direction, so an `f64` holds the number of a cell exactly.
const CELL_BITS: u32 = 26;
const CELLS: u64 = 1 << CELL_BITS;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    longitude: f64,
    latitude: f64,
}

impl Point {
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Self> {
        let is_valid = longitude.abs() <= LONGITUDE_MAX && latitude.abs() <= LATITUDE_MAX;
        is_valid.then_some(Self { longitude, latitude })
    }

    /// Parses `longitude,latitude`.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let at = text.iter().position(|byte| b", ".contains(byte))?;
        Self::new(parse_number(&text[..at])?, parse_number(text[at + 1..].trim_ascii())?)
    }

    pub(crate) fn cell(self) -> f64 {
        let step = |degrees: f64, max: f64| {
            (((degrees + max) / (2.0 * max) * CELLS as f64) as u64).min(CELLS - 1)
        };
        (step(self.latitude, LATITUDE_MAX) << CELL_BITS | step(self.longitude, LONGITUDE_MAX))
            as f64
    }

    fn of_cell(cell: f64) -> Self {
        let degrees = |step: u64, max: f64| (step as f64 + 0.5) / CELLS as f64 * 2.0 * max - max;
        let cell = cell as u64;
        Self {
            longitude: degrees(cell % CELLS, LONGITUDE_MAX),
            latitude: degrees(cell / CELLS, LATITUDE_MAX),
        }
    }

    pub(crate) fn distance_m(self, other: Self) -> f64 {
        let haversine = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
        let narrowing = self.latitude.to_radians().cos() * other.latitude.to_radians().cos();
        let sum = haversine(self.latitude - other.latitude)
            + narrowing * haversine(self.longitude - other.longitude);
        2.0 * EARTH_RADIUS_M * sum.sqrt().min(1.0).asin()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Circle {
    centre: Point,
    radius_m: f64,
}

impl Circle {
    pub(crate) fn parse([longitude, latitude, radius, unit]: [&[u8]; 4]) -> Result<Self> {
        let number = |word| parse_number(word).unwrap_or(f64::NAN);
        let centre = Point::new(number(longitude), number(latitude))
            .ok_or_else(|| fault!("Invalid GeoFilter lat/lon"))?;
        let unit_m = match keyword(unit).as_str() {
            "FT" => 0.3048,
            "KM" => 1000.0,
            "M" => 1.0,
            "MI" => 1609.34,
            _ => return Err(fault!("Invalid GeoFilter unit")),
        };
        let radius_m = number(radius) * unit_m;
        if radius_m > 0.0 {
            Ok(Self { centre, radius_m })
        } else {
            Err(fault!("Invalid GeoFilter radius"))
        }
    }

    /// Returns the first and the last cell of the latitudes that the circle touches.
    pub(crate) fn cells(self) -> (f64, f64) {
        let reach = (self.radius_m / EARTH_RADIUS_M).to_degrees();
        let corner = |sign: f64| Point {
            longitude: sign * LONGITUDE_MAX,
            latitude: self.centre.latitude + sign * reach,
        };
        (corner(-1.0).cell(), corner(1.0).cell())
    }

    pub(crate) fn contains(self, cell: f64) -> bool {
        self.centre.distance_m(Point::of_cell(cell)) <= self.radius_m
    }
}

//! Durations as people write them: `500ms`, `1.5s`, `5m`. A number without a unit has the unit of its setting.

use std::{error::Error, fmt, ops::RangeInclusive};

/// A unit of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unit {
    symbol: &'static str,
    micros: u64,
}

impl Unit {
    pub const MICROSECOND: Self = Self { symbol: "us", micros: 1 };
    pub const MILLISECOND: Self = Self { symbol: "ms", micros: 1000 };
    pub const SECOND: Self = Self { symbol: "s", micros: 1_000_000 };
    pub const DAY: Self = Self { symbol: "d", micros: 86_400_000_000 };

    const ALL: [Self; 7] = [
        Self::MICROSECOND,
        Self::MILLISECOND,
        Self::SECOND,
        Self { symbol: "m", micros: 60_000_000 },
        Self { symbol: "min", micros: 60_000_000 },
        Self { symbol: "h", micros: 3_600_000_000 },
        Self::DAY,
    ];
}

/// Why a text is not a valid duration. Each case has the unit of the setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DurationError {
    Malformed(Unit),
    NotWhole(Unit),
    OutOfRange(Unit, RangeInclusive<u64>),
}

impl fmt::Display for DurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Malformed(unit) | Self::NotWhole(unit) | Self::OutOfRange(unit, _)) = self;
        let symbol = unit.symbol;
        let example = if *unit == Unit::DAY { "30d" } else { "1s" };
        match self {
            Self::Malformed(_) => write!(
                f,
                "it must be a time like {example}, in us, ms, s, m, h or d; 2 alone means 2{symbol}"
            ),
            Self::NotWhole(_) => write!(f, "it must be a multiple of 1{symbol}, like {example}"),
            Self::OutOfRange(_, range) => {
                let (min, max) = (range.start(), range.end());
                write!(f, "it must be a time from {min}{symbol} to {max}{symbol}")?;
                // The example would be out of a range that ends below a second.
                let is_short = max.saturating_mul(unit.micros) < Unit::SECOND.micros;
                if is_short { Ok(()) } else { write!(f, ", like {example}") }
            }
        }
    }
}

impl Error for DurationError {}

/// Parses a duration, and returns it in microseconds. `bare` is the unit of a number without one.
///
/// Only zero gives 0, because many settings take that for "no limit".
///
/// # Errors
/// If the text is not a number with at most one known unit, or is negative or too large.
pub fn micros(text: &str, bare: Unit) -> Result<u64, DurationError> {
    let text = text.trim();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[number.len()..] {
        "" => Some(bare),
        symbol => Unit::ALL.into_iter().find(|unit| symbol.eq_ignore_ascii_case(unit.symbol)),
    };
    let number = number.trim_end().parse::<f64>().ok();
    let micros = number.zip(unit).map(|(number, unit)| number * unit.micros as f64);
    let micros = micros.filter(|micros| (0.0..u64::MAX as f64).contains(micros));
    let micros = micros.ok_or(DurationError::Malformed(bare))?;
    Ok((micros.round() as u64).max(u64::from(micros > 0.0)))
}

/// Parses a duration for a setting that counts in `unit`, and returns that count.
///
/// # Errors
/// As [`micros`], and if the count is not whole or not in `range`.
pub fn count(text: &str, unit: Unit, range: RangeInclusive<u64>) -> Result<u64, DurationError> {
    let micros = micros(text, unit)?;
    if !micros.is_multiple_of(unit.micros) {
        return Err(DurationError::NotWhole(unit));
    }
    let count = micros / unit.micros;
    if range.contains(&count) { Ok(count) } else { Err(DurationError::OutOfRange(unit, range)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    const SEED: u64 = 60;
    const CASES: usize = 20_000;

    fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
        all[rng.below(all.len() as u64) as usize]
    }

    #[test]
    fn units_have_their_usual_meaning() {
        for (text, ms) in [
            ("450", 450),
            ("2000us", 2),
            ("500ms", 500),
            ("1.5s", 1500),
            (" 2 S ", 2000),
            ("5m", 300_000),
            ("1h", 3_600_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(count(text, Unit::MILLISECOND, 0..=u64::MAX), Ok(ms), "{text}");
        }
        assert_eq!(micros("1e-9", Unit::SECOND), Ok(1));
    }

    #[test]
    fn errors_show_an_example() {
        let error = |text| count(text, Unit::MILLISECOND, 100..=60_000).expect_err(text);
        for text in ["", "s", "-1s", "1,5s", "inf", "NaN", "2 days", "1m30s", "1e99", "2µs"] {
            assert_eq!(error(text), DurationError::Malformed(Unit::MILLISECOND), "{text}");
        }
        assert_eq!(error("0.5").to_string(), "it must be a multiple of 1ms, like 1s");
        assert_eq!(error("2m").to_string(), "it must be a time from 100ms to 60000ms, like 1s");
    }

    #[test]
    fn any_number_with_any_unit_agrees_with_integer_arithmetic() {
        let mut rng = Rng::new(SEED);
        for _ in 0..CASES {
            let (unit, bare) = (pick(&mut rng, &Unit::ALL), pick(&mut rng, &Unit::ALL));
            let (whole, space) = (rng.below(10_000), pick(&mut rng, &["", " "]));
            let thousandths = if unit == Unit::MICROSECOND { 0 } else { rng.below(1000) };
            let text = format!("{whole}.{thousandths:03}{space}{}", unit.symbol);
            let expected = whole * unit.micros + thousandths * unit.micros / 1000;
            assert_eq!(micros(&text, bare), Ok(expected), "{text}");
            assert_eq!(micros(&text.to_uppercase(), bare), Ok(expected), "{text}");
            assert_eq!(count(&whole.to_string(), bare, 0..=u64::MAX), Ok(whole));
        }
    }

    #[test]
    fn any_text_is_refused_or_has_a_digit() {
        let mut rng = Rng::new(SEED);
        let parts = ["0", "7", ".", "-", "+", "e", " ", "m", "s", "d", "µ", "inf", "nan"];
        for _ in 0..CASES {
            let text: String = (0..rng.below(6)).map(|_| pick(&mut rng, &parts)).collect();
            assert!(micros(&text, Unit::SECOND).is_err() || text.contains(['0', '7']), "{text}");
        }
    }
}

//! Times and positions in a history, as users write and read them.
//!
//! A time is usually pasted from another program, so each common spelling is taken if it can mean only one moment.

use base::{
    duration::{self, Unit},
    shards::ShardId,
};
use node::backup::{Point, Span};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tool::output::now_ms;

const NANOS_PER_MS: u128 = 1_000_000;
const FORMS: &str = "write a time with its zone, like 2026-03-01T14:30:00Z or 2026-03-01T15:30:00+01:00, \
    a Unix time, an age like \"10m ago\", or a log position like 8120";
const NO_ZONE: &str = "the time has no zone; add Z for UTC, or an offset like +01:00";
/// A whole number is a Unix time in seconds if that is at most this far from now. Otherwise it is a position.
const NEAR_SECONDS: u64 = 366 * 86_400;
/// A number from here on is a Unix time in a unit smaller than seconds.
const UNIX_MS_MIN: u64 = 1_000_000_000_000;
const MONTHS: [&str; 12] = [
    "JANUARY",
    "FEBRUARY",
    "MARCH",
    "APRIL",
    "MAY",
    "JUNE",
    "JULY",
    "AUGUST",
    "SEPTEMBER",
    "OCTOBER",
    "NOVEMBER",
    "DECEMBER",
];
const WEEKDAYS: [&str; 7] = ["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"];

/// Parses the value of a flag.
pub fn parse_point(text: &str) -> Result<Point, String> {
    parse_at(text.trim(), now_ms())
}

fn parse_at(text: &str, now_ms: u64) -> Result<Point, String> {
    if let Some(time_ms) = unix_time(text, now_ms) {
        return Ok(Point::Time(time_ms));
    } else if let Ok(position) = text.strip_prefix("position:").unwrap_or(text).parse() {
        return Ok(Point::Position(position));
    } else if text == "now" {
        return Ok(Point::Time(now_ms));
    } else if let Some(age) = text.strip_suffix("ago") {
        let micros = age_micros(age).ok_or("write an age like \"10m ago\", in ms, s, m, h or d")?;
        return Ok(Point::Time(now_ms.saturating_sub(micros / 1000)));
    }
    let (local, zone) = as_rfc_3339(&text.to_ascii_uppercase()).ok_or(FORMS)?;
    let time = OffsetDateTime::parse(&(local + zone.as_deref().unwrap_or("Z")), &Rfc3339);
    let nanos = u128::try_from(time.map_err(|_| FORMS)?.unix_timestamp_nanos()).unwrap_or(0);
    zone.ok_or(NO_ZONE)?;
    // Entries have whole milliseconds, so rounding up keeps those that are before the time.
    Ok(Point::Time(nanos.div_ceil(NANOS_PER_MS) as u64))
}

/// Parses a Unix time in seconds, milliseconds, microseconds or nanoseconds. Returns milliseconds.
fn unix_time(text: &str, now_ms: u64) -> Option<u64> {
    let digits = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let (mut number, nanos): (u64, u64) =
        (whole.parse().ok()?, format!("{fraction:0<9.9}").parse().ok()?);
    if number < UNIX_MS_MIN {
        let is_time = digits != text || number.abs_diff(now_ms / 1000) <= NEAR_SECONDS;
        return is_time.then(|| number * 1000 + nanos.div_ceil(NANOS_PER_MS as u64));
    }
    while number >= UNIX_MS_MIN * 1000 {
        number = number.div_ceil(1000);
    }
    (number < UNIX_MS_MIN * 10).then_some(number)
}

/// Parses numbers with units, like `90m`, `1h30m` or `2 hours`.
fn age_micros(text: &str) -> Option<u64> {
    let (mut rest, mut sum) = (text.trim(), 0_u64);
    loop {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, tail) =
            tail.split_at(tail.find(|c: char| !c.is_alphabetic()).unwrap_or(tail.len()));
        let unit = match unit.strip_suffix('s').unwrap_or(unit) {
            "sec" | "second" => "s",
            "min" | "minute" => "m",
            "hr" | "hour" => "h",
            "day" => "d",
            _ => unit,
        };
        sum = sum.checked_add(
            duration::micros(&format!("{}{unit}", number.trim()), Unit::SECOND).ok()?,
        )?;
        rest = tail.trim_start();
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

/// Rewrites a date with a time, given in capitals. Returns the local time and the zone, neither of them validated.
fn as_rfc_3339(text: &str) -> Option<(String, Option<String>)> {
    let (date, rest) =
        split_date(text.split(['(', '[']).find(|part| !part.is_empty())?.trim_end_matches(']'))?;
    let (clock, rest) =
        rest.split_at(rest.find(|c| !"0123456789:.,".contains(c)).unwrap_or(rest.len()));
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, "0"));
    let (hour, minute, second) = match *Vec::from_iter(clock.split(':')) {
        [hour, minute, second] => (hour, minute, second),
        [hour, minute] if fraction == "0" => (hour, minute, "00"),
        [all] => (all.get(..2)?, all.get(2..4)?, all.get(4..)?),
        _ => return None,
    };
    let (mut hour, mut date, mut zone): (u8, _, _) = (hour.parse().ok()?, date.to_owned(), None);
    for word in rest.split_whitespace() {
        match word.trim_start_matches("UTC").trim_start_matches("GMT") {
            "" | "Z" => zone = zone.or_else(|| Some("Z".to_owned())),
            "AM" | "PM" if hour <= 12 => hour = hour % 12 + if word == "PM" { 12 } else { 0 },
            offset if offset.starts_with(['+', '-']) => {
                let digits = offset.replace(':', "");
                let (hours, minutes) = digits.split_at_checked(3).filter(|_| digits.len() != 4)?;
                zone = Some(format!("{hours}:{minutes:0<2}"));
            }
            // Names like CST stand for several zones.
            name if name.len() >= 3 && name.bytes().all(|byte| byte.is_ascii_alphabetic()) => {}
            year => date = format!("{date} {year}"),
        }
    }
    Some((format!("{}T{hour:02}:{minute}:{second}.{fraction}", calendar_date(&date)?), zone))
}

/// Splits a text where its time of day begins.
fn split_date(text: &str) -> Option<(&str, &str)> {
    if let Some(parts) =
        text.split_once('T').filter(|(date, _)| date.ends_with(|c: char| c.is_ascii_digit()))
    {
        return Some(parts);
    }
    let (start, rest) = text.split_once(':')?;
    // Web servers put a colon between the date and the time.
    Some(start.rfind([' ', '_']).map_or((start, rest), |at| (&text[..at], &text[at + 1..])))
}

/// Rewrites a date like `2026-03-01`. The year must come first, unless the month has a name.
fn calendar_date(text: &str) -> Option<String> {
    let mut words = Vec::from_iter(text.split([' ', ',', '-', '/']));
    words.retain(|word| !word.is_empty() && !WEEKDAYS.iter().any(|day| word.starts_with(day)));
    let month =
        |word: &str| (1..).zip(MONTHS).find(|(_, name)| word.len() >= 3 && name.starts_with(word));
    match *words {
        [all] => Some(format!("{}-{}-{}", all.get(..4)?, all.get(4..6)?, all.get(6..)?)),
        [year, month, day] if year.len() == 4 && day.len() <= 2 => {
            Some(format!("{year}-{month:0>2}-{day:0>2}"))
        }
        [first, second, year] => {
            let ((month, _), day): ((u8, _), _) =
                month(first).zip(Some(second)).or_else(|| month(second).zip(Some(first)))?;
            Some(format!("{year}-{month:02}-{day:0>2}"))
        }
        _ => None,
    }
}

/// Formats a position so that it can't be taken for a Unix time.
pub(crate) fn position(position: u64) -> String {
    let text = position.to_string();
    if unix_time(&text, now_ms()).is_some() { format!("position:{text}") } else { text }
}

/// Formats Unix milliseconds in UTC, like `2026-03-01T14:30:00.250Z`.
pub(crate) fn time(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1000) as i64);
    let Ok(time) = time else { return format!("{unix_ms} ms after 1970") };
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{:03}Z", time.date(), unix_ms % 1000)
}

/// Formats a point for a sentence.
pub(crate) fn describe(point: Point) -> String {
    match point {
        Point::Position(position) => format!("position {position}"),
        Point::Time(unix_ms) => time(unix_ms),
    }
}

/// Formats a position for each shard, like `0:812,1:790`.
pub(crate) fn positions(all: impl IntoIterator<Item = (ShardId, u64)>) -> String {
    Vec::from_iter(all.into_iter().map(|(shard, position)| format!("{shard}:{position}"))).join(",")
}

/// Formats the parts of a history, like `from TIME to TIME (positions 1 to 90)`.
pub(crate) fn describe_spans(spans: &[Span]) -> String {
    let describe = |Span { positions, times_ms }: &Span| {
        let positions = format!("{} to {}", positions.start(), positions.end());
        match times_ms.as_ref().map(|times| (time(*times.start()), time(*times.end()))) {
            Some((first, last)) => format!("from {first} to {last} (positions {positions})"),
            None => format!("from position {positions}"),
        }
    };
    match spans {
        [] => "nowhere, because it is empty".to_owned(),
        _ => Vec::from_iter(spans.iter().map(describe)).join(" and, after a gap, "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_772_375_400_000;

    #[test]
    fn times_ages_and_positions_are_parsed() {
        for (text, point) in [
            ("8120", Point::Position(8120)),
            ("2026-03-01T14:30:00Z", Point::Time(NOW_MS)),
            ("2026-03-01 15:30:00.25+01:00", Point::Time(NOW_MS + 250)),
            ("2026-03-01T14:30:00.000001Z", Point::Time(NOW_MS + 1)),
            ("1969-01-01T00:00:00Z", Point::Time(0)),
            ("position:1772375400", Point::Position(1_772_375_400)),
            ("1772375400.25", Point::Time(NOW_MS + 250)),
            ("1 hour 30 minutes ago", Point::Time(NOW_MS - 5_400_000)),
            ("10m ago", Point::Time(NOW_MS - 600_000)),
            ("1.5 h ago", Point::Time(NOW_MS - 5_400_000)),
        ] {
            assert_eq!(parse_at(text, NOW_MS), Ok(point), "{text}");
        }
        assert_eq!(time(NOW_MS + 7), "2026-03-01T14:30:00.007Z");
    }

    #[test]
    fn the_spellings_of_other_programs_are_understood() {
        for text in [
            "1772375400",
            "@1772375400",
            "1772375400000",
            "1772375400000000",
            "2026-03-01T16:30:00+0200",
            "2026-03-01 09:30:00-05",
            "2026-03-01 14:30 UTC",
            "2026/03/01 14:30:00,000 GMT",
            "20260301T143000Z",
            "2026-03-01 15:30:00 +0100 CET",
            "Sun, 01 Mar 2026 14:30:00 GMT",
            "Sun Mar  1 14:30:00 UTC 2026",
            "Sun Mar 1 15:30:00 2026 +0100",
            "Sun Mar 01 2026 15:30:00 GMT+0100 (Central European Time)",
            "01/Mar/2026:14:30:00 +0000",
            "Sun Mar  1 02:30:00 PM UTC 2026",
            "now",
        ] {
            assert_eq!(parse_at(text, NOW_MS), Ok(Point::Time(NOW_MS)), "{text}");
        }
    }

    #[test]
    fn what_is_ambiguous_is_refused() {
        for (text, reason) in [
            ("2026-03-01T14:30:00", "no zone"),
            ("2026-03-01 14:30:00.5", "no zone"),
            ("2026-03-01 14:30:00 CST", "no zone"),
            ("03/01/2026 14:30:00 UTC", "with its zone"),
            ("1 month ago", "an age like"),
            ("10 ago", "an age like"),
            ("-1m ago", "an age like"),
            ("2026-02-30T14:30:00Z", "with its zone"),
            ("14:30", "with its zone"),
            ("10m", "with its zone"),
            ("", "with its zone"),
        ] {
            assert!(parse_at(text, NOW_MS).is_err_and(|why| why.contains(reason)), "{text}");
        }
    }
}

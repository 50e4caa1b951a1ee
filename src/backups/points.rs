//! Times and positions in a history, as users write and read them.

use base::{
    duration::{self, Unit},
    shards::ShardId,
};
use node::backup::{Point, Span};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tool::output::now_ms;

const NANOS_PER_MS: u128 = 1_000_000;
const FORMS: &str = "write a time with its zone, like 2026-03-01T14:30:00Z or 2026-03-01T15:30:00+01:00, \
    an age like \"10m ago\", or a log position like 8120";

/// Parses the value of a flag.
pub fn parse_point(text: &str) -> Result<Point, String> {
    parse_at(text.trim(), now_ms())
}

fn parse_at(text: &str, now_ms: u64) -> Result<Point, String> {
    if let Ok(position) = text.parse() {
        return Ok(Point::Position(position));
    }
    if let Some(age) = text.strip_suffix("ago").map(str::trim_end) {
        let has_unit = age.ends_with(|last: char| last.is_ascii_alphabetic());
        let micros = duration::micros(age, Unit::SECOND).ok().filter(|_| has_unit);
        let micros = micros.ok_or("write an age like \"10m ago\", in ms, s, m, h or d")?;
        return Ok(Point::Time(now_ms.saturating_sub(micros / 1000)));
    }
    match OffsetDateTime::parse(text, &Rfc3339) {
        // Entries have whole milliseconds, so rounding up keeps those that are before the time.
        Ok(time) => {
            let nanos = u128::try_from(time.unix_timestamp_nanos()).unwrap_or(0);
            Ok(Point::Time(nanos.div_ceil(NANOS_PER_MS) as u64))
        }
        Err(_) if OffsetDateTime::parse(&format!("{text}Z"), &Rfc3339).is_ok() => {
            Err("the time has no zone; add Z for UTC, or an offset like +01:00".to_owned())
        }
        Err(_) => Err(FORMS.to_owned()),
    }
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
            ("10m ago", Point::Time(NOW_MS - 600_000)),
            ("1.5 h ago", Point::Time(NOW_MS - 5_400_000)),
        ] {
            assert_eq!(parse_at(text, NOW_MS), Ok(point), "{text}");
        }
        assert_eq!(time(NOW_MS + 7), "2026-03-01T14:30:00.007Z");
    }

    #[test]
    fn what_is_ambiguous_is_refused() {
        for (text, reason) in [
            ("2026-03-01T14:30:00", "no zone"),
            ("2026-03-01 14:30:00.5", "no zone"),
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

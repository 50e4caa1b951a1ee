//! The functions of expressions. Times are seconds since 1970, in UTC.
//!
//! With an unsuitable argument, a mathematical function gives NaN, and any other gives null.

use std::{borrow::Cow, ops::RangeInclusive};

use jiff::{Timestamp, civil::DateTime, fmt::strtime, tz::Offset};

use crate::{
    error::{Result, fault, shown},
    geo::Point,
    limits::PATTERN_SIZE_MAX,
    text::lowercase,
    value::Value,
};

const DAY_S: f64 = 86_400.0;

type Body = fn(&[Value]) -> Option<Value>;

/// The name of a function, how many arguments it takes, and its body.
#[derive(Debug)]
pub(super) struct Function(&'static str, RangeInclusive<usize>, Body);

static FUNCTIONS: &[Function] = &[
    Function("abs", 1..=1, |args| math(args, &f64::abs)),
    Function("case", 3..=3, |args| Some(args[if args[0].is_true() { 1 } else { 2 }].clone())),
    Function("ceil", 1..=1, |args| math(args, &f64::ceil)),
    Function("contains", 2..=2, contains),
    Function("day", 1..=1, |args| number(round_down(args, DAY_S)?)),
    Function("dayofmonth", 1..=1, |args| number(date(args)?.day())),
    Function("dayofweek", 1..=1, |args| number(date(args)?.weekday().to_sunday_zero_offset())),
    Function("dayofyear", 1..=1, |args| number(date(args)?.day_of_year() - 1)),
    Function("exists", 1..=1, |args| number(!args[0].is_null())),
    Function("exp", 1..=1, |args| math(args, &f64::exp)),
    Function("floor", 1..=1, |args| math(args, &f64::floor)),
    Function("format", 1..=usize::MAX, format),
    Function("geodistance", 2..=4, geodistance),
    Function("hour", 1..=1, |args| number(round_down(args, 3600.0)?)),
    Function("log", 1..=1, |args| math(args, &f64::ln)),
    Function("log2", 1..=1, |args| math(args, &f64::log2)),
    Function("lower", 1..=1, |args| Some(Value::Text(lowercase(text(args, 0)?.to_vec())))),
    Function("minute", 1..=1, |args| number(round_down(args, 60.0)?)),
    Function("month", 1..=1, |args| {
        number(round_down(args, DAY_S)? - f64::from(date(args)?.day() - 1) * DAY_S)
    }),
    Function("monthofyear", 1..=1, |args| number(date(args)?.month() - 1)),
    Function("parsetime", 2..=2, parsetime),
    Function("split", 1..=3, split),
    Function("sqrt", 1..=1, |args| math(args, &f64::sqrt)),
    Function("startswith", 2..=2, |args| number(text(args, 0)?.starts_with(text(args, 1)?))),
    Function("strlen", 1..=1, |args| number(text(args, 0)?.len() as f64)),
    Function("substr", 3..=3, substr),
    Function("timefmt", 1..=2, timefmt),
    Function("to_number", 1..=1, |args| number(args[0].to_number()?)),
    Function("to_str", 1..=1, |args| Some(Value::Text(args[0].to_text()?.into_owned()))),
    Function("upper", 1..=1, upper),
    Function("year", 1..=1, |args| number(date(args)?.year())),
];

impl Function {
    pub(super) fn find(name: &[u8], arguments: usize) -> Result<&'static Self> {
        match FUNCTIONS.iter().find(|function| name.eq_ignore_ascii_case(function.0.as_bytes())) {
            Some(function) if function.1.contains(&arguments) => Ok(function),
            Some(function) => {
                Err(fault!("Invalid number of arguments for function '{}'", function.0))
            }
            None => Err(fault!("Unknown function name '{}'", shown(name)).unless_missing(name)),
        }
    }

    /// Returns the most bytes that a call allocates for each byte of its arguments. The format of a time is short, so
    /// its result does not count.
    pub(super) fn growth(&self) -> usize {
        // A piece and its separator may have a byte each. The case of a character may triple its size.
        if self.0 == "split" { size_of::<Value>() + 8 } else { 4 }
    }

    pub(super) fn call(&self, arguments: &[Value]) -> Value {
        self.2(arguments).unwrap_or(Value::Null)
    }
}

fn number(number: impl Into<f64>) -> Option<Value> {
    Some(Value::Number(number.into()))
}

fn text(args: &[Value], at: usize) -> Option<&[u8]> {
    if let Value::Text(text) = args.get(at)? { Some(text) } else { None }
}

fn math(args: &[Value], function: &dyn Fn(f64) -> f64) -> Option<Value> {
    number(args[0].to_number().map_or(f64::NAN, function))
}

fn round_down(args: &[Value], unit_s: f64) -> Option<f64> {
    Some((args[0].to_number()? / unit_s).floor() * unit_s)
}

fn timestamp(args: &[Value]) -> Option<Timestamp> {
    Timestamp::from_second(round_down(args, 1.0).filter(|time| time.is_finite())? as i64).ok()
}

fn date(args: &[Value]) -> Option<DateTime> {
    Some(Offset::UTC.to_datetime(timestamp(args)?))
}

fn timefmt(args: &[Value]) -> Option<Value> {
    let format = text(args, 1).unwrap_or(b"%FT%TZ");
    if format.len() > PATTERN_SIZE_MAX {
        return None;
    }
    Some(Value::Text(strtime::format(format, timestamp(args)?).ok()?.into_bytes()))
}

fn parsetime(args: &[Value]) -> Option<Value> {
    let parsed = strtime::parse(text(args, 1)?, text(args, 0)?).ok()?;
    let time = parsed.to_timestamp().or_else(|_| Offset::UTC.to_timestamp(parsed.to_datetime()?));
    number(time.ok()?.as_second() as f64)
}

fn contains(args: &[Value]) -> Option<Value> {
    number(memchr::memmem::find_iter(text(args, 0)?, text(args, 1)?).count() as f64)
}

fn upper(args: &[Value]) -> Option<Value> {
    let bytes = text(args, 0)?;
    Some(Value::Text(match str::from_utf8(bytes) {
        Ok(text) => text.to_uppercase().into_bytes(),
        Err(_) => bytes.to_ascii_uppercase(),
    }))
}

/// A negative offset counts from the end, and a negative length leaves that many bytes out at the end.
fn substr(args: &[Value]) -> Option<Value> {
    let within = |size: usize, count: f64| {
        if count < 0.0 { size.saturating_sub(-count as usize) } else { size.min(count as usize) }
    };
    let whole = text(args, 0)?;
    let rest = &whole[within(whole.len(), args[1].to_number()?)..];
    Some(Value::Text(rest[..within(rest.len(), args[2].to_number()?)].to_vec()))
}

fn format(args: &[Value]) -> Option<Value> {
    let (mut bytes, mut values) = (text(args, 0)?.iter(), args[1..].iter());
    let mut out = Vec::new();
    while let Some(&byte) = bytes.next() {
        if byte != b'%' {
            out.push(byte);
            continue;
        }
        match bytes.next()? {
            b'%' => out.push(b'%'),
            b's' => {
                out.extend_from_slice(&values.next()?.to_text().unwrap_or(Cow::Borrowed(b"(null)")))
            }
            _ => return None,
        }
    }
    Some(Value::Text(out))
}

fn split(args: &[Value]) -> Option<Value> {
    let [is_separator, is_stripped] = [(1, b","), (2, b" ")].map(|(at, default)| {
        let mut set = [false; 256];
        for byte in text(args, at).unwrap_or(default) {
            set[usize::from(*byte)] = true;
        }
        move |byte: &u8| set[usize::from(*byte)]
    });
    let pieces = text(args, 0)?.split(is_separator).filter_map(|piece| {
        let first = piece.iter().position(|byte| !is_stripped(byte))?;
        let last = piece.iter().rposition(|byte| !is_stripped(byte))?;
        Some(Value::Text(piece[first..=last].to_vec()))
    });
    Some(Value::List(pieces.collect()))
}

/// Each of the two points is a string, or two numbers.
fn geodistance(args: &[Value]) -> Option<Value> {
    let mut args = args.iter();
    let mut point = || {
        let first = args.next()?;
        match first.to_number() {
            Some(longitude) => Point::new(longitude, args.next()?.to_number()?),
            None => Point::parse(&first.to_text()?),
        }
    };
    number((point()?.distance_m(point()?) * 100.0).round() / 100.0)
}

//! Replacements for those string functions of Lua whose work or garbage can be out of proportion to their arguments.
//! The replacements charge for their steps.

use std::ops::Range;

use mlua::{IntoLuaMulti, Lua, MultiValue, Result, Value};

use super::pattern::{Capture, Matcher};
use crate::lua::{
    budget::{self, append},
    native::{self, Arguments, Library, VALUE_STEPS, fail, is_true, type_name, until_zero},
};

pub(super) fn install(internal: &Library<'_>) -> Result<()> {
    internal.add("gmatch", next_match)?;
    Library::open(internal.lua, "table")?.add("concat", concat)?;
    let string = Library::open(internal.lua, "string")?;
    string.add("find", |args| search(args, true))?;
    string.add("match", |args| search(args, false))?;
    string.add("gsub", substitute)?;
    string.add("rep", |args| {
        let (text, times) = (args.string(1)?.as_bytes(), args.number(2)? as usize);
        budget::reserve(text.len().saturating_mul(times))?;
        native::string(args.lua, &text.repeat(times))
    })?;
    let in_place = |name, change: fn(&mut [u8])| {
        string.add(name, move |args| {
            let text = args.string(1)?.as_bytes();
            budget::reserve_copies(text.len(), 2)?;
            let mut text = text.to_vec();
            change(&mut text);
            native::string(args.lua, &text)
        })
    };
    in_place("lower", <[u8]>::make_ascii_lowercase)?;
    in_place("upper", <[u8]>::make_ascii_uppercase)?;
    in_place("reverse", <[u8]>::reverse)
}

fn concat(args: &Arguments<'_>) -> Result<Value> {
    let (lua, table) = (args.lua, args.table(1)?);
    let separator = if args.get(2).is_nil() { None } else { Some(args.string(2)?.as_bytes()) };
    let (first, last) = (args.integer_or(3, 1)?, args.integer_or(4, table.raw_len() as i64)?);
    let mut out = Vec::new();
    for index in first..=last {
        let value: Value = table.raw_get(index)?;
        let kind = type_name(&value);
        let Some(text) = lua.coerce_string(value)? else {
            return fail(format!("invalid value ({kind}) at index {index} in table for 'concat'"));
        };
        budget::add(VALUE_STEPS);
        append(lua, &mut out, &text.as_bytes())?;
        if let Some(separator) = separator.as_ref().filter(|_| index < last) {
            append(lua, &mut out, separator)?;
        }
    }
    native::string(lua, &out)
}

/// Implements `string.find` if `positions` is true, and otherwise `string.match`.
fn search(args: &Arguments<'_>, positions: bool) -> Result<MultiValue> {
    let (lua, text, pattern) = (args.lua, args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let (from, size) = (args.integer_or(3, 1)?, text.len() as i64);
    let from = if from < 0 { size + from } else { from - 1 }.clamp(0, size) as usize;
    let mut matcher = Matcher::new(lua, &text, &pattern, true);
    budget::charge(lua, pattern.len() / 4)?;
    let is_special = |byte| b"^$*+?.([%-".contains(byte);
    let is_plain = || is_true(args.get(4)) || !until_zero(&pattern).iter().any(is_special);
    let found = if positions && is_plain() {
        let skipped = memchr::memmem::find(&text[from..], &pattern);
        budget::add(budget::steps_of(skipped.unwrap_or(text.len() - from)));
        skipped.map(|skipped| from + skipped..from + skipped + pattern.len())
    } else {
        matcher.find(from)?
    };
    match found {
        None => Value::Nil.into_lua_multi(lua),
        Some(found) if !positions => captures(lua, &matcher, &found),
        Some(Range { start, end }) if matcher.captures.is_empty() => {
            (start + 1, end).into_lua_multi(lua)
        }
        Some(found) => {
            (found.start + 1, found.end, captures(lua, &matcher, &found)?).into_lua_multi(lua)
        }
    }
}

/// One step of `string.gmatch`. Returns the position at which to continue, followed by the captures.
fn next_match(args: &Arguments<'_>) -> Result<MultiValue> {
    let (lua, text, pattern) = (args.lua, args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let mut matcher = Matcher::new(lua, &text, &pattern, false);
    let Some(found) = matcher.find(args.number(3)? as usize)? else { return Ok(MultiValue::new()) };
    (found.end.max(found.start + 1), captures(lua, &matcher, &found)?).into_lua_multi(lua)
}

fn captures(lua: &Lua, matcher: &Matcher<'_>, found: &Range<usize>) -> Result<MultiValue> {
    (0..matcher.captures.len().max(1)).map(|index| capture(lua, matcher, found, index)).collect()
}

/// Returns capture `index`. For a pattern without captures, the first capture is the whole match.
fn capture(lua: &Lua, matcher: &Matcher<'_>, found: &Range<usize>, index: usize) -> Result<Value> {
    match matcher.captures.get(index) {
        Some(Capture::Open(_)) => fail("unfinished capture"),
        Some(Capture::Position(at)) => Ok(Value::Number((at + 1) as f64)),
        Some(Capture::Text(range)) => native::string(lua, &matcher.text[range.clone()]),
        None if index == 0 => native::string(lua, &matcher.text[found.clone()]),
        None => fail("invalid capture index"),
    }
}

fn substitute(args: &Arguments<'_>) -> Result<(Value, i64)> {
    let (lua, text, pattern) = (args.lua, args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let with = match args.get(3) {
        with @ (Value::Function(_) | Value::Table(_)) => with.clone(),
        _ => Value::String(
            args.string(3).map_err(|_| args.bad(3, "string/function/table expected"))?,
        ),
    };
    let mut matcher = Matcher::new(lua, &text, &pattern, true);
    let most = args.integer_or(4, i64::MAX)?.min(if matcher.is_anchored { 1 } else { i64::MAX });
    let (mut out, mut copied, mut from, mut count) = (Vec::new(), 0, 0, 0);
    while count < most
        && let Some(found) = matcher.find(from)?
    {
        append(lua, &mut out, &text[copied..found.start])?;
        replace(lua, (&matcher, &found), &with, &mut out)?;
        (copied, from, count) = (found.end, found.end.max(found.start + 1), count + 1);
    }
    append(lua, &mut out, &text[copied..])?;
    Ok((native::string(lua, &out)?, count))
}

fn replace(
    lua: &Lua,
    (matcher, found): (&Matcher<'_>, &Range<usize>),
    with: &Value,
    out: &mut Vec<u8>,
) -> Result<()> {
    let whole = &matcher.text[found.clone()];
    let value = match with {
        Value::Function(function) => {
            native::call_back(lua, function, captures(lua, matcher, found)?)?
        }
        Value::Table(table) => table.get(capture(lua, matcher, found, 0)?)?,
        Value::String(template) => {
            let template = template.as_bytes();
            let mut rest = &template[..];
            while let Some(at) = memchr::memchr(b'%', rest) {
                append(lua, out, &rest[..at])?;
                match rest.get(at + 1).copied().unwrap_or(0) {
                    b'0' => append(lua, out, whole)?,
                    digit @ b'1'..=b'9' => {
                        let value = capture(lua, matcher, found, usize::from(digit - b'1'))?;
                        append_value(lua, out, value)?;
                    }
                    other => append(lua, out, &[other])?,
                }
                rest = rest.get(at + 2..).unwrap_or_default();
            }
            return append(lua, out, rest);
        }
        _ => Value::Nil,
    };
    if is_true(&value) { append_value(lua, out, value) } else { append(lua, out, whole) }
}

fn append_value(lua: &Lua, out: &mut Vec<u8>, value: Value) -> Result<()> {
    let kind = type_name(&value);
    match lua.coerce_string(value)? {
        Some(text) => append(lua, out, &text.as_bytes()),
        None => fail(format!("invalid replacement value (a {kind})")),
    }
}

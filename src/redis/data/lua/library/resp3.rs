//! Converts command replies to Lua values for a script that has called `redis.setresp(3)`.

use mlua::{Lua, Result, Value};

use crate::lua::{
    budget,
    native::{VALUE_STEPS, error_reply, string, wrapped},
};
use base::proto::integer;

/// Parses and consumes one RESP3 reply at the front of `bytes`. A type that Lua lacks becomes a table with one field.
pub(super) fn take(lua: &Lua, bytes: &mut &[u8]) -> Result<Value> {
    budget::charge(lua, VALUE_STEPS)?;
    let unreadable = || error_reply("ERR a script can't read this reply");
    let end = memchr::memchr(b'\r', bytes).ok_or_else(unreadable)?;
    let (sigil, line) = bytes[..end].split_first().ok_or_else(unreadable)?;
    *bytes = bytes.get(end + 2..).ok_or_else(unreadable)?;
    let size = || integer(line).and_then(|size| usize::try_from(size).ok()).ok_or_else(unreadable);
    let number =
        || str::from_utf8(line).ok().and_then(|text| text.parse().ok()).ok_or_else(unreadable);
    let named = |name: &str, value| lua.create_table_from([(name, value)]).map(Value::Table);
    match sigil {
        b'_' => Ok(Value::Nil),
        b'#' => Ok(Value::Boolean(line == b"t")),
        b'+' => wrapped(lua, "ok", line),
        b'-' => wrapped(lua, "err", line),
        b':' => Ok(Value::Number(number()?)),
        b',' => named("double", Value::Number(number()?)),
        b'$' | b'=' => {
            let (text, rest) = bytes.split_at_checked(size()?).ok_or_else(unreadable)?;
            *bytes = rest.get(2..).ok_or_else(unreadable)?;
            if *sigil == b'$' {
                return string(lua, text);
            }
            // A verbatim string begins with three letters for its format, and a colon.
            let (format, text) = text.split_at_checked(4).ok_or_else(unreadable)?;
            let fields = [("format", string(lua, &format[..3])?), ("string", string(lua, text)?)];
            named("verbatim_string", Value::Table(lua.create_table_from(fields)?))
        }
        b'*' => table(lua, size()?, |index| Ok((Value::Number(index as f64), take(lua, bytes)?))),
        b'%' => named("map", table(lua, size()?, |_| Ok((take(lua, bytes)?, take(lua, bytes)?)))?),
        b'~' => {
            named("set", table(lua, size()?, |_| Ok((take(lua, bytes)?, Value::Boolean(true))))?)
        }
        _ => Err(unreadable()),
    }
}

fn table(
    lua: &Lua,
    count: usize,
    mut entry: impl FnMut(usize) -> Result<(Value, Value)>,
) -> Result<Value> {
    let table = lua.create_table()?;
    for index in 1..=count {
        let (key, value) = entry(index)?;
        table.raw_set(key, value)?;
    }
    Ok(Value::Table(table))
}

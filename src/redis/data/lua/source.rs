//! Compiles the text of a script to a function: parses the flags in its shebang line, and enforces the compiler's
//! limits.

use mlua::{Error, Function, Lua, Table, chunk::ChunkMode};

use super::{budget, call::Call};
use crate::store::strong::ScriptFlags;

/// Maximum number of `and`, `or`, `elseif` and `break` words in a script. Each adds to a jump list in the compiler,
/// which can't be interrupted and takes time quadratic in the length of such a list: about 20 seconds at this limit.
const BRANCHES_MAX: usize = 131_072;

/// The flags of a function, or those in a script's first line, such as `#!lua flags=no-writes`. `None` for a script
/// without such a line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flags(pub(super) Option<ScriptFlags>);

impl Flags {
    /// Parses the shebang line, if there is one. Returns the flags and the code after the line. The code keeps that
    /// line's newline, so that line numbers are right.
    pub(super) fn of(text: &[u8]) -> Result<(Self, &[u8]), String> {
        if !text.starts_with(b"#!") {
            return Ok((Self(None), text));
        }
        let mut flags = ScriptFlags::default();
        let end = memchr::memchr(b'\n', text).ok_or("ERR Invalid script shebang")?;
        let line = String::from_utf8_lossy(&text[..end]);
        let mut words = line.split_ascii_whitespace();
        if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
            return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
        }
        for option in words {
            let names = option.strip_prefix("flags=");
            let names = names.ok_or_else(|| format!("ERR Unknown lua shebang option: {option}"))?;
            for name in names.split_terminator(',') {
                let unexpected = || format!("ERR Unexpected flag in script shebang: {name}");
                flags = flags.with(name.as_bytes()).ok_or_else(unexpected)?;
            }
        }
        Ok((Self(Some(flags)), &text[end..]))
    }

    /// Applies the flags to a call. Code whose flags lack `no-writes` is refused before it runs if it would not be
    /// allowed to write.
    pub(super) fn applied_to(self, mut call: Call<'_>) -> Result<Call<'_>, &str> {
        let Some(flags) = self.0 else { return Ok(call) };
        let is_waived = |error: &str| flags.allows_oom() && error.starts_with("OOM");
        call.shortage = call.shortage.filter(|error| !is_waived(error));
        if !flags.is_read_only() {
            if call.read_only {
                return Err("ERR Can not execute a script with write flag using *_ro command.");
            }
            call.shortage.map_or(Ok(()), Err)?;
        }
        call.read_only |= flags.is_read_only();
        Ok(call)
    }
}

/// Whether the shebang line of a script has the flag `no-writes`.
#[must_use]
pub fn declares_no_writes(text: &[u8]) -> bool {
    Flags::of(text).is_ok_and(|(flags, _)| flags.0.is_some_and(ScriptFlags::is_read_only))
}

pub(super) fn check_size(text: &[u8]) -> Result<(), String> {
    let (size, most) = (text.len(), budget::text_max());
    if size > most {
        return Err(format!("the script has {size} bytes; the limit is {most}"));
    }
    Ok(())
}

/// Compiles source text only, never bytecode, which the interpreter would trust without checks. The parser is safe only
/// while the garbage collector is stopped, as it always is here.
pub(super) fn compile(
    lua: &Lua,
    (name, code): (&str, &[u8]),
    globals: Table,
) -> Result<Function, String> {
    let words = code.split(|byte| !byte.is_ascii_alphabetic());
    let branches = words.filter(|word| matches!(*word, b"and" | b"or" | b"elseif" | b"break"));
    if branches.count() > BRANCHES_MAX {
        return Err(format!("more than {BRANCHES_MAX} of 'and', 'or', 'elseif' and 'break'"));
    }
    let chunk = lua.load(code).set_name(name).set_mode(ChunkMode::Text).set_environment(globals);
    chunk.into_function().map_err(|error| match error {
        Error::SyntaxError { message, .. } => message,
        other => other.to_string(),
    })
}

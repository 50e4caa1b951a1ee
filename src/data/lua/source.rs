//! Compiles the text of a script to a function: parses the flags in its shebang line, and enforces the compiler's
//! limits.

use mlua::{Error, Function, Lua, Table, chunk::ChunkMode};

use super::{budget, call::Call};

/// Maximum number of `and`, `or`, `elseif` and `break` words in a script. Each adds to a jump list in the compiler,
/// which can't be interrupted and takes time quadratic in the length of such a list: about 20 seconds at this limit.
const BRANCHES_MAX: usize = 131_072;

/// What a first line such as `#!lua flags=no-writes` declares.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flags {
    declared: bool,
    no_writes: bool,
    allow_oom: bool,
}

impl Flags {
    /// Parses the shebang line, if there is one. Returns the flags and the code after the line. The code keeps that
    /// line's newline, so that line numbers are right.
    pub(super) fn of(text: &[u8]) -> Result<(Self, &[u8]), String> {
        let mut flags = Self { declared: text.starts_with(b"#!"), ..Self::default() };
        if !flags.declared {
            return Ok((flags, text));
        }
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
                match name {
                    "no-writes" => flags.no_writes = true,
                    "allow-oom" => flags.allow_oom = true,
                    "allow-cross-slot-keys" | "allow-stale" | "no-cluster" => {}
                    _ => return Err(format!("ERR Unexpected flag in script shebang: {name}")),
                }
            }
        }
        Ok((flags, &text[end..]))
    }

    /// Applies the flags to a call. A script whose shebang line lacks `no-writes` is refused before it runs if it would
    /// not be allowed to write.
    pub(super) fn applied_to(self, mut call: Call<'_>) -> Result<Call<'_>, &str> {
        call.shortage = call.shortage.filter(|error| !(self.allow_oom && error.starts_with("OOM")));
        if self.declared && !self.no_writes {
            if call.read_only {
                return Err("ERR Can not execute a script with write flag using *_ro command.");
            }
            call.shortage.map_or(Ok(()), Err)?;
        }
        call.read_only |= self.no_writes;
        Ok(call)
    }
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

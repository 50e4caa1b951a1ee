//! The libraries that scripts find in their globals. `sandbox.lua` lists them.

use mlua::{Function, Lua, Result, Table};
use scoped_tls_hkt::scoped_thread_local;

use super::{
    commands::Host,
    native::{Library, PCALL, SANDBOX},
};

mod base;
mod bit;
mod json;
mod json_parser;
mod msgpack;
mod pattern;
mod redis;
mod resp3;
mod strings;
mod structs;

/// Maximum nesting depth of JSON and MessagePack. The same as in cjson, and well within the stack of a thread.
const NESTING_MAX: usize = 1000;
/// Maximum number of values that a function may return, which is nearly all that Lua's stack holds.
const RESULTS_MAX: usize = 7900;

scoped_thread_local!(static mut HOST: for<'a> &'a mut (dyn Host + 'a));

/// Installs the libraries. Returns the globals, and their read-only view.
pub(super) fn install(lua: &Lua) -> Result<(Table, Table)> {
    lua.set_named_registry_value(PCALL, lua.globals().raw_get::<Function>("pcall")?)?;
    let internal = Library::open(lua, "internal")?;
    base::install(&internal)?;
    strings::install(&internal)?;
    bit::install(&Library::open(lua, "bit")?)?;
    json::install(&Library::open(lua, "cjson")?)?;
    msgpack::install(&Library::open(lua, "cmsgpack")?)?;
    redis::install(&Library::open(lua, "redis")?)?;
    structs::install(&Library::open(lua, "struct")?)?;
    lua.load(include_str!("sandbox.lua")).set_name(SANDBOX).call(())
}

/// Runs `script` with `host` available to the libraries, after resetting the library state that an earlier script may
/// have changed.
pub(super) fn serve<T>(host: &mut dyn Host, script: impl FnOnce() -> T) -> T {
    base::reset();
    json::reset();
    HOST.set(host, script)
}

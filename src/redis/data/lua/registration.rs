//! What the code of a library declares: its name in the shebang line, and its functions by `redis.register_function`.

use std::{cell::RefCell, collections::BTreeSet};

use mlua::{Lua, RegistryKey, Result, Table, Value};

use super::{
    budget,
    native::{Arguments, VALUE_STEPS, error_reply},
};
use crate::store::strong::{LIBRARY_SIZE_MAX, LibraryFunction, ScriptFlags};
use base::proto::text;

/// Redis uses this error for the names of functions too.
const BAD_NAME: &str = "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least \
    one character long";
/// Maximum number of bytes of the shebang line that an error quotes.
const SHOWN_MAX: usize = 256;

thread_local! {
    /// The functions of the library that is being loaded.
    static REGISTERED: RefCell<Option<Registered>> = const { RefCell::new(None) };
}

/// The functions that a library has registered, in that order.
#[derive(Default)]
pub(super) struct Registered {
    pub(super) functions: Vec<LibraryFunction>,
    pub(super) callbacks: Vec<RegistryKey>,
    /// The names in lower case.
    names: BTreeSet<Vec<u8>>,
    size: usize,
}

/// The parts of a library's code.
#[derive(Clone, Debug)]
pub struct Header<'a> {
    pub name: Vec<u8>,
    /// The Lua code. It keeps the newline of the shebang line, so that line numbers are right.
    pub(super) body: &'a [u8],
}

impl<'a> Header<'a> {
    /// Parses the first line, such as `#!lua name=mylib`.
    ///
    /// # Errors
    /// The error reply, if the line is invalid or the code is too large.
    pub fn of(code: &'a [u8]) -> std::result::Result<Self, String> {
        const INVALID: &str = "ERR Invalid library metadata";
        if !code.starts_with(b"#!") {
            return Err("ERR Missing library metadata".to_owned());
        }
        check_size(code.len())?;
        let (line, body) = code.split_at(memchr::memchr(b'\n', code).ok_or(INVALID)?);
        text::words(line).try_for_each(|word| word.map(drop)).ok_or(INVALID)?;
        let (mut words, mut name) = (text::words(line).flatten(), None);
        let engine = words.next().ok_or(INVALID)?.split_off(2);
        for word in words {
            let value =
                word.split_at_checked(5).filter(|(key, _)| key.eq_ignore_ascii_case(b"name="));
            let Some((_, value)) = value else {
                return Err(format!("ERR Invalid metadata value given: {}", shown(&word)));
            };
            if name.replace(value.to_vec()).is_some() {
                let error = "ERR Invalid metadata value, name argument was given multiple times";
                return Err(error.to_owned());
            }
        }
        let name = name.ok_or("ERR Library name was not given")?;
        if !is_name(&name) {
            return Err(BAD_NAME.to_owned());
        } else if !engine.eq_ignore_ascii_case(b"lua") {
            return Err(format!("ERR Engine '{}' not found", shown(&engine)));
        }
        Ok(Self { name, body })
    }
}

/// Refuses a library of `size` bytes if that is too many.
pub(super) fn check_size(size: usize) -> std::result::Result<(), String> {
    if size > LIBRARY_SIZE_MAX {
        return Err(format!("ERR a library can have at most {LIBRARY_SIZE_MAX} bytes"));
    }
    Ok(())
}

/// Runs `load`, and returns its result and the functions that it has registered.
pub(super) fn collect<T>(load: impl FnOnce() -> T) -> (T, Registered) {
    REGISTERED.set(Some(Registered::default()));
    (load(), REGISTERED.take().unwrap_or_default())
}

/// Implements `redis.register_function`.
pub(super) fn register_function(args: &Arguments<'_>) -> Result<()> {
    if REGISTERED.with_borrow(Option::is_none) {
        return refuse("redis.register_function can only be called on FUNCTION LOAD command");
    }
    let (function, callback) = match (args.len(), args.get(1)) {
        (1, Value::Table(named)) => read_named(args.lua, named)?,
        (1, _) => refuse(
            "calling redis.register_function with a single argument is only applicable to Lua table (representing \
             named arguments).",
        )?,
        (2, name) => {
            let name = text_of(args.lua, name, "first argument to")?;
            if !args.get(2).is_function() {
                return refuse("second argument to redis.register_function must be a function");
            }
            let flags = ScriptFlags::default();
            (LibraryFunction { name, description: None, flags }, args.get(2).clone())
        }
        _ => refuse("wrong number of arguments to redis.register_function")?,
    };
    if !is_name(&function.name) {
        return Err(error_reply(BAD_NAME));
    }
    let callback = args.lua.create_registry_value(callback)?;
    REGISTERED.with_borrow_mut(|registered| {
        let registered = registered.get_or_insert_default();
        if !registered.names.insert(function.name.to_ascii_lowercase()) {
            return refuse("Function already exists in the library");
        }
        registered.size += function.size();
        check_size(registered.size).map_err(error_reply)?;
        registered.functions.push(function);
        registered.callbacks.push(callback);
        Ok(())
    })
}

/// Reads the table of named arguments. Returns the function's entry and its callback.
fn read_named(lua: &Lua, named: &Table) -> Result<(LibraryFunction, Value)> {
    let (mut name, mut description, mut callback) = (None, None, None);
    let mut flags = ScriptFlags::default();
    named.for_each(|key: Value, value: Value| {
        let Some(key) = lower_case(lua, key)? else {
            return refuse("named argument key given to redis.register_function is not a string");
        };
        match (&key[..], value) {
            (b"function_name", text) => {
                name = Some(text_of(lua, &text, "function_name argument given to")?);
            }
            (b"description", text) => {
                description = Some(text_of(lua, &text, "description argument given to")?);
            }
            (b"callback", function @ Value::Function(_)) => callback = Some(function),
            (b"callback", _) => {
                refuse("callback argument given to redis.register_function must be a function")?
            }
            (b"flags", Value::Table(names)) => flags = read_flags(lua, &names)?,
            (b"flags", _) => refuse(
                "flags argument to redis.register_function must be a table representing function flags",
            )?,
            _ => refuse("unknown argument given to redis.register_function")?,
        }
        Ok(())
    })?;
    match (name, callback) {
        (None, _) => refuse("redis.register_function must get a function name argument"),
        (_, None) => refuse("redis.register_function must get a callback argument"),
        (Some(name), Some(callback)) => {
            Ok((LibraryFunction { name, description, flags }, callback))
        }
    }
}

fn read_flags(lua: &Lua, names: &Table) -> Result<ScriptFlags> {
    names.sequence_values().try_fold(ScriptFlags::default(), |flags, name| {
        let more = lower_case(lua, name?)?.and_then(|name| flags.with(&name));
        more.map_or_else(|| refuse("unknown flag given"), Ok)
    })
}

/// Copies a string or a number. `which` describes the argument for the error.
fn text_of(lua: &Lua, value: &Value, which: &str) -> Result<Box<[u8]>> {
    let text = copy(lua, value.clone())?.map(Vec::into_boxed_slice);
    text.map_or_else(|| refuse(&format!("{which} redis.register_function must be a string")), Ok)
}

fn lower_case(lua: &Lua, value: Value) -> Result<Option<Vec<u8>>> {
    Ok(copy(lua, value)?.map(|text| text.to_ascii_lowercase()))
}

/// Copies the text of a string or a number, and charges for that.
fn copy(lua: &Lua, value: Value) -> Result<Option<Vec<u8>>> {
    let Some(text) = lua.coerce_string(value)? else { return Ok(None) };
    let bytes = text.as_bytes();
    check_size(bytes.len()).map_err(error_reply)?;
    budget::charge(lua, VALUE_STEPS + budget::steps_of(bytes.len()))?;
    Ok(Some(bytes.to_vec()))
}

fn refuse<T>(message: &str) -> Result<T> {
    Err(error_reply(format!("ERR {message}")))
}

fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

fn shown(word: &[u8]) -> impl std::fmt::Display {
    String::from_utf8_lossy(&word[..word.len().min(SHOWN_MAX)])
}

//! The interpreter of this thread, and the scripts that it has compiled.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use hashbrown::HashTable;
use mlua::{Function, Lua, LuaOptions, LuaString, RegistryKey, StdLib, Table, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Call,
    budget::{self, Budget},
    commands::{Host, Session},
    library,
    native::{self, VALUE_STEPS},
    reply,
    source::{self, Flags},
};
use crate::command::{
    op::Answer,
    script::{self, Hash},
};
use base::proto::Args;

/// The name of every script in error messages, as in Redis.
const SCRIPT: &str = "@user_script";
/// The interpreter is replaced when its compiled scripts and their texts exceed this many bytes.
const CACHE_MAX: usize = 8 << 20;
/// Minimum number of bytes of garbage that is worth a collection. A few hundred short scripts leave this much.
const GARBAGE_MIN: usize = 256 << 10;
/// Number of steps charged for starting and ending a script.
const RUN_STEPS: usize = 64;
/// Maximum number of stack frames that are searched for the line of an error.
const FRAMES_MAX: usize = 8;
/// Error messages to the client are truncated to this many bytes.
const MESSAGE_MAX: usize = 64 << 10;

thread_local! {
    static INTERPRETER: RefCell<Option<Interpreter>> = const { RefCell::new(None) };
    static FAILED_LINE: Cell<Option<usize>> = const { Cell::new(None) };
}

pub(super) struct Compiled {
    text: Box<[u8]>,
    /// The script's hash key in the cache.
    key: u64,
    function: RegistryKey,
    is_wary: bool,
    pub(super) hash: Hash,
    pub(super) flags: Flags,
}

pub(super) struct Interpreter {
    /// The cache of compiled scripts. Lookups compare the full text, because two scripts can have the same SHA-1.
    compiled: HashTable<Rc<Compiled>>,
    texts_size: usize,
    /// Memory in use after the last garbage collection, in bytes.
    live: usize,
    /// The globals, and the read-only view of them that scripts have.
    globals: (Table, Table),
    /// The strings `KEYS` and `ARGV`.
    names: [LuaString; 2],
    xpcall: Function,
    note_line: Function,
    lua: Lua,
}

/// Runs `work` with this thread's interpreter, and charges its steps to `budget`.
pub(super) fn with<T>(
    budget: &mut Budget,
    work: impl FnOnce(&mut Interpreter) -> Result<T, String>,
) -> Result<T, String> {
    INTERPRETER.with_borrow_mut(|kept| {
        let interpreter = match kept {
            Some(interpreter) => interpreter,
            None => kept.insert(Interpreter::new().map_err(|error| format!("ERR {error}"))?),
        };
        let (result, is_fit) = budget::spend(budget, || {
            let result = budget::error().map_or_else(|| work(interpreter), Err);
            (result, interpreter.clean_up().unwrap_or(false))
        });
        if !is_fit {
            *kept = None;
        }
        result
    })
}

impl Interpreter {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::MATH | StdLib::STRING | StdLib::TABLE, LuaOptions::new())?;
        lua.gc_stop();
        let note_line = lua.create_function(|lua, raised: Value| {
            let line = |frame: &mlua::debug::Debug<'_>| {
                frame.current_line().filter(|_| frame.source().source.as_deref() == Some(SCRIPT))
            };
            FAILED_LINE.set((1..=FRAMES_MAX).find_map(|level| lua.inspect_stack(level, line)?));
            Ok(raised)
        })?;
        Ok(Self {
            compiled: HashTable::new(),
            texts_size: 0,
            xpcall: lua.globals().raw_get("xpcall")?,
            globals: library::install(&lua)?,
            names: [lua.create_string("KEYS")?, lua.create_string("ARGV")?],
            live: lua.used_memory(),
            note_line,
            lua,
        })
    }

    /// Compiles a script, or finds it in the cache. This is charged no steps, because the step count must not depend on
    /// what is cached. If the script's hash is `known`, the cache key is computed from that instead of from the text:
    /// for a job queue's scripts, hashing the text takes nearly a tenth of their time.
    pub(super) fn compile(
        &mut self,
        text: &[u8],
        known: Option<&Hash>,
    ) -> Result<Rc<Compiled>, String> {
        source::check_size(text).map_err(|error| format!("ERR {error}"))?;
        let key = xxh3_64(known.map_or(text, |hash| hash));
        if let Some(compiled) = self.compiled.find(key, |compiled| *compiled.text == *text) {
            return Ok(Rc::clone(compiled));
        }
        let (flags, code) = Flags::of(text)?;
        let function = source::compile(&self.lua, (SCRIPT, code), self.globals.1.clone())
            .map_err(|error| format!("ERR Error compiling script (new function): {error}"))?;
        // Keep the function in the registry: an `mlua` handle would take one of the few thousand reference slots that
        // arguments need.
        let function = self.lua.create_registry_value(function);
        let function = function.map_err(|error| format!("ERR {error}"))?;
        let (hash, is_wary) = (script::hash(text), budget::may_hide_long_strings(text));
        let compiled = Rc::new(Compiled { text: text.into(), key, function, is_wary, hash, flags });
        self.compiled.insert_unique(key, Rc::clone(&compiled), |compiled| compiled.key);
        self.texts_size += text.len();
        Ok(compiled)
    }

    pub(super) fn run(
        &self,
        compiled: &Compiled,
        call: &Call<'_>,
        session: &mut Session<'_>,
    ) -> Result<Answer<'static>, String> {
        FAILED_LINE.set(None);
        let returned = library::serve(session, || self.call(compiled, call));
        let unlimited = self.lua.set_memory_limit(0);
        let answer = match unlimited.and(returned) {
            Ok((true, value)) => reply::of(&self.lua, &value, call.style, session.is_resp3()),
            Ok((false, raised)) => return Err(self.failure(compiled, raised, session)),
            Err(error) => Err(error),
        };
        let answer =
            answer.map_err(|error| self.failure(compiled, Value::Error(error.into()), session))?;
        budget::error().map_or(Ok(answer), Err)
    }

    fn call(&self, compiled: &Compiled, call: &Call<'_>) -> mlua::Result<(bool, Value)> {
        budget::begin_script(&self.lua, compiled.is_wary)?;
        budget::add(RUN_STEPS);
        budget::unlimited(&self.lua, || {
            let [keys, arguments] = &self.names;
            self.globals.0.raw_set(keys, self.list(call.keys)?)?;
            self.globals.0.raw_set(arguments, self.list(call.arguments)?)
        })?;
        self.xpcall.call((&compiled.function, &self.note_line))
    }

    fn list(&self, words: Args<'_>) -> mlua::Result<Table> {
        let list = self.lua.create_table_with_capacity(words.len(), 0)?;
        for (index, word) in (1..).zip(words.iter()) {
            budget::add(VALUE_STEPS + budget::steps_of(word.len()));
            match str::from_utf8(word) {
                // Passing a `&str` uses no `mlua` handle.
                Ok(text) => list.raw_seti(index, text)?,
                Err(_) => list.raw_seti(index, LuaString::wrap(word))?,
            }
            // Check the budget regularly, because strings with the same hash take long to intern.
            if index % 64 == 0 {
                budget::check(&self.lua)?;
            }
        }
        Ok(list)
    }

    #[cold]
    fn failure(&self, compiled: &Compiled, raised: Value, session: &Session<'_>) -> String {
        let message = self.message(raised).unwrap_or_else(|_| "ERR unknown error".to_owned());
        let place = FAILED_LINE
            .get()
            .map(|line| format!(" script: {}, on {SCRIPT}:{line}.", script::hex(&compiled.hash)));
        let undone = if session.has_written() { " Nothing was written." } else { "" };
        budget::error().unwrap_or_else(|| message + &place.unwrap_or_default() + undone)
    }

    fn message(&self, raised: Value) -> mlua::Result<String> {
        let text = |text: LuaString| {
            let bytes = text.as_bytes();
            String::from_utf8_lossy(&bytes[..bytes.len().min(MESSAGE_MAX)]).into_owned()
        };
        Ok(match native::error_value(&self.lua, raised)? {
            Value::Table(table) => text(table.raw_get("err")?),
            Value::Boolean(value) => format!("ERR {value}"),
            other => {
                let name = native::type_name(&other);
                format!("ERR {}", self.lua.coerce_string(other)?.map_or_else(|| name.into(), text))
            }
        })
    }

    /// Collects garbage if there is a lot. Returns whether the interpreter is still small enough to keep.
    fn clean_up(&mut self) -> mlua::Result<bool> {
        if self.lua.used_memory() > self.live + GARBAGE_MIN.max(self.live / 4) {
            for name in &self.names {
                self.globals.0.raw_set(name, false)?;
            }
            self.lua.gc_collect()?;
            self.lua.gc_stop();
            self.live = self.lua.used_memory();
        }
        Ok(self.live + self.texts_size <= CACHE_MAX)
    }
}

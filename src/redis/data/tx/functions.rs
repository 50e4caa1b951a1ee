//! The subcommands of FUNCTION that read or change the libraries. FCALL runs as a [script](super::script).

use std::sync::Arc;

use super::access::Tx;
use crate::{
    command::{
        CommandError::{self, Fixed},
        Spec,
        args::{is_flush_mode, optional_word, too_many, word},
        glob,
    },
    lua::{Engine, Header},
    rdb,
    store::strong::{LIBRARIES_SIZE_MAX, Libraries, Library},
};
use base::proto::{Args, reply::ReplyWriter};

const ENGINE: &[u8] = b"LUA";
/// Number of times that a command may copy the code of a library.
const COPIES: usize = 4;

/// Why a command has changed nothing.
enum Refusal<'a> {
    Arguments(CommandError<'a>),
    /// An error reply about a library.
    Library(String),
}

type Outcome<'a> = Result<(), Refusal<'a>>;

impl<'a> From<CommandError<'a>> for Refusal<'a> {
    fn from(error: CommandError<'a>) -> Self {
        Self::Arguments(error)
    }
}

impl From<String> for Refusal<'_> {
    fn from(error: String) -> Self {
        Self::Library(error)
    }
}

/// What FUNCTION RESTORE does with the libraries that exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    /// Keeps them, and fails if the payload has one of the same name.
    Append,
    Flush,
    /// Keeps those that the payload does not have.
    Replace,
}

pub(super) fn run(
    (called, args): (&Spec, Args<'_>),
    tx: &mut Tx<'_>,
    lua: &mut Engine,
    reply: &mut ReplyWriter<'_>,
) {
    let size = match called.name {
        "function|dump" | "function|list" => tx.libraries().size(),
        _ => args.size(),
    };
    let is_deletion = matches!(called.name, "function|delete" | "function|flush");
    if !is_deletion && tx.meter.check_size(COPIES * size).is_err() {
        return;
    }
    lua.limit_memory(tx.meter.size_left());
    reply.limit_memory(usize::MAX);
    let logged = tx.changes.len();
    let outcome = match called.name {
        "function|delete" => delete(tx, word(args, 2)).map(|()| reply.ok()),
        "function|dump" => return dump(tx, reply),
        "function|flush" => flush(tx, args).map(|()| reply.ok()),
        "function|list" => list(tx, args, reply),
        "function|load" => load(tx, lua, args, reply),
        "function|restore" => restore(tx, lua, args).map(|()| reply.ok()),
        _ => return stats(tx.libraries(), reply),
    };
    match outcome {
        Ok(()) => {}
        Err(Refusal::Arguments(error)) => error.write(reply),
        Err(Refusal::Library(error)) => reply.error(error),
    }
    // Loading and matching can take long, and a transaction may have many such commands.
    _ = tx.meter.check_time();
    if lua.lacks_memory() {
        tx.meter.exceed(tx.meter.too_large());
    } else if !is_deletion {
        _ = tx.meter.allocate_each(tx.changes.len() - logged, COPIES);
    }
}

fn load<'a>(
    tx: &mut Tx<'_>,
    lua: &mut Engine,
    args: Args<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Outcome<'a> {
    let (options, code) = (args.from(2).first(args.len() - 3), word(args, args.len() - 1));
    if let Some(option) = options.iter().find(|option| !option.eq_ignore_ascii_case(b"replace")) {
        return Err(CommandError::Word("ERR Unknown option given: ", option, "").into());
    }
    let name = Header::of(code)?.name;
    if is_repeat(tx, &name, code) {
        reply.bulk(&name);
        return Ok(());
    }
    let library = compile(tx.libraries(), lua, code, args.len() > 3)?;
    let replaced = tx.libraries().get(&library.name).map_or(0, |old| old.size());
    check_size(tx.libraries().size() - replaced + library.size())?;
    tx.put_library(&library);
    reply.bulk(&library.name);
    Ok(())
}

/// Whether a change of the libraries succeeds if it is already in effect. A client in cluster mode sends its command to
/// every shard, and expects each of them to accept it.
const fn accepts_repeats(tx: &Tx<'_>) -> bool {
    tx.is_sharded && tx.caller.speaks_cluster
}

/// Whether a library exists with this code, and the client may have loaded it through another shard.
fn is_repeat(tx: &mut Tx<'_>, name: &[u8], code: &[u8]) -> bool {
    accepts_repeats(tx) && tx.libraries().get(name).is_some_and(|old| *old.code == *code)
}

/// Runs the code of a library, and checks that its names are free among `others`. If `replaces` is true, the names of
/// the library that it replaces count as free.
fn compile(
    others: &Libraries,
    lua: &mut Engine,
    code: &[u8],
    replaces: bool,
) -> Result<Library, String> {
    let name = Header::of(code)?.name;
    if !replaces && others.get(&name).is_some() {
        return Err(format!("ERR Library '{}' already exists", name.escape_ascii()));
    }
    let library = lua.load_library(code)?;
    check_functions(others, &library)?;
    Ok(library)
}

/// Refuses a library that has a function of the same name as a library of another name among `others`.
fn check_functions(others: &Libraries, library: &Library) -> Result<(), String> {
    let mut names = library.functions.iter().map(|function| &function.name);
    match names.find(|name| others.function(name).is_some_and(|(of, _)| of.name != library.name)) {
        Some(name) => Err(format!("ERR Function {} already exists", name.escape_ascii())),
        None => Ok(()),
    }
}

/// Refuses libraries of `size` bytes in total if that is too many.
fn check_size(size: usize) -> Result<(), String> {
    if size > LIBRARIES_SIZE_MAX {
        return Err(format!("ERR all libraries can have at most {LIBRARIES_SIZE_MAX} bytes"));
    }
    Ok(())
}

fn restore<'a>(tx: &mut Tx<'_>, lua: &mut Engine, args: Args<'a>) -> Outcome<'a> {
    let policy = match args.get(3).map(<[u8]>::to_ascii_lowercase).as_deref() {
        _ if args.len() > 4 => Err(too_many(args)),
        None | Some(b"append") => Ok(Policy::Append),
        Some(b"flush") => Ok(Policy::Flush),
        Some(b"replace") => Ok(Policy::Replace),
        Some(_) => Err(Fixed(
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
        )),
    }?;
    let mut restored = Libraries::default();
    let size_max = LIBRARIES_SIZE_MAX.min(tx.meter.size_left() / COPIES);
    let codes = match rdb::load_libraries(word(args, 2), size_max) {
        Err(rdb::LIBRARIES_TOO_LARGE) if size_max < LIBRARIES_SIZE_MAX => {
            Err(tx.meter.exceed(tx.meter.too_large()).into())
        }
        loaded => loaded.map_err(Fixed),
    };
    for code in codes? {
        let library = Arc::new(compile(&restored, lua, &code, false)?);
        restored.replace(&library.name, Some(Arc::clone(&library)));
        check_size(restored.size())?;
        tx.meter.check_time().map_err(CommandError::from)?;
    }
    let mut kept = tx.libraries().clone();
    if policy == Policy::Flush {
        tx.libraries().lua().for_each(|library| _ = kept.replace(&library.name, None));
    }
    for Library { name, code, .. } in restored.iter().map(Arc::as_ref) {
        let exists = kept.replace(name, None).is_some();
        if exists && policy == Policy::Append && !is_repeat(tx, name, code) {
            return Err(format!("ERR Library {} already exists", name.escape_ascii()).into());
        }
    }
    restored.iter().try_for_each(|library| check_functions(&kept, library))?;
    check_size(kept.size() + restored.size())?;
    if policy == Policy::Flush {
        delete_all(tx);
    }
    restored.iter().for_each(|library| tx.put_library(library));
    Ok(())
}

fn delete(tx: &mut Tx<'_>, name: &[u8]) -> Outcome<'static> {
    if tx.libraries().get(name).is_some_and(|library| !library.is_index()) {
        tx.delete_library(name);
    } else if !accepts_repeats(tx) {
        return Err(Fixed("ERR Library not found").into());
    }
    Ok(())
}

fn flush<'a>(tx: &mut Tx<'_>, args: Args<'a>) -> Outcome<'a> {
    if !is_flush_mode(optional_word(args)?) {
        return Err(Fixed("ERR FUNCTION FLUSH only supports SYNC|ASYNC option").into());
    }
    delete_all(tx);
    Ok(())
}

fn delete_all(tx: &mut Tx<'_>) {
    let all = Vec::from_iter(tx.libraries().lua().cloned());
    all.iter().for_each(|library| tx.delete_library(&library.name));
}

fn dump(tx: &mut Tx<'_>, reply: &mut ReplyWriter<'_>) {
    let payload = rdb::dump_libraries(tx.libraries().lua().map(|library| &*library.code));
    tx.outcome.charge(0, payload.len());
    reply.bulk(&payload);
}

fn list<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Outcome<'a> {
    let (mut with_code, mut pattern, mut options) = (false, None, args.from(2).iter());
    while let Some(option) = options.next() {
        if !with_code && option.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && option.eq_ignore_ascii_case(b"libraryname") {
            let given = options.next().ok_or(Fixed("ERR library name argument was not given"))?;
            pattern = Some(given.to_ascii_lowercase());
        } else {
            return Err(CommandError::Word("ERR Unknown argument ", option, "").into());
        }
    }
    let (start, libraries) = (reply.size(), tx.peek_tables().metadata.libraries());
    let listed = Vec::from_iter(libraries.lua().filter(|library| {
        let matches = |pattern: &Vec<u8>| {
            glob::matches_metered(pattern, &library.name.to_ascii_lowercase(), &tx.meter)
        };
        pattern.as_ref().is_none_or(matches)
    }));
    reply.array(listed.len());
    listed.iter().for_each(|library| describe(library, with_code, reply));
    let count = libraries.lua().count();
    tx.outcome.charge(count, reply.size() - start);
    Ok(())
}

fn describe(library: &Library, with_code: bool, reply: &mut ReplyWriter<'_>) {
    reply.map(3 + usize::from(with_code));
    for text in [b"library_name", &*library.name, b"engine", ENGINE, b"functions"] {
        reply.bulk(text);
    }
    reply.array(library.functions.len());
    for function in &library.functions {
        reply.map(3);
        for text in [b"name", &*function.name, b"description"] {
            reply.bulk(text);
        }
        match &function.description {
            Some(description) => reply.bulk(description),
            None => reply.null(),
        }
        reply.bulk(b"flags");
        reply.set(function.flags.names().count());
        function.flags.names().for_each(|name| reply.simple(name));
    }
    if with_code {
        reply.bulk(b"library_code");
        reply.bulk(&library.code);
    }
}

/// FUNCTION STATS. No function is ever running, because a node executes one request at a time.
fn stats(libraries: &Libraries, reply: &mut ReplyWriter<'_>) {
    reply.map(2);
    reply.bulk(b"running_script");
    reply.null();
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(ENGINE);
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.integer(libraries.lua().count() as i64);
    reply.bulk(b"functions_count");
    reply.integer(libraries.function_count() as i64);
}

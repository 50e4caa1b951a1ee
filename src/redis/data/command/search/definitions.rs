//! The commands that create, change, drop and list the definitions of indexes.

use super::{
    members::{self, Members},
    rights,
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        parse::{Checked, checked_key, word},
        run::words::Done,
        spec::Spec,
    },
    tx::Tx,
};
use base::proto::{Args, reply::ReplyWriter};
use search::Definition;
use store::strong::{LIBRARIES_SIZE_MAX, LIBRARY_SIZE_MAX, Library, StrongDb};

type Reply<'r, 'o> = &'r mut ReplyWriter<'o>;

/// Each write compares its key with the prefixes of all indexes.
const INDEXES_MAX: usize = 10_000;
const TOO_MANY: &str = "ERR there can be at most 10000 indexes";
const TOO_LARGE: &str = "ERR the definition is too large: one can have 16 MiB, and all of them 64 MiB \
    together with the function libraries";
const UNKNOWN: &str = "Unknown index name";

/// Whether a request drops an index together with its documents.
#[must_use]
pub fn deletes_documents(called: &Spec, args: Args<'_>) -> bool {
    match called.name {
        "ft.dropindex" | "ft._dropindexifx" => word(args, 2).eq_ignore_ascii_case(b"dd"),
        "ft.drop" | "ft._dropifx" => word(args, 2).is_empty(),
        _ => false,
    }
}

pub(super) fn create<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    if tx.db != StrongDb::FIRST {
        return Err(Fixed("Cannot create index on db != 0"));
    }
    if find(tx, word(args, 1)).is_some() {
        return already_done(args, "Index already exists", reply);
    }
    if tx.libraries().indexes().count() >= INDEXES_MAX {
        return Err(Fixed(TOO_MANY));
    }
    store_parsed(tx, args, Definition::parse(args), reply)
}

pub(super) fn alter<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let old = find(tx, word(args, 1)).ok_or(Fixed(UNKNOWN))?;
    // The errors of the parser would show which fields the index has.
    rights::check_change(tx, args, &old)?;
    store_parsed(tx, args, old.alter(args), reply)
}

/// With shards, each is first asked to delete its documents, and only then is the definition dropped.
pub(super) fn drop_index<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (called, option) = (Spec::of(args)?, word(args, 2).to_ascii_lowercase());
    let deletes = deletes_documents(called, args);
    if args.len() > 3 || !(deletes || matches!(&option[..], b"" | b"keepdocs" | b"_forcekeepdocs"))
    {
        return Err(CommandError::UnknownArgument(word(args, args.len() - 1)));
    }
    let Some(definition) = find(tx, word(args, 1)) else {
        return already_done(args, UNKNOWN, reply);
    };
    rights::check_change(tx, args, &definition)?;
    let none = Members { keys: Vec::new(), rest: None };
    let Members { keys, rest } = if deletes { members::find(tx, &definition)? } else { none };
    tx.drop_index(definition.name(), &keys, rest.is_none());
    if let Some(state) = rest {
        // The command blocks for no key, and runs again in a moment.
        tx.wait(std::iter::empty(), None, state);
        tx.outcome.recheck_after(1);
        return Ok(());
    }
    reply.ok();
    Ok(())
}

pub(super) fn add_alias<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    if with_alias(tx, word(args, 1)).is_some() {
        return already_done(args, "Alias already exists", reply);
    }
    update_alias(tx, args, reply)
}

pub(super) fn update_alias<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let alias = checked_key(word(args, 1))?;
    let mut definition =
        named(tx, word(args, 2)).ok_or(Fixed("Unknown index name (or name is an alias itself)"))?;
    rights::check_change(tx, args, &definition)?;
    if named(tx, alias).is_some() {
        return Err(Fixed("Alias conflicts with an existing index name"));
    }
    if definition.aliases.insert(alias.into()) {
        let library = checked_library(tx, &definition)?;
        remove_alias(tx, args, alias)?;
        tx.put_library(&library);
    }
    reply.ok();
    Ok(())
}

pub(super) fn delete_alias<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    if !remove_alias(tx, args, word(args, 1))? {
        return already_done(args, "Alias does not exist", reply);
    }
    reply.ok();
    Ok(())
}

pub(super) fn list<'a>(tx: &mut Tx<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let names = tx.libraries().iter().filter_map(|library| Library::index_name(&library.name));
    reply.set(names.clone().count());
    names.for_each(|name| reply.bulk(name));
    Ok(())
}

/// Like KEYS, this leaves out what the user may not see.
pub(super) fn dump<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let mut indexes = Vec::from_iter(tx.libraries().indexes().cloned());
    if tx.caller.rights().is_some() {
        indexes.retain(|it| it.index().is_some_and(|index| rights::may_inspect(tx, args, &index)));
    }
    reply.array(indexes.len());
    indexes.iter().for_each(|library| reply.bulk(&library.code));
    Ok(())
}

/// Answers a request that has nothing to change. The forms that Redis sends to its replicas succeed then.
fn already_done(args: Args<'_>, error: &'static str, reply: Reply<'_, '_>) -> Done<'static> {
    if !word(args, 0).contains(&b'_') {
        return Err(Fixed(error));
    }
    reply.ok();
    Ok(())
}

fn find(tx: &mut Tx<'_>, name: &[u8]) -> Option<Definition> {
    named(tx, name).or_else(|| with_alias(tx, name))
}

fn named(tx: &mut Tx<'_>, name: &[u8]) -> Option<Definition> {
    if tx.db != StrongDb::FIRST {
        return None;
    }
    tx.libraries().get(&Library::name_for_index(name))?.index()
}

fn with_alias(tx: &mut Tx<'_>, alias: &[u8]) -> Option<Definition> {
    if tx.db != StrongDb::FIRST {
        return None;
    }
    // Searching the bytes is much faster than decoding each definition.
    let likely = tx
        .libraries()
        .indexes()
        .filter(|library| memchr::memmem::find(&library.code, alias).is_some());
    likely.filter_map(|library| library.index()).find(|index| index.aliases.contains(alias))
}

/// Returns whether the alias existed.
fn remove_alias(tx: &mut Tx<'_>, request: Args<'_>, alias: &[u8]) -> Checked<'static, bool> {
    let Some(mut definition) = with_alias(tx, alias) else { return Ok(false) };
    rights::check_change(tx, request, &definition)?;
    definition.aliases.remove(alias);
    tx.put_library(&Library::of_index(&definition));
    Ok(true)
}

fn store_parsed(
    tx: &mut Tx<'_>,
    request: Args<'_>,
    parsed: Result<Definition, search::Error>,
    reply: Reply<'_, '_>,
) -> Done<'static> {
    match parsed {
        Ok(definition) => {
            rights::check_change(tx, request, &definition)?;
            let library = checked_library(tx, &definition)?;
            // A parsed definition is far larger than its text.
            if tx.may_allocate(definition.memory(), 0) {
                tx.put_library(&library);
            }
            reply.ok();
        }
        Err(error) => reply.error(error),
    }
    Ok(())
}

/// Encodes a definition, and checks that the followers can decode it and that it fits.
fn checked_library(tx: &mut Tx<'_>, definition: &Definition) -> Checked<'static, Library> {
    let (library, all) = (Library::of_index(definition), tx.libraries());
    let others = all.size() - all.get(&library.name).map_or(0, |old| old.size());
    if library.size() > LIBRARY_SIZE_MAX || others + library.size() > LIBRARIES_SIZE_MAX {
        return Err(Fixed(TOO_LARGE));
    }
    if library.index().as_ref() != Some(definition) {
        return Err(Fixed("ERR this definition of an index can't be stored"));
    }
    Ok(library)
}

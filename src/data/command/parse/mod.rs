//! From the arguments of a request to a [`Command`]. Unknown options are errors.

use super::{
    error::CommandError,
    op::{Action, Op, errors::NOT_AN_INTEGER},
    request::Command,
    spec::{Parsed, Spec},
};
use base::{
    proto::{Args, integer},
    record::{KEY_SIZE_MAX, VALUE_SIZE_MAX},
};

pub(super) mod acl;
pub(super) mod admin;
pub(super) mod client;
pub(super) mod connection;
pub(super) mod expiry;
pub(super) mod server;
pub(super) mod several;
pub(super) mod strings;

pub(in crate::command) type Checked<'a, T> = Result<T, CommandError<'a>>;

/// The word at `index`. The table's arity has checked that it is there if the command needs it.
#[inline]
pub(super) fn word(args: Args<'_>, index: usize) -> &[u8] {
    args.get(index).unwrap_or_default()
}

pub(super) fn number<'a>(args: Args<'_>, index: usize) -> Checked<'a, i64> {
    integer(word(args, index)).ok_or(CommandError::Fixed(NOT_AN_INTEGER))
}

/// An operation on the command's one key.
pub(super) fn key<'a>(spec: &'static Spec, args: Args<'a>, action: Action) -> Parsed<'a> {
    let at = spec.keys.first().map_or(1, |keys| keys.first);
    Ok(Command::Op { op: Op::new(checked_key(word(args, at))?, action) })
}

/// A command that reads its key before it writes. `_options` were checked, so that their errors come first.
pub(super) fn strong<'a>(spec: &'static Spec, args: Args<'a>, _options: impl Sized) -> Parsed<'a> {
    checked_key(word(args, 1))?;
    Ok(Command::NeedsStrong { name: spec.title() })
}

/// All arguments as keys.
pub(super) fn keys(args: Args<'_>) -> Checked<'_, Args<'_>> {
    let keys = args.from(1);
    keys.iter().try_for_each(|key| checked_key(key).map(drop))?;
    Ok(keys)
}

/// The word at `index`, as a value of database 1 or 2. The strong databases have a limit of their own.
#[inline]
pub(super) fn value(args: Args<'_>, index: usize) -> Checked<'_, &[u8]> {
    checked_value(word(args, index), VALUE_SIZE_MAX)
}

pub(super) const fn checked_key(key: &[u8]) -> Checked<'_, &[u8]> {
    if key.len() > KEY_SIZE_MAX {
        return Err(CommandError::KeySize { size: key.len() });
    }
    Ok(key)
}

pub(super) const fn checked_value(value: &[u8], limit: usize) -> Checked<'_, &[u8]> {
    if value.len() > limit {
        return Err(CommandError::ValueSize { size: value.len(), limit });
    }
    Ok(value)
}

pub(super) const fn arity<'a>(spec: &'static Spec) -> CommandError<'a> {
    CommandError::Arity { name: spec.name, usage: spec.usage }
}

/// The error for a number of arguments that the table can't rule out.
#[cold]
pub(super) fn wrong_count(args: Args<'_>) -> CommandError<'_> {
    Spec::of(args).map_or_else(|error| error, arity)
}

/// The only argument, if there is one. Redis checks the most that PING takes like this.
pub(super) fn at_most_one<'a>(
    spec: &'static Spec,
    args: Args<'a>,
) -> Checked<'a, Option<&'a [u8]>> {
    if args.len() > 2 { Err(arity(spec)) } else { Ok(args.get(1)) }
}

/// The only argument of a subcommand, if there is one.
pub(super) fn of_subcommand<'a>(
    spec: &'static Spec,
    args: Args<'a>,
) -> Checked<'a, Option<&'a [u8]>> {
    if args.len() > 3 { Err(form(spec, args)) } else { Ok(args.get(2)) }
}

/// The error if a subcommand with optional arguments gets too many.
pub(super) fn form<'a>(spec: &'static Spec, args: Args<'a>) -> CommandError<'a> {
    CommandError::SubcommandForm { command: spec.title(), subcommand: word(args, 1) }
}

/// Whether a word is `ASYNC` or `SYNC`, or absent. Either way a flush is complete when it is answered.
pub(super) fn is_flush_mode(word: Option<&[u8]>) -> bool {
    word.is_none_or(|word| {
        word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync")
    })
}

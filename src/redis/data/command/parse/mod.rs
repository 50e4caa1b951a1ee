//! Parses the arguments of requests. Unknown options are errors.

use super::{error::CommandError, op::errors::NOT_AN_INTEGER, spec::Spec};
use base::{
    proto::{Args, integer},
    record::KEY_SIZE_MAX,
};

pub(super) mod expiry;
pub(super) mod server;
pub(super) mod several;
pub(super) mod strings;

pub(in crate::command) type Checked<'a, T> = Result<T, CommandError<'a>>;

/// Returns the argument at `index`, or an empty string. The arity check has ensured that required arguments are
/// present.
#[inline]
pub fn word(args: Args<'_>, index: usize) -> &[u8] {
    args.get(index).unwrap_or_default()
}

pub fn number<'a>(args: Args<'_>, index: usize) -> Checked<'a, i64> {
    integer(word(args, index)).ok_or(CommandError::Fixed(NOT_AN_INTEGER))
}

/// Returns all arguments after the command's name, validated as keys.
pub(super) fn keys(args: Args<'_>) -> Checked<'_, Args<'_>> {
    let keys = args.from(1);
    keys.iter().try_for_each(|key| checked_key(key).map(drop))?;
    Ok(keys)
}

pub const fn checked_key(key: &[u8]) -> Checked<'_, &[u8]> {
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

/// Returns the error for a wrong number of arguments that the arity in the command table cannot detect.
#[cold]
pub fn wrong_count(args: Args<'_>) -> CommandError<'_> {
    Spec::of(args).map_or_else(|error| error, arity)
}

/// Returns the optional single argument of a subcommand, or an error if there are more.
pub fn optional_word(args: Args<'_>) -> Checked<'_, Option<&[u8]>> {
    if args.len() > 3 { Err(too_many(args)) } else { Ok(args.get(2)) }
}

/// Returns the error for a subcommand with optional arguments that has received too many.
#[cold]
pub fn too_many(args: Args<'_>) -> CommandError<'_> {
    let form = |spec: &Spec| CommandError::SubcommandForm {
        command: spec.title(),
        subcommand: word(args, 1),
    };
    Spec::of(args).map_or_else(|error| error, form)
}

/// Returns whether the request ends with the optional argument `option` at index `at`. Anything else there is a syntax
/// error.
pub fn ends_with<'a>(args: Args<'a>, at: usize, option: &str) -> Result<bool, CommandError<'a>> {
    match args.get(at) {
        None => Ok(false),
        Some(given) if args.len() == at + 1 && given.eq_ignore_ascii_case(option.as_bytes()) => {
            Ok(true)
        }
        _ => Err(CommandError::Syntax),
    }
}

/// Whether `word` is `ASYNC`, `SYNC` or absent. In either mode a flush is complete before its reply is sent.
pub fn is_flush_mode(word: Option<&[u8]>) -> bool {
    word.is_none_or(|word| {
        word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync")
    })
}

//! Argument parsers and errors that several stream commands share. The errors use Redis' wording.

use crate::command::{
    error::CommandError::{self, Fixed},
    types::words::{Checked, number, word},
};
use base::{proto::Args, record::KEY_SIZE_MAX};

pub(super) const NO_KEY: CommandError<'static> = Fixed("ERR no such key");
const _: () = assert!(KEY_SIZE_MAX == 65_535);

/// Returns the argument at `index`, validated as the name of a group or a consumer.
pub(super) fn name(args: Args<'_>, index: usize) -> Checked<'_, &[u8]> {
    let name = Some(word(args, index)).filter(|name| name.len() <= KEY_SIZE_MAX);
    name.ok_or(Fixed("ERR the name of a group or a consumer has at most 65535 bytes"))
}

/// Parses the argument at `index` as an integer. A negative number becomes 0.
pub(super) fn not_negative<'a>(args: Args<'_>, index: usize) -> Checked<'a, usize> {
    Ok(usize::try_from(number(args, index)?).unwrap_or(0))
}

/// Returns the NOGROUP error for a request whose first arguments are a key and a group.
pub(super) fn no_key_or_group(args: Args<'_>) -> CommandError<'_> {
    let texts = &["NOGROUP No such key '", "' or consumer group '", "'"];
    CommandError::Words(texts, word(args, 1), word(args, 2))
}

/// Returns the NOGROUP error for a subcommand whose first arguments are an existing key and a group.
pub(super) fn no_group(args: Args<'_>) -> CommandError<'_> {
    let texts = &["NOGROUP No such consumer group '", "' for key name '", "'"];
    CommandError::Words(texts, word(args, 3), word(args, 2))
}

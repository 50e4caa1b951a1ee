//! Parsers for the subcommands of ACL.

use super::{number, of_subcommand, word};
use crate::command::{
    error::CommandError,
    op::errors::NOT_AN_INTEGER,
    request::{AclAsk, Ask, Command},
    spec::{Parsed, Spec},
};
use base::proto::{Args, integer};

/// The default and the maximum number of bits in a password from ACL GENPASS.
const PASSWORD_BITS: i64 = 256;
const PASSWORD_BITS_MAX: i64 = 4096;
/// How many entries ACL LOG shows if no number is given, as in Redis.
const LOG_COUNT: usize = 10;

pub(in crate::command) const fn ask(ask: AclAsk<'_>) -> Parsed<'_> {
    Ok(Command::Ask(Ask::Acl(ask)))
}

pub(in crate::command) fn gen_pass<'a>(spec: &'static Spec, args: Args<'a>) -> Parsed<'a> {
    let bits = match of_subcommand(spec, args)? {
        Some(_) => number(args, 2)?,
        None => PASSWORD_BITS,
    };
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        return Err(CommandError::Fixed(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive \
             number up to 4096",
        ));
    }
    ask(AclAsk::GenPass((bits as usize).div_ceil(4)))
}

pub(in crate::command) fn log<'a>(spec: &'static Spec, args: Args<'a>) -> Parsed<'a> {
    ask(match of_subcommand(spec, args)? {
        None => AclAsk::Log(LOG_COUNT),
        Some(word) if word.eq_ignore_ascii_case(b"reset") => AclAsk::LogReset,
        Some(word) => {
            let count = integer(word).ok_or(CommandError::Fixed(NOT_AN_INTEGER))?;
            AclAsk::Log(usize::try_from(count).unwrap_or(0))
        }
    })
}

pub(in crate::command) fn set_user(args: Args<'_>) -> Parsed<'_> {
    let user = word(args, 2);
    if user.is_empty() || user.iter().any(|byte| byte.is_ascii_whitespace() || *byte == 0) {
        let error = "ERR Usernames can't contain spaces or null characters";
        return Err(CommandError::Fixed(error));
    }
    ask(AclAsk::SetUser { user, rules: args.from(3) })
}

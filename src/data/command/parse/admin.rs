//! Parsers for the subcommands of COMMAND, CONFIG, DEBUG, FUNCTION, MEMORY, SCRIPT and SLOWLOG.

use super::{Checked, checked_key, is_flush_mode, of_subcommand, word};
use crate::command::{
    error::CommandError,
    op::errors::{NOT_A_FLOAT, NOT_AN_INTEGER},
    request::{Ask, Command, CommandAsk, Fact, ScriptAsk},
    spec::{Parsed, Spec},
};
use base::{
    proto::{Args, integer},
    time::Millis,
};

/// The longest delay of DEBUG SLEEP, which holds a position in the connection's reply queue while it waits.
const SLEEP_MAX: Millis = Millis(60_000);
/// How many entries SLOWLOG GET shows if no number is given, as in Redis.
const SLOW_LOG_COUNT: usize = 10;

pub(in crate::command) fn command_list(args: Args<'_>) -> Parsed<'_> {
    let filter = [word(args, 2), word(args, 3)].map(<[u8]>::to_ascii_lowercase);
    let ask = match (filter.each_ref().map(|word| &word[..]), args.len()) {
        (_, 2) => CommandAsk::List,
        ([b"filterby", b"aclcat"], 5) => CommandAsk::ListOfCategory,
        ([b"filterby", b"module"], 5) => CommandAsk::ListOfModule,
        ([b"filterby", b"pattern"], 5) => CommandAsk::ListMatching,
        _ => return Err(CommandError::Syntax),
    };
    Ok(Command::Command { ask, names: args.from(4) })
}

pub(in crate::command) fn config_set(args: Args<'_>) -> Parsed<'_> {
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    Ok(Command::Ask(Ask::ConfigSet(args.from(2))))
}

/// Parses DEBUG SLEEP.
pub(in crate::command) fn sleep(args: Args<'_>) -> Parsed<'_> {
    let number = str::from_utf8(word(args, 2)).ok().and_then(|text| text.parse::<f64>().ok());
    let number = number.filter(|number| *number >= 0.0);
    let number = number.ok_or(CommandError::Fixed(NOT_A_FLOAT))?;
    let millis = Millis((number * 1000.0).min(u64::MAX as f64) as u64);
    if millis > SLEEP_MAX {
        return Err(CommandError::Fixed("ERR DEBUG SLEEP takes at most 60 seconds"));
    }
    Ok(Command::Ask(Ask::Sleep(millis)))
}

/// Parses FUNCTION FLUSH, which is accepted because test suites and tools send it before they start.
pub(in crate::command) fn function_flush<'a>(spec: &'static Spec, args: Args<'a>) -> Parsed<'a> {
    if is_flush_mode(of_subcommand(spec, args)?) {
        return Ok(Command::Fact(Fact::Ok));
    }
    Err(CommandError::Fixed("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"))
}

pub(in crate::command) fn function_list(args: Args<'_>) -> Parsed<'_> {
    let (mut code, mut named) = (false, false);
    let mut options = args.from(2).iter();
    while let Some(option) = options.next() {
        match &option.to_ascii_lowercase()[..] {
            b"withcode" if !code => code = true,
            b"libraryname" if !named => {
                let missing = CommandError::Fixed("ERR library name argument was not given");
                named = options.next().map(|_| true).ok_or(missing)?;
            }
            _ => return Err(CommandError::Word("ERR Unknown argument ", option, "")),
        }
    }
    Ok(Command::Fact(Fact::Names(&[])))
}

pub(in crate::command) fn memory_usage(args: Args<'_>) -> Parsed<'_> {
    let key = checked_key(word(args, 2))?;
    match args.len() {
        3 => {}
        5 if word(args, 3).eq_ignore_ascii_case(b"samples") => samples(word(args, 4))?,
        _ => return Err(CommandError::Syntax),
    }
    Ok(Command::Ask(Ask::MemoryUsage(key)))
}

fn samples<'a>(count: &[u8]) -> Checked<'a, ()> {
    match integer(count) {
        Some(0..) => Ok(()),
        Some(_) => Err(CommandError::Syntax),
        None => Err(CommandError::Fixed(NOT_AN_INTEGER)),
    }
}

pub(in crate::command) fn script_debug(args: Args<'_>) -> Parsed<'_> {
    Err(CommandError::Fixed(match &word(args, 2).to_ascii_lowercase()[..] {
        b"no" => return Ok(Command::Fact(Fact::Ok)),
        b"sync" | b"yes" => "ERR the script debugger is not supported",
        _ => "ERR Use SCRIPT DEBUG YES/SYNC/NO",
    }))
}

pub(in crate::command) fn script_flush(args: Args<'_>) -> Parsed<'_> {
    if args.len() <= 3 && is_flush_mode(args.get(2)) {
        return Ok(Command::Script(ScriptAsk::Flush));
    }
    Err(CommandError::Fixed("ERR SCRIPT FLUSH only support SYNC|ASYNC option"))
}

pub(in crate::command) fn slow_log_get<'a>(spec: &'static Spec, args: Args<'a>) -> Parsed<'a> {
    let count = match of_subcommand(spec, args)?.map(integer) {
        None => Some(SLOW_LOG_COUNT),
        Some(Some(-1)) => None,
        Some(Some(count @ 0..)) => usize::try_from(count).ok(),
        Some(_) => {
            return Err(CommandError::Fixed("ERR count should be greater than or equal to -1"));
        }
    };
    Ok(Command::Ask(Ask::SlowLogGet(count)))
}

//! Parsers for the subcommands of CLIENT.

use super::{Checked, form, word};
use crate::command::{
    error::CommandError,
    op::errors::NOT_AN_INTEGER,
    request::{Ask, ClientAsk, ClientKind, Command, Kill, List, Track, TrackingMode},
    spec::{Parsed, Spec},
};
use base::{
    proto::{Args, integer},
    time::Millis,
};

/// Maximum size of a connection's name in bytes, which is more than enough for a fully qualified host name.
const NAME_SIZE_MAX: usize = 512;

pub(in crate::command) fn checked_name(name: &[u8]) -> Checked<'_, &[u8]> {
    let printable = name.iter().all(|byte| (b'!'..=b'~').contains(byte));
    if printable && name.len() <= NAME_SIZE_MAX {
        return Ok(name);
    }
    let error = "ERR Client names cannot contain spaces, newlines or special characters.";
    Err(CommandError::Fixed(error))
}

pub(in crate::command) fn set_info(args: Args<'_>) -> Parsed<'_> {
    let (attribute, text) = (word(args, 2), word(args, 3));
    let (ask, error) = match &attribute.to_ascii_lowercase()[..] {
        b"lib-name" => (
            ClientAsk::Library(text),
            "ERR lib-name cannot contain spaces, newlines or special characters.",
        ),
        b"lib-ver" => (
            ClientAsk::LibraryVersion(text),
            "ERR lib-ver cannot contain spaces, newlines or special characters.",
        ),
        _ => return Err(CommandError::Word("ERR Unrecognized option '", attribute, "'")),
    };
    checked_name(text).map_err(|_| CommandError::Fixed(error))?;
    Ok(Command::Client(ask))
}

/// Parses CLIENT NO-EVICT and CLIENT NO-TOUCH.
pub(in crate::command) fn on_or_off(args: Args<'_>) -> Parsed<'_> {
    match &word(args, 2).to_ascii_lowercase()[..] {
        b"off" | b"on" => Ok(Command::Client(ClientAsk::Noted)),
        _ => Err(CommandError::Syntax),
    }
}

pub(in crate::command) fn reply(args: Args<'_>) -> Parsed<'_> {
    Ok(Command::Client(match &word(args, 2).to_ascii_lowercase()[..] {
        b"off" => ClientAsk::ReplyOff,
        b"on" => ClientAsk::ReplyOn,
        b"skip" => ClientAsk::ReplySkip,
        _ => return Err(CommandError::Syntax),
    }))
}

pub(in crate::command) fn tracking(args: Args<'_>) -> Parsed<'_> {
    let (mut redirect, mut no_loop, mut has_prefix) = (None, false, false);
    let (mut broadcast, mut opt_in, mut opt_out) = (false, false, false);
    let mut options = args.from(3).iter();
    let fail = |error| Err(CommandError::Fixed(error));
    while let Some(option) = options.next() {
        match &option.to_ascii_lowercase()[..] {
            b"bcast" => broadcast = true,
            b"noloop" => no_loop = true,
            b"optin" => opt_in = true,
            b"optout" => opt_out = true,
            b"prefix" => has_prefix |= options.next().map(|_| true).ok_or(CommandError::Syntax)?,
            b"redirect" => {
                let id = integer(options.next().ok_or(CommandError::Syntax)?);
                if redirect.is_some() {
                    return fail("ERR A client can only redirect to a single other client");
                }
                redirect = Some(id.ok_or(CommandError::Fixed(NOT_AN_INTEGER))? as u64);
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    match &word(args, 2).to_ascii_lowercase()[..] {
        b"off" => return Ok(Command::Ask(Ask::ClientTracking(None))),
        b"on" => {}
        _ => return Err(CommandError::Syntax),
    }
    let mode = match (broadcast, opt_in, opt_out) {
        (false, ..) if has_prefix => {
            return fail("ERR PREFIX option requires BCAST mode to be enabled");
        }
        (true, false, false) => TrackingMode::Broadcast,
        (true, ..) => return fail("ERR OPTIN and OPTOUT are not compatible with BCAST"),
        (_, true, true) => return fail("ERR You can't specify both OPTIN mode and OPTOUT mode"),
        (_, true, _) => TrackingMode::OptIn,
        (_, _, true) => TrackingMode::OptOut,
        _ => TrackingMode::Reads,
    };
    let track = Track { mode, redirect, no_loop, options: args.from(3) };
    Ok(Command::Ask(Ask::ClientTracking(Some(track))))
}

pub(in crate::command) fn caching(args: Args<'_>) -> Parsed<'_> {
    match &word(args, 2).to_ascii_lowercase()[..] {
        b"no" => Ok(Command::Client(ClientAsk::Caching(false))),
        b"yes" => Ok(Command::Client(ClientAsk::Caching(true))),
        _ => Err(CommandError::Syntax),
    }
}

pub(in crate::command) fn unblock<'a>(spec: &'static Spec, args: Args<'a>) -> Parsed<'a> {
    if args.len() > 4 {
        return Err(form(spec, args));
    }
    let reason = args.get(3).unwrap_or(b"timeout");
    if !matches!(&reason.to_ascii_lowercase()[..], b"error" | b"timeout") {
        let error = "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR";
        return Err(CommandError::Fixed(error));
    }
    let id = integer(word(args, 2));
    let with_error = reason.eq_ignore_ascii_case(b"error");
    id.map(|id| Command::Ask(Ask::ClientUnblock { id, with_error }))
        .ok_or(CommandError::Fixed(NOT_AN_INTEGER))
}

fn kind_of(kind: &[u8]) -> Checked<'_, ClientKind> {
    match &kind.to_ascii_lowercase()[..] {
        b"master" | b"replica" | b"slave" => Ok(ClientKind::Absent),
        b"normal" => Ok(ClientKind::Normal),
        b"pubsub" => Ok(ClientKind::Subscriber),
        _ => Err(CommandError::Word("ERR Unknown client type '", kind, "'")),
    }
}

pub(in crate::command) fn kill(args: Args<'_>) -> Parsed<'_> {
    let mut kill = Kill::default();
    if args.len() == 3 {
        kill = Kill { from: args.get(2), include_self: true, one: true, ..kill };
        return Ok(Command::Ask(Ask::ClientKill(kill)));
    }
    let mut options = args.from(2).iter();
    while let Some(option) = options.next() {
        let operand = options.next().ok_or(CommandError::Syntax)?;
        let positive = |error| match integer(operand) {
            Some(number) if number > 0 => Ok(number as u64),
            Some(_) | None => Err(CommandError::Fixed(error)),
        };
        match &option.to_ascii_lowercase()[..] {
            b"addr" => kill.from = Some(operand),
            b"id" => kill.id = Some(positive("ERR client-id should be greater than 0")?),
            b"laddr" => kill.to = Some(operand),
            b"maxage" => {
                let seconds = positive("ERR maxage is not an integer or out of range")?;
                kill.age = Some(Millis(seconds.saturating_mul(1000)));
            }
            b"skipme" if operand.eq_ignore_ascii_case(b"yes") => kill.include_self = false,
            b"skipme" if operand.eq_ignore_ascii_case(b"no") => kill.include_self = true,
            b"type" => kill.kind = Some(kind_of(operand)?),
            b"user" => kill.user = Some(operand),
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok(Command::Ask(Ask::ClientKill(kill)))
}

pub(in crate::command) fn list(args: Args<'_>) -> Parsed<'_> {
    let mut list = List { kind: None, ids: args.from(args.len()) };
    match (&word(args, 2).to_ascii_lowercase()[..], args.len()) {
        (_, 2) => {}
        (b"type", 4) => list.kind = Some(kind_of(word(args, 3))?),
        (b"id", 4..) => {
            list.ids = args.from(3);
            if list.ids.iter().any(|id| integer(id).is_none()) {
                return Err(CommandError::Fixed("ERR Invalid client ID"));
            }
        }
        _ => return Err(CommandError::Syntax),
    }
    Ok(Command::Ask(Ask::ClientList(list)))
}

//! Commands about the connection: HELLO, AUTH, SELECT, PROTO, WAIT, WAITAOF.

use super::{Checked, client::checked_name, number, several::database, word};
use crate::command::{
    error::CommandError,
    op::errors::NOT_AN_INTEGER,
    request::{Ask, Command},
    spec::Parsed,
};
use base::{
    proto::{Args, Dialect, integer},
    record::Db,
    time::Millis,
};

pub(in crate::command) fn auth(args: Args<'_>) -> Parsed<'_> {
    if args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    Ok(match args.get(2) {
        Some(password) => Command::Auth { user: Some(word(args, 1)), password },
        None => Command::Auth { user: None, password: word(args, 1) },
    })
}

pub(in crate::command) fn hello(args: Args<'_>) -> Parsed<'_> {
    let version = match args.get(1).map(integer) {
        None => None,
        Some(Some(version @ (2 | 3))) => Some(version as u8),
        Some(Some(_)) => return Err(CommandError::Fixed("NOPROTO unsupported protocol version")),
        Some(None) => {
            let error = "ERR Protocol version is not an integer or out of range";
            return Err(CommandError::Fixed(error));
        }
    };
    let (mut login, mut name) = (None, None);
    let mut options = args.from(2).iter();
    while let Some(option) = options.next() {
        let wrong = CommandError::Word("ERR Syntax error in HELLO option '", option, "'");
        if option.eq_ignore_ascii_case(b"auth") {
            login = Some((options.next().ok_or(wrong)?, options.next().ok_or(wrong)?));
        } else if option.eq_ignore_ascii_case(b"setname") {
            name = Some(checked_name(options.next().ok_or(wrong)?)?);
        } else {
            return Err(wrong);
        }
    }
    Ok(Command::Hello { version, login, name })
}

/// Parses SELECT, which takes the name or the number of a database.
pub(in crate::command) fn select(args: Args<'_>) -> Parsed<'_> {
    let name = word(args, 1);
    let named = |db: &Db| name.eq_ignore_ascii_case(db.name().as_bytes());
    let db = match Db::ALL.into_iter().find(named) {
        Some(db) => db,
        None => database(integer(name).ok_or(CommandError::Database(NOT_AN_INTEGER))?)?,
    };
    Ok(Command::Select { db })
}

pub(in crate::command) fn proto(args: Args<'_>) -> Parsed<'_> {
    let dialect = match &word(args, 1).to_ascii_lowercase()[..] {
        b"text" => Dialect::Text,
        b"resp" => Dialect::Resp,
        _ => return Err(CommandError::Syntax),
    };
    Ok(Command::Proto { dialect })
}

pub(in crate::command) fn wait(args: Args<'_>) -> Parsed<'_> {
    // As in Redis, a negative number of replicas is satisfied at once.
    let replicas = u64::try_from(number(args, 1)?).unwrap_or(0);
    Ok(Command::Wait { replicas, timeout: timeout(args, 2)? })
}

pub(in crate::command) fn wait_aof(args: Args<'_>) -> Parsed<'_> {
    let (local, replicas) = (number(args, 1)?, number(args, 2)?);
    let timeout = timeout(args, 3)?;
    if !(0..=1).contains(&local) {
        let error = "ERR value is out of range, value must between 0 and 1";
        return Err(CommandError::Fixed(error));
    }
    let replicas = u64::try_from(replicas);
    let replicas =
        replicas.map_err(|_| CommandError::Fixed("ERR value is out of range, must be positive"))?;
    Ok(Command::Ask(Ask::WaitAof { local: local == 1, replicas, timeout }))
}

/// Parses the argument at `index` as a timeout in milliseconds. Returns `None` for 0, which waits forever.
fn timeout<'a>(args: Args<'_>, index: usize) -> Checked<'a, Option<Millis>> {
    let timeout = integer(word(args, index));
    let timeout =
        timeout.ok_or(CommandError::Fixed("ERR timeout is not an integer or out of range"))?;
    let timeout = u64::try_from(timeout);
    let timeout = timeout.map_err(|_| CommandError::Fixed("ERR timeout is negative"))?;
    Ok((timeout > 0).then_some(Millis(timeout)))
}

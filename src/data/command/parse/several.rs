//! Parsers for multi-key commands and for scripts.

use super::{Checked, checked_key, number, strong, word};
use crate::command::{
    error::CommandError,
    lcs::LcsAsk,
    op::errors::NOT_AN_INTEGER,
    request::{Command, Eval, Script},
    spec::{Parsed, Spec},
};
use crate::store::strong::StrongDb;
use base::{
    proto::{Args, integer},
    record::Db,
};

/// Parses COPY for databases 1 and 2.
pub(in crate::command) fn copy<'a>(spec: &'static Spec, args: Args<'a>) -> Parsed<'a> {
    let mut db = Db::STRONG;
    let mut options = args.from(3).iter();
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"db") {
            db = database(operand_number(options.next())?)?;
        } else if !option.eq_ignore_ascii_case(b"replace") {
            return Err(CommandError::Syntax);
        }
    }
    if db != Db::STRONG {
        let error = "ERR COPY cannot copy to another database; leave out DB";
        return Err(CommandError::Fixed(error));
    }
    if word(args, 1) == word(args, 2) {
        checked_key(word(args, 1))?;
        return Err(CommandError::Fixed("ERR source and destination objects are the same"));
    }
    rename(spec, args)
}

/// Parses RENAME and RENAMENX.
pub(in crate::command) fn rename<'a>(spec: &'static Spec, args: Args<'a>) -> Parsed<'a> {
    checked_key(word(args, 1))?;
    strong(spec, args, checked_key(word(args, 2))?)
}

/// Returns the consistency level of the database with this number.
pub(in crate::command) fn database<'a>(number: i64) -> Checked<'a, Db> {
    let db = u8::try_from(number).ok().and_then(StrongDb::new);
    db.map(|db| Db::new(db.number()).unwrap_or(Db::STRONG))
        .ok_or(CommandError::Database("ERR DB index is out of range"))
}

/// Parses the integer argument of an option.
fn operand_number<'a>(operand: Option<&[u8]>) -> Checked<'a, i64> {
    let operand = operand.ok_or(CommandError::Syntax)?;
    integer(operand).ok_or(CommandError::Fixed(NOT_AN_INTEGER))
}

pub(in crate::command) fn lcs(args: Args<'_>) -> Parsed<'_> {
    Ok(Command::Lcs { keys: args.from(1).first(2), ask: lcs_options(args)? })
}

pub(in crate::command) fn lcs_options(args: Args<'_>) -> Checked<'_, LcsAsk> {
    let (mut length, mut places, mut with_length, mut least) = (false, false, false, 0);
    let mut options = args.from(3).iter();
    while let Some(option) = options.next() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("idx") {
            places = true;
        } else if is("len") {
            length = true;
        } else if is("withmatchlen") {
            with_length = true;
        } else if is("minmatchlen") {
            least = usize::try_from(operand_number(options.next())?).unwrap_or(0);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let keys = args.from(1).first(2);
    keys.iter().try_for_each(|key| checked_key(key).map(drop))?;
    let ask = match (length, places) {
        (true, true) => {
            let error = "ERR If you want both the length and indexes, please just use IDX.";
            return Err(CommandError::Fixed(error));
        }
        (true, false) => LcsAsk::Length,
        (false, true) => LcsAsk::Places { least, with_length },
        (false, false) => LcsAsk::Text,
    };
    Ok(ask)
}

impl<'a> Eval<'a> {
    /// Parses EVAL, EVALSHA or one of their read-only forms.
    ///
    /// # Errors
    /// If the number of keys is wrong, or a key is too long.
    pub fn parse(called: &Spec, args: Args<'a>) -> Checked<'a, Self> {
        let (count, operands) = (number(args, 2)?, args.from(3));
        if count > operands.len() as i64 {
            let error = "ERR Number of keys can't be greater than number of args";
            return Err(CommandError::Fixed(error));
        }
        let key_count = usize::try_from(count)
            .map_err(|_| CommandError::Fixed("ERR Number of keys can't be negative"))?;
        operands.first(key_count).iter().try_for_each(|key| checked_key(key).map(drop))?;
        let script = if called.name.starts_with("evalsha") { Script::Hash } else { Script::Text };
        let read_only = called.name.ends_with("_ro");
        Ok(Self { script: script(word(args, 1)), operands, key_count, read_only })
    }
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

//! Parsers for LCS and for scripts.

use super::{Checked, checked_key, number, word};
use crate::command::{
    error::CommandError,
    lcs::LcsAsk,
    op::errors::NOT_AN_INTEGER,
    request::{Eval, Script},
    spec::Spec,
};
use base::proto::{Args, integer};

/// Parses the integer argument of an option.
fn operand_number<'a>(operand: Option<&[u8]>) -> Checked<'a, i64> {
    let operand = operand.ok_or(CommandError::Syntax)?;
    integer(operand).ok_or(CommandError::Fixed(NOT_AN_INTEGER))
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
    /// Parses EVAL, EVALSHA, FCALL or one of their read-only forms.
    ///
    /// # Errors
    /// If the number of keys is wrong, or a key is too long.
    pub fn parse(called: &Spec, args: Args<'a>) -> Checked<'a, Self> {
        let (is_function, operands) = (called.calls_function(), args.from(3));
        let count = number(args, 2).map_err(|error| {
            if is_function { CommandError::Fixed("ERR Bad number of keys provided") } else { error }
        })?;
        if count > operands.len() as i64 {
            let error = "ERR Number of keys can't be greater than number of args";
            return Err(CommandError::Fixed(error));
        }
        let key_count = usize::try_from(count)
            .map_err(|_| CommandError::Fixed("ERR Number of keys can't be negative"))?;
        operands.first(key_count).iter().try_for_each(|key| checked_key(key).map(drop))?;
        let script = match called.name {
            _ if is_function => Script::Function,
            "evalsha" | "evalsha_ro" => Script::Hash,
            _ => Script::Text,
        };
        let read_only = called.name.ends_with("_ro");
        Ok(Self { script: script(word(args, 1)), operands, key_count, read_only })
    }
}

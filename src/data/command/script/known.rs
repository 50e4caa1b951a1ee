//! What the known scripts do.

use crate::command::op::{Action, Condition, Expiry, SetReply};
use base::proto::{Args, integer};

/// A known script. For a lock, the first argument is the lock's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum KnownScript {
    /// Takes the lock for this many milliseconds, if it is free.
    Acquire,
    /// Extends the lock by this many milliseconds, or to this many from now if the third argument is not 0.
    /// A lock that never expires stays as it is.
    Add {
        /// Ignores a time in the past; else that releases the lock.
        keeps: bool,
    },
    /// Makes the lock expire after this many units.
    Expire {
        /// In milliseconds.
        unit: i64,
        /// As above.
        keeps: bool,
    },
    /// Adds the first argument to a number.
    Count {
        /// Answers nil if the key does not exist; else that counts as 0.
        held: bool,
    },
    Release,
    /// Sets the lock again for this many milliseconds, if its value matches.
    Renew,
}

/// Why a known script is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit {
    /// It does not have exactly one key, or too few arguments.
    Arguments,
    /// An argument is not a number, or out of range.
    Number,
}

impl Unfit {
    #[must_use]
    pub const fn error(self) -> &'static str {
        match self {
            Self::Arguments => {
                "ERR wrong arguments for this script: it takes one key, then the lock's value or a number, then a \
                 time if it sets one"
            }
            Self::Number => "ERR value is not an integer or out of range",
        }
    }
}

pub const NO_LUA: &str = "ERR this script is not supported until all members are upgraded: some have no Lua engine, \
    only the scripts of common lock libraries and the counter script of django-redis";
pub const FULL: &str = "ERR too many scripts are loaded; SCRIPT FLUSH removes them";
/// For an unknown hash. Clients send the script then.
pub const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

impl KnownScript {
    /// The operation that the script does on its key.
    ///
    /// # Errors
    /// If the keys or arguments do not fit the script.
    pub fn action<'a>(self, keys: Args<'a>, arguments: Args<'a>) -> Result<Action<'a>, Unfit> {
        let (Some(value), 1) = (arguments.get(0), keys.len()) else {
            return Err(Unfit::Arguments);
        };
        let time = || {
            let time = integer(arguments.get(1).ok_or(Unfit::Arguments)?);
            time.ok_or(Unfit::Number)
        };
        let set = |condition, time: i64| {
            let expiry = if time > 0 { Expiry::In(time) } else { return Err(Unfit::Number) };
            Ok(Action::Set { value, condition, reply: SetReply::Flag, expiry })
        };
        match self {
            Self::Acquire => set(Condition::Absent, time()?),
            Self::Add { keeps } => {
                let add = arguments.get(2).ok_or(Unfit::Arguments)? == b"0";
                Ok(Action::Extend { value, by: time()?, add, ends: true, keeps })
            }
            Self::Expire { unit, keeps } => {
                let by = time()?.checked_mul(unit).ok_or(Unfit::Number)?;
                Ok(Action::Extend { value, by, add: false, ends: false, keeps })
            }
            Self::Count { held } => {
                let by = integer(value).ok_or(Unfit::Number)?;
                Ok(if held { Action::IncrementHeld { by } } else { Action::Increment { by } })
            }
            Self::Release => Ok(Action::DeleteIf { condition: Condition::Equal(value) }),
            Self::Renew => set(Condition::Equal(value), time()?),
        }
    }
}

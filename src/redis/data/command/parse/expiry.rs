//! Parsers for expiry times: the options of SET and GETEX, and the arguments of EXPIRE and related commands.

use super::{Checked, word};
use crate::command::{
    error::CommandError,
    op::{Action, Expiry, TimeForm, When, errors::NOT_AN_INTEGER},
};
use base::proto::{Args, integer};

/// The longest time to live in milliseconds. Added to any time in the next ten thousand years, it still fits in 64
/// bits.
const SPAN_MAX: i64 = i64::MAX - 315_569_520_000_000;

/// An expiry option of SET or GETEX whose number is not parsed yet, because Redis checks the syntax of all options
/// before any number.
#[derive(Clone, Copy)]
pub(in crate::command) enum Timed<'a> {
    Fixed(Expiry),
    Number { text: &'a [u8], scale: i64, absolute: bool },
}

impl<'a> Timed<'a> {
    /// Stores this option in `earlier`. As in Redis, fails with `error` if that already holds an option of a different
    /// kind.
    pub(in crate::command) fn replace(
        self,
        earlier: &mut Option<Self>,
        error: CommandError<'a>,
    ) -> Checked<'a, ()> {
        let same = match (&*earlier, self) {
            (None, _) => true,
            (Some(Self::Fixed(a)), Self::Fixed(b)) => *a == b,
            (
                Some(Self::Number { scale: a, absolute: c, .. }),
                Self::Number { scale: b, absolute: d, .. },
            ) => (*a, *c) == (b, d),
            (Some(_), _) => false,
        };
        *earlier = Some(self);
        if same { Ok(()) } else { Err(error) }
    }

    pub(in crate::command) fn expiry(self, name: &'static str) -> Checked<'a, Expiry> {
        match self {
            Self::Fixed(expiry) => Ok(expiry),
            Self::Number { text, scale, absolute } => positive(name, text, scale, absolute),
        }
    }
}

/// Parses `option` as EX, PX, EXAT or PXAT, taking its argument from `operand`. Returns `None` for any other option.
pub(in crate::command) fn timed<'a>(
    option: &[u8],
    mut operand: impl FnMut() -> Checked<'a, &'a [u8]>,
) -> Checked<'a, Option<Timed<'a>>> {
    let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
    let (scale, absolute) = if is("ex") {
        (1000, false)
    } else if is("px") {
        (1, false)
    } else if is("exat") {
        (1000, true)
    } else if is("pxat") {
        (1, true)
    } else {
        return Ok(None);
    };
    Ok(Some(Timed::Number { text: operand()?, scale, absolute }))
}

/// Parses an expiry time that must be above zero. `scale` is the number of milliseconds per unit.
pub(in crate::command) fn positive<'a>(
    name: &'static str,
    text: &[u8],
    scale: i64,
    absolute: bool,
) -> Checked<'a, Expiry> {
    match any(name, text, scale, absolute)? {
        Expiry::At(..=0) | Expiry::In(..=0) => Err(CommandError::ExpireTime { name }),
        expiry => Ok(expiry),
    }
}

fn any<'a>(name: &'static str, text: &[u8], scale: i64, absolute: bool) -> Checked<'a, Expiry> {
    let number = integer(text).ok_or(CommandError::Fixed(NOT_AN_INTEGER))?;
    let time = number.checked_mul(scale).filter(|time| absolute || *time <= SPAN_MAX);
    let time = time.ok_or(CommandError::ExpireTime { name })?;
    Ok(if absolute { Expiry::At(time) } else { Expiry::In(time) })
}

/// Parses EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT. `scale` is the number of milliseconds per unit.
pub(in crate::command) fn expire_options<'a>(
    name: &'static str,
    args: Args<'a>,
    scale: i64,
    absolute: bool,
) -> Checked<'a, (Expiry, When)> {
    let mut when = When::default();
    for option in args.from(3).iter() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        let flag = if is("nx") {
            &mut when.never
        } else if is("xx") {
            &mut when.ends
        } else if is("gt") {
            &mut when.later
        } else if is("lt") {
            &mut when.earlier
        } else {
            return Err(CommandError::Word("ERR Unsupported option ", option, ""));
        };
        *flag = true;
    }
    if when.never && (when.ends || when.later || when.earlier) {
        let error = "ERR NX and XX, GT or LT options at the same time are not compatible";
        return Err(CommandError::Fixed(error));
    }
    if when.later && when.earlier {
        let error = "ERR GT and LT options at the same time are not compatible";
        return Err(CommandError::Fixed(error));
    }
    Ok((any(name, word(args, 2), scale, absolute)?, when))
}

pub(in crate::command) fn get_ex_option(args: Args<'_>) -> Checked<'_, Option<Timed<'_>>> {
    let mut wanted = None;
    let mut options = args.from(2).iter();
    while let Some(option) = options.next() {
        let timed = if option.eq_ignore_ascii_case(b"persist") {
            Timed::Fixed(Expiry::Never)
        } else {
            let operand = || options.next().ok_or(CommandError::Syntax);
            timed(option, operand)?.ok_or(CommandError::Syntax)?
        };
        timed.replace(&mut wanted, CommandError::Syntax)?;
    }
    Ok(wanted)
}

/// Returns the action of TTL, PTTL, EXPIRETIME or PEXPIRETIME.
pub(in crate::command) const fn ttl(millis: bool, absolute: bool) -> Action {
    Action::Ttl { form: TimeForm { millis, absolute } }
}

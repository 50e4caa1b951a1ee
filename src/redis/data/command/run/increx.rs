//! INCREX: adds to a number within bounds, and sets its expiry.

use super::words::{Done, key};
use crate::{
    command::{
        error::CommandError::{Fixed, Syntax, Word},
        op::{
            End, Expiry, Float,
            errors::{NOT_A_FLOAT, NOT_AN_INTEGER},
        },
        parse::{
            Checked,
            expiry::{self, Timed},
        },
    },
    messages::Events,
    tx::Tx,
};
use base::proto::{Args, integer, reply::ReplyWriter};

/// The kind of number that INCREX counts in.
trait Number: Copy + PartialOrd {
    /// The keyspace event of an increment.
    const EVENT: &str;
    /// The end of the error for an argument that is not such a number.
    const INVALID: &str;
    /// The error for a difference that is not such a number.
    const OVERFLOW: &str;

    fn parse(text: &[u8]) -> Option<Self>;
    /// Parses the value of a key.
    fn stored(text: &[u8]) -> Result<Self, &'static str>;
    /// Returns the smallest number, zero and the largest number.
    fn landmarks() -> [Self; 3];
    /// Returns `None` on overflow, as does `minus`.
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Option<Self>;
    fn text(self) -> String;
    fn write(self, reply: &mut ReplyWriter<'_>);
}

#[derive(Clone, Copy)]
enum Increment {
    Float(Float),
    Integer(i64),
}

/// The options of a request. The bounds are not parsed yet, because their kind depends on the increment.
#[derive(Clone, Copy, Default)]
struct Options<'a> {
    increment: Option<Increment>,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    /// SATURATE: a sum beyond a bound becomes that bound, instead of being refused.
    saturates: bool,
    timed: Option<Timed<'a>>,
    /// ENX: a key that has an expiry keeps it.
    keeps_expiry: bool,
}

pub(crate) fn increx<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let options = Options::parse(args)?;
    match options.increment.unwrap_or(Increment::Integer(1)) {
        Increment::Float(by) => add(tx, (args, options), by, reply),
        Increment::Integer(by) => add(tx, (args, options), by, reply),
    }
}

fn add<'a, N: Number>(
    tx: &mut Tx<'_>,
    (args, options): (Args<'a>, Options<'a>),
    by: N,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    let ([_, zero, _], [lower, upper]) = (N::landmarks(), options.bounds::<N>()?);
    let (expiry, key, times) = (options.expiry()?, key(tx, args, 1)?, tx.times());
    let (held, place) = tx.get_to_put(key, false);
    let held = held?;
    let before = held.map_or(Ok(zero), |held| N::stored(held.value)).map_err(Fixed)?;
    let had_expiry = held.is_some_and(|held| held.expires_at_ms.is_some());
    let expiry = if options.keeps_expiry && had_expiry { Expiry::Keep } else { expiry };
    let end = expiry.end(held, times);
    let after = match before.plus(by) {
        Some(sum) if lower <= sum && sum <= upper => sum,
        _ if !options.saturates => {
            write_pair([before, zero], reply);
            return Ok(());
        }
        Some(sum) if sum < lower => lower,
        None if by < zero => lower,
        _ => upper,
    };
    let applied = after.minus(before).ok_or(Fixed(N::OVERFLOW))?;
    if let End::Open(expires_at_ms) = end {
        tx.put_at((key, place), after.text().as_bytes(), expires_at_ms);
        tx.notify((Events::STRING, N::EVENT), key);
        match expiry {
            Expiry::At(_) | Expiry::In(_) => tx.notify((Events::GENERIC, "expire"), key),
            Expiry::Never if had_expiry => tx.notify((Events::GENERIC, "persist"), key),
            Expiry::Keep | Expiry::Never => {}
        }
    } else if tx.delete(key) {
        tx.notify((Events::GENERIC, "del"), key);
    }
    write_pair([after, applied], reply);
    Ok(())
}

fn write_pair(pair: [impl Number; 2], reply: &mut ReplyWriter<'_>) {
    reply.array(2);
    pair.into_iter().for_each(|number| number.write(reply));
}

/// Parses an argument, which the error calls `name`.
fn argument<'a, N: Number>(name: &'static str, text: &[u8]) -> Checked<'a, N> {
    N::parse(text).ok_or(Word("ERR ", name.as_bytes(), N::INVALID))
}

impl<'a> Options<'a> {
    /// Parses the options, in any order. Unlike in SET, none may be repeated.
    fn parse(args: Args<'a>) -> Checked<'a, Self> {
        let (mut all, mut rest) = (Self::default(), args.from(2).iter());
        while let Some(option) = rest.next() {
            let mut operand = || rest.next().ok_or(Syntax);
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            let persists = matches!(all.timed, Some(Timed::Fixed(_)));
            if is("byint") && all.increment.is_none() {
                all.increment = Some(Increment::Integer(argument("Increment", operand()?)?));
            } else if is("byfloat") && all.increment.is_none() {
                let by: Float = argument("Increment", operand()?)?;
                let by = by.finite().ok_or(Fixed("ERR BYFLOAT increment cannot be Infinity"))?;
                all.increment = Some(Increment::Float(by));
            } else if is("lbound") && all.lower.is_none() {
                all.lower = Some(operand()?);
            } else if is("ubound") && all.upper.is_none() {
                all.upper = Some(operand()?);
            } else if is("saturate") && !all.saturates {
                all.saturates = true;
            } else if is("enx") && !all.keeps_expiry && !persists {
                all.keeps_expiry = true;
            } else if all.timed.is_some() {
                return Err(Syntax);
            } else if is("persist") && !all.keeps_expiry {
                all.timed = Some(Timed::Fixed(Expiry::Never));
            } else {
                all.timed = Some(expiry::timed(option, operand)?.ok_or(Syntax)?);
            }
        }
        Ok(all)
    }

    fn bounds<N: Number>(self) -> Checked<'a, [N; 2]> {
        let [smallest, _, largest] = N::landmarks();
        let lower = self.lower.map_or(Ok(smallest), |text| argument("LBOUND", text))?;
        let upper = self.upper.map_or(Ok(largest), |text| argument("UBOUND", text))?;
        if lower > upper {
            return Err(Fixed("ERR LBOUND can't be greater than UBOUND"));
        }
        Ok([lower, upper])
    }

    fn expiry(self) -> Checked<'a, Expiry> {
        match self.timed {
            Some(timed) => timed.expiry("increx"),
            None if self.keeps_expiry => Err(Fixed("ERR ENX flag requires an expiration")),
            None => Ok(Expiry::Keep),
        }
    }
}

impl Number for i64 {
    const EVENT: &str = "incrby";
    const INVALID: &str = " is not an integer or out of range";
    const OVERFLOW: &str = "ERR applied increment would overflow";

    fn parse(text: &[u8]) -> Option<Self> {
        integer(text)
    }

    fn stored(text: &[u8]) -> Result<Self, &'static str> {
        integer(text).ok_or(NOT_AN_INTEGER)
    }

    fn landmarks() -> [Self; 3] {
        [Self::MIN, 0, Self::MAX]
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.checked_sub(other)
    }

    fn text(self) -> String {
        self.to_string()
    }

    fn write(self, reply: &mut ReplyWriter<'_>) {
        reply.integer(self);
    }
}

impl Number for Float {
    const EVENT: &str = "incrbyfloat";
    const INVALID: &str = " is not a valid float";
    const OVERFLOW: &str = "ERR applied increment would be Infinity";

    fn parse(text: &[u8]) -> Option<Self> {
        Self::of(text)
    }

    fn stored(text: &[u8]) -> Result<Self, &'static str> {
        Self::of(text).ok_or(NOT_A_FLOAT)?.finite().ok_or("ERR value cannot be Infinity")
    }

    fn landmarks() -> [Self; 3] {
        [Self::largest().negated(), Self::ZERO, Self::largest()]
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.sum(other).finite()
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.plus(other.negated())
    }

    fn text(self) -> String {
        self.show().unwrap_or_default()
    }

    fn write(self, reply: &mut ReplyWriter<'_>) {
        reply.double(self.text().as_bytes());
    }
}

//! The arguments of BF.RESERVE and BF.INSERT. As in Redis, the two word their errors differently.

use super::header::{Parameters, is_error_rate};
use crate::command::{
    error::CommandError::{self, Fixed},
    types::words::{Checked, float, is, word},
};
use base::proto::{Args, integer};

pub(super) fn of_reserve(args: Args<'_>) -> Checked<'_, Parameters> {
    let error_rate = float(word(args, 2)).ok_or(Fixed("ERR bad error rate"))?;
    if !is_error_rate(error_rate) {
        return Err(Fixed("ERR (0 < error rate range < 1) "));
    }
    let capacity = integer(word(args, 3)).ok_or(Fixed("ERR bad capacity"))?;
    let capacity = positive(capacity).ok_or(Fixed("ERR (capacity should be larger than 0)"))?;
    let (mut expansion, mut scales, mut words) = (None, true, args.from(4).iter());
    while let Some(option) = words.next() {
        if is(option, "nonscaling") {
            scales = false;
        } else if is(option, "expansion") {
            let number = integer(words.next().ok_or(Fixed("ERR no expansion"))?);
            if number.is_some_and(|number| number < 1) {
                return Err(Fixed("ERR expansion should be greater or equal to 1"));
            }
            expansion = Some(number.and_then(positive).ok_or(Fixed("ERR bad expansion"))?);
        } else {
            return Err(CommandError::Word("ERR unknown option '", option, "'"));
        }
    }
    if expansion.is_some() && !scales {
        return Err(Fixed("ERR Nonscaling filters cannot expand"));
    }
    Ok(Parameters {
        capacity,
        error_rate,
        expansion: expansion.unwrap_or(Parameters::DEFAULT.expansion),
        scales,
    })
}

/// Returns the parameters for a new filter, which are `None` with NOCREATE, and the items.
pub(super) fn of_insert(args: Args<'_>) -> Checked<'_, (Option<Parameters>, Args<'_>)> {
    const OUT_OF_RANGE: CommandError<'_> = Fixed("ERR Bad argument received");
    let (mut parameters, mut creates, mut at) = (Parameters::DEFAULT, true, 2);
    while let (Some(option), Some(next)) = (args.get(at), args.get(at + 1)) {
        at += 1;
        if is(option, "items") {
            return Ok((creates.then_some(parameters), args.from(at)));
        } else if is(option, "nocreate") {
            creates = false;
        } else if is(option, "nonscaling") {
            parameters.scales = false;
        } else if is(option, "capacity") {
            let number = integer(next).ok_or(Fixed("ERR Bad capacity"))?;
            parameters.capacity = positive(number).ok_or(OUT_OF_RANGE)?;
            at += 1;
        } else if is(option, "expansion") {
            let number = integer(next).ok_or(Fixed("ERR Bad expansion"))?;
            parameters.expansion = positive(number).ok_or(OUT_OF_RANGE)?;
            at += 1;
        } else if is(option, "error") {
            parameters.error_rate = float(next).ok_or(Fixed("ERR Bad error rate"))?;
            if !is_error_rate(parameters.error_rate) {
                return Err(OUT_OF_RANGE);
            }
            at += 1;
        } else {
            return Err(Fixed("ERR Unknown argument received"));
        }
    }
    Err(Fixed("ERR wrong number of arguments for 'bf.insert' command"))
}

fn positive<T: TryFrom<i64>>(number: i64) -> Option<T> {
    if number > 0 { number.try_into().ok() } else { None }
}

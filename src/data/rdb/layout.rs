//! The layouts of the values that are skipped. RDB tells no sizes, so each must be read to its end.

use std::io::{self, BufRead};

use super::input::Input;
use Part::{Bytes, Each, Element, Module, Numbers, Score, Text};

/// A part of a value. Each takes at least one byte, so no count outlasts the file.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Bytes(u64),
    /// A count, and these parts that many times.
    Each(&'static [Self]),
    Numbers(u8),
    Text,
    /// A floating-point number in digits.
    Score,
    /// Tagged fields up to an end mark.
    Module,
    /// All of a sparse array.
    Array,
    /// One tagged element of it.
    Element,
}

const TIME: Part = Bytes(8);
const PAIRS: Part = Each(&[Text, Text]);
const EXPIRING_PAIRS: Part = Each(&[Numbers(1), Text, Text]);
// The parts of streams.
const IDS: Part = Each(&[Bytes(16)]);
const PENDING: Part = Each(&[Bytes(16), TIME, Numbers(1)]);
const OLD_CONSUMERS: Part = Each(&[Text, TIME, IDS]);
const CONSUMERS: Part = Each(&[Text, TIME, TIME, IDS]);
const GROUPS: Part = Each(&[Text, Numbers(3), PENDING, CONSUMERS]);
const GROUPS_WITH_NACKS: Part = Each(&[Text, Numbers(3), PENDING, CONSUMERS, IDS]);
const PRODUCERS: Part = Each(&[Text, Each(&[Text, Numbers(2)])]);

/// The name and the layout of a type. From 22 on, Redis and Valkey use the numbers differently.
pub(super) const fn of(code: u8, valkey: bool) -> Option<(&'static str, &'static [Part])> {
    Some(match code {
        1 | 14 => ("list", &[Each(&[Text])]),
        10 => ("list", &[Text]),
        18 => ("list", &[Each(&[Numbers(1), Text])]),
        2 => ("set", &[Each(&[Text])]),
        11 | 20 => ("set", &[Text]),
        3 => ("zset", &[Each(&[Text, Score])]),
        5 => ("zset", &[Each(&[Text, Bytes(8)])]),
        12 | 17 => ("zset", &[Text]),
        4 => ("hash", &[PAIRS]),
        9 | 13 | 16 => ("hash", &[Text]),
        7 => ("module", &[Numbers(1), Module]),
        15 => ("stream", &[PAIRS, Numbers(3), Each(&[Text, Numbers(2), PENDING, OLD_CONSUMERS])]),
        19 => ("stream", &[PAIRS, Numbers(8), Each(&[Text, Numbers(3), PENDING, OLD_CONSUMERS])]),
        21 => ("stream", &[PAIRS, Numbers(8), GROUPS]),
        22 if valkey => ("hash", &[Each(&[Text, Text, TIME])]),
        _ if valkey => return None,
        22 => ("hash", &[EXPIRING_PAIRS]),
        23 => ("hash", &[Text]),
        24 => ("hash", &[TIME, EXPIRING_PAIRS]),
        25 => ("hash", &[TIME, Text]),
        26 => ("stream", &[PAIRS, Numbers(8), GROUPS, Numbers(2), PRODUCERS, Numbers(2)]),
        27 => {
            ("stream", &[PAIRS, Numbers(8), GROUPS_WITH_NACKS, Numbers(2), PRODUCERS, Numbers(2)])
        }
        28 => ("array", &[Part::Array]),
        _ => return None,
    })
}

pub(super) fn skip<R: BufRead>(input: &mut Input<R>, parts: &[Part]) -> io::Result<()> {
    parts.iter().try_for_each(|part| match *part {
        Bytes(count) => input.skip(count),
        Each(parts) => (0..input.number()?).try_for_each(|_| skip(input, parts)),
        Numbers(count) => (0..count).try_for_each(|_| input.number().map(drop)),
        Text => input.string(0, &mut Vec::new()).map(drop),
        Score => match input.byte()? {
            // The infinities and NaN.
            253.. => Ok(()),
            digits => input.skip(digits.into()),
        },
        Module => loop {
            let field = match input.number()? {
                0 => return Ok(()),
                1 | 2 => Numbers(1),
                3 => Bytes(4),
                4 => Bytes(8),
                5 => Text,
                _ => return Err(input.invalid("damaged: a module's data is malformed")),
            };
            skip(input, &[field])?;
        },
        Part::Array => {
            let (count, has_cursor) = (input.number()?, input.number()? != 0);
            skip(input, &[Numbers(has_cursor.into())])?;
            (0..count).try_for_each(|_| skip(input, &[Numbers(1), Element]))
        }
        Element => match input.number()? {
            0 | 3 => skip(input, &[Text]),
            1 | 2 => input.skip(8),
            _ => Err(input.invalid("damaged: an array is malformed")),
        },
    })
}

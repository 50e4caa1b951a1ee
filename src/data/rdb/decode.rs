//! Reads a value of any type code. From 22 on, Redis and Valkey use the numbers differently.
//!
//! | type | codes |
//! |---|---|
//! | list | 1 strings, 10 ziplist, 14 ziplists, 18 listpacks and single strings |
//! | set | 2 strings, 11 intset, 20 listpack |
//! | sorted set | 3 scores in digits, 5 binary scores, 12 ziplist, 17 listpack |
//! | hash | 4 strings, 9 zipmap, 13 ziplist, 16 listpack, 22 to 25 with an expiry for each field |
//! | stream | 15, 19, 21, 26 and 27, each with more fields |

use std::io::{self, BufRead};

use super::{
    decoder::{Decoder, Unfit},
    input::Input,
    layout::{SkippedPart, skip},
    packed::{Item, Packing},
    streams,
    value::{Strings, Value},
};

/// A decoded value, or the reason why it cannot be stored.
pub type Decoded = Result<Value, Unfit>;

/// Reads a value that may take at most `size_max` bytes in memory. Returns `None` if the type code is unknown.
pub(super) fn value<R: BufRead>(
    input: &mut Input<R>,
    (code, valkey): (u8, bool),
    size_max: u64,
) -> io::Result<Option<Decoded>> {
    let from = &mut Decoder::new(input, size_max);
    let value = match code {
        0 => Value::String(from.string()?.to_vec()),
        1 => Value::List(plain(from, 1)?),
        2 => Value::Set(plain(from, 1)?),
        3 | 5 => plain_sorted_set(from, code == 5)?,
        4 => Value::Hash(plain(from, 2)?),
        7 => return skipped(from, "module", &[SkippedPart::Numbers(1), SkippedPart::Module]),
        9 => Value::Hash(packed(from, Packing::Zipmap, 2)?),
        10 => Value::List(packed(from, Packing::Ziplist, 1)?),
        11 => Value::Set(packed(from, Packing::Intset, 1)?),
        12 => packed_sorted_set(from, Packing::Ziplist)?,
        13 => Value::Hash(packed(from, Packing::Ziplist, 2)?),
        14 => Value::List(quicklist(from, Packing::Ziplist)?),
        16 => Value::Hash(packed(from, Packing::Listpack, 2)?),
        17 => packed_sorted_set(from, Packing::Listpack)?,
        18 => Value::List(quicklist(from, Packing::Listpack)?),
        20 => Value::Set(packed(from, Packing::Listpack, 1)?),
        15 | 19 | 21 => Value::Stream(Box::new(streams::read(from, code)?)),
        22 if valkey => Value::Hash(expiring_hash_of_valkey(from)?),
        _ if valkey => return Ok(None),
        22..=25 => Value::Hash(expiring_hash(from, code)?),
        26 | 27 => Value::Stream(Box::new(streams::read(from, code)?)),
        28 => return skipped(from, "array", &[SkippedPart::Array]),
        _ => return Ok(None),
    };
    let is_empty = value.count() == 0 && !matches!(value, Value::Stream(_));
    Ok(Some(from.unsupported.or_else(|| is_empty.then_some(Unfit::Empty)).map_or(Ok(value), Err)))
}

/// Whether [`value`] can read this type code.
pub(super) const fn is_known(code: u8, valkey: bool) -> bool {
    matches!(code, 0..=5 | 7 | 9..=22) || (!valkey && matches!(code, 23..=28))
}

fn skipped<R: BufRead>(
    from: &mut Decoder<'_, R>,
    name: &'static str,
    parts: &[SkippedPart],
) -> io::Result<Option<Decoded>> {
    skip(from.input, parts).map(|()| Some(Err(Unfit::Type(name))))
}

/// Reads a count and that many elements, each of which has `width` strings.
fn plain<R: BufRead>(from: &mut Decoder<'_, R>, width: usize) -> io::Result<Strings> {
    let mut all = Strings::default();
    from.each(|from| (0..width).try_for_each(|_| from.add_string(&mut all)))?;
    Ok(all)
}

fn packed<R: BufRead>(
    from: &mut Decoder<'_, R>,
    packing: Packing,
    width: usize,
) -> io::Result<Strings> {
    let mut all = Strings::default();
    add_packed(from, (packing, width), &mut all).map(|()| all)
}

fn add_packed<R: BufRead>(
    from: &mut Decoder<'_, R>,
    (packing, width): (Packing, usize),
    all: &mut Strings,
) -> io::Result<()> {
    from.packed(packing, |from, items| {
        (0..width).try_for_each(|_| items.item().map(|item| from.add_item(item, all)))
    })
}

fn quicklist<R: BufRead>(from: &mut Decoder<'_, R>, packing: Packing) -> io::Result<Strings> {
    const SINGLE: u64 = 1;
    const PACKED: u64 = 2;
    let mut all = Strings::default();
    from.each(|from| {
        match if packing == Packing::Ziplist { PACKED } else { from.input.number()? } {
            SINGLE => from.add_string(&mut all),
            PACKED => add_packed(from, (packing, 1), &mut all),
            _ => Err(from.malformed()),
        }
    })?;
    Ok(all)
}

fn plain_sorted_set<R: BufRead>(from: &mut Decoder<'_, R>, is_binary: bool) -> io::Result<Value> {
    let (mut members, mut scores) = (Strings::default(), Vec::new());
    from.each(|from| {
        from.add_string(&mut members)?;
        let score = if is_binary {
            Some(f64::from_le_bytes(from.input.array()?))
        } else {
            score_in_digits(from.input)?
        };
        scores.push(score.filter(|score| !score.is_nan()).ok_or_else(|| from.malformed())?);
        scores.truncate(members.len());
        Ok(())
    })?;
    Ok(Value::SortedSet(members, scores))
}

fn score_in_digits<R: BufRead>(input: &mut Input<R>) -> io::Result<Option<f64>> {
    Ok(match input.byte()? {
        253 => None,
        254 => Some(f64::INFINITY),
        255 => Some(f64::NEG_INFINITY),
        size => parsed(&(0..size).map(|_| input.byte()).collect::<io::Result<Vec<u8>>>()?),
    })
}

fn packed_sorted_set<R: BufRead>(from: &mut Decoder<'_, R>, packing: Packing) -> io::Result<Value> {
    let (mut members, mut scores) = (Strings::default(), Vec::new());
    from.packed(packing, |from, items| {
        from.add_item(items.item()?, &mut members);
        scores.push(match items.item()? {
            Item::Integer(score) => score as f64,
            Item::String(digits) => parsed(digits)?,
        });
        Some(())
    })?;
    Ok(Value::SortedSet(members, scores))
}

fn parsed(digits: &[u8]) -> Option<f64> {
    str::from_utf8(digits).ok()?.parse().ok().filter(|score: &f64| !score.is_nan())
}

/// Reads a Redis hash in which each field has an expiry, which is 0 for none. Type codes 24 and 25 start with the
/// earliest expiry.
fn expiring_hash<R: BufRead>(from: &mut Decoder<'_, R>, code: u8) -> io::Result<Strings> {
    let (mut all, mut expires) = (Strings::default(), false);
    from.input.skip(if code >= 24 { 8 } else { 0 })?;
    if code.is_multiple_of(2) {
        from.each(|from| {
            expires |= from.input.number()? != 0;
            (0..2).try_for_each(|_| from.add_string(&mut all))
        })?;
    } else {
        from.packed(Packing::Listpack, |from, items| {
            [items.item()?, items.item()?]
                .into_iter()
                .for_each(|item| from.add_item(item, &mut all));
            expires |= items.integer()? != 0;
            Some(())
        })?;
    }
    from.unsupported = expires.then_some(Unfit::ExpiringFields).or(from.unsupported);
    Ok(all)
}

/// Reads a Valkey hash in which each field and value are followed by an expiry, which is -1 for none.
fn expiring_hash_of_valkey<R: BufRead>(from: &mut Decoder<'_, R>) -> io::Result<Strings> {
    let mut all = Strings::default();
    from.each(|from| {
        (0..2).try_for_each(|_| from.add_string(&mut all))?;
        if i64::from_le_bytes(from.input.array()?) != -1 {
            from.unsupported = Some(Unfit::ExpiringFields);
        }
        Ok(())
    })?;
    Ok(all)
}

//! Reads a stream. In this layout, "from 19" means from type code 19 on.
//!
//! ```text
//!   nodes, each: an id of 16 bytes, and a listpack
//!       number of live entries, of deleted ones and of shared fields, their names, 0
//!       each entry: flags, its id minus that of the node, [number of fields], [field] value ..., number of items
//!   length, last id; from 19: first id, highest deleted id, entries added
//!   groups, each: name, last id; from 19: entries read
//!       pending entries, each: id, time, deliveries
//!       consumers, each: name, time seen; from 21: time active; the ids of its pending entries
//!       from 27: the ids that were released by XNACK
//!   from 26: seconds and number of idempotent ids to keep
//!       producers, each: name; its idempotent ids, each: name, id of the entry
//!       number of idempotent ids added, and of duplicates
//! ```

use std::{
    io::{self, BufRead},
    mem,
};

use super::{
    decoder::Decoder,
    input::Input,
    packed::{Item, Items, Packing},
    value::{Consumer, Group, Id, PART_COST, Pending, Producer, Producers, Stream, Value},
};

const DELETED: i64 = 1;
pub(super) const SAME_FIELDS: i64 = 2;
/// The placeholder for the consumer of a pending entry, until the entry is found in a list of IDs.
const UNLISTED: usize = Pending::NOBODY - 1;

pub(super) fn read<R: BufRead>(from: &mut Decoder<'_, R>, code: u8) -> io::Result<Stream> {
    // While the entries are read, `stream.last` is the ID of the newest one.
    let (mut stream, mut first) = (Stream::default(), None);
    from.each(|from| {
        from.maybe_pass(|| {
            let rest = Stream { last: stream.last, ..Stream::default() };
            let added = stream.entries.len() as u64;
            Value::Stream(Box::new(Stream { added, ..mem::replace(&mut stream, rest) }))
        })?;
        let mut base = Vec::new();
        let is_whole = from.input.string(16, &mut base)?;
        let base = base
            .try_into()
            .ok()
            .filter(|_| is_whole)
            .map(raw_id)
            .ok_or_else(|| from.malformed())?;
        from.packed(Packing::Listpack, |from, items| node(from, (base, items), &mut stream))?;
        first = first.or_else(|| Some(stream.entries.first()?.0));
        Ok(())
    })?;
    let (len, newest) = (from.input.number()?, stream.last);
    (stream.last, stream.added) = (id(from.input)?, len);
    if code >= 19 {
        id(from.input)?;
        (stream.deleted_max, stream.added) = (id(from.input)?, from.input.number()?.max(len));
    }
    if len != from.passed_count + stream.entries.len() as u64 && from.unsupported.is_none() {
        return Err(from
            .input
            .invalid("damaged: a stream's length is not the number of its entries"));
    }
    let fits = newest <= stream.last && i64::try_from(stream.added).is_ok();
    if !fits && from.unsupported.is_none() {
        return Err(from.malformed());
    }
    from.each(|from| {
        let mut group = group(from, code)?;
        if code < 19 {
            group.read = entries_up_to(group.last, first, &stream);
        }
        stream.groups.extend(from.grow(PART_COST).then_some(group));
        Ok(())
    })?;
    if code >= 26 {
        stream.producers = producers(from)?;
    }
    Ok(stream)
}

fn producers<R: BufRead>(from: &mut Decoder<'_, R>) -> io::Result<Producers> {
    let (duration_s, ids_max, mut all) = (from.input.number()?, from.input.number()?, Vec::new());
    if !Producers::DURATIONS_S.contains(&duration_s) || !Producers::SIZES.contains(&ids_max) {
        return Err(from.malformed());
    }
    from.each(|from| {
        let mut producer = Producer { name: from.string()?.to_vec(), ids: Vec::new() };
        from.each(|from| {
            let recorded = (from.string()?.to_vec(), id(from.input)?);
            producer.ids.extend(from.grow(PART_COST).then_some(recorded));
            Ok(())
        })?;
        // Redis also writes a producer whose IDs have all expired.
        if from.grow(PART_COST) && !producer.ids.is_empty() {
            all.push(producer);
        }
        Ok(())
    })?;
    let (added, duplicates) = (from.input.number()?, from.input.number()?);
    Ok(Producers { duration_s, ids_max, all, added, duplicates })
}

/// Estimates `entries-read` for a group whose last ID is `id`, in an old format that does not store it. Only the
/// present entries count as added. As in Redis, the result is known only at the two ends of the stream.
fn entries_up_to(id: Id, first: Option<Id>, stream: &Stream) -> Option<u64> {
    match first {
        None => Some(0),
        Some(_) if id == stream.last => Some(stream.added),
        Some(first) => (id <= first).then_some((id == first).into()),
    }
}

/// Reads all items of one node.
fn node<R: BufRead>(
    from: &mut Decoder<'_, R>,
    (base, items): (Id, &mut Items<'_>),
    stream: &mut Stream,
) -> Option<()> {
    let (living, before) = (items.integer()?, stream.entries.len());
    items.integer()?;
    let (shared, names) = (items.integer()?, items.clone());
    (0..shared).try_for_each(|_| items.item().map(drop))?;
    (items.item()? == Item::Integer(0)).then_some(())?;
    while !items.is_done() && from.unsupported.is_none() {
        let (flags, ms, number) = (items.integer()?, items.integer()?, items.integer()?);
        let id = (base.0.wrapping_add_signed(ms), base.1.wrapping_add_signed(number));
        let mut names = (flags & SAME_FIELDS != 0).then(|| names.clone());
        let count = if names.is_some() { shared } else { items.integer()? };
        let start = stream.fields.len();
        for _ in 0..count {
            let name = match &mut names {
                Some(names) => names.item()?,
                None => items.item()?,
            };
            let pair = [name, items.item()?].into_iter().filter(|_| flags & DELETED == 0);
            pair.for_each(|item| from.add_item(item, &mut stream.fields));
        }
        items.integer()?;
        if flags & DELETED == 0 && from.grow(PART_COST) {
            (count > 0 && id > stream.last).then_some(())?;
            stream.last = id;
            stream.entries.push((id, start..stream.fields.len()));
        }
    }
    (from.unsupported.is_some() || living == (stream.entries.len() - before) as i64).then_some(())
}

fn group<R: BufRead>(from: &mut Decoder<'_, R>, code: u8) -> io::Result<Group> {
    let mut group = Group { name: from.name()?, last: id(from.input)?, ..Group::default() };
    if code >= 19 {
        group.read = Some(from.input.number()?).filter(|read| i64::try_from(*read).is_ok());
    }
    from.each(|from| {
        let (id, delivered_ms) = (raw_id(from.input.array()?), time(from.input)?.unwrap_or(0));
        let pending = Pending {
            id,
            consumer: UNLISTED,
            delivered_ms,
            deliveries: from.input.number()?.min(i64::MAX as u64),
        };
        group.pending.extend(from.grow(PART_COST).then_some(pending));
        Ok(())
    })?;
    if !group.pending.is_sorted_by(|one, next| one.id < next.id) {
        return Err(from.malformed());
    }
    from.each(|from| {
        let (name, seen_ms) = (from.name()?, time(from.input)?.unwrap_or(0));
        let active_ms = if code >= 21 { time(from.input)? } else { Some(seen_ms) };
        claim(from, &mut group.pending, group.consumers.len(), |_| {})?;
        group.consumers.extend(from.grow(PART_COST).then_some(Consumer {
            name,
            seen_ms,
            active_ms,
        }));
        Ok(())
    })?;
    if code >= 27 {
        claim(from, &mut group.pending, Pending::NOBODY, |pending| {
            pending.delivered_ms = 0;
            group.released.push(pending.id);
        })?;
    }
    if from.unsupported.is_none()
        && group.pending.iter().any(|pending| pending.consumer == UNLISTED)
    {
        return Err(from.malformed());
    }
    Ok(group)
}

/// Reads the IDs of the entries that are pending for one consumer, assigns those entries to it, and passes each to
/// `visit`.
fn claim<R: BufRead>(
    from: &mut Decoder<'_, R>,
    all: &mut [Pending],
    consumer: usize,
    mut visit: impl FnMut(&mut Pending),
) -> io::Result<()> {
    from.each(|from| {
        let id = raw_id(from.input.array()?);
        let found = all.binary_search_by_key(&id, |pending| pending.id).ok();
        match found.and_then(|at| all.get_mut(at)).filter(|pending| pending.consumer == UNLISTED) {
            Some(pending) => {
                pending.consumer = consumer;
                visit(pending);
            }
            None if from.unsupported.is_none() => return Err(from.malformed()),
            None => {}
        }
        Ok(())
    })
}

fn id<R: BufRead>(input: &mut Input<R>) -> io::Result<Id> {
    Ok((input.number()?, input.number()?))
}

const fn raw_id(bytes: [u8; 16]) -> Id {
    let both = u128::from_be_bytes(bytes);
    ((both >> 64) as u64, both as u64)
}

/// Reads a time in milliseconds. Returns `None` for a negative time, which means never.
fn time<R: BufRead>(input: &mut Input<R>) -> io::Result<Option<u64>> {
    Ok(i64::from_le_bytes(input.array()?).try_into().ok())
}

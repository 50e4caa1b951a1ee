//! Writes a value in the simplest encoding that Redis has for its type, without compression.

use std::ops::Range;

use super::{
    packed::Listpack,
    streams::SAME_FIELDS,
    value::{Group, Id, Stream, Strings, Value},
};

/// A listpack node of a stream ends at this many entries or bytes, which are Redis' defaults.
const NODE_ENTRIES: usize = 100;
const NODE_SIZE: usize = 4096;

/// Appends the type code and the value. Returns the oldest RDB version that supports both.
pub(super) fn value(value: &Value, out: &mut Vec<u8>) -> u16 {
    let (code, version) = match value {
        Value::Hash(..) if value.has_expiring_fields() => (24, 12),
        Value::Hash(..) => (4, 9),
        Value::List(_) => (1, 9),
        Value::Set(_) => (2, 9),
        Value::SortedSet(..) => (5, 9),
        Value::Stream(_) => (21, 11),
        Value::String(_) => (0, 9),
    };
    out.push(code);
    match value {
        Value::Hash(all, expiries) if value.has_expiring_fields() => {
            let earliest = expiries.earliest().unwrap_or(0);
            out.extend(earliest.to_le_bytes());
            number(value.count() as u64, out);
            for ((field, value), at_ms) in all.pairs(0..all.len()).zip(expiries.iter()) {
                number(at_ms.map_or(0, |at_ms| at_ms - earliest + 1), out);
                string(field, out);
                string(value, out);
            }
        }
        Value::Hash(all, _) | Value::List(all) | Value::Set(all) => {
            number(value.count() as u64, out);
            all.iter().for_each(|one| string(one, out));
        }
        Value::SortedSet(members, scores) => {
            number(members.len() as u64, out);
            for (member, score) in members.iter().zip(scores) {
                string(member, out);
                out.extend(score.to_le_bytes());
            }
        }
        Value::Stream(all) => stream(all, out),
        Value::String(value) => string(value, out),
    }
    version
}

fn stream(stream: &Stream, out: &mut Vec<u8>) {
    let Stream { entries, fields, last, deleted_max, added, groups } = stream;
    let (mut nodes, mut start, mut size) = (Vec::new(), 0, 0);
    for (end, (_, some)) in (1..).zip(entries) {
        size += fields.range(some.clone()).map(<[u8]>::len).sum::<usize>();
        if end - start == NODE_ENTRIES || size >= NODE_SIZE || end == entries.len() {
            nodes.push(&entries[start..end]);
            (start, size) = (end, 0);
        }
    }
    number(nodes.len() as u64, out);
    nodes.into_iter().for_each(|entries| node(entries, fields, out));
    let first = entries.first().map_or((0, 0), |(id, _)| *id);
    number(entries.len() as u64, out);
    [*last, first, *deleted_max].into_iter().for_each(|one| id(one, out));
    number(*added, out);
    number(groups.len() as u64, out);
    groups.iter().for_each(|one| group(one, out));
}

fn node(entries: &[(Id, Range<usize>)], fields: &Strings, out: &mut Vec<u8>) {
    let Some((base, first)) = entries.first() else { return };
    let (names, mut pack) =
        (|some: &Range<usize>| fields.range(some.clone()).step_by(2), Listpack::default());
    [entries.len(), 0, first.len() / 2].into_iter().for_each(|count| pack.integer(count as i64));
    names(first).for_each(|name| pack.string(name));
    pack.integer(0);
    for (id, some) in entries {
        let (is_same, count) = (names(some).eq(names(first)), some.len() as i64 / 2);
        pack.integer(if is_same { SAME_FIELDS } else { 0 });
        pack.integer(id.0.wrapping_sub(base.0) as i64);
        pack.integer(id.1.wrapping_sub(base.1) as i64);
        if is_same {
            fields.pairs(some.clone()).for_each(|(_, value)| pack.string(value));
        } else {
            pack.integer(count);
            fields.range(some.clone()).for_each(|one| pack.string(one));
        }
        pack.integer(if is_same { count + 3 } else { 2 * count + 4 });
    }
    string(&raw_id(*base), out);
    string(&pack.finish(), out);
}

fn group(Group { name, last, read, consumers, pending }: &Group, out: &mut Vec<u8>) {
    string(name, out);
    id(*last, out);
    number(read.unwrap_or(u64::MAX), out);
    number(pending.len() as u64, out);
    let mut owned = vec![Vec::new(); consumers.len()];
    for one in pending {
        out.extend(raw_id(one.id));
        out.extend(one.delivered_ms.to_le_bytes());
        number(one.deliveries, out);
        owned.get_mut(one.consumer).into_iter().for_each(|ids| ids.push(raw_id(one.id)));
    }
    number(consumers.len() as u64, out);
    for (consumer, ids) in consumers.iter().zip(owned) {
        string(&consumer.name, out);
        out.extend(consumer.seen_ms.to_le_bytes());
        out.extend(consumer.active_ms.unwrap_or(u64::MAX).to_le_bytes());
        number(ids.len() as u64, out);
        out.extend_from_slice(ids.as_flattened());
    }
}

fn id((ms, within): Id, out: &mut Vec<u8>) {
    number(ms, out);
    number(within, out);
}

fn raw_id((ms, within): Id) -> [u8; 16] {
    (u128::from(ms) << 64 | u128::from(within)).to_be_bytes()
}

pub(super) fn string(string: &[u8], out: &mut Vec<u8>) {
    number(string.len() as u64, out);
    out.extend_from_slice(string);
}

fn number(number: u64, out: &mut Vec<u8>) {
    match number {
        0..0x40 => out.push(number as u8),
        0x40..0x4000 => out.extend((0x4000 | number as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => out.extend([0x80].into_iter().chain((number as u32).to_be_bytes())),
        _ => out.extend([0x81].into_iter().chain(number.to_be_bytes())),
    }
}

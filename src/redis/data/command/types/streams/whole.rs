//! A whole stream as plain owned values, for the code that reads and writes Redis' own formats.

use std::num::NonZeroU64;

use super::{
    changes::Changes,
    entries::Shapes,
    fields::Writer,
    id::Id,
    layout::{Consumer, EXTENDED_STREAM, Group, Metadata, Pending, STREAM},
    producers,
    stream::{ALL_IDS, Stream},
};
use crate::store::{
    sequence::Edit,
    strong::{Collection, CollectionHeader},
};
use base::record::KEY_SIZE_MAX;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Whole {
    /// The entries, in ID order.
    pub(crate) entries: Vec<WholeEntry>,
    pub(crate) last_id: Id,
    pub(crate) max_deleted_id: Id,
    pub(crate) entries_added: u64,
    pub(crate) groups: Vec<WholeGroup>,
    pub(crate) producers: rdb::Producers,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WholeEntry {
    pub(crate) id: Id,
    /// Pairs of name and value. There is at least one.
    pub(crate) fields: Vec<(Vec<u8>, Vec<u8>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WholeGroup {
    pub(crate) name: Vec<u8>,
    pub(crate) last_id: Id,
    /// The group's `entries-read`, or `None` if it is unknown, where Redis has -1.
    pub(crate) entries_read: Option<u64>,
    pub(crate) consumers: Vec<WholeConsumer>,
    /// The pending entries that XNACK has released, in the order of their release.
    pub(crate) released: Vec<WholePending>,
}

/// A consumer. Its times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WholeConsumer {
    pub(crate) name: Vec<u8>,
    pub(crate) seen_ms: u64,
    /// When the consumer last received an entry, or `None` if it never has, where Redis has -1.
    pub(crate) active_ms: Option<u64>,
    /// The consumer's pending entries. Those of a group are these and the released ones.
    pub(crate) pending: Vec<WholePending>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WholePending {
    pub(crate) id: Id,
    pub(crate) delivered_ms: u64,
    pub(crate) deliveries: u64,
}

/// Copies a stream into plain values. Groups and consumers are in name order, and pending entries in ID order.
#[must_use]
pub(crate) fn whole(collection: Collection<'_>) -> Whole {
    let stream = Stream { all: collection.elements };
    let (summary, shapes) = (stream.summary(), stream.shapes());
    let entries = stream.all.range(stream.entries()).map(|element| {
        let entry = shapes.entry(element);
        let fields = entry.fields().map(|(name, value)| (name.to_vec(), value.to_vec()));
        WholeEntry { id: entry.id, fields: fields.collect() }
    });
    let plain = |Pending { id, delivered_ms, deliveries, .. }| WholePending {
        id,
        delivered_ms,
        deliveries,
    };
    let groups = stream.groups().map(|(name, group)| {
        let consumers = stream.consumers(group).map(|(name, consumer)| {
            let pending = stream.pending_in(group, Some(consumer), ALL_IDS).map(plain);
            let Consumer { seen_ms, active_ms, .. } = consumer;
            WholeConsumer { name, seen_ms, active_ms, pending: pending.collect() }
        });
        let (last_id, entries_read) = (group.last_id, summary.capped(group.entries_read));
        let released = stream.released(group).filter_map(|(_, id)| stream.pending(group, id));
        let (consumers, released) = (consumers.collect(), released.map(plain).collect());
        WholeGroup { name, last_id, entries_read, consumers, released }
    });
    Whole {
        entries: entries.collect(),
        last_id: summary.last_id,
        max_deleted_id: summary.max_deleted_id,
        entries_added: summary.added,
        groups: groups.collect(),
        producers: producers::whole(stream),
    }
}

/// Iterates over the approximate size of each entry in bytes, including its field names, and its number of fields.
pub(crate) fn entry_sizes(collection: Collection<'_>) -> impl Iterator<Item = (usize, usize)> {
    let stream = Stream { all: collection.elements };
    let shapes = stream.shapes();
    stream
        .all
        .range(stream.entries())
        .map(move |element| shapes.entry(element))
        .map(|entry| (entry.size(), entry.len))
}

/// Returns the edit that builds this stream from an empty sequence. Only the entries need to be sorted.
///
/// Returns `None` if no commands could have produced the stream: entries are out of order, have no fields, lie beyond
/// the last ID or outnumber those added; a name, or a pending ID within a group, occurs twice where it must be unique;
/// or a name is too long.
#[must_use]
pub(crate) fn build(whole: &Whole) -> Option<(CollectionHeader, Edit)> {
    let Whole { last_id, max_deleted_id, .. } = *whole;
    let removed = whole.entries_added.checked_sub(whole.entries.len() as u64)?;
    let mut changes = Changes::default();
    let next_group = whole.groups.len() as u64;
    changes.put_metadata(Metadata { last_id, max_deleted_id, removed, next_group });
    for (number, group) in (0..).zip(&whole.groups) {
        put_group(number, group, &mut changes)?;
    }
    producers::build(&whole.producers, &mut changes)?;
    let (mut edit, mut before) = (changes.edit(Stream::default()), Id::MIN);
    let mut shapes: Vec<Writer> = Vec::new();
    for WholeEntry { id, fields } in &whole.entries {
        require(before < *id && *id <= last_id && !fields.is_empty())?;
        let fields = fields.iter().map(|(name, value)| (&name[..], &value[..]));
        let shape =
            Shapes::read(shapes.iter().map(|shape| &shape[..])).push(*id, fields, &mut edit);
        shapes.extend(shape);
        before = *id;
    }
    let is_extended = whole.producers != rdb::Producers::default()
        || whole.groups.iter().any(|group| !group.released.is_empty());
    // The first look at the producers is due at once, and finds out when the next one is.
    let deadline = NonZeroU64::new((!whole.producers.all.is_empty()).into());
    Some((
        if is_extended { CollectionHeader { deadline, ..EXTENDED_STREAM } } else { STREAM },
        edit,
    ))
}

fn put_group(number: u64, whole: &WholeGroup, changes: &mut Changes) -> Option<()> {
    let group = Group { number, last_id: whole.last_id, entries_read: whole.entries_read };
    require(whole.name.len() <= KEY_SIZE_MAX && changes.put_group(&whole.name, group))?;
    for (owner, WholeConsumer { name, seen_ms, active_ms, pending }) in (0..).zip(&whole.consumers)
    {
        let consumer = Consumer { number: owner, seen_ms: *seen_ms, active_ms: *active_ms };
        require(name.len() <= KEY_SIZE_MAX && changes.put_consumer(group, name, consumer))?;
        for WholePending { id, delivered_ms, deliveries } in pending.iter().copied() {
            let pending = Pending { id, owner, delivered_ms, deliveries };
            require(changes.put_pending(group, None, pending))?;
        }
    }
    for (turn, WholePending { id, deliveries, .. }) in (0..).zip(whole.released.iter().copied()) {
        require(changes.put_pending(group, None, Pending::released(id, turn, deliveries)))?;
    }
    Some(())
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::sequence::{Sequence, Tree};

    fn sample() -> Whole {
        let id = |ms| Id { ms, seq: ms % 3 };
        let field = |ms| (format!("name{}", ms % 40).into_bytes(), vec![0; ms as usize]);
        let entries = (1..400).map(|ms| WholeEntry { id: id(ms), fields: vec![field(ms)] });
        let consumer = |n: u64| WholeConsumer {
            name: n.to_be_bytes().into(),
            seen_ms: n,
            active_ms: n.checked_sub(1),
            pending: vec![WholePending { id: id(n), delivered_ms: n, deliveries: 2 }],
        };
        let group = |n: u64| WholeGroup {
            name: n.to_be_bytes().into(),
            last_id: id(n),
            entries_read: n.checked_sub(1),
            consumers: (0..if n == 255 { 300 } else { 2 }).map(consumer).collect(),
            released: [900, 800]
                .map(|ms| WholePending { id: id(ms), delivered_ms: 0, deliveries: n })
                .into(),
        };
        let ids = |count| (0..count).map(|n| (vec![b'i'; 20 - n], (n as u64, 0))).collect();
        let producers = rdb::Producers {
            all: vec![rdb::Producer { name: b"shop".into(), ids: ids(20) }],
            added: 7,
            duplicates: 3,
            ..rdb::Producers::default()
        };
        Whole {
            entries: entries.collect(),
            last_id: id(500),
            max_deleted_id: id(450),
            entries_added: 420,
            groups: (0..300).map(group).collect(),
            producers,
        }
    }

    #[test]
    fn a_stream_that_was_built_reads_the_same() {
        for stream in [Whole::default(), sample()] {
            let ((head, edit), mut tree) = (build(&stream).unwrap(), Tree::default());
            edit.steps().iter().for_each(|step| step.apply(&mut tree, &mut Default::default()));
            let reader = &Default::default();
            assert!(Sequence::Tree(&tree, reader).iter().is_sorted());
            assert!(whole(Collection { head, elements: Sequence::Tree(&tree, reader) }) == stream);
        }
    }

    #[test]
    fn a_wrong_count_of_an_earlier_release_is_corrected() {
        let id = |ms| Id { ms, seq: 0 };
        let entry = |ms| WholeEntry { id: id(ms), fields: vec![Default::default()] };
        let group = WholeGroup { last_id: id(5), entries_read: Some(2), ..Default::default() };
        let stream = Whole {
            entries: vec![entry(5), entry(6)],
            last_id: id(6),
            entries_added: 6,
            groups: vec![group],
            ..Whole::default()
        };
        let ((head, mut edit), mut tree) = (build(&stream).unwrap(), Tree::default());
        let without_mark = Writer::new().number(0).id(id(5)).maybe(Some(2));
        // The metadata and one shape come before the group.
        edit.replace(2, &[&Group::key(b""), &without_mark]);
        edit.steps().iter().for_each(|step| step.apply(&mut tree, &mut Default::default()));
        let reader = &Default::default();
        let read = whole(Collection { head, elements: Sequence::Tree(&tree, reader) });
        assert_eq!(read.groups[0].entries_read, Some(5));
    }

    #[test]
    fn a_stream_that_contradicts_itself_is_not_built() {
        let flaws: [fn(&mut Whole); 11] = [
            |stream| stream.groups[0].released[0].id = Id::MIN,
            |stream| stream.producers.all.push(stream.producers.all[0].clone()),
            |stream| stream.producers.all[0].ids[0].0 = vec![b'i'],
            |stream| stream.entries.swap(3, 4),
            |stream| stream.entries[0].id = Id::MIN,
            |stream| stream.entries[0].fields.clear(),
            |stream| stream.last_id = Id::MIN,
            |stream| stream.entries_added = 1,
            |stream| stream.groups[1].name = vec![0; 8],
            |stream| stream.groups[0].consumers[1].name = vec![0; 8],
            |stream| stream.groups[0].consumers[1].pending[0].id = Id::MIN,
        ];
        for flaw in flaws {
            let mut stream = sample();
            flaw(&mut stream);
            assert!(build(&stream).is_none());
        }
    }
}

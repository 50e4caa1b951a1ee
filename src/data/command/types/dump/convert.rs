//! Converts between the collections of the store and the [values](crate::rdb::Value) that Redis' formats are decoded
//! into.

use crate::{
    command::types::{
        hashes, sets, sorted_sets,
        streams::{self, Whole, WholeConsumer, WholeEntry, WholeGroup, WholePending},
    },
    rdb::{Consumer, Expiries, Group, Id, Pending, Stream, Strings, Value},
    store::{
        sequence::Edit,
        strong::{Collection, CollectionHeader, Kind},
    },
};
use base::rng::Rng;

/// Copies the contents of a collection into a `Value`.
#[must_use]
pub fn value_of(collection: Collection<'_>) -> Value {
    match collection.head.kind {
        Kind::Hash => {
            let (mut all, mut expiries) = (Strings::default(), Expiries::default());
            for (index, field) in hashes::fields(collection).enumerate() {
                all.push(field.name);
                all.push(field.value);
                if let Some(at_ms) = field.expires_at_ms {
                    expiries.set(index, at_ms);
                }
            }
            Value::Hash(all, expiries)
        }
        Kind::List => Value::List(collection.elements.iter().collect()),
        Kind::Set => Value::Set(sets::members(collection).collect()),
        Kind::SortedSet => {
            let all = sorted_sets::members(collection);
            Value::SortedSet(
                all.clone().map(|(member, _)| member).collect(),
                all.map(|(_, score)| score).collect(),
            )
        }
        Kind::Stream => Value::Stream(Box::new(stream_of(streams::whole(collection)))),
    }
}

/// Builds a new collection from `value`. Returns `None` for a string, and for an inconsistent stream.
pub(super) fn build(rng: &mut Rng, value: &Value) -> Option<(CollectionHeader, Edit)> {
    Some(match value {
        Value::Hash(all, expiries) => {
            let field =
                |((name, value), expires_at_ms)| hashes::Field { name, value, expires_at_ms };
            hashes::build(rng, all.pairs(0..all.len()).zip(expiries.iter()).map(field).collect())
        }
        Value::List(all) => {
            let mut edit = Edit::new();
            all.iter().for_each(|element| edit.push(&[element]));
            (CollectionHeader::plain(Kind::List), edit)
        }
        Value::Set(all) => sets::build(rng, all.iter().collect()),
        Value::SortedSet(members, scores) => {
            sorted_sets::build(rng, members.iter().zip(scores.iter().copied()).collect())
        }
        Value::Stream(stream) => streams::build(&owned_stream_of(stream))?,
        Value::String(_) => return None,
    })
}

fn stream_of(whole: Whole) -> Stream {
    let mut stream = Stream {
        last: pair(whole.last_id),
        deleted_max: pair(whole.max_deleted_id),
        added: whole.entries_added,
        groups: whole.groups.into_iter().map(group_of).collect(),
        ..Stream::default()
    };
    for WholeEntry { id, fields } in whole.entries {
        let start = stream.fields.len();
        fields
            .iter()
            .flat_map(|(name, value)| [name, value])
            .for_each(|one| stream.fields.push(one));
        stream.entries.push((pair(id), start..stream.fields.len()));
    }
    stream
}

fn group_of(WholeGroup { name, last_id, entries_read, consumers }: WholeGroup) -> Group {
    let mut group = Group { name, last: pair(last_id), read: entries_read, ..Group::default() };
    for (consumer, WholeConsumer { name, seen_ms, active_ms, pending }) in
        consumers.into_iter().enumerate()
    {
        group.consumers.push(Consumer { name, seen_ms, active_ms });
        group.pending.extend(pending.into_iter().map(
            |WholePending { id, delivered_ms, deliveries }| Pending {
                id: pair(id),
                consumer,
                delivered_ms,
                deliveries,
            },
        ));
    }
    group.pending.sort_unstable_by_key(|pending| pending.id);
    group
}

fn owned_stream_of(stream: &Stream) -> Whole {
    let entries = stream.entries.iter().map(|(at, some)| {
        let fields =
            stream.fields.pairs(some.clone()).map(|(name, value)| (name.to_vec(), value.to_vec()));
        WholeEntry { id: id(*at), fields: fields.collect() }
    });
    Whole {
        entries: entries.collect(),
        last_id: id(stream.last),
        max_deleted_id: id(stream.deleted_max),
        entries_added: stream.added,
        groups: stream.groups.iter().map(owned_group_of).collect(),
    }
}

fn owned_group_of(group: &Group) -> WholeGroup {
    let mut consumers = Vec::from_iter(group.consumers.iter().cloned().map(
        |Consumer { name, seen_ms, active_ms }| WholeConsumer {
            name,
            seen_ms,
            active_ms,
            pending: Vec::new(),
        },
    ));
    for Pending { id: at, consumer, delivered_ms, deliveries } in group.pending.iter().copied() {
        if let Some(consumer) = consumers.get_mut(consumer) {
            consumer.pending.push(WholePending { id: id(at), delivered_ms, deliveries });
        }
    }
    WholeGroup {
        name: group.name.clone(),
        last_id: id(group.last),
        entries_read: group.read,
        consumers,
    }
}

const fn pair(id: streams::Id) -> Id {
    (id.ms, id.seq)
}

const fn id((ms, seq): Id) -> streams::Id {
    streams::Id { ms, seq }
}

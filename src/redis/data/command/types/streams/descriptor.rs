//! The descriptor of streams.

use super::{Whole, WholeConsumer, WholeEntry, WholeGroup, WholePending};
use crate::command::types::descriptor::{Descriptor, Propagation};
use rdb::{Consumer, Group, Id, Pending, Stream, Value};

pub(in crate::command::types) const DESCRIPTOR: Descriptor = Descriptor {
    rows: super::ROWS,
    encoding: |_| "stream",
    len: super::entry_count,
    is_complete: |stream| super::has_whole_groups(stream.elements),
    // The stored size includes the names of the fields only once.
    check_size: |mut room, stream| room.take_all(super::entry_sizes(stream).map(|(size, _)| size)),
    value: |stream| Value::Stream(Box::new(stream_of(super::whole(stream)))),
    build: |_, value| {
        let Value::Stream(stream) = value else { return None };
        super::build(&owned_stream_of(stream))
    },
    propagate: |edit, commands| {
        let (key, before) = (edit.key, edit.before.elements);
        let outcome = super::propagate(key, before, (edit.steps, &edit.diff), commands);
        if edit.is_moved && outcome == Propagation::Written {
            super::raise_entries_read(key, before, &edit.diff, commands);
        }
        outcome
    },
};

fn stream_of(whole: Whole) -> Stream {
    let mut stream = Stream {
        last: pair(whole.last_id),
        deleted_max: pair(whole.max_deleted_id),
        added: whole.entries_added,
        groups: whole.groups.into_iter().map(group_of).collect(),
        producers: whole.producers,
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

fn group_of(WholeGroup { name, last_id, entries_read, consumers, released }: WholeGroup) -> Group {
    let mut group = Group { name, last: pair(last_id), read: entries_read, ..Group::default() };
    let of = |consumer| {
        move |WholePending { id, delivered_ms, deliveries }| Pending {
            id: pair(id),
            consumer,
            delivered_ms,
            deliveries,
        }
    };
    for (consumer, WholeConsumer { name, seen_ms, active_ms, pending }) in
        consumers.into_iter().enumerate()
    {
        group.consumers.push(Consumer { name, seen_ms, active_ms });
        group.pending.extend(pending.into_iter().map(of(consumer)));
    }
    group.released = released.iter().map(|pending| pair(pending.id)).collect();
    group.pending.extend(released.into_iter().map(of(Pending::NOBODY)));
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
        producers: stream.producers.clone(),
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
    let released = group.released.iter().filter_map(|at| {
        let index = group.pending.binary_search_by_key(at, |pending| pending.id).ok()?;
        Some(WholePending {
            id: id(*at),
            delivered_ms: 0,
            deliveries: group.pending[index].deliveries,
        })
    });
    WholeGroup {
        name: group.name.clone(),
        last_id: id(group.last),
        entries_read: group.read,
        consumers,
        released: released.collect(),
    }
}

const fn pair(id: super::Id) -> Id {
    (id.ms, id.seq)
}

const fn id((ms, seq): Id) -> super::Id {
    super::Id { ms, seq }
}

//! Writes a stream in the RDB format, straight from its elements and in steps of bounded work.

use super::{
    fields::Reader,
    id::Id,
    layout::{Consumer, GROUP, Group, GroupPart, PRODUCER, Pending},
    producers::{Idempotence, Producer, producers},
    propagation::has_whole_groups,
    stream::Stream,
};
use crate::{
    rdb::{
        Receiver,
        encode::{self, Encoding},
        output::{Output, number},
    },
    store::sequence::Sequence,
};

/// Maximum number of pending entries in one step.
const RUN: usize = 128;

/// The part of a stream that is written next. Groups and consumers are given by their index in name order, and `done`
/// counts the items of a list that earlier steps have written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    Node {
        done: usize,
    },
    Group {
        group: usize,
    },
    Pending {
        group: usize,
        done: usize,
    },
    Consumer {
        group: usize,
        consumer: usize,
    },
    Owned {
        group: usize,
        consumer: usize,
        done: usize,
    },
    /// The IDs of the released entries. They end the group, or else begin the list of the consumer with the empty name.
    Released {
        group: usize,
        done: usize,
    },
    Producer {
        producer: usize,
    },
}

/// Returns the number of entries in the node that follows the first `done` entries, which is 0 at the end.
pub(crate) fn node_len(all: Sequence<'_>, done: usize) -> usize {
    let stream = Stream { all };
    let (shapes, entries) = (stream.shapes(), stream.entries());
    let rest = all.range(entries.start + done..entries.end);
    encode::node_len(rest.map(|element| shapes.entry(element).size()))
}

/// Whether a slot move has delivered only a part of a group. The format can't hold such a stream, and a replica gets it
/// with RESTORE once the group is whole. Entries arrive last, so a stream that has any is not searched.
pub(crate) fn has_partial_group(all: Sequence<'_>) -> bool {
    Stream { all }.entries().is_empty() && !has_whole_groups(all)
}

impl Step {
    /// The step that follows the number of nodes.
    pub(crate) const FIRST: Self = Self::Node { done: 0 };

    /// Writes this part of the stream with the elements `all`. Returns the next step, or `None` at the end.
    pub(crate) fn write(
        self,
        all: Sequence<'_>,
        (encoding, receiver): (Encoding, Receiver),
        out: &mut impl Output,
    ) -> Option<Self> {
        let stream = Stream { all };
        Some(match self {
            Self::Node { done } => node(stream, done, receiver, out),
            Self::Group { group } => {
                let Some((name, stored)) = group_at(stream, group) else {
                    return encoding.has_producers().then(|| begin_producers(stream, out));
                };
                let progress = (pair(stored.last_id), stream.summary().capped(stored.entries_read));
                encode::group(&name, progress, stream.pending_count(stored, None), receiver, out);
                Self::Pending { group, done: 0 }
            }
            Self::Pending { group, done } => {
                let (_, stored) = group_at(stream, group)?;
                let rest = after(stream, &stored.part(GroupPart::Pending), done);
                let is_last = rest.len() <= RUN;
                for mut fields in rest.take(RUN) {
                    let Pending { id, delivered_ms, deliveries, .. } =
                        Pending::read(fields.id(), fields);
                    encode::pending(pair(id), (delivered_ms, deliveries), out);
                }
                if !is_last {
                    return Some(Self::Pending { group, done: done + RUN });
                }
                begin_consumers((stream, stored), group, (encoding, receiver), out)
            }
            Self::Consumer { group, consumer } => {
                let (_, stored) = group_at(stream, group)?;
                begin_consumer((stream, stored), (group, consumer), (encoding, receiver), out)
            }
            Self::Owned { group, consumer, done } => {
                let (_, stored) = group_at(stream, group)?;
                let (_, one) = consumer_at(stream, stored, consumer)?;
                let rest = after(stream, &stored.owned_by(one.number), done);
                let is_last = rest.len() <= RUN;
                rest.take(RUN).for_each(|mut fields| out.put(&encode::raw_id(pair(fields.id()))));
                if is_last {
                    Self::Consumer { group, consumer: consumer + 1 }
                } else {
                    Self::Owned { group, consumer, done: done + RUN }
                }
            }
            Self::Released { group, done } => {
                released((stream, group_at(stream, group)?.1), (group, done), encoding, out)
            }
            Self::Producer { producer: index } => return producer(stream, index, out),
        })
    }
}

/// Returns the number of released entries that the consumer with the empty name gets in this encoding.
fn nameless_share((stream, stored): (Stream<'_>, Group), encoding: Encoding) -> usize {
    if encoding.has_released() { 0 } else { stream.released(stored).len() }
}

/// Writes the number of consumers. Also begins the one with the empty name, if it exists only for released entries.
fn begin_consumers(
    (stream, stored): (Stream<'_>, Group),
    group: usize,
    (encoding, receiver): (Encoding, Receiver),
    out: &mut impl Output,
) -> Step {
    let share = nameless_share((stream, stored), encoding);
    let adds_nameless = share > 0 && stream.consumer(stored, b"").is_none();
    number(stream.consumers(stored).len() as u64 + u64::from(adds_nameless), out);
    if !adds_nameless {
        return Step::Consumer { group, consumer: 0 };
    }
    encode::consumer(b"", (0, None), share, receiver, out);
    Step::Released { group, done: 0 }
}

/// Writes the start of a consumer or, after the last one, that of the list of released entries.
fn begin_consumer(
    (stream, stored): (Stream<'_>, Group),
    (group, consumer): (usize, usize),
    (encoding, receiver): (Encoding, Receiver),
    out: &mut impl Output,
) -> Step {
    let Some((name, one)) = consumer_at(stream, stored, consumer) else {
        if !encoding.has_released() {
            return Step::Group { group: group + 1 };
        }
        number(stream.released(stored).len() as u64, out);
        return Step::Released { group, done: 0 };
    };
    let share = if name.is_empty() { nameless_share((stream, stored), encoding) } else { 0 };
    let pending_count = stream.pending_count(stored, Some(one)) + share;
    encode::consumer(&name, (one.seen_ms, one.active_ms), pending_count, receiver, out);
    if share > 0 {
        Step::Released { group, done: 0 }
    } else {
        Step::Owned { group, consumer, done: 0 }
    }
}

/// Writes the IDs of the released entries that follow the first `done`.
fn released(
    (stream, stored): (Stream<'_>, Group),
    (group, done): (usize, usize),
    encoding: Encoding,
    out: &mut impl Output,
) -> Step {
    let ranks = stream.released_ranks(stored);
    let some = ranks.start + done..ranks.end.min(ranks.start + done + RUN);
    stream.released_at(stored, some).for_each(|(_, id)| out.put(&encode::raw_id(pair(id))));
    if done + RUN < ranks.len() {
        Step::Released { group, done: done + RUN }
    } else if encoding.has_released() {
        Step::Group { group: group + 1 }
    } else if stream.consumer(stored, b"").is_some() {
        // The empty name is the first.
        Step::Owned { group, consumer: 0, done: 0 }
    } else {
        Step::Consumer { group, consumer: 0 }
    }
}

fn begin_producers(stream: Stream<'_>, out: &mut impl Output) -> Step {
    let window = Idempotence::of(stream).window;
    encode::begin_producers((window.duration_s, window.ids_max), producers(stream).len(), out);
    Step::Producer { producer: 0 }
}

/// Writes the producer with this index or, after the last one, the end of the stream.
fn producer(stream: Stream<'_>, index: usize, out: &mut impl Output) -> Option<Step> {
    let Some(element) = stream.all.range(stream.ranks(&[PRODUCER])).nth(index) else {
        let own = Idempotence::of(stream);
        encode::end_producers((own.added(stream), own.duplicates), out);
        return None;
    };
    let (name, producer) = Producer::read(element);
    let messages = producer.messages(stream).into_iter();
    encode::producer(name, messages.map(|message| (message.name, pair(message.entry))), out);
    Some(Step::Producer { producer: index + 1 })
}

/// Writes the node that follows the first `done` entries or, after the last node, all that precedes the first group.
fn node(stream: Stream<'_>, done: usize, receiver: Receiver, out: &mut impl Output) -> Step {
    let (len, shapes) = (node_len(stream.all, done), stream.shapes());
    if len == 0 {
        let all = stream.summary();
        let ids = [all.last_id, all.first_id, all.max_deleted_id].map(pair);
        encode::summary((all.len, all.added), ids, receiver, out);
        number(stream.groups().len() as u64, out);
        return Step::Group { group: 0 };
    }
    let first = stream.entries().start + done;
    let entries = stream.all.range(first..first + len).map(|element| shapes.entry(element));
    encode::node(entries.map(|entry| (pair(entry.id), entry.fields())), receiver, out);
    Step::Node { done: done + len }
}

/// Returns a reader of the bytes after `start` for each element with that prefix, except for the first `done`.
fn after<'a>(
    stream: Stream<'a>,
    start: &[u8],
    done: usize,
) -> impl ExactSizeIterator<Item = Reader<'a>> + use<'a> {
    let (ranks, size) = (stream.ranks(start), start.len());
    let rest = stream.all.range(ranks.start + done..ranks.end);
    rest.map(move |element| Reader::behind(element, size))
}

fn group_at(stream: Stream<'_>, index: usize) -> Option<(Vec<u8>, Group)> {
    let name = after(stream, &[GROUP], index).next()?.name();
    stream.group(&name).map(|group| (name, group))
}

fn consumer_at(stream: Stream<'_>, group: Group, index: usize) -> Option<(Vec<u8>, Consumer)> {
    let mut fields = after(stream, &group.part(GroupPart::Consumers), index).next()?;
    Some((fields.name(), Consumer::read(fields)))
}

const fn pair(id: Id) -> (u64, u64) {
    (id.ms, id.seq)
}

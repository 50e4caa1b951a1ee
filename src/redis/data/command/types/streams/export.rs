//! Writes a stream in the RDB format, straight from its elements and in steps of bounded work.

use super::{
    fields::Reader,
    id::Id,
    layout::{Consumer, GROUP, Group, GroupPart, Pending},
    propagation::has_whole_groups,
    stream::Stream,
};
use crate::{
    rdb::{
        Receiver, encode,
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
    Node { done: usize },
    Group { group: usize },
    Pending { group: usize, done: usize },
    Consumer { group: usize, consumer: usize },
    Owned { group: usize, consumer: usize, done: usize },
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
        receiver: Receiver,
        out: &mut impl Output,
    ) -> Option<Self> {
        let stream = Stream { all };
        Some(match self {
            Self::Node { done } => node(stream, done, receiver, out),
            Self::Group { group } => {
                let (name, stored) = group_at(stream, group)?;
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
                number(stream.consumers(stored).len() as u64, out);
                Self::Consumer { group, consumer: 0 }
            }
            Self::Consumer { group, consumer } => {
                let (_, stored) = group_at(stream, group)?;
                let Some((name, one)) = consumer_at(stream, stored, consumer) else {
                    return Some(Self::Group { group: group + 1 });
                };
                let pending_count = stream.pending_count(stored, Some(one));
                encode::consumer(&name, (one.seen_ms, one.active_ms), pending_count, receiver, out);
                Self::Owned { group, consumer, done: 0 }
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
        })
    }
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

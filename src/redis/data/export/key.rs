//! Writes one key in the RDB format, straight from its record or its tree.
//!
//! A key is written in steps, each of which covers a bounded number of elements. A slice may end anywhere within a
//! step. The next slice then repeats that step and drops the bytes that are already written, so that a string of any
//! size needs no buffer.

use super::window::{Compression, JOINED_SIZE_MAX, Window};
use crate::{
    command::types::{hashes, kinds::value_of, sorted_sets, streams::export as streams},
    rdb::{
        Receiver,
        encode::{self, Encoding},
        file,
        output::{Output, string},
    },
    store::{
        sequence::Sequence,
        strong::{Collection, Kind, WholeKey},
    },
};

/// Maximum number of elements in one step. It has fewer if they would take more than `RUN_SIZE` bytes on average,
/// because cold ones are read again for each slice.
const RUN: usize = 128;
const RUN_SIZE: usize = 128 * 1024;
/// The work of a step besides its output, in bytes that could be written in that time.
const STEP_COST: usize = 64;
/// The work of a step that only counts, in the same unit.
const COUNT_COST: usize = 2048;
/// The limits of a hash or sorted set that is written as one ziplist, which are Redis' defaults.
const PACKED_FIELDS_MAX: usize = 512;
const PACKED_MEMBERS_MAX: usize = 128;
const PACKED_ITEM_SIZE_MAX: usize = 64;

/// How much of a key has been written.
#[derive(Clone, Copy, Debug, Hash)]
pub struct KeyCursor {
    /// `None` once the key is complete.
    step: Option<Step>,
    /// Number of bytes of the step that earlier slices have written.
    written: usize,
    has_begun: bool,
}

#[derive(Clone, Copy, Debug, Hash)]
enum Step {
    Start,
    /// Counts the fields of a hash that have not expired, and finds their earliest expiry time.
    CountFields {
        rank: usize,
        count: usize,
        earliest_ms: Option<u64>,
    },
    /// Counts the nodes of a stream or a packed list. `done` entries or elements are in the first `count` nodes.
    CountNodes {
        done: usize,
        count: usize,
    },
    Elements {
        rank: usize,
        encoding: Encoding,
    },
    /// The node of a packed list that begins at this rank.
    ListNode {
        rank: usize,
    },
    Stream(streams::Step),
}

impl KeyCursor {
    pub const START: Self = Self { step: Some(Step::Start), written: 0, has_begun: false };

    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.step.is_none()
    }

    /// Whether any byte of the key has been written. None ever is of a collection that is left out of the file.
    #[must_use]
    pub const fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Appends at most `size` more bytes of the key, or all of a module's type. Returns the work that this took, in
    /// bytes.
    pub(super) fn write(
        &mut self,
        key: WholeKey<'_>,
        receiver: Receiver,
        mut compression: Option<&mut Compression>,
        size: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        if self.step.is_some()
            && let Some(collection) = key.collection.filter(|it| it.head.kind.is_of_module())
        {
            // The value is written in one step, so only a small one is compressed.
            let compression = compression.filter(|_| collection.elements.size() <= JOINED_SIZE_MAX);
            let mut window = Window::new(0, usize::MAX, compression, out);
            write_module_key(key, collection, &mut window);
            let outcome = window.finish();
            (self.step, self.has_begun) = (None, outcome.has_output);
            return outcome.cost + STEP_COST;
        }
        let (mut cost, start) = (0, borrowed_size(key));
        while cost < size
            && borrowed_size(key) - start <= size.max(RUN_SIZE)
            && let Some(step) = self.step
        {
            let mut window =
                Window::new(self.written, size - cost, compression.as_deref_mut(), out);
            let next = step.write(key, receiver, &mut window);
            let outcome = window.finish();
            self.has_begun |= outcome.has_output;
            cost += outcome.cost + step.cost();
            (self.step, self.written) = outcome.cut_at.map_or((next, 0), |at| (self.step, at));
        }
        cost.max(borrowed_size(key) - start)
    }
}

/// Returns the bytes of cold leaves that have been read for a key, and are still in memory.
const fn borrowed_size(key: WholeKey<'_>) -> usize {
    match key.collection {
        Some(Collection { elements: Sequence::Tree(_, reader), .. }) => reader.size(),
        Some(_) | None => 0,
    }
}

/// Returns the number of elements in one step.
fn run_len(elements: Sequence<'_>) -> usize {
    (RUN_SIZE * elements.len() / elements.size().max(1)).clamp(1, RUN)
}

impl Step {
    const fn cost(self) -> usize {
        match self {
            Self::CountFields { .. } | Self::CountNodes { .. } => COUNT_COST,
            Self::Start | Self::Elements { .. } | Self::ListNode { .. } | Self::Stream(_) => {
                STEP_COST
            }
        }
    }

    /// Writes this part of a key. Returns the next step, or `None` at the end.
    fn write(self, key: WholeKey<'_>, receiver: Receiver, out: &mut Window<'_>) -> Option<Self> {
        let Some(collection @ Collection { head, elements }) = key.collection else {
            file::key(key.record.key, key.record.expires_at_ms, Encoding::String, out);
            string(key.record.value.unwrap_or_default(), out);
            return None;
        };
        match self {
            // A large collection is empty between the change that creates it and the first one that fills it.
            Self::Start if elements.is_empty() => None,
            Self::Start => start(key, collection, out),
            Self::CountFields { rank, count, earliest_ms } if rank >= elements.len() => {
                begin(key, Encoding::of_hash(receiver.dialect(), earliest_ms), count, out)
            }
            Self::CountFields { rank, mut count, earliest_ms } => {
                let fields = hashes::fields_in(collection, rank..rank + run_len(elements))
                    .inspect(|_| count += 1);
                let earliest_ms =
                    fields.filter_map(|field| field.expires_at_ms).chain(earliest_ms).min();
                Some(Self::CountFields { rank: rank + run_len(elements), count, earliest_ms })
            }
            Self::CountNodes { done, count } if head.kind == Kind::List => {
                count_list_node(key, elements, done, count, out)
            }
            Self::CountNodes { done, count } => match streams::node_len(elements, done) {
                0 => begin(key, Encoding::of_stream(receiver, head.is_extended), count, out),
                len => Some(Self::CountNodes { done: done + len, count: count + 1 }),
            },
            Self::Elements { rank, encoding } => {
                let len = write_run(collection, rank, encoding, out);
                (rank + run_len(elements) < len)
                    .then_some(Self::Elements { rank: rank + run_len(elements), encoding })
            }
            Self::ListNode { rank } => {
                let end = rank + list_node_len(elements, rank);
                encode::packed(&Vec::from_iter(elements.range(rank..end)), out);
                (end < elements.len()).then_some(Self::ListNode { rank: end })
            }
            Self::Stream(step) => {
                let encoding = Encoding::of_stream(receiver, head.is_extended);
                step.write(elements, (encoding, receiver), out).map(Self::Stream)
            }
        }
    }
}

/// Chooses the encoding of a collection that has elements, and returns the next step.
fn start(key: WholeKey<'_>, collection: Collection<'_>, out: &mut Window<'_>) -> Option<Step> {
    let Collection { head, elements } = collection;
    let may_pack = out.compresses() && elements.size() <= RUN_SIZE;
    match head.kind {
        Kind::Hash if head.deadline.is_some() => {
            Some(Step::CountFields { rank: 0, count: 0, earliest_ms: None })
        }
        Kind::Hash => {
            if may_pack && let Some(items) = packed_fields(collection) {
                file::key(key.record.key, key.record.expires_at_ms, Encoding::PackedHash, out);
                encode::packed(&items, out);
                return None;
            }
            begin(key, Encoding::Hash, elements.len(), out)
        }
        Kind::List if out.compresses() => count_list_node(key, elements, 0, 0, out),
        Kind::List => begin(key, Encoding::List, elements.len(), out),
        Kind::Set => begin(key, Encoding::Set, elements.len(), out),
        Kind::SortedSet => {
            if may_pack && let Some(members) = packed_members(collection) {
                file::key(key.record.key, key.record.expires_at_ms, Encoding::PackedSortedSet, out);
                encode::packed_sorted_set(members, out);
                return None;
            }
            begin(key, Encoding::SortedSet, sorted_sets::stored_members(collection), out)
        }
        Kind::Stream if streams::has_partial_group(elements) => None,
        Kind::Stream => Some(Step::CountNodes { done: 0, count: 0 }),
        _ => unreachable!("the type of a module is not written in steps"),
    }
}

/// Returns the alternating fields and values of a hash, if they fit into a ziplist.
fn packed_fields(hash: Collection<'_>) -> Option<Vec<&[u8]>> {
    let len = Some(hash.elements.len()).filter(|len| *len <= PACKED_FIELDS_MAX)?;
    let items = hashes::fields_in(hash, 0..len).flat_map(|field| [field.name, field.value]);
    items.map(|item| (item.len() <= PACKED_ITEM_SIZE_MAX).then_some(item)).collect()
}

/// Returns the members of a sorted set, if there are any and they fit into a ziplist.
fn packed_members(set: Collection<'_>) -> Option<Vec<(&[u8], f64)>> {
    let len = Some(sorted_sets::stored_members(set))
        .filter(|len| (1..=PACKED_MEMBERS_MAX).contains(len))?;
    let members = sorted_sets::members_in(set, 0..len);
    members.map(|member| (member.0.len() <= PACKED_ITEM_SIZE_MAX).then_some(member)).collect()
}

/// Returns the number of elements in the node of a packed list that begins at `rank`.
fn list_node_len(elements: Sequence<'_>, rank: usize) -> usize {
    encode::list_node_len(elements.range(rank..elements.len()).map(<[u8]>::len))
}

/// Counts the node that follows `count` nodes with `done` elements, and begins the list if that is its last.
fn count_list_node(
    key: WholeKey<'_>,
    elements: Sequence<'_>,
    done: usize,
    count: usize,
    out: &mut impl Output,
) -> Option<Step> {
    let (done, count) = (done + list_node_len(elements, done), count + 1);
    if done < elements.len() {
        return Some(Step::CountNodes { done, count });
    }
    begin(key, Encoding::PackedList, count, out)
}

/// Writes a key of a module's type, unless it is incomplete.
fn write_module_key(key: WholeKey<'_>, collection: Collection<'_>, out: &mut impl Output) {
    if let rdb::Value::Module(value) = value_of(collection)
        && !value.fields.is_empty()
    {
        file::key(key.record.key, key.record.expires_at_ms, Encoding::Module, out);
        value.write(out);
    }
}

/// Writes all that precedes the elements of a collection, and returns the next step. Only a stream exists without
/// elements, so any other empty collection is left out.
fn begin(
    WholeKey { record, .. }: WholeKey<'_>,
    encoding: Encoding,
    count: usize,
    out: &mut impl Output,
) -> Option<Step> {
    let next = match encoding {
        Encoding::PackedList => Step::ListNode { rank: 0 },
        Encoding::ExtendedStream(_) | Encoding::Stream(_) => Step::Stream(streams::Step::FIRST),
        _ if count == 0 => return None,
        _ => Step::Elements { rank: 0, encoding },
    };
    file::key(record.key, record.expires_at_ms, encoding, out);
    encoding.begin(count, out);
    Some(next)
}

/// Writes the elements of one step from `rank` on. Returns the rank at which the collection ends.
fn write_run(
    collection: Collection<'_>,
    rank: usize,
    encoding: Encoding,
    out: &mut impl Output,
) -> usize {
    let ranks = rank..rank + run_len(collection.elements);
    match encoding {
        Encoding::SortedSet => {
            let members = sorted_sets::members_in(collection, ranks);
            members.for_each(|(member, score)| encode::scored(member, score, out));
            return sorted_sets::stored_members(collection);
        }
        Encoding::List => collection.elements.range(ranks).for_each(|one| string(one, out)),
        Encoding::Set => hashes::fields_in(collection, ranks).for_each(|one| string(one.name, out)),
        _ => hashes::fields_in(collection, ranks)
            .for_each(|one| encoding.field((one.name, one.value), one.expires_at_ms, out)),
    }
    collection.elements.len()
}

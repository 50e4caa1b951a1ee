//! Writes one key in the RDB format, straight from its record or its tree.
//!
//! A key is written in steps, each of which covers a bounded number of elements. A slice may end anywhere within a
//! step. The next slice then repeats that step and drops the bytes that are already written, so that a string of any
//! size needs no buffer.

use crate::{
    command::types::{hashes, kinds::value_of, sorted_sets, streams::export as streams},
    rdb::{
        encode::{self, Dialect, Encoding},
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
    /// Counts the nodes of a stream. `done` entries are in the first `count` nodes.
    CountNodes {
        done: usize,
        count: usize,
    },
    Elements {
        rank: usize,
        encoding: Encoding,
    },
    Stream(streams::Step),
}

/// An output that drops its first `skipped` bytes, and all from the byte `end` on.
struct Window<'o> {
    skipped: usize,
    end: usize,
    /// Number of bytes so far, including the dropped ones.
    at: usize,
    out: &'o mut Vec<u8>,
}

impl Output for Window<'_> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        let [from, to] =
            [self.skipped, self.end].map(|edge| edge.saturating_sub(self.at).min(bytes.len()));
        self.out.extend_from_slice(&bytes[from..to]);
        self.at += bytes.len();
    }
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
        dialect: Dialect,
        size: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        if self.step.is_some()
            && let Some(collection) = key.collection.filter(|it| it.head.kind.is_of_module())
        {
            let size = write_module_key(key, collection, out);
            (self.step, self.has_begun) = (None, size > 0);
            return size + STEP_COST;
        }
        let (mut cost, start) = (0, borrowed_size(key));
        while cost < size
            && borrowed_size(key) - start <= size.max(RUN_SIZE)
            && let Some(step) = self.step
        {
            let (skipped, end) = (self.written, self.written.saturating_add(size - cost));
            let mut window = Window { skipped, end, at: 0, out };
            let next = step.write(key, dialect, &mut window);
            self.has_begun |= window.at > 0;
            cost += window.at.min(end) - skipped + step.cost();
            (self.step, self.written) = if window.at > end { (self.step, end) } else { (next, 0) };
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
            Self::Start | Self::Elements { .. } | Self::Stream(_) => STEP_COST,
        }
    }

    /// Writes this part of a key. Returns the next step, or `None` at the end.
    fn write(self, key: WholeKey<'_>, dialect: Dialect, out: &mut impl Output) -> Option<Self> {
        let Some(collection @ Collection { head, elements }) = key.collection else {
            file::key(key.record.key, key.record.expires_at_ms, Encoding::String, out);
            string(key.record.value.unwrap_or_default(), out);
            return None;
        };
        match self {
            // A large collection is empty between the change that creates it and the first one that fills it.
            Self::Start if elements.is_empty() => None,
            Self::Start => match head.kind {
                Kind::Hash if head.deadline.is_some() => {
                    Some(Self::CountFields { rank: 0, count: 0, earliest_ms: None })
                }
                Kind::Hash => begin(key, Encoding::Hash, elements.len(), out),
                Kind::List => begin(key, Encoding::List, elements.len(), out),
                Kind::Set => begin(key, Encoding::Set, elements.len(), out),
                Kind::SortedSet => {
                    begin(key, Encoding::SortedSet, sorted_sets::stored_members(collection), out)
                }
                Kind::Stream if streams::has_partial_group(elements) => None,
                Kind::Stream => Some(Self::CountNodes { done: 0, count: 0 }),
                _ => unreachable!("the type of a module is not written in steps"),
            },
            Self::CountFields { rank, count, earliest_ms } if rank >= elements.len() => {
                begin(key, Encoding::of_hash(dialect, earliest_ms), count, out)
            }
            Self::CountFields { rank, mut count, earliest_ms } => {
                let fields = hashes::fields_in(collection, rank..rank + run_len(elements))
                    .inspect(|_| count += 1);
                let earliest_ms =
                    fields.filter_map(|field| field.expires_at_ms).chain(earliest_ms).min();
                Some(Self::CountFields { rank: rank + run_len(elements), count, earliest_ms })
            }
            Self::CountNodes { done, count } => match streams::node_len(elements, done) {
                0 => begin(key, Encoding::Stream, count, out),
                len => Some(Self::CountNodes { done: done + len, count: count + 1 }),
            },
            Self::Elements { rank, encoding } => {
                let len = write_run(collection, rank, encoding, out);
                (rank + run_len(elements) < len)
                    .then_some(Self::Elements { rank: rank + run_len(elements), encoding })
            }
            Self::Stream(step) => step.write(elements, out).map(Self::Stream),
        }
    }
}

/// Writes a key of a module's type, unless it is incomplete. Returns the number of bytes.
fn write_module_key(key: WholeKey<'_>, collection: Collection<'_>, out: &mut Vec<u8>) -> usize {
    let start = out.len();
    if let rdb::Value::Module(value) = value_of(collection)
        && !value.fields.is_empty()
    {
        file::key(key.record.key, key.record.expires_at_ms, Encoding::Module, out);
        value.write(out);
    }
    out.len() - start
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
        Encoding::Stream => Step::Stream(streams::Step::FIRST),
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

//! An `Excerpt` is the part of a reply that lists many elements of a collection. It is written in slices, as the client
//! reads.
//!
//! An excerpt holds a clone of the tree, which shares all nodes with the original until that changes. So it shows the
//! collection as it was at the time of the request, however late it is written. Its owner must finally pass it to
//! [`Excerpt::discard`], because it may be the last holder of those nodes.

use std::{
    hash::{Hash, Hasher},
    ops::Range,
};

use crate::store::{
    sequence::{Elements, Sequence, Tree},
    spill::Reader,
    strong::{Collection, CollectionHeader, SharedValue, Tables},
};
use base::{
    buffer::OutBuf,
    proto::{Style, reply::ReplyWriter},
};

/// A slice ends early once it has read this many bytes of cold leaves. HKEYS writes little of what it reads.
const BORROWED_MAX: usize = 1 << 20;

/// A command's function for writing elements, which calls [`Slice::each`].
pub(crate) type Show = for<'a> fn(Collection<'a>, &mut Slice<'a, '_, '_>);

/// A range of ranks in a sequence, and whether they are visited in reverse order.
pub(crate) type Ranks = (Range<usize>, bool);

#[derive(Clone, Debug)]
pub struct Excerpt {
    head: CollectionHeader,
    tree: Tree,
    /// The ranks of the elements that are not written yet.
    left: Ranks,
    show: Show,
    style: Style,
}

/// The next elements of an excerpt, and the reply that they are written to.
#[derive(Debug)]
pub(crate) struct Slice<'a, 'r, 'out> {
    left: Elements<'a>,
    is_reverse: bool,
    reply: &'r mut ReplyWriter<'out>,
    /// The slice ends when the reply has reached this size.
    end: usize,
    /// The reader of this slice alone, and the size of the reply before it. `None` if it must have all elements.
    own_reader: Option<(&'a Reader, usize)>,
}

impl Hash for Excerpt {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.head, self.tree.size(), &self.left).hash(state);
    }
}

impl<'a> Slice<'a, '_, '_> {
    #[inline(always)]
    pub(crate) fn each(&mut self, mut write: impl FnMut(&'a [u8], &mut ReplyWriter<'_>)) {
        while self.reply.size() < self.end
            && self.own_reader.is_none_or(|(reader, start)| {
                reader.size() < BORROWED_MAX || self.reply.size() == start
            })
            && let Some(element) =
                if self.is_reverse { self.left.next_back() } else { self.left.next() }
        {
            write(element, self.reply);
        }
    }
}

impl Excerpt {
    /// Writes the last of these elements, and returns an excerpt of those that belong before it. If there are none
    /// before it, or the collection is small, writes all elements and returns `None`.
    pub(super) fn begin(
        held: Collection<'_>,
        (some, is_reverse): Ranks,
        show: Show,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Self> {
        let (Sequence::Tree(tree, _), 2..) = (held.elements, some.len()) else {
            write(held, &mut (some, is_reverse), show, (reply, usize::MAX));
            return None;
        };
        let (left, last) = match some {
            Range { start, end } if is_reverse => (start + 1..end, start),
            Range { start, end } => (start..end - 1, end - 1),
        };
        reply
            .end_list(|reply| write(held, &mut (last..last + 1, false), show, (reply, usize::MAX)));
        let (head, tree, style) = (held.head, tree.clone(), reply.style());
        Some(Self { head, tree, left: (left, is_reverse), show, style })
    }

    /// Returns the number of bytes that the excerpt keeps allocated if its collection is deleted.
    #[must_use]
    pub fn kept(&self) -> usize {
        self.tree.size() - self.tree.spared_size()
    }

    /// Estimates the bytes that are not written yet, as their elements' share of the collection.
    #[must_use]
    pub fn expected_size(&self) -> usize {
        self.tree.size() / self.tree.len().max(1) * self.left.0.len()
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.left.0.is_empty()
    }

    /// Appends elements until about `size` bytes are written, or none is left.
    pub fn write(&mut self, size: usize, out: &mut OutBuf) {
        let reader = &Reader::default();
        let held = Collection { head: self.head, elements: Sequence::Tree(&self.tree, reader) };
        let end = out.len().saturating_add(size);
        write(held, &mut self.left, self.show, (&mut ReplyWriter::new(out, self.style), end));
    }

    /// Passes the tree to the tables, which incrementally free the nodes that nobody else holds.
    pub fn discard(self, tables: &mut Tables) {
        tables.old_values.discard(SharedValue::Tree(self.head, self.tree));
    }
}

/// Writes elements until the reply has size `end`, and removes their ranks from `left`.
fn write(
    held: Collection<'_>,
    (left, is_reverse): &mut Ranks,
    show: Show,
    (reply, end): (&mut ReplyWriter<'_>, usize),
) {
    let own_reader = match held.elements {
        Sequence::Tree(_, reader) if end < usize::MAX => Some((reader, reply.size())),
        Sequence::Packed(_) | Sequence::Tree(..) => None,
    };
    let (elements, is_reverse) = (held.elements.range(left.clone()), *is_reverse);
    let slice = &mut Slice { left: elements, is_reverse, reply, end, own_reader };
    show(held, slice);
    let len = slice.left.len();
    *left = if is_reverse { left.start..left.start + len } else { left.end - len..left.end };
}

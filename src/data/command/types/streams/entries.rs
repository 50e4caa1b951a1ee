//! Entries, and the shapes that spare them the names of their fields.
//!
//! The entries of a stream mostly have the same fields. The first few lists of names that a stream meets become its
//! shapes, and stay for as long as the stream. An entry that fits none holds its own names.

use smallvec::SmallVec;

use super::{
    fields::{Reader, Writer},
    id::Id,
    layout::SHAPE,
};
use crate::{
    command::{
        room::{FRAMING_SIZE, Room},
        types::words::{Done, Reply},
    },
    store::sequence::{Edit, Sequence},
};

/// XADD compares the names of an entry with each shape.
const SHAPES_MAX: usize = 16;
/// Bytes of the names of one shape, and one more for each.
const SHAPE_SIZE_MAX: usize = 1024;
const NO_SHAPE: u8 = 0;

/// The shapes of a stream, from number 1 on: how many names each has, and those.
#[derive(Clone, Debug)]
pub(super) struct Shapes<'a>(SmallVec<[(usize, Reader<'a>); 4]>);

#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) id: Id,
    /// How many fields it has.
    pub(super) len: usize,
    /// None if they are between the values.
    names: Option<Reader<'a>>,
    values: Reader<'a>,
}

impl<'a> Shapes<'a> {
    /// `all` begins with the facts of a stream, if it has any elements.
    #[inline]
    pub(super) fn of(all: Sequence<'a>) -> Self {
        Self::read(all.range(1..SHAPES_MAX + 1))
    }

    /// `elements` are those behind the facts.
    #[inline]
    pub(super) fn read(elements: impl Iterator<Item = &'a [u8]>) -> Self {
        let shapes = elements.take_while(|element| element.first() == Some(&SHAPE));
        let names = shapes.map(|element| Reader::behind(element, 2));
        Self(names.map(|mut names| (names.number() as usize, names)).collect())
    }

    /// Adds an entry behind all others. Returns the shape that was inserted for it, if one was.
    #[inline]
    pub(super) fn push<'f>(
        &self,
        id: Id,
        fields: impl ExactSizeIterator<Item = (&'f [u8], &'f [u8])> + Clone,
        edit: &mut Edit,
    ) -> Option<Writer> {
        let (len, names) = (fields.len(), fields.clone().map(|(name, _)| name));
        let known = self.0.iter().copied().position(|(own_len, mut own)| {
            own_len == len && names.clone().all(|name| own.word() == name)
        });
        let (number, start) = (known.unwrap_or(self.0.len()) + 1, Writer::new().id(id));
        let size = || names.clone().map(|name| name.len() + 1).sum::<usize>();
        if known.is_none() && (number > SHAPES_MAX || size() > SHAPE_SIZE_MAX) {
            let words = fields.flat_map(<[_; 2]>::from);
            edit.push(&[&start.byte(NO_SHAPE).number(len as u64).words(words)]);
            return None;
        }
        let shape = known
            .is_none()
            .then(|| Writer::new().byte(SHAPE).byte(number as u8).number(len as u64).words(names));
        shape.iter().for_each(|shape| edit.insert(number, &[shape]));
        edit.push(&[&start.byte(number as u8).words(fields.map(|(_, value)| value))]);
        shape
    }

    #[inline(always)]
    pub(super) fn entry(&self, element: &'a [u8]) -> Entry<'a> {
        let mut values = Reader(element);
        let id = values.id();
        match usize::from(values.byte()).checked_sub(1).and_then(|at| self.0.get(at)) {
            Some((len, names)) => Entry { id, len: *len, names: Some(*names), values },
            None => Entry { id, len: values.number() as usize, names: None, values },
        }
    }

    /// Takes the room that these entries need in a reply.
    #[inline]
    pub(super) fn take_room(
        &self,
        elements: impl Iterator<Item = &'a [u8]>,
        room: &mut Room,
    ) -> Done<'static> {
        let entries = elements.map(|element| self.entry(element));
        room.take_all(entries.map(|entry| entry.size() + (2 + 2 * entry.len) * (FRAMING_SIZE - 1)))
    }

    /// Answers a list of entries.
    #[inline]
    pub(super) fn write(
        &self,
        elements: impl ExactSizeIterator<Item = &'a [u8]>,
        reply: Reply<'_, '_>,
    ) {
        reply.array(elements.len());
        elements.for_each(|element| self.entry(element).write(reply));
    }
}

impl<'a> Entry<'a> {
    /// The bytes of its names and values, and about one more for each.
    #[inline]
    pub(super) fn size(self) -> usize {
        self.values.0.len() + self.names.map_or(0, |names| names.0.len())
    }

    /// Names and values.
    #[inline(always)]
    pub(super) fn fields(mut self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        (0..self.len).map(move |_| {
            let name = self.names.as_mut().unwrap_or(&mut self.values).word();
            (name, self.values.word())
        })
    }

    #[inline]
    pub(super) fn write(self, reply: Reply<'_, '_>) {
        reply.array(2);
        self.id.write(reply);
        reply.array(2 * self.len);
        for (name, value) in self.fields() {
            reply.bulk(name);
            reply.bulk(value);
        }
    }
}

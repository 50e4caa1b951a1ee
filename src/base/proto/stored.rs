//! Queued requests: the bytes of their arguments, one after the other.

use std::hash::{Hash, Hasher};

use super::request::{Args, Span};
use crate::record::fields::{Body, Fields};

#[derive(Clone, Debug, Default)]
pub struct Stored {
    bytes: Vec<u8>,
    /// Of all arguments.
    spans: Vec<Span>,
    /// By request: the number of arguments up to its end.
    ends: Vec<usize>,
}

/// Hashes what tells one from another: the bytes, and where arguments and requests end.
impl Hash for Stored {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes.hash(state);
        self.ends.hash(state);
        self.spans.iter().for_each(|span| span.end.hash(state));
    }
}

impl Stored {
    pub fn push(&mut self, args: Args<'_>) {
        args.iter().for_each(|arg| self.push_word(arg));
        self.ends.push(self.spans.len());
    }

    pub const fn len(&self) -> usize {
        self.ends.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Bytes of all arguments.
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Memory held, in bytes.
    pub const fn memory(&self) -> usize {
        let spans = self.spans.capacity() * size_of::<Span>();
        self.bytes.capacity() + spans + self.ends.capacity() * size_of::<usize>()
    }

    pub fn iter(&self) -> impl Iterator<Item = Args<'_>> {
        (0..self.len()).map(|index| self.get(index))
    }

    /// # Panics
    /// If there is no such request.
    #[inline]
    #[must_use]
    pub fn get(&self, index: usize) -> Args<'_> {
        let start =
            index.checked_sub(1).and_then(|before| self.ends.get(before)).copied().unwrap_or(0);
        let spans = self.ends.get(index).and_then(|end| self.spans.get(start..*end));
        Args { buf: &self.bytes, spans: spans.expect("a stored request") }
    }

    /// Like [`Stored::push`] for requests that follow each other in one buffer. It makes one copy, which takes along
    /// what is between the arguments.
    #[inline]
    pub fn push_as_read<'a>(&mut self, first: Args<'a>, more: impl Iterator<Item = Args<'a>>) {
        let start = first.spans.first().map_or(0, |span| span.start);
        let (shift, mut last) = (self.bytes.len().wrapping_sub(start), first);
        let mut push = |args: Args<'a>| {
            debug_assert!(
                std::ptr::eq(args.buf, first.buf) && args.spans.is_sorted_by_key(|span| span.start)
            );
            // For so few, a plain loop is faster than `extend`.
            for Span { start, end } in args.spans {
                self.spans
                    .push(Span { start: start.wrapping_add(shift), end: end.wrapping_add(shift) });
            }
            self.ends.push(self.spans.len());
            last = args;
        };
        push(first);
        more.for_each(push);
        let end = last.spans.last().map_or(0, |span| span.end);
        self.bytes.extend_from_slice(first.buf.get(start..end).unwrap_or_default());
    }

    /// Adds an argument to the request that [`Stored::end_request`] completes.
    pub fn push_word(&mut self, word: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(word);
        self.spans.push(Span { start, end: self.bytes.len() });
    }

    #[inline]
    pub fn end_request(&mut self) {
        self.ends.push(self.spans.len());
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
        self.ends.clear();
    }

    /// Encodes the requests from `first` on: of each the number of arguments u32, then each after its size u32.
    pub fn encode(&self, first: usize, out: &mut Vec<u8>) {
        for args in (first..self.len()).map(|index| self.get(index)) {
            args.iter().fold(Body::of(out).u32(args.len() as u32), Body::long);
        }
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut stored, mut fields, mut end) =
            (Self { bytes: bytes.to_vec(), ..Self::default() }, Fields::of(bytes), 0);
        while !fields.is_empty() {
            end += 4;
            for _ in 0..fields.u32().filter(|count| *count > 0)? {
                let start = end + 4;
                end = start + fields.long()?.len();
                stored.spans.push(Span { start, end });
            }
            stored.end_request();
        }
        Some(stored)
    }
}

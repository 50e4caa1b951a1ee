//! Queued requests: the bytes of their arguments, one after the other.

use std::hash::{Hash, Hasher};

use super::request::{Args, Span};
use crate::{
    buffer::make_room,
    record::fields::{Body, Fields},
};

#[derive(Clone, Debug, Default)]
pub struct Stored {
    bytes: Vec<u8>,
    /// The positions in `bytes` of the arguments of all requests.
    spans: Vec<Span>,
    /// For each request: the index in `spans` after its last argument.
    ends: Vec<u32>,
}

/// Hashes the content: the bytes, and where arguments and requests end.
impl Hash for Stored {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes.hash(state);
        self.ends.hash(state);
        self.spans.iter().for_each(|span| span.end.hash(state));
    }
}

impl Stored {
    pub fn push(&mut self, args: Args<'_>) {
        make_room(&mut self.bytes, args.size());
        make_room(&mut self.spans, args.len());
        args.iter().for_each(|arg| self.push_word(arg));
        self.end_request();
    }

    /// Appends all requests of `other`, with at most one allocation for each of the three vectors.
    pub fn append(&mut self, other: &Self) {
        let (bytes, spans) = (self.bytes.len() as u32, self.spans.len() as u32);
        let shifted = |span: &Span| Span { start: span.start + bytes, end: span.end + bytes };
        self.bytes.extend_from_slice(&other.bytes);
        self.spans.extend(other.spans.iter().map(shifted));
        self.ends.extend(other.ends.iter().map(|end| end + spans));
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

    /// The number of arguments of all requests.
    pub const fn arguments(&self) -> usize {
        self.spans.len()
    }

    /// Memory held, in bytes.
    pub const fn memory(&self) -> usize {
        let spans = self.spans.capacity() * size_of::<Span>();
        self.bytes.capacity() + spans + self.ends.capacity() * size_of::<u32>()
    }

    pub fn iter(&self) -> impl Iterator<Item = Args<'_>> {
        (0..self.len()).map(|index| self.get(index))
    }

    /// Returns the arguments of the request at `index`.
    ///
    /// # Panics
    /// If there is no such request.
    #[inline]
    #[must_use]
    pub fn get(&self, index: usize) -> Args<'_> {
        let start =
            index.checked_sub(1).and_then(|before| self.ends.get(before)).copied().unwrap_or(0);
        let spans =
            self.ends.get(index).and_then(|end| self.spans.get(start as usize..*end as usize));
        Args { buf: &self.bytes, spans: spans.expect("a stored request") }
    }

    /// Like [`Stored::push`], for requests that follow each other in one buffer. Copies them in one go, including the
    /// bytes between the arguments.
    #[inline]
    pub fn push_as_read<'a>(&mut self, first: Args<'a>, more: impl Iterator<Item = Args<'a>>) {
        let start = first.spans.first().map_or(0, |span| span.start);
        let (shift, mut last) = ((self.bytes.len() as u32).wrapping_sub(start), first);
        let mut push = |args: Args<'a>| {
            debug_assert!(
                std::ptr::eq(args.buf, first.buf) && args.spans.is_sorted_by_key(|span| span.start)
            );
            // For so few spans, a plain loop is faster than `extend`.
            for Span { start, end } in args.spans {
                self.spans
                    .push(Span { start: start.wrapping_add(shift), end: end.wrapping_add(shift) });
            }
            self.ends.push(self.spans.len() as u32);
            last = args;
        };
        push(first);
        more.for_each(push);
        let end = last.spans.last().map_or(0, |span| span.end);
        self.bytes
            .extend_from_slice(first.buf.get(start as usize..end as usize).unwrap_or_default());
    }

    /// Adds an argument to the request that [`Stored::end_request`] completes.
    pub fn push_word(&mut self, word: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(word);
        self.spans.push(Span::new(start, self.bytes.len()));
    }

    #[inline]
    pub fn end_request(&mut self) {
        self.ends.push(self.spans.len() as u32);
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
        self.ends.clear();
    }

    /// Encodes the requests from `first` on. Each is its number of arguments (u32), and then each argument preceded by
    /// its size (u32).
    pub fn encode(&self, first: usize, out: &mut Vec<u8>) {
        if first == 0 {
            make_room(out, self.bytes.len() + 4 * (self.spans.len() + self.ends.len()));
        }
        for args in (first..self.len()).map(|index| self.get(index)) {
            args.iter().fold(Body::of(out).u32(args.len() as u32), Body::long);
        }
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        u32::try_from(bytes.len()).ok()?;
        let (mut stored, mut fields, mut end) =
            (Self { bytes: bytes.to_vec(), ..Self::default() }, Fields::of(bytes), 0);
        while !fields.is_empty() {
            end += 4;
            for _ in 0..fields.u32().filter(|count| *count > 0)? {
                let start = end + 4;
                end = start + fields.long()?.len();
                stored.spans.push(Span::new(start, end));
            }
            stored.end_request();
        }
        Some(stored)
    }
}

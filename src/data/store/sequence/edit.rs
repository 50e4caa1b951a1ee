//! Changes of a sequence: steps, each of which counts ranks after those before it.
//!
//! ```text
//!   kind u8, then  0 push     size, bytes
//!                  1 insert   rank, size, bytes
//!                  2 replace  rank, size, bytes
//!                  3 remove   rank, count
//! ```
//! Numbers have seven bits in each byte, the lowest first; the highest bit says that another byte follows.

use std::ops::Range;

use smallvec::SmallVec;

use super::{
    tree::{Pruned, Tree},
    view::Sequence,
};

const PUSH: u8 = 0;
const INSERT: u8 = 1;
const REPLACE: u8 = 2;
const REMOVE: u8 = 3;

/// Steps that a command puts together. An element is given in parts, which are joined.
#[derive(Clone, Debug, Default)]
pub struct Edit(SmallVec<[u8; 256]>);

/// Encoded steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Steps<'a>(pub &'a [u8]);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Insert(usize, &'a [u8]),
    /// Inserts behind the last element.
    Push(&'a [u8]),
    Remove(Range<usize>),
    Replace(usize, &'a [u8]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effect {
    /// How many elements there are afterwards.
    pub len: usize,
    /// How many were removed or replaced.
    pub removed: usize,
}

impl Edit {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    #[must_use]
    pub fn steps(&self) -> Steps<'_> {
        Steps(&self.0)
    }

    #[inline]
    pub fn push(&mut self, parts: &[&[u8]]) {
        self.0.push(PUSH);
        self.element(parts);
    }

    #[inline]
    pub fn insert(&mut self, at: usize, parts: &[&[u8]]) {
        self.begin(INSERT, at);
        self.element(parts);
    }

    #[inline]
    pub fn replace(&mut self, at: usize, parts: &[&[u8]]) {
        self.begin(REPLACE, at);
        self.element(parts);
    }

    /// An empty range adds no step.
    #[inline]
    pub fn remove(&mut self, some: Range<usize>) {
        if !some.is_empty() {
            self.begin(REMOVE, some.start);
            push_varint(some.len() as u64, &mut self.0);
        }
    }

    #[inline]
    fn begin(&mut self, kind: u8, at: usize) {
        self.0.push(kind);
        push_varint(at as u64, &mut self.0);
    }

    #[inline]
    fn element(&mut self, parts: &[&[u8]]) {
        push_varint(parts.iter().map(|part| part.len() as u64).sum(), &mut self.0);
        parts.iter().for_each(|part| self.0.extend_from_slice(part));
    }
}

impl<'a> Steps<'a> {
    /// It ends before a step that can't be read.
    pub fn iter(mut self) -> impl Iterator<Item = Step<'a>> {
        std::iter::from_fn(move || self.pop())
    }

    #[must_use]
    pub fn are_readable(mut self) -> bool {
        while self.pop().is_some() {}
        self.0.is_empty()
    }

    /// What they do to a sequence of `len` elements. None if one of their ranks is not in it.
    #[inline]
    #[must_use]
    pub fn effect_on(self, mut len: usize) -> Option<Effect> {
        let mut removed = 0;
        for step in self.iter() {
            (len, removed) = match step {
                Step::Insert(at, _) if at <= len => (len + 1, removed),
                Step::Push(_) => (len + 1, removed),
                Step::Remove(some) if some.end <= len => (len - some.len(), removed + some.len()),
                Step::Replace(at, _) if at < len => (len, removed + 1),
                Step::Insert(..) | Step::Remove(_) | Step::Replace(..) => return None,
            };
        }
        Some(Effect { len, removed })
    }

    #[inline(always)]
    fn pop(&mut self) -> Option<Step<'a>> {
        let number = |bytes| {
            split_varint(bytes).and_then(|(n, rest)| Some((usize::try_from(n).ok()?, rest)))
        };
        let (kind, rest) = self.0.split_first()?;
        let (at, rest) = if *kind == PUSH { (0, rest) } else { number(rest)? };
        let (size, rest) = number(rest)?;
        let (element, rest) = rest.split_at_checked(if *kind == REMOVE { 0 } else { size })?;
        let step = match *kind {
            PUSH => Step::Push(element),
            INSERT => Step::Insert(at, element),
            REPLACE => Step::Replace(at, element),
            REMOVE if size > 0 => Step::Remove(at..at.checked_add(size)?),
            _ => return None,
        };
        self.0 = rest;
        Some(step)
    }
}

impl Step<'_> {
    /// Its ranks must be in the tree.
    #[inline]
    pub fn apply(self, tree: &mut Tree, pruned: &mut Pruned) {
        match self {
            Self::Insert(at, element) => tree.insert(at, element),
            Self::Push(element) => tree.insert(tree.len(), element),
            Self::Remove(some) => tree.remove(some, pruned),
            Self::Replace(at, element) => tree.replace(at, element, pruned),
        }
    }

    /// Adds the steps that take this one back, if they are applied in reverse order.
    #[inline]
    pub fn invert(&self, before: Sequence<'_>, inverse: &mut Edit) {
        match self {
            Self::Insert(at, _) => inverse.remove(*at..at + 1),
            Self::Push(_) => inverse.remove(before.len()..before.len() + 1),
            Self::Remove(some) => {
                before.range(some.clone()).for_each(|old| inverse.insert(some.start, &[old]))
            }
            Self::Replace(at, _) => inverse.replace(*at, &[before.get(*at).unwrap_or_default()]),
        }
    }
}

/// Appends a number in as few bytes as it needs.
#[inline(always)]
pub fn push_varint<const N: usize>(mut number: u64, out: &mut SmallVec<[u8; N]>)
where
    [u8; N]: smallvec::Array<Item = u8>,
{
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Takes such a number off the start of `bytes`.
#[inline(always)]
#[must_use]
pub fn split_varint(mut bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        if byte < 0x80 {
            return Some((number, bytes));
        }
        shift += 7;
    }
}

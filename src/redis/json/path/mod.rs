//! Paths, which select values of a document.
//!
//! A path that is `$`, or starts with `$.` or `$[`, is a JSONPath. Any other is a legacy path: it has the same syntax
//! without the `$`, and commands reply to it with one result instead of a list. Where Redis differs from RFC 9535, this
//! module follows Redis.

mod parse;
mod select;
mod syntax;

use crate::{
    document::Document,
    encoding::OBJECT,
    error::Error,
    limits::{PATH_SIZE_MAX, REGEX_SIZE_MAX, REGEXES_MAX},
    value::{Array, Encoded, Object, Value},
};
use base::meter::Meter;
use syntax::{Segment, Selector};

/// The most bytes that the syntax tree takes for each byte of a path.
const MEMORY_PER_BYTE: usize = 128;

#[derive(Clone, Debug)]
pub struct Path {
    segments: Vec<Segment>,
    is_legacy: bool,
    is_portable: bool,
    memory: usize,
}

/// A segment that matches at most one value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step<'a> {
    Index(i64),
    Name(&'a [u8]),
}

impl Path {
    /// # Errors
    /// If `text` is not a path, or exceeds a limit.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        Error::check("size of the path in bytes", text.len(), PATH_SIZE_MAX)?;
        let is_legacy = Self::is_legacy_text(text);
        if matches!(text, b"$" | b".") {
            return Ok(Self { segments: Vec::new(), is_legacy, is_portable: true, memory: 0 });
        }
        let (segments, is_portable) = parse::path(text, is_legacy)?;
        Ok(Self { segments, is_legacy, is_portable, memory: Self::memory_for(text) })
    }

    /// Returns an estimate of the bytes that the path takes.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.memory
    }

    /// Returns the most bytes that [`Path::parse`] allocates for `text`.
    #[must_use]
    pub fn memory_for(text: &[u8]) -> usize {
        let text = &text[..text.len().min(PATH_SIZE_MAX)];
        let regexes = text.windows(2).filter(|pair| pair == b"=~").count().min(REGEXES_MAX);
        text.len() * MEMORY_PER_BYTE + regexes * 2 * REGEX_SIZE_MAX
    }

    #[must_use]
    pub const fn is_legacy_text(text: &[u8]) -> bool {
        !matches!(text, b"$" | [b'$', b'.' | b'[', ..])
    }

    /// Whether Redis accepts the path too, and is certain to change the same values of `root` through it.
    #[must_use]
    pub fn is_portable(&self, root: Encoded<'_>, meter: &Meter) -> bool {
        let is_filter = |segment: &Segment| matches!(segment.selector, Selector::Filter(_));
        let Some(last) = self.segments.iter().rposition(is_filter) else { return self.is_portable };
        let before = &self.segments[..last];
        if !self.is_portable || self.segments[last].descends || before.iter().any(is_filter) {
            return false;
        }
        // RedisJSON 2.8 can't change what a filter selects among the members of an object.
        select::all(before, root, meter)
            .is_ok_and(|all| all.iter().all(|value| value.kind() != OBJECT))
    }

    #[must_use]
    pub const fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    #[must_use]
    pub const fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether the path consists of single names and indexes, and so matches at most one value.
    #[must_use]
    pub fn is_single(&self) -> bool {
        self.segments.iter().all(Segment::is_single)
    }

    /// Returns the matching values.
    ///
    /// # Errors
    /// If there are too many, if it takes too many steps to find them, or if `meter` stops the work.
    pub fn select<'a>(&self, root: Value<'a>, meter: &Meter) -> Result<Vec<Value<'a>>, Error> {
        if let Value::Array(Array(root)) | Value::Object(Object(root)) = root {
            return Ok(self.find(root, meter)?.into_iter().map(Encoded::value).collect());
        }
        Ok(vec![root; self.find(Document::of(root).encoded(), meter)?.len()])
    }

    /// Like [`Path::select`], but returns the values with their places, for an [`Editor`](crate::Editor).
    pub fn find<'a>(&self, root: Encoded<'a>, meter: &Meter) -> Result<Vec<Encoded<'a>>, Error> {
        select::all(&self.segments, root, meter)
    }

    /// Like [`Path::find`], for the path without its last segment.
    pub fn find_parents<'a>(
        &self,
        root: Encoded<'a>,
        meter: &Meter,
    ) -> Result<Vec<Encoded<'a>>, Error> {
        select::all(&self.segments[..self.segments.len().saturating_sub(1)], root, meter)
    }

    /// Whether the path has no filter, union or `..`. Those may refer to the root, or reach a limit that depends on the
    /// size of the whole document.
    pub(crate) fn is_plain(&self) -> bool {
        let is_costly =
            |it: &Segment| matches!(it.selector, Selector::Filter(_) | Selector::Union(_));
        !self.segments.iter().any(|segment| segment.descends || is_costly(segment))
    }

    /// Returns the segment at `depth` of a plain path, if it matches at most one value.
    pub(crate) fn step(&self, depth: usize) -> Option<Step<'_>> {
        match &self.segments.get(depth)?.selector {
            Selector::Index(index) => Some(Step::Index(*index)),
            Selector::Name(name) => Some(Step::Name(name)),
            _ => None,
        }
    }

    /// Returns the last segment, if it is one name.
    #[must_use]
    pub fn last_name(&self) -> Option<&[u8]> {
        if let Selector::Name(name) = &self.segments.last()?.selector { Some(name) } else { None }
    }
}

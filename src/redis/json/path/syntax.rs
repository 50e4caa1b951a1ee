//! The syntax tree of a path.

use regex_lite::{Regex, RegexBuilder};

use crate::{document::Document, limits::REGEX_SIZE_MAX};

#[derive(Clone, Debug)]
pub(super) struct Segment {
    /// Whether the selector follows `..`, and so applies to all descendants too.
    pub(super) descends: bool,
    pub(super) selector: Selector,
}

#[derive(Clone, Debug)]
pub(super) enum Selector {
    Filter(Box<Filter>),
    Index(i64),
    Name(Vec<u8>),
    Slice { start: i64, end: i64, step: usize },
    Union(Vec<Self>),
    Wildcard,
}

#[derive(Clone, Debug)]
pub(super) enum Filter {
    All(Vec<Self>),
    Any(Vec<Self>),
    Compare(Operand, Comparison, Operand),
    Exists(Operand),
    /// `=~` with a literal pattern.
    Matches(Operand, Pattern),
}

#[derive(Clone, Debug)]
pub(super) enum Operand {
    /// A path from `@`.
    Current(Vec<Segment>),
    Literal(Document),
    /// A path from `$`.
    Root(Vec<Segment>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
    /// `=~` with a pattern from the document.
    Matches,
    NotEqual,
}

#[derive(Clone, Debug)]
pub(super) struct Pattern {
    pub(super) regex: Regex,
    /// Number of steps that the search of one byte counts as.
    pub(super) steps_per_byte: usize,
}

impl Segment {
    pub(super) const fn is_single(&self) -> bool {
        !self.descends && matches!(self.selector, Selector::Index(_) | Selector::Name(_))
    }
}

impl Pattern {
    /// Returns `None` if the pattern is invalid or too large.
    pub(super) fn new(pattern: &str) -> Option<Self> {
        // The time of a search grows with the compiled size, which the library reveals only through its limit.
        [REGEX_SIZE_MAX / 64, REGEX_SIZE_MAX / 8, REGEX_SIZE_MAX].into_iter().find_map(|size| {
            let regex = RegexBuilder::new(pattern).size_limit(size).build().ok()?;
            Some(Self { regex, steps_per_byte: size / 256 })
        })
    }
}

//! The two ends of a range, as requests give them: by rank, by score or by member.

use std::ops::Range;

use super::view::SortedSet;
use crate::command::{
    error::CommandError::Fixed,
    types::words::{Checked, number, ranks, word},
};
use base::proto::Args;

/// The kind of a range: by rank, by score or lexicographical.
pub(super) type By = u8;
pub(super) const RANK: By = 0;
pub(super) const SCORE: By = 1;
pub(super) const LEX: By = 2;

#[derive(Clone, Copy, Debug)]
pub(super) enum Bounds<'a> {
    Lex(Boundary<&'a [u8]>, Boundary<&'a [u8]>),
    /// The start and stop ranks, and whether they count from the highest score.
    Rank(i64, i64, bool),
    Score(Boundary<f64>, Boundary<f64>),
}

/// A boundary between two members.
#[derive(Clone, Copy, Debug)]
pub(super) enum Boundary<T> {
    After(T),
    Before(T),
    End,
    Start,
}

impl<'a> Bounds<'a> {
    /// Parses the first two of `ends` as a range. In a reverse range the higher end comes first.
    #[inline]
    pub(super) fn parse(by: By, ends: Args<'a>, is_reverse: bool) -> Checked<'a, Self> {
        let (min, max) = (word(ends, is_reverse.into()), word(ends, (!is_reverse).into()));
        match by {
            SCORE => {
                let cuts = Option::zip(score_boundary(min, false), score_boundary(max, true));
                cuts.map(|(min, max)| Self::Score(min, max))
                    .ok_or(Fixed("ERR min or max is not a float"))
            }
            LEX => {
                let cuts = Option::zip(lex_boundary(min, false), lex_boundary(max, true));
                let error = Fixed("ERR min or max not valid string range item");
                cuts.map(|(min, max)| Self::Lex(min, max)).ok_or(error)
            }
            _ => Ok(Self::Rank(number(ends, 0)?, number(ends, 1)?, is_reverse)),
        }
    }

    /// Returns the ranks of the members of `set` that lie within the bounds.
    #[inline]
    pub(super) fn within(self, set: SortedSet<'_>) -> Range<usize> {
        let len = set.len();
        let [start, end] = match self {
            Self::Lex(min, max) => [min, max].map(|cut| match cut {
                Boundary::After(bound) => leading(set, |member| member <= bound),
                Boundary::Before(bound) => leading(set, |member| member < bound),
                Boundary::End => len,
                Boundary::Start => 0,
            }),
            Self::Rank(start, stop, is_reverse) => {
                let some = ranks(start, stop, len);
                if is_reverse { [len - some.end, len - some.start] } else { [some.start, some.end] }
            }
            Self::Score(min, max) => [min, max].map(|cut| match cut {
                Boundary::After(score) => set.up_to(score),
                Boundary::Before(score) => set.below(score),
                Boundary::End => len,
                Boundary::Start => 0,
            }),
        };
        start..end.max(start)
    }
}

/// Parses a score bound. Unlike a score, a bound may be empty, which means 0, or out of the range of a double. It ends
/// at the first zero byte.
fn score_boundary(text: &[u8], is_max: bool) -> Option<Boundary<f64>> {
    let text = &text[..memchr::memchr(0, text).unwrap_or(text.len())];
    let (is_open, text) = text.strip_prefix(b"(").map_or((false, text), |rest| (true, rest));
    let score = match text {
        [] => 0.0,
        _ => str::from_utf8(text.trim_ascii_start()).ok()?.parse().ok()?,
    };
    let cut = if is_open == is_max { Boundary::Before(score) } else { Boundary::After(score) };
    (!f64::is_nan(score)).then_some(cut)
}

fn lex_boundary(text: &[u8], is_max: bool) -> Option<Boundary<&[u8]>> {
    match (text, is_max) {
        ([b'-'] | [b'-', 0, ..], _) => Some(Boundary::Start),
        ([b'+'] | [b'+', 0, ..], _) => Some(Boundary::End),
        ([b'[', bound @ ..], false) | ([b'(', bound @ ..], true) => Some(Boundary::Before(bound)),
        ([b'(', bound @ ..], false) | ([b'[', bound @ ..], true) => Some(Boundary::After(bound)),
        _ => None,
    }
}

/// Returns the number of leading members for which `passes` is true, by binary search. It ignores scores, so the result
/// is correct only if the scores leave the members in byte order.
fn leading(set: SortedSet<'_>, passes: impl Fn(&[u8]) -> bool) -> usize {
    let (mut low, mut high) = (0, set.len());
    while low < high {
        let middle = low.midpoint(high);
        if passes(set.at(middle).0) { low = middle + 1 } else { high = middle }
    }
    low
}

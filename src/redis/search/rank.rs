//! The order of the results of FT.SEARCH, and how the first few are found without sorting all.
//!
//! Results are ordered by the SORTBY field or else by score, then by their distance in a KNN query, then by key.

use std::{borrow::Cow, cmp::Ordering};

use crate::{
    pausing::PausingMeter,
    value::{Value, compare_numbers},
};

/// The value of the SORTBY field. Unlike a [`Value`], it can borrow from the index.
#[derive(Clone, Debug)]
pub(crate) enum SortKey<'a> {
    Missing,
    Number(f64),
    Text(Cow<'a, [u8]>),
}

impl SortKey<'_> {
    pub(crate) fn of(value: Value) -> Self {
        match value {
            Value::List(_) | Value::Null => Self::Missing,
            Value::Number(number) => Self::Number(number),
            Value::Text(text) => Self::Text(Cow::Owned(text)),
        }
    }

    const fn copied_size(&self) -> usize {
        if let Self::Text(Cow::Owned(text)) = self { text.len() } else { 0 }
    }

    pub(crate) fn into_value(self) -> Value {
        match self {
            Self::Missing => Value::Null,
            Self::Number(number) => Value::Number(number),
            Self::Text(text) => Value::Text(text.into_owned()),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Rank<'a> {
    pub(crate) sort_key: SortKey<'a>,
    /// 0 with SORTBY.
    pub(crate) score: f64,
    pub(crate) distance: f64,
    pub(crate) key: &'a [u8],
    /// Where the caller finds the result.
    pub(crate) at: usize,
}

impl<'a> Rank<'a> {
    pub(crate) const fn new(at: usize, key: &'a [u8], distance: f64) -> Self {
        Self { sort_key: SortKey::Missing, score: 0.0, distance, key, at }
    }

    #[inline]
    fn compare(&self, other: &Self, is_descending: bool) -> Ordering {
        let directed = |order: Ordering| if is_descending { order.reverse() } else { order };
        let first = match (&self.sort_key, &other.sort_key) {
            (SortKey::Missing, SortKey::Missing) => compare_numbers(other.score, self.score),
            (SortKey::Number(a), SortKey::Number(b)) => directed(compare_numbers(*a, *b)),
            (SortKey::Text(a), SortKey::Text(b)) => directed(a.cmp(b)),
            (_, SortKey::Missing) | (SortKey::Number(_), _) => Ordering::Less,
            (SortKey::Missing, _) | (_, SortKey::Number(_)) => Ordering::Greater,
        };
        first
            .then_with(|| compare_numbers(self.distance, other.distance))
            .then_with(|| directed(compare_keys(self.key, other.key)))
    }
}

/// Compares like `cmp`. Scores tie so often that its call to `memcmp` would take much of a query's time.
#[inline]
fn compare_keys(mut a: &[u8], mut b: &[u8]) -> Ordering {
    while let (Some((a_head, a_rest)), Some((b_head, b_rest))) =
        (a.split_first_chunk(), b.split_first_chunk())
    {
        if a_head != b_head {
            return u64::from_be_bytes(*a_head).cmp(&u64::from_be_bytes(*b_head));
        }
        (a, b) = (a_rest, b_rest);
    }
    a.iter().cmp(b)
}

/// Keeps the first `count` of the ranks that it is offered. It collects twice as many, and then drops half.
#[derive(Debug)]
pub(crate) struct Best<'a> {
    ranks: Vec<Rank<'a>>,
    count: usize,
    pub(crate) is_descending: bool,
    has_dropped: bool,
    copied_size: usize,
    meter: &'a PausingMeter<'a>,
}

impl<'a> Best<'a> {
    pub(crate) const fn new(
        count: usize,
        is_descending: bool,
        meter: &'a PausingMeter<'a>,
    ) -> Self {
        Self { ranks: Vec::new(), count, is_descending, has_dropped: false, copied_size: 0, meter }
    }

    /// Returns the bytes that it takes to find the first `count` of `offered` ranks, apart from their sort keys.
    pub(crate) fn memory(count: usize, offered: usize) -> usize {
        // The ranks need spare capacity, and a buffer for the sort.
        3 * offered.min(count.saturating_mul(2)) * size_of::<Rank<'_>>()
    }

    /// Returns the bytes of the sort keys that were copied from documents.
    pub(crate) const fn copied_size(&self) -> usize {
        self.copied_size
    }

    /// Returns a rank that every further one has to beat.
    #[inline]
    pub(crate) fn threshold(&self) -> Option<&Rank<'a>> {
        if self.has_dropped { self.ranks.get(self.count - 1) } else { None }
    }

    #[inline]
    pub(crate) fn admits(&self, rank: &Rank<'a>) -> bool {
        self.threshold()
            .map_or(self.count > 0, |worst| rank.compare(worst, self.is_descending).is_lt())
    }

    /// Whether a score and a key alone show that a result is not among the first. This is cheaper than a [`Rank`].
    #[inline]
    pub(crate) fn rules_out(&self, score: f64, key: impl FnOnce() -> &'a [u8]) -> bool {
        self.threshold().is_some_and(|worst| {
            score < worst.score || (score == worst.score && compare_keys(key(), worst.key).is_gt())
        })
    }

    pub(crate) fn offer(&mut self, rank: Rank<'a>) {
        self.meter.count(1);
        if !self.admits(&rank) {
            return;
        }
        self.copied_size += rank.sort_key.copied_size();
        self.ranks.push(rank);
        if self.ranks.len() / 2 >= self.count {
            self.sort();
            self.has_dropped = true;
        }
    }

    pub(crate) fn finish(mut self) -> Vec<Rank<'a>> {
        self.sort();
        self.ranks
    }

    fn sort(&mut self) {
        self.meter.sort(&mut self.ranks, |a, b| a.compare(b, self.is_descending));
        let dropped = self.ranks.drain(self.count.min(self.ranks.len())..);
        self.copied_size -= dropped.map(|rank| rank.sort_key.copied_size()).sum::<usize>();
    }
}

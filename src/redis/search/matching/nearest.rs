//! KNN: the nearest of the documents that match the rest of a query.
//!
//! A search of many vectors measures the distance of those with the least [`Bounds`], and then of all whose bound is
//! within the distance of the farthest result. Equal bounds are treated alike, so the order of the vectors does not
//! matter. Bounds from the codes make it approximate, and are refined before the second step. Those from the upper
//! halves of the vectors keep it exact.

use super::evaluate::{Evaluator, Match, Within, sorted_set};
use crate::{
    contents::{bounds::Bounds, vectors::Vectors},
    error::Result,
    query::tree::VectorClause,
    rank::{Best, Rank},
};

/// Measuring a distance takes about as long as this many bounds.
const BOUNDS_PER_DISTANCE: usize = 32;
/// A search by bounds first measures at least this part of `exact_max`, which is 32 matches.
const CANDIDATES_PART: usize = 128;
/// If too few candidates match, the next round has this many times as many.
const WIDENING: usize = 8;

pub(super) struct Nearest<'a> {
    pub(super) evaluator: &'a Evaluator<'a>,
    pub(super) vectors: &'a Vectors,
    pub(super) clause: &'a VectorClause,
    pub(super) count: usize,
    /// Evaluates the rest of the query.
    pub(super) matching: &'a dyn Fn(Within<'_>) -> Result<Vec<Match>>,
    /// An upper bound for the number of its matches.
    pub(super) estimate: usize,
    /// See [`Keyspace::exact_max`](crate::Keyspace::exact_max).
    pub(super) exact_max: usize,
}

/// What the vectors with the least bounds have shown.
enum Round {
    /// No other bound is within the distance of these results.
    Complete(Vec<(Match, f64)>),
    /// The results are within this distance.
    Within(f32),
}

impl Nearest<'_> {
    /// Returns the nearest matches with their distances, in order.
    pub(super) fn find(&self, within: Within<'_>) -> Result<Vec<(Match, f64)>> {
        let (docs, len) = (self.evaluator.corpus.docs, self.vectors.len());
        let estimate = self.estimate.min(docs).min(len);
        let candidates = |wanted: usize| {
            let wanted =
                self.count.saturating_mul(2).max(wanted).max(self.exact_max / CANDIDATES_PART);
            Some(wanted.saturating_mul(docs) / self.estimate.clamp(1, docs.max(1)))
                .filter(|it| *it < len / 2)
        };
        if within.is_some()
            || self.count == 0
            || estimate <= self.exact_max.max(len / BOUNDS_PER_DISTANCE)
        {
            return self.exact(within);
        }
        let (meter, origin) = (self.evaluator.meter, &self.clause.origin);
        // The bounds, the least of them, and the documents of those.
        meter.allocate_each(len, 3 * size_of::<f32>())?;
        if let Some((codes, candidates)) =
            self.vectors.codes.as_ref().zip(candidates(self.clause.ef_runtime))
            && let Some(query) = codes.query(origin)
        {
            let mut bounds = codes.bounds(&query, meter);
            return match self.first_round(&bounds, candidates)? {
                Round::Complete(nearest) => Ok(nearest),
                Round::Within(farthest) => {
                    codes.refine(&query, &mut bounds, farthest, meter);
                    self.by_bounds(&bounds, candidates)
                }
            };
        }
        if let Some(candidates) = candidates(0).filter(|_| estimate > len / 2)
            && let Some(bounds) = self.vectors.lower_bounds(origin, meter)
        {
            return self.by_bounds(&bounds, candidates);
        }
        self.exact(None)
    }

    fn by_bounds(&self, bounds: &Bounds, candidates: usize) -> Result<Vec<(Match, f64)>> {
        match self.first_round(bounds, candidates)? {
            Round::Complete(nearest) => Ok(nearest),
            Round::Within(farthest) => self.up_to(bounds, farthest),
        }
    }

    /// Measures the vectors with the least bounds, and more of them until enough match.
    fn first_round(&self, bounds: &Bounds, mut candidates: usize) -> Result<Round> {
        while candidates < self.vectors.len() {
            let limit = bounds.nth_least(candidates);
            let nearest = self.up_to(bounds, limit)?;
            match nearest.get(self.count - 1).map(|(_, distance)| *distance as f32) {
                Some(farthest) if farthest <= limit => return Ok(Round::Complete(nearest)),
                Some(farthest) => return Ok(Round::Within(farthest)),
                None => candidates *= WIDENING,
            }
        }
        self.exact(None).map(Round::Complete)
    }

    /// Searches the documents that have a vector whose bound is at most `limit`.
    fn up_to(&self, bounds: &Bounds, limit: f32) -> Result<Vec<(Match, f64)>> {
        let mut docs = bounds.positions_up_to(limit);
        docs.iter_mut().for_each(|at| *at = self.vectors.doc(*at as usize));
        let (meter, size) = (self.evaluator.meter, self.evaluator.meter.size());
        meter.allocate_each(docs.len(), size_of::<Match>())?;
        let within = Vec::from_iter(sorted_set(docs).into_iter().map(|doc| Match::new(doc, 0.0)));
        let nearest = self.exact(Some(&within));
        meter.release_to(size);
        nearest
    }

    fn exact(&self, within: Within<'_>) -> Result<Vec<(Match, f64)>> {
        let (matches, docs) = ((self.matching)(within)?, &self.evaluator.contents.docs);
        let size = Best::memory(self.count, matches.len()) + 2 * size_of_val(&matches[..]);
        self.evaluator.meter.check_size(size)?;
        let (mut best, mut seen) = (Best::new(self.count, false, self.evaluator.meter), Vec::new());
        if self.count > 0 {
            self.evaluator.scan(self.vectors, self.clause, &matches, &mut |one, distance| {
                best.offer(Rank::new(seen.len(), docs.name(one.doc), distance));
                seen.push(one);
                best.threshold().map_or(f64::INFINITY, |worst| worst.distance)
            })?;
        }
        Ok(best.finish().iter().map(|rank| (seen[rank.at], rank.distance)).collect())
    }
}

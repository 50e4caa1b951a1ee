//! KNN: the nearest of the documents that match the rest of a query.
//!
//! An exact search measures the distance of every match. An approximate one measures it for the vectors with the least
//! [bounds](Bounds), and then for all whose bound is within the distance of the farthest result. Equal bounds are
//! treated alike, so the order of the vectors does not matter.

use super::evaluate::{Evaluator, Match, Within, sorted_set};
use crate::{
    contents::{codes::Bounds, vectors::Vectors},
    error::Result,
    query::tree::VectorClause,
    rank::{Best, Rank},
};

/// A search is exact if at most this many documents can match.
const EXACT_MAX: usize = 4096;
/// Measuring a distance takes about as long as this many bounds.
const BOUNDS_PER_DISTANCE: usize = 32;
/// The least number of matches that an approximate search measures first.
const CANDIDATES_MIN: usize = 32;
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
}

impl Nearest<'_> {
    /// Returns the nearest matches with their distances, in order.
    pub(super) fn find(&self, within: Within<'_>) -> Result<Vec<(Match, f64)>> {
        let (docs, len) = (self.evaluator.corpus.docs, self.vectors.len());
        let estimate = self.estimate.min(docs).min(len);
        let wanted = self.count.saturating_mul(2).max(self.clause.ef_runtime).max(CANDIDATES_MIN);
        let candidates = wanted.saturating_mul(docs) / self.estimate.clamp(1, docs.max(1));
        let is_large = estimate > EXACT_MAX.max(len / BOUNDS_PER_DISTANCE) && candidates < len / 2;
        if within.is_none()
            && is_large
            && self.count > 0
            && let Some(codes) = &self.vectors.codes
        {
            let meter = self.evaluator.meter;
            // The bounds, the least of them, and the documents of those.
            meter.allocate_each(len, 3 * size_of::<f32>())?;
            meter.spend(len * (1 + self.vectors.space.dimensions / 1024))?;
            if let Some(bounds) = codes.bounds(&self.clause.origin) {
                return self.approximate(&bounds, candidates);
            }
        }
        self.exact(within)
    }

    fn approximate(&self, bounds: &Bounds, mut candidates: usize) -> Result<Vec<(Match, f64)>> {
        while candidates < self.vectors.len() {
            let limit = bounds.nth_least(candidates);
            let nearest = self.up_to(bounds, limit)?;
            match nearest.get(self.count - 1).map(|(_, distance)| *distance as f32) {
                Some(farthest) if farthest <= limit => return Ok(nearest),
                Some(farthest) => return self.up_to(bounds, farthest),
                None => candidates *= WIDENING,
            }
        }
        self.exact(None)
    }

    /// Searches the documents that have a vector whose bound is at most `limit`.
    fn up_to(&self, bounds: &Bounds, limit: f32) -> Result<Vec<(Match, f64)>> {
        let mut docs = Vec::new();
        bounds.visit_up_to(limit, |at, _, _| docs.push(self.vectors.doc(at)));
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
        let (mut best, mut seen) = (Best::new(self.count, false), Vec::new());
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

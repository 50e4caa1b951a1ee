//! Evaluates a plan, one operator at a time. Each gives a list of matches in the order of the documents' numbers.
//!
//! An intersection evaluates its smallest operand first, and each further one only within the matches so far.

use prefetch_index::prefetch_index;

use super::{
    corpus::Corpus,
    plan::{Operation, Plan, TextTerms},
    positions::{Phrase, Positions},
    scorer::{Scorer, Scoring},
};
use crate::{
    contents::{
        Contents,
        numbers::Numbers,
        vectors::{VECTORS_AHEAD, Vectors},
    },
    error::Result,
    pausing::PausingMeter,
    query::tree::{Proximity, Range, VectorClause},
    tables::postings::Postings,
};

/// How many documents ahead a scan prefetches forward indexes.
const FORWARDS_AHEAD: usize = 8;
/// The quickest loops count their steps after this many matches.
const CHUNK: usize = 4096;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Match {
    pub(crate) doc: u32,
    /// How many operands of the outermost operator match.
    pub(crate) operands: u16,
    /// How many of those have positions.
    pub(crate) with_positions: u16,
    /// The score before it is normalised.
    pub(crate) sum: f64,
}

impl Match {
    pub(crate) const fn new(doc: u32, sum: f64) -> Self {
        Self { doc, operands: 1, with_positions: 0, sum }
    }

    const fn add(&mut self, other: Self) {
        self.operands = self.operands.saturating_add(other.operands);
        self.with_positions = self.with_positions.saturating_add(other.with_positions);
        self.sum += other.sum;
    }
}

/// The documents to which an evaluation is limited. `None` stands for all.
pub(crate) type Within<'a> = Option<&'a [Match]>;

pub(crate) struct Evaluator<'a> {
    pub(crate) contents: &'a Contents,
    pub(crate) corpus: &'a Corpus,
    pub(crate) meter: &'a PausingMeter<'a>,
    pub(crate) scoring: Scoring<'a>,
}

impl Evaluator<'_> {
    pub(crate) fn evaluate(&self, plan: &Plan<'_>, within: Within<'_>) -> Result<Vec<Match>> {
        let size = self.meter.size();
        self.meter.allocate_each(self.len_max(plan, within), size_of::<Match>())?;
        let mut matches = match &plan.operation {
            Operation::All => {
                let mut all = self.all(within);
                for chunk in all.chunks_mut(CHUNK) {
                    self.meter.spend(chunk.len())?;
                    chunk
                        .iter_mut()
                        .for_each(|one| one.sum = self.scoring.of_term(one.doc, 1, 1.0));
                }
                all
            }
            Operation::And(plans, proximity) => self.intersect(plans, *proximity, within)?,
            Operation::Lists(lists, terms) => self.read_lists(lists, terms.as_ref(), within)?,
            Operation::Not(plan) => {
                let mut excluded = &self.evaluate(plan, within)?[..];
                let mut all = self.all(within);
                all.retain(|one| self.seek(&mut excluded, one.doc).is_none());
                all
            }
            Operation::Numbers(numbers, range) => self.in_range(numbers, range, within)?,
            Operation::Optional(plan) => {
                let mut found = &self.evaluate(plan, within)?[..];
                self.all(within)
                    .into_iter()
                    .map(|one| self.seek(&mut found, one.doc).unwrap_or(one))
                    .collect()
            }
            Operation::Or(plans) => self.unite(plans, within)?,
            Operation::VectorRange(vectors, clause) => {
                let mut near = Vec::new();
                self.scan(vectors, clause, &self.all(within), &mut |one, _| {
                    near.push(one);
                    clause.radius
                })?;
                near
            }
        };
        if plan.weight != 1.0 {
            for one in &mut matches {
                one.sum *= plan.weight;
            }
        }
        self.meter.release_to(size);
        self.meter.spend(1 + matches.len())?;
        Ok(matches)
    }

    /// Returns for how many matches an operator may need memory at one time, apart from the work of its operands.
    fn len_max(&self, plan: &Plan<'_>, within: Within<'_>) -> usize {
        let docs = self.corpus.docs;
        let len = plan.estimate.min(within.map_or(docs, <[Match]>::len));
        // Concatenated lists are merged once they have twice as many matches as there are documents. They also need
        // spare capacity, and a buffer for the sort.
        let merged = |lists: usize| 3 * plan.estimate.min(len.saturating_mul(lists)).min(3 * docs);
        match &plan.operation {
            Operation::All => len,
            Operation::Lists(lists, _) if lists.len() == 1 => len,
            Operation::Lists(lists, _) => merged(lists.len()),
            Operation::Or(plans) => merged(plans.len()),
            Operation::Numbers(..) if within.is_none() => 2 * plan.estimate,
            Operation::And(..)
            | Operation::Not(_)
            | Operation::Numbers(..)
            | Operation::Optional(_)
            | Operation::VectorRange(..) => 3 * len,
        }
    }

    /// Visits the candidates within the radius, with their distances. `visit` returns the radius from then on.
    pub(crate) fn scan(
        &self,
        vectors: &Vectors,
        clause: &VectorClause,
        candidates: &[Match],
        visit: &mut dyn FnMut(Match, f64) -> f64,
    ) -> Result<()> {
        let (mut radius, mut scratch) = (clause.radius, Vec::new());
        for (at, one) in candidates.iter().enumerate() {
            let ahead = candidates.get(at + VECTORS_AHEAD).unwrap_or(one).doc;
            if let Some(distance) =
                vectors.distance(one.doc, ahead, &clause.origin, radius, &mut scratch)
            {
                radius = visit(*one, distance);
            }
            self.meter.spend(1 + vectors.space.dimensions / 64)?;
        }
        Ok(())
    }

    /// Returns all documents, without a score.
    pub(crate) fn all(&self, within: Within<'_>) -> Vec<Match> {
        let mut all =
            Vec::with_capacity(within.map_or_else(|| self.contents.docs.len(), <[Match]>::len));
        let mut add = |doc| {
            all.push(Match::new(doc, 0.0));
            if all.len().is_multiple_of(CHUNK) {
                self.meter.count(CHUNK);
            }
        };
        match within {
            Some(within) => within.iter().for_each(|one| add(one.doc)),
            None => self.contents.docs.ids().for_each(add),
        }
        all
    }

    #[inline]
    fn seek(&self, matches: &mut &[Match], doc: u32) -> Option<Match> {
        self.meter.count(1);
        seek(matches, doc)
    }

    fn operand(&self, plan: &Plan<'_>, within: Within<'_>) -> Result<Vec<Match>> {
        let mut matches = self.evaluate(plan, within)?;
        for one in &mut matches {
            (one.operands, one.with_positions) = (1, one.with_positions.min(1));
        }
        Ok(matches)
    }

    fn intersect(
        &self,
        plans: &[Plan<'_>],
        proximity: Proximity,
        within: Within<'_>,
    ) -> Result<Vec<Match>> {
        let first = (0..plans.len()).min_by_key(|at| plans[*at].estimate).unwrap_or(0);
        let mut matches = self.operand(&plans[first], within)?;
        for plan in plans[..first].iter().chain(&plans[first + 1..]) {
            let mut fewer = self.operand(plan, Some(&matches))?;
            let mut rest = &matches[..];
            for one in &mut fewer {
                if let Some(earlier) = self.seek(&mut rest, one.doc) {
                    one.add(earlier);
                }
            }
            matches = fewer;
        }
        if proximity == Proximity::default() {
            return Ok(matches);
        }
        self.keep_near(plans, proximity, &matches)
    }

    fn keep_near(
        &self,
        plans: &[Plan<'_>],
        proximity: Proximity,
        matches: &[Match],
    ) -> Result<Vec<Match>> {
        // In a loop of their own, the cache misses of these lookups overlap.
        let forwards: Vec<&[u8]> =
            matches.iter().map(|one| &*self.contents.docs.value(one.doc).forward).collect();
        let phrase = Phrase::of(plans, proximity);
        let (mut near, mut positions) = (Vec::new(), Positions::new(plans, self.meter)?);
        for (at, one) in matches.iter().enumerate() {
            if let Some(ahead) = forwards.get(at + FORWARDS_AHEAD) {
                prefetch_index(ahead, 0);
            }
            let is_near = if let Some(phrase) = &phrase {
                self.meter.spend(1 + forwards[at].len() / 8)?;
                phrase.is_in(forwards[at])
            } else {
                positions.read(forwards[at], self.meter)?;
                positions.are_near(proximity, self.meter)?
            };
            if is_near {
                near.push(*one);
            }
        }
        Ok(near)
    }

    fn unite(&self, plans: &[Plan<'_>], within: Within<'_>) -> Result<Vec<Match>> {
        let mut matches = Vec::new();
        for (at, plan) in plans.iter().enumerate() {
            matches.extend(self.operand(plan, within)?);
            if at + 1 == plans.len() || matches.len() > 2 * self.corpus.docs {
                merge(&mut matches, self.meter, |kept, other| match self.scoring.scorer {
                    Scorer::DisMax => kept.sum = kept.sum.max(other.sum),
                    _ => kept.add(other),
                });
            }
        }
        Ok(matches)
    }

    /// `terms` is `None` for lists without payloads, such as those of tags.
    fn read_lists(
        &self,
        lists: &[&Postings],
        terms: Option<&TextTerms>,
        within: Within<'_>,
    ) -> Result<Vec<Match>> {
        let mut matches = Vec::new();
        for (at, list) in lists.iter().enumerate() {
            let count = self.corpus.count(list, self.meter)?;
            self.read_list(list, count, terms, within, &mut matches)?;
            if at > 0 && (at + 1 == lists.len() || matches.len() > 2 * self.corpus.docs) {
                merge(&mut matches, self.meter, |_, _| {});
            }
        }
        Ok(matches)
    }

    fn read_list(
        &self,
        list: &Postings,
        count: usize,
        terms: Option<&TextTerms>,
        mut within: Within<'_>,
        out: &mut Vec<Match>,
    ) -> Result<()> {
        let idf = self.scoring.idf(count);
        out.reserve(count.min(within.map_or(usize::MAX, <[Match]>::len)));
        // The least document that may still match.
        let mut wanted = within.and_then(<[Match]>::first).map_or(0, |first| first.doc);
        while let Some(block) = list.block_from(wanted) {
            let mut steps = 1;
            for (doc, payload) in block {
                steps += 1;
                if doc < wanted {
                    continue;
                }
                wanted = doc + 1;
                if let Some(rest) = &mut within {
                    let is_within = seek(rest, doc).is_some();
                    *rest = &rest[usize::from(is_within)..];
                    wanted = rest.first().map_or(u32::MAX, |next| next.doc);
                    if !is_within {
                        continue;
                    }
                }
                let frequency = match terms {
                    Some(terms) => {
                        self.contents.text.frequency(payload, terms.fields, terms.is_stem)
                    }
                    None => Some(1),
                };
                if let Some(frequency) = frequency {
                    let sum = self.scoring.of_term(doc, frequency, idf);
                    out.push(Match {
                        with_positions: terms.is_some().into(),
                        ..Match::new(doc, sum)
                    });
                }
            }
            self.meter.spend(steps)?;
        }
        Ok(())
    }

    fn in_range(&self, numbers: &Numbers, range: &Range, within: Within<'_>) -> Result<Vec<Match>> {
        let sum = self.scoring.of_condition();
        let docs: Vec<u32> = if let Some(within) = within {
            let docs = within.iter().inspect(|_| self.meter.count(1)).map(|one| one.doc);
            docs.filter(|doc| numbers.of(*doc).any(|number| range.contains(number))).collect()
        } else {
            let found = numbers.range(range.min, range.max).inspect(|_| self.meter.count(1));
            let found = found.filter(|(number, _)| range.contains(*number));
            sorted_set(found.map(|(_, doc)| doc).collect())
        };
        self.meter.spend(docs.len())?;
        Ok(docs.into_iter().map(|doc| Match::new(doc, sum)).collect())
    }
}

/// Sorts numbers of documents, and removes duplicates. If they are dense, a bitmap does that in linear time.
pub(crate) fn sorted_set(mut docs: Vec<u32>) -> Vec<u32> {
    let words = docs.iter().max().map_or(0, |last| *last as usize / 64 + 1);
    if words > 4 * docs.len() {
        docs.sort_unstable();
        docs.dedup();
        return docs;
    }
    let mut bitmap = vec![0_u64; words];
    for doc in docs.drain(..) {
        bitmap[doc as usize / 64] |= 1 << (doc % 64);
    }
    for (at, mut word) in (0..).zip(bitmap) {
        while word != 0 {
            docs.push(at * 64 + word.trailing_zeros());
            word &= word - 1;
        }
    }
    docs
}

/// Merges concatenated lists. The matches of a document are combined in the order of the lists. Unless they are sparse,
/// a bitmap of the documents gives each its place in linear time.
fn merge(matches: &mut Vec<Match>, meter: &PausingMeter<'_>, combine: impl Fn(&mut Match, Match)) {
    let words = matches.iter().map(|one| one.doc as usize / 64 + 1).max().unwrap_or(0);
    if words <= matches.len() {
        // For each 64 documents: those that match, and how many earlier ones do.
        let (mut bitmap, mut count) = (vec![(0_u64, 0); words], 0);
        for chunk in matches.chunks(CHUNK).inspect(|chunk| meter.count(chunk.len())) {
            chunk.iter().for_each(|one| bitmap[one.doc as usize / 64].0 |= 1 << (one.doc % 64));
        }
        for (bits, before) in &mut bitmap {
            *before = count;
            count += bits.count_ones();
        }
        let mut merged = vec![Match { operands: 0, ..Match::new(0, 0.0) }; count as usize];
        for one in matches.chunks(CHUNK).inspect(|chunk| meter.count(chunk.len())).flatten() {
            let (bits, before) = bitmap[one.doc as usize / 64];
            match &mut merged[(before + (bits & ((1 << (one.doc % 64)) - 1)).count_ones()) as usize]
            {
                unused @ Match { operands: 0, .. } => *unused = *one,
                kept => combine(kept, *one),
            }
        }
        *matches = merged;
        return;
    }
    meter.sort(matches, |a, b| a.doc.cmp(&b.doc));
    matches.dedup_by(|later, kept| {
        if later.doc == kept.doc {
            combine(kept, *later);
        }
        later.doc == kept.doc
    });
}

/// Skips the matches before `doc`, in growing steps, and returns that of `doc` if there is one.
#[inline]
fn seek(matches: &mut &[Match], doc: u32) -> Option<Match> {
    while matches.first()?.doc < doc {
        let mut step = 1;
        while matches.get(2 * step).is_some_and(|one| one.doc < doc) {
            step *= 2;
        }
        *matches = &matches[step..];
    }
    matches.first().copied().filter(|one| one.doc == doc)
}

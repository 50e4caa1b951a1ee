//! Finds the visible documents that match a query, with their scores and distances.
//!
//! A KNN clause takes the nearest of the visible documents that match the rest of the query.

pub(crate) mod scorer;

mod corpus;
mod evaluate;
mod nearest;
mod plan;
mod positions;

use self::{
    corpus::Corpus,
    evaluate::{Evaluator, Match, Within, sorted_set},
    nearest::Nearest,
    plan::{Operation, Plan, Planner},
    positions::Positions,
    scorer::{Scorer, Scoring},
};
use crate::{
    contents::{Contents, Structure},
    definition::Definition,
    document::Keyspace,
    error::{Result, ResultLimit},
    field::Flag,
    pausing::PausingMeter,
    query::tree::{Node, Options, Query},
    rank::Rank,
};

/// What one request works on.
pub(crate) struct Context<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) contents: &'a Contents,
    pub(crate) keyspace: &'a dyn Keyspace,
    pub(crate) meter: &'a PausingMeter<'a>,
    pub(crate) options: &'a Options<'a>,
    pub(crate) query: Query,
}

impl Context<'_> {
    pub(crate) fn limit(&self) -> ResultLimit<'_> {
        ResultLimit { size_max: self.keyspace.size_max(), meter: self.meter }
    }
}

/// The matches of a query, in no meaningful order. The methods take the position of a match.
pub(crate) struct Found<'a> {
    context: &'a Context<'a>,
    plan: Plan<'a>,
    scorer: Scorer,
    matches: Vec<Match>,
    /// With KNN, the distance of each match.
    distances: Vec<f64>,
    /// Made when the first score needs it.
    positions: Option<Positions>,
}

impl<'a> Found<'a> {
    pub(crate) fn new(context: &'a Context<'a>, scorer: Scorer) -> Result<Self> {
        let Context { definition, contents, keyspace, meter, options, query } = context;
        let corpus = &Corpus::new(contents, *keyspace, meter)?;
        let mut planner = Planner {
            contents,
            corpus,
            meter,
            ranges: &query.ranges,
            language: options.language.unwrap_or(definition.language),
            stemmed: definition.text_mask(&|field| !field.has(Flag::NoStem)),
            expansions: 0,
        };
        let scoring = Scoring::new(scorer, contents, corpus);
        let evaluator = Evaluator { contents, corpus, meter, scoring };
        if !corpus.is_whole_index() {
            meter.allocate_each(corpus.docs, 2 * size_of::<Match>())?;
        }
        let mut within = match options.in_keys {
            Some(keys) => {
                let docs = keys.iter().filter_map(|key| contents.docs.find(key));
                let docs = sorted_set(docs.filter(|doc| corpus.has(*doc)).collect());
                Some(docs.into_iter().map(|doc| Match::new(doc, 0.0)).collect())
            }
            None => corpus.subset().map(|docs| docs.map(|doc| Match::new(doc, 0.0)).collect()),
        };
        for filter in &query.filters {
            within = Some(evaluator.evaluate(&planner.plan(filter)?, within.as_deref())?);
        }
        let plan = planner.plan(&query.root)?;
        let matching = |within: Within<'_>| visible_matches(context, &evaluator, &plan, within);
        let (matches, distances) = if let Some((count, clause)) = &query.nearest
            && let Structure::Vectors(vectors) = &contents.fields[clause.field].structure
        {
            let (evaluator, matching, estimate) = (&evaluator, &matching, plan.estimate);
            let nearest = Nearest {
                evaluator,
                vectors,
                clause,
                count: *count,
                matching,
                estimate,
                exact_max: keyspace.exact_max(),
            };
            nearest.find(within.as_deref())?.into_iter().unzip()
        } else {
            (matching(within.as_deref())?, Vec::new())
        };
        Ok(Self { context, plan, scorer, matches, distances, positions: None })
    }

    pub(crate) const fn len(&self) -> usize {
        self.matches.len()
    }

    #[inline]
    pub(crate) fn doc(&self, at: usize) -> u32 {
        self.matches[at].doc
    }

    /// Returns the rank of a match by its distance and key alone.
    #[inline]
    pub(crate) fn rank(&self, at: usize) -> Rank<'a> {
        let distance = self.distances.get(at).copied().unwrap_or(0.0);
        Rank::new(at, self.context.contents.docs.name(self.doc(at)), distance)
    }

    /// Returns an upper bound for the score, which needs no positions.
    #[inline(always)]
    pub(crate) fn score_max(&self, at: usize) -> f64 {
        let one = self.matches[at];
        let score = self.scorer.normalise(one.sum, self.context.contents.docs.value(one.doc));
        if one.operands > 2 && one.with_positions < 2 && self.scorer.uses_distance() {
            return score / f64::from(one.operands - 1);
        }
        score
    }

    /// Where no distance between the operands can be measured, their number minus one takes its place.
    pub(crate) fn score(&mut self, at: usize) -> Result<f64> {
        let one = self.matches[at];
        let mut plan = &self.plan;
        while let Operation::Optional(inner) = &plan.operation {
            plan = inner;
        }
        let mut distance = 1;
        if let Operation::And(plans, _) | Operation::Or(plans) = &plan.operation
            && one.with_positions > 1
            && self.scorer.uses_distance()
        {
            let forward = &self.context.contents.docs.value(one.doc).forward;
            let positions = match &mut self.positions {
                Some(positions) => positions,
                none => none.insert(Positions::new(plans, self.context.meter)?),
            };
            positions.read(forward, self.context.meter)?;
            distance = match positions.distance() {
                0 => u64::from(one.operands - 1),
                measured => measured,
            };
        }
        Ok(self.score_max(at) / distance as f64)
    }
}

/// Evaluates the query without its KNN clause.
fn visible_matches(
    context: &Context<'_>,
    evaluator: &Evaluator<'_>,
    plan: &Plan<'_>,
    within: Within<'_>,
) -> Result<Vec<Match>> {
    let Context { contents, keyspace, meter, query, .. } = context;
    let mut matches = match (&query.root, &query.nearest) {
        (Node::All, Some(_)) => {
            let len = within.map_or_else(|| contents.docs.len(), <[Match]>::len);
            meter.check_size(len * size_of::<Match>())?;
            evaluator.all(within)
        }
        _ => evaluator.evaluate(plan, within)?,
    };
    meter.allocate_each(matches.capacity(), size_of::<Match>())?;
    if keyspace.is_restricted() {
        matches.retain(|one| {
            meter.count(1);
            keyspace.is_visible(contents.docs.name(one.doc))
        });
    }
    if !evaluator.corpus.is_whole_index() {
        // Hidden documents affect the numbers of the others, and the first match that fails decides the error.
        let key = |one: &Match| contents.docs.name(one.doc);
        matches.sort_unstable_by(|a, b| {
            meter.count(1);
            key(a).cmp(key(b))
        });
    }
    Ok(matches)
}

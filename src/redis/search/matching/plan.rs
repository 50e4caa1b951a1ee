//! Binds a query to the contents of an index: looks up terms, expands patterns and stems, and estimates sizes.
//!
//! The estimates are computed from exact counts. So the order of evaluation, and with it the rounding of scores,
//! does not depend on the history of the index.

use super::corpus::Corpus;
use crate::{
    contents::{Contents, Structure, numbers::Numbers, terms::Terms, vectors::Vectors},
    error::{Result, at_most},
    limits::EXPANSIONS_MAX,
    pausing::PausingMeter,
    query::tree::{Node, Proximity, Range, VectorClause},
    tables::postings::Postings,
    text::{Language, Pattern, STEM_MARK},
};

#[derive(Debug)]
pub(crate) struct Plan<'a> {
    pub(crate) operation: Operation<'a>,
    pub(crate) weight: f64,
    /// An upper bound for the number of matches. An intersection starts with the smallest.
    pub(crate) estimate: usize,
}

#[derive(Debug)]
pub(crate) enum Operation<'a> {
    All,
    And(Vec<Plan<'a>>, Proximity),
    /// The documents in any of the lists. The first list that has a document gives its score.
    Lists(Vec<&'a Postings>, Option<TextTerms>),
    Not(Box<Plan<'a>>),
    Numbers(&'a Numbers, Range),
    Optional(Box<Plan<'a>>),
    Or(Vec<Plan<'a>>),
    VectorRange(&'a Vectors, &'a VectorClause),
}

/// The terms whose lists are read, if they are from TEXT fields.
#[derive(Debug)]
pub(crate) struct TextTerms {
    /// Sorted.
    pub(crate) ids: Vec<u32>,
    pub(crate) fields: u128,
    pub(crate) is_stem: bool,
}

pub(crate) struct Planner<'a, 'c> {
    pub(crate) contents: &'a Contents,
    pub(crate) corpus: &'c Corpus,
    pub(crate) meter: &'a PausingMeter<'a>,
    pub(crate) ranges: &'a [VectorClause],
    pub(crate) language: Language,
    /// The TEXT fields without NOSTEM.
    pub(crate) stemmed: u128,
    pub(crate) expansions: usize,
}

impl<'a> Planner<'a, '_> {
    pub(crate) fn plan(&mut self, node: &Node) -> Result<Plan<'a>> {
        const NOTHING: Operation<'_> = Operation::Lists(Vec::new(), None);
        let fields = &self.contents.fields;
        self.meter.spend(16)?;
        // A word has a plan for each of its forms.
        self.meter.allocate(4 * size_of::<Plan<'_>>())?;
        let operation = match node {
            Node::All => Operation::All,
            Node::And(nodes, proximity) => {
                let mut plans = self.plan_all(nodes)?;
                if !proximity.is_ordered {
                    plans.sort_by_key(|plan| plan.estimate);
                }
                Operation::And(plans, *proximity)
            }
            Node::Ignored | Node::Nothing => NOTHING,
            Node::Missing { field } => Operation::Lists(vec![&fields[*field].missing], None),
            Node::Not(node) => Operation::Not(Box::new(self.plan(node)?)),
            Node::Numbers { field, range } => match &fields[*field].structure {
                Structure::Numbers(numbers) => Operation::Numbers(numbers, *range),
                _ => NOTHING,
            },
            Node::Optional(node) => Operation::Optional(Box::new(self.plan(node)?)),
            Node::Or(nodes) => Operation::Or(self.plan_all(nodes)?),
            Node::Tag { field, pattern, text } => match &fields[*field].structure {
                Structure::Tags(tags) => self.lists(tags, *pattern, text, None)?,
                _ => NOTHING,
            },
            Node::Term { fields, pattern, text } => {
                self.lists(&self.contents.text.terms, *pattern, text, Some(*fields))?
            }
            Node::VectorRange(at) => match &fields[self.ranges[*at].field].structure {
                Structure::Vectors(vectors) => Operation::VectorRange(vectors, &self.ranges[*at]),
                _ => NOTHING,
            },
            Node::Weighted(node, weight) => {
                return Ok(Plan { weight: *weight, ..self.plan(node)? });
            }
            Node::Word { fields, text } => self.word(text, *fields)?,
        };
        self.estimated(operation)
    }

    fn plan_all(&mut self, nodes: &[Node]) -> Result<Vec<Plan<'a>>> {
        nodes.iter().map(|node| self.plan(node)).collect()
    }

    /// A word matches itself, the words that were reduced to its stem, and the stem as a word.
    fn word(&mut self, word: &[u8], fields: u128) -> Result<Operation<'a>> {
        let stem = self.language.marked_stem(word).unwrap_or_else(|| [&[STEM_MARK], word].concat());
        let stemmed = fields & self.stemmed;
        let variants = [
            (word, fields),
            (&stem, stemmed),
            (&stem[1..], if stem[1..] == *word { 0 } else { stemmed }),
        ];
        let mut plans = Vec::new();
        for (term, fields) in variants.into_iter().filter(|(_, fields)| *fields != 0) {
            let lists =
                self.lists(&self.contents.text.terms, Pattern::Exact, term, Some(fields))?;
            plans.push(self.estimated(lists)?);
        }
        plans.retain(|plan| plan.estimate > 0);
        Ok(if plans.len() == 1 { plans.remove(0).operation } else { Operation::Or(plans) })
    }

    fn lists(
        &mut self,
        terms: &'a Terms,
        pattern: Pattern,
        text: &[u8],
        fields: Option<u128>,
    ) -> Result<Operation<'a>> {
        let mut ids = Vec::new();
        if pattern == Pattern::Exact {
            ids.extend(terms.dictionary.find(text));
        } else {
            let candidates: &mut dyn Iterator<Item = u32> = match pattern {
                Pattern::Fuzzy(distance) if fields.is_some() => &mut terms.near(text, distance),
                _ => &mut terms.starting_with(pattern.fixed_start(text)),
            };
            for id in candidates {
                let term = terms.dictionary.name(id);
                self.meter.spend(1 + term.len() * text.len() / 16)?;
                let is_word = term.first().is_some_and(|first| *first != STEM_MARK);
                if (is_word || fields.is_none())
                    && pattern.matches(text, term)
                    && self.corpus.has_term(terms.dictionary.value(id), self.meter)?
                {
                    ids.push(id);
                    self.meter.allocate(2 * size_of::<(u32, &Postings)>())?;
                    self.expansions += 1;
                    at_most(
                        self.expansions,
                        EXPANSIONS_MAX,
                        "expansions of the wildcards in a query",
                    )?;
                }
            }
        }
        let lists = ids.iter().map(|id| terms.dictionary.value(*id)).collect();
        ids.sort_unstable();
        let is_stem = text.starts_with(&[STEM_MARK]);
        Ok(Operation::Lists(lists, fields.map(|fields| TextTerms { ids, fields, is_stem })))
    }

    fn estimated(&self, operation: Operation<'a>) -> Result<Plan<'a>> {
        let estimate = match &operation {
            Operation::All | Operation::Not(_) | Operation::Optional(_) => self.corpus.docs,
            Operation::And(plans, _) => plans.iter().map(|plan| plan.estimate).min().unwrap_or(0),
            Operation::Lists(lists, _) => {
                lists.iter().map(|list| self.corpus.count(list, self.meter)).sum::<Result<_>>()?
            }
            Operation::Numbers(numbers, range) => {
                self.corpus.count_numbers(numbers, range, self.meter)?
            }
            Operation::Or(plans) => {
                plans.iter().map(|plan| plan.estimate).fold(0, usize::saturating_add)
            }
            // Distances cost the most, so they come last.
            Operation::VectorRange(..) => usize::MAX,
        };
        Ok(Plan { operation, weight: 1.0, estimate })
    }
}

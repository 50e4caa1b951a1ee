//! A parsed query, and the options of a request that its meaning depends on.
//!
//! A field is its position in the schema. A set of TEXT fields has a bit for each, by its position among them.

use std::collections::BTreeMap;

use base::{proto::Args, time::Millis};

use crate::{
    distance::Origin,
    geo::Circle,
    text::{Language, Pattern},
    value::Name,
};

#[derive(Debug, Default)]
pub(crate) struct Options<'a> {
    pub(crate) text: &'a [u8],
    /// `None` if the request names none.
    pub(crate) dialect: Option<usize>,
    /// 0 for none.
    pub(crate) timeout: Millis,
    pub(crate) parameters: BTreeMap<&'a [u8], &'a [u8]>,
    pub(crate) language: Option<Language>,
    pub(crate) is_verbatim: bool,
    pub(crate) keeps_stop_words: bool,
    pub(crate) proximity: Proximity,
    pub(crate) in_fields: Option<Args<'a>>,
    pub(crate) in_keys: Option<Args<'a>>,
    /// The arguments of each FILTER and GEOFILTER of FT.SEARCH.
    pub(crate) filters: Vec<Args<'a>>,
}

impl Options<'_> {
    /// Whether a property of a JSON document is returned as the array of all its values.
    pub(crate) fn returns_arrays(&self) -> bool {
        self.dialect >= Some(3)
    }
}

#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) root: Node,
    /// Further conditions, which add nothing to the score.
    pub(crate) filters: Vec<Node>,
    /// The clauses with VECTOR_RANGE.
    pub(crate) ranges: Vec<VectorClause>,
    /// The KNN clause, with its count.
    pub(crate) nearest: Option<(usize, VectorClause)>,
}

impl Query {
    /// Returns the clauses whose distance is a property, with its name.
    pub(crate) fn distances(&self) -> impl Iterator<Item = (&Name, &VectorClause)> {
        let clauses = self.nearest.iter().map(|(_, clause)| clause).chain(&self.ranges);
        clauses.filter_map(|clause| Some((clause.name.as_ref()?, clause)))
    }
}

#[derive(Debug)]
pub(crate) struct VectorClause {
    pub(crate) field: usize,
    pub(crate) origin: Origin,
    /// Infinite for KNN.
    pub(crate) radius: f64,
    pub(crate) name: Option<Name>,
    pub(crate) is_hnsw: bool,
    /// An approximate search measures the distances of at least this many matches.
    pub(crate) ef_runtime: usize,
}

/// How near each other the terms of an intersection must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Proximity {
    /// How many other words may lie between them.
    pub(crate) slop: Option<usize>,
    pub(crate) is_ordered: bool,
}

impl Proximity {
    pub(crate) const PHRASE: Self = Self { slop: Some(0), is_ordered: true };
}

#[derive(Debug)]
pub(crate) enum Node {
    All,
    And(Vec<Self>, Proximity),
    /// A stop word. Operators leave it out, and alone it matches nothing.
    Ignored,
    Missing {
        field: usize,
    },
    Not(Box<Self>),
    Nothing,
    Numbers {
        field: usize,
        range: Range,
    },
    Optional(Box<Self>),
    Or(Vec<Self>),
    Tag {
        field: usize,
        pattern: Pattern,
        text: Vec<u8>,
    },
    Term {
        fields: u128,
        pattern: Pattern,
        text: Vec<u8>,
    },
    /// A position in [`Query::ranges`].
    VectorRange(usize),
    Weighted(Box<Self>, f64),
    /// A word that also matches the other words with its stem.
    Word {
        fields: u128,
        text: Vec<u8>,
    },
}

impl Node {
    /// Combines nodes with an operator, unless fewer than two of them count.
    pub(crate) fn join(mut nodes: Vec<Self>, operator: impl FnOnce(Vec<Self>) -> Self) -> Self {
        nodes.retain(|node| !matches!(node, Self::Ignored));
        if nodes.len() > 1 { operator(nodes) } else { nodes.pop().unwrap_or(Self::Ignored) }
    }

    pub(crate) fn wrap(self, operator: impl FnOnce(Box<Self>) -> Self) -> Self {
        if matches!(self, Self::Ignored) { self } else { operator(Box::new(self)) }
    }
}

/// The numbers from `min` to `max`. With a circle they are cells, which must also lie in it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub(crate) min: f64,
    pub(crate) max: f64,
    pub(crate) circle: Option<Circle>,
}

impl Range {
    #[inline]
    pub(crate) fn contains(&self, number: f64) -> bool {
        (self.min..=self.max).contains(&number)
            && self.circle.is_none_or(|circle| circle.contains(number))
    }
}

//! One field of a schema: how it is parsed, and how it is written back as arguments.
//!
//! WITHSUFFIXTRIE and the parameters of HNSW, except EF_RUNTIME, only tune the structures of Redis. They are checked
//! and kept, so that a definition can move back to Redis, and have no effect here.

use std::collections::BTreeMap;

use crate::{
    distance::{Element, Metric, Space},
    document::Source,
    error::{Result, at_most, fault, shown},
    limits::DIMENSIONS_MAX,
    value::Name,
    words::{Words, keyword},
};

const TYPES: [&str; 6] = ["GEO", "GEOSHAPE", "NUMERIC", "TAG", "TEXT", "VECTOR"];
const OPTIONS_WITH_VALUE: [&str; 3] = ["PHONETIC", "SEPARATOR", "WEIGHT"];

/// The options without a value, in the order of FT.INFO.
const FLAGS: [(Flag, &str); 8] = [
    (Flag::CaseSensitive, "CASESENSITIVE"),
    (Flag::Sortable, "SORTABLE"),
    (Flag::Unnormalized, "UNF"),
    (Flag::NoStem, "NOSTEM"),
    (Flag::NoIndex, "NOINDEX"),
    (Flag::SuffixTrie, "WITHSUFFIXTRIE"),
    (Flag::IndexEmpty, "INDEXEMPTY"),
    (Flag::IndexMissing, "INDEXMISSING"),
];

/// The order is one that FT.CREATE of Redis accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flag {
    CaseSensitive,
    NoStem,
    SuffixTrie,
    IndexEmpty,
    IndexMissing,
    Sortable,
    Unnormalized,
    NoIndex,
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Geo,
    Numeric,
    Tag { separator: Option<u8> },
    Text { weight: f64 },
    Vector(Vector),
}

impl Kind {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Geo => "GEO",
            Self::Numeric => "NUMERIC",
            Self::Tag { .. } => "TAG",
            Self::Text { .. } => "TEXT",
            Self::Vector(_) => "VECTOR",
        }
    }

    const fn allows(&self, flag: Flag) -> bool {
        match flag {
            Flag::CaseSensitive => matches!(self, Self::Tag { .. }),
            Flag::IndexEmpty | Flag::SuffixTrie => {
                matches!(self, Self::Tag { .. } | Self::Text { .. })
            }
            Flag::IndexMissing => true,
            Flag::NoIndex | Flag::Sortable | Flag::Unnormalized => !matches!(self, Self::Vector(_)),
            Flag::NoStem => matches!(self, Self::Text { .. }),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) source: Source,
    pub(crate) name: Name,
    pub(crate) kind: Kind,
    flags: u8,
}

impl Field {
    pub(crate) fn parse(words: &mut Words<'_>, is_on_json: bool) -> Result<Self> {
        let identifier = words.word("SCHEMA")?;
        let name = if words.eat("AS") { words.word("AS")? } else { identifier };
        let kind =
            words.next().ok_or_else(|| fault!("Field `{}` does not have a type", shown(name)))?;
        let kind = match keyword(kind).as_str() {
            "GEO" => Kind::Geo,
            "NUMERIC" => Kind::Numeric,
            "TAG" => Kind::Tag { separator: if is_on_json { None } else { Some(b',') } },
            "TEXT" => Kind::Text { weight: 1.0 },
            "VECTOR" => Kind::Vector(Vector::parse(words)?),
            _ => {
                return Err(
                    fault!("Invalid field type for field `{}`", shown(name)).unless_missing(kind)
                );
            }
        };
        let source = Source::new(identifier, is_on_json);
        if is_on_json && source.path.is_none() {
            return Err(fault!(
                "Invalid JSONPath '{}' in attribute '{}'",
                shown(identifier),
                shown(name)
            ));
        }
        let mut field = Self { source, name: name.into(), kind, flags: 0 };
        while field.parse_option(words)? {}
        if field.has(Flag::Sortable) && (is_on_json || matches!(field.kind, Kind::Numeric)) {
            field.flags |= 1 << Flag::Unnormalized as u8;
        }
        Ok(field)
    }

    pub(crate) const fn has(&self, flag: Flag) -> bool {
        self.flags & 1 << flag as u8 != 0
    }

    pub(crate) const fn is_text(&self) -> bool {
        matches!(self.kind, Kind::Text { .. })
    }

    pub(crate) fn flags(&self) -> Vec<(Flag, &'static str)> {
        FLAGS.into_iter().filter(|(flag, _)| self.has(*flag)).collect()
    }

    pub(crate) fn write(&self, out: &mut Vec<Vec<u8>>) {
        let upper = keyword(&self.source.identifier);
        out.push(self.source.identifier.clone());
        if *self.name != *self.source.identifier || FLAGS.iter().any(|(_, name)| *name == upper) {
            out.extend(["AS".into(), self.name.to_vec()]);
        }
        out.push(self.kind.name().into());
        match &self.kind {
            Kind::Geo | Kind::Numeric | Kind::Tag { separator: None } => {}
            Kind::Tag { separator: Some(byte) } => out.extend(["SEPARATOR".into(), vec![*byte]]),
            Kind::Text { weight } => out.extend(["WEIGHT".into(), weight.to_string().into()]),
            Kind::Vector(vector) => vector.write(out),
        }
        let mut flags = self.flags();
        flags.sort_by_key(|(flag, _)| *flag as u8);
        out.extend(flags.into_iter().map(|(_, name)| Vec::from(name)));
    }

    /// Parses one option. Returns false if the next word belongs to another field, which may be named like an option.
    fn parse_option(&mut self, words: &mut Words<'_>) -> Result<bool> {
        let option = words.peek(0);
        let is_type = |ahead| TYPES.contains(&words.peek(ahead).as_str());
        if (words.peek(1) == "AS" && is_type(3))
            || (OPTIONS_WITH_VALUE.contains(&option.as_str()) && is_type(1))
        {
            return Ok(false);
        }
        if let Some(&(flag, _)) =
            FLAGS.iter().find(|(flag, name)| *name == option && self.kind.allows(*flag))
        {
            if flag == Flag::Unnormalized && !self.has(Flag::Sortable) {
                return Ok(false);
            }
            words.next();
            self.flags |= 1 << flag as u8;
            return Ok(true);
        }
        match (option.as_str(), &mut self.kind) {
            ("PHONETIC", Kind::Text { .. }) => {
                return Err(fault!("the option PHONETIC is not supported"));
            }
            ("SEPARATOR", Kind::Tag { separator }) => {
                words.next();
                match words.word("SEPARATOR")? {
                    [byte] => *separator = Some(*byte),
                    other => {
                        return Err(fault!(
                            "Tag separator must be a single character. Got `{}`",
                            shown(other)
                        ));
                    }
                }
            }
            ("WEIGHT", Kind::Text { weight }) => {
                words.next();
                *weight = words.number("WEIGHT")?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Vector {
    pub(crate) space: Space,
    pub(crate) is_hnsw: bool,
    /// The optional parameters, such as M, by their names.
    pub(crate) tuning: BTreeMap<String, f64>,
}

impl Vector {
    pub(crate) const fn algorithm(&self) -> &'static str {
        if self.is_hnsw { "HNSW" } else { "FLAT" }
    }

    fn parse(words: &mut Words<'_>) -> Result<Self> {
        let algorithm = keyword(words.word("vector similarity algorithm")?);
        let is_hnsw = algorithm == "HNSW";
        if !is_hnsw && algorithm != "FLAT" {
            return Err(fault!("Bad arguments for vector similarity algorithm")
                .unless_missing(algorithm.as_bytes()));
        }
        let mut words = Words(words.list("vector similarity number of parameters")?);
        let (mut element, mut dimensions, mut metric) = (None, None, None);
        let mut tuning = BTreeMap::new();
        while let Some(name) = words.next().map(keyword) {
            let option = format!("vector similarity {algorithm} index {name}");
            let bad = || fault!("Bad arguments for {option}");
            match (name.as_str(), is_hnsw) {
                ("TYPE", _) => {
                    let word = keyword(words.word(&option)?);
                    element = Some(
                        Element::ALL.into_iter().find(|one| one.name() == word).ok_or_else(bad)?,
                    );
                }
                ("DISTANCE_METRIC", _) => {
                    let word = keyword(words.word(&option)?);
                    metric = Some(
                        Metric::ALL.into_iter().find(|one| one.name() == word).ok_or_else(bad)?,
                    );
                }
                ("DIM", _) => match words.count(&option)? {
                    0 => return Err(bad()),
                    count => dimensions = Some(count),
                },
                ("INITIAL_CAP" | "BLOCK_SIZE", _)
                | ("M" | "EF_CONSTRUCTION" | "EF_RUNTIME", true) => {
                    tuning.insert(name, words.count(&option)? as f64);
                }
                ("EPSILON", true) => {
                    tuning.insert(name, words.number(&option)?);
                }
                _ => return Err(fault!("Bad arguments for algorithm {algorithm}: {name}")),
            }
        }
        let missing = |name: &str| {
            fault!(
                "Missing mandatory parameter: cannot create {algorithm} index without specifying {name} argument"
            )
        };
        let space = Space {
            element: element.ok_or_else(|| missing("TYPE"))?,
            dimensions: dimensions.ok_or_else(|| missing("DIM"))?,
            metric: metric.ok_or_else(|| missing("DISTANCE_METRIC"))?,
        };
        at_most(space.dimensions, DIMENSIONS_MAX, "dimensions in a vector")?;
        Ok(Self { space, is_hnsw, tuning })
    }

    fn write(&self, out: &mut Vec<Vec<u8>>) {
        let Space { element, dimensions, metric } = self.space;
        let (count, dimensions) = ((6 + 2 * self.tuning.len()).to_string(), dimensions.to_string());
        out.extend([self.algorithm(), &count, "TYPE", element.name()].map(Vec::from));
        out.extend(["DIM", &dimensions, "DISTANCE_METRIC", metric.name()].map(Vec::from));
        for (name, value) in &self.tuning {
            out.extend([name.clone(), value.to_string()].map(Vec::from));
        }
    }
}

//! Parses the operators and the text terms of a query, by recursive descent of limited depth.
//!
//! The dialects differ in what binds most tightly:
//!
//! - Dialect 1: a run of plain words, `|`, `@field:`, intersection, `-`, `~`.
//! - Later dialects: `@field:` and `-` and `~`, intersection, `|`.

use super::{
    conditions,
    scanner::{Literal, Scanner},
    tree::{Node, Options, Proximity, Query, VectorClause},
    vector,
};
use crate::{
    definition::Definition,
    error::{Result, at_most, fault, shown},
    field::Flag,
    limits::{FIELDS_MAX, NESTING_MAX, PATTERN_SIZE_MAX},
    text::{
        FUZZY_DISTANCE_MAX, Pattern, for_each_word, is_word_byte, lowercase, number_size, unescape,
    },
    value::{parse_count, parse_number},
    words::keyword,
};

/// Without DIALECT, a query is of dialect 1 unless only dialect 2 can parse it.
pub(crate) fn parse(definition: &Definition, options: &Options<'_>) -> Result<Query> {
    match parse_as(definition, options, options.dialect <= Some(1)) {
        Err(first) if options.dialect.is_none() => parse_as(definition, options, false)
            .map_err(|second| if options.parameters.is_empty() { first } else { second }),
        parsed => parsed,
    }
}

fn parse_as(definition: &Definition, options: &Options<'_>, is_dialect_1: bool) -> Result<Query> {
    let allowed = match options.in_fields {
        Some(names) if !names.is_empty() => {
            definition.text_mask(&|field| names.iter().any(|name| *name == *field.name))
        }
        _ => u128::MAX,
    };
    let scanner = Scanner::new(options, is_dialect_1)?;
    let mut parser =
        Parser { scanner, definition, options, allowed, scope: None, depth: 0, ranges: Vec::new() };
    let root = if parser.scanner.peek().is_some() { parser.expression()? } else { Node::Nothing };
    let Parser { mut scanner, ranges, .. } = parser;
    let has_knn = !scanner.is_dialect_1() && scanner.eat_both("=>", "[");
    let nearest = if has_knn { Some(vector::nearest(&mut scanner, definition)?) } else { None };
    if scanner.peek().is_some() {
        return Err(scanner.error());
    }
    let mut query = Query { root, filters: Vec::new(), ranges, nearest };
    for filter in &options.filters {
        let word = |at| filter.get(at).unwrap_or_default();
        let found = definition.field(word(0));
        query.filters.push(match filter.len() {
            3 => conditions::range(found, word(1), word(2))?,
            _ => conditions::circle(found, [1, 2, 3, 4].map(word))?,
        });
    }
    for (at, (name, _)) in query.distances().enumerate() {
        if definition.field(name).is_some() {
            return Err(fault!("Property `{}` already exists in schema", shown(name)));
        }
        if query.distances().take(at).any(|(earlier, _)| earlier == name) {
            return Err(fault!("Property `{}` specified more than once", shown(name)));
        }
    }
    Ok(query)
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    definition: &'a Definition,
    options: &'a Options<'a>,
    /// The TEXT fields that INFIELDS allows.
    allowed: u128,
    /// The TEXT fields of the innermost `@field:`.
    scope: Option<u128>,
    depth: usize,
    ranges: Vec<VectorClause>,
}

impl Parser<'_> {
    fn expression(&mut self) -> Result<Node> {
        if self.scanner.is_dialect_1() { self.intersection(b"") } else { self.union() }
    }

    fn union(&mut self) -> Result<Node> {
        let mut nodes = Vec::new();
        loop {
            nodes.push(if self.scanner.is_dialect_1() {
                self.operand()?
            } else {
                self.intersection(b"")?
            });
            if !self.scanner.eat("|") {
                return Ok(Node::join(nodes, Node::Or));
            }
        }
    }

    /// Parses operands up to the end of the group, or up to one that begins with one of `stops`.
    fn intersection(&mut self, stops: &[u8]) -> Result<Node> {
        let mut nodes = Vec::new();
        loop {
            nodes.push(if self.scanner.is_dialect_1() { self.union()? } else { self.operand()? });
            if self
                .scanner
                .peek()
                .is_none_or(|byte| b")|=".contains(&byte) || stops.contains(&byte))
            {
                return Ok(Node::join(nodes, |nodes| Node::And(nodes, self.options.proximity)));
            }
        }
    }

    fn operand(&mut self) -> Result<Node> {
        at_most(self.depth, NESTING_MAX, "levels of nesting in a query")?;
        self.depth += 1;
        let node = match self.scanner.peek() {
            Some(b'-') if number_size(self.scanner.rest) == 0 => {
                self.after("-", b"-~\"")?.wrap(Node::Not)
            }
            Some(b'~') => self.after("~", b"~")?.wrap(Node::Optional),
            Some(b'(') => {
                self.scanner.expect("(")?;
                let node = self.expression()?;
                self.scanner.expect(")")?;
                node
            }
            Some(b'@') => self.field()?,
            Some(b'%') => self.fuzzy()?,
            _ => self.leaf()?,
        };
        self.depth -= 1;
        self.with_attributes(node)
    }

    /// Parses a unary operator, and returns its operand.
    fn after(&mut self, operator: &str, stops: &[u8]) -> Result<Node> {
        self.scanner.expect(operator)?;
        if self.scanner.is_dialect_1() { self.intersection(stops) } else { self.operand() }
    }

    fn field(&mut self) -> Result<Node> {
        let mut names = vec![self.scanner.field()?];
        let found = self.definition.field(&names[0]);
        if let Some(node) = conditions::maybe_comparison(&mut self.scanner, found)? {
            return Ok(node);
        }
        while self.scanner.eat("|") {
            self.scanner.eat("@");
            names.push(unescape(self.scanner.word()?));
        }
        self.scanner.expect(":")?;
        if let [name] = &names[..] {
            if self.scanner.eat("{") {
                return conditions::tags(&mut self.scanner, found);
            }
            if self.scanner.eat_both("[", "VECTOR_RANGE") {
                self.ranges.push(vector::range(&mut self.scanner, self.definition, name)?);
                at_most(self.ranges.len(), FIELDS_MAX, "vector ranges in a query")?;
                return Ok(Node::VectorRange(self.ranges.len() - 1));
            }
            if self.scanner.eat("[") {
                return conditions::brackets(&mut self.scanner, found);
            }
        }
        let fields =
            self.definition.text_mask(&|field| names.iter().any(|name| **name == *field.name));
        let outer = self.scope.replace(fields);
        let node = if self.scanner.is_dialect_1() { self.union() } else { self.operand() };
        self.scope = outer;
        node
    }

    fn fuzzy(&mut self) -> Result<Node> {
        let mut distance = 0;
        while distance < FUZZY_DISTANCE_MAX && self.scanner.eat("%") {
            distance += 1;
        }
        let text = lowercase(unescape(self.scanner.value()?));
        at_most(text.len(), PATTERN_SIZE_MAX, "bytes in a pattern")?;
        for _ in 0..distance {
            self.scanner.expect("%")?;
        }
        Ok(self.term(Pattern::Fuzzy(distance), text))
    }

    fn leaf(&mut self) -> Result<Node> {
        let starts_literal = |byte: &u8| is_word_byte(*byte) || b"\"$'\\".contains(byte);
        if let [b'*', rest @ ..] = self.scanner.rest
            && !rest.first().is_some_and(starts_literal)
            && self.scope.is_none()
        {
            self.scanner.expect("*")?;
            return Ok(Node::All);
        }
        if self.scanner.eat_both("ismissing", "(") {
            let name = self.scanner.field()?;
            self.scanner.expect(")")?;
            return conditions::missing(self.definition.field(&name), &name);
        }
        let literal = self.scanner.literal()?;
        if literal.pattern != Pattern::Exact {
            return Ok(self.term(literal.pattern, lowercase(literal.unescaped())));
        }
        if literal.text.is_empty() {
            let with_empty = self.definition.text_mask(&|field| field.has(Flag::IndexEmpty));
            if self.fields() != 0 && self.fields() & with_empty == 0 {
                return Err(conditions::not_indexing_empty());
            }
            return Ok(self.term(Pattern::Exact, Vec::new()));
        }
        if literal.is_quoted {
            return Ok(self.phrase(literal.text));
        }
        let mut nodes = vec![self.word(literal)];
        while self.scanner.is_dialect_1()
            && let Some(next) = self.scanner.maybe_plain()
        {
            nodes.push(self.word(next));
        }
        Ok(Node::join(nodes, |nodes| Node::And(nodes, self.options.proximity)))
    }

    fn word(&self, literal: Literal<'_>) -> Node {
        let text = lowercase(literal.unescaped());
        if self.is_stop_word(&text) {
            Node::Ignored
        } else if self.options.is_verbatim {
            self.term(Pattern::Exact, text)
        } else {
            Node::Word { fields: self.fields(), text }
        }
    }

    /// A phrase is split like the text of a document, so it finds that text even if it has stop words.
    fn phrase(&self, text: &[u8]) -> Node {
        let mut nodes = Vec::new();
        for_each_word(text, &mut |word| {
            if !self.is_stop_word(word) {
                nodes.push(self.term(Pattern::Exact, word.to_vec()));
            }
        });
        if nodes.is_empty() {
            return Node::Nothing;
        }
        Node::join(nodes, |nodes| Node::And(nodes, Proximity::PHRASE))
    }

    fn with_attributes(&mut self, mut node: Node) -> Result<Node> {
        let mut weight = 1.0;
        for (name, value) in self.scanner.attributes()? {
            let invalid = || fault!("Invalid value ({}) for `{}`", shown(value), shown(name));
            let flag = || match keyword(value).as_str() {
                "TRUE" | "1" => Ok(true),
                "FALSE" | "0" => Ok(false),
                _ => Err(invalid()),
            };
            match (keyword(name).as_str(), &mut node) {
                ("WEIGHT", _) => {
                    weight = parse_number(value)
                        .filter(|weight| (0.0..f64::MAX).contains(weight))
                        .ok_or_else(invalid)?
                }
                ("INORDER", Node::And(_, proximity)) => proximity.is_ordered = flag()?,
                ("SLOP", Node::And(_, proximity)) if value == b"-1" => proximity.slop = None,
                ("SLOP", Node::And(_, proximity)) => {
                    proximity.slop = Some(parse_count(value).ok_or_else(invalid)?)
                }
                ("PHONETIC", _) if flag()? => return Err(invalid().unless_missing(name)),
                ("INORDER" | "PHONETIC" | "SLOP", _) => {}
                (_, Node::VectorRange(at)) => {
                    vector::set_attribute(&mut self.ranges[*at], name, value, false)?
                }
                _ => return Err(fault!("Invalid attribute {}", shown(name))),
            }
        }
        Ok(if weight == 1.0 { node } else { node.wrap(|node| Node::Weighted(node, weight)) })
    }

    fn term(&self, pattern: Pattern, text: Vec<u8>) -> Node {
        Node::Term { fields: self.fields(), pattern, text }
    }

    fn fields(&self) -> u128 {
        self.allowed & self.scope.unwrap_or(u128::MAX)
    }

    fn is_stop_word(&self, word: &[u8]) -> bool {
        !self.options.keeps_stop_words && self.definition.is_stop_word(word)
    }
}

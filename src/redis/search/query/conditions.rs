//! Parses the conditions on TAG, NUMERIC and GEO fields, and `ismissing`.
//!
//! The caller has read the name of the field, and the opening bracket if there is one.

use super::{
    scanner::Scanner,
    tree::{Node, Range},
};
use crate::{
    error::{Error, Result, fault, shown},
    field::{Field, Flag, Kind},
    geo::Circle,
    text::lowercase,
    value::parse_number,
};

/// A field with its position, unless the schema lacks it.
type Found<'a> = Option<(usize, &'a Field)>;

pub(super) fn tags(scanner: &mut Scanner<'_>, found: Found<'_>) -> Result<Node> {
    let mut nodes = Vec::new();
    loop {
        let literal = scanner.literal()?;
        let mut text = literal.unescaped();
        while literal.is_plain()
            && let Some(next) = scanner.maybe_plain()
        {
            text.push(b' ');
            text.extend(next.unescaped());
        }
        nodes.push(match found {
            Some((_, field)) if text.is_empty() && !field.has(Flag::IndexEmpty) => {
                return Err(not_indexing_empty());
            }
            Some((at, field)) => {
                let text = if field.has(Flag::CaseSensitive) { text } else { lowercase(text) };
                Node::Tag { field: at, pattern: literal.pattern, text }
            }
            None => Node::Nothing,
        });
        if !scanner.eat("|") {
            scanner.expect("}")?;
            return Ok(Node::join(nodes, Node::Or));
        }
    }
}

pub(super) fn not_indexing_empty() -> Error {
    fault!("Use `INDEXEMPTY` in field creation in order to index and query for empty strings")
}

/// Parses a number, a range or a circle, up to the closing bracket.
pub(super) fn brackets(scanner: &mut Scanner<'_>, found: Found<'_>) -> Result<Node> {
    let mut arguments = Vec::new();
    while !scanner.rest.trim_ascii_start().starts_with(b"]") {
        arguments.push(scanner.argument()?);
    }
    scanner.expect("]")?;
    let node = match &arguments[..] {
        [number] if !number.starts_with(b"(") => range(found, number, number),
        [min, max] => range(found, min, max),
        [longitude, latitude, radius, unit] => {
            return circle(found, [longitude, latitude, radius, unit]);
        }
        _ => return Err(scanner.error()),
    };
    node.map_err(|error| fault!("{}: {}", scanner.error().0, error.0))
}

/// Parses an operator such as `>=` and a number, if they come next.
pub(super) fn maybe_comparison(
    scanner: &mut Scanner<'_>,
    found: Found<'_>,
) -> Result<Option<Node>> {
    scanner.rest = scanner.rest.trim_ascii_start();
    let mut operators = ["==", "!=", "<=", ">=", "<", ">"].into_iter();
    let Some(operator) = operators.find(|operator| scanner.rest.starts_with(operator.as_bytes()))
    else {
        return Ok(None);
    };
    scanner.eat_adjacent(operator);
    let number = scanner.argument()?;
    let excluded = [b"(", &number[..]].concat();
    Ok(Some(match operator {
        "==" => range(found, &number, &number)?,
        "!=" => range(found, &number, &number)?.wrap(Node::Not),
        "<=" => range(found, b"-inf", &number)?,
        ">=" => range(found, &number, b"inf")?,
        "<" => range(found, b"-inf", &excluded)?,
        _ => range(found, &excluded, b"inf")?,
    }))
}

pub(super) fn range(found: Found<'_>, min: &[u8], max: &[u8]) -> Result<Node> {
    // An excluded bound is replaced by its neighbour. Beyond infinity there is none.
    let bound = |text: &[u8], side: &str, neighbour: &dyn Fn(f64) -> f64| {
        let excluded = text.strip_prefix(b"(");
        match parse_number(excluded.unwrap_or(text)) {
            Some(number) if excluded.is_some() => {
                Ok(Some(neighbour(number)).filter(|next| *next != number))
            }
            Some(number) => Ok(Some(number)),
            None => Err(fault!("Bad {side} range: {}", shown(text))),
        }
    };
    Ok(match (bound(min, "lower", &f64::next_up)?, bound(max, "upper", &f64::next_down)?) {
        (Some(min), Some(max)) => numbers(found, Range { min, max, circle: None }),
        _ => Node::Nothing,
    })
}

pub(super) fn circle(found: Found<'_>, arguments: [&[u8]; 4]) -> Result<Node> {
    let circle = Circle::parse(arguments)?;
    let (min, max) = circle.cells();
    Ok(numbers(found, Range { min, max, circle: Some(circle) }))
}

pub(super) fn missing(found: Found<'_>, name: &[u8]) -> Result<Node> {
    match found {
        Some((at, field)) if field.has(Flag::IndexMissing) => Ok(Node::Missing { field: at }),
        _ => Err(fault!(
            "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
            shown(name)
        )),
    }
}

fn numbers(found: Found<'_>, range: Range) -> Node {
    let Some((at, field)) = found else { return Node::Nothing };
    let has_type =
        matches!((&field.kind, range.circle), (Kind::Geo, Some(_)) | (Kind::Numeric, None));
    if has_type && !field.has(Flag::NoIndex) {
        Node::Numbers { field: at, range }
    } else {
        Node::Nothing
    }
}

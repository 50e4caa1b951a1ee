//! Parses the clauses KNN and VECTOR_RANGE.
//!
//! Of the attributes that trade accuracy for speed, only EF_RUNTIME has an effect. The others are only checked.

use super::{scanner::Scanner, tree::VectorClause};
use crate::{
    definition::Definition,
    distance::{Element, Origin},
    error::{Result, fault, shown},
    field::{Field, Kind},
    text::unescape,
    value::{parse_count, parse_number},
    words::keyword,
};

const BAD_QUERY: &str = "Error parsing vector similarity query";
const BAD_PARAMETER: &str = "Error parsing vector similarity parameters";

/// Parses what follows `=>[`.
pub(super) fn nearest(
    scanner: &mut Scanner<'_>,
    definition: &Definition,
) -> Result<(usize, VectorClause)> {
    scanner.expect("KNN")?;
    let count = parse_count(scanner.value()?).ok_or_else(|| scanner.error())?;
    let field = scanner.field()?;
    let mut clause = clause(scanner, definition, &field, f64::INFINITY)?;
    clause.name = Some([b"__", &field[..], b"_score"].concat().into());
    let mut attributes = Vec::new();
    while !scanner.eat("]") {
        attributes.push((scanner.word()?, scanner.value()?));
    }
    attributes.extend(scanner.attributes()?);
    for (name, value) in attributes {
        set_attribute(&mut clause, name, value, true)?;
    }
    Ok((count, clause))
}

/// Parses what follows `@field:[VECTOR_RANGE`.
pub(super) fn range(
    scanner: &mut Scanner<'_>,
    definition: &Definition,
    field: &[u8],
) -> Result<VectorClause> {
    let radius = parse_number(&scanner.argument()?).ok_or_else(|| scanner.error())?;
    if radius < 0.0 {
        return Err(fault!("{BAD_QUERY}: negative radius ({radius}) given in a range query"));
    }
    let clause = clause(scanner, definition, field, radius)?;
    scanner.expect("]")?;
    Ok(clause)
}

pub(super) fn set_attribute(
    clause: &mut VectorClause,
    name: &[u8],
    value: &[u8],
    is_knn: bool,
) -> Result<()> {
    let is_valid = match (keyword(name).as_str(), is_knn, clause.is_hnsw) {
        ("AS" | "YIELD_DISTANCE_AS", ..) => {
            clause.name = Some(unescape(value).into());
            true
        }
        ("BATCH_SIZE", true, _) => parse_count(value).is_some_and(|count| count > 0),
        ("EF_RUNTIME", true, true) => {
            clause.ef_runtime = parse_count(value).unwrap_or(0);
            clause.ef_runtime > 0
        }
        ("EPSILON", false, true) | ("SHARD_K_RATIO", true, _) => {
            parse_number(value).is_some_and(|number| number > 0.0)
        }
        ("HYBRID_POLICY", true, _) => matches!(keyword(value).as_str(), "ADHOC_BF" | "BATCHES"),
        _ => return Err(fault!("{BAD_PARAMETER}: Invalid option {}", shown(name))),
    };
    if is_valid {
        Ok(())
    } else {
        Err(fault!("{BAD_PARAMETER}: Invalid value was given for {}", shown(name)))
    }
}

fn clause(
    scanner: &mut Scanner<'_>,
    definition: &Definition,
    name: &[u8],
    radius: f64,
) -> Result<VectorClause> {
    if scanner.peek() != Some(b'$') {
        return Err(scanner.error());
    }
    let blob = scanner.value()?;
    let Some((field, Field { kind: Kind::Vector(vector), .. })) = definition.field(name) else {
        return Err(fault!("Expected a VECTOR field near {}", shown(name)));
    };
    let (size, wanted) = (blob.len(), vector.space.size());
    if size != wanted {
        return Err(fault!(
            "{BAD_QUERY}: query vector blob size ({size}) does not match index's expected size ({wanted})."
        ));
    }
    // The radius gets the precision of the distances, so that a distance from a reply can serve as a radius.
    let radius =
        if vector.space.element == Element::Float64 { radius } else { f64::from(radius as f32) };
    let (upper, lower) = vector.space.split(blob);
    let origin = Origin::new(vector.space, &upper, &lower);
    let ef_runtime = vector.tuning.get("EF_RUNTIME").map_or(0, |count| *count as usize);
    Ok(VectorClause { field, origin, radius, name: None, is_hnsw: vector.is_hnsw, ef_runtime })
}

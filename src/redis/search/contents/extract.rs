//! Takes from a document what its index needs, and checks it before anything changes.
//!
//! As in Redis, one malformed field excludes the whole document, and null in JSON is neither a value nor missing.

use json::Value as Json;

use crate::{
    definition::Definition,
    distance::Space,
    document::{Document, Source},
    field::{Field, Kind},
    geo::Point,
    text::Language,
    value::{Row, Value, parse_number},
};
use base::meter::Meter;

/// Why a document is malformed.
pub(crate) type Failure = &'static str;

#[derive(Debug)]
pub(crate) struct Extract<'a> {
    pub(crate) language: Language,
    pub(crate) score: f32,
    /// In the order of the schema.
    pub(crate) fields: Vec<Values<'a>>,
}

#[derive(Debug)]
pub(crate) enum Values<'a> {
    Missing,
    Numbers(Vec<f64>),
    Strings(Vec<&'a [u8]>),
    /// Concatenated.
    Vectors(Vec<u8>),
}

/// Returns `None` if the document does not belong in the index, because of its type or the FILTER.
pub(crate) fn extract<'a>(
    definition: &Definition,
    key: &[u8],
    document: Document<'a>,
) -> Result<Option<Extract<'a>>, Failure> {
    if matches!(document, Document::Json(_)) != definition.is_on_json()
        || !passes_filter(definition, key, document)
    {
        return Ok(None);
    }
    let read =
        |source: &Option<Source>| source.as_ref()?.first(document, &Meter::unlimited()).ok()?;
    let language =
        read(&definition.language_field).and_then(|name| Language::parse(&name.to_text()?).ok());
    let score = read(&definition.score_field).and_then(|score| score.to_number());
    Ok(Some(Extract {
        language: language.unwrap_or(definition.language),
        score: score.unwrap_or(definition.score).clamp(0.0, f32::MAX.into()) as f32,
        fields: definition
            .fields
            .iter()
            .map(|field| values(field, document))
            .collect::<Result<_, _>>()?,
    }))
}

fn passes_filter(definition: &Definition, key: &[u8], document: Document<'_>) -> bool {
    let Some((_, filter)) = &definition.filter else { return true };
    let mut row = Row::default();
    for name in &filter.properties {
        let value = match definition.field(name) {
            Some((_, field)) => field.source.first(document, &Meter::unlimited()),
            None if **name == *b"__key" => Ok(Some(Value::Text(key.to_vec()))),
            None => Source::new(name, definition.is_on_json()).first(document, &Meter::unlimited()),
        };
        if let Ok(Some(value)) = value {
            row.set(name, value);
        }
    }
    filter.evaluate(&row, &Meter::unlimited()).is_ok_and(|value| value.is_true())
}

fn values<'a>(field: &Field, document: Document<'a>) -> Result<Values<'a>, Failure> {
    let is_hash = matches!(document, Document::Hash(_));
    let selected = field
        .source
        .select(document, &Meter::unlimited())
        .map_err(|_| "The path selects too many values")?;
    if selected.is_empty() {
        return Ok(Values::Missing);
    }
    if let Kind::Vector(vector) = &field.kind {
        return vectors(vector.space, &selected, is_hash).map(Values::Vectors);
    }
    let items =
        if let [Json::Array(array)] = selected[..] { array.iter().collect() } else { selected };
    let (mut numbers, mut strings) = (Vec::new(), Vec::<&[u8]>::new());
    for item in items {
        match (&field.kind, item) {
            (_, Json::Null) => {}
            (Kind::Geo, Json::String(text)) => {
                numbers.push(Point::parse(text).ok_or("Invalid geo string")?.cell())
            }
            (Kind::Numeric, Json::Number(number)) => numbers.push(number.to_f64()),
            (Kind::Numeric, Json::String(text)) if is_hash => {
                numbers.push(parse_number(text).ok_or("Invalid numeric value")?)
            }
            (Kind::Tag { .. }, Json::Bool(is_true)) => {
                strings.push(if is_true { b"true" } else { b"false" })
            }
            (Kind::Tag { .. } | Kind::Text { .. }, Json::String(text)) => strings.push(text),
            _ => return Err("Invalid JSON type for the field"),
        }
    }
    Ok(if numbers.is_empty() { Values::Strings(strings) } else { Values::Numbers(numbers) })
}

fn vectors(space: Space, selected: &[Json<'_>], is_hash: bool) -> Result<Vec<u8>, Failure> {
    let mut blobs = Vec::with_capacity(space.size());
    for value in selected {
        let start = blobs.len();
        match value {
            Json::Null => continue,
            Json::String(blob) if is_hash => blobs.extend_from_slice(blob),
            Json::Array(array) => {
                for item in array.iter() {
                    space
                        .element
                        .append(item.as_f64().ok_or("Invalid vector element")?, &mut blobs);
                }
            }
            _ => return Err("Invalid JSON type for the field"),
        }
        if blobs.len() - start != space.size() {
            return Err("Invalid vector length");
        }
    }
    Ok(blobs)
}

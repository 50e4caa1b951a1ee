//! Takes from a document what its index needs.
//!
//! As in Redis, one malformed field excludes the whole document, and null in JSON is neither a value nor missing.

use std::{borrow::Cow, num::NonZeroU64};

use base::meter::{Exceeded, Meter};
use json::Value as Json;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    definition::Definition,
    distance::Space,
    document::{Document, Source},
    field::{Field, Kind},
    geo::Point,
    limits::FILTER_STEPS_MAX,
    text::Language,
    value::{Row, Value, parse_number},
    work::Work,
};

/// The steps of looking up a field, besides those of its path.
const FIELD_STEPS: usize = 16;
/// A document has no digest if that takes more steps, which is after about 16 MiB of text.
const DIGEST_STEPS_MAX: usize = 65_536;
const HASHED_PER_STEP: usize = 256;
const TOO_MANY: Failure = "The path selects too many values";
const TOO_COSTLY: Failure = "The FILTER takes more than 32000000 steps";
const WRONG_TYPE: Failure = "Invalid JSON type for the field";

/// Why a document is malformed.
pub(crate) type Failure = &'static str;

/// Why work on a document has stopped before its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    Malformed(Failure),
    OutOfMemory,
    Paused,
}

/// What holds for a document as a whole.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) language: Language,
    pub(crate) score: f32,
    /// A hash of all that the index takes from the document.
    pub(crate) digest: Option<NonZeroU64>,
}

/// One of the values of a field.
#[derive(Debug)]
pub(crate) enum Item<'a> {
    Null,
    Number(f64),
    String(&'a [u8]),
    Vector(Cow<'a, [u8]>),
}

/// What the path of a field has selected.
#[derive(Debug)]
pub(crate) struct Selected<'a> {
    values: Vec<Json<'a>>,
    is_of_hash: bool,
}

impl<'a> Selected<'a> {
    /// Evaluates the path, in at most `steps_max` steps.
    pub(crate) fn of(
        field: &Field,
        document: Document<'a>,
        work: &mut Work,
        steps_max: u64,
    ) -> Result<Self, Stop> {
        work.spend(FIELD_STEPS);
        let values = work.metered(steps_max, |meter| {
            let values = field.source.select(document, meter);
            check(meter, Stop::Paused)?;
            values.map_err(|_| Stop::Malformed(TOO_MANY))
        })?;
        Ok(Self { values, is_of_hash: matches!(document, Document::Hash(_)) })
    }

    pub(crate) const fn is_missing(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the items from the position `first` on. A single array stands for its elements, unless it is a vector.
    pub(crate) fn items(
        &self,
        field: &Field,
        first: usize,
    ) -> impl Iterator<Item = Result<Item<'a>, Failure>> {
        let (array, others) = match (&field.kind, &self.values[..]) {
            (Kind::Vector(_), all) => (None, all),
            (_, [Json::Array(array)]) => (Some(*array), &[][..]),
            (_, all) => (None, all),
        };
        let values = array.into_iter().flat_map(|array| array.iter()).chain(others.iter().copied());
        values.skip(first).map(|value| item(&field.kind, value, self.is_of_hash))
    }
}

impl Item<'_> {
    /// Returns about the bytes that were read to check the item.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Null | Self::Number(_) | Self::String(_) => size_of::<f64>(),
            Self::Vector(blob) => blob.len(),
        }
    }
}

/// Whether a document has the type of the index, and passes its FILTER.
fn is_wanted(
    definition: &Definition,
    key: &[u8],
    document: Document<'_>,
    work: &mut Work,
) -> Result<bool, Stop> {
    if matches!(document, Document::Json(_)) != definition.is_on_json() {
        return Ok(false);
    }
    let Some((_, filter)) = &definition.filter else { return Ok(true) };
    work.metered(FILTER_STEPS_MAX, |meter| {
        let mut row = Row::default();
        for name in &filter.properties {
            // Each property is looked up among the fields and in the row.
            let is_allowed =
                meter.spend(FIELD_STEPS + definition.fields.len() + row.properties.len());
            let value = match definition.field(name) {
                _ if is_allowed.is_err() => break,
                Some((_, field)) => field.source.first(document, meter),
                None if **name == *b"__key" => Ok(Some(Value::Text(key.to_vec()))),
                None => Source::new(name, definition.is_on_json()).first(document, meter),
            };
            if let Ok(Some(value)) = value
                && meter.allocate(value.size()).is_ok()
            {
                row.set(name, value);
            }
        }
        let passes = filter.evaluate(&row, meter).is_ok_and(|value| value.is_true());
        check(meter, Stop::Malformed(TOO_COSTLY))?;
        Ok(passes)
    })
}

/// Returns `None` if the index does not want the document. The seed is that of the digest.
pub(crate) fn header(
    definition: &Definition,
    key: &[u8],
    document: Document<'_>,
    seed: u64,
    work: &mut Work,
) -> Result<Option<Header>, Stop> {
    if !is_wanted(definition, key, document, work)? {
        return Ok(None);
    }
    let mut read = |source: &Option<Source>| {
        let Some(source) = source else { return Ok(None) };
        work.metered(u64::MAX, |meter| {
            let value = source.first(document, meter);
            check(meter, Stop::Paused).map(|()| value.ok().flatten())
        })
    };
    let language =
        read(&definition.language_field)?.and_then(|name| Language::parse(&name.to_text()?).ok());
    let score = read(&definition.score_field)?.and_then(|score| score.to_number());
    let language = language.unwrap_or(definition.language);
    let score = score.unwrap_or(definition.score).clamp(0.0, f32::MAX.into()) as f32;
    let seed = xxh3_64_with_seed(language.name.as_bytes(), seed ^ u64::from(score.to_bits()));
    Ok(Some(Header { language, score, digest: digest(definition, document, seed, work) }))
}

/// Hashes the values of all fields, unless one is malformed or they take too long.
fn digest(
    definition: &Definition,
    document: Document<'_>,
    mut hash: u64,
    work: &mut Work,
) -> Option<NonZeroU64> {
    let end = work.total() + DIGEST_STEPS_MAX;
    let mut add = |kind: u64, bytes: &[u8]| hash = xxh3_64_with_seed(bytes, hash ^ kind);
    for field in &definition.fields {
        let steps_max = end.checked_sub(work.total())? as u64;
        let selected = Selected::of(field, document, work, steps_max).ok()?;
        add(0, &[selected.is_missing().into()]);
        for item in selected.items(field, 0) {
            let item = item.ok()?;
            let (kind, bytes): (u64, &[u8]) = match &item {
                Item::Null => (1, &[]),
                Item::Number(number) => (2, &number.to_le_bytes()),
                Item::String(string) => (3, string),
                Item::Vector(blob) => (4, blob),
            };
            let steps = 1 + item.size() / 8 + bytes.len() / HASHED_PER_STEP;
            end.checked_sub(work.total() + steps)?;
            work.spend(steps);
            add(kind, bytes);
        }
    }
    NonZeroU64::new(hash)
}

/// Whether a malformed field is found before `work` is spent.
fn is_malformed(definition: &Definition, document: Document<'_>, work: &mut Work) -> bool {
    for field in &definition.fields {
        let selected = match Selected::of(field, document, work, work.left() as u64) {
            Ok(selected) => selected,
            Err(stop) => return matches!(stop, Stop::Malformed(_)),
        };
        for item in selected.items(field, 0) {
            let Ok(item) = item else { return true };
            work.spend(item.size());
            if work.is_spent() {
                return false;
            }
        }
    }
    false
}

/// Fails if a meter is exceeded. `of_steps` is the outcome if its steps are.
const fn check(meter: &Meter, of_steps: Stop) -> Result<(), Stop> {
    match meter.result() {
        Ok(()) => Ok(()),
        Err(Exceeded::Size(_)) => Err(Stop::OutOfMemory),
        Err(_) => Err(of_steps),
    }
}

fn item<'a>(kind: &Kind, value: Json<'a>, is_of_hash: bool) -> Result<Item<'a>, Failure> {
    Ok(match (kind, value) {
        (_, Json::Null) => Item::Null,
        (Kind::Geo, Json::String(text)) => {
            Item::Number(Point::parse(text).ok_or("Invalid geo string")?.cell())
        }
        (Kind::Numeric, Json::Number(number)) => Item::Number(number.to_f64()),
        (Kind::Numeric, Json::String(text)) if is_of_hash => {
            Item::Number(parse_number(text).ok_or("Invalid numeric value")?)
        }
        (Kind::Tag { .. }, Json::Bool(is_true)) => {
            Item::String(if is_true { b"true" } else { b"false" })
        }
        (Kind::Tag { .. } | Kind::Text { .. }, Json::String(text)) => Item::String(text),
        (Kind::Vector(of), _) => Item::Vector(vector(of.space, value, is_of_hash)?),
        _ => return Err(WRONG_TYPE),
    })
}

fn vector(space: Space, value: Json<'_>, is_of_hash: bool) -> Result<Cow<'_, [u8]>, Failure> {
    let blob = match value {
        Json::String(blob) if is_of_hash => Cow::Borrowed(blob),
        Json::Array(array) => {
            let mut blob = Vec::with_capacity(space.size());
            // One number too many is enough to know that the length is wrong.
            for number in array.iter().take(space.dimensions + 1) {
                space.element.append(number.as_f64().ok_or("Invalid vector element")?, &mut blob);
            }
            Cow::Owned(blob)
        }
        _ => return Err(WRONG_TYPE),
    };
    if blob.len() != space.size() {
        return Err("Invalid vector length");
    }
    Ok(blob)
}

/// Whether an index has a document of a key that it covers. The fields are checked only until `work` is spent, and the
/// others count as well-formed. Returns `None` if the FILTER runs out of memory.
pub fn is_in_index(
    definition: &Definition,
    key: &[u8],
    document: Document<'_>,
    work: &mut Work,
) -> Option<bool> {
    match is_wanted(definition, key, document, work) {
        Ok(is_wanted) => Some(is_wanted && !is_malformed(definition, document, work)),
        Err(Stop::Malformed(_) | Stop::Paused) => Some(false),
        Err(Stop::OutOfMemory) => None,
    }
}

//! What one shard contributes to a reply, and its encoding between nodes.
//!
//! A part begins with a byte for its kind. Its fields follow in the order of their declaration, and each list begins
//! with its length. Decoding trusts nothing: it allocates only for bytes that are there, and limits the nesting.

use std::collections::BTreeMap;

use base::record::fields::{Body, Fields};

use crate::{
    aggregate::{groups::Groups, reducer::State},
    definition::Definition,
    info::{Counts, Info},
    value::{Row, Value},
};

/// A property may be a list, and a reducer may put it into another one.
const LIST_DEPTH_MAX: usize = 2;

#[derive(Clone, Debug)]
pub struct Part(pub(crate) Content);

#[derive(Clone, Debug)]
pub(crate) enum Content {
    Info(Box<Info>),
    Matches(Matches),
    Tags(Vec<Value>),
}

/// FT.SEARCH fills `hits`. FT.AGGREGATE fills either `rows` or `groups`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Matches {
    pub(crate) total: u64,
    /// The count of a KNN clause, which the merge has to apply again.
    pub(crate) nearest: Option<usize>,
    /// How much of the offset of LIMIT was applied already.
    pub(crate) skipped: usize,
    pub(crate) hits: Vec<Hit>,
    pub(crate) rows: Vec<Row>,
    pub(crate) groups: Groups,
}

/// A result of FT.SEARCH.
#[derive(Clone, Debug)]
pub(crate) struct Hit {
    pub(crate) row: Row,
    pub(crate) score: f64,
    pub(crate) sort_key: Value,
    pub(crate) payload: Value,
}

impl Hit {
    pub(crate) fn size(&self) -> usize {
        self.row.size() + self.sort_key.size() + self.payload.size()
    }
}

impl Part {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let body = Body::of(&mut out);
        match &self.0 {
            Content::Info(info) => {
                let body = body.u8(0).long(&info.definition.encode()).u64(info.progress.to_bits());
                let body = info.counts.iter().fold(body, |body, count| body.u64(*count));
                write_failures(body, info)
            }
            Content::Matches(matches) => write_matches(body.u8(1), matches),
            Content::Tags(tags) => write_list(body.u8(2), tags, &write_value),
        };
        out
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let fields = &mut Fields::of(bytes);
        let content = match fields.u8()? {
            0 => {
                let (definition, progress) =
                    (Definition::decode(fields.long()?)?, read_number(fields)?);
                let mut counts = Counts::default();
                for count in &mut counts {
                    *count = fields.u64()?;
                }
                let mut info =
                    Info { definition, progress, counts, failure: None, by_field: BTreeMap::new() };
                read_failures(fields, &mut info)?;
                Content::Info(Box::new(info))
            }
            1 => Content::Matches(read_matches(fields)?),
            2 => Content::Tags(read_list(fields, &read_value)?),
            _ => return None,
        };
        fields.is_empty().then_some(Self(content))
    }
}

/// Writes a list of pairs, whose last is the failure of the index. Each of the others has a field with its count and
/// key, and then the reason.
fn write_failures<'v>(body: Body<'v>, info: &Info) -> Body<'v> {
    let mut pairs = Vec::new();
    for (field, failures) in &info.by_field {
        let (mut head, (key, reason)) = (Vec::new(), failures.first.clone().unwrap_or_default());
        Body::of(&mut head).u32(*field as u32).u64(failures.count).long(&key);
        pairs.push((head, reason));
    }
    pairs.extend(info.failure.clone());
    write_list(body, &pairs, &|body, (head, reason)| body.long(head).long(reason))
}

fn read_failures(fields: &mut Fields<'_>, info: &mut Info) -> Option<()> {
    let mut pairs =
        read_list(fields, &|fields| Some((fields.long()?.to_vec(), fields.long()?.to_vec())))?;
    info.failure = pairs.pop();
    for (head, reason) in pairs {
        let head = &mut Fields::of(&head);
        let (field, count, key) = (head.u32()?, head.u64()?, head.long()?);
        info.by_field.entry(field as usize).or_default().add(count, key, &reason);
    }
    Some(())
}

fn write_matches<'v>(body: Body<'v>, matches: &Matches) -> Body<'v> {
    let body = body.u64(matches.total).flag(matches.nearest.is_some());
    let body = body.u64(matches.nearest.unwrap_or(0) as u64).u64(matches.skipped as u64);
    let body = write_list(body, &matches.hits, &|body, hit| {
        let body = write_row(body, &hit.row).u64(hit.score.to_bits());
        write_value(write_value(body, &hit.sort_key), &hit.payload)
    });
    let mut body =
        write_list(body, &matches.rows, &write_row).u32(matches.groups.states.len() as u32);
    for (values, states) in &matches.groups.states {
        body = write_list(body, values, &write_value);
        body = write_list(body, states, &|body, state| {
            write_list(body.u64(state.count), &state.values, &write_value)
        });
    }
    body
}

fn read_matches(fields: &mut Fields<'_>) -> Option<Matches> {
    let (total, is_knn, count, skipped) =
        (fields.u64()?, fields.flag()?, fields.u64()?, fields.u64()?);
    let hits = read_list(fields, &|fields| {
        let (row, score) = (read_row(fields)?, read_number(fields)?);
        Some(Hit { row, score, sort_key: read_value(fields)?, payload: read_value(fields)? })
    })?;
    let rows = read_list(fields, &read_row)?;
    let mut groups = Groups::default();
    for _ in 0..fields.u32()? {
        let values = read_list(fields, &read_value)?;
        let states = read_list(fields, &|fields| {
            Some(State::new(fields.u64()?, read_list(fields, &read_value)?))
        })?;
        groups.states.insert(values, states);
    }
    Some(Matches {
        total,
        nearest: is_knn.then_some(count as usize),
        skipped: skipped as usize,
        hits,
        rows,
        groups,
    })
}

fn write_row<'v>(body: Body<'v>, row: &Row) -> Body<'v> {
    let body = body.long(&row.key).u64(row.distance.to_bits());
    write_list(body, &row.properties, &|body, (name, value)| write_value(body.long(name), value))
}

fn read_row(fields: &mut Fields<'_>) -> Option<Row> {
    let (key, distance) = (fields.long()?.to_vec(), read_number(fields)?);
    let properties =
        read_list(fields, &|fields| Some((fields.long()?.into(), read_value(fields)?)))?;
    Some(Row { key, distance, properties })
}

fn write_value<'v>(body: Body<'v>, value: &Value) -> Body<'v> {
    let body = body.u8(value.kind());
    match value {
        Value::List(items) => write_list(body, items, &write_value),
        Value::Null => body,
        Value::Number(number) => body.u64(number.to_bits()),
        Value::Text(text) => body.long(text),
    }
}

fn read_value(fields: &mut Fields<'_>) -> Option<Value> {
    read_nested(fields, 0)
}

fn read_nested(fields: &mut Fields<'_>, depth: usize) -> Option<Value> {
    match fields.u8()? {
        0 => Some(Value::Null),
        1 => read_number(fields).map(Value::Number),
        2 => Some(Value::Text(fields.long()?.to_vec())),
        3 if depth < LIST_DEPTH_MAX => {
            read_list(fields, &|fields| read_nested(fields, depth + 1)).map(Value::List)
        }
        _ => None,
    }
}

fn read_number(fields: &mut Fields<'_>) -> Option<f64> {
    fields.u64().map(f64::from_bits)
}

fn write_list<'v, T>(
    body: Body<'v>,
    items: &[T],
    write: &dyn Fn(Body<'v>, &T) -> Body<'v>,
) -> Body<'v> {
    items.iter().fold(body.u32(items.len() as u32), write)
}

fn read_list<T>(
    fields: &mut Fields<'_>,
    read: &dyn Fn(&mut Fields<'_>) -> Option<T>,
) -> Option<Vec<T>> {
    let mut items = Vec::new();
    for _ in 0..fields.u32()? {
        items.push(read(fields)?);
    }
    Some(items)
}

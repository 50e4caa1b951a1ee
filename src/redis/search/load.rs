//! Gives a match its properties, from the index where that has them, and otherwise from the document.
//!
//! From dialect 3 on, a returned property of a JSON document is the JSON array of all that its path selects.

use std::borrow::Cow;

use crate::{
    contents::{Structure, numbers::Numbers, vectors::Vectors},
    document::{Document, Paths, Source, to_text, to_value},
    error::{Result, fault, shown},
    field::{Flag, Kind},
    matching::Context,
    query::tree::VectorClause,
    rank::SortKey,
    tables::{dictionary::Bytes, paged::Paged},
    value::{Name, Row, Value, keeps_its_digits},
};
use base::meter::Meter;

/// Reading a document counts as this much work.
const READ_WORK: usize = 64;
/// Allocating a row counts as this much.
const ROW_WORK: usize = 4;

/// Where the value of a property comes from.
#[derive(Debug)]
pub(crate) enum Property<'a> {
    Distance(&'a Vectors, &'a VectorClause),
    /// The first value of a field in the document. It is the same in all dialects.
    First(Cow<'a, Source>),
    Key,
    Number(&'a Numbers),
    /// What RETURN and LOAD give.
    Returned(Cow<'a, Source>),
    Sortable(&'a Paged<Option<Bytes>>),
}

impl<'a> Property<'a> {
    /// Finds a property for RETURN or LOAD, which need not be in the schema.
    pub(crate) fn returned(context: &'a Context<'a>, identifier: &[u8]) -> Result<Self> {
        let is_on_json = context.definition.is_on_json();
        Ok(match (Self::implicit(context, identifier), context.definition.field(identifier)) {
            (_, Some((_, field))) => Self::Returned(Cow::Borrowed(&field.source)),
            (Some(property), None) => property,
            (None, None) => {
                let is_path = is_on_json && identifier.starts_with(b"$");
                let memory =
                    identifier.len() + if is_path { json::Path::memory_for(identifier) } else { 0 };
                context.meter.allocate(memory)?;
                context.meter.spend_on_bytes(memory)?;
                Self::Returned(Cow::Owned(Source::new(identifier, is_path)))
            }
        })
    }

    /// Finds a property that a request uses without loading it.
    pub(crate) fn required(context: &'a Context<'a>, name: &[u8]) -> Result<Self> {
        Self::implicit(context, name)
            .ok_or_else(|| fault!("Property `{}` not loaded nor in schema", shown(name)))
    }

    pub(crate) const fn first(source: &'a Source) -> Self {
        Self::First(Cow::Borrowed(source))
    }

    fn implicit(context: &'a Context<'a>, name: &[u8]) -> Option<Self> {
        let fields = &context.contents.fields;
        if let Some((_, clause)) = context.query.distances().find(|(own, _)| ***own == *name)
            && let Structure::Vectors(vectors) = &fields[clause.field].structure
        {
            return Some(Self::Distance(vectors, clause));
        }
        let Some((at, field)) = context.definition.field(name) else {
            return (name == b"__key").then_some(Self::Key);
        };
        Some(match (&field.kind, &fields[at].structure) {
            (Kind::Numeric, Structure::Numbers(numbers)) => Self::Number(numbers),
            (Kind::Tag { .. } | Kind::Text { .. }, _) if field.has(Flag::Sortable) => {
                Self::Sortable(&fields[at].sortable)
            }
            _ => Self::first(&field.source),
        })
    }

    #[inline]
    pub(crate) fn sort_key(&self, context: &'a Context<'a>, doc: u32) -> Result<SortKey<'a>> {
        if !self.needs_document() {
            return Ok(self.in_index(context, doc).unwrap_or(SortKey::Missing));
        }
        let mut value = None;
        read(context, doc, &|| Vec::from_iter(self.path()), &mut |document| {
            value = self.in_document(context, document)?;
            Ok(())
        })?;
        Ok(value.map_or(SortKey::Missing, SortKey::of))
    }

    fn path(&self) -> Option<&json::Path> {
        if let Self::First(source) | Self::Returned(source) = self {
            source.path.as_ref()
        } else {
            None
        }
    }

    const fn needs_document(&self) -> bool {
        matches!(self, Self::First(_) | Self::Returned(_))
    }

    #[inline]
    fn in_index(&self, context: &'a Context<'a>, doc: u32) -> Option<SortKey<'a>> {
        match self {
            Self::Distance(vectors, clause) => vectors
                .distance(doc, doc, &clause.origin, clause.radius, &mut Vec::new())
                .map(SortKey::Number),
            Self::First(_) | Self::Returned(_) => None,
            Self::Key => Some(SortKey::Text(context.contents.docs.name(doc).into())),
            Self::Number(numbers) => numbers.of(doc).next().map(SortKey::Number),
            Self::Sortable(strings) => {
                Some(SortKey::Text(strings.get(doc)?.as_ref()?.get().into()))
            }
        }
    }

    fn in_document(&self, context: &Context<'_>, document: Document<'_>) -> Result<Option<Value>> {
        match self {
            Self::First(source) => source.first(document, context.meter),
            Self::Returned(source) => {
                let size = context.meter.size();
                let value = returned(context, &source.select(document, context.meter)?);
                context.meter.release_to(size);
                value
            }
            Self::Distance(..) | Self::Key | Self::Number(_) | Self::Sortable(_) => Ok(None),
        }
    }
}

/// The properties that each row of a result gets.
#[derive(Debug, Default)]
pub(crate) struct Loader<'a> {
    properties: Vec<(Name, Property<'a>)>,
    /// Whether all fields of a hash follow them, or the text of a JSON document as `$`.
    pub(crate) loads_all: bool,
}

impl<'a> Loader<'a> {
    pub(crate) const fn len(&self) -> usize {
        self.properties.len()
    }

    pub(crate) fn has(&self, name: &Name) -> bool {
        self.properties.iter().any(|(own, _)| own == name)
    }

    /// Adds a property, unless there is one of that name.
    pub(crate) fn add(&mut self, name: &Name, property: Property<'a>, meter: &Meter) -> Result<()> {
        meter.spend(self.properties.len() * (1 + name.len() / 32))?;
        if !self.has(name) {
            self.properties.push((name.clone(), property));
        }
        Ok(())
    }

    /// Adds a loaded property that steps compute with. They need a number, or one value of a JSON document. So the
    /// stored value follows it, as [`Row::properties`] says.
    pub(crate) fn add_input(
        &mut self,
        context: &'a Context<'a>,
        name: &Name,
        identifier: &[u8],
    ) -> Result<()> {
        let stored = Property::returned(context, identifier)?;
        let input = match (&stored, Property::implicit(context, identifier)) {
            _ if self.has(name) => return Ok(()),
            (Property::Returned(source), _) if context.definition.is_on_json() => {
                Property::First(source.clone())
            }
            (_, Some(number @ Property::Number(_))) => number,
            _ => return self.add(name, stored, context.meter),
        };
        self.add(name, input, context.meter)?;
        self.properties.push((name.clone(), stored));
        Ok(())
    }

    pub(crate) fn load(&self, context: &'a Context<'a>, doc: u32, distance: f64) -> Result<Row> {
        let mut row = Row {
            key: context.contents.docs.name(doc).to_vec(),
            distance,
            properties: Vec::with_capacity(self.properties.len()),
        };
        if self.loads_all || self.properties.iter().any(|(_, property)| property.needs_document()) {
            let needed = if self.loads_all { &[] } else { &self.properties[..] };
            let paths = &|| needed.iter().filter_map(|(_, property)| property.path()).collect();
            read(context, doc, paths, &mut |document| {
                self.fill(context, doc, Some(document), &mut row)
            })?;
        } else {
            self.fill(context, doc, None, &mut row)?;
        }
        context.meter.spend(ROW_WORK + self.properties.len() + row.size() / 16)?;
        Ok(row)
    }

    fn fill(
        &self,
        context: &'a Context<'a>,
        doc: u32,
        document: Option<Document<'_>>,
        row: &mut Row,
    ) -> Result<()> {
        let mut size = 0;
        for (name, property) in &self.properties {
            let value = match document {
                Some(document) if property.needs_document() => {
                    property.in_document(context, document)?
                }
                _ => property.in_index(context, doc).map(SortKey::into_value),
            };
            let input = row.properties.last().filter(|(own, _)| own == name);
            if let Some(value) = value
                && input.is_none_or(|(_, input)| !input.is_whole(&value))
            {
                size += value.size();
                context.limit().check(size)?;
                row.properties.push((name.clone(), value));
            }
        }
        match document.filter(|_| self.loads_all) {
            Some(Document::Hash(hash)) => {
                let payload =
                    context.definition.payload_field.as_ref().map(|source| &source.identifier[..]);
                let (named, mut outcome) = (row.properties.len(), Ok(()));
                hash.for_each(&mut |name, value| {
                    if outcome.is_err() || Some(name) == payload {
                        return;
                    }
                    size += size_of::<(Name, Value)>() + name.len() + value.len();
                    outcome = context
                        .limit()
                        .check(size)
                        .and_then(|()| Ok(context.meter.spend(1 + named)?));
                    if outcome.is_ok()
                        && row.properties[..named].iter().all(|(own, _)| **own != *name)
                    {
                        row.properties.push((name.into(), Value::Text(value.to_vec())));
                    }
                });
                outcome?;
            }
            Some(Document::Json(root)) => {
                let text = if context.options.returns_arrays() {
                    returned(context, &[root])?
                } else {
                    Some(to_text(context.meter, |writer| writer.value(root))?)
                };
                row.set(&Name::from(*b"$"), text.unwrap_or(Value::Null));
            }
            None => {}
        }
        Ok(())
    }
}

fn read(
    context: &Context<'_>,
    doc: u32,
    paths: Paths<'_>,
    visit: &mut dyn FnMut(Document<'_>) -> Result<()>,
) -> Result<()> {
    context.meter.spend(READ_WORK)?;
    let mut result = Ok(());
    context
        .keyspace
        .read(context.contents.docs.name(doc), paths, &mut |document| result = visit(document));
    context.meter.result()?;
    result
}

fn returned(context: &Context<'_>, selected: &[json::Value<'_>]) -> Result<Option<Value>> {
    let Some(&first) = selected.first() else { return Ok(None) };
    if !context.options.returns_arrays() || !context.definition.is_on_json() {
        return match to_value(first, context.meter)? {
            Value::Number(number) if !keeps_its_digits(number) => {
                to_text(context.meter, |writer| writer.value(first)).map(Some)
            }
            value => Ok(Some(value)),
        };
    }
    let mut text = Vec::new();
    let size_max = context.keyspace.size_max().min(context.meter.size_left() / 2);
    let writer = &mut json::Writer::new(&mut text, json::Format::default(), size_max);
    writer.array(selected.iter().copied());
    // If the text was cut short, its size exceeds one of the two limits.
    context.limit().check(writer.size())?;
    context.meter.spend(text.len() / 8)?;
    Ok(Some(Value::Text(text)))
}

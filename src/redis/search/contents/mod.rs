//! The contents of an index: its documents, and a structure for each field.
//!
//! Each document has a small number, called `doc`. The numbers depend on the history, so no result may depend on them.
//! A removal leaves nothing behind but free slots, which later documents use. They do not count as memory.

pub(crate) mod extract;
pub(crate) mod forward;
pub(crate) mod full_text;
pub(crate) mod numbers;
pub(crate) mod terms;
pub(crate) mod vectors;

use self::{
    extract::{Extract, Values},
    forward::{Item, Writer},
    full_text::{Draft, FullText},
    numbers::Numbers,
    terms::Terms,
    vectors::Vectors,
};
use crate::{
    definition::Definition,
    field::{Field, Flag, Kind},
    tables::{
        dictionary::{Bytes, Dictionary},
        paged::Paged,
        postings::Postings,
    },
    text::lowercase,
};

#[derive(Clone, Debug)]
pub(crate) struct Contents {
    pub(crate) docs: Dictionary<Doc>,
    pub(crate) text: FullText,
    /// In the order of the schema.
    pub(crate) fields: Vec<FieldContents>,
    /// The sum of the lengths of all documents.
    pub(crate) length: u64,
    pub(crate) forward_size: usize,
    pub(crate) sortable_size: usize,
    missing_size: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Doc {
    pub(crate) forward: Box<[u8]>,
    pub(crate) score: f32,
    /// The weighted number of words.
    pub(crate) length: u32,
    /// The weighted count of its most frequent term.
    pub(crate) frequency_max: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct FieldContents {
    pub(crate) structure: Structure,
    /// With INDEXMISSING: the documents without the field.
    pub(crate) missing: Postings,
    /// For a SORTABLE field of type TAG or TEXT: the first string of each document.
    pub(crate) sortable: Paged<Option<Bytes>>,
}

#[derive(Clone, Debug)]
pub(crate) enum Structure {
    Numbers(Numbers),
    Tags(Terms),
    /// The words are in [`Contents::text`].
    Text,
    Vectors(Vectors),
}

impl Structure {
    pub(crate) fn memory(&self) -> usize {
        match self {
            Self::Numbers(numbers) => numbers.memory(),
            Self::Tags(tags) => tags.memory(),
            Self::Text => 0,
            Self::Vectors(vectors) => vectors.memory(),
        }
    }
}

impl Contents {
    pub(crate) fn new(definition: &Definition, seed: u64) -> Self {
        let empty = |field: &Field| {
            let structure = match &field.kind {
                Kind::Geo | Kind::Numeric => Structure::Numbers(Numbers::default()),
                Kind::Tag { .. } => Structure::Tags(Terms::new(seed)),
                Kind::Text { .. } => Structure::Text,
                Kind::Vector(vector) => Structure::Vectors(Vectors::new(vector.space)),
            };
            FieldContents { structure, missing: Postings::default(), sortable: Paged::default() }
        };
        Self {
            docs: Dictionary::new(seed),
            text: FullText::new(definition, seed),
            fields: definition.fields.iter().map(empty).collect(),
            length: 0,
            forward_size: 0,
            sortable_size: 0,
            missing_size: 0,
        }
    }

    pub(crate) fn memory(&self) -> usize {
        let fields: usize = self.fields.iter().map(|field| field.structure.memory()).sum();
        self.docs.memory()
            + self.text.terms.memory()
            + fields
            + self.forward_size
            + self.sortable_size
            + self.missing_size
    }

    /// Adds a document whose key is not in the index.
    pub(crate) fn insert(&mut self, definition: &Definition, key: &[u8], extract: &Extract<'_>) {
        let doc = self.docs.insert(key);
        let mut draft = Draft {
            definition,
            language: extract.language,
            forward: Writer::default(),
            length: 0,
            text_field: 0,
        };
        let mut vector_fields = 0;
        for (at, (field, values)) in definition.fields.iter().zip(&extract.fields).enumerate() {
            let contents = &mut self.fields[at];
            if let Values::Strings(strings) = values
                && let Some(first) = strings.first()
                && field.has(Flag::Sortable)
            {
                let is_kept = field.has(Flag::Unnormalized);
                let string = if is_kept {
                    Bytes::new(first)
                } else {
                    Bytes::new(&lowercase(first.to_vec()))
                };
                self.sortable_size += size_of::<Bytes>() + string.heap_size();
                *contents.sortable.at_mut(doc) = Some(string);
            }
            match (values, &mut contents.structure) {
                (Values::Missing, _) if field.has(Flag::IndexMissing) => {
                    contents.missing.set(doc, Some(&[]), &mut self.missing_size)
                }
                (Values::Numbers(values), Structure::Numbers(numbers)) => {
                    numbers.insert(doc, values)
                }
                (Values::Strings(_), _) if field.has(Flag::NoIndex) => {}
                (Values::Strings(strings), Structure::Tags(tags)) => {
                    for tag in intern_tags(field, strings, tags) {
                        tags.add(tag, doc, &[]);
                        draft.forward.tag(at, tag);
                    }
                }
                (Values::Strings(strings), Structure::Text) => {
                    self.text.collect(field, strings, &mut draft)
                }
                (Values::Vectors(blobs), Structure::Vectors(vectors)) => {
                    vectors.insert(doc, blobs);
                    vector_fields += u32::from(!blobs.is_empty());
                }
                _ => {}
            }
            draft.text_field += u8::from(field.is_text());
        }
        let forward: Box<[u8]> = draft.forward.0[..].into();
        // The scores of Redis count each vector field toward the highest frequency.
        let frequency_max = self.text.insert(doc, &forward).saturating_add(vector_fields);
        self.length += u64::from(draft.length);
        self.forward_size += forward.len().next_multiple_of(16);
        *self.docs.value_mut(doc) =
            Doc { forward, score: extract.score, length: draft.length, frequency_max };
    }

    /// Frees a page of each container that has many allocations, and returns whether any page is left.
    pub(crate) fn free_some(&mut self) -> bool {
        let mut has_more = self.docs.free_some();
        has_more |= self.text.terms.dictionary.free_some();
        for field in &mut self.fields {
            has_more |= field.sortable.free_some();
            has_more |= match &mut field.structure {
                Structure::Numbers(_) | Structure::Text => false,
                Structure::Tags(tags) => tags.dictionary.free_some(),
                Structure::Vectors(vectors) => vectors.free_some(),
            };
        }
        has_more
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        let Some(doc) = self.docs.find(key) else { return };
        let Doc { forward, length, .. } = self.docs.remove(doc);
        self.length -= u64::from(length);
        self.forward_size -= forward.len().next_multiple_of(16);
        self.text.remove(doc, &forward);
        for item in forward::items(&forward) {
            if let Item::Tag { field, tag } = item
                && let Structure::Tags(tags) = &mut self.fields[field].structure
            {
                tags.remove(tag, doc);
            }
        }
        for field in &mut self.fields {
            if field.missing.len() > 0 {
                field.missing.set(doc, None, &mut self.missing_size);
            }
            if let Some(string) = field.sortable.take(doc) {
                self.sortable_size -= size_of::<Bytes>() + string.heap_size();
            }
            match &mut field.structure {
                Structure::Numbers(numbers) => numbers.remove(doc),
                Structure::Tags(_) | Structure::Text => {}
                Structure::Vectors(vectors) => vectors.remove(doc),
            }
        }
    }
}

/// Splits strings into tags, and returns their distinct ids.
fn intern_tags(field: &Field, strings: &[&[u8]], tags: &mut Terms) -> Vec<u32> {
    let separator = if let Kind::Tag { separator } = field.kind { separator } else { None };
    let mut ids = Vec::new();
    for tag in strings.iter().flat_map(|string| string.split(|byte| Some(*byte) == separator)) {
        let tag = if separator.is_some() { tag.trim_ascii() } else { tag };
        if tag.is_empty() && !field.has(Flag::IndexEmpty) {
            continue;
        }
        ids.push(if field.has(Flag::CaseSensitive) {
            tags.intern(tag)
        } else {
            tags.intern(&lowercase(tag.to_vec()))
        });
    }
    ids.sort_unstable();
    ids.dedup();
    ids
}

//! The contents of an index: its documents, and a structure for each field.
//!
//! Each document has a small number, called `doc`. The numbers depend on the history, so no result may depend on them.
//! A removal leaves nothing behind but free slots, which later documents use. They count as
//! [spare](Contents::spare), and not as memory.

pub(crate) mod bounds;
pub(crate) mod codes;
pub(crate) mod extract;
mod fine_codes;
pub(crate) mod forward;
pub(crate) mod full_text;
pub(crate) mod insertion;
pub(crate) mod numbers;
pub(crate) mod removal;
pub(crate) mod terms;
pub(crate) mod vectors;

use std::num::NonZeroU64;

use self::{full_text::FullText, numbers::Numbers, terms::Terms, vectors::Vectors};
use crate::{
    definition::Definition,
    field::{Field, Kind},
    tables::{
        dictionary::{Bytes, Dictionary},
        paged::Paged,
        postings::Postings,
    },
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
    /// The bytes of the sortable strings that are not inline.
    sortable_size: usize,
    missing_size: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Doc {
    pub(crate) forward: Box<[u8]>,
    pub(crate) score: f32,
    /// See [`extract::Header::digest`].
    pub(crate) digest: Option<NonZeroU64>,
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

    /// Returns the bytes of the array that has a place for each document.
    const fn array_size(&self) -> usize {
        match self {
            Self::Numbers(numbers) => numbers.column.array_size(),
            Self::Tags(_) | Self::Text => 0,
            Self::Vectors(vectors) => vectors.positions.array_size(),
        }
    }

    /// Removes the last number or vector of a document. Returns false if it has none.
    fn pop(&mut self, doc: u32) -> bool {
        match self {
            Self::Numbers(numbers) => numbers.pop(doc),
            Self::Tags(_) | Self::Text => false,
            Self::Vectors(vectors) => vectors.pop(doc),
        }
    }

    /// Returns the bytes of such a number or vector.
    fn item_size(&self) -> usize {
        if let Self::Vectors(vectors) = self { vectors.space.size() } else { size_of::<f64>() }
    }
}

impl Contents {
    pub(crate) fn new(definition: &Definition, seed: u64) -> Self {
        let empty = |field: &Field| {
            let structure = match &field.kind {
                Kind::Geo | Kind::Numeric => Structure::Numbers(Numbers::default()),
                Kind::Tag { .. } => Structure::Tags(Terms::new(seed)),
                Kind::Text { .. } => Structure::Text,
                Kind::Vector(vector) => {
                    Structure::Vectors(Vectors::new(vector.space, vector.is_hnsw))
                }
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

    /// Returns the number of postings in the lists of all terms and tags.
    pub(crate) fn postings(&self) -> usize {
        let of = |structure: &Structure| {
            if let Structure::Tags(tags) = structure { tags.postings } else { 0 }
        };
        self.text.terms.postings
            + self.fields.iter().map(|field| of(&field.structure)).sum::<usize>()
    }

    pub(crate) fn memory(&self) -> usize {
        let (mut structures, mut arrays) = (0, 0);
        for field in &self.fields {
            structures += field.structure.memory();
            arrays += field.array_size();
        }
        self.docs.memory()
            + self.text.terms.memory()
            + structures
            + self.docs.used_part_of(arrays)
            + self.forward_size
            + self.sortable_size
            + self.missing_size
    }

    /// Returns the bytes that removed documents have left free, and that only this index can use again.
    pub(crate) fn spare(&self) -> usize {
        let (mut entries, mut arrays) = (self.docs.spare() + self.text.terms.dictionary.spare(), 0);
        for field in &self.fields {
            if let Structure::Tags(tags) = &field.structure {
                entries += tags.dictionary.spare();
            }
            arrays += field.array_size();
        }
        entries + arrays - self.docs.used_part_of(arrays)
    }

    /// Returns the bytes of the table of documents, with their numbers and the positions of their vectors.
    pub(crate) fn table_size(&self) -> usize {
        let arrays = self.fields.iter().map(|field| field.structure.array_size());
        self.docs.memory() + self.docs.used_part_of(arrays.sum())
    }

    /// Returns the bytes of the strings that documents are sorted by.
    pub(crate) fn sortable_size(&self) -> usize {
        let arrays = self.fields.iter().map(|field| field.sortable.allocated());
        self.sortable_size + self.docs.used_part_of(arrays.sum())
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
}

impl FieldContents {
    /// Returns the bytes of the arrays that have a place for each document, even if few documents have the field.
    const fn array_size(&self) -> usize {
        self.structure.array_size() + self.sortable.allocated()
    }
}

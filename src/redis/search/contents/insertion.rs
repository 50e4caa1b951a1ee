//! Adds a document to the contents of an index, in as many slices as it takes.
//!
//! An insertion keeps only its position, so each slice must get the same document. Between two slices the contents have
//! a part of it, and no other document may be added. The memory is checked while it grows, so one document overshoots
//! the limit by little.

use super::{
    Contents, Doc, Structure,
    extract::{Header, Item, Selected, Stop},
    full_text::Draft,
};
use crate::{
    definition::Definition,
    document::Document,
    field::{Field, Flag, Kind},
    tables::dictionary::Bytes,
    text::{lowercase, words_size},
    work::Work,
};

/// A string is cut into pieces at the first end of a word or tag after this many bytes.
const PIECE_SIZE: usize = 4096;
/// The steps of adding a word, a tag, a number or a vector, besides those for its bytes.
pub(super) const ENTRY_STEPS: usize = 64;
/// The memory is checked after this many steps. A step allocates a few bytes, but a field can begin a page.
const STEPS_PER_CHECK: usize = 8192;

#[derive(Clone, Debug)]
pub(crate) struct Insertion {
    doc: u32,
    header: Header,
    draft: Draft,
    /// The position of the current field in the schema.
    field: usize,
    cursor: Cursor,
    /// The number of fields with a vector.
    vector_fields: u32,
}

/// A position within a field.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    item: usize,
    /// The bytes of that item that are done.
    offset: usize,
    /// Whether an earlier item was not null.
    has_values: bool,
}

/// What one slice of an insertion works with.
pub(crate) struct Slice<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) contents: &'a mut Contents,
    pub(crate) work: &'a mut Work,
    /// The limit for [`Contents::memory`].
    pub(crate) memory_max: usize,
    /// The steps since the memory was checked.
    pub(crate) unchecked: usize,
}

impl Insertion {
    /// Begins to add a document whose key is not in the index.
    pub(crate) fn begin(contents: &mut Contents, key: &[u8], header: Header) -> Self {
        Self {
            doc: contents.docs.insert(key),
            header,
            draft: Draft::new(header.language),
            field: 0,
            cursor: Cursor::default(),
            vector_fields: 0,
        }
    }

    /// Adds more of the document. Unless the memory is exhausted, each call makes progress.
    pub(crate) fn run(
        &mut self,
        document: Document<'_>,
        slice: &mut Slice<'_>,
    ) -> Result<(), Stop> {
        let outcome = self.add_fields(document, slice);
        slice.contents.text.flush(self.doc, &mut self.draft);
        outcome
    }

    /// Stores the document as far as it was added, and returns its number. It can then be removed like any other.
    pub(crate) fn end(self, contents: &mut Contents) -> u32 {
        let Draft { forward, length, frequency_max, .. } = self.draft;
        let forward: Box<[u8]> = forward.0[..].into();
        // The scores of Redis count each vector field toward the highest frequency.
        let frequency_max = frequency_max.saturating_add(self.vector_fields);
        contents.length += u64::from(length);
        contents.forward_size += forward.len().next_multiple_of(16);
        let Header { score, digest, .. } = self.header;
        *contents.docs.value_mut(self.doc) = Doc { forward, score, digest, length, frequency_max };
        self.doc
    }

    /// Returns the position of the current field in the schema.
    pub(crate) const fn field(&self) -> usize {
        self.field
    }

    /// Returns the bytes that are not in [`Contents::memory`] yet.
    pub(crate) const fn memory(&self) -> usize {
        self.draft.forward.0.capacity()
    }

    fn add_fields(&mut self, document: Document<'_>, slice: &mut Slice<'_>) -> Result<(), Stop> {
        let (fields, first) = (&slice.definition.fields, self.field);
        while let Some(field) = fields.get(self.field) {
            if self.field > first && slice.work.is_spent() {
                return Err(Stop::Paused);
            }
            self.add_field(field, document, slice)?;
            self.draft.text_field += u8::from(field.is_text());
            self.field += 1;
            self.cursor = Cursor::default();
        }
        Ok(())
    }

    fn add_field(
        &mut self,
        field: &Field,
        document: Document<'_>,
        slice: &mut Slice<'_>,
    ) -> Result<(), Stop> {
        let before = slice.work.total();
        let selected = Selected::of(field, document, slice.work, u64::MAX)?;
        if selected.is_missing() && field.has(Flag::IndexMissing) {
            self.check_memory(0, slice)?;
            let Contents { fields, missing_size, .. } = slice.contents;
            fields[self.field].missing.set(self.doc, Some(&[]), missing_size);
        }
        slice.work.spend(self.cursor.item);
        // The next slice would have to find this position again, so this one goes on for at least as long.
        let pauses_from = slice.work.total() + (slice.work.total() - before);
        for item in selected.items(field, self.cursor.item) {
            let item = item.map_err(Stop::Malformed)?;
            loop {
                if slice.work.total() > pauses_from && slice.work.is_spent() {
                    return Err(Stop::Paused);
                }
                if self.add_piece(field, &item, slice)? {
                    break;
                }
            }
            let has_values = self.cursor.has_values || !matches!(item, Item::Null);
            self.cursor = Cursor { item: self.cursor.item + 1, offset: 0, has_values };
        }
        Ok(())
    }

    /// Adds an item, or the next piece of a string. Returns whether the item is done.
    fn add_piece(
        &mut self,
        field: &Field,
        item: &Item<'_>,
        slice: &mut Slice<'_>,
    ) -> Result<bool, Stop> {
        if let Item::String(string) = item {
            return self.add_string(field, string, slice);
        }
        self.check_memory(item.size(), slice)?;
        match (item, &mut slice.contents.fields[self.field].structure) {
            (Item::Number(number), Structure::Numbers(numbers)) => numbers.push(self.doc, *number),
            (Item::Vector(blob), Structure::Vectors(vectors)) => {
                vectors.push(self.doc, blob);
                self.vector_fields += u32::from(!self.cursor.has_values);
            }
            _ => {}
        }
        slice.work.spend(ENTRY_STEPS + item.size() / 2);
        Ok(true)
    }

    fn add_string(
        &mut self,
        field: &Field,
        string: &[u8],
        slice: &mut Slice<'_>,
    ) -> Result<bool, Stop> {
        let Cursor { offset, has_values, .. } = self.cursor;
        let is_sorted_by = offset == 0 && !has_values && field.has(Flag::Sortable);
        let separator = if let Kind::Tag { separator } = field.kind { separator } else { None };
        let rest = &string[offset..];
        let piece = match field.kind {
            _ if field.has(Flag::NoIndex) => &[],
            Kind::Text { .. } => &rest[..words_size(rest, PIECE_SIZE)],
            _ => &rest[..tags_size(rest, separator)],
        };
        // A word or a tag can be as long as its string, and is copied to change its case.
        let size = piece.len() + if is_sorted_by { string.len() } else { 0 };
        self.check_memory(2 * size, slice)?;
        slice.work.spend(1 + size);
        if is_sorted_by {
            self.set_sortable(field, string, slice.contents);
        }
        if field.has(Flag::NoIndex) {
            return Ok(true);
        }
        let entries = if field.is_text() {
            let (text, draft) = (&mut slice.contents.text, &mut self.draft);
            if offset == 0 {
                draft.begin_string(has_values);
            }
            if string.is_empty() && field.has(Flag::IndexEmpty) {
                text.add_word(slice.definition, field, b"", draft);
            }
            text.add_words(self.doc, slice.definition, field, piece, draft)
        } else {
            self.add_tags(field, piece.split(|byte| Some(*byte) == separator), slice.contents)
        };
        slice.work.spend(entries * ENTRY_STEPS);
        slice.unchecked += entries * ENTRY_STEPS;
        // A piece ends before a separator, which is skipped.
        self.cursor.offset += piece.len() + 1;
        Ok(piece.len() == rest.len())
    }

    fn set_sortable(&self, field: &Field, string: &[u8], contents: &mut Contents) {
        let string = if field.has(Flag::Unnormalized) {
            Bytes::new(string)
        } else {
            Bytes::new(&lowercase(string.to_vec()))
        };
        contents.sortable_size += string.heap_size();
        *contents.fields[self.field].sortable.at_mut(self.doc) = Some(string);
    }

    /// Returns the number of tags.
    fn add_tags<'t>(
        &mut self,
        field: &Field,
        all: impl Iterator<Item = &'t [u8]>,
        contents: &mut Contents,
    ) -> usize {
        let Structure::Tags(tags) = &mut contents.fields[self.field].structure else { return 0 };
        let (is_trimmed, mut count) = (matches!(field.kind, Kind::Tag { separator: Some(_) }), 0);
        for tag in all {
            let tag = if is_trimmed { tag.trim_ascii() } else { tag };
            if tag.is_empty() && !field.has(Flag::IndexEmpty) {
                continue;
            }
            let id = if field.has(Flag::CaseSensitive) {
                tags.intern(tag)
            } else {
                tags.intern(&lowercase(tag.to_vec()))
            };
            if tags.add(id, self.doc, &[]) {
                self.draft.forward.tag(self.field, id);
            }
            count += 1;
        }
        count
    }

    /// Fails if there is no room for `size` more bytes. Counting the memory takes a step for each field, so it is
    /// skipped until enough may have been added.
    fn check_memory(&self, size: usize, slice: &mut Slice<'_>) -> Result<(), Stop> {
        slice.unchecked += ENTRY_STEPS + size;
        if slice.unchecked < STEPS_PER_CHECK {
            return Ok(());
        }
        slice.unchecked = 0;
        slice.work.spend(slice.contents.fields.len());
        if slice.contents.memory() + self.memory() + size > slice.memory_max {
            return Err(Stop::OutOfMemory);
        }
        Ok(())
    }
}

/// Returns the size of the first piece of a list of tags.
fn tags_size(tags: &[u8], separator: Option<u8>) -> usize {
    let rest = tags.get(PIECE_SIZE..).zip(separator);
    let end = rest.and_then(|(rest, separator)| memchr::memchr(separator, rest));
    end.map_or(tags.len(), |end| PIECE_SIZE + end)
}

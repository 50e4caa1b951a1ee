//! Removes a document from the contents of an index, in as many slices as it takes.
//!
//! The ids of its terms are free from the first slice on, so no document may be added before the last one.

use super::{
    Contents, Doc, Structure,
    forward::{self, Item},
    insertion::ENTRY_STEPS,
};
use crate::work::Work;

/// The number of words that are sorted at a time, so that a repeated one is removed only once.
const WORDS_AT_ONCE: usize = 512;

#[derive(Clone, Debug)]
pub(crate) struct Removal {
    doc: u32,
    forward: Box<[u8]>,
    /// The bytes of `forward` that are done.
    offset: usize,
    /// The number of fields that are done.
    field: usize,
}

impl Removal {
    pub(crate) fn begin(contents: &mut Contents, doc: u32) -> Self {
        let Doc { forward, length, .. } = contents.docs.remove(doc);
        contents.length -= u64::from(length);
        Self { doc, forward, offset: 0, field: 0 }
    }

    /// Removes more of the document, and returns whether all of it is gone. Each call makes progress.
    pub(crate) fn run(&mut self, contents: &mut Contents, work: &mut Work) -> bool {
        while self.offset < self.forward.len() {
            self.remove_terms(contents, work);
            if work.is_spent() {
                return false;
            }
        }
        while let Some(field) = contents.fields.get_mut(self.field) {
            while field.structure.pop(self.doc) {
                work.spend_on_removal(ENTRY_STEPS + field.structure.item_size() / 2);
                if work.is_spent() {
                    return false;
                }
            }
            if field.missing.len() > 0 {
                field.missing.set(self.doc, None, &mut contents.missing_size);
                work.spend_on_removal(ENTRY_STEPS);
            }
            if let Some(string) = field.sortable.take(self.doc) {
                contents.sortable_size -= string.heap_size();
            }
            work.spend_on_removal(2);
            self.field += 1;
        }
        contents.forward_size -= self.forward.len().next_multiple_of(16);
        true
    }

    /// Removes the next tags and words.
    fn remove_terms(&mut self, contents: &mut Contents, work: &mut Work) {
        let (mut items, mut words) = (forward::items(&self.forward[self.offset..]), Vec::new());
        for item in items.by_ref().take(WORDS_AT_ONCE) {
            match item {
                Item::Tag { field, tag } => {
                    if let Structure::Tags(tags) = &mut contents.fields[field].structure {
                        tags.remove(tag, self.doc);
                    }
                }
                Item::Token(token) => words.push(token.term),
            }
            work.spend_on_removal(ENTRY_STEPS);
        }
        self.offset = self.forward.len() - items.unread();
        words.sort_unstable();
        words.dedup();
        for word in words {
            contents.text.terms.remove(word, self.doc);
        }
    }
}

//! An inverted index: terms or tags, each with its posting list, and their alphabetical order.
//!
//! A term exists exactly as long as a document has it.

use crate::{
    tables::{dictionary::Dictionary, postings::Postings, sorted::Sorted},
    text::TermRun,
};

#[derive(Clone, Debug)]
pub(crate) struct Terms {
    pub(crate) dictionary: Dictionary<Postings>,
    order: Sorted<u32>,
    postings_size: usize,
    /// The number of postings in all lists.
    pub(crate) postings: usize,
}

impl Terms {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            dictionary: Dictionary::new(seed),
            order: Sorted::default(),
            postings_size: 0,
            postings: 0,
        }
    }

    pub(crate) const fn memory(&self) -> usize {
        self.dictionary.memory() + self.dictionary.len() * size_of::<u32>() + self.postings_size
    }

    /// Returns the id of a term, which is added if it is new. The caller must then add a document to it.
    pub(crate) fn intern(&mut self, term: &[u8]) -> u32 {
        if let Some(id) = self.dictionary.find(term) {
            return id;
        }
        let id = self.dictionary.insert(term);
        self.order.insert(id, &|other| self.dictionary.name(*other) < term);
        id
    }

    /// Sets the payload of a document in the list of a term. Returns whether the list lacked the document.
    pub(crate) fn add(&mut self, term: u32, doc: u32, payload: &[u8]) -> bool {
        let postings = self.dictionary.value_mut(term);
        let is_new = !postings.set(doc, Some(payload), &mut self.postings_size);
        self.postings += usize::from(is_new);
        is_new
    }

    /// Removes a document from the list of a term. If that has happened before, the id of the term may be free.
    pub(crate) fn remove(&mut self, term: u32, doc: u32) {
        let postings = self.dictionary.value_mut(term);
        if !postings.set(doc, None, &mut self.postings_size) {
            return;
        }
        self.postings -= 1;
        if postings.len() == 0 {
            let name = self.dictionary.name(term);
            self.order.remove(&|other| self.dictionary.name(*other) < name);
            self.dictionary.remove(term);
        }
    }

    /// Returns the words within a Levenshtein distance of `word` in alphabetical order, and a few other terms.
    pub(crate) fn near(&self, word: &[u8], distance: usize) -> impl Iterator<Item = u32> + use<'_> {
        let word = Vec::from_iter(String::from_utf8_lossy(word).chars());
        let run_of = move |id: &u32| {
            let run = TermRun::distant(&word, self.dictionary.name(*id), distance);
            move |other: &u32| run.is_some_and(|run| run.has(self.dictionary.name(*other)))
        };
        self.order.skipping(run_of).copied()
    }

    /// Returns the terms with a prefix, in alphabetical order.
    pub(crate) fn starting_with(&self, prefix: &[u8]) -> impl Iterator<Item = u32> + use<'_> {
        let is_before = |id: &u32| self.dictionary.name(*id) < prefix;
        let is_not_after =
            |id: &u32| is_before(id) || self.dictionary.name(*id).starts_with(prefix);
        self.order.range(&is_before, &is_not_after).flatten().copied()
    }
}

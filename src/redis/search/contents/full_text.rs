//! The inverted index that all TEXT fields share.
//!
//! A word that differs from its stem is indexed under both. The payload of a posting has a varint for each field with
//! the term: the count minus one, shifted left, and the field. A single occurrence in the first field has no payload.

use super::{forward::Writer, terms::Terms};
use crate::{
    definition::Definition,
    field::{Field, Flag, Kind},
    tables::varint,
    text::{Language, STEM_MARK, STEMMED_SIZES, for_each_word},
};

/// As in Redis, a stem has only a fifth of the weight of its field, but at least 1.
const STEM_DIVISOR: u32 = 5;
/// The words of a document are added to their lists when this many have been collected.
const COLLECTED_MAX: usize = 8192;

#[derive(Clone, Debug)]
pub(crate) struct FullText {
    pub(crate) terms: Terms,
    /// How often a word counts in each TEXT field. As in Redis, that is the whole part of WEIGHT, and at least 1.
    weights: Vec<u32>,
    field_bits: u32,
}

/// A document whose words are being collected.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    language: Language,
    pub(crate) forward: Writer,
    /// The weighted number of words.
    pub(crate) length: u32,
    /// The weighted count of the most frequent term.
    pub(crate) frequency_max: u32,
    /// The position of the current field among the TEXT fields.
    pub(crate) text_field: u8,
    /// The terms since the last [`FullText::flush`], each with its field in the lowest byte.
    collected: Vec<u64>,
    /// Whether some lists have the document already.
    is_listed: bool,
}

impl Draft {
    pub(crate) fn new(language: Language) -> Self {
        Self {
            language,
            forward: Writer::default(),
            length: 0,
            frequency_max: 0,
            text_field: 0,
            collected: Vec::new(),
            is_listed: false,
        }
    }

    pub(crate) fn begin_string(&mut self, follows_another: bool) {
        if follows_another {
            self.forward.gap();
        } else if self.text_field > 0 {
            self.forward.text_field(self.text_field);
        }
    }

    fn collect(&mut self, term: u32, is_stem: bool) {
        self.forward.term(term, is_stem);
        self.collected.push(u64::from(term) << 8 | u64::from(self.text_field));
    }
}

impl FullText {
    pub(crate) fn new(definition: &Definition, seed: u64) -> Self {
        let weight = |field: &Field| {
            if let Kind::Text { weight } = field.kind { Some((weight as u32).max(1)) } else { None }
        };
        let weights: Vec<u32> = definition.fields.iter().filter_map(weight).collect();
        Self {
            terms: Terms::new(seed),
            field_bits: weights.len().next_power_of_two().ilog2(),
            weights,
        }
    }

    /// Adds the words of a text to the draft of `doc`, and returns their number.
    pub(crate) fn add_words(
        &mut self,
        doc: u32,
        definition: &Definition,
        field: &Field,
        text: &[u8],
        draft: &mut Draft,
    ) -> usize {
        let mut count = 0;
        for_each_word(text, &mut |word| {
            self.add_word(definition, field, word, draft);
            count += 1;
        });
        if draft.collected.len() >= COLLECTED_MAX {
            self.flush(doc, draft);
        }
        count
    }

    pub(crate) fn add_word(
        &mut self,
        definition: &Definition,
        field: &Field,
        word: &[u8],
        draft: &mut Draft,
    ) {
        if definition.is_stop_word(word) {
            return;
        }
        draft.length = draft.length.saturating_add(self.weights[usize::from(draft.text_field)]);
        draft.collect(self.terms.intern(word), false);
        if !field.has(Flag::NoStem)
            && STEMMED_SIZES.contains(&word.len())
            && let Some(stem) = draft.language.marked_stem(word)
        {
            draft.collect(self.terms.intern(&stem), true);
        }
    }

    /// Adds a document to the lists of the terms that its draft has collected.
    pub(crate) fn flush(&mut self, doc: u32, draft: &mut Draft) {
        let mut payload = Vec::new();
        draft.collected.sort_unstable();
        for of_term in draft.collected.chunk_by(|a, b| a >> 8 == b >> 8) {
            let term = (of_term[0] >> 8) as u32;
            payload.clear();
            // The last field of an earlier flush may have more occurrences now.
            let mut last =
                if draft.is_listed { self.reopen(term, doc, &mut payload) } else { None };
            for in_field in of_term.chunk_by(|a, b| a == b) {
                let (field, count) = (in_field[0] & 0xff, in_field.len() as u64);
                let mut code = (count - 1) << self.field_bits | field;
                match last.take() {
                    Some(last) if last & ((1 << self.field_bits) - 1) == field => {
                        code = last + (count << self.field_bits);
                    }
                    Some(last) => varint::write(last, &mut payload),
                    None => {}
                }
                varint::write(code, &mut payload);
            }
            if payload == [0] {
                payload.clear();
            }
            self.terms.add(term, doc, &payload);
            let is_stem = self.terms.dictionary.name(term).starts_with(&[STEM_MARK]);
            let frequency = self.frequency(&payload, u128::MAX, is_stem).unwrap_or(0);
            draft.frequency_max = draft.frequency_max.max(frequency);
        }
        draft.is_listed |= !draft.collected.is_empty();
        draft.collected.clear();
    }

    /// Returns the last number in the payload of a posting, if there is a posting. Writes the others to `others`.
    fn reopen(&self, term: u32, doc: u32, others: &mut Vec<u8>) -> Option<u64> {
        let mut block = self.terms.dictionary.value(term).block_from(doc)?;
        let (_, mut payload) = block.find(|(id, _)| *id == doc)?;
        let mut last = varint::read(&mut payload).unwrap_or(0);
        while let Some(next) = varint::read(&mut payload) {
            varint::write(last, others);
            last = next;
        }
        Some(last)
    }

    /// Returns the weighted count of a term in all fields, if it occurs in one of `fields`.
    #[inline]
    pub(crate) fn frequency(&self, mut payload: &[u8], fields: u128, is_stem: bool) -> Option<u32> {
        let (mut frequency, mut is_found) = (0_u32, false);
        loop {
            let code = varint::read(&mut payload).unwrap_or(0);
            let field = (code & ((1 << self.field_bits) - 1)) as usize;
            let count = (code >> self.field_bits) as u32 + 1;
            let weight = if is_stem {
                (self.weights[field] / STEM_DIVISOR).max(1)
            } else {
                self.weights[field]
            };
            frequency = frequency.saturating_add(count.saturating_mul(weight));
            is_found |= fields >> field & 1 == 1;
            if payload.is_empty() {
                return is_found.then_some(frequency);
            }
        }
    }
}

//! The inverted index that all TEXT fields share.
//!
//! A word that differs from its stem is indexed under both. The payload of a posting has a varint for each field with
//! the term: the count minus one, shifted left, and the field. A single occurrence in the first field has no payload.

use super::{
    forward::{self, Writer},
    terms::Terms,
};
use crate::{
    definition::Definition,
    field::{Field, Flag, Kind},
    tables::varint,
    text::{Language, STEM_MARK, STEMMED_SIZES, for_each_word},
};

/// As in Redis, a stem has only a fifth of the weight of its field, but at least 1.
const STEM_DIVISOR: u32 = 5;

#[derive(Clone, Debug)]
pub(crate) struct FullText {
    pub(crate) terms: Terms,
    /// How often a word counts in each TEXT field. As in Redis, that is the whole part of WEIGHT, and at least 1.
    weights: Vec<u32>,
    field_bits: u32,
}

/// A document whose words are being collected.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) language: Language,
    pub(crate) forward: Writer,
    /// The weighted number of words.
    pub(crate) length: u32,
    /// The position of the current field among the TEXT fields.
    pub(crate) text_field: u8,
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

    /// Adds the words of one field to a draft.
    pub(crate) fn collect(&mut self, field: &Field, strings: &[&[u8]], draft: &mut Draft<'_>) {
        let weight = self.weights[usize::from(draft.text_field)];
        for (at, string) in strings.iter().enumerate() {
            if at > 0 {
                draft.forward.gap();
            } else if draft.text_field > 0 {
                draft.forward.text_field(draft.text_field);
            }
            let mut add = |word: &[u8]| {
                if draft.definition.is_stop_word(word) {
                    return;
                }
                draft.length = draft.length.saturating_add(weight);
                draft.forward.term(self.terms.intern(word), false);
                if !field.has(Flag::NoStem)
                    && STEMMED_SIZES.contains(&word.len())
                    && let Some(stem) = draft.language.marked_stem(word)
                {
                    draft.forward.term(self.terms.intern(&stem), true);
                }
            };
            if string.is_empty() && field.has(Flag::IndexEmpty) {
                add(b"");
            }
            for_each_word(string, &mut add);
        }
    }

    /// Adds a document to the lists of its terms, and returns the highest frequency among them.
    pub(crate) fn insert(&mut self, doc: u32, forward: &[u8]) -> u32 {
        let mut frequency_max = 0;
        let mut payload = Vec::new();
        for of_term in occurrences(forward).chunk_by(|a, b| a >> 8 == b >> 8) {
            payload.clear();
            for in_field in of_term.chunk_by(|a, b| a == b) {
                varint::write(
                    (in_field.len() as u64 - 1) << self.field_bits | in_field[0] & 0xff,
                    &mut payload,
                );
            }
            if payload == [0] {
                payload.clear();
            }
            let term = (of_term[0] >> 8) as u32;
            self.terms.add(term, doc, &payload);
            let is_stem = self.terms.dictionary.name(term).starts_with(&[STEM_MARK]);
            frequency_max =
                frequency_max.max(self.frequency(&payload, u128::MAX, is_stem).unwrap_or(0));
        }
        frequency_max
    }

    pub(crate) fn remove(&mut self, doc: u32, forward: &[u8]) {
        for of_term in occurrences(forward).chunk_by(|a, b| a >> 8 == b >> 8) {
            self.terms.remove((of_term[0] >> 8) as u32, doc);
        }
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

/// Returns the term of each token, with its field in the lowest byte, sorted.
fn occurrences(forward: &[u8]) -> Vec<u64> {
    let mut all: Vec<u64> = forward::tokens(forward)
        .map(|token| u64::from(token.term) << 8 | u64::from(token.field))
        .collect();
    all.sort_unstable();
    all
}

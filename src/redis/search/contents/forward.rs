//! The forward index: the tags and terms of one document, by their ids.
//!
//! It says from which posting lists to remove a document, and gives the positions of terms for phrases.
//! It is a sequence of varints. [`TAG`] is followed by a field and a tag, and [`FIELD`] by the TEXT field of the next
//! terms. From [`TERMS`] on, a number is twice the id of a term, plus one if that is the stem of the previous word.

use crate::tables::varint;

const TAG: u64 = 0;
const FIELD: u64 = 1;
const GAP: u64 = 2;
const TERMS: u64 = 4;
/// The distance between two strings of a JSON array, as in Redis. It keeps a phrase within one string.
const GAP_POSITIONS: u32 = 100;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Token {
    pub(crate) term: u32,
    pub(crate) position: u32,
    /// The position of its field among the TEXT fields.
    pub(crate) field: u8,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Item {
    Tag { field: usize, tag: u32 },
    Token(Token),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn tag(&mut self, field: usize, tag: u32) {
        for number in [TAG, field as u64, tag.into()] {
            varint::write(number, &mut self.0);
        }
    }

    pub(crate) fn text_field(&mut self, field: u8) {
        varint::write(FIELD, &mut self.0);
        varint::write(field.into(), &mut self.0);
    }

    pub(crate) fn gap(&mut self) {
        varint::write(GAP, &mut self.0);
    }

    pub(crate) fn term(&mut self, term: u32, is_stem: bool) {
        varint::write(TERMS + 2 * u64::from(term) + u64::from(is_stem), &mut self.0);
    }
}

/// Reads the items of a forward index.
pub(crate) struct Items<'a> {
    bytes: &'a [u8],
    field: u8,
    position: u32,
}

pub(crate) const fn items(bytes: &[u8]) -> Items<'_> {
    Items { bytes, field: 0, position: 0 }
}

impl Items<'_> {
    /// Returns the number of bytes that are left.
    pub(crate) const fn unread(&self) -> usize {
        self.bytes.len()
    }
}

impl Iterator for Items<'_> {
    type Item = Item;

    #[inline]
    fn next(&mut self) -> Option<Item> {
        let Self { bytes, field, position } = self;
        loop {
            match varint::read(bytes)? {
                TAG => {
                    let field = varint::read(bytes)? as usize;
                    return Some(Item::Tag { field, tag: varint::read(bytes)? as u32 });
                }
                FIELD => *field = varint::read(bytes)? as u8,
                GAP..TERMS => *position = position.saturating_add(GAP_POSITIONS - 1),
                number => {
                    *position = position.saturating_add(u32::from(number & 1 == 0));
                    let term = ((number - TERMS) / 2) as u32;
                    return Some(Item::Token(Token { term, position: *position, field: *field }));
                }
            }
        }
    }
}

/// Whether the word `second` may directly follow the word `first`. Only a false answer is certain: to save decoding,
/// this looks for the first byte of `first`, which may also occur within another number.
pub(crate) fn may_follow(bytes: &[u8], first: u32, second: u32) -> bool {
    let number = TERMS + 2 * u64::from(first);
    let byte = if number < 0x80 { number as u8 } else { number as u8 | 0x80 };
    memchr::memchr_iter(byte, bytes).any(|at| {
        let mut rest = &bytes[at..];
        // The stem of `first` has the position 0.
        varint::read(&mut rest) == Some(number)
            && tokens(rest)
                .find(|token| token.position > 0)
                .is_some_and(|token| token.term == second)
    })
}

pub(crate) fn tokens(bytes: &[u8]) -> impl Iterator<Item = Token> {
    items(bytes).filter_map(|item| if let Item::Token(token) = item { Some(token) } else { None })
}

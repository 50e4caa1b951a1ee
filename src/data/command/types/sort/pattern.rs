//! The patterns of BY and GET, and copies of the values that they name.
//!
//! A lookup may delete a key that is over, so no value can be held across one. That is why they are copied.

use crate::{
    command::types::{hashes, words::Checked},
    store::strong::Kind,
    tx::Tx,
};
use base::record::KEY_SIZE_MAX;

/// Copied bytes are announced each time that they have grown by so many.
const ANNOUNCED_STEP: usize = 64 * 1024 * 1024;

#[derive(Clone, Copy, Debug)]
pub(super) enum Pattern<'a> {
    /// `#`.
    Element,
    /// `before*after` names a string, and `before*after->field` a field of a hash.
    Key { before: &'a [u8], after: &'a [u8], field: Option<&'a [u8]> },
    /// It has no star.
    Nothing,
}

/// Byte strings in one buffer. Some may be missing.
#[derive(Debug, Default)]
pub(super) struct Values {
    bytes: Vec<u8>,
    /// Where each ends, and whether it exists.
    ends: Vec<(usize, bool)>,
}

impl<'a> Pattern<'a> {
    pub(super) fn of(text: &'a [u8]) -> Self {
        let Some(star) = memchr::memchr(b'*', text) else {
            return if text == b"#" { Self::Element } else { Self::Nothing };
        };
        let (before, rest) = (&text[..star], &text[star + 1..]);
        match memchr::memmem::find(rest, b"->").filter(|arrow| arrow + 2 < rest.len()) {
            Some(arrow) => {
                Self::Key { before, after: &rest[..arrow], field: Some(&rest[arrow + 2..]) }
            }
            None => Self::Key { before, after: rest, field: None },
        }
    }

    /// What it names for an element. A key of another type counts as missing. `name` is left as the key.
    fn value<'v>(
        self,
        tx: &'v mut Tx<'_>,
        element: &'v [u8],
        name: &mut Vec<u8>,
    ) -> Option<&'v [u8]> {
        name.clear();
        let (parts, field) = match self {
            Self::Element => return Some(element),
            Self::Key { before, after, field } => ([before, element, after], field),
            Self::Nothing => return None,
        };
        if parts.iter().map(|part| part.len()).sum::<usize>() > KEY_SIZE_MAX {
            return None;
        }
        parts.iter().for_each(|part| name.extend_from_slice(part));
        let key = tx.key(name);
        match field {
            Some(field) => hashes::field(tx.read_collection(key, Kind::Hash).ok()??, field),
            None => tx.read_part(key).ok()?.map(|held| held.value),
        }
    }

    const fn field_size(self) -> usize {
        if let Self::Key { field: Some(field), .. } = self { field.len() } else { 0 }
    }
}

impl Values {
    /// What each of the patterns names for the first element, then for the second one, and so on.
    pub(super) fn named<'a, 'e>(
        tx: &mut Tx<'_>,
        patterns: &[Pattern<'_>],
        elements: impl Iterator<Item = &'e [u8]>,
    ) -> Checked<'a, Self> {
        let (mut values, name) = (Self::default(), &mut Vec::new());
        let (mut hashed, mut announced) = (0, 0);
        for element in elements {
            for pattern in patterns {
                values.push(pattern.value(tx, element, name));
                hashed += name.len() + pattern.field_size();
                if hashed + values.size() > announced + ANNOUNCED_STEP {
                    announced = hashed + values.size();
                    tx.take_on(0, announced)?;
                }
            }
        }
        tx.charge(0, hashed + values.size());
        Ok(values)
    }

    pub(super) fn push(&mut self, value: Option<&[u8]>) {
        self.bytes.extend_from_slice(value.unwrap_or_default());
        self.ends.push((self.bytes.len(), value.is_some()));
    }

    pub(super) const fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn get(&self, at: usize) -> Option<&[u8]> {
        let (start, (end, exists)) =
            (at.checked_sub(1).map_or(0, |at| self.ends[at].0), self.ends[at]);
        exists.then(|| &self.bytes[start..end])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Option<&[u8]>> {
        (0..self.len()).map(|at| self.get(at))
    }

    const fn size(&self) -> usize {
        self.bytes.len()
    }
}

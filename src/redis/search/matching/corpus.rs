//! The documents that exist for a query: those that its user may read.
//!
//! Invariant: the reply is the one that an index of only these documents would give, except that KNN is always
//! exact. So planning and scoring take every count from here. Even an estimate matters, because it orders the operands,
//! and their order changes scores.

use crate::{
    contents::{Contents, numbers::Numbers},
    document::Keyspace,
    error::Result,
    pausing::PausingMeter,
    query::tree::Range,
    tables::postings::Postings,
};

pub(crate) struct Corpus {
    /// One bit for each number of a document. `None` if the user may read all.
    readable: Option<Vec<u64>>,
    pub(crate) docs: usize,
    /// The sum of the lengths of the documents.
    pub(crate) length: u64,
}

impl Corpus {
    pub(crate) fn new(
        contents: &Contents,
        keyspace: &dyn Keyspace,
        meter: &PausingMeter<'_>,
    ) -> Result<Self> {
        let Some(is_readable) = keyspace.readable_keys() else {
            return Ok(Self { readable: None, docs: contents.docs.len(), length: contents.length });
        };
        let (mut bits, mut docs, mut length) = (Vec::new(), 0, 0);
        for doc in contents.docs.ids() {
            meter.spend(1)?;
            if is_readable(contents.docs.name(doc)) {
                bits.resize(doc as usize / 64 + 1, 0);
                bits[doc as usize / 64] |= 1 << (doc % 64);
                docs += 1;
                length += u64::from(contents.docs.value(doc).length);
            }
        }
        Ok(Self { readable: Some(bits), docs, length })
    }

    pub(crate) const fn is_whole_index(&self) -> bool {
        self.readable.is_none()
    }

    /// Iterates over the documents in the order of their numbers. Returns `None` if they are the whole index.
    pub(crate) fn subset(&self) -> Option<impl Iterator<Item = u32>> {
        let numbers = 0..64 * self.readable.as_ref()?.len() as u32;
        Some(numbers.filter(|doc| self.has(*doc)))
    }

    #[inline]
    pub(crate) fn has(&self, doc: u32) -> bool {
        self.readable.as_ref().is_none_or(|bits| {
            bits.get(doc as usize / 64).is_some_and(|word| word >> (doc % 64) & 1 == 1)
        })
    }

    /// Whether any document has the term of this list.
    #[inline]
    pub(crate) fn has_term(&self, list: &Postings, meter: &PausingMeter<'_>) -> Result<bool> {
        Ok(self.is_whole_index() || self.count(list, meter)? > 0)
    }

    /// Returns how many documents are in a list.
    #[inline]
    pub(crate) fn count(&self, list: &Postings, meter: &PausingMeter<'_>) -> Result<usize> {
        if self.is_whole_index() {
            return Ok(list.len());
        }
        let count = list.docs().inspect(|_| meter.count(1)).filter(|doc| self.has(*doc)).count();
        Ok(meter.result().map(|()| count)?)
    }

    /// Returns how many numbers the documents have between the bounds of a range.
    pub(crate) fn count_numbers(
        &self,
        numbers: &Numbers,
        range: &Range,
        meter: &PausingMeter<'_>,
    ) -> Result<usize> {
        let all = numbers.count(range.min, range.max);
        if self.is_whole_index() {
            return Ok(all);
        }
        let found = numbers.range(range.min, range.max).inspect(|_| meter.count(1));
        let count = found.filter(|(_, doc)| self.has(*doc)).count();
        Ok(meter.result().map(|()| count)?)
    }
}

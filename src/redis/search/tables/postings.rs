//! A posting list: the documents that contain a term, in the order of their ids, each with a few bytes of payload.
//!
//! The list is cut into small blocks, so that a change rewrites little and an intersection can skip. A posting is a
//! varint with the gap to the previous id and two bits for the size of the payload, and then the payload. If the bits
//! are 3, a varint with the size comes in between.

use super::varint;

const BLOCK_SIZE_MAX: usize = 192;
const INLINE_SIZE_MAX: usize = 14;

#[derive(Clone, Debug)]
pub(crate) enum Postings {
    /// No block is empty.
    Blocks { blocks: Vec<Block>, len: u32 },
    /// Most terms are rare. Their list is the bytes of one block, without an allocation.
    Inline { size: u8, bytes: [u8; INLINE_SIZE_MAX] },
}

impl Default for Postings {
    fn default() -> Self {
        Self::Inline { size: 0, bytes: [0; INLINE_SIZE_MAX] }
    }
}

impl Postings {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Blocks { len, .. } => *len as usize,
            Self::Inline { .. } => self.block_from(0).map_or(0, Iterator::count),
        }
    }

    /// Returns the first block that has an id of at least `doc`.
    pub(crate) fn block_from(&self, doc: u32) -> Option<Reader<'_>> {
        match self {
            Self::Blocks { blocks, .. } => {
                let block = blocks.get(blocks.partition_point(|block| block.last < doc))?;
                Some(Reader::new(&block.bytes))
            }
            Self::Inline { size, bytes } => {
                let reader = Reader::new(&bytes[..usize::from(*size)]);
                reader.clone().any(|(id, _)| id >= doc).then_some(reader)
            }
        }
    }

    pub(crate) fn docs(&self) -> impl Iterator<Item = u32> {
        let next = |block: &Reader<'_>| self.block_from(block.clone().last()?.0 + 1);
        std::iter::successors(self.block_from(0), next).flatten().map(|(doc, _)| doc)
    }

    /// Sets the payload of a document, or removes the document. Adds the change of allocated bytes to `memory`.
    /// Returns whether the list had the document before.
    pub(crate) fn set(&mut self, doc: u32, payload: Option<&[u8]>, memory: &mut usize) -> bool {
        let mut len = self.len() as u32;
        let mut blocks = match std::mem::take(self) {
            Self::Blocks { blocks, .. } => blocks,
            Self::Inline { size, bytes } => {
                let block = Block::of(Reader::new(&bytes[..usize::from(size)]));
                *memory += block.memory();
                vec![block]
            }
        };
        let at = blocks[..blocks.len() - 1].partition_point(|block| block.last < doc);
        let block = &mut blocks[at];
        *memory -= block.memory();
        len += u32::from(payload.is_some());
        let was_present = block.set(doc, payload);
        len -= u32::from(was_present);
        if block.bytes.is_empty() {
            blocks.remove(at);
        } else {
            let upper = block.maybe_split(doc);
            *memory += block.memory();
            if let Some(upper) = upper {
                *memory += upper.memory();
                blocks.insert(at + 1, upper);
            }
        }
        match &blocks[..] {
            [] => {}
            [block] if block.bytes.len() <= INLINE_SIZE_MAX => {
                let mut bytes = [0; INLINE_SIZE_MAX];
                bytes[..block.bytes.len()].copy_from_slice(&block.bytes);
                *memory -= block.memory();
                *self = Self::Inline { size: block.bytes.len() as u8, bytes };
            }
            _ => *self = Self::Blocks { blocks, len },
        }
        was_present
    }
}

/// The postings of one block.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    /// The id of the last posting that was read.
    doc: u32,
}

impl<'a> Reader<'a> {
    const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, doc: 0 }
    }
}

impl<'a> Iterator for Reader<'a> {
    type Item = (u32, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let head = varint::read(&mut self.bytes)?;
        let size = if head & 3 == 3 { varint::read(&mut self.bytes)? } else { head & 3 };
        self.doc += (head >> 2) as u32;
        Some((self.doc, self.bytes.split_off(..size as usize)?))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Block {
    bytes: Vec<u8>,
    last: u32,
}

impl Block {
    fn of<'a>(postings: impl Iterator<Item = (u32, &'a [u8])>) -> Self {
        let mut block = Self::default();
        for (doc, payload) in postings {
            block.push(doc, payload);
        }
        block
    }

    /// Includes the usual unused capacity.
    const fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes.len() + 32
    }

    fn push(&mut self, doc: u32, payload: &[u8]) {
        if self.bytes.capacity() < self.bytes.len() + payload.len() + 5 {
            self.bytes.reserve_exact(payload.len() + 32);
        }
        varint::write(
            u64::from(doc - self.last) << 2 | payload.len().min(3) as u64,
            &mut self.bytes,
        );
        if payload.len() >= 3 {
            varint::write(payload.len() as u64, &mut self.bytes);
        }
        self.bytes.extend_from_slice(payload);
        self.last = doc;
    }

    /// Returns whether the block had the document before.
    fn set(&mut self, doc: u32, payload: Option<&[u8]>) -> bool {
        if doc > self.last {
            if let Some(payload) = payload {
                self.push(doc, payload);
            }
            return false;
        }
        let old = std::mem::take(self);
        let mut reader = Reader::new(&old.bytes);
        let mut before = reader.clone();
        let mut next = reader.next();
        while next.is_some_and(|(id, _)| id < doc) {
            before = reader.clone();
            next = reader.next();
        }
        let was_present = next.is_some_and(|(id, _)| id == doc);
        if was_present {
            next = reader.next();
        }
        self.bytes.reserve_exact(old.bytes.len() + 8);
        self.bytes.extend_from_slice(&old.bytes[..old.bytes.len() - before.bytes.len()]);
        self.last = before.doc;
        if let Some(payload) = payload {
            self.push(doc, payload);
        }
        // Only the gap of the next posting changes.
        if let Some((id, payload)) = next {
            self.push(id, payload);
            self.bytes.extend_from_slice(reader.bytes);
            self.last = old.last;
        }
        was_present
    }

    /// Splits a full block, and returns the upper part. After an append the lower part stays full.
    fn maybe_split(&mut self, changed: u32) -> Option<Self> {
        if self.bytes.len() <= BLOCK_SIZE_MAX {
            return None;
        }
        let mut reader = Reader::new(&self.bytes);
        let len = reader.clone().count();
        let kept = if changed == self.last { len - 1 } else { len / 2 };
        self.last = reader.nth(kept.checked_sub(1)?)?.0;
        let size = self.bytes.len() - reader.bytes.len();
        let upper = Self::of(reader);
        self.bytes = self.bytes[..size].to_vec();
        Some(upper)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use base::rng::Rng;

    use super::*;

    #[test]
    fn a_list_behaves_like_a_map() {
        let mut rng = Rng::new(1);
        for docs in [3, 20, 2000] {
            let (mut list, mut model, mut memory) = (Postings::default(), BTreeMap::new(), 0);
            for step in 0..4000 {
                let doc = rng.below(docs).pow(2) as u32;
                let payload = [0, 0, 1, 2, 3, 250]
                    .get(rng.below(10) as usize)
                    .map(|size| vec![step as u8; *size]);
                list.set(doc, payload.as_deref(), &mut memory);
                match payload {
                    Some(payload) => model.insert(doc, payload),
                    None => model.remove(&doc),
                };
                assert_eq!(list.len(), model.len());
            }
            assert!(list.docs().eq(model.keys().copied()));
            for (doc, payload) in model {
                assert!(list.block_from(doc).unwrap().any(|posting| posting == (doc, &payload)));
                list.set(doc, None, &mut memory);
            }
            assert_eq!((list.len(), memory), (0, 0));
        }
    }
}

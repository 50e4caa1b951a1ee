//! Gives each of a set of strings a small number, its id, and a value. The ids of removed strings are used again.
//!
//! The table uses linear hashing: each insertion splits at most one bucket, so there is never a rehash of all.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::paged::Paged;

/// The end of a chain.
const END: u32 = u32::MAX;
const INLINE_SIZE_MAX: usize = 22;

#[derive(Clone, Debug)]
pub(crate) struct Dictionary<V> {
    entries: Paged<Entry<V>>,
    /// The first id of each chain. There is one bucket more than `ids`.
    buckets: Paged<u32>,
    /// How many ids were ever used.
    ids: u32,
    /// The chain of unused ids.
    free: u32,
    len: usize,
    /// The bytes of the strings that are not inline.
    heap_size: usize,
    seed: u64,
}

#[derive(Clone, Debug, Default)]
struct Entry<V> {
    name: Option<Bytes>,
    hash: u32,
    next: u32,
    value: V,
}

impl<V: Default> Dictionary<V> {
    pub(crate) fn new(seed: u64) -> Self {
        let mut buckets = Paged::default();
        *buckets.at_mut(0) = END;
        Self { entries: Paged::default(), buckets, ids: 0, free: END, len: 0, heap_size: 0, seed }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn memory(&self) -> usize {
        self.len * (size_of::<Entry<V>>() + size_of::<u32>()) + self.heap_size
    }

    /// Returns the bytes of the free entries.
    pub(crate) const fn spare(&self) -> usize {
        (self.ids as usize - self.len) * (size_of::<Entry<V>>() + size_of::<u32>())
    }

    /// Returns the part of `size` that belongs to the ids in use, if each id that was ever used has an equal part.
    pub(crate) const fn used_part_of(&self, size: usize) -> usize {
        if self.len == self.ids as usize {
            return size;
        }
        (size as u128 * self.len as u128 / self.ids as u128) as usize
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u32> {
        (0..self.ids).filter(|id| self.entries.at(*id).name.is_some())
    }

    #[inline]
    pub(crate) fn name(&self, id: u32) -> &[u8] {
        self.entries.at(id).name.as_ref().map_or(&[], Bytes::get)
    }

    #[inline]
    pub(crate) fn value(&self, id: u32) -> &V {
        &self.entries.at(id).value
    }

    pub(crate) fn value_mut(&mut self, id: u32) -> &mut V {
        &mut self.entries.at_mut(id).value
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<u32> {
        let hash = self.hash(name);
        let mut id = *self.buckets.at(self.bucket(hash));
        while id != END {
            let entry = self.entries.at(id);
            if entry.hash == hash && self.name(id) == name {
                return Some(id);
            }
            id = entry.next;
        }
        None
    }

    /// Adds a string that is not in the dictionary, with the default value.
    pub(crate) fn insert(&mut self, name: &[u8]) -> u32 {
        let mut id = self.free;
        if id == END {
            id = self.ids;
            self.grow();
        } else {
            self.free = self.entries.at(id).next;
        }
        let (hash, name) = (self.hash(name), Bytes::new(name));
        self.len += 1;
        self.heap_size += name.heap_size();
        *self.entries.at_mut(id) = Entry { name: Some(name), hash, next: END, value: V::default() };
        self.link(id);
        id
    }

    pub(crate) fn remove(&mut self, id: u32) -> V {
        let entry = self.entries.take(id);
        let mut link = self.buckets.at_mut(self.bucket(entry.hash));
        while *link != id {
            let previous = *link;
            link = &mut self.entries.at_mut(previous).next;
        }
        *link = entry.next;
        self.entries.at_mut(id).next = std::mem::replace(&mut self.free, id);
        self.len -= 1;
        self.heap_size -= entry.name.as_ref().map_or(0, Bytes::heap_size);
        entry.value
    }

    /// Frees some entries, and returns whether any are left. The dictionary is unusable afterwards.
    pub(crate) fn free_some(&mut self) -> bool {
        self.entries.free_some()
    }

    fn hash(&self, name: &[u8]) -> u32 {
        xxh3_64_with_seed(name, self.seed) as u32
    }

    const fn bucket(&self, hash: u32) -> u32 {
        let mask = ((self.ids as u64 + 1).next_power_of_two() - 1) as u32;
        if hash & mask <= self.ids { hash & mask } else { hash & mask >> 1 }
    }

    fn link(&mut self, id: u32) {
        let bucket = self.bucket(self.entries.at(id).hash);
        self.entries.at_mut(id).next = std::mem::replace(self.buckets.at_mut(bucket), id);
    }

    /// Adds an id and a bucket, which takes its entries from the bucket whose number lacks the highest bit.
    fn grow(&mut self) {
        self.ids += 1;
        *self.buckets.at_mut(self.ids) = END;
        let mut id =
            std::mem::replace(self.buckets.at_mut(self.ids - (1 << self.ids.ilog2())), END);
        while id != END {
            let next = self.entries.at(id).next;
            self.link(id);
            id = next;
        }
    }
}

/// A string that needs no allocation if it is short.
#[derive(Clone, Debug)]
pub(crate) enum Bytes {
    Heap(Box<[u8]>),
    Inline(u8, [u8; INLINE_SIZE_MAX]),
}

impl Bytes {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let mut inline = [0; INLINE_SIZE_MAX];
        let Some(start) = inline.get_mut(..bytes.len()) else { return Self::Heap(bytes.into()) };
        start.copy_from_slice(bytes);
        Self::Inline(bytes.len() as u8, inline)
    }

    #[inline]
    pub(crate) fn get(&self) -> &[u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Inline(size, bytes) => &bytes[..usize::from(*size)],
        }
    }

    pub(crate) fn heap_size(&self) -> usize {
        match self {
            Self::Heap(bytes) => bytes.len().next_multiple_of(16),
            Self::Inline(..) => 0,
        }
    }
}

//! Tests and sets the bits of a filter, and turns the changes into one edit.
//!
//! The bits of a new sub-filter are allocated only by [`Filter::edit`], so a command can check their size first.

use std::{collections::BTreeMap, ops::Range};

use super::header::{Header, SubFilter};
use crate::command::types::murmur::{MULTIPLIER, murmur};
use store::{
    sequence::{Edit, Sequence},
    strong::{CollectionHeader, Kind},
};

pub(super) const BLOOM: CollectionHeader = CollectionHeader::plain(Kind::Bloom);

/// A smaller block would log less, but each one costs two more bytes of memory.
const BLOCK_SIZE: usize = 64;
const HEADER_RANK: usize = 0;
const ITEMS_RANK: usize = 1;
const FIRST_BLOCK_RANK: usize = 2;

type Block = [u8; BLOCK_SIZE];

/// A filter with the changes of one command. The argument `stored` of its methods must be the elements from which it
/// was opened, or empty for a new filter.
#[derive(Debug)]
pub(super) struct Filter {
    pub(super) header: Header,
    /// Number of sub-filters that are stored already.
    stored_count: usize,
    /// The changed blocks by rank.
    changed: BTreeMap<usize, Block>,
}

/// The outcome of adding an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Addition {
    Added,
    /// The filter is full and does not scale.
    Full,
    Present,
    /// The next sub-filter would exceed a limit.
    TooLarge,
}

/// The position of a byte in a sub-filter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    rank: usize,
    in_block: usize,
    /// Bytes from here to the end of the sub-filter.
    pub(super) left: usize,
}

impl Filter {
    /// Returns a filter in which no bit is set. The header must be valid.
    pub(super) const fn new(header: Header) -> Self {
        Self { header, stored_count: 0, changed: BTreeMap::new() }
    }

    /// Returns `None` unless the elements are a whole filter.
    pub(super) fn open(stored: Sequence<'_>) -> Option<Self> {
        let mut header = Header::decode(stored.get(HEADER_RANK)?)?;
        header.last_mut().items = u64::from_le_bytes(stored.get(ITEMS_RANK)?.try_into().ok()?);
        let filter = Self { stored_count: header.sub_filters.len(), ..Self::new(header) };
        (filter.header.is_valid() && filter.last_ranks().end == stored.len()).then_some(filter)
    }

    /// Returns the sub-filters that [`Filter::edit`] will allocate.
    pub(super) fn new_sub_filters(&self) -> &[SubFilter] {
        &self.header.sub_filters[self.stored_count..]
    }

    /// Returns the bytes that the changed blocks take: here, in the edit, in the log entry and in the undo.
    pub(super) fn memory(&self) -> usize {
        self.changed.len() * 6 * BLOCK_SIZE
    }

    pub(super) fn contains(&self, stored: Sequence<'_>, item: &[u8]) -> bool {
        self.has_bits(stored, ItemHash::of(item))
    }

    pub(super) fn add(&mut self, stored: Sequence<'_>, item: &[u8]) -> Addition {
        let hash = ItemHash::of(item);
        if self.has_bits(stored, hash) {
            return Addition::Present;
        }
        if self.header.last().items >= self.header.last().capacity {
            if !self.header.scales() {
                return Addition::Full;
            }
            let Some(next) = self.header.next_sub_filter() else { return Addition::TooLarge };
            self.header.sub_filters.push(next);
        }
        let first = self.last_ranks().start;
        for (byte, mask) in hash.bits(*self.header.last()) {
            self.block_mut(stored, first + byte / BLOCK_SIZE)[byte % BLOCK_SIZE] |= mask;
        }
        self.header.last_mut().items += 1;
        Addition::Added
    }

    /// Resolves an offset into the bytes of all sub-filters. Returns `None` if it is beyond them.
    pub(super) fn position(&self, mut offset: usize) -> Option<Position> {
        for (sub, ranks) in self.sub_filters() {
            if offset < sub.size {
                let rank = ranks.start + offset / BLOCK_SIZE;
                return Some(Position {
                    rank,
                    in_block: offset % BLOCK_SIZE,
                    left: sub.size - offset,
                });
            }
            offset -= sub.size;
        }
        None
    }

    /// Overwrites at most `at.left` bytes.
    pub(super) fn write(&mut self, stored: Sequence<'_>, at: Position, bytes: &[u8]) {
        let (first, rest) = bytes.split_at(bytes.len().min(BLOCK_SIZE - at.in_block));
        self.block_mut(stored, at.rank)[at.in_block..][..first.len()].copy_from_slice(first);
        for (rank, part) in (at.rank + 1..).zip(rest.chunks(BLOCK_SIZE)) {
            self.block_mut(stored, rank)[..part.len()].copy_from_slice(part);
        }
    }

    /// Returns the edit that stores the changes.
    pub(super) fn edit(&self) -> Edit {
        let mut edit = Edit::new();
        if self.stored_count == 0 {
            edit = build(&self.header, &[]);
        } else if !self.changed.is_empty() {
            if !self.new_sub_filters().is_empty() {
                edit.replace(HEADER_RANK, &[&stored_header(&self.header)]);
            }
            edit.replace(ITEMS_RANK, &[&self.header.last().items.to_le_bytes()]);
        }
        for (index, (sub, ranks)) in self.sub_filters().enumerate() {
            let first = ranks.start;
            let size = |rank: usize| BLOCK_SIZE.min(sub.size - (rank - first) * BLOCK_SIZE);
            if index < self.stored_count {
                for (rank, block) in self.changed.range(ranks) {
                    edit.replace(*rank, &[&block[..size(*rank)]]);
                }
            } else {
                for rank in ranks {
                    edit.push(
                        &[&self.changed.get(&rank).unwrap_or(&[0; BLOCK_SIZE])[..size(rank)]],
                    );
                }
            }
        }
        edit
    }

    /// Iterates over the sub-filters, each with the ranks of its blocks.
    pub(super) fn sub_filters(&self) -> impl Iterator<Item = (SubFilter, Range<usize>)> {
        self.header.sub_filters.iter().scan(FIRST_BLOCK_RANK, |next, sub| {
            let first = *next;
            *next += sub.size.div_ceil(BLOCK_SIZE);
            Some((*sub, first..*next))
        })
    }

    fn last_ranks(&self) -> Range<usize> {
        self.sub_filters().last().map(|(_, ranks)| ranks).unwrap_or_default()
    }

    fn has_bits(&self, stored: Sequence<'_>, hash: ItemHash) -> bool {
        self.sub_filters().any(|(sub, ranks)| {
            hash.bits(sub).all(|(byte, mask)| {
                let rank = ranks.start + byte / BLOCK_SIZE;
                let block =
                    self.changed.get(&rank).map(Block::as_slice).or_else(|| stored.get(rank));
                block
                    .and_then(|block| block.get(byte % BLOCK_SIZE))
                    .is_some_and(|bits| bits & mask != 0)
            })
        })
    }

    fn block_mut(&mut self, stored: Sequence<'_>, rank: usize) -> &mut Block {
        self.changed.entry(rank).or_insert_with(|| {
            let (mut block, old) = ([0; BLOCK_SIZE], stored.get(rank).unwrap_or_default());
            let size = old.len().min(BLOCK_SIZE);
            block[..size].copy_from_slice(&old[..size]);
            block
        })
    }
}

impl Position {
    /// Copies at most `size_max` bytes from here on, all of one sub-filter.
    pub(super) fn read(self, stored: Sequence<'_>, size_max: usize) -> Vec<u8> {
        let end = self.in_block + self.left.min(size_max);
        let mut bytes = concatenate(stored, self.rank..self.rank + end.div_ceil(BLOCK_SIZE));
        bytes.resize(end, 0);
        bytes.drain(..self.in_block);
        bytes
    }
}

pub(super) fn concatenate(stored: Sequence<'_>, ranks: Range<usize>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(ranks.len() * BLOCK_SIZE);
    stored.range(ranks).for_each(|block| bytes.extend_from_slice(block));
    bytes
}

/// Returns the edit that creates a filter from a valid header and the bytes of each sub-filter.
pub(super) fn build(header: &Header, contents: &[&[u8]]) -> Edit {
    let mut edit = Edit::new();
    edit.push(&[&stored_header(header)]);
    edit.push(&[&header.last().items.to_le_bytes()]);
    for block in contents.iter().flat_map(|bytes| bytes.chunks(BLOCK_SIZE)) {
        edit.push(&[block]);
    }
    edit
}

fn stored_header(header: &Header) -> Vec<u8> {
    let mut header = header.clone();
    header.last_mut().items = 0;
    header.encode()
}

/// Double hashing: the hash function number `n` of an item is `start + n * step`.
#[derive(Clone, Copy)]
struct ItemHash {
    start: u64,
    step: u64,
}

impl ItemHash {
    fn of(item: &[u8]) -> Self {
        let start = murmur(item, MULTIPLIER);
        Self { start, step: murmur(item, start) }
    }

    /// Iterates over the item's bits in a sub-filter, each as the index of a byte and a mask.
    fn bits(self, sub: SubFilter) -> impl Iterator<Item = (usize, u8)> {
        (0..u64::from(sub.hashes)).map(move |number| {
            let bit = self.start.wrapping_add(number.wrapping_mul(self.step)) % sub.bits();
            ((bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::header::Parameters, *};
    use store::{
        sequence::{Pruned, Tree},
        spill::Reader,
    };

    fn empty(capacity: u64) -> Filter {
        Filter::new(
            Header::new(Parameters { capacity, ..Parameters::DEFAULT }).expect("it is small"),
        )
    }

    fn apply(edit: &Edit, tree: &mut Tree) {
        edit.steps().iter().for_each(|step| step.apply(tree, &mut Pruned::default()));
    }

    #[test]
    fn adding_to_a_large_filter_logs_little() {
        let mut tree = Tree::default();
        apply(&empty(1_000_000).edit(), &mut tree);
        let reader = &Reader::default();
        let stored = Sequence::Tree(&tree, reader);
        let mut filter = Filter::open(stored).expect("it is whole");
        assert!(filter.edit().is_empty());
        assert_eq!(filter.add(stored, b"item"), Addition::Added);
        assert!(filter.edit().steps().0.len() < 600);
    }

    #[test]
    fn only_all_elements_are_a_filter() {
        let (mut filter, mut tree) = (empty(50), Tree::default());
        let items = Vec::from_iter((0..500_u32).map(u32::to_le_bytes));
        for item in &items {
            filter.add(Sequence::default(), item);
        }
        for step in filter.edit().steps().iter() {
            assert!(Filter::open(Sequence::Tree(&tree, &Reader::default())).is_none());
            step.apply(&mut tree, &mut Pruned::default());
        }
        let reader = &Reader::default();
        let opened = Filter::open(Sequence::Tree(&tree, reader)).expect("it is whole");
        assert_eq!(opened.header, filter.header);
        assert!(
            items
                .iter()
                .all(|item| opened.contains(Sequence::Tree(&tree, &Reader::default()), item))
        );
    }

    #[test]
    fn a_changed_header_is_refused_or_usable() {
        let valid = empty(1).header.encode();
        for at in 0..valid.len() {
            assert_eq!(Header::decode(&valid[..at]), None);
            for byte in 0..=u8::MAX {
                let mut bytes = valid.clone();
                bytes[at] = byte;
                let Some(header) = Header::decode(&bytes) else { continue };
                assert_eq!(header.encode(), bytes);
                let mut filter = Filter::new(header);
                for item in [b"a", b"b", b"c"] {
                    filter.add(Sequence::default(), item);
                }
                assert!(filter.header.is_valid() && filter.contains(Sequence::default(), b"a"));
            }
        }
    }
}

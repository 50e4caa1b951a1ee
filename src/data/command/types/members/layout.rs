//! Decodes and encodes the elements of a set or hash, and finds a member among them.

use std::{cmp::Ordering, ops::Deref};

use crate::{
    command::types::hashed::{HASH_SIZE, hash},
    store::{
        sequence::{Sequence, split_varint, write_varint},
        strong::{Collection, CollectionHeader, Kind},
    },
};
use base::proto::integer;

/// A member and its value, which is empty in a set.
pub(in crate::command::types) type Pair<'a> = (&'a [u8], &'a [u8]);

/// A set or a hash. A missing key is represented as an empty collection in the small layout.
#[derive(Clone, Copy, Debug)]
pub(in crate::command::types) struct Members<'a> {
    pub(in crate::command::types) head: CollectionHeader,
    pub(in crate::command::types) elements: Sequence<'a>,
}

/// The position of a member, or the position at which it would be inserted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position<'a> {
    pub(super) rank: usize,
    /// The member's value, or `None` if the member is absent.
    pub(super) value: Option<&'a [u8]>,
}

impl<'a> From<Collection<'a>> for Members<'a> {
    #[inline(always)]
    fn from(Collection { head, elements }: Collection<'a>) -> Self {
        Self { head, elements }
    }
}

impl<'a> Members<'a> {
    #[inline(always)]
    pub(in crate::command::types) fn of(current: Option<Collection<'a>>, kind: Kind) -> Self {
        current.map_or_else(
            || Self { head: CollectionHeader::plain(kind), elements: Sequence::default() },
            Self::from,
        )
    }

    #[inline(always)]
    pub(in crate::command::types) fn len(self) -> usize {
        self.elements.len()
    }

    pub(in crate::command::types) fn pairs(
        self,
    ) -> impl ExactSizeIterator<Item = Pair<'a>> + Clone {
        self.elements.iter().map(move |element| split(self.head, element))
    }

    pub(in crate::command::types) fn at(self, rank: usize) -> Pair<'a> {
        split(self.head, self.elements.get(rank).unwrap_or_default())
    }

    /// Maps 64 random bits to a rank.
    pub(in crate::command::types) fn rank_by(self, bits: u64) -> usize {
        ((u128::from(bits) * self.len() as u128) >> 64) as usize
    }

    /// Returns the value of `member`, which is empty in a set, or `None` if the member is absent.
    #[inline]
    pub(in crate::command::types) fn value(self, member: &[u8]) -> Option<&'a [u8]> {
        self.find(hash_in(self.head, member), member).value
    }

    /// Whether this is a set in the small layout that contains only integers.
    #[inline]
    pub(in crate::command::types) fn is_of_integers(self) -> bool {
        self.head == CollectionHeader::plain(Kind::Set)
            && self.elements.iter().next_back().is_none_or(|last| integer(last).is_some())
    }

    /// Finds `member`. `hash` must be what [`hash_in`] returns for it.
    #[inline]
    pub(super) fn find(self, hash: u32, member: &[u8]) -> Position<'a> {
        if self.head.seed.is_some() {
            return self.find_hashed(hash.to_be_bytes(), member);
        }
        if self.head.kind == Kind::Set
            && let Some(number) = integer(member)
        {
            return self.find_integer(number);
        }
        // Members often differ only at their ends, and comparing the last byte first needs no function call.
        let is_it = |own: &[u8]| own.last() == member.last() && own == member;
        match self.pairs().enumerate().find(|(_, (own, _))| is_it(own)) {
            Some((rank, (_, value))) => Position { rank, value: Some(value) },
            None => Position { rank: self.len(), value: None },
        }
    }

    #[inline]
    fn find_hashed(self, hash: [u8; HASH_SIZE], member: &[u8]) -> Position<'a> {
        let rest = self.elements.seek(&hash);
        let mut rank = rest.rank();
        for element in rest.take_while(|element| element.first_chunk() == Some(&hash)) {
            let (own, value) = split(self.head, element);
            match order(self.head.kind, own, member) {
                Ordering::Less => rank += 1,
                Ordering::Equal => return Position { rank, value: Some(value) },
                Ordering::Greater => break,
            }
        }
        Position { rank, value: None }
    }

    fn find_integer(self, number: i64) -> Position<'a> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.elements.get(middle).and_then(integer).map(|own| own.cmp(&number)) {
                Some(Ordering::Less) => low = middle + 1,
                Some(Ordering::Equal) => return Position { rank: middle, value: Some(&[]) },
                Some(Ordering::Greater) | None => high = middle,
            }
        }
        Position { rank: low, value: None }
    }
}

/// The hash of a member, or 0 in the small layout.
#[inline(always)]
pub(super) fn hash_in(head: CollectionHeader, member: &[u8]) -> u32 {
    head.seed.map_or(0, |seed| u32::from_be_bytes(hash(seed, member)))
}

/// The bytes of an element before its member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prefix {
    bytes: [u8; 16],
    size: usize,
}

impl Deref for Prefix {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.size]
    }
}

#[inline(always)]
pub(super) fn prefix(head: CollectionHeader, hash: u32, member: &[u8]) -> Prefix {
    let (mut bytes, mut size) = ([0; 16], head.seed.map_or(0, |_| HASH_SIZE));
    bytes[..HASH_SIZE].copy_from_slice(&hash.to_be_bytes());
    if head.kind == Kind::Hash {
        write_varint(member.len() as u64, |byte| (bytes[size], size) = (byte, size + 1));
    }
    Prefix { bytes, size }
}

#[inline(always)]
pub(super) fn split(head: CollectionHeader, element: &[u8]) -> Pair<'_> {
    let rest = element.get(head.seed.map_or(0, |_| HASH_SIZE)..).unwrap_or_default();
    if head.kind != Kind::Hash {
        return (rest, &[]);
    }
    split_varint(rest)
        .and_then(|(size, rest)| rest.split_at_checked(size as usize))
        .unwrap_or_default()
}

/// Compares two members that have the same hash, in the order of their encoded elements.
#[inline]
pub(super) fn order(kind: Kind, member: &[u8], other: &[u8]) -> Ordering {
    if kind == Kind::Hash && member.len() != other.len() {
        prefix(CollectionHeader::plain(kind), 0, member).cmp(&prefix(
            CollectionHeader::plain(kind),
            0,
            other,
        ))
    } else {
        member.cmp(other)
    }
}

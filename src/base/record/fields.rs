//! Writes and reads fields one after the other, for frames and the log. Integers are little-endian.

use super::{Ballot, Db, NodeId, Version};

/// Writes a body field by field.
pub struct Body<'v>(&'v mut Vec<u8>);

impl<'v> Body<'v> {
    #[inline]
    pub const fn of(out: &'v mut Vec<u8>) -> Self {
        Self(out)
    }

    /// Writes bytes without a size. The reader must know the size from earlier fields, or from the end of the frame.
    #[inline]
    pub fn rest(self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Writes bytes preceded by their size as a u16.
    #[inline]
    pub fn sized(self, bytes: &[u8]) -> Self {
        debug_assert!(bytes.len() <= usize::from(u16::MAX));
        self.u16(bytes.len() as u16).rest(bytes)
    }

    /// Writes bytes preceded by their size as a u32.
    #[inline]
    pub fn long(self, bytes: &[u8]) -> Self {
        debug_assert!(u32::try_from(bytes.len()).is_ok());
        self.u32(bytes.len() as u32).rest(bytes)
    }

    #[inline]
    pub fn u8(self, n: u8) -> Self {
        self.0.push(n);
        self
    }

    #[inline]
    pub fn flag(self, flag: bool) -> Self {
        self.u8(u8::from(flag))
    }

    #[inline]
    pub fn db(self, db: Db) -> Self {
        self.u8(db.number())
    }

    #[inline]
    pub fn node(self, node: NodeId) -> Self {
        self.u16(node.0)
    }

    #[inline]
    pub fn u16(self, n: u16) -> Self {
        self.0.extend_from_slice(&n.to_le_bytes());
        self
    }

    #[inline]
    pub fn u32(self, n: u32) -> Self {
        self.0.extend_from_slice(&n.to_le_bytes());
        self
    }

    #[inline]
    pub fn u64(self, n: u64) -> Self {
        self.0.extend_from_slice(&n.to_le_bytes());
        self
    }

    #[inline]
    pub fn u128(self, n: u128) -> Self {
        self.0.extend_from_slice(&n.to_le_bytes());
        self
    }

    #[inline]
    pub fn pair(self, (a, b): (u64, u64)) -> Self {
        self.u64(a).u64(b)
    }

    /// Writes a flag, and then the pair if there is one.
    #[inline]
    pub fn maybe_pair(self, pair: Option<(u64, u64)>) -> Self {
        let body = self.flag(pair.is_some());
        match pair {
            Some(pair) => body.pair(pair),
            None => body,
        }
    }

    #[inline]
    pub fn ballot(self, ballot: Ballot) -> Self {
        self.u64(ballot.to_bits())
    }

    #[inline]
    pub fn version(self, version: Version) -> Self {
        self.u128(version.to_bits())
    }
}

/// Reads a body field by field. Each method returns `None` if the input is too short or malformed.
#[derive(Clone)]
pub struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    #[inline]
    pub const fn of(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }

    #[inline]
    pub fn rest(&mut self) -> Option<&'a [u8]> {
        Some(std::mem::take(&mut self.0))
    }

    #[inline]
    pub fn bytes(&mut self, size: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(size)?;
        self.0 = rest;
        Some(bytes)
    }

    #[inline]
    pub fn sized(&mut self) -> Option<&'a [u8]> {
        let size = self.u16()?;
        self.bytes(usize::from(size))
    }

    #[inline]
    pub fn long(&mut self) -> Option<&'a [u8]> {
        let size = self.u32()?;
        self.bytes(size as usize)
    }

    #[inline]
    pub fn u8(&mut self) -> Option<u8> {
        self.take().map(u8::from_le_bytes)
    }

    /// Reads a byte that must be 0 or 1.
    #[inline]
    pub fn flag(&mut self) -> Option<bool> {
        match self.u8()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }

    #[inline]
    pub fn db(&mut self) -> Option<Db> {
        Db::stored(self.u8()?)
    }

    #[inline]
    pub fn node(&mut self) -> Option<NodeId> {
        self.u16().map(NodeId)
    }

    #[inline]
    pub fn u16(&mut self) -> Option<u16> {
        self.take().map(u16::from_le_bytes)
    }

    #[inline]
    pub fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    #[inline]
    pub fn u128(&mut self) -> Option<u128> {
        self.take().map(u128::from_le_bytes)
    }

    #[inline]
    pub fn pair(&mut self) -> Option<(u64, u64)> {
        Some((self.u64()?, self.u64()?))
    }

    #[inline]
    pub fn ballot(&mut self) -> Option<Ballot> {
        self.u64().map(Ballot::from_bits)
    }

    #[inline]
    pub fn version(&mut self) -> Option<Version> {
        self.u128().map(Version::from_bits)
    }
}

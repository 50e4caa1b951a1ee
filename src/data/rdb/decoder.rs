//! Reads the strings of one value, and keeps account of the memory that they take.
//!
//! No memory is reserved for an announced count or size: each string is added when its bytes were read. A value that is
//! too large is still read to its end, but nothing more of it is kept or unpacked.

use std::io::{self, BufRead};

use super::{
    input::Input,
    packed::{Item, Items, Packing},
    value::{STRING_COST, Strings},
};
use base::record::{KEY_SIZE_MAX, STRONG_VALUE_SIZE_MAX};

/// A value may take this many times the bytes of its encoding. Compression gives less than 100, and the rest is for
/// streams, which write the names of fields once for many entries.
const EXPANSION_MAX: u64 = 1000;
/// Values up to this size may have any expansion.
const SMALL_SIZE: u64 = 32 * 1024 * 1024;
/// Redis puts no more into one listpack or ziplist.
const PACKED_SIZE_MAX: u64 = 1 << 30;

/// Why a sound value can't be kept here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit {
    /// A collection without elements, which Redis drops too.
    Empty,
    /// A hash in which some fields have an expiry.
    ExpiringFields,
    /// One of its strings, or all of it.
    TooLarge,
    /// The name of a type that does not exist here.
    Type(&'static str),
}

pub(super) struct Decoder<'i, R> {
    pub(super) input: &'i mut Input<R>,
    start: u64,
    size_max: u64,
    /// Bytes of the value so far, and of the packed strings that it was read from.
    size: u64,
    unpacked: u64,
    /// The last string that was read.
    string: Vec<u8>,
    pub(super) unfit: Option<Unfit>,
}

impl<'i, R: BufRead> Decoder<'i, R> {
    pub(super) const fn new(input: &'i mut Input<R>, size_max: u64) -> Self {
        Self {
            start: input.offset,
            input,
            size_max,
            size: 0,
            unpacked: 0,
            string: Vec::new(),
            unfit: None,
        }
    }

    pub(super) fn malformed(&self) -> io::Error {
        self.input.invalid("damaged: a value is malformed")
    }

    /// Reads a count, and calls `read` so many times. Each call must read at least one byte.
    pub(super) fn each(
        &mut self,
        mut read: impl FnMut(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        (0..self.input.number()?).try_for_each(|_| read(self))
    }

    /// Accounts for so many more bytes. Returns whether the value is still kept.
    pub(super) fn grow(&mut self, size: usize) -> bool {
        let by_expansion = (self.input.offset - self.start).saturating_mul(EXPANSION_MAX);
        self.size = self.size.saturating_add(size as u64);
        self.require(self.size <= self.size_max.min(by_expansion.max(SMALL_SIZE)))
    }

    /// Reads a string. It is empty if the value is no longer kept.
    pub(super) fn string(&mut self) -> io::Result<&[u8]> {
        let room = self.size_max.saturating_sub(self.size).min(STRONG_VALUE_SIZE_MAX as u64);
        let limit = if self.unfit.is_some() { 0 } else { room as usize };
        let is_whole = self.input.string(limit, &mut self.string)?;
        let is_kept = self.require(is_whole) && self.grow(self.string.len() + STRING_COST);
        Ok(if is_kept { &self.string } else { &[] })
    }

    /// The same for the name of a group or consumer.
    pub(super) fn name(&mut self) -> io::Result<Vec<u8>> {
        let name = self.string()?.to_vec();
        self.require(name.len() <= KEY_SIZE_MAX);
        Ok(name)
    }

    /// Reads a string and adds it to `all`.
    pub(super) fn add_string(&mut self, all: &mut Strings) -> io::Result<()> {
        self.string()?;
        if self.unfit.is_none() {
            all.push(&self.string);
        }
        Ok(())
    }

    pub(super) fn add_item(&mut self, item: Item<'_>, all: &mut Strings) {
        let digits = &mut itoa::Buffer::new();
        let text = item.text(digits);
        if self.require(text.len() <= STRONG_VALUE_SIZE_MAX) && self.grow(text.len() + STRING_COST)
        {
            all.push(text);
        }
    }

    /// Reads a packed string, and calls `read` until it has taken all items. Each call must take one at least, and
    /// returns `None` if they are malformed.
    pub(super) fn packed(
        &mut self,
        packing: Packing,
        mut read: impl FnMut(&mut Self, &mut Items<'_>) -> Option<()>,
    ) -> io::Result<()> {
        let room =
            self.size_max.saturating_mul(2).saturating_sub(self.unpacked).min(PACKED_SIZE_MAX);
        let (limit, mut bytes) = (if self.unfit.is_some() { 0 } else { room as usize }, Vec::new());
        let is_whole = self.input.string(limit, &mut bytes)?;
        if !self.require(is_whole) {
            return Ok(());
        }
        self.unpacked += bytes.len() as u64;
        let mut items = Items::new(packing, &bytes).ok_or_else(|| self.malformed())?;
        while !items.is_done() && self.unfit.is_none() {
            read(self, &mut items).ok_or_else(|| self.malformed())?;
        }
        Ok(())
    }

    fn require(&mut self, fits: bool) -> bool {
        if !fits {
            self.unfit.get_or_insert(Unfit::TooLarge);
        }
        self.unfit.is_none()
    }
}

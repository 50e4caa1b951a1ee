//! The four encodings in which Redis packs several items into one string.
//!
//! ```text
//!   listpack  size u32, count u16, each: tag and content, their size once more; 255
//!   ziplist   size u32, offset of the last u32, count u16, each: size of the one before, tag and content; 255
//!   zipmap    count u8, each: size and field, size, number of spare bytes u8, value, the spare bytes; 255
//!   intset    width u32, count u32, the integers
//! ```
//! Integers are little-endian, except for the sizes in tags. Items are borrowed, and nothing is allocated. A result of
//! `None` means that the bytes are malformed.

use super::output::{Output, Size, number, string};

use base::{proto::integer, record::fields::Fields};

const END: u8 = 255;
/// In a ziplist or a zipmap, the marker for a size that follows in four bytes.
const LONG_SIZE: u8 = 254;
const LISTPACK_HEAD_SIZE: usize = 6;
const ZIPLIST_HEAD_SIZE: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packing {
    Intset,
    Listpack,
    Ziplist,
    Zipmap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Item<'a> {
    Integer(i64),
    String(&'a [u8]),
}

/// Reads the items of one packed string.
#[derive(Clone, Debug)]
pub(super) struct Items<'a> {
    packing: Packing,
    /// The unread bytes, without the end marker.
    rest: &'a [u8],
    /// The width in bytes of the integers of an intset.
    width: usize,
    /// The number of items that the header declares, or `None` if that number is too large for the header.
    count: Option<usize>,
    taken: usize,
}

impl<'a> Item<'a> {
    /// Returns the item as a string. An integer is formatted in decimal.
    pub(super) fn text<'b>(self, digits: &'b mut itoa::Buffer) -> &'b [u8]
    where
        'a: 'b,
    {
        match self {
            Self::Integer(number) => digits.format(number).as_bytes(),
            Self::String(string) => string,
        }
    }
}

impl<'a> Items<'a> {
    pub(super) fn new(packing: Packing, bytes: &'a [u8]) -> Option<Self> {
        let (mut head, mut width) = (Fields::of(bytes), 0);
        let count = match packing {
            Packing::Intset => {
                width = head.u32().filter(|width| [2, 4, 8].contains(width))? as usize;
                Some(head.u32()? as usize)
            }
            Packing::Listpack | Packing::Ziplist => {
                head.u32().filter(|size| *size as usize == bytes.len())?;
                if packing == Packing::Ziplist {
                    head.u32()?;
                }
                Some(head.u16()?).filter(|count| *count < u16::MAX).map(usize::from)
            }
            Packing::Zipmap => Some(head.u8()?)
                .filter(|count| *count < LONG_SIZE)
                .map(|pairs| 2 * usize::from(pairs)),
        };
        let end: &[u8] = if packing == Packing::Intset { &[] } else { &[END] };
        Some(Self { packing, rest: head.rest()?.strip_suffix(end)?, width, count, taken: 0 })
    }

    /// Whether all items have been read. If the header declares a different number, this stays false and the next read
    /// fails.
    pub(super) fn is_done(&self) -> bool {
        self.rest.is_empty() && self.count.is_none_or(|count| count == self.taken)
    }

    pub(super) fn item(&mut self) -> Option<Item<'a>> {
        self.taken += 1;
        match self.packing {
            Packing::Intset => self.signed(self.width),
            Packing::Listpack => self.of_listpack(),
            Packing::Ziplist => self.of_ziplist(),
            Packing::Zipmap => self.of_zipmap(),
        }
    }

    pub(super) fn integer(&mut self) -> Option<i64> {
        match self.item()? {
            Item::Integer(number) => Some(number),
            Item::String(digits) => integer(digits),
        }
    }

    fn of_listpack(&mut self) -> Option<Item<'a>> {
        let (before, tag) = (self.rest.len(), self.byte()?);
        let item = match tag {
            0..0x80 => Item::Integer(tag.into()),
            0x80..0xc0 => self.string(usize::from(tag - 0x80))?,
            // A signed integer of 13 bits.
            0xc0..0xe0 => Item::Integer((i16::from_be_bytes([tag, self.byte()?]) << 3 >> 3).into()),
            0xe0..0xf0 => {
                let size = u16::from_be_bytes([tag - 0xe0, self.byte()?]);
                self.string(size.into())?
            }
            0xf0 => {
                let size = u32::from_le_bytes(self.array()?);
                self.string(size as usize)?
            }
            0xf1..=0xf3 => self.signed(usize::from(tag - 0xf1) + 2)?,
            0xf4 => self.signed(8)?,
            _ => return None,
        };
        // The item's size follows it, with seven bits in each byte, the highest first. Servers differ in how many bytes
        // they use at the boundaries.
        let (size, mut again) = ((before - self.rest.len()) as u64, 0);
        for _ in 0..5 {
            again = again << 7 | u64::from(self.byte()? & 0x7f);
            if again == size {
                return Some(item);
            }
        }
        None
    }

    fn of_ziplist(&mut self) -> Option<Item<'a>> {
        self.size()?;
        let size = match self.byte()? {
            tag @ 0..0x40 => tag.into(),
            tag @ 0x40..0x80 => u16::from_be_bytes([tag - 0x40, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?) as usize,
            0xfe => return self.signed(1),
            0xc0 => return self.signed(2),
            0xf0 => return self.signed(3),
            0xd0 => return self.signed(4),
            0xe0 => return self.signed(8),
            tag @ 0xf1..=0xfd => return Some(Item::Integer((tag - 0xf1).into())),
            _ => return None,
        };
        self.string(size)
    }

    fn of_zipmap(&mut self) -> Option<Item<'a>> {
        let size = self.size()?;
        let spare = if self.taken.is_multiple_of(2) { self.byte()? } else { 0 };
        let item = self.string(size)?;
        self.string(spare.into()).map(|_| item)
    }

    fn size(&mut self) -> Option<usize> {
        match self.byte()? {
            END => None,
            LONG_SIZE => Some(u32::from_le_bytes(self.array()?) as usize),
            size => Some(size.into()),
        }
    }

    /// Reads a signed integer of 1 to 8 bytes.
    fn signed(&mut self, width: usize) -> Option<Item<'a>> {
        let mut wide = [0; 8];
        wide.get_mut(8 - width..)?.copy_from_slice(self.rest.split_off(..width)?);
        Some(Item::Integer(i64::from_le_bytes(wide) >> (8 * (8 - width))))
    }

    fn string(&mut self, size: usize) -> Option<Item<'a>> {
        self.rest.split_off(..size).map(Item::String)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.rest.split_off(..N)?.try_into().ok()
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }
}

/// Writes a ziplist as an RDB string. It may have at most 65,534 items.
pub(super) fn ziplist(items: &[&[u8]], out: &mut impl Output) {
    let mut measured = Size(ZIPLIST_HEAD_SIZE);
    let last_size = ziplist_items(items, &mut measured);
    let (size, last_at) = (measured.0 + 1, measured.0 - last_size);
    let mut head = [0; ZIPLIST_HEAD_SIZE];
    head[..4].copy_from_slice(&(size as u32).to_le_bytes());
    head[4..8].copy_from_slice(&(last_at as u32).to_le_bytes());
    head[8..].copy_from_slice(&(items.len() as u16).to_le_bytes());
    if out.wants_joined(size) {
        let mut joined = Vec::with_capacity(size);
        joined.put(&head);
        ziplist_items(items, &mut joined);
        joined.push(END);
        string(&joined, out);
    } else {
        number(size as u64, out);
        out.put(&head);
        ziplist_items(items, out);
        out.put(&[END]);
    }
}

/// Returns the size of the last item.
fn ziplist_items(items: &[&[u8]], out: &mut impl Output) -> usize {
    let mut size = 0;
    for item in items {
        let [a, b, c, d] = (size as u32).to_le_bytes();
        let before: &[u8] =
            if size < usize::from(LONG_SIZE) { &[a] } else { &[LONG_SIZE, a, b, c, d] };
        let value = integer(item);
        let digits = value.unwrap_or(0).to_le_bytes();
        let [a, b, c, d] = (item.len() as u32).to_be_bytes();
        let (tag, content): (&[u8], &[u8]) = match (value, item.len()) {
            (Some(small @ 0..=12), _) => (&[0xf1 + small as u8], &[]),
            (Some(-0x80..0x80), _) => (&[0xfe], &digits[..1]),
            (Some(-0x8000..0x8000), _) => (&[0xc0], &digits[..2]),
            (Some(-0x80_0000..0x80_0000), _) => (&[0xf0], &digits[..3]),
            (Some(-0x8000_0000..0x8000_0000), _) => (&[0xd0], &digits[..4]),
            (Some(_), _) => (&[0xe0], &digits),
            (None, 0..0x40) => (&[d], item),
            (None, 0x40..0x4000) => (&[0x40 + c, d], item),
            (None, _) => (&[0x80, a, b, c, d], item),
        };
        [before, tag, content].into_iter().for_each(|bytes| out.put(bytes));
        size = before.len() + tag.len() + content.len();
    }
    size
}

/// Writes the items of a listpack.
pub(super) struct Listpack<'o, O> {
    out: &'o mut O,
    count: usize,
    /// See `Receiver::pads_listpacks`.
    is_padded: bool,
}

impl Listpack<'_, Size> {
    /// Returns the size of a listpack with the items so far.
    pub(super) const fn size(&self) -> usize {
        LISTPACK_HEAD_SIZE + self.out.0 + 1
    }
}

impl<'o, O: Output> Listpack<'o, O> {
    pub(super) const fn new(is_padded: bool, out: &'o mut O) -> Self {
        Self { out, count: 0, is_padded }
    }

    /// Begins a listpack. `measured` has been given the items that are going to follow.
    pub(super) fn begin(measured: &Listpack<'_, Size>, out: &'o mut O) -> Self {
        out.put(&(measured.size() as u32).to_le_bytes());
        out.put(&u16::try_from(measured.count).unwrap_or(u16::MAX).to_le_bytes());
        Self::new(measured.is_padded, out)
    }

    pub(super) fn integer(&mut self, number: i64) {
        match (u8::try_from(number), i16::try_from(number)) {
            (Ok(small @ 0..0x80), _) => self.item(&[small], &[]),
            (_, Ok(short)) => self.item(&[0xf1], &short.to_le_bytes()),
            _ => self.item(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        let [a, b, c, d] = (string.len() as u32).to_le_bytes();
        match string.len() {
            0..0x40 => self.item(&[0x80 + a], string),
            0x40..0x1000 => self.item(&[0xe0 + b, a], string),
            _ => self.item(&[0xf0, a, b, c, d], string),
        }
    }

    pub(super) fn finish(self) {
        self.out.put(&[END]);
    }

    fn item(&mut self, tag: &[u8], content: &[u8]) {
        self.out.put(tag);
        self.out.put(content);
        let size = tag.len() + content.len();
        let more = ((size + usize::from(self.is_padded && size > 0x7f)) | 1).ilog2() / 7;
        self.out.put(&[(size >> (7 * more)) as u8]);
        (0..more).rev().for_each(|at| self.out.put(&[(size >> (7 * at)) as u8 | 0x80]));
        self.count += 1;
    }
}

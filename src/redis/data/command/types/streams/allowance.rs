//! MAXCOUNT and MAXSIZE, which limit the reply of XREAD or XREADGROUP across all of its streams.
//!
//! MAXSIZE counts the bytes of the reply in RESP, and stops the reply once it has reached that size. So the last entry
//! may exceed it, and a reply always has at least one. As in Redis, the header of an array counts only after the
//! array's last element, and a stream whose name reaches the limit is listed without entries.

use super::{entries::Entry, id::Id};
use base::proto::Style;

/// The size of the smallest entry in a reply: a deleted one with the ID 0-1, in RESP3.
const ENTRY_SIZE_MIN: usize = 16;

/// The limits of a reply, and how much of them its streams have used so far.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    count_max: usize,
    size_max: Option<usize>,
    is_resp3: bool,
    count: usize,
    size: usize,
}

/// The forms that an entry has in a reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum Listed<'a> {
    /// With CLAIM: the entry, its idle time and its number of earlier deliveries.
    Claimed(Entry<'a>, u64, u64),
    /// A pending entry that the stream no longer has.
    Deleted(Id),
    Plain(Entry<'a>),
}

impl Allowance {
    /// Returns `None` if the request has neither limit.
    #[inline]
    pub(super) fn new(
        count_max: Option<usize>,
        size_max: Option<usize>,
        style: Style,
    ) -> Option<Self> {
        count_max.or(size_max)?;
        let (count_max, is_resp3) = (count_max.unwrap_or(usize::MAX), style == Style::Resp3);
        Some(Self { count_max, size_max, is_resp3, count: 0, size: 0 })
    }

    /// Whether the reply is complete.
    pub(super) fn is_spent(self) -> bool {
        self.count == self.count_max
            || (self.count > 0 && self.size_max.is_some_and(|size_max| self.size >= size_max))
    }

    /// Returns an upper bound for the number of entries that the reply can still take.
    pub(super) fn count_left(self) -> usize {
        if self.is_spent() {
            return 0;
        }
        let fitting = |size_max: usize| size_max.saturating_sub(self.size) / ENTRY_SIZE_MIN + 1;
        (self.count_max - self.count).min(self.size_max.map_or(usize::MAX, fitting))
    }

    /// Adds the stream `key` to the reply, and returns how many of its `len` entries fit. They are read only for
    /// MAXSIZE.
    pub(super) fn take<'a>(
        &mut self,
        key: &[u8],
        len: usize,
        entries: impl Iterator<Item = Listed<'a>>,
    ) -> usize {
        let before = self.count;
        if self.size_max.is_none() {
            self.count += len.min(self.count_left());
            return self.count - before;
        }
        self.size += if self.is_resp3 { 0 } else { line_size(2) } + bulk_size(key.len());
        for entry in entries {
            if self.is_spent() {
                break;
            }
            self.size += self.size_of(entry);
            self.count += 1;
        }
        self.size += line_size((self.count - before) as u64);
        self.count - before
    }

    fn size_of(self, listed: Listed<'_>) -> usize {
        match listed {
            Listed::Claimed(entry, idle_ms, deliveries) => {
                self.size_of(Listed::Plain(entry)) + line_size(idle_ms) + line_size(deliveries)
            }
            Listed::Deleted(id) => {
                let null = if self.is_resp3 { "_\r\n" } else { "*-1\r\n" };
                line_size(2) + id_size(id) + null.len()
            }
            Listed::Plain(entry) => {
                let words = entry.fields().flat_map(<[_; 2]>::from);
                let fields: usize = words.map(|word| bulk_size(word.len())).sum();
                line_size(2) + id_size(entry.id) + line_size(2 * entry.len as u64) + fields
            }
        }
    }
}

fn id_size(id: Id) -> usize {
    bulk_size(digits(id.ms) + 1 + digits(id.seq))
}

fn bulk_size(len: usize) -> usize {
    line_size(len as u64) + len + 2
}

/// Returns the size of an integer, or of the header of an array or a string: a type byte, the digits and CRLF.
fn line_size(number: u64) -> usize {
    1 + digits(number) + 2
}

fn digits(number: u64) -> usize {
    number.checked_ilog10().map_or(1, |log| log as usize + 1)
}

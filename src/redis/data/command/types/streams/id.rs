//! The ID of a stream entry, and its text form in requests and replies.

use crate::command::{
    error::CommandError::{self, Fixed},
    types::words::{Checked, Reply},
};

const INVALID: CommandError<'static> =
    Fixed("ERR Invalid stream ID specified as stream command argument");
/// The length of the longest ID text that Redis parses, regardless of its digits.
const TEXT_SIZE_MAX: usize = 127;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub(crate) ms: u64,
    pub(crate) seq: u64,
}

impl Id {
    pub(crate) const MIN: Self = Self { ms: 0, seq: 0 };
    pub(crate) const MAX: Self = Self { ms: u64::MAX, seq: u64::MAX };

    pub(super) fn next(self) -> Option<Self> {
        self.bits().checked_add(1).map(Self::from_bits)
    }

    pub(super) fn previous(self) -> Option<Self> {
        self.bits().checked_sub(1).map(Self::from_bits)
    }

    /// Parses `ms-seq`, or `ms` alone, which means sequence number 0.
    pub(super) fn parse<'a>(text: &[u8]) -> Checked<'a, Self> {
        Self::parse_with(text, 0)
    }

    /// Like `parse`, but also accepts `-` and `+` for the smallest and the greatest ID.
    pub(super) fn parse_or_limit<'a>(text: &[u8]) -> Checked<'a, Self> {
        Self::parse_or_limit_with(text, 0)
    }

    /// Parses the start of a range. A leading `(` excludes the given ID.
    pub(super) fn parse_start<'a>(text: &[u8]) -> Checked<'a, Self> {
        let Some(text) = text.strip_prefix(b"(") else { return Self::parse_or_limit(text) };
        Self::parse(text)?.next().ok_or(Fixed("ERR invalid start ID for the interval"))
    }

    /// Parses the end of a range. `ms` alone means the greatest sequence number, and a leading `(` excludes the given
    /// ID.
    pub(super) fn parse_end<'a>(text: &[u8]) -> Checked<'a, Self> {
        let Some(text) = text.strip_prefix(b"(") else {
            return Self::parse_or_limit_with(text, u64::MAX);
        };
        let before = Self::parse_with(text, u64::MAX)?.previous();
        before.ok_or(Fixed("ERR invalid end ID for the interval"))
    }

    #[inline]
    pub(super) fn write(self, reply: Reply<'_, '_>) {
        self.with_text(|text| reply.bulk(text));
    }

    #[inline(always)]
    pub(super) fn with_text(self, show: impl FnOnce(&[u8])) {
        let (mut text, mut digits) = ([b'-'; 41], itoa::Buffer::new());
        let ms = digits.format(self.ms).as_bytes();
        let dash = ms.len();
        text[..dash].copy_from_slice(ms);
        let seq = digits.format(self.seq).as_bytes();
        let end = dash + 1 + seq.len();
        text[dash + 1..end].copy_from_slice(seq);
        show(&text[..end]);
    }

    fn parse_or_limit_with<'a>(text: &[u8], missing_seq: u64) -> Checked<'a, Self> {
        match text {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_with(text, missing_seq),
        }
    }

    fn parse_with<'a>(text: &[u8], missing_seq: u64) -> Checked<'a, Self> {
        let text = Some(text).filter(|text| text.len() <= TEXT_SIZE_MAX);
        let text = text.and_then(|text| str::from_utf8(text).ok()).ok_or(INVALID)?;
        let number = |digits: &str| digits.trim_ascii_start().parse().map_err(|_| INVALID);
        match text.split_once('-') {
            Some((ms, seq)) => Ok(Self { ms: number(ms)?, seq: number(seq)? }),
            None => Ok(Self { ms: number(text)?, seq: missing_seq }),
        }
    }

    const fn bits(self) -> u128 {
        (self.ms as u128) << 64 | self.seq as u128
    }

    const fn from_bits(bits: u128) -> Self {
        Self { ms: (bits >> 64) as u64, seq: bits as u64 }
    }
}

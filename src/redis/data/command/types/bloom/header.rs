//! The dimensions of a filter and its sub-filters, and their encoding as the first chunk of BF.SCANDUMP.
//!
//! ```text
//!   items u64, sub-filters u32, flags u32, expansion u32
//!   for each sub-filter: bytes u64, bits u64, items u64, error rate f64, bits per item f64, hashes u32,
//!                        capacity u64, a zero byte
//! ```
//! All numbers are little-endian.

use std::f64::consts::LN_2;

/// The flags of every filter that a current Redis creates. Filters with other flags hash differently.
const SCALING: u32 = 5;
const NON_SCALING: u32 = 13;
/// The square of ln 2, rounded so that the bits per item equal those that Redis reports.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;
/// The smallest positive error rate needs this many hash functions.
const HASHES_MAX: u32 = 1075;
/// Each sub-filter has one hash function more than the one before it.
const SUB_FILTERS_MAX: usize = HASHES_MAX as usize;
/// The limit for the bytes, the capacity and the items of a sub-filter. Their sums fit into an `i64`.
const NUMBER_MAX: u64 = 1 << 48;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Header {
    pub(super) flags: u32,
    /// The capacity of a sub-filter, divided by that of the one before it.
    pub(super) expansion: u32,
    /// Not empty in a valid header.
    pub(super) sub_filters: Vec<SubFilter>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct SubFilter {
    /// In bytes.
    pub(super) size: usize,
    pub(super) items: u64,
    pub(super) error_rate: f64,
    pub(super) bits_per_item: f64,
    pub(super) hashes: u32,
    pub(super) capacity: u64,
}

/// What a client chooses for a new filter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parameters {
    pub(super) capacity: u64,
    pub(super) error_rate: f64,
    pub(super) expansion: u32,
    pub(super) scales: bool,
}

impl Parameters {
    pub(super) const DEFAULT: Self =
        Self { capacity: 100, error_rate: 0.01, expansion: 2, scales: true };
}

impl Header {
    /// Returns `None` if the filter would exceed a limit.
    pub(super) fn new(
        Parameters { capacity, error_rate, expansion, scales }: Parameters,
    ) -> Option<Self> {
        // The rates of the sub-filters are a half, a quarter and so on, so their sum stays below the chosen one.
        let (flags, error_rate) =
            if scales { (SCALING, error_rate / 2.0) } else { (NON_SCALING, error_rate) };
        Some(Self { flags, expansion, sub_filters: vec![SubFilter::new(capacity, error_rate)?] })
    }

    pub(super) const fn scales(&self) -> bool {
        self.flags == SCALING
    }

    pub(super) fn items(&self) -> u64 {
        self.sub_filters.iter().map(|sub| sub.items).sum()
    }

    /// Returns the bytes that the bits of all sub-filters take.
    pub(super) fn size(&self) -> usize {
        self.sub_filters.iter().map(|sub| sub.size).sum()
    }

    pub(super) fn last(&self) -> &SubFilter {
        self.sub_filters.last().expect("a valid header has a sub-filter")
    }

    pub(super) fn last_mut(&mut self) -> &mut SubFilter {
        self.sub_filters.last_mut().expect("a valid header has a sub-filter")
    }

    /// Returns the sub-filter that follows the last one, or `None` if it would exceed a limit.
    pub(super) fn next_sub_filter(&self) -> Option<SubFilter> {
        if self.sub_filters.len() == SUB_FILTERS_MAX {
            return None;
        }
        let last = self.last();
        SubFilter::new(last.capacity.checked_mul(self.expansion.into())?, last.error_rate / 2.0)
    }

    pub(super) fn is_valid(&self) -> bool {
        (self.flags == NON_SCALING || (self.scales() && self.expansion > 0))
            && (1..=SUB_FILTERS_MAX).contains(&self.sub_filters.len())
            && self.sub_filters.iter().all(SubFilter::is_valid)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.items().to_le_bytes().to_vec();
        for number in [self.sub_filters.len() as u32, self.flags, self.expansion] {
            out.extend(number.to_le_bytes());
        }
        for sub in &self.sub_filters {
            for number in [sub.size as u64, sub.bits(), sub.items] {
                out.extend(number.to_le_bytes());
            }
            out.extend(sub.error_rate.to_le_bytes());
            out.extend(sub.bits_per_item.to_le_bytes());
            out.extend(sub.hashes.to_le_bytes());
            out.extend(sub.capacity.to_le_bytes());
            out.push(0);
        }
        out
    }

    /// Returns `None` unless the bytes are a valid header.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let items = u64::from_le_bytes(take(bytes)?);
        let count = u32::from_le_bytes(take(bytes)?);
        let header = Self {
            flags: u32::from_le_bytes(take(bytes)?),
            expansion: u32::from_le_bytes(take(bytes)?),
            sub_filters: (0..count).map(|_| SubFilter::decode(bytes)).collect::<Option<_>>()?,
        };
        (bytes.is_empty() && header.is_valid() && header.items() == items).then_some(header)
    }
}

impl SubFilter {
    fn new(capacity: u64, error_rate: f64) -> Option<Self> {
        let bits_per_item = -error_rate.ln() / LN_2_SQUARED;
        let bits = (capacity as f64 * bits_per_item) as usize;
        let size = bits.max(1).div_ceil(64) * 8;
        let hashes = (bits_per_item * LN_2).ceil() as u32;
        Some(Self { size, items: 0, error_rate, bits_per_item, hashes, capacity })
            .filter(Self::is_valid)
    }

    pub(super) const fn bits(&self) -> u64 {
        (self.size as u64).saturating_mul(8)
    }

    fn is_valid(&self) -> bool {
        (1..=NUMBER_MAX).contains(&(self.size as u64))
            && (1..=NUMBER_MAX).contains(&self.capacity)
            && self.items <= NUMBER_MAX
            && (1..=HASHES_MAX).contains(&self.hashes)
            && is_error_rate(self.error_rate)
            && self.bits_per_item.is_finite()
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let size = usize::try_from(u64::from_le_bytes(take(bytes)?)).ok()?;
        let bits = u64::from_le_bytes(take(bytes)?);
        let sub = Self {
            size,
            items: u64::from_le_bytes(take(bytes)?),
            error_rate: f64::from_le_bytes(take(bytes)?),
            bits_per_item: f64::from_le_bytes(take(bytes)?),
            hashes: u32::from_le_bytes(take(bytes)?),
            capacity: u64::from_le_bytes(take(bytes)?),
        };
        (take(bytes)? == [0] && sub.bits() == bits).then_some(sub)
    }
}

pub(super) fn is_error_rate(rate: f64) -> bool {
    rate > 0.0 && rate < 1.0
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

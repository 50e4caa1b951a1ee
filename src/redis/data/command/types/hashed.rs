//! Members ordered by their hashes, which is how large hashes, sets and sorted sets store them.
//!
//! Such an element starts with the [`hash`] of its member. So a member is found by an ordered search, no table is ever
//! rehashed, and a scan cursor is a hash, which stays valid while the collection grows or shrinks, and on another
//! leader.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::words::{Checked, is, number, word};
use crate::{
    command::{
        error::CommandError,
        parse::server::{ONLY_IN_HSCAN, cursor},
        room::{FRAMING_SIZE, Room},
        time_limit::TimeLimit,
    },
    store::strong::Kind,
    tx::Tx,
};
use base::{proto::Args, rng::Rng};

pub(super) const HASH_SIZE: usize = 4;
/// Maximum size of a member whose place is prefetched. A longer one takes longer to hash than to look up.
pub(super) const PREFETCHED_SIZE_MAX: usize = 256;
/// A scan call with more elements than this ends before COUNT if its reply would otherwise get too large.
const LONG_PAGE: usize = 16 * 1024;

#[inline]
pub(super) fn hash(seed: u64, member: &[u8]) -> [u8; HASH_SIZE] {
    (xxh3_64_with_seed(member, seed) as u32).to_be_bytes()
}

/// The arguments of HSCAN, SSCAN and ZSCAN after the key.
pub(super) struct Scan<'a> {
    cursor: u64,
    pattern: Option<&'a [u8]>,
    count: usize,
    reply_size_max: usize,
    /// Whether the reply has the value of each field of a hash.
    pub(super) has_values: bool,
}

impl<'a> Scan<'a> {
    /// Parses only the cursor, which Redis validates before it looks up the key.
    pub(super) fn new(tx: &Tx<'_>, args: Args<'a>) -> Checked<'a, Self> {
        let reply_size_max = tx.limits.reply_size_max;
        Ok(Self {
            cursor: cursor(word(args, 2))?,
            reply_size_max,
            pattern: None,
            count: 10,
            has_values: true,
        })
    }

    /// Parses the options, which Redis validates only if the key exists.
    pub(super) fn with_options(mut self, args: Args<'a>, kind: Kind) -> Checked<'a, Self> {
        let mut at = 3;
        while let Some(option) = args.get(at) {
            match args.get(at + 1) {
                _ if is(option, "novalues") => {
                    (kind == Kind::Hash).then_some(()).ok_or(ONLY_IN_HSCAN)?;
                    self.has_values = false;
                    at += 1;
                    continue;
                }
                Some(pattern) if is(option, "match") => self.pattern = Some(pattern),
                Some(_) if is(option, "count") => {
                    let count =
                        usize::try_from(number(args, at + 1)?).ok().filter(|count| *count > 0);
                    self.count = count.ok_or(CommandError::Syntax)?;
                }
                _ => return Err(CommandError::Syntax),
            }
            at += 2;
        }
        Ok(self)
    }

    /// The time limit for [`Scan::matches`]. The clock is read only for a request that may have a pattern.
    pub(super) fn time_limit(tx: &mut Tx<'_>, args: Args<'_>) -> TimeLimit {
        TimeLimit::of(tx, args.len() > 3)
    }

    pub(super) fn matches(&self, member: &[u8], limit: &mut TimeLimit) -> bool {
        self.pattern.is_none_or(|pattern| limit.matches(pattern, member))
    }

    /// Returns the hash at which the scan resumes.
    pub(super) const fn start(&self) -> [u8; HASH_SIZE] {
        (self.cursor as u32).to_be_bytes()
    }

    /// Returns the next page of `elements`, which start at [`Scan::start`], and the cursor after that page. Each
    /// element has its hash at byte `at`. Elements with the same hash stay on one page.
    pub(super) fn page<'e>(
        &self,
        elements: impl Iterator<Item = &'e [u8]>,
        at: usize,
    ) -> (Vec<&'e [u8]>, u64) {
        let hash_of = |element: &[u8]| {
            element
                .get(at..)
                .and_then(<[u8]>::first_chunk)
                .map_or(0, |hash| u32::from_be_bytes(*hash))
        };
        let mut page: Vec<&[u8]> = Vec::new();
        let mut size = 0;
        for element in elements {
            size += element.len() + 2 * FRAMING_SIZE;
            let is_large = page.len() >= LONG_PAGE && size > self.reply_size_max / 2;
            if (page.len() >= self.count || is_large)
                && page.last().is_some_and(|last| hash_of(last) != hash_of(element))
            {
                return (page, hash_of(element).into());
            }
            page.push(element);
        }
        (page, 0)
    }
}

/// The ranks of the members that SRANDMEMBER, HRANDFIELD or ZRANDMEMBER return.
pub(super) enum RandomRanks {
    Distinct(Vec<usize>),
    /// Ranks that may repeat are not stored, because there may be billions. Each pass draws them again from `seed`.
    Repeating {
        seed: u64,
        len: usize,
        count: usize,
    },
}

impl RandomRanks {
    /// Draws `count` ranks below `len`. With a negative count they may repeat.
    pub(super) fn draw(rng: &mut Rng, len: usize, count: i64) -> Self {
        let wanted = count.unsigned_abs() as usize;
        if count < 0 && len > 0 {
            Self::Repeating { seed: rng.bits(), len, count: wanted }
        } else {
            Self::Distinct(distinct_ranks(rng, len, wanted))
        }
    }

    pub(super) const fn len(&self) -> usize {
        match self {
            Self::Distinct(ranks) => ranks.len(),
            Self::Repeating { count, .. } => *count,
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        let (stored, (seed, len, count)) = match *self {
            Self::Distinct(ref ranks) => (&ranks[..], (0, 0, 0)),
            Self::Repeating { seed, len, count } => (&[][..], (seed, len, count)),
        };
        let mut rng = Rng::new(seed);
        stored.iter().copied().chain((0..count).map(move |_| rng.below(len as u64) as usize))
    }

    /// Checks that the chosen members fit into a reply. `total` is the size of their collection in bytes, and `size_at`
    /// returns the size of the member at a rank.
    pub(super) fn check(
        &self,
        room: Room,
        total: usize,
        size_at: impl Fn(usize) -> usize,
    ) -> Checked<'static, ()> {
        room.check_count(self.len(), 0)?;
        let bound = match self {
            Self::Distinct(_) => total,
            Self::Repeating { count, .. } => count.saturating_mul(total + FRAMING_SIZE),
        };
        room.check(bound, self.iter().map(size_at))
    }
}

/// Returns `count` distinct random ranks below `len`, or all if there are fewer, in ascending order. Every subset is
/// equally likely.
pub(super) fn distinct_ranks(rng: &mut Rng, len: usize, count: usize) -> Vec<usize> {
    let mut below = |bound: usize| rng.below(bound as u64) as usize;
    if count >= len / 4 {
        let mut wanted = count.min(len);
        let takes = |rank: &usize| {
            let is_taken = below(len - rank) < wanted;
            wanted -= usize::from(is_taken);
            is_taken
        };
        return (0..len).filter(takes).collect();
    }
    let mut ranks = Vec::with_capacity(count);
    while ranks.len() < count {
        ranks.extend((ranks.len()..count).map(|_| below(len)));
        ranks.sort_unstable();
        ranks.dedup();
    }
    ranks
}

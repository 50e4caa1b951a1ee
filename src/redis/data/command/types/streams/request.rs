//! The arguments that XREAD and XREADGROUP share, and the outer structure of their replies.
//!
//! The parser and the search for keys, on which ACL checks rely, step through the options with the same function. So a
//! group named `streams` misleads neither.

use super::{
    allowance::Allowance,
    words::{name, not_negative},
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        spec::{Access, Spec},
        types::words::{Checked, Reply, is, number, word},
    },
    tx::Tx,
};
use base::proto::{Args, Style, integer};

const NO_GROUP_HERE: &str =
    "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.";
const NO_NOACK_HERE: &str =
    "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.";
const NO_CLAIM_HERE: &str =
    "ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.";
const BAD_MAXCOUNT: &str = "ERR MAXCOUNT must be a positive integer";
const BAD_MAXSIZE: &str = "ERR MAXSIZE must be a positive integer";
const BELOW_COUNT: &str = "ERR MAXCOUNT must be greater than or equal to COUNT";
const UNBALANCED: &str = "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be \
    specified.";
const UNBALANCED_GROUP: &str = "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be \
    specified.";

#[derive(Clone, Copy, Debug)]
pub(super) struct Request<'a> {
    pub(super) keys: Args<'a>,
    pub(super) ids: Args<'a>,
    /// COUNT: the maximum number of entries from each stream.
    pub(super) count_max: usize,
    /// MAXCOUNT: the maximum number of entries from all streams together.
    total_max: Option<usize>,
    /// MAXSIZE: the number of bytes at which the reply takes no more entries.
    size_max: Option<usize>,
    /// BLOCK: the timeout in milliseconds if the request may block. `Some(None)` means no limit.
    pub(super) wait: Option<Option<u64>>,
    /// GROUP: the names of the group and of the consumer.
    pub(super) reader: Option<(&'a [u8], &'a [u8])>,
    pub(super) needs_ack: bool,
    /// CLAIM: pending entries that have been idle for this long are delivered before the new ones.
    pub(super) idle_min_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keyword {
    Block,
    Claim,
    Count,
    Group,
    MaxCount,
    MaxSize,
    NoAck,
    Streams,
}

impl<'a> Request<'a> {
    pub(super) fn parse(tx: &mut Tx<'_>, args: Args<'a>, has_group: bool) -> Checked<'a, Self> {
        let (keys, count_max) = (args.first(0), usize::MAX);
        let mut request = Self {
            keys,
            ids: keys,
            count_max,
            total_max: None,
            size_max: None,
            wait: None,
            reader: None,
            needs_ack: true,
            idle_min_ms: None,
        };
        for (keyword, at) in options(args) {
            match keyword {
                Keyword::Block => request.wait = Some(timeout(tx, word(args, at))?),
                Keyword::Claim if !has_group => return Err(Fixed(NO_CLAIM_HERE)),
                Keyword::Claim => request.idle_min_ms = Some(idle_time(word(args, at))?),
                Keyword::Count => {
                    request.count_max =
                        Some(not_negative(args, at)?).filter(|n| *n > 0).unwrap_or(count_max);
                }
                Keyword::Group if !has_group => return Err(Fixed(NO_GROUP_HERE)),
                Keyword::Group => request.reader = Some((name(args, at)?, name(args, at + 1)?)),
                Keyword::MaxCount => request.total_max = Some(limit(tx, args, at, BAD_MAXCOUNT)?),
                Keyword::MaxSize => request.size_max = Some(limit(tx, args, at, BAD_MAXSIZE)?),
                Keyword::NoAck if !has_group => return Err(Fixed(NO_NOACK_HERE)),
                Keyword::NoAck => request.needs_ack = false,
                Keyword::Streams if (args.len() - at) % 2 == 1 => {
                    return Err(Fixed(if has_group { UNBALANCED_GROUP } else { UNBALANCED }));
                }
                Keyword::Streams => {
                    let (rest, half) = (args.from(at), (args.len() - at) / 2);
                    return Ok(Self { keys: rest.first(half), ids: rest.from(half), ..request });
                }
            }
        }
        Err(CommandError::Syntax)
    }

    /// Returns what MAXCOUNT and MAXSIZE allow the reply, or `None` if the request has neither.
    #[inline]
    pub(super) fn allowance(&self, style: Style) -> Checked<'a, Option<Allowance>> {
        let has_count = self.count_max != usize::MAX;
        if self.total_max.is_some_and(|total_max| has_count && total_max < self.count_max) {
            return Err(Fixed(BELOW_COUNT));
        }
        Ok(Allowance::new(self.total_max, self.size_max, style))
    }
}

pub(super) fn find_keys(args: Args<'_>) -> Vec<(usize, Access)> {
    let first = options(args).find(|(keyword, _)| *keyword == Keyword::Streams);
    let first = first.map(|(_, at)| at).filter(|at| (args.len() - at).is_multiple_of(2));
    let places = first.map_or(0..0, |at| at..at + (args.len() - at) / 2);
    places.map(|at| (at, Access::Read)).collect()
}

/// Whether a request of any command may block on a key. XREAD and XREADGROUP do so only with BLOCK.
#[inline]
#[must_use]
pub fn may_block(called: &Spec, args: Args<'_>) -> bool {
    let has_block = || options(args).any(|(keyword, _)| keyword == Keyword::Block);
    called.blocks && (!called.name.starts_with("xread") || has_block())
}

/// Writes the header of a reply that covers this many streams.
pub(super) fn begin_reply(streams: usize, reply: Reply<'_, '_>) {
    if reply.style() == Style::Resp3 { reply.map(streams) } else { reply.array(streams) }
}

/// Writes the header of one stream's part of the reply. An array of entries must follow.
pub(super) fn begin_stream(key: &[u8], reply: Reply<'_, '_>) {
    if reply.style() != Style::Resp3 {
        reply.array(2);
    }
    reply.bulk(key);
}

/// Iterates over the options, each with the index of its first value. Stops at an argument that is not an option, or at
/// an option that lacks values.
fn options(args: Args<'_>) -> impl Iterator<Item = (Keyword, usize)> {
    const ALL: [(&str, Keyword, usize); 8] = [
        ("block", Keyword::Block, 1),
        ("count", Keyword::Count, 1),
        ("group", Keyword::Group, 2),
        ("noack", Keyword::NoAck, 0),
        ("streams", Keyword::Streams, 1),
        ("claim", Keyword::Claim, 1),
        ("maxcount", Keyword::MaxCount, 1),
        ("maxsize", Keyword::MaxSize, 1),
    ];
    let mut at = 1;
    std::iter::from_fn(move || {
        let (_, keyword, values) = ALL.into_iter().find(|(text, ..)| is(word(args, at), text))?;
        let first = at + 1;
        at = first + values;
        (at <= args.len()).then_some((keyword, first))
    })
}

/// Parses the value of MAXCOUNT or MAXSIZE. `error` is returned if it is not positive.
fn limit<'a>(
    tx: &mut Tx<'_>,
    args: Args<'_>,
    at: usize,
    error: &'static str,
) -> Checked<'a, usize> {
    // A follower of the last release finds no keys behind these options, and so checks no permissions for them.
    tx.check_upgraded()?;
    usize::try_from(number(args, at)?).ok().filter(|limit| *limit > 0).ok_or(Fixed(error))
}

fn idle_time<'a>(text: &[u8]) -> Checked<'a, u64> {
    let ms = integer(text).ok_or(Fixed("ERR min-idle-time is not an integer or out of range"))?;
    u64::try_from(ms).map_err(|_| Fixed("ERR min-idle-time must be a positive integer"))
}

/// Parses a timeout in milliseconds. Returns `None` for 0, which means no limit.
fn timeout<'a>(tx: &Tx<'_>, text: &[u8]) -> Checked<'a, Option<u64>> {
    let ms = integer(text).ok_or(Fixed("ERR timeout is not an integer or out of range"))?;
    let ms = u64::try_from(ms).map_err(|_| Fixed("ERR timeout is negative"))?;
    i64::try_from(ms.saturating_add(tx.options.wall_ms))
        .map_err(|_| Fixed("ERR timeout is out of range"))?;
    Ok((ms > 0).then_some(ms))
}

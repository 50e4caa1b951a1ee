//! The messages between members about the strong databases. Each is encoded as its kind (u8), followed by its fields in
//! order. Integers are little-endian.

use base::record::{
    NodeId,
    fields::{Body, Fields},
};
use base::time::Millis;
use data::{
    command::eviction::Policy,
    tx::{Lookups, Replies},
};
use raft::Term;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    /// An encoded [`raft::Message`].
    Raft(&'a [u8]),
    /// Encoded requests that only the leader of `term` may run (L6).
    Forward {
        term: Term,
        incarnation: u64,
        number: u64,
        is_behind: bool,
        wait: Option<Waited<'a>>,
        requests: &'a [u8],
    },
    /// A forwarded blocking command is blocked at the leader. `memo` is the state that it saved when it blocked.
    Waits { incarnation: u64, number: u64, memo: &'a [u8] },
    /// The reply to a forwarded blocking command is not wanted any more.
    Gone { incarnation: u64, number: u64 },
    /// The replies to forwarded requests, for a lagging member: see [`encode_replies`].
    Replies { incarnation: u64, number: u64, replies: &'a [u8] },
    /// A leader of protocol 18 will be silent for a while: see [`super::upgrade`].
    Busy { term: Term },
    /// The leader may be silent for `span`. This replaces its earlier notices: see [`super::upgrade`].
    Holds { term: Term, span: Millis },
    /// The leader is receiving many bytes of requests, which may delay the pings of their sender. Added in protocol 19.
    Receiving,
    /// An encoded configuration that the leader should append.
    Suggest(&'a [u8]),
    /// An operator asks the leader of `term` to transfer leadership to `to`, or to any member if that is None. Added in
    /// protocol 19.
    Transfer { term: Term, to: Option<NodeId> },
    /// The next part of the leader's snapshot with this number, in the format of a checkpoint.
    Copy { term: Term, number: u64, part: &'a [u8] },
    /// The follower has received `size` bytes of the snapshot with this number.
    Copied { number: u64, size: u64 },
    /// The follower does not need the snapshot with this number, or can't load it at the moment.
    Declined { number: u64 },
    /// The hashes of keys that the clients of a follower have used, u64 each.
    Used(&'a [u8]),
    /// The number of the sender's clients that have [subscribed](super::subscriptions) to each channel or pattern.
    /// Covers all names if `is_whole`, and otherwise only the changed counts.
    Subscriptions { incarnation: u64, number: u64, is_whole: bool, counts: &'a [u8] },
    /// The memory limit that a follower exceeds, and the name of its eviction policy.
    Limit { size: u64, policy: Policy },
}

/// The state of a blocking command: how long it has been blocked, whether it must stop blocking, and what it saved when
/// it blocked. A message that carries this has its own kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Waited<'a> {
    pub(crate) ms: u64,
    pub(crate) is_over: bool,
    pub(crate) memo: Option<&'a [u8]>,
}

impl<'a> Waited<'a> {
    pub(crate) fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        out.u64(self.ms)
            .flag(self.is_over)
            .flag(self.memo.is_some())
            .long(self.memo.unwrap_or_default())
    }

    pub(crate) fn decode(fields: &mut Fields<'a>) -> Option<Self> {
        let (ms, is_over, has_memo, memo) =
            (fields.u64()?, fields.flag()?, fields.flag()?, fields.long()?);
        Some(Self { ms, is_over, memo: has_memo.then_some(memo) })
    }
}

impl<'a> Message<'a> {
    /// Whether the message is sent back on the link that its receiver has dialed. Such messages are short.
    pub(super) const fn is_answer(&self) -> bool {
        matches!(self, Self::Copied { .. } | Self::Declined { .. } | Self::Receiving)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let out = Body::of(out);
        match *self {
            Self::Raft(bytes) => out.u8(1).rest(bytes),
            Self::Forward { term, incarnation, number, is_behind, wait, requests } => {
                let out = out
                    .u8(if wait.is_some() { 10 } else { 2 })
                    .u64(term.0)
                    .u64(incarnation)
                    .u64(number)
                    .flag(is_behind);
                wait.iter().fold(out, |out, wait| wait.encode(out)).rest(requests)
            }
            Self::Waits { incarnation, number, memo } => {
                out.u8(11).u64(incarnation).u64(number).rest(memo)
            }
            Self::Gone { incarnation, number } => out.u8(12).u64(incarnation).u64(number),
            Self::Replies { incarnation, number, replies } => {
                out.u8(3).u64(incarnation).u64(number).rest(replies)
            }
            Self::Busy { term } => out.u8(4).u64(term.0),
            Self::Holds { term, span } => out.u8(13).u64(term.0).u64(span.0),
            Self::Receiving => out.u8(16),
            Self::Suggest(map) => out.u8(5).rest(map),
            Self::Transfer { term, to } => to.into_iter().fold(out.u8(17).u64(term.0), Body::node),
            Self::Copy { term, number, part } => out.u8(6).u64(term.0).u64(number).rest(part),
            Self::Copied { number, size } => out.u8(7).u64(number).u64(size),
            Self::Declined { number } => out.u8(8).u64(number),
            Self::Limit { size, policy } => {
                out.u8(15).u64(size).rest(policy.to_string().as_bytes())
            }
            Self::Used(keys) => out.u8(9).rest(keys),
            Self::Subscriptions { incarnation, number, is_whole, counts } => {
                out.u8(14).u64(incarnation).u64(number).flag(is_whole).rest(counts)
            }
        };
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(bytes);
        let message = match fields.u8()? {
            1 => Self::Raft(fields.rest()?),
            kind @ (2 | 10) => Self::Forward {
                term: Term(fields.u64()?),
                incarnation: fields.u64()?,
                number: fields.u64()?,
                is_behind: fields.flag()?,
                wait: if kind == 2 { None } else { Some(Waited::decode(&mut fields)?) },
                requests: fields.rest()?,
            },
            3 => Self::Replies {
                incarnation: fields.u64()?,
                number: fields.u64()?,
                replies: fields.rest()?,
            },
            4 => Self::Busy { term: Term(fields.u64()?) },
            5 => Self::Suggest(fields.rest()?),
            6 => Self::Copy {
                term: Term(fields.u64()?),
                number: fields.u64()?,
                part: fields.rest()?,
            },
            7 => Self::Copied { number: fields.u64()?, size: fields.u64()? },
            8 => Self::Declined { number: fields.u64()? },
            9 => Self::Used(fields.rest()?),
            11 => Self::Waits {
                incarnation: fields.u64()?,
                number: fields.u64()?,
                memo: fields.rest()?,
            },
            12 => Self::Gone { incarnation: fields.u64()?, number: fields.u64()? },
            13 => Self::Holds { term: Term(fields.u64()?), span: Millis(fields.u64()?) },
            14 => Self::Subscriptions {
                incarnation: fields.u64()?,
                number: fields.u64()?,
                is_whole: fields.flag()?,
                counts: fields.rest()?,
            },
            15 => Self::Limit {
                size: fields.u64()?,
                policy: str::from_utf8(fields.rest()?).ok()?.parse().ok()?,
            },
            16 => Self::Receiving,
            17 => Self::Transfer {
                term: Term(fields.u64()?),
                to: if fields.is_empty() { None } else { Some(fields.node()?) },
            },
            _ => return None,
        };
        fields.is_empty().then_some(message)
    }
}

/// Returns the name, for traces, of a message reassembled from [`Frame::Strong`](crate::wire::Frame::Strong) parts, or
/// None if it can't be decoded. No frame has one of these names.
#[must_use]
pub fn name_of_message(bytes: &[u8]) -> Option<&'static str> {
    Some(match Message::decode(bytes)? {
        Message::Raft(bytes) => match raft::Message::decode(bytes)?.body {
            raft::Body::Ack(_) => "AppendAck",
            raft::Body::Append(append) if append.entries.is_empty() => "Heartbeat",
            raft::Body::Append(_) => "Append",
            raft::Body::Ask { .. } => "Ask",
            raft::Body::Campaign(campaign) if campaign.is_pre_vote => "PreCampaign",
            raft::Body::Campaign(_) => "Campaign",
            raft::Body::Outdated => "Outdated",
            raft::Body::ReadIndex { .. } => "ReadIndex",
            raft::Body::Stand => "Stand",
            raft::Body::Vote(vote) if vote.is_pre_vote => "PreVote",
            raft::Body::Vote(_) => "Vote",
        },
        Message::Forward { .. } => "Forward",
        Message::Replies { .. } => "Replies",
        Message::Waits { .. } => "Waits",
        Message::Gone { .. } => "Gone",
        Message::Busy { .. } => "Busy",
        Message::Holds { .. } => "Holds",
        Message::Receiving => "Receiving",
        Message::Suggest(_) => "Suggest",
        Message::Transfer { .. } => "Transfer",
        Message::Copy { .. } => "Snapshot",
        Message::Copied { .. } => "SnapshotAck",
        Message::Declined { .. } => "Declined",
        Message::Used(_) => "Used",
        Message::Limit { .. } => "Limit",
        Message::Subscriptions { .. } => "Subscriptions",
    })
}

/// Encodes hits (u32), misses (u32), and then each reply preceded by its size (u32).
pub(crate) fn encode_replies(replies: &Replies, out: &mut Vec<u8>) {
    let head = Body::of(out).u32(replies.lookups.hits).u32(replies.lookups.misses);
    (0..replies.len()).fold(head, |out, at| out.long(replies.bytes(at, at + 1)));
}

pub(crate) fn decode_replies(bytes: &[u8]) -> Option<Replies> {
    let (mut fields, mut replies) = (Fields::of(bytes), Replies::default());
    replies.lookups = Lookups { hits: fields.u32()?, misses: fields.u32()? };
    while !fields.is_empty() {
        replies.push(fields.long()?);
    }
    Some(replies)
}

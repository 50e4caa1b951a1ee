//! The messages between members about the strong databases.

use base::record::NodeId;
use data::{
    command::eviction::Policy,
    tx::{Holdups, Lookups, Replies},
};
use net::encoding::{self, Body, Encoding, Plain, Rest, Trailing};
use raft::{Position, Term};

net::messages! {
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) enum Message<'a> {
        /// An encoded [`raft::Message`].
        1 Raft(message: &'a [u8] as Rest),
        /// Encoded requests that only the leader of `term` may run (L6).
        Forward {
            term: Term,
            incarnation: u64,
            number: u64,
            is_behind: bool,
            wait: Option<BlockProgress<'a>>,
            requests: &'a [u8],
        } = {
            2 (term, incarnation, number, is_behind, requests as Rest)
                => Message::Forward { term, incarnation, number, is_behind, wait: None, requests },
            10 (term, incarnation, number, is_behind, wait, requests as Rest)
                => Message::Forward { term, incarnation, number, is_behind, wait: Some(wait), requests },
        },
        /// A forwarded blocking command is blocked at the leader. `saved` is the state that it saved when it blocked.
        11 Blocked { incarnation: u64, number: u64, saved: &'a [u8] as Rest },
        /// The reply to a forwarded blocking command is not wanted any more.
        12 Gone { incarnation: u64, number: u64 },
        /// The replies to forwarded requests, for a lagging member: see [`ReplyList`].
        3 Replies { incarnation: u64, number: u64, replies: &'a [u8] as Rest },
        /// There is [progress](crate::progress) without a commit. A leader also sends this while it receives many
        /// bytes of requests, which may delay the pings of their sender. Between members without a leader, it reports
        /// an election that waits for the sender's disk.
        16 Progress,
        /// An encoded configuration that the leader should append.
        5 Suggest(configuration: &'a [u8] as Rest),
        /// An operator asks the leader of `term` to transfer leadership to `to`, or to any member if that is None.
        17 Transfer { term: Term, to: Option<NodeId> as Trailing },
        /// The next part of the leader's snapshot with this number, in the format of a checkpoint.
        6 Snapshot { term: Term, number: u64, part: &'a [u8] as Rest },
        /// The follower has received `size` bytes of the snapshot with this number.
        7 SnapshotAck { number: u64, size: u64 },
        /// The follower does not need the snapshot with this number, or can't load it at the moment.
        8 Declined { number: u64 },
        /// The hashes of keys that the clients of a follower have used, u64 each.
        9 Used(hashes: &'a [u8] as Rest),
        /// The number of the sender's clients that have [subscribed](crate::pubsub::subscriptions) to each
        /// channel or pattern. Covers all names if `is_whole`, and otherwise only the changed counts.
        14 Subscriptions { incarnation: u64, number: u64, is_whole: bool, counts: &'a [u8] as Rest },
        /// The memory limit that a follower exceeds, and the name of its eviction policy.
        15 Limit { size: u64, policy: Policy as PolicyName },
        /// The encoded [`raft::TermStarts`] of the leader of `term`. It precedes the leader's entries on each link.
        18 TermStarts { term: Term, starts: &'a [u8] as Rest },
        /// The sender's encoded report in a [merge](crate::replication::merge) of damaged logs.
        19 LogReport(report: &'a [u8] as Rest),
        /// Asks for the detached entries of `term` that follow `previous`.
        20 WantEntries { previous: Position, term: Term },
        /// The first of those entries, as the log stores them, or none if they can't be read.
        21 Entries(stored: &'a [u8] as Rest),
    }

    /// The state of a blocking command: how long it has been blocked, whether it must stop blocking, and what it saved
    /// when it blocked.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct BlockProgress<'a> {
        pub ms: u64,
        pub is_expired: bool,
        pub saved: Option<&'a [u8]> as SavedState,
    }
}

/// An eviction policy by its name.
struct PolicyName;
/// A flag, and then a size and bytes even if the flag is not set.
struct SavedState;
/// The numbers of hits and misses, and then each reply preceded by its size. The size `u32::MAX` may
/// come before the replies. It is followed by their [execution times](data::tx::Timing), and by optional [`Holdups`].
pub struct ReplyList;

/// A size that no reply has.
const TIMED: u32 = u32::MAX;

net::encodings! {
    Policy as PolicyName:
        |policy, out| out.rest(policy.to_string().as_bytes()),
        |fields| str::from_utf8(fields.rest()?).ok()?.parse().ok();
    Option<&'a [u8]> as SavedState:
        |state, out| out.flag(state.is_some()).long(state.unwrap_or_default()),
        |fields| Some(fields.flag()?.then_some(fields.long()?));
    Replies as ReplyList:
        |replies, out| {
            let mut out = out.u32(replies.lookups.hits).u32(replies.lookups.misses);
            if !replies.timing.is_empty() {
                let holdups = replies.timing.holdups.map(|of| (of.busy_us, of.disk_us));
                out = Plain::write(&holdups, out.u32(TIMED).long(&replies.timing.encode()));
            }
            (0..replies.len()).fold(out, |out, at| out.long(replies.bytes(at, at + 1)))
        },
        |fields| {
            let mut replies = Replies::default();
            replies.lookups = Lookups { hits: fields.u32()?, misses: fields.u32()? };
            if encoding::skip(fields, TIMED) {
                replies.timing.decode(fields.long()?);
                let holdups: Option<(u32, u32)> = Plain::read(fields)?;
                replies.timing.holdups = holdups.map(|(busy_us, disk_us)| Holdups { busy_us, disk_us });
            }
            while !fields.is_empty() {
                replies.push(fields.long()?);
            }
            Some(replies)
        };
}

impl Message<'_> {
    /// Whether the message is sent back on the link that its receiver has dialed. Such messages are short.
    pub(crate) const fn is_answer(&self) -> bool {
        matches!(self, Self::SnapshotAck { .. } | Self::Declined { .. } | Self::Progress)
    }
}

/// Returns the name, for traces, of a message reassembled from [`Frame::Strong`](net::wire::Frame::Strong) parts, or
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
            raft::Body::Durable { .. } => "Durable",
            raft::Body::Granted { .. } => "Granted",
            raft::Body::Lease { .. } => "Lease",
            raft::Body::Outdated => "Outdated",
            raft::Body::Promised { .. } => "Promised",
            raft::Body::Recall => "Recall",
            raft::Body::Release { .. } => "Release",
            raft::Body::Returned { .. } => "Returned",
            raft::Body::ReadIndex { .. } => "ReadIndex",
            raft::Body::Stand => "Stand",
            raft::Body::Vote(vote) if vote.is_pre_vote => "PreVote",
            raft::Body::Vote(_) => "Vote",
            raft::Body::WantGrant { .. } => "WantGrant",
        },
        Message::Forward { .. } => "Forward",
        Message::Replies { .. } => "Replies",
        Message::Blocked { .. } => "Waits",
        Message::Gone { .. } => "Gone",
        Message::Progress => "Receiving",
        Message::Suggest(_) => "Suggest",
        Message::Transfer { .. } => "Transfer",
        Message::Snapshot { .. } => "Snapshot",
        Message::SnapshotAck { .. } => "SnapshotAck",
        Message::Declined { .. } => "Declined",
        Message::TermStarts { .. } => "TermStarts",
        Message::LogReport(_) => "LogReport",
        Message::WantEntries { .. } => "WantEntries",
        Message::Entries(_) => "DetachedEntries",
        Message::Used(_) => "Used",
        Message::Limit { .. } => "Limit",
        Message::Subscriptions { .. } => "Subscriptions",
    })
}

pub(crate) fn encode_replies(replies: &Replies, out: &mut Vec<u8>) {
    ReplyList::write(replies, Body::of(out));
}

pub(crate) fn decode_replies(bytes: &[u8]) -> Option<Replies> {
    encoding::decode::<ReplyList, _>(bytes)
}

pub(crate) const MALFORMED: &str = "a message about the strong databases can't be read";

pub(crate) const fn check(is_valid: bool) -> Result<(), &'static str> {
    if is_valid { Ok(()) } else { Err(MALFORMED) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_carry_their_times_only_if_they_have_any() {
        let (mut replies, mut plain, mut timed) = (Replies::default(), Vec::new(), Vec::new());
        replies.push(b"ok");
        encode_replies(&replies, &mut plain);
        assert_eq!(plain, b"\0\0\0\0\0\0\0\0\x02\0\0\0ok");
        replies.timing.add(0, 700);
        replies.timing.holdups = Some(Holdups { busy_us: 1, disk_us: 2 });
        encode_replies(&replies, &mut timed);
        let read = decode_replies(&timed).unwrap();
        assert_eq!((read.bytes(0, 1), read.timing.of(0..1)), (&b"ok"[..], &[700][..]));
        assert_eq!(read.timing.holdups, replies.timing.holdups);
    }

    #[test]
    fn messages_keep_their_bytes() {
        let (term, incarnation, number) = (Term(1), 2, 3);
        let forward = |wait| Message::Forward {
            term,
            incarnation,
            number,
            is_behind: true,
            wait,
            requests: b"get",
        };
        let samples = [
            Message::Raft(b"raft"),
            forward(None),
            forward(Some(BlockProgress { ms: 4, is_expired: true, saved: None })),
            forward(Some(BlockProgress { ms: 4, is_expired: false, saved: Some(b"state") })),
            Message::Blocked { incarnation, number, saved: b"state" },
            Message::Gone { incarnation, number },
            Message::Replies { incarnation, number, replies: b"ok" },
            Message::Progress,
            Message::Suggest(b"map"),
            Message::Transfer { term, to: None },
            Message::Transfer { term, to: Some(NodeId(4)) },
            Message::Snapshot { term, number, part: b"part" },
            Message::SnapshotAck { number, size: 4 },
            Message::Declined { number },
            Message::Used(b"hashes"),
            Message::Subscriptions { incarnation, number, is_whole: true, counts: b"counts" },
            Message::Limit { size: 4, policy: "allkeys-lru".parse().unwrap() },
            Message::TermStarts { term, starts: b"starts" },
            Message::LogReport(b"report"),
            Message::WantEntries { previous: Position { term, index: raft::Index(4) }, term },
            Message::Entries(b"entries"),
        ];
        net::assert_golden!("strong", Message, samples);
    }
}

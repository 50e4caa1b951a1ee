//! Messages between a node (the *guest*) and the shard member that it has dialed (the *host*), sent after
//! [`Frame::Shard`](crate::wire::Frame::Shard). Each message is encoded as its kind, a u8, followed by its fields in
//! order. Integers are little-endian.

use super::commons::{Query, Reply};
use super::doors::Doors;
use super::levels;
use super::listening::{Wish, Word};
use super::survey::Count;
use crate::numbering::Proposal;
use crate::strong::{
    Obstacle, Progress, Said, Setback, Spread, Transfer, Waited, decode_replies, encode_replies,
};
use base::{
    members::MemberAddress,
    record::fields::{Body, Fields},
    shards::{Holding, Plan, ShardId, decode_addresses, encode_addresses},
    time::Millis,
};
use raft::{Index, Term};

/// A message from a guest. If it names a term, only the leader of that term accepts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Question<'a> {
    /// To the leader of the first shard, about users and scripts.
    Commons(Query),
    /// A member's count of cross-slot requests. Members of the first shard send it while a second shard is waiting to
    /// join.
    Crossings(Count),
    /// Unblocks the blocking command with this number.
    EndWait {
        number: u64,
    },
    /// Cancels the batch with this number, because its replies are not needed.
    Gone {
        number: u64,
    },
    /// Asks for the outcome of batch `number`, which was addressed to `term` or an earlier one, after entry `since` was
    /// committed.
    Inquire {
        term: Term,
        number: u64,
        since: Index,
    },
    /// The first shard asks an empty cluster to become the shard with this ID. With the ID of the first shard, the
    /// message is a [reminder](super::review) of the plan instead.
    Invite {
        id: ShardId,
        plan: Plan,
    },
    Listening(Wish<'a>),
    /// About databases 1 and 2. Any member accepts it.
    Levels(levels::Question),
    /// The guest speaks protocol 19. To a host of protocol 18 this is a `Gone` for requests that were never sent.
    Keepalive,
    /// Proposes the `strong-databases` setting to a cluster that is to become a shard, and differs in it. A host of
    /// protocol 18 closes the link.
    Numbering(Proposal),
    /// Asks for the host's state.
    Ping,
    Relay {
        term: Term,
        number: u64,
        wait: Option<Waited<'a>>,
        requests: &'a [u8],
    },
    Transfer {
        term: Term,
        transfer: Transfer,
    },
}

/// A message from a host.
#[derive(Clone, Debug)]
pub(super) enum Answer {
    /// The host may be silent for this long. Used in rolling upgrades: see `strong::upgrade`.
    Busy(Millis),
    /// To [`Question::Keepalive`]: the host speaks protocol 19 too.
    Keepalive,
    Commons(Reply),
    /// The number of the plan that the host's shard uses, and its committed slot ownership.
    Holding(u64, Holding),
    Listening(Word),
    Levels(levels::Answer),
    /// The plan, sent by a member of the first shard.
    Plan(Plan),
    Said(u64, Said),
    /// Sent when the link opens, with each change of the leader, and in answer to each ping.
    State(State),
}

/// The state of a node and its shard, as reported to guests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(super) role: Role,
    /// The guest has been sent all answers caused by the entries up to this one.
    pub(super) committed: Index,
    pub(super) members: Vec<MemberAddress>,
    pub(super) doors: Doors,
    /// Number of keys and bytes in all databases, including those of slots that are moving.
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// The `max-memory` setting; 0 for no limit.
    pub(super) memory_max: u64,
    pub(super) all_are_strong: bool,

    /// A shard to which this one can't move slots, and why.
    pub(super) obstacle: Option<(ShardId, Obstacle)>,
}

/// The part of a state whose changes are sent to guests immediately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Role {
    /// The cluster ID from the plan; 0 if the node knows of no shards.
    pub(super) cluster: u64,
    pub(super) shard: ShardId,
    pub(super) token: u64,
    /// The term in which the node, as leader, accepts relayed requests.
    pub(super) hosts: Option<Term>,
    /// The position of the leader in the list of members.
    pub(super) leader: Option<u8>,
    /// The shard is making progress with a large request or has a busy member, so it may commit nothing for a while.
    pub(super) is_held_up: bool,
    /// How widely a write is replicated, and whether it is synced, when the shard acknowledges it.
    pub(super) spread: Spread,
    /// Whether the shard is joining and some member may still have the users of the empty cluster (S7). Before the
    /// cluster has agreed to join: whether some member is unreachable, and may be accepting writes (S8).
    pub(super) lacks_users: bool,
    /// The kind of rollback that the shard is in, if any. Encoded as an obstacle between the shard and itself.
    pub(super) setback: Option<Setback>,
    /// The members that the node can't reach. Sent at the end of the state if there are any, and only in protocol 19.
    pub(super) reach: Reach,
}

/// Which members of its own shard a node can't reach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Reach {
    /// A bit for each unreachable member, by its position in the list of members.
    pub(super) missed: u64,
    /// Whether the node reaches no majority.
    pub(super) is_cut_off: bool,
}

impl State {
    /// Whether two states are equal apart from the counters that every write changes.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let Self { committed, keys, bytes, .. } = *other;
        Self { committed, keys, bytes, ..self.clone() } == *other
    }
}

impl<'a> Question<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let out = Body::of(out);
        match self {
            Self::Listening(wish) => wish.encode(out),
            Self::Commons(query) => query.encode(out),
            Self::Crossings(count) => count.encode(out.u8(60)),
            Self::Ping => _ = out.u8(1),
            Self::Numbering(it) => _ = out.u8(8).flag(it.all_are_strong).flag(it.is_stored),
            Self::Keepalive => _ = out.u8(5).u64(u64::MAX),
            Self::Levels(question) => question.encode(out.u8(40)),
            Self::Relay { term, number, wait, requests } => {
                let out = out.u8(2).u64(term.0).u64(*number).flag(wait.is_some());
                wait.iter().fold(out, |out, wait| wait.encode(out)).rest(requests);
            }
            Self::Inquire { term, number, since } => {
                _ = out.u8(3).u64(term.0).u64(*number).u64(since.0)
            }
            Self::EndWait { number } => _ = out.u8(4).u64(*number),
            Self::Gone { number } => _ = out.u8(5).u64(*number),
            Self::Transfer { term, transfer } => transfer.encode(out.u8(6).u64(term.0)),
            Self::Invite { id, plan } => _ = plan.encode(out.u8(7).u16(id.0)),
        }
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let fields = &mut Fields::of(bytes);
        let question = match fields.u8()? {
            kind @ 20..30 => Self::Listening(Wish::decode(kind, fields)?),
            kind @ 30..=39 => Self::Commons(Query::decode(kind, fields)?),
            60 => Self::Crossings(Count::decode(fields)?),
            1 => Self::Ping,
            40 => Self::Levels(levels::Question::decode(fields)?),
            2 => Self::Relay {
                term: Term(fields.u64()?),
                number: fields.u64()?,
                wait: if fields.flag()? { Some(Waited::decode(fields)?) } else { None },
                requests: fields.rest()?,
            },
            3 => Self::Inquire {
                term: Term(fields.u64()?),
                number: fields.u64()?,
                since: Index(fields.u64()?),
            },
            4 => Self::EndWait { number: fields.u64()? },
            5 => match fields.u64()? {
                u64::MAX => Self::Keepalive,
                number => Self::Gone { number },
            },
            6 => Self::Transfer { term: Term(fields.u64()?), transfer: Transfer::decode(fields)? },
            7 => Self::Invite { id: ShardId(fields.u16()?), plan: Plan::decode(fields)? },
            8 => Self::Numbering(Proposal {
                all_are_strong: fields.flag()?,
                is_stored: fields.flag()?,
            }),
            _ => return None,
        };
        fields.is_empty().then_some(question)
    }
}

impl Answer {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let body = Body::of(out);
        match self {
            Self::Listening(word) => word.encode(body),
            Self::Commons(reply) => reply.encode(body),
            Self::State(state) => state.encode(body.u8(1)),
            Self::Levels(answer) => answer.encode(body.u8(40)),
            Self::Holding(number, holding) => _ = holding.encode(body.u8(2).u64(*number)),
            Self::Plan(plan) => _ = plan.encode(body.u8(3)),
            Self::Busy(span) => _ = body.u8(4).u64(span.0),
            Self::Keepalive => _ = body.u8(9),
            Self::Said(number, Said::Replies(replies)) => {
                body.u8(5).u64(*number);
                encode_replies(replies, out);
            }
            Self::Said(number, Said::Unknown) => _ = body.u8(6).u64(*number),
            Self::Said(number, Said::Waits(memo)) => _ = body.u8(7).u64(*number).rest(memo),
            Self::Said(number, Said::Moved(progress)) => progress.encode(body.u8(8).u64(*number)),
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let fields = &mut Fields::of(bytes);
        let answer = match fields.u8()? {
            kind @ 20..30 => Self::Listening(Word::decode(kind, fields)?),
            kind @ 30..=39 => Self::Commons(Reply::decode(kind, fields)?),
            1 => Self::State(State::decode(fields)?),
            40 => Self::Levels(levels::Answer::decode(fields)?),
            2 => Self::Holding(fields.u64()?, Holding::decode(fields)?),
            3 => Self::Plan(Plan::decode(fields)?),
            4 => Self::Busy(Millis(fields.u64()?)),
            9 => Self::Keepalive,
            5 => Self::Said(fields.u64()?, Said::Replies(decode_replies(fields.rest()?)?)),
            6 => Self::Said(fields.u64()?, Said::Unknown),
            7 => Self::Said(fields.u64()?, Said::Waits(fields.rest()?.to_vec())),
            8 => Self::Said(fields.u64()?, Said::Moved(Progress::decode(fields)?)),
            _ => return None,
        };
        fields.is_empty().then_some(answer)
    }
}

impl State {
    pub(super) fn leader(&self) -> Option<&MemberAddress> {
        self.members.get(usize::from(self.role.leader?))
    }

    /// The members that the node can't reach.
    pub(super) fn unreachable(&self) -> impl Iterator<Item = &MemberAddress> {
        let places = self.members.iter().zip(0..u64::BITS);
        places.filter(|(_, at)| self.role.reach.missed >> at & 1 == 1).map(|(member, _)| member)
    }

    fn encode(&self, out: Body<'_>) {
        let Role {
            cluster,
            shard,
            token,
            hosts,
            leader,
            is_held_up,
            spread,
            lacks_users,
            setback,
            reach,
        } = self.role;
        let obstacle = match setback {
            Some(Setback::Orphans) => Some((shard, Obstacle::Misfit)),
            Some(Setback::Unsure) => Some((shard, Obstacle::Incomplete)),
            Some(Setback::Forgotten) | None => self.obstacle,
        };
        let out = out.u64(cluster).u16(shard.0).u64(token).u64(hosts.map_or(0, |term| term.0));
        let out = out.u8(leader.unwrap_or(u8::MAX)).flag(is_held_up);
        let out =
            out.u8(spread.others).flag(spread.is_synced).flag(lacks_users).u64(self.committed.0);
        let out = self.doors.encode(out);
        let out = encode_addresses(&self.members, out)
            .u64(self.keys)
            .u64(self.bytes)
            .u64(self.memory_max);
        // Protocol 18 expects a flag that says whether all members support shards.
        let out = out.flag(self.all_are_strong).flag(true).flag(obstacle.is_some());
        let out = obstacle
            .iter()
            .fold(out, |out, (shard, obstacle)| out.u16(shard.0).u8(*obstacle as u8));
        if reach != Reach::default() {
            out.u64(reach.missed).flag(reach.is_cut_off);
        }
    }

    fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let role = Role {
            cluster: fields.u64()?,
            shard: ShardId(fields.u16()?),
            token: fields.u64()?,
            hosts: Some(Term(fields.u64()?)).filter(|term| term.0 > 0),
            leader: Some(fields.u8()?).filter(|at| *at < u8::MAX),
            is_held_up: fields.flag()?,
            spread: Spread { others: fields.u8()?, is_synced: fields.flag()? },
            lacks_users: fields.flag()?,
            setback: None,
            reach: Reach::default(),
        };
        let mut state = Self {
            role,
            committed: Index(fields.u64()?),
            doors: Doors::decode(fields)?,
            members: decode_addresses(fields)?,
            keys: fields.u64()?,
            bytes: fields.u64()?,
            memory_max: fields.u64()?,
            all_are_strong: (fields.flag()?, fields.flag()?).0,
            obstacle: if fields.flag()? {
                Some((ShardId(fields.u16()?), Obstacle::decode(fields)?))
            } else {
                None
            },
        };
        if !fields.is_empty() {
            state.role.reach = Reach { missed: fields.u64()?, is_cut_off: fields.flag()? };
        }
        let own = state.obstacle.take_if(|(shard, _)| *shard == state.role.shard);
        state.role.setback = own.map(|(_, obstacle)| match obstacle {
            Obstacle::Misfit => Setback::Orphans,
            _ => Setback::Unsure,
        });
        Some(state)
    }
}

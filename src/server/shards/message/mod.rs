//! Messages between a node (the *origin*) and the shard member that it has dialed (the *serving node*), sent after
//! [`Frame::Shard`](net::wire::Frame::Shard).

use crate::{cluster_ports::ClusterPorts, survey::CrossSlotCount};
use base::{
    limits::RequestLimits,
    members::MemberAddress,
    protocol::Protocol,
    record::Version,
    shards::{Holding, ShardId, TargetAssignment},
};
use monitoring::bulletin::Bulletin;
use net::encoding::{Omitted, Plain, Rest, Trailing, Utf8};
use raft::{Index, Term};
use strong::{BlockProgress, Obstacle, Replication, ReplyList, Response, Rollback, Transfer};

use catalog::{Query, Reply};
use pubsub::{PubSubRequest, PubSubResponse};

pub(crate) mod catalog;
pub(crate) mod levels;
pub(crate) mod pubsub;

/// Maximum size of a message, chosen to fit the largest reply.
pub(crate) const MESSAGE_SIZE_MAX: usize = RequestLimits::REPLY_SIZE_CEILING + 16 * 1024 * 1024;
/// Messages above this size count as long: on a slow link they take more than a heartbeat to transfer.
pub(crate) const LONG_SIZE: usize = 64 * 1024;

/// The bit of [`Reach::missed`] that is set unless [`Role::is_outdated`]. So a 64th member is never reported as
/// unreachable.
const IS_SUPPORTED: u64 = 1 << 63;
/// The bit of [`Reach::missed`] that carries [`Role::is_upgraded`], because protocol 22 allows no further field. So a
/// 63rd member is never reported as unreachable either.
const IS_UPGRADED: u64 = 1 << 62;
/// The first protocol that sets [`IS_SUPPORTED`]. Later ones may be too old as well, which only their bulletins show.
pub(crate) const HAS_SUPPORT_BIT: Protocol = Protocol(20);

net::messages! {
    /// A message from an origin. If it names a term, only the leader of that term accepts it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Question<'a> {
        /// To the leader of the first shard, about users and scripts.
        30..=39 Catalog(query: Query),
        /// A member's count of cross-slot requests. Members of the first shard send it while a second shard is waiting
        /// to join.
        60 Crossings(count: CrossSlotCount),
        /// Unblocks the blocking command with this number.
        4 EndWait { number: u64 },
        /// Sent once the origin knows that it has reached the intended shard. An origin that omits it runs a release
        /// that is too old.
        5 [u64::MAX] Keepalive,
        /// Sent by nodes of protocol 22, and ignored. A node of protocol 21 leaves the details out of its bulletins
        /// unless it gets this question, and is thereby recognised as too old.
        5 [u64::MAX - 1] Details,
        /// Follows the end of a sync round while the numbers 1 and 2 are closed: the origin has no keys at the levels.
        /// A node of protocol 22 takes this for `Gone`, and finds no such batch.
        5 [u64::MAX - 2] EmptyLevels,
        /// Cancels the batch with this number, because its replies are not needed.
        5 Gone { number: u64 },
        /// Asks for the outcome of batch `number`, which was addressed to `term` or an earlier one, after entry `since`
        /// was committed.
        3 Inquire { term: Term, number: u64, since: Index },
        /// The first shard asks an empty cluster to become the shard with this ID. With the ID of the first shard, the
        /// message is a [reminder](super::rollback) of the assignment instead.
        7 Invite { id: ShardId, assignment: TargetAssignment },
        /// CLIENT KILL for all members of the serving node's shard. Any member accepts it.
        61 Kill { id: u64, options: &'a [u8] as Rest },
        20..=29 PubSub(request: PubSubRequest<'a>),
        /// About the weaker databases. Any member accepts it.
        40 Levels(question: levels::Question),
        /// Asks a leader that has sent [`Answer::Stamps`] for its committed libraries.
        9 Libraries,
        /// A leader of protocol 22 sends this to a joining cluster whose numbers 1 and 2 differ from its own. It is
        /// ignored, so that leader does not add the cluster.
        8 Numbering { all_are_strong: bool, is_stored: bool },
        /// Asks for the serving node's state.
        1 Ping,
        2 Relay { term: Term, number: u64, wait: Option<BlockProgress<'a>>, requests: &'a [u8] as Rest },
        6 Transfer { term: Term, transfer: Transfer },
    }

    /// A message from a serving node.
    #[derive(Clone, Debug)]
    pub enum Answer {
        /// To [`Question::Keepalive`]: the origin may dial its keepalive connection.
        9 Keepalive,
        /// The load and the problems of the shard's members, for the status page.
        19 Bulletin(bulletin: Bulletin),
        30..=39 Catalog(reply: Reply),
        /// The number of the assignment that the serving node's shard uses, and its committed slot ownership.
        2 Holding(assignment: u64, holding: Holding),
        /// To [`Question::Kill`]: the number of closed connections, and the members that have not confirmed, as text.
        61 Killed { id: u64, closed: u64, missed: String as Utf8 },
        20..=29 PubSub(response: PubSubResponse),
        40 Levels(answer: levels::Answer),
        /// To [`Question::Libraries`]: all libraries with their stamp, encoded.
        11 Libraries(encoded: Vec<u8> as Rest),
        /// Sent by a leader whenever the stamps change.
        10 Stamps(stamps: Stamps),
        /// The assignment, sent by a member of the first shard.
        3 TargetAssignment(assignment: TargetAssignment),
        /// The response to the batch of requests, or to the attempt to move slots, with this number.
        Response(number: u64, response: Response) = {
            5 (number, replies as ReplyList) => Answer::Response(number, Response::Replies(replies)),
            6 (number) => Answer::Response(number, Response::Unknown),
            7 (number, state as Rest) => Answer::Response(number, Response::Blocked(state)),
            8 (number, progress) => Answer::Response(number, Response::Moved(progress)),
        },
        /// Sent when the link opens, with each change of the leader, and in answer to each ping.
        1 State(state: State as WithTrailer),
    }

    /// The state of a node and its shard, as reported to origins.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct State {
        pub(super) role: Role,
        /// The origin has been sent all answers caused by the entries up to this one.
        pub(super) committed: Index,
        pub(super) cluster_ports: ClusterPorts,
        pub(super) members: Vec<MemberAddress>,
        /// Number of keys and bytes in all databases, including those of slots that are moving.
        pub(super) keys: u64,
        pub(super) bytes: u64,
        /// The `max-memory` setting; 0 for no limit.
        pub(super) memory_max: u64,
        /// Whether the database numbers 1 and 2 are open.
        pub(super) all_are_strong: bool,
        /// A shard to which this one can't move slots, and why.
        pub(super) obstacle: Option<(ShardId, Obstacle)> as Omitted,
    }

    /// The part of a state whose changes are sent to origins immediately.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Role {
        /// The cluster ID from the assignment; 0 if the node knows of no shards.
        pub(super) cluster: u64,
        pub(super) shard: ShardId,
        pub(super) token: u64,
        /// The term in which the node, as leader, accepts relayed requests.
        pub(super) hosts: Option<Term> as Reserved,
        /// The position of the leader in the list of members.
        pub(super) leader: Option<u8> as Reserved,
        /// The shard is on the way to a slow commit, holds an election or waits for a busy member, so it may commit
        /// nothing for a while.
        pub(super) is_held_up: bool,
        /// How widely a write is replicated, and whether it is synced, when the shard acknowledges it.
        pub(super) spread: Replication,
        /// Whether the shard is joining and some member may still have the users of the empty cluster (S7). Before the
        /// cluster has agreed to join: whether some member is unreachable, and may be accepting writes (S8).
        pub(super) lacks_users: bool,
        /// The kind of rollback that the shard is in, if any. See [`WithTrailer`].
        pub(super) rollback: Option<Rollback> as Omitted,
        /// The members that the node can't reach. See [`WithTrailer`].
        pub(super) reach: Reach as Omitted,
        /// Whether the node runs a release that is too old. See [`IS_SUPPORTED`].
        pub(super) is_outdated: bool as Omitted,
        /// Whether all members of the shard speak [`Protocol::NEW_COMMANDS`]. See [`IS_UPGRADED`].
        pub(super) is_upgraded: bool as Omitted,
    }

    /// Which libraries of functions a shard has (S12).
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub(crate) struct Stamps {
        /// The stamp of the last libraries in the leader's log, and that of libraries that are known to be committed.
        pub(super) logged: Version,
        pub(super) committed: Version,
        /// The number of the last assignment in the leader's log.
        pub(super) assignment: u64,
    }

    /// Which members of its own shard a node can't reach.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub(crate) struct Reach {
        /// A bit for each unreachable member, by its position in the list of members.
        pub(super) missed: u64,
        /// Whether the node reaches no majority.
        pub(super) is_cut_off: bool,
    }
}

impl State {
    /// Whether two states are equal apart from the counters that every write changes.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let Self { committed, keys, bytes, .. } = *other;
        Self { committed, keys, bytes, ..self.clone() } == *other
    }

    pub fn leader(&self) -> Option<&MemberAddress> {
        self.members.get(usize::from(self.role.leader?))
    }

    /// The members that the node can't reach.
    pub fn unreachable(&self) -> impl Iterator<Item = &MemberAddress> {
        let places = self.members.iter().zip(0..u64::BITS);
        places.filter(|(_, at)| self.role.reach.missed >> at & 1 == 1).map(|(member, _)| member)
    }
}

/// The encoding of a state. After the fields of the table come a flag that is always set, the obstacle, and the
/// unreachable members if there are any. A rollback is sent as an obstacle between the shard and itself.
struct WithTrailer;
/// An optional number for which one value, which it never has, stands for `None`.
struct Reserved;

net::encodings! {
    State as WithTrailer:
        |state, out| {
            let obstacle = match state.role.rollback {
                Some(Rollback::Orphans) => Some((state.role.shard, Obstacle::Misfit)),
                Some(Rollback::Unverified) => Some((state.role.shard, Obstacle::Incomplete)),
                Some(Rollback::Forgotten) => Some((state.role.shard, Obstacle::Disturbed)),
                None => state.obstacle,
            };
            let mut reach = state.role.reach;
            reach.missed &= !(IS_SUPPORTED | IS_UPGRADED);
            reach.missed |= if state.role.is_outdated { 0 } else { IS_SUPPORTED };
            reach.missed |= if state.role.is_upgraded { IS_UPGRADED } else { 0 };
            let reach = Some(reach).filter(|reach| *reach != Reach::default());
            Trailing::write(&reach, Plain::write(&obstacle, Plain::write(state, out).flag(true)))
        },
        |fields| {
            let mut state: State = Plain::read(fields)?;
            fields.flag()?;
            state.obstacle = Plain::read(fields)?;
            state.role.reach = Option::unwrap_or_default(Trailing::read(fields)?);
            state.role.is_outdated = state.role.reach.missed & IS_SUPPORTED == 0;
            state.role.is_upgraded = state.role.reach.missed & IS_UPGRADED != 0;
            state.role.reach.missed &= !(IS_SUPPORTED | IS_UPGRADED);
            let own = state.obstacle.take_if(|(shard, _)| *shard == state.role.shard);
            state.role.rollback = own.map(|(_, obstacle)| match obstacle {
                Obstacle::Misfit => Rollback::Orphans,
                Obstacle::Disturbed => Rollback::Forgotten,
                Obstacle::Full | Obstacle::Incomplete => Rollback::Unverified,
            });
            Some(state)
        };
    Option<Term> as Reserved:
        |term, out| out.u64(term.map_or(0, |term| term.0)),
        |fields| fields.u64().map(|term| (term > 0).then_some(Term(term)));
    Option<u8> as Reserved:
        |position, out| out.u8(position.unwrap_or(u8::MAX)),
        |fields| fields.u8().map(|position| (position < u8::MAX).then_some(position));
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{record::NodeId, shards::ShardState};
    use data::{
        crossings::Crossings,
        tx::{Lookups, Replies},
    };
    use net::wire::Contact;
    use pubsub::Chunk;
    use strong::Interest;

    #[test]
    fn questions_keep_their_bytes() {
        let (term, number) = (Term(1), 2);
        let wait = Some(BlockProgress { ms: 3, is_expired: true, saved: Some(b"state") });
        let listen = |since| {
            Question::PubSub(PubSubRequest::Listen { term, since, number, counts: b"counts" })
        };
        let transfer = Transfer::decode(&[&[3; 8][..], &[4; 8], &[0]].concat()).unwrap();
        let samples = [
            Question::Ping,
            Question::Relay { term, number, wait: None, requests: b"get" },
            Question::Relay { term, number, wait, requests: b"get" },
            Question::Inquire { term, number, since: Index(3) },
            Question::EndWait { number },
            Question::Gone { number },
            Question::Keepalive,
            Question::Details,
            Question::Transfer { term, transfer },
            Question::Invite { id: ShardId(1), assignment: TargetAssignment::first(2, 16) },
            Question::Numbering { all_are_strong: true, is_stored: false },
            Question::EmptyLevels,
            listen(None),
            listen(Some(Index(3))),
            Question::PubSub(PubSubRequest::Reaches(ShardId(1))),
            Question::PubSub(PubSubRequest::Tracks),
            Question::PubSub(PubSubRequest::Track(term, Interest::Leave)),
            Question::Catalog(Query::Synced(1)),
            Question::Levels(levels::Question::decode(&[2, 1, 0, 0, 0, 0, 0, 0, 0, 9]).unwrap()),
            Question::Crossings(CrossSlotCount::new(NodeId(1), ShardId(2), &Crossings::default())),
            Question::Libraries,
            Question::Kill { id: 1, options: b"user" },
        ];
        net::assert_golden!("shard-question", Question, samples);
    }

    #[test]
    fn answers_keep_their_bytes() {
        let progress = net::encoding::decode::<Plain, _>(&[2, 2, 0, 0, 0, 0, 0, 0, 0]).unwrap();
        let mut replies = Replies::default();
        replies.lookups = Lookups { hits: 2, misses: 3 };
        replies.push(b"+OK\r\n");
        let chunk =
            Chunk { after: Index(1), last: Index(2), confirmed: 3, notes: b"notes".to_vec() };
        let (logged, committed) = (Version::from_bits(2), Version::from_bits(1));
        let samples = [
            Answer::State(State {
                role: Role { is_outdated: true, ..Role::default() },
                ..State::default()
            }),
            Answer::Holding(
                1,
                ShardState::new(ShardId::FIRST, 2, TargetAssignment::first(3, 16)).holding,
            ),
            Answer::TargetAssignment(TargetAssignment::first(1, 16)),
            Answer::Response(1, Response::Replies(replies)),
            Answer::Response(1, Response::Unknown),
            Answer::Response(1, Response::Blocked(b"state".to_vec())),
            Answer::Response(1, Response::Moved(progress)),
            Answer::Keepalive,
            Answer::PubSub(PubSubResponse::Chunk(chunk)),
            Answer::PubSub(PubSubResponse::Reached(ShardId(1))),
            Answer::PubSub(PubSubResponse::Notices(1, b"notices".to_vec())),
            Answer::PubSub(PubSubResponse::Tracks),
            Answer::Catalog(Reply::Round(1)),
            Answer::Levels(levels::Answer::decode(&[2, 1, 0, 0, 0, 0, 0, 0, 0]).unwrap()),
            Answer::Stamps(Stamps { logged, committed, assignment: 3 }),
            Answer::Libraries(b"one".to_vec()),
            Answer::Killed { id: 1, closed: 2, missed: "db".into() },
            Answer::Bulletin(Bulletin::sample(1, 2, 3)),
            Answer::Bulletin(Bulletin::sample(1, 2, 3).with_details(Some(3), 4)),
        ];
        net::assert_golden!(
            "shard-answer",
            Answer,
            [&samples[..], &states().map(Answer::State)].concat()
        );
    }

    fn states() -> [State; 4] {
        let address = MemberAddress::parse("db:1").unwrap();
        let contact = Contact { member: NodeId(10), address: address.clone(), is_advertised: true };
        let role = Role {
            cluster: 1,
            shard: ShardId(2),
            token: 3,
            hosts: Some(Term(4)),
            leader: Some(5),
            is_held_up: true,
            spread: Replication { others: 6, is_synced: false },
            lacks_users: true,
            rollback: None,
            reach: Reach::default(),
            is_outdated: true,
            is_upgraded: false,
        };
        let state = |role, obstacle| State {
            role,
            committed: Index(7),
            cluster_ports: ClusterPorts {
                id: 8,
                term: 9,
                leader: Some(NodeId(11)),
                reached: 1,
                contacts: vec![contact.clone()],
            },
            members: vec![address.clone()],
            keys: 12,
            bytes: 13,
            memory_max: 14,
            all_are_strong: false,

            obstacle,
        };
        let reach = Reach { missed: 15, is_cut_off: true };
        [
            state(role.clone(), None),
            state(
                Role { reach, is_outdated: false, ..role.clone() },
                Some((ShardId(16), Obstacle::Full)),
            ),
            state(Role { rollback: Some(Rollback::Orphans), ..role.clone() }, None),
            state(Role { rollback: Some(Rollback::Unverified), ..role }, None),
        ]
    }
}

//! The frames between members: for each its kind on the wire, its name, and its fields in order.
//!
//! Each line has the syntax of [`messages!`](crate::messages). Each group of the table is also a pattern, as in
//! `match frame { .., answers!() => .. }`, which matches every frame of the group.

use super::{FRAME_HEAD, MAGIC};
use crate::{
    encoding::{self, Body, Encoding, Plain, Rest, Short},
    frame_error::FrameError,
    link::{read_message, write_message},
};
use base::record::{Db, NodeId, Version};

macro_rules! frames {
    ($($(#[$about:meta])* $group:ident {$(
        $(#[$doc:meta])* $kind:literal $([$marker:expr])? $name:ident $({ $($named:tt)+ })? $(($($inner:tt)+))?,
    )+})+) => {
        crate::declare! {
            /// One message between members.
            #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
            pub enum Frame<'a> {
                $($($(#[$doc])* $kind $([$marker])? $name $({ $($named)+ })? $(($($inner)+))?,)+)+
            }
        }

        $(
            $(#[$about])*
            #[macro_export]
            macro_rules! $group {
                () => { $($crate::wire::Frame::$name { .. })|+ };
            }
        )+
    };
}

frames! {
    /// The handshake of a link: the dialer's hello, the answer to it, and where the dialer's stream starts.
    opening {
        7 [MAGIC] Hello(hello: Hello<'a>),
        14 Welcome(welcome: Welcome),
        /// Rejects a hello, with a reason in plain text. `incarnation` is the highest known incarnation of the dialer,
        /// 0 if none.
        12 Refuse { incarnation: u64, reason: &'a [u8] as Rest },
        /// The stream of session `generation` resumes at `pos`, or starts if `pos` is 0. Each new session of an
        /// incarnation has a higher generation.
        2 Begin { generation: u64, pos: u64 },
        /// Instead of a hello: a starting node asks for the configuration and, if `add` is set, to be added to it.
        58 Join { add: bool, address: &'a [u8] as Rest },
        /// Instead of a hello: a node wants to talk to the receiver's shard. `origin_id` is the sender's random id, and
        /// `assignment` the number of its plan (the assignment of slots). Everything that follows on the link is a
        /// message between shards.
        90 Shard { origin_id: u64, cluster: u64, shard: u16, assignment: u64, address: &'a [u8] as Rest },
        /// Instead of a hello, and also as the answer: the connection carries only the next four frames from now on.
        91 Keepalive,
        /// Only after a `Keepalive`: the sender is alive, but in a long turn. The last three fields identify the
        /// request that it runs, unless `number` is 0.
        92 Busy {
            cluster: u64, member: NodeId, incarnation: u64, origin_id: u64, forwarder: NodeId, origin: u64, number: u64
        },
        /// Precedes a `Busy`, and says what the sender executes. `turn` and `script` are ids; `script` is 0 if none
        /// runs. The name of the command and the address of its client are empty if unknown. If the sender has
        /// `resigned`, the `Busy` is no sign of life.
        98 Task { turn: u64, script: u64, resigned: bool, command: &'a [u8] as Short, client: &'a [u8] as Rest },
        /// The receiver is to stop and undo this script.
        99 KillScript { incarnation: u64, script: u64 },
        /// The receiver is to give no more signs of life in this turn, so that it loses the leadership.
        100 Resign { incarnation: u64, turn: u64 },
        /// Answers a `Join`, unless that is refused. `delay` is why the node can't be added yet, in plain text.
        59 Joined {
            from: NodeId, address: &'a [u8] as Short, delay: &'a [u8] as Short, configuration: &'a [u8] as Rest
        },
    }

    /// The dialer's stream. `pos` is the byte position in the stream at which the frame starts.
    stream {
        /// A write whose version the sender has assigned.
        11 Record { pos: u64, record: &'a [u8] as Rest },
        /// A flush: records of the database up to this version are dead.
        6 Flush { pos: u64, db: Db, version: Version },
    }

    /// The dialer's requests, which are not part of its stream. An answer repeats the request's `id` or `nonce`.
    questions {
        /// A heartbeat. `asked_ms` is the time on the sender's own clock, and is repeated in the answer.
        9 Ping { asked_ms: u64 },
        49 Watermark(watermark: Watermark<'a>),
        /// Repair: the digests of the slots from `first` on, each over `span` slots, and the version
        /// of the last flush.
        3 Compare { db: Db, flushed: Version, first: u32, span: u32, digests: &'a [u8] as Rest },
        /// Repair: versions and keys that the sender holds. See [`offers`](super::offers).
        8 Offer { db: Db, entries: &'a [u8] as Rest },
        /// Repair: a record that the receiver lacks.
        4 Copy { record: &'a [u8] as Rest },
        /// Asks which version of a key the receiver holds. `number` selects one of the strong databases.
        47 Locate { id: u64, db: Db, number: u8, key: &'a [u8] as Rest },
        /// The cluster has formed with these data directories, one for each member in the order of their ids.
        24 Formation { directory_ids: &'a [u8] as Rest },
        /// The sender does not vote; `why` is the numeric code of the reason.
        53 Waiting { why: u8 },
        /// The first member starts a disaster recovery start. Without directory ids, this asks the receiver not to vote
        /// meanwhile. With the ids of all members, it asks the receiver to merge the data of all members.
        50 DisasterStart { nonce: u64, directory_ids: &'a [u8] as Rest },
        /// The sender may have lost data.
        42 Recover { nonce: u64 },
        /// Asks which versions of these keys the receiver holds. See [`keys`](super::keys).
        33 Query { id: u64, db: Db, keys: &'a [u8] as Rest },
        /// Asks for the records of these keys.
        34 QueryFull { id: u64, db: Db, keys: &'a [u8] as Rest },
        /// A learner without data asks for the record of a key in the eventual database.
        62 Relay { id: u64, key: &'a [u8] as Rest },
        /// Asks for the clients that have a name.
        80 ListClients { id: u64 },
        /// Asks whether the receiver has keys in the weaker databases.
        78 AskWeakerKeys { id: u64 },
        /// CLIENT PAUSE: the receiver is to hold its clients' writes, or `all` their requests.
        93 Pause { id: u64, ms: u64, all: bool },
        /// CLIENT UNPAUSE.
        94 Unpause { id: u64 },
        /// For the receiver's statistics: the length of the sender's turn if it leads and the turn is
        /// long, and the time that its disk takes for a write. It gets no answer.
        120 Delays { turn_us: u32, disk_us: u32 },
        /// The free bytes of the sender's disk, without its reserve. It gets no answer.
        125 DiskSpace { usable: u64 },
        /// The limit of the sender's process, what it needs besides its data and buffers, a limit for the data
        /// that results from that, and what it has free. It gets no answer.
        126 Memory { limit: u64, rest: u64, ceiling: u64, free: u64 },
        /// Only in protocol 22: whether the sender's HELLO says `redis`, whether it has an eviction policy, whether
        /// that may evict from the strong databases, and whether the sender reports its true role. It gets no answer.
        133 Settings { says_redis: bool, has_policy: bool, evicts_strong: bool, true_roles: bool },
        /// The size at which the data must stop growing, because other programs use the memory of
        /// the sender's container or machine, or `u64::MAX`. It gets no answer.
        150 GrowthMax { size: u64 },
        /// CLIENT KILL with SCOPE CLUSTER. `options` are encoded as a [`Stored`](base::proto::Stored).
        96 Kill { id: u64, options: &'a [u8] as Rest },
        /// The sender's load and problems for the status page. It gets no answer.
        113 Bulletin { bulletin: &'a [u8] as Rest },
    }

    /// The answers of the side that accepted the link.
    answers {
        /// The stream of this session is applied and durable up to `pos`.
        1 Ack { generation: u64, pos: u64 },
        /// Answers a `Ping`. `wall_ms` is the sender's wall clock, in Unix milliseconds.
        10 Pong { asked_ms: u64, wall_ms: u64 },
        /// Answers a `Compare` with a bit for each digest that differs, and the version of the last flush. A `Compare`
        /// without digests ends a repair pass, and its answer has no bits.
        5 Differ { db: Db, flushed: Version, bits: &'a [u8] as Rest },
        /// Answers an `Offer` with a bit for each entry that is wanted, and a bit for each entry whose key was deleted.
        13 Want { bits: &'a [u8] as Short, dead: &'a [u8] as Rest },
        /// Answers a `Locate`. `flags` are [`TOMBSTONE`](super::TOMBSTONE) and [`SILENT`](super::SILENT).
        48 Located { id: u64, version: Version, flags: u8 },
        /// Whether the sender votes, because the cluster has formed with its data. Sent when that changes.
        25 Formed { directory_id: u64, formed: bool },
        /// Answers a `DisasterStart`: the sender does not vote or, if `merged` is set, has merged durably.
        51 DisasterStarting { nonce: u64, directory_id: u64, merged: bool },
        /// Answers a `Relay` with the record, or with no bytes if there is none.
        15 Answer { id: u64, answer: &'a [u8] as Rest },
        /// Answers a `Recover`: the sender votes, and has logged that the dialer's earlier incarnations have ended.
        43 Recorded { nonce: u64 },
        /// Earlier incarnations of a member have ended, and may have lost what they acknowledged.
        41 Known { member: NodeId, incarnation: u64 },
        /// Answers a `Query` with one entry for each key. A key that the sender does not hold was deleted if its
        /// version was at most `watermark`, the GC watermark, which is 0 if unknown. See [`states`](super::states).
        16 Answers { id: u64, db: Db, watermark: u64, entries: &'a [u8] as Rest },
        /// Answers a `QueryFull` with one entry for each key, empty if no record is held. See
        /// [`records`](super::records).
        27 FullAnswers { id: u64, db: Db, records: &'a [u8] as Rest },
        /// After a `Welcome` and after each change: the digest of the sender's users, and how far it trusts them.
        68 Users { trust: u8, digest: u128 },
        /// Answers a `ListClients` with those clients' lines of CLIENT LIST.
        81 Clients { id: u64, lines: &'a [u8] as Rest },
        /// Answers an `AskWeakerKeys`.
        79 WeakerKeys { id: u64, has_keys: bool },
        /// Answers an `Unpause`, or a `Pause` once the sender's earlier writes are answered.
        95 PauseConfirmed { id: u64 },
        /// Answers a `Kill` with the number of connections that the sender has closed.
        97 Killed { id: u64, closed: u64 },
        /// After a change, at the latest before the next `Pong`: whether the sender can store writes, whether it has a
        /// checkpoint queued or in progress, and a bitmap of the members to which it has no link.
        84 Health { condition: u8, unreached: u64 },
    }

    /// Membership changes. Either side can send `Configuration`.
    membership {
        /// The sender's configuration. Precedes everything that it sends under that configuration, even a `Welcome` or
        /// `Refuse`.
        57 Configuration { configuration: &'a [u8] as Rest },
        /// Answers a `Ping` during a membership change: whether the sender has completed its repair passes of the
        /// weaker databases, and the size of its data.
        64 Report { epoch: u32, shown: bool, bytes: u64 },
    }

    /// Identities and addresses. Either side can send `Cluster`, the dialer sends `Address`, and the accepting side
    /// sends the rest.
    identities {
        /// The identity of the sender's cluster: before a `Welcome`, and when the sender learns it.
        65 Cluster { identity: u64 },
        /// Before a `Refuse`: while this incarnation of the dialer ran, another process has answered
        /// as the same member, at this address.
        66 Duplicate { incarnation: u64, address: &'a [u8] as Rest },
        /// The sender reaches a member at an address that differs from the one in the configuration.
        67 Address { member: NodeId, address: &'a [u8] as Rest },
        /// Before a `Welcome`: at the sender the numbers 1 and 2 are open, and name strong databases.
        75 AllStrong,
        /// Before a `Welcome`: the sender has started with an empty directory, and has yet to learn whether the numbers
        /// 1 and 2 are open. They select no level there.
        76 NewDirectory,
        /// Before a `Welcome`: this incarnation of the sender has a sentinel port. `address` is where clients reach
        /// the sender; empty if that is where the members do.
        82 Sentinel { incarnation: u64, port: u16, address: &'a [u8] as Rest },
        /// Like `Sentinel`, for a cluster port. `address` is where clients reach that port.
        83 ClusterPort { incarnation: u64, port: u16, address: &'a [u8] as Rest },
        /// Before a `Welcome`, and after a change: the `leader-priority` of this incarnation, in two's complement, and
        /// its `availability-zone`. Not sent by an incarnation that has always had the defaults.
        85 Placement { incarnation: u64, priority: u32, zone: &'a [u8] as Rest },
        /// From protocol 23 on, before a `Welcome` and after a change: which keys the eviction policy of a member may
        /// evict, after this many changes in this incarnation. `scope` is 0 for none, 1 for those with an expiry, and 2
        /// for all. Not sent by a node that has never had a policy.
        160 Policy { member: NodeId, incarnation: u64, changes: u64, scope: u8 },
    }

    /// Removing tombstones while members are away. Either side can send `Horizon`, the accepting side sends
    /// `RoundOver`, and the dialer sends the rest.
    horizon {
        /// The sender's horizon and GC watermark. Sent before a `Welcome`, after a `Begin`, and when the horizon rises.
        /// A sender that is `behind` sends 0 as its horizon.
        69 Horizon { behind: bool, hlc: u64, watermark: u64, incarnations: &'a [u8] as Rest },
        /// The coordinator wants to raise the horizon to `hlc` among the members in the bitmap `members`. `ready` is
        /// whether it has sent them all that it holds.
        70 Round { hlc: u64, members: u64, ready: bool },
        /// The sender has prepared this round, and waits for the outcome of all rounds up to it.
        71 Prepared { hlc: u64 },
        /// Answers a `Prepared`: these rounds have ended. If one of them has raised the horizon, the new horizon was
        /// sent before this frame.
        72 RoundOver { hlc: u64 },
        /// The sender is catching up, and asks for a repair pass.
        73 ShowAll,
    }

    /// Frames that either side can send.
    notices {
        /// The last durable frame of the sender's log. Sent before anything that relies on the log containing it.
        56 Logged { last: u64 },
        /// The version of the last flush that the sender knows.
        44 Flushed { db: Db, version: Version },
        /// Before a `Welcome`, after a `Joined`, and regularly from the dialer: the limit of the
        /// sender's process, its `max-memory` and `max-spill`, the last entry that it has applied, the size of its
        /// data, and which of the two it finds too small for the cluster's data. If one is, no `Welcome` follows.
        140 MemoryUsage {
            limit: u64, memory_max: u64, spill_max: u64, index: u64, bytes: u64, is_too_small: bool,
            is_receiver_too_small: bool
        },
        /// A message about the strong databases, or a part of a long one.
        74 Strong { is_last: bool, part: &'a [u8] as Rest },
    }
}

crate::messages! {
    /// Identifies the dialer, the member that it means to reach, and its cluster.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub struct Hello<'a> {
        /// The version of the protocol.
        pub protocol: u16,
        /// The hash of the list of founders.
        pub cluster: u64,
        /// Number of slots in the dialer's cluster.
        pub slots: u32,
        pub from: NodeId,
        pub to: NodeId,
        pub incarnation: u64,
        /// The first incarnation of the dialer's data directory; 0 if the cluster can't be formed with that directory.
        pub directory_id: u64,
        /// Whether the dialer votes, because the cluster has formed with its data.
        pub formed: bool,
        /// An encoded [`Greeting`](super::Greeting).
        pub members: &'a [u8] as Rest,
    }

    /// The answer that accepts a hello.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub struct Welcome {
        pub incarnation: u64,
        /// The last session of the dialer that the sender knows, 0 if none. `pos` is how far the sender has applied
        /// that session's stream.
        pub generation: u64,
        pub pos: u64,
        /// The sender's wall clock, in Unix milliseconds, read after the hello arrived.
        pub wall_ms: u64,
        /// This field and `formed` are as in a [`Hello`], but describe the sender of the welcome.
        pub directory_id: u64,
        pub formed: bool,
        /// The last incarnation in which the dialer reported its log position, and that position.
        pub logged: (u64, u64),
    }

    /// How far the sender knows that deletions have reached all members. Applies after the part of its stream that
    /// precedes this frame.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub struct Watermark<'a> {
        /// Whether a repair pass starts, which offers everything that the sender holds.
        pub begins: bool,
        /// Whether the sender lacks nothing up to `hlc`. If not, it only passes on a watermark that it has received.
        pub sound: bool,
        /// A clock reading that, as far as the sender knows, no member's GC watermark exceeds.
        pub clock: u64,
        /// The sender assigns no more versions up to this clock reading, and the receiver was offered or sent every
        /// version that any of the sender's incarnations has assigned. 0 if the sender can't promise that.
        pub promised: u64,
        /// The GC watermark: all members have applied everything up to it.
        pub hlc: u64,
        /// The incarnations for which `hlc` holds, one for each member; empty if the sender knows of no watermark. See
        /// [`incarnations`](super::incarnations).
        pub incarnations: &'a [u8] as Short,
        /// How far the sender has applied each member's stream: one entry for each member, or empty. See
        /// [`applied_clocks`](super::applied_clocks).
        pub row: &'a [u8] as Rest,
    }
}

/// What [`Frame::next`] finds at the front of a buffer.
#[derive(Debug, PartialEq, Eq)]
pub enum FrameStep<'a> {
    /// A frame of `consumed` bytes.
    Complete {
        frame: Frame<'a>,
        consumed: usize,
    },
    /// The buffer must contain at least `need` bytes before the frame can be read.
    Incomplete {
        need: usize,
    },
    Broken(FrameError),
}

impl<'a> Frame<'a> {
    /// Returns the frame's position in the dialer's stream, if it is part of the stream.
    #[inline]
    #[must_use]
    pub const fn stream_pos(&self) -> Option<u64> {
        match *self {
            Self::Record { pos, .. } | Self::Flush { pos, .. } => Some(pos),
            opening!()
            | questions!()
            | answers!()
            | membership!()
            | identities!()
            | horizon!()
            | notices!() => None,
        }
    }

    /// Appends the frame's bytes to `out`.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        write_message(out, |out| _ = Plain::write(self, Body::of(out)));
    }

    /// Reads the frame at the front of `buf`. `limit` is the largest acceptable frame size.
    #[must_use]
    pub fn next(buf: &'a [u8], limit: usize) -> FrameStep<'a> {
        let body = match read_message(buf, limit) {
            Ok(Some(body)) => body,
            Ok(None) => {
                let size = buf.first_chunk().map(|size| u32::from_le_bytes(*size) as usize);
                return FrameStep::Incomplete { need: size.map_or(FRAME_HEAD, |size| 4 + size) };
            }
            Err(error) => return FrameStep::Broken(error),
        };
        match Self::decode(body) {
            Ok(frame) => FrameStep::Complete { frame, consumed: 4 + body.len() },
            Err(error) => FrameStep::Broken(error),
        }
    }

    /// Decodes a frame without its size.
    pub(crate) fn decode(body: &'a [u8]) -> Result<Self, FrameError> {
        encoding::decode::<Plain, _>(body).ok_or_else(|| {
            let kind = body.first().copied().unwrap_or_default();
            let exists =
                <Plain as Encoding<'a, Self>>::KINDS.iter().any(|kinds| kinds.contains(&kind));
            if exists { FrameError::Body { kind } } else { FrameError::Kind(kind) }
        })
    }
}

//! The frames between members: for each its kind on the wire, its name, and its fields in order.
//!
//! [`Frame`], its encoding and its decoding follow from the table below. A field's type names its
//! encoding in [`super::fields`]: integers are little-endian, `sized` bytes have their length in
//! 16 bits before them, and `rest` is what remains of the frame. Each group of the table is also a
//! pattern, as in `match frame { .., answers!() => .. }`, which matches every frame of the group.

#[cfg(test)]
use super::tests::Draw;
use super::{
    FRAME_HEAD, FrameError, FrameStep, MAGIC,
    fields::{Body, Fields},
};
use base::record::{Db, NodeId, Version};

/// The type of a field by the name of its encoding.
macro_rules! wire {
    (u8) => { u8 };
    (u16) => { u16 };
    (u32) => { u32 };
    (u64) => { u64 };
    (u128) => { u128 };
    (flag) => { bool };
    (db) => { Db };
    (node) => { NodeId };
    (version) => { Version };
    (pair) => { (u64, u64) };
    (sized) => { &'a [u8] };
    (rest) => { &'a [u8] };
    (hello) => { Hello<'a> };
    (introduction) => { Hello<'a> };
    (welcome) => { Welcome };
    (watermark) => { Watermark<'a> };
}

macro_rules! frames {
    ($(
        $(#[$about:meta])*
        $group:ident {
            $(
                $(#[$doc:meta])*
                $kind:literal $name:ident
                $({ $($field:ident: $wire:ident),+ })?
                $(($inner:ident))?
            )+
        }
    )+) => {
        /// One message between members.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Frame<'a> {
            $($(
                $(#[$doc])*
                $name $({ $($field: wire!($wire)),+ })? $((wire!($inner)))?,
            )+)+
        }

        impl<'a> Frame<'a> {
            const fn kind(&self) -> u8 {
                match self {
                    $($(Self::$name { .. } => $kind,)+)+
                }
            }

            fn encode_fields(&self, body: Body<'_>) {
                let _written = match *self {
                    $($(
                        Self::$name $({ $($field),+ })? $(($inner))? => {
                            body $($(.$wire($field))+)? $(.$inner($inner))?
                        }
                    )+)+
                };
            }

            fn decode(kind: u8, fields: &'a [u8], size: usize) -> FrameStep<'a> {
                let malformed = FrameStep::Broken(FrameError::Body { kind });
                let mut fields = Fields::of(fields);
                match kind {
                    $($(
                        $kind => {
                            $($(let Some($field) = fields.$wire() else { return malformed };)+)?
                            $(let Some($inner) = fields.$inner() else { return malformed };)?
                            if !fields.is_empty() {
                                return malformed;
                            }
                            let frame = Self::$name $({ $($field),+ })? $(($inner))?;
                            FrameStep::Complete { frame, consumed: size }
                        }
                    )+)+
                    _ => FrameStep::Broken(FrameError::Kind(kind)),
                }
            }

            #[cfg(test)]
            pub(super) fn draw(kind: u8, draw: &mut Draw<'a>) -> Option<Self> {
                Some(match kind {
                    $($(
                        $kind => Self::$name
                            $({ $($field: draw.$wire()),+ })? $((draw.$inner()))?,
                    )+)+
                    _ => return None,
                })
            }
        }

        $(
            $(#[$about])*
            macro_rules! $group {
                () => { $($crate::wire::Frame::$name { .. })|+ };
            }
            pub(crate) use $group;
        )+
    };
}

frames! {
    /// How a link begins: the dialer's hello, the answer to it, and where the dialer's stream begins.
    opening {
        7 Hello(hello)
        14 Welcome(welcome)
        /// The hello is not accepted, for a reason in plain text. `incarnation` is the highest known
        /// of the dialer, 0 if none.
        12 Refuse { incarnation: u64, reason: rest }
        /// The stream of session `generation` goes on at `pos`, or begins, at 0. Each new session of
        /// an incarnation has a higher generation.
        2 Begin { generation: u64, pos: u64 }
        /// Instead of a hello: a node that starts asks for the map, and perhaps to be added to it.
        58 Join { add: flag, address: rest }
        /// Instead of a hello: a node wants to talk to this one's shard. It has a random name, and this plan. All that
        /// follows on the link is a message between shards.
        90 Shard { guest: u64, cluster: u64, shard: u16, plan: u64, address: rest }
        /// Instead of a hello, and as the answer to that: the connection carries only `Busy` frames from now on.
        91 Keepalive
        /// Only after a `Keepalive`: the fields of [`crate::Busy`]. The last three name its request, unless `number`
        /// is 0.
        92 Busy {
            cluster: u64, member: node, incarnation: u64, guest: u64, forwarder: node, origin: u64, number: u64
        }
        /// To a `Join`, unless that is refused. `delay` is why the node can't be added yet, in plain text.
        59 Joined { from: node, address: sized, delay: sized, map: rest }
    }

    /// The dialer's stream. `pos` is where the frame begins in it, in bytes.
    stream {
        /// A write whose version the sender has assigned.
        11 Record { pos: u64, record: rest }
        /// A flush: records of the database up to this version are dead.
        6 Flush { pos: u64, db: db, version: version }
    }

    /// What else the dialer says. An answer repeats the question's `id` or `nonce`.
    questions {
        /// A heartbeat. `asked_ms` is by the sender's own clock, and comes back in the answer.
        9 Ping { asked_ms: u64 }
        49 Watermark(watermark)
        /// Repair: the digests of the slots from `first` on, each over `span` slots, and the version
        /// of the last flush.
        3 Compare { db: db, flushed: version, first: u32, span: u32, digests: rest }
        /// Repair: versions and keys that the sender holds. See [`offers`](super::offers).
        8 Offer { db: db, entries: rest }
        /// Repair: a record that the receiver lacks.
        4 Copy { record: rest }
        /// Which version of a key does the receiver hold? `number` chooses among the strong databases.
        47 Locate { id: u64, db: db, number: u8, key: rest }
        /// The cluster has formed with these data directories, one a member in order of their ids.
        24 Formation { directory_ids: rest }
        /// The sender does not vote; `why` is the number of its reason.
        53 Waiting { why: u8 }
        /// The first member begins a disaster recovery start: without directory ids it asks the
        /// receiver not to vote meanwhile, with those of all members to merge what all have.
        50 DisasterStart { nonce: u64, directory_ids: rest }
        /// The sender may have lost data.
        42 Recover { nonce: u64 }
        /// Which versions of these keys does the receiver hold? See [`keys`](super::keys).
        33 Query { id: u64, db: db, keys: rest }
        /// Asks for the records of these keys.
        34 QueryFull { id: u64, db: db, keys: rest }
        /// A learner without data asks for the record of a key in database 2.
        62 Relay { id: u64, key: rest }
        /// Asks for the clients that have a name.
        80 ListClients { id: u64 }
    }

    /// What the other side answers.
    answers {
        /// The stream of this session is applied and durable up to `pos`.
        1 Ack { generation: u64, pos: u64 }
        /// To a `Ping`: `wall_ms` is the sender's wall clock, in Unix milliseconds.
        10 Pong { asked_ms: u64, wall_ms: u64 }
        /// To a `Compare`: a bit for each digest that differs, and the version of the last flush. To
        /// one without digests, which ends a repair pass: whether the receiver left something alone.
        5 Differ { db: db, flushed: version, bits: rest }
        /// To an `Offer`: a bit for each entry that is wanted, and one for each whose key was deleted.
        13 Want { bits: sized, dead: rest }
        /// To a `Locate`. `flags` are [`TOMBSTONE`](super::TOMBSTONE) and [`SILENT`](super::SILENT).
        48 Located { id: u64, version: version, flags: u8 }
        /// Whether the sender votes, as the cluster has formed with its data; said when it changes.
        25 Formed { directory_id: u64, formed: flag }
        /// To a `DisasterStart`: the sender does not vote, or has merged durably.
        51 DisasterStarting { nonce: u64, directory_id: u64, merged: flag }
        /// To a `Relay`: the record, or nothing.
        15 Answer { id: u64, answer: rest }
        /// To a `Recover`: the sender votes, and its log says that the dialer's earlier incarnations are over.
        43 Recorded { nonce: u64 }
        /// Earlier incarnations of a member are over, and may have lost what they acknowledged.
        41 Known { member: node, incarnation: u64 }
        /// To a `Query`, one entry a key. Keys that are not held were deleted if their version was up
        /// to the GC watermark; 0 if that is not known. See [`states`](super::states).
        16 Answers { id: u64, db: db, watermark: u64, entries: rest }
        /// To a `QueryFull`, one entry a key, empty if no record is held. See [`records`](super::records).
        27 FullAnswers { id: u64, db: db, records: rest }
        /// After a `Welcome` and with each change: the digest of the sender's users, and how far it
        /// trusts them.
        68 Users { trust: u8, digest: u128 }
        /// To a `ListClients`: their lines of CLIENT LIST.
        81 Clients { id: u64, lines: rest }
        /// Before a `Pong`, after a change: whether the sender stores writes, and the members to which it has no link,
        /// a bit each.
        84 Health { condition: u8, unreached: u64 }
    }

    /// Changes of the members. Either side says `Map`.
    membership {
        /// The sender's map, before all that it says under it, also before a `Welcome` or `Refuse`.
        57 Map { map: rest }
        /// To a `Ping` while the members change: whether the sender has handed over databases 1 and 2, and
        /// the size of its data.
        64 Report { epoch: u32, shown: flag, bytes: u64 }
    }

    /// Who is who. Either side says `Cluster`, the dialer `Address`, and the other side the rest.
    identities {
        /// The identity of the sender's cluster: before a `Welcome`, and when the sender learns it.
        65 Cluster { identity: u64 }
        /// Before a `Refuse`: while this incarnation of the dialer ran, another process has answered
        /// as the same member, at this address.
        66 Duplicate { incarnation: u64, address: rest }
        /// The sender reaches a member at another address than the map has.
        67 Address { member: node, address: rest }
        /// Before a `Welcome`: at the sender the numbers 1 and 2 name strong databases.
        75 AllStrong
        /// Before a `Welcome`, in protocol 19: the sender has not decided yet whether the numbers 1 and 2 name strong
        /// databases, and takes the value of a member that has.
        76 Undecided
        /// Before a `Welcome`: this incarnation of the sender has a sentinel port. `address` is where clients reach
        /// the sender; empty if that is where the members do.
        82 Sentinel { incarnation: u64, port: u16, address: rest }
        /// The same for a cluster port. `address` is where clients reach that port.
        83 ClusterPort { incarnation: u64, port: u16, address: rest }
    }

    /// Removing tombstones while members are away. Either side says `Horizon`, the other side
    /// `RoundOver`, and the dialer the rest.
    horizon {
        /// The sender's horizon and GC watermark, before a `Welcome`, after a `Begin`, and when it rises.
        /// A sender that is `behind` tells 0.
        69 Horizon { behind: flag, hlc: u64, watermark: u64, incarnations: rest }
        /// The coordinator wants to raise the horizon to `hlc` among these members, a bit each. `ready`
        /// says that it has handed over what it holds.
        70 Round { hlc: u64, members: u64, ready: flag }
        /// The sender has prepared this round, and waits for the outcome of all up to it.
        71 Prepared { hlc: u64 }
        /// To a `Prepared`: these rounds are over. If one has raised the horizon, that was told before.
        72 RoundOver { hlc: u64 }
        /// The sender catches up, and asks for a repair pass.
        73 ShowAll
    }

    /// What either side says.
    notices {
        /// The last durable frame of the sender's log, before anything that the log must have.
        56 Logged { last: u64 }
        /// The version of the last flush that the sender knows.
        44 Flushed { db: db, version: version }
        /// A message about the strong databases, or a part of a long one.
        74 Strong { is_last: flag, part: rest }
    }
}

/// Fields that are handed on together, each struct with the name of its encoding.
macro_rules! structs {
    ($(
        $(#[$doc:meta])*
        $codec:ident $name:ident $(<$life:lifetime>)? {
            $($(#[$note:meta])* $field:ident: $wire:ident,)+
        }
    )+) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            pub struct $name $(<$life>)? {
                $($(#[$note])* pub $field: wire!($wire),)+
            }

            #[cfg(test)]
            impl<'a> Draw<'a> {
                fn $codec(&mut self) -> wire!($codec) {
                    $name { $($field: self.$wire(),)+ }
                }
            }
        )+

        trait WriteStructs<'a> {
            $(fn $codec(self, from: wire!($codec)) -> Self;)+
            fn hello(self, hello: Hello<'a>) -> Self;
        }

        impl<'a> WriteStructs<'a> for Body<'a> {
            $(fn $codec(self, from: wire!($codec)) -> Self {
                self$(.$wire(from.$field))+
            })+

            fn hello(self, hello: Hello<'a>) -> Self {
                self.rest(&MAGIC).introduction(hello)
            }
        }

        trait ReadStructs<'a> {
            $(fn $codec(&mut self) -> Option<wire!($codec)>;)+
            fn hello(&mut self) -> Option<Hello<'a>>;
        }

        impl<'a> ReadStructs<'a> for Fields<'a> {
            $(fn $codec(&mut self) -> Option<wire!($codec)> {
                Some($name { $($field: self.$wire()?,)+ })
            })+

            fn hello(&mut self) -> Option<Hello<'a>> {
                self.bytes(MAGIC.len()).filter(|magic| *magic == MAGIC)?;
                self.introduction()
            }
        }
    };
}

structs! {
    /// Who dials, whom it means to reach, and what it knows. On the wire [`MAGIC`] is before it.
    introduction Hello<'a> {
        /// The version of the protocol.
        protocol: u16,
        /// The hash of the list of founders.
        cluster: u64,
        /// How many slots its cluster has.
        slots: u32,
        from: node,
        to: node,
        incarnation: u64,
        /// The number of the first incarnation of the dialer's data; 0 once the cluster can't be
        /// formed with it any more.
        directory_id: u64,
        /// Whether the dialer votes, as the cluster has formed with its data.
        formed: flag,
        /// See [`Greeting`](super::Greeting).
        members: rest,
    }

    /// The hello is accepted.
    welcome Welcome {
        incarnation: u64,
        /// The last session of the dialer that the sender knows, 0 if none, and up to where it has
        /// applied its stream.
        generation: u64,
        pos: u64,
        /// The sender's wall clock, in Unix milliseconds, read after the hello had come.
        wall_ms: u64,
        /// As in a [`Hello`].
        directory_id: u64,
        formed: flag,
        /// The last incarnation in which the dialer said how far its log was, and how far.
        logged: pair,
    }

    /// How far the sender knows deletions to have reached all members, after its stream up to here.
    watermark Watermark<'a> {
        /// A repair pass begins, which shows all that the sender holds.
        begins: flag,
        /// The sender lacks nothing up to `hlc`; otherwise it only passes on what it was told.
        sound: flag,
        /// As far as the sender knows no GC watermark of any member is above it.
        clock: u64,
        /// The sender assigns no more versions up to here, and the receiver was shown or sent all that
        /// any of its incarnations has assigned; 0 if it can't say so.
        promised: u64,
        /// The GC watermark: all members have applied everything up to it.
        hlc: u64,
        /// The incarnations for which `hlc` holds, one a member, none if the sender knows of no
        /// watermark: see [`incarnations`](super::incarnations).
        incarnations: sized,
        /// Up to where the sender has applied each member's stream, one a member or none: see
        /// [`marks`](super::marks).
        row: rest,
    }
}

#[cfg(test)]
impl<'a> Draw<'a> {
    fn hello(&mut self) -> Hello<'a> {
        self.introduction()
    }
}

impl<'a> Frame<'a> {
    /// Where the frame stands in the dialer's stream, if it is part of that.
    pub(crate) const fn stream_pos(&self) -> Option<u64> {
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
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0, 0, 0, 0, self.kind()]);
        self.encode_fields(Body::of(out));
        let size = (out.len() - start - 4) as u32;
        if let Some(head) = out.get_mut(start..start + 4) {
            head.copy_from_slice(&size.to_le_bytes());
        }
    }

    /// Reads the frame at the front of `buf`; `limit` is the longest acceptable one.
    #[must_use]
    pub fn next(buf: &'a [u8], limit: usize) -> FrameStep<'a> {
        let Some((size, rest)) = buf.split_first_chunk::<4>() else {
            return FrameStep::Incomplete { need: FRAME_HEAD };
        };
        let size = u32::from_le_bytes(*size) as usize;
        if size > limit {
            return FrameStep::Broken(FrameError::Size { size, limit });
        }
        let Some(body) = rest.get(..size) else {
            return FrameStep::Incomplete { need: 4 + size };
        };
        let Some((&kind, fields)) = body.split_first() else {
            return FrameStep::Broken(FrameError::Kind(0));
        };
        Self::decode(kind, fields, 4 + size)
    }
}

//! The entries that the log and checkpoints consist of.
//!
//! ```text
//!  0  size  u32  bytes of the body
//!  4  kind  u8
//!  5  body       1 record     the record's bytes
//!                2 flush      database u8, version u128
//!                3 bound      hybrid logical clock u64
//!                4 promise    ballot u64, slots
//!                5 drop       database u8, version u128, key
//!                6 copied     0 or 1 u8, slots
//!                7 formed     directory ids, u64 each
//!                8 known      member u16, incarnation u64
//!                9 watermark  hybrid logical clock u64, incarnations, u64 each
//!               10 configuration  ballot u64, the encoded configuration
//!               11 strong     a part of the Raft log or of a snapshot of the strong databases
//!                3 gap        0x676170 u64
//!                3 quorum keys  0x646231 u64
//!                8 protocol   32768 + member u16, version u64
//!                5 cluster    17 zeros, 1 u8, identity u64
//!                5 peer log   17 zeros, 2 u8, member u16, incarnation u64, frame u64
//!                5 horizon    1 u8, 16 zeros, own, awaited, needed and prepared horizon, coordinators, u64 each
//! ```
//! Integers are little-endian; slots are a bit each, from the lowest bit of the first byte. Format 1 has only the first
//! three kinds.
//!
//! Entries must be replayed in the order in which they were written: replaying a record, its tombstone and the
//! tombstone's removal in another order would bring the record back. Decoding does not check that a slot exists; the
//! code that replays an entry does.

use std::fmt;

use base::{
    members::{ClusterIdentity, Configuration, IDS_MAX},
    record::{
        Ballot, Db, KEY_SIZE_MAX, NodeId, RECORD_SIZE_MAX, Record, RecordError, Version,
        fields::{Body, Fields},
    },
    slot::SLOT_SET_SIZE_MAX,
};

/// Bytes of an entry before its body.
pub const ENTRY_HEAD_SIZE: usize = 5;
const RECORD: u8 = 1;
const FLUSH: u8 = 2;
const BOUND: u8 = 3;
const PROMISE: u8 = 4;
const DROP: u8 = 5;
const COPIED: u8 = 6;
const FORMED: u8 = 7;
const KNOWN: u8 = 8;
const WATERMARK: u8 = 9;
const CONFIGURATION: u8 = 10;
const STRONG: u8 = 11;

/// `Entry::Protocol` is encoded as a `KNOWN` entry with this bit set in the member id. Releases of protocol 9 skip
/// entries with so high an id, so they can still open the log after an upgrade, until a new feature is used.
const PROTOCOL_OF: u16 = 1 << 15;
/// The subtypes for `Entry::Cluster` and `Entry::PeerLog`, which are encoded as `DROP` entries. Releases of protocols 9
/// and 10 read them as the removal of a version that no record has, so they too can open the log after an upgrade.
const CLUSTER_NOTE: u8 = 1;
const PEER_LOG_NOTE: u8 = 2;
/// `Entry::Horizon` is encoded as a `DROP` of no version in this database rather than as another subtype, because
/// releases of protocol 11 reject unknown subtypes.
const HORIZON_DB: Db = Db::QUORUM;
/// `Entry::Gap` is encoded as this bound. It is a clock reading of 1970, so it means nothing to earlier releases.
const GAP_BOUND: u64 = 0x67_6170;
/// `Entry::QuorumKeys` is encoded in the same way.
const QUORUM_KEYS_BOUND: u64 = 0x64_6231;
/// Maximum bytes of a list with a u64 for each member id.
const MEMBERS_SIZE_MAX: usize = IDS_MAX * 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    /// An upper bound on this node's versions: it assigns none above this clock reading until it has written a higher
    /// bound.
    Bound {
        hlc: u64,
    },
    /// The directory belongs to this cluster.
    Cluster {
        identity: ClusterIdentity,
    },
    /// Whether the records in these slots are copies, which do not count as accepted.
    Copied {
        /// A bit for each slot, in at most [`SLOT_SET_SIZE_MAX`] bytes.
        slots: &'a [u8],
        /// True to flag the slots as copied, false to clear the flag.
        set: bool,
    },
    /// Removes a record if it has exactly this version, as `data::store::Store::remove` does.
    Drop {
        db: Db,
        /// At most [`KEY_SIZE_MAX`] bytes.
        key: &'a [u8],
        version: Version,
    },
    /// The GC watermark: every member has applied all versions up to `hlc` that these incarnations have assigned. If
    /// `incarnations` is empty, this replica may lack some of those versions. The last such entry counts.
    Watermark {
        hlc: u64,
        /// A u64 for each member id; at most [`IDS_MAX`].
        incarnations: &'a [u8],
    },
    /// All records of a database up to this version are deleted.
    Flush {
        db: Db,
        version: Version,
    },
    /// The cluster was bootstrapped with these data directories.
    Formed {
        /// A u64 for each member id; at most [`IDS_MAX`].
        directory_ids: &'a [u8],
    },
    /// Entries may be missing here, because frames were damaged or lost.
    Gap,
    /// The horizon: tombstones up to `hlc` are removed although some members were unreachable. Only a cluster that has
    /// done so, or tried to, has such entries. The last one counts.
    Horizon {
        hlc: u64,
        /// A higher horizon that this replica must catch up with, or 0.
        awaited: u64,
        /// The horizon that enough members must have before this replica takes part in the quorum database, or 0.
        needed: u64,
        /// The highest horizon proposed in the rounds whose outcome is not known, or 0.
        prepared: u64,
        /// The coordinators of the rounds whose outcome is not known, one bit each.
        coordinators: u64,
    },
    /// The earlier incarnations of a member have ended, and may have lost what they acknowledged.
    Known {
        member: NodeId,
        /// The first incarnation whose acknowledgements count.
        incarnation: u64,
    },
    /// A committed configuration ([`Configuration`]). A release before Raft also logs one that it has only accepted,
    /// with its ballot.
    Configuration {
        ballot: Ballot,
        configuration: &'a [u8],
    },
    /// A member has reported that its log reached frame `last` in this incarnation.
    PeerLog {
        member: NodeId,
        incarnation: u64,
        last: u64,
    },
    /// The newest protocol version that a member supported at the last contact.
    Protocol {
        member: NodeId,
        version: u64,
    },
    /// Written by a release before Raft: the node has promised these slots to a ballot. The versions of that release
    /// are below the highest ballot.
    Promise {
        ballot: Ballot,
        /// A bit for each slot, in at most [`SLOT_SET_SIZE_MAX`] bytes.
        slots: &'a [u8],
    },
    /// The quorum database has records. Each frame with Raft records repeats this, in case damage hits all of the
    /// others.
    QuorumKeys,
    Record(Record<'a>),
    /// A part of the Raft log or of a snapshot of the strong databases. The crate `node` defines its format.
    Strong(&'a [u8]),
}

impl<'a> Entry<'a> {
    /// Whether the entry gives a key of the weaker databases a value.
    #[must_use]
    pub const fn is_weaker_key(&self) -> bool {
        matches!(self, Self::Record(Record { db: Db::QUORUM | Db::EVENTUAL, value: Some(_), .. }))
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        if let Self::Record(record) = self {
            out.extend_from_slice(&head(record.encoded_size(), RECORD));
            return record.encode(out);
        }
        let start = out.len();
        out.extend_from_slice(&[0; ENTRY_HEAD_SIZE]);
        let body = Body::of(out);
        let (kind, _) = match *self {
            Self::Bound { hlc } => (BOUND, body.u64(hlc)),
            Self::Cluster { identity } => (DROP, note(body, CLUSTER_NOTE).u64(identity.to_bits())),
            Self::PeerLog { member, incarnation, last } => {
                (DROP, note(body, PEER_LOG_NOTE).node(member).u64(incarnation).u64(last))
            }
            Self::Copied { slots, set } => (COPIED, body.flag(set).rest(slots)),
            Self::Drop { db, key, version } => (DROP, body.db(db).version(version).rest(key)),
            Self::Flush { db, version } => (FLUSH, body.db(db).version(version)),
            Self::Formed { directory_ids } => (FORMED, body.rest(directory_ids)),
            Self::Gap => (BOUND, body.u64(GAP_BOUND)),
            Self::QuorumKeys => (BOUND, body.u64(QUORUM_KEYS_BOUND)),
            Self::Horizon { hlc, awaited, needed, prepared, coordinators } => {
                let body = body.db(HORIZON_DB).version(Version::NONE);
                (DROP, body.u64(hlc).u64(awaited).u64(needed).u64(prepared).u64(coordinators))
            }
            Self::Known { member, incarnation } => (KNOWN, body.node(member).u64(incarnation)),
            Self::Promise { ballot, slots } => (PROMISE, body.ballot(ballot).rest(slots)),
            Self::Configuration { ballot, configuration } => {
                (CONFIGURATION, body.ballot(ballot).rest(configuration))
            }
            Self::Protocol { member, version } => {
                (KNOWN, body.u16(PROTOCOL_OF | member.0).u64(version))
            }
            Self::Record(_) => (RECORD, body),
            Self::Strong(part) => (STRONG, body.rest(part)),
            Self::Watermark { hlc, incarnations } => (WATERMARK, body.u64(hlc).rest(incarnations)),
        };
        let size = out.len() - start - ENTRY_HEAD_SIZE;
        let written = out.get_mut(start..).unwrap_or_default();
        if let Some(place) = written.first_chunk_mut() {
            *place = head(size, kind);
        }
        debug_assert!(Entry::split_first(&mut &*written).is_ok(), "{self:?} can't be read");
    }

    /// Appends the entry of a record that is already encoded.
    #[inline]
    pub fn encode_record(record: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&head(record.len(), RECORD));
        out.extend_from_slice(record);
    }

    /// Appends an [`Entry::Strong`] whose bytes `encode` appends.
    pub fn encode_strong(out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
        let start = out.len();
        out.extend_from_slice(&[0; ENTRY_HEAD_SIZE]);
        encode(out);
        let size = out.len() - start - ENTRY_HEAD_SIZE;
        if let Some(place) = out.get_mut(start..).and_then(<[u8]>::first_chunk_mut) {
            *place = head(size, STRONG);
        }
    }

    /// Decodes the first entry, and advances `bytes` past it. Returns `None` if `bytes` is empty.
    pub fn split_first(bytes: &mut &'a [u8]) -> Result<Option<Self>, EntryError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let ([s0, s1, s2, s3, kind], rest) =
            bytes.split_first_chunk::<ENTRY_HEAD_SIZE>().ok_or(EntryError::Short)?;
        let size = u32::from_le_bytes([*s0, *s1, *s2, *s3]) as usize;
        if size > RECORD_SIZE_MAX && *kind != STRONG {
            return Err(EntryError::Body { kind: *kind });
        }
        let (body, rest) = rest.split_at_checked(size).ok_or(EntryError::Short)?;
        let entry = Self::decode(*kind, body)?;
        *bytes = rest;
        Ok(Some(entry))
    }

    /// Whether a backup may contain this kind of entry. A backup has only a snapshot of the strong databases, not their
    /// Raft log.
    pub const fn may_be_in_backup(&self) -> bool {
        matches!(self, Self::Strong(_)) || !self.is_of_replica()
    }

    /// Whether this log entry is specific to this replica or its cluster, so that it can't be copied into a backup as
    /// it is.
    pub const fn is_of_replica(&self) -> bool {
        !matches!(
            self,
            Self::Bound { .. } | Self::Drop { .. } | Self::Flush { .. } | Self::Record(_)
        )
    }

    fn decode(kind: u8, body: &'a [u8]) -> Result<Self, EntryError> {
        if kind == RECORD {
            return Record::decode(body).map(Self::Record).map_err(EntryError::Record);
        }
        if !(RECORD..=STRONG).contains(&kind) {
            return Err(EntryError::Kind(kind));
        }
        let mut fields = Fields::of(body);
        let entry = Self::decode_fields(kind, &mut fields).filter(|_| fields.is_empty());
        entry.ok_or(EntryError::Body { kind })
    }

    fn decode_fields(kind: u8, fields: &mut Fields<'a>) -> Option<Self> {
        let up_to = |max: usize| move |bytes: &&[u8]| bytes.len() <= max;
        let each_u64 =
            |list: &&[u8]| list.len() <= MEMBERS_SIZE_MAX && list.len().is_multiple_of(8);
        Some(match kind {
            FLUSH => Self::Flush { db: fields.db()?, version: fields.version()? },
            BOUND => match fields.u64()? {
                GAP_BOUND => Self::Gap,
                QUORUM_KEYS_BOUND => Self::QuorumKeys,
                hlc => Self::Bound { hlc },
            },
            STRONG => Self::Strong(fields.rest()?),
            PROMISE => Self::Promise {
                ballot: fields.ballot()?,
                slots: fields.rest().filter(up_to(SLOT_SET_SIZE_MAX))?,
            },
            DROP => match (fields.db()?, fields.version()?) {
                (Db::STRONG, Version::NONE) => Self::decode_note(fields)?,
                (HORIZON_DB, Version::NONE) => Self::Horizon {
                    hlc: fields.u64()?,
                    awaited: fields.u64()?,
                    needed: fields.u64()?,
                    prepared: fields.u64()?,
                    coordinators: fields.u64()?,
                },
                (db, version) => {
                    Self::Drop { db, version, key: fields.rest().filter(up_to(KEY_SIZE_MAX))? }
                }
            },
            COPIED => Self::Copied {
                set: fields.flag()?,
                slots: fields.rest().filter(up_to(SLOT_SET_SIZE_MAX))?,
            },
            FORMED => Self::Formed { directory_ids: fields.rest().filter(each_u64)? },
            KNOWN => match (fields.u16()?, fields.u64()?) {
                (id @ PROTOCOL_OF.., version) => {
                    Self::Protocol { member: NodeId(id - PROTOCOL_OF), version }
                }
                (id, incarnation) => Self::Known { member: NodeId(id), incarnation },
            },
            CONFIGURATION => Self::Configuration {
                ballot: fields.ballot()?,
                configuration: fields
                    .rest()
                    .filter(|configuration| Configuration::decode(configuration).is_some())?,
            },
            WATERMARK => Self::Watermark {
                hlc: fields.u64()?,
                incarnations: fields.rest().filter(each_u64)?,
            },
            _ => return None,
        })
    }

    fn decode_note(fields: &mut Fields<'a>) -> Option<Self> {
        Some(match fields.u8()? {
            CLUSTER_NOTE => Self::Cluster { identity: ClusterIdentity::from_bits(fields.u64()?)? },
            PEER_LOG_NOTE => Self::PeerLog {
                member: fields.node()?,
                incarnation: fields.u64()?,
                last: fields.u64()?,
            },
            _ => return None,
        })
    }
}

fn note(body: Body<'_>, kind: u8) -> Body<'_> {
    body.db(Db::STRONG).version(Version::NONE).u8(kind)
}

fn head(size: usize, kind: u8) -> [u8; ENTRY_HEAD_SIZE] {
    let [a, b, c, d] = (size as u32).to_le_bytes();
    [a, b, c, d, kind]
}

/// What is wrong with bytes that should be an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryError {
    /// The fields don't fit the kind.
    Body {
        kind: u8,
    },
    /// There is no such kind, in this version of the format.
    Kind(u8),
    Record(RecordError),
    Short,
}

impl fmt::Display for EntryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Body { kind } => write!(f, "an entry of kind {kind} is malformed"),
            Self::Kind(kind) => write!(f, "an entry has the unknown kind {kind}"),
            Self::Record(error) => error.fmt(f),
            Self::Short => write!(f, "an entry is cut short"),
        }
    }
}

impl std::error::Error for EntryError {}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::NodeId;

    #[test]
    fn entries_come_back_in_order_and_cut_ones_are_refused() {
        let ballot = Ballot::new(7, NodeId(2));
        let version = Version::at(9, NodeId(1), 2);
        let value = Some(&b"john"[..]);
        let record = Record {
            db: Db::EVENTUAL,
            key: b"name",
            version,
            expires_at_ms: Some(7),
            value,
            is_collection: false,
        };
        let entries = [
            Entry::Bound { hlc: u64::MAX },
            Entry::Record(record),
            Entry::Flush { db: Db::QUORUM, version },
            Entry::Record(Record { value: None, ..record }),
            Entry::Promise { ballot, slots: &[1, 0, 0x80] },
            Entry::Promise { ballot: Ballot::NONE, slots: &[] },
            Entry::Drop { db: Db::STRONG, key: b"name", version: Version::accepted(ballot, 3) },
            Entry::Drop { db: Db::EVENTUAL, key: b"", version },
            Entry::Copied { slots: &[0xff; SLOT_SET_SIZE_MAX], set: true },
            Entry::Copied { slots: &[], set: false },
            Entry::Formed { directory_ids: &[7; 24] },
            Entry::Known { member: NodeId(2), incarnation: 7 },
            Entry::Watermark { hlc: 9, incarnations: &[7; 24] },
            Entry::Watermark { hlc: 0, incarnations: &[] },
            Entry::Formed { directory_ids: &[] },
            Entry::Strong(b"a part"),
            Entry::Gap,
            Entry::QuorumKeys,
            Entry::Horizon { hlc: 1, awaited: 2, needed: 3, prepared: 4, coordinators: 5 },
            Entry::Protocol { member: NodeId(2), version: 10 },
            Entry::Cluster { identity: ClusterIdentity::of(&[7, 8]) },
            Entry::PeerLog { member: NodeId(2), incarnation: 7, last: 9 },
            Entry::Configuration {
                ballot: Ballot::NONE,
                configuration: &base::members::Members::single(1).configuration().encode(),
            },
        ];
        let mut bytes = Vec::new();
        entries.iter().for_each(|entry| entry.encode(&mut bytes));
        let mut rest = &bytes[..];
        for entry in entries {
            assert_eq!(Entry::split_first(&mut rest), Ok(Some(entry)));
        }
        assert_eq!(Entry::split_first(&mut rest), Ok(None));

        let mut one = Vec::new();
        entries[1].encode(&mut one);
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        let mut same = Vec::new();
        Entry::encode_record(&encoded, &mut same);
        assert_eq!(one, same);
        for cut in 1..one.len() {
            assert!(Entry::split_first(&mut &one[..cut]).is_err(), "cut at {cut}");
        }
        one[4] = 99;
        assert_eq!(Entry::split_first(&mut &one[..]), Err(EntryError::Kind(99)));
        for entry in entries {
            let mut whole = Vec::new();
            entry.encode(&mut whole);
            for cut in 1..whole.len() {
                assert!(Entry::split_first(&mut &whole[..cut]).is_err(), "{entry:?} cut at {cut}");
            }
        }
    }

    #[test]
    fn malformed_entries_are_refused() {
        let refused = |kind: u8, first: u8, size: usize| {
            let mut bytes = head(size, kind).to_vec();
            bytes.resize(ENTRY_HEAD_SIZE + size, 0);
            if let Some(byte) = bytes.get_mut(ENTRY_HEAD_SIZE) {
                *byte = first;
            }
            Entry::split_first(&mut &bytes[..]).map(|_| ()).unwrap_err()
        };
        for (kind, sizes) in [
            (FLUSH, vec![16, 18]),
            (BOUND, vec![7, 9]),
            (PROMISE, vec![7, 8 + SLOT_SET_SIZE_MAX + 1]),
            (DROP, vec![16, 17 + KEY_SIZE_MAX + 1]),
            (COPIED, vec![0, 1 + SLOT_SET_SIZE_MAX + 1]),
            (FORMED, vec![9, MEMBERS_SIZE_MAX + 8]),
            (KNOWN, vec![1, 11]),
            (CONFIGURATION, vec![7, 8, 31]),
            (WATERMARK, vec![7, 17, 8 + MEMBERS_SIZE_MAX + 8]),
        ] {
            for size in sizes {
                assert_eq!(refused(kind, 0, size), EntryError::Body { kind }, "{size} bytes");
            }
        }
        for (kind, first, size) in [(FLUSH, 4, 17), (DROP, 4, 20), (COPIED, 2, 2)] {
            assert_eq!(refused(kind, first, size), EntryError::Body { kind });
        }
        for kind in [0, STRONG + 1] {
            assert_eq!(refused(kind, 0, 0), EntryError::Kind(kind));
        }
    }
}

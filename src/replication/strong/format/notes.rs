//! Notes: the records among an entry's changes that change no key. Most of them tell a follower the outcome of the
//! requests it has forwarded (L6).
//!
//! ```text
//!   begin   member u16, incarnation u64, number u64, the leader's time in Unix milliseconds u64
//!   reply   the bytes of the next reply
//!   reads   a count u32, left out if it is 1: the follower runs that many requests itself, at this point (L8)
//!   failed  a command of a script: see [`FailedCall::encode`]
//!   timing  the execution time of each request: see [`data::tx::Timing`]
//!   served  nothing: the changes since the last note are those of unblocked commands
//!   end     hits u32, misses u32
//!   unlogged  member u16, incarnation u64, number u64: that batch has changed nothing, and is not in the log
//!   import  the next slot u32, the base of versions u64: see [`crate::upgrade`]
//!   digest  database u8, first slot u32, end u32, digest u128: see [`crate::digests`]
//!   header digest  the same, without the values
//!   time    Unix milliseconds u64: when the entry ran. It is the last note of each entry
//!   standby whether one is registered from here on, u8: see [`crate::standbys`]
//!   term starts  only in a snapshot: see [`raft::TermStarts`]
//!   message, listening  see [`data::messages`]
//!   flush   who has sent it: see [`data::audit`]
//!   subscriptions  member u16, incarnation u64, number u64: see [`crate::pubsub::subscriptions`]
//! ```
//! Each note starts with its kind (u8). The leader may run only a prefix of the requests. If a request unblocks a
//! blocked command, the notes of that command, from `begin` to `end`, come before those of the next request. A blocked
//! command of the leader's own client has no notes, so `served` follows.

use crate::{digests::Digest, request_id::RequestId, upgrade::Import};
use base::record::{
    NodeId,
    fields::{Body, Fields},
};
use data::{
    lua::FailedCall,
    store::strong::{Change, Coverage, NoteKind},
    tx::Lookups,
};

const BEGIN: u8 = NoteKind::Begin as u8;
const REPLY: u8 = NoteKind::Reply as u8;
const READS: u8 = NoteKind::Reads as u8;
const END: u8 = NoteKind::End as u8;
const IMPORT: u8 = NoteKind::Import as u8;
const DIGEST: u8 = NoteKind::Digest as u8;
const HEADER_DIGEST: u8 = NoteKind::HeaderDigest as u8;
const SUBSCRIPTIONS: u8 = NoteKind::Subscriptions as u8;
const FAILED: u8 = NoteKind::Failed as u8;
const SERVED: u8 = NoteKind::Served as u8;
const STANDBY: u8 = NoteKind::Standby as u8;
const TERM_STARTS: u8 = NoteKind::TermStarts as u8;
const TIMING: u8 = NoteKind::Timing as u8;
const TIME: u8 = NoteKind::Time as u8;
const UNLOGGED: u8 = NoteKind::Unlogged as u8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Note<'a> {
    Begin { id: RequestId, wall_ms: u64 },
    Digest(Digest),
    End(Lookups),
    Failed(FailedCall),
    Import(Import),
    Subscriptions { member: NodeId, incarnation: u64, number: u64 },
    Reads(u32),
    Reply(&'a [u8]),
    Served,
    Standby { is_registered: bool },
    TermStarts(&'a [u8]),
    Timing(&'a [u8]),
    Time { ms: u64 },
    Unlogged(RequestId),
}

/// Returns the time in `change`, if that is a time note.
pub(crate) fn time_in(change: Change<'_>) -> Option<u64> {
    match change {
        Change::Note([TIME, ms @ ..]) => Fields::of(ms).u64(),
        _ => None,
    }
}

impl<'a> Note<'a> {
    #[inline]
    pub(crate) fn encode(&self, changes: &mut Vec<u8>) {
        let mut bytes = Vec::new();
        match *self {
            Self::Begin { id, wall_ms } => {
                let (member, incarnation, number) = id.to_fields();
                let words = [incarnation, number, wall_ms].map(u64::to_le_bytes);
                Change::encode_note(
                    BEGIN,
                    &[&member.0.to_le_bytes(), words.as_flattened()],
                    changes,
                );
            }
            Self::Digest(digest) => {
                digest.encode(Body::of(&mut bytes));
                let kind = if digest.coverage == Coverage::Values { DIGEST } else { HEADER_DIGEST };
                Change::encode_note(kind, &[&bytes], changes);
            }
            Self::Failed(call) => {
                call.encode(Body::of(&mut bytes));
                Change::encode_note(FAILED, &[&bytes], changes);
            }
            Self::Import(import) => {
                import.encode(Body::of(&mut bytes));
                Change::encode_note(IMPORT, &[&bytes], changes);
            }
            Self::Subscriptions { member, incarnation, number } => {
                Body::of(&mut bytes).node(member).u64(incarnation).u64(number);
                Change::encode_note(SUBSCRIPTIONS, &[&bytes], changes);
            }
            Self::Unlogged(id) => {
                let (member, incarnation, number) = id.to_fields();
                Body::of(&mut bytes).node(member).u64(incarnation).u64(number);
                Change::encode_note(UNLOGGED, &[&bytes], changes);
            }
            Self::Reply(reply) => Change::encode_note(REPLY, &[reply], changes),
            Self::TermStarts(starts) => Change::encode_note(TERM_STARTS, &[starts], changes),
            Self::Timing(times) => Change::encode_note(TIMING, &[times], changes),
            Self::Reads(1) => Change::encode_note(READS, &[], changes),
            Self::Reads(count) => Change::encode_note(READS, &[&count.to_le_bytes()], changes),
            Self::Standby { is_registered } => {
                Change::encode_note(STANDBY, &[&[u8::from(is_registered)]], changes)
            }
            Self::Served => Change::encode_note(SERVED, &[], changes),
            Self::Time { ms } => Change::encode_note(TIME, &[&ms.to_le_bytes()], changes),
            Self::End(Lookups { hits, misses }) => {
                Change::encode_note(END, &[&hits.to_le_bytes(), &misses.to_le_bytes()], changes);
            }
        }
    }

    #[inline]
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(bytes);
        Some(match fields.u8()? {
            BEGIN => Self::Begin {
                id: RequestId::from_fields(fields.node()?, fields.u64()?, fields.u64()?),
                wall_ms: fields.u64()?,
            },
            SUBSCRIPTIONS => Self::Subscriptions {
                member: fields.node()?,
                incarnation: fields.u64()?,
                number: fields.u64()?,
            },
            UNLOGGED => {
                Self::Unlogged(RequestId::from_fields(fields.node()?, fields.u64()?, fields.u64()?))
            }
            REPLY => Self::Reply(fields.rest()?),
            READS => Self::Reads(fields.u32().unwrap_or(1)),
            TERM_STARTS => Self::TermStarts(fields.rest()?),
            TIMING => Self::Timing(fields.rest()?),
            SERVED => Self::Served,
            STANDBY => Self::Standby { is_registered: fields.flag()? },
            TIME => Self::Time { ms: fields.u64()? },
            DIGEST => Self::Digest(Digest::decode(Coverage::Values, &mut fields)?),
            HEADER_DIGEST => Self::Digest(Digest::decode(Coverage::Headers, &mut fields)?),
            FAILED => Self::Failed(FailedCall::decode(&mut fields)?),
            IMPORT => Self::Import(Import::decode(&mut fields)?),
            END => Self::End(Lookups { hits: fields.u32()?, misses: fields.u32()? }),
            _ => return None,
        })
    }
}

//! The encoding of operations, for a node that carries them out for another.
//!
//! ```text
//!  0  kind      u8
//!  1  key size  u16
//!  3  key
//!     depends on the kind: nothing, numbers or flags; `how` for a condition, reply or expiry
//!     how       u8   bits 0-3 condition, bits 4-5 reply, bits 6-7 expiry
//!     expiry    i64  only for At and In
//!     operand   of the condition, if it has one: a hash u64, or its size u32 and its bytes
//!     value     up to the end
//! ```
//! Integers are little-endian.

use super::{
    action::{
        Action, BIT_OFFSET_MAX, Condition, Expiry, Op, Refusal, SetReply, TimeForm, Unit, When,
    },
    number::is_float,
};
use base::{
    buffer::ShortBytes,
    record::{KEY_SIZE_MAX, VALUE_SIZE_MAX},
};

/// Bytes of an encoded operation: a SET with the largest value and operand.
pub const OP_SIZE_MAX: usize = HEAD_SIZE + KEY_SIZE_MAX + 13 + 2 * VALUE_SIZE_MAX;

const HEAD_SIZE: usize = 3;

pub(super) const APPEND: u8 = 1;
pub(super) const DELETE: u8 = 2;
pub(super) const EXISTS: u8 = 3;
pub(super) const GET: u8 = 4;
pub(super) const GET_DELETE: u8 = 5;
pub(super) const INCREMENT: u8 = 6;
pub(super) const SET: u8 = 7;
pub(super) const STRLEN: u8 = 8;
pub(super) const VERSION: u8 = 9;
pub(super) const BIT_COUNT: u8 = 10;
pub(super) const DELETE_IF: u8 = 11;
pub(super) const DIGEST: u8 = 12;
pub(super) const ENCODING: u8 = 13;
pub(super) const EXPIRE: u8 = 14;
pub(super) const GET_BIT: u8 = 15;
pub(super) const GET_EXPIRE: u8 = 16;
pub(super) const GET_RANGE: u8 = 17;
pub(super) const INCREMENT_FLOAT: u8 = 18;
pub(super) const PERSIST: u8 = 19;
pub(super) const SET_BIT: u8 = 20;
pub(super) const SET_RANGE: u8 = 21;
pub(super) const TTL: u8 = 22;
pub(super) const TYPE: u8 = 23;
pub(super) const EXTEND: u8 = 24;
pub(super) const REFUSED: u8 = 25;
pub(super) const INCREMENT_HELD: u8 = 26;
pub(super) const REF_COUNT: u8 = 27;

const REPLY_SHIFT: u8 = 4;
const EXPIRY_SHIFT: u8 = 6;
pub(super) const CONDITION_MASK: u8 = 0b1111;
const REPLY_MASK: u8 = 0b11;

impl<'a> Op<'a> {
    #[must_use]
    #[inline]
    pub fn encoded(&self) -> ShortBytes {
        // Exact for the most frequent ones, whose memory is then allocated once.
        let more = match self.action {
            Action::Delete | Action::Exists | Action::Get => {
                let mut bytes = ShortBytes::from_slice(&self.head());
                bytes.extend_from_slice(self.key);
                return bytes;
            }
            Action::Set { value, condition: Condition::Always, expiry: Expiry::Never, .. } => {
                1 + value.len()
            }
            _ => 64,
        };
        let mut bytes = Vec::with_capacity(HEAD_SIZE + self.key.len() + more);
        self.encode(&mut bytes);
        bytes.into()
    }

    fn head(&self) -> [u8; HEAD_SIZE] {
        let [low, high] = (self.key.len() as u16).to_le_bytes();
        [self.action.kind(), low, high]
    }

    /// The key of an encoded operation, without a look at the rest.
    #[inline]
    #[must_use]
    pub fn key_of(bytes: &[u8]) -> Option<&[u8]> {
        let ([_, k0, k1], rest) = bytes.split_first_chunk::<HEAD_SIZE>()?;
        rest.get(..usize::from(u16::from_le_bytes([*k0, *k1])))
    }

    /// Appends the encoding to `out`.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        debug_assert!(self.key.len() <= KEY_SIZE_MAX);
        out.extend_from_slice(&self.head());
        out.extend_from_slice(self.key);
        match self.action {
            Action::Append { value } | Action::IncrementFloat { by: value } => {
                out.extend_from_slice(value);
            }
            Action::BitCount { range, unit } => {
                out.push(u8::from(unit == Unit::Bit));
                for place in range.into_iter().flat_map(|(start, end)| [start, end]) {
                    out.extend_from_slice(&place.to_le_bytes());
                }
            }
            Action::DeleteIf { condition } => {
                encode_how(out, condition, SetReply::Flag, Expiry::Never);
            }
            Action::Expire { expiry, when } => {
                encode_how(out, Condition::Always, SetReply::Flag, expiry);
                out.push(flags([when.never, when.ends, when.later, when.earlier]));
            }
            Action::Extend { value, by, add, ends, keeps } => {
                out.push(flags([add, ends, keeps]));
                out.extend_from_slice(&by.to_le_bytes());
                out.extend_from_slice(value);
            }
            Action::GetBit { offset } => out.extend_from_slice(&offset.to_le_bytes()),
            Action::GetExpire { expiry } => {
                encode_how(out, Condition::Always, SetReply::Held, expiry);
            }
            Action::GetRange { start, end } => {
                out.extend_from_slice(&start.to_le_bytes());
                out.extend_from_slice(&end.to_le_bytes());
            }
            Action::Increment { by } | Action::IncrementHeld { by } => {
                out.extend_from_slice(&by.to_le_bytes());
            }
            Action::Set { value, condition, reply, expiry } => {
                debug_assert!(value.len() <= VALUE_SIZE_MAX);
                encode_how(out, condition, reply, expiry);
                out.extend_from_slice(value);
            }
            Action::SetBit { offset, on } => {
                out.extend_from_slice(&offset.to_le_bytes());
                out.push(u8::from(on));
            }
            Action::SetRange { offset, value } => {
                out.extend_from_slice(&offset.to_le_bytes());
                out.extend_from_slice(value);
            }
            Action::Ttl { form } => out.push(flags([form.millis, form.absolute])),
            Action::Refused(why) => out.push(why.kind()),
            // The kind says all.
            _ => {}
        }
    }

    /// Reads an operation that takes up all of `bytes`. `None` if [`Op::encode`] never writes them.
    #[must_use]
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let ([kind, k0, k1], rest) = bytes.split_first_chunk::<HEAD_SIZE>()?;
        let (key, mut body) = rest.split_at_checked(usize::from(u16::from_le_bytes([*k0, *k1])))?;
        let action = decode_action(*kind, &mut body)?;
        body.is_empty().then_some(Self { key, action })
    }
}

fn decode_action<'a>(kind: u8, body: &mut &'a [u8]) -> Option<Action<'a>> {
    Some(match kind {
        APPEND => Action::Append { value: rest(body)? },
        BIT_COUNT => {
            let unit = if bits(body, 1)? == 1 { Unit::Bit } else { Unit::Byte };
            let range = if body.is_empty() { None } else { Some((long(body)?, long(body)?)) };
            Action::BitCount { range, unit }
        }
        DELETE => Action::Delete,
        DELETE_IF => {
            let (condition, SetReply::Flag, Expiry::Never) = decode_how(body)? else { return None };
            Action::DeleteIf { condition }
        }
        DIGEST => Action::Digest,
        ENCODING => Action::Encoding,
        EXISTS => Action::Exists,
        EXPIRE => {
            let how = decode_how(body)?;
            let (Condition::Always, SetReply::Flag, expiry @ (Expiry::At(_) | Expiry::In(_))) = how
            else {
                return None;
            };
            let flags = bits(body, 0b1111)?;
            let [never, ends, later, earlier] = [1, 2, 4, 8].map(|bit| flags & bit != 0);
            Action::Expire { expiry, when: When { never, ends, later, earlier } }
        }
        EXTEND => {
            let flags = bits(body, 0b111)?;
            let [add, ends, keeps] = [1, 2, 4].map(|bit| flags & bit != 0);
            Action::Extend { by: long(body)?, value: rest(body)?, add, ends, keeps }
        }
        GET => Action::Get,
        GET_BIT => Action::GetBit { offset: u32::from_le_bytes(*chunk(body)?) },
        GET_DELETE => Action::GetDelete,
        GET_EXPIRE => {
            let (Condition::Always, SetReply::Held, expiry) = decode_how(body)? else {
                return None;
            };
            (expiry != Expiry::Keep).then_some(Action::GetExpire { expiry })?
        }
        GET_RANGE => Action::GetRange { start: long(body)?, end: long(body)? },
        INCREMENT => Action::Increment { by: long(body)? },
        INCREMENT_HELD => Action::IncrementHeld { by: long(body)? },
        INCREMENT_FLOAT => {
            let by = rest(body)?;
            is_float(by).then_some(Action::IncrementFloat { by })?
        }
        PERSIST => Action::Persist,
        REF_COUNT => Action::RefCount,
        REFUSED => Action::Refused(Refusal::of_kind(bits(body, 0b11)?)),
        SET => {
            let (condition, reply, expiry) = decode_how(body)?;
            Action::Set { value: rest(body)?, condition, reply, expiry }
        }
        SET_BIT => Action::SetBit { offset: bit_offset(body)?, on: bits(body, 1)? == 1 },
        SET_RANGE => {
            let offset = u32::from_le_bytes(*chunk(body)?);
            Action::SetRange { offset, value: rest(body)? }
        }
        STRLEN => Action::Strlen,
        TTL => {
            let flags = bits(body, 0b11)?;
            Action::Ttl { form: TimeForm { millis: flags & 1 != 0, absolute: flags & 2 != 0 } }
        }
        TYPE => Action::Type,
        VERSION => Action::Version,
        _ => return None,
    })
}

impl Action<'_> {
    const fn kind(&self) -> u8 {
        match self {
            Self::Append { .. } => APPEND,
            Self::BitCount { .. } => BIT_COUNT,
            Self::Delete => DELETE,
            Self::DeleteIf { .. } => DELETE_IF,
            Self::Digest => DIGEST,
            Self::Encoding => ENCODING,
            Self::Exists => EXISTS,
            Self::Expire { .. } => EXPIRE,
            Self::Extend { .. } => EXTEND,
            Self::Get => GET,
            Self::GetBit { .. } => GET_BIT,
            Self::GetDelete => GET_DELETE,
            Self::GetExpire { .. } => GET_EXPIRE,
            Self::GetRange { .. } => GET_RANGE,
            Self::Increment { .. } => INCREMENT,
            Self::IncrementHeld { .. } => INCREMENT_HELD,
            Self::IncrementFloat { .. } => INCREMENT_FLOAT,
            Self::Persist => PERSIST,
            Self::RefCount => REF_COUNT,
            Self::Refused(_) => REFUSED,
            Self::Set { .. } => SET,
            Self::SetBit { .. } => SET_BIT,
            Self::SetRange { .. } => SET_RANGE,
            Self::Strlen => STRLEN,
            Self::Ttl { .. } => TTL,
            Self::Type => TYPE,
            Self::Version => VERSION,
        }
    }
}

impl Condition<'_> {
    const fn kind(self) -> u8 {
        match self {
            Self::Always => 0,
            Self::Absent => 1,
            Self::Present => 2,
            Self::Equal(_) => 3,
            Self::Different(_) => 4,
            Self::DigestEqual(_) => 5,
            Self::DigestDifferent(_) => 6,
        }
    }
}

impl Expiry {
    const fn kind(self) -> u8 {
        match self {
            Self::Never => 0,
            Self::Keep => 1,
            Self::At(_) => 2,
            Self::In(_) => 3,
        }
    }
}

impl Refusal {
    const fn kind(self) -> u8 {
        match self {
            Self::Frequency => 0,
            Self::IdleTime => 1,
            Self::ExpireTime => 2,
            Self::NotAnInteger => 3,
        }
    }

    const fn of_kind(kind: u8) -> Self {
        match kind {
            0 => Self::Frequency,
            1 => Self::IdleTime,
            2 => Self::ExpireTime,
            _ => Self::NotAnInteger,
        }
    }
}

impl SetReply {
    const fn kind(self) -> u8 {
        match self {
            Self::Outcome => 0,
            Self::Held => 1,
            Self::Flag => 2,
        }
    }

    const fn of_kind(kind: u8) -> Option<Self> {
        match kind {
            0 => Some(Self::Outcome),
            1 => Some(Self::Held),
            2 => Some(Self::Flag),
            _ => None,
        }
    }
}

#[inline]
fn encode_how(out: &mut Vec<u8>, condition: Condition<'_>, reply: SetReply, expiry: Expiry) {
    out.push(condition.kind() | reply.kind() << REPLY_SHIFT | expiry.kind() << EXPIRY_SHIFT);
    if let Expiry::At(time) | Expiry::In(time) = expiry {
        out.extend_from_slice(&time.to_le_bytes());
    }
    match condition {
        Condition::Different(operand) | Condition::Equal(operand) => {
            debug_assert!(operand.len() <= VALUE_SIZE_MAX);
            out.extend_from_slice(&(operand.len() as u32).to_le_bytes());
            out.extend_from_slice(operand);
        }
        Condition::DigestDifferent(hash) | Condition::DigestEqual(hash) => {
            out.extend_from_slice(&hash.to_le_bytes());
        }
        Condition::Absent | Condition::Always | Condition::Present => {}
    }
}

#[inline]
fn decode_how<'a>(body: &mut &'a [u8]) -> Option<(Condition<'a>, SetReply, Expiry)> {
    let [how] = *chunk(body)?;
    let reply = SetReply::of_kind(how >> REPLY_SHIFT & REPLY_MASK)?;
    let expiry = match how >> EXPIRY_SHIFT {
        0 => Expiry::Never,
        1 => Expiry::Keep,
        2 => Expiry::At(long(body)?),
        _ => Expiry::In(long(body)?),
    };
    let condition = match how & CONDITION_MASK {
        0 => Condition::Always,
        1 => Condition::Absent,
        2 => Condition::Present,
        3 => Condition::Equal(operand(body)?),
        4 => Condition::Different(operand(body)?),
        5 => Condition::DigestEqual(u64::from_le_bytes(*chunk(body)?)),
        6 => Condition::DigestDifferent(u64::from_le_bytes(*chunk(body)?)),
        _ => return None,
    };
    Some((condition, reply, expiry))
}

fn operand<'a>(body: &mut &'a [u8]) -> Option<&'a [u8]> {
    let size = u32::from_le_bytes(*chunk(body)?) as usize;
    let (operand, rest) = body.split_at_checked(size)?;
    *body = rest;
    (operand.len() <= VALUE_SIZE_MAX).then_some(operand)
}

/// The remaining bytes as a value.
fn rest<'a>(body: &mut &'a [u8]) -> Option<&'a [u8]> {
    let rest = std::mem::take(body);
    (rest.len() <= VALUE_SIZE_MAX).then_some(rest)
}

fn chunk<'a, const N: usize>(body: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (chunk, rest) = body.split_first_chunk::<N>()?;
    *body = rest;
    Some(chunk)
}

/// The first flag is the lowest bit.
fn flags<const N: usize>(flags: [bool; N]) -> u8 {
    flags.into_iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(flag))
}

/// A byte that has no bits other than these.
fn bits(body: &mut &[u8], allowed: u8) -> Option<u8> {
    let [byte] = *chunk(body)?;
    (byte & !allowed == 0).then_some(byte)
}

fn long(body: &mut &[u8]) -> Option<i64> {
    chunk(body).copied().map(i64::from_le_bytes)
}

fn bit_offset(body: &mut &[u8]) -> Option<u32> {
    let offset = u32::from_le_bytes(*chunk(body)?);
    (offset <= BIT_OFFSET_MAX).then_some(offset)
}

//! What is in an atomic batch, and its encoding.
//!
//! ```text
//!  0  0        u8   no operation begins like that
//!  1  watches  u32  bytes of what follows: each version u128, key size u16, key
//!     steps         each size u32, kind u8, body
//! ```
//! Integers are little-endian. A batch is checked as a whole when it is decoded, so that it can be
//! iterated without errors.

use super::call::{Call, next_sized, push_sized};
use crate::command::op::{Answer, Op};
use base::record::{KEY_SIZE_MAX, RECORD_SIZE_MAX, VALUE_SIZE_MAX, Version};

/// Bytes of an encoded batch, which must fit a frame.
pub const BATCH_SIZE_MAX: usize = RECORD_SIZE_MAX;

/// The first byte of a batch.
const BATCH: u8 = 0;
const OP: u8 = 1;
const COPY: u8 = 2;
const SET_ALL: u8 = 3;
const WATCH: u8 = 4;
const SCRIPT: u8 = 14;

/// A request to the leader of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work<'a> {
    Batch(Batch<'a>),
    One(Op<'a>),
}

/// Steps that take effect together, if no watched key has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch<'a> {
    watches: &'a [u8],
    steps: &'a [u8],
}

/// Each step has one answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// COPY, RENAME, RENAMENX. The expiry goes along with the value.
    Copy {
        from: &'a [u8],
        to: &'a [u8],
        how: How,
    },
    Op(Op<'a>),
    /// EVAL. If it fails, it has written nothing.
    Script(Call<'a>),
    /// MSETNX.
    SetAll {
        /// See [`push_pair`].
        pairs: &'a [u8],
    },
    /// WATCH: answers a version that changes with every write, as 16 bytes.
    Watch {
        key: &'a [u8],
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    /// COPY.
    Copy,
    /// RENAME.
    Move,
    /// RENAMENX.
    MoveUnlessTaken,
    /// COPY with REPLACE.
    Replace,
}

impl How {
    /// In the order of their codes.
    const ALL: [Self; 4] = [Self::Copy, Self::Move, Self::MoveUnlessTaken, Self::Replace];
}

impl<'a> Work<'a> {
    /// Reads work that takes up all of `bytes`. `None` if they are malformed.
    #[must_use]
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        match bytes.split_first() {
            Some((&BATCH, rest)) => Batch::decode(rest).map(Self::Batch),
            Some(_) | None => Op::decode(bytes).map(Self::One),
        }
    }

    /// Whether it never writes.
    #[must_use]
    #[inline]
    pub fn is_read(&self) -> bool {
        match self {
            Self::Batch(batch) => batch.steps().all(|step| step.is_read()),
            Self::One(op) => op.is_read(),
        }
    }
}

/// Encodes a batch.
#[derive(Clone, Debug)]
pub struct Builder {
    bytes: Vec<u8>,
}

impl Builder {
    /// A batch without steps that takes effect only if all these keys still have these versions.
    #[must_use]
    pub fn new<'k>(watches: impl Iterator<Item = (&'k [u8], Version)>) -> Self {
        let mut bytes = vec![BATCH, 0, 0, 0, 0];
        for (key, version) in watches {
            bytes.extend_from_slice(&version.to_bits().to_le_bytes());
            push_key(&mut bytes, key);
        }
        let size = (bytes.len() - 5) as u32;
        if let Some(place) = bytes.get_mut(1..5) {
            place.copy_from_slice(&size.to_le_bytes());
        }
        Self { bytes }
    }

    pub fn push(&mut self, step: &Step<'_>) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 4]);
        match step {
            Step::Copy { from, to, how } => {
                self.bytes.extend_from_slice(&[COPY, *how as u8]);
                push_key(&mut self.bytes, from);
                push_key(&mut self.bytes, to);
            }
            Step::Op(op) => {
                self.bytes.push(OP);
                op.encode(&mut self.bytes);
            }
            Step::Script(call) => {
                self.bytes.push(SCRIPT);
                call.encode(&mut self.bytes);
            }
            Step::SetAll { pairs } => {
                self.bytes.push(SET_ALL);
                self.bytes.extend_from_slice(pairs);
            }
            Step::Watch { key } => {
                self.bytes.push(WATCH);
                push_key(&mut self.bytes, key);
            }
        }
        let size = (self.bytes.len() - start - 4) as u32;
        if let Some(place) = self.bytes.get_mut(start..start + 4) {
            place.copy_from_slice(&size.to_le_bytes());
        }
    }

    /// In bytes, so far.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The encoding, for [`Work::decode`].
    #[must_use]
    pub fn finish(self) -> Box<[u8]> {
        self.bytes.into_boxed_slice()
    }
}

impl<'a> Batch<'a> {
    /// Reads what follows the first byte.
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (size, rest) = bytes.split_first_chunk::<4>()?;
        let (watches, steps) = rest.split_at_checked(u32::from_le_bytes(*size) as usize)?;
        let (mut left, mut more) = (watches, steps);
        while !left.is_empty() {
            next_watch(&mut left)?;
        }
        while !more.is_empty() {
            next_step(&mut more)?;
        }
        Some(Self { watches, steps })
    }

    /// Watched keys, and the versions that they must have.
    pub fn watches(&self) -> impl Iterator<Item = (&'a [u8], Version)> + use<'a> {
        let mut rest = self.watches;
        std::iter::from_fn(move || next_watch(&mut rest))
    }

    pub fn steps(&self) -> impl Iterator<Item = Step<'a>> + use<'a> {
        let mut rest = self.steps;
        std::iter::from_fn(move || next_step(&mut rest))
    }

    /// Whether its steps may be carried out one by one where it can't be atomic: there are several,
    /// and it watches nothing.
    #[must_use]
    pub fn may_be_apart(&self) -> bool {
        let watches = self.steps().any(|step| matches!(step, Step::Watch { .. }));
        self.watches.is_empty() && !watches && self.steps().count() > 1
    }

    #[must_use]
    pub fn has_script(&self) -> bool {
        self.steps().any(|step| matches!(step, Step::Script(_)))
    }

    /// All keys, some of them several times.
    pub fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let watched = self.watches().map(|(key, _)| key);
        watched.chain(self.steps().flat_map(Step::keys))
    }
}

impl<'a> Step<'a> {
    /// Whether it never writes.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        match self {
            Self::Copy { .. } | Self::SetAll { .. } => false,
            Self::Op(op) => op.is_read(),
            Self::Script(call) => call.read_only,
            Self::Watch { .. } => true,
        }
    }

    pub fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        let (mut one, mut other, mut all, mut declared) = (None, None, &[][..], None);
        match self {
            Self::Copy { from, to, .. } => (one, other) = (Some(from), Some(to)),
            Self::Op(Op { key, .. }) | Self::Watch { key } => one = Some(key),
            Self::Script(call) => declared = Some(call.keys.iter()),
            Self::SetAll { pairs } => all = pairs,
        }
        std::iter::from_fn(move || match &mut declared {
            Some(keys) => keys.next(),
            None => one.take().or_else(|| other.take()).or_else(|| Some(next_pair(&mut all)?.0)),
        })
    }
}

/// Appends a key and its value to the pairs of [`Step::SetAll`].
pub fn push_pair(pairs: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    push_key(pairs, key);
    push_sized(pairs, value);
}

pub(super) fn pairs(pairs: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut rest = pairs;
    std::iter::from_fn(move || next_pair(&mut rest))
}

fn push_key(out: &mut Vec<u8>, key: &[u8]) {
    debug_assert!(key.len() <= KEY_SIZE_MAX);
    out.extend_from_slice(&(key.len() as u16).to_le_bytes());
    out.extend_from_slice(key);
}

fn next_key<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (size, rest) = bytes.split_first_chunk::<2>()?;
    let (key, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*size)))?;
    *bytes = rest;
    Some(key)
}

fn next_pair<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (key, value) = (next_key(bytes)?, next_sized(bytes)?);
    (value.len() <= VALUE_SIZE_MAX).then_some((key, value))
}

fn next_watch<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], Version)> {
    let (version, rest) = bytes.split_first_chunk::<16>()?;
    *bytes = rest;
    Some((next_key(bytes)?, Version::from_bits(u128::from_le_bytes(*version))))
}

fn next_step<'a>(bytes: &mut &'a [u8]) -> Option<Step<'a>> {
    let (kind, mut body) = next_sized(bytes)?.split_first()?;
    let step = match *kind {
        COPY => {
            let (how, rest) = body.split_first()?;
            body = rest;
            let how = *How::ALL.get(usize::from(*how))?;
            Step::Copy { from: next_key(&mut body)?, to: next_key(&mut body)?, how }
        }
        OP => Step::Op(Op::decode(std::mem::take(&mut body))?),
        SCRIPT => Step::Script(Call::decode(std::mem::take(&mut body))?),
        SET_ALL => {
            let pairs = body;
            while !body.is_empty() {
                next_pair(&mut body)?;
            }
            Step::SetAll { pairs }
        }
        WATCH => Step::Watch { key: next_key(&mut body)? },
        _ => return None,
    };
    body.is_empty().then_some(step)
}

/// The version that a [`Step::Watch`] has answered.
#[must_use]
pub fn watched(answer: &Answer<'_>) -> Option<Version> {
    let Answer::Bulk(bytes) = answer else { return None };
    let bits = <[u8; 16]>::try_from(bytes.as_ref()).ok()?;
    Some(Version::from_bits(u128::from_le_bytes(bits)))
}

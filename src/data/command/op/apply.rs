//! Carries out operations.

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_64;

use super::{
    action::{Action, Condition, Expiry, Op, Refusal, SetReply},
    answer::Answer,
    bits,
    errors::{NOT_AN_INTEGER, TOO_LONG},
    expiry::{self, End},
    held::{Effect, Held},
    number,
};
use base::{proto::integer, record::VALUE_SIZE_MAX};

const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not \
    tracked. Please note that \
    when switching between policies at runtime LRU and LFU data will take some time to adjust.";
/// Redis has an error for this too, but it blames an eviction policy that does not exist here.
const NO_IDLE_TIME: &str = "ERR idle time not tracked: keys are never evicted";
/// The longest value that Redis stores together with its key.
const EMBEDDED_SIZE_MAX: usize = 44;
/// Redis shares one object for each number below.
const SHARED_NUMBERS: i64 = 10_000;

impl Refusal {
    pub(in crate::command) const fn text(self) -> &'static str {
        match self {
            Self::ExpireTime => "ERR invalid expire time in 'getex' command",
            Self::Frequency => NO_FREQUENCY,
            Self::IdleTime => NO_IDLE_TIME,
            Self::NotAnInteger => NOT_AN_INTEGER,
        }
    }
}

impl<'a> Op<'a> {
    /// What the operation does at `wall_ms` to the held value, and what it answers. `held` is `None` if
    /// the key does not exist.
    #[inline(always)]
    #[must_use]
    pub fn apply<'h>(&self, held: Option<Held<'h>>, wall_ms: u64) -> (Effect<'a>, Answer<'h>) {
        // The most common actions need no call.
        match self.action {
            Action::Get => (Effect::None, shown(held)),
            Action::Set { value, condition, reply, expiry } => {
                set(held, value, (condition, reply), expiry, wall_ms)
            }
            Action::Increment { by } => number::increment(held, by),
            _ => self.apply_any(held, wall_ms),
        }
    }

    fn apply_any<'h>(&self, held: Option<Held<'h>>, wall_ms: u64) -> (Effect<'a>, Answer<'h>) {
        match self.action {
            Action::Append { value } => append(held, value),
            Action::BitCount { range, unit } => (Effect::None, bits::count(held, range, unit)),
            Action::Delete => (delete(held), flag(held.is_some())),
            Action::DeleteIf { condition } => {
                let met = held.is_some() && condition.is_met(held);
                (if met { Effect::Delete } else { Effect::None }, flag(met))
            }
            Action::Digest => {
                let digits = held.map(|held| format!("{:016x}", xxh3_64(held.value)));
                (Effect::None, bulk(digits))
            }
            Action::Encoding => {
                (Effect::None, bulk(held.map(|held| encoding_of(held.value).to_owned())))
            }
            Action::Exists => (Effect::None, flag(held.is_some())),
            Action::Expire { expiry, when } => expiry::expire(held, expiry, when, wall_ms),
            Action::Extend { value, by, add, ends, keeps } => {
                expiry::extend(held, value, by, (add, ends, keeps), wall_ms)
            }
            Action::Get => (Effect::None, shown(held)),
            Action::GetBit { offset } => (Effect::None, bits::get(held, offset)),
            Action::GetDelete => (delete(held), shown(held)),
            Action::GetExpire { expiry } => expiry::get_expire(held, expiry, wall_ms),
            Action::GetRange { start, end } => (Effect::None, bits::range(held, start, end)),
            Action::Increment { by } => number::increment(held, by),
            Action::IncrementHeld { .. } if held.is_none() => (Effect::None, Answer::Nil),
            Action::IncrementHeld { by } => number::increment(held, by),
            Action::IncrementFloat { by } => number::increment_float(held, by),
            Action::Persist => expiry::persist(held),
            Action::RefCount => (
                Effect::None,
                held.map_or(Answer::Nil, |held| Answer::Integer(references_to(held.value))),
            ),
            Action::Refused(_) if held.is_none() => (Effect::None, Answer::Nil),
            Action::Refused(why) => (Effect::None, Answer::error(why.text())),
            Action::Set { value, condition, reply, expiry } => {
                set(held, value, (condition, reply), expiry, wall_ms)
            }
            Action::SetBit { offset, on } => bits::set(held, offset, on),
            Action::SetRange { offset, value } => bits::overwrite(held, offset, value),
            Action::Strlen => (Effect::None, size(held.map_or(0, |held| held.value.len()))),
            Action::Ttl { form } => (Effect::None, expiry::ttl(held, form, wall_ms)),
            Action::Type => {
                let name = if held.is_some() { "string" } else { "none" };
                (Effect::None, Answer::Status(Cow::Borrowed(name)))
            }
            Action::Version => {
                let digits = held.map(|held| format!("{:032x}", held.version.to_bits()));
                (Effect::None, bulk(digits))
            }
        }
    }
}

#[inline(always)]
fn set<'a, 'h>(
    held: Option<Held<'h>>,
    value: &'a [u8],
    (condition, reply): (Condition<'_>, SetReply),
    expiry: Expiry,
    wall_ms: u64,
) -> (Effect<'a>, Answer<'h>) {
    let met = condition.is_met(held);
    let answer = match reply {
        SetReply::Flag => flag(met),
        SetReply::Held => shown(held),
        SetReply::Outcome if met => Answer::Ok,
        SetReply::Outcome => Answer::NotSet,
    };
    let effect = match expiry.end(held, wall_ms) {
        _ if !met => Effect::None,
        End::Over => delete(held),
        End::Open(expires_at_ms) => Effect::Put { value: Cow::Borrowed(value), expires_at_ms },
    };
    (effect, answer)
}

/// A text, or nil if the key does not exist.
fn bulk<'h>(text: Option<String>) -> Answer<'h> {
    text.map_or(Answer::Nil, |text| Answer::Bulk(text.into_bytes().into()))
}

/// Redis reports the largest number for the objects that it shares.
pub(in crate::command) fn references_to(value: &[u8]) -> i64 {
    if matches!(integer(value), Some(0..SHARED_NUMBERS)) { i64::from(i32::MAX) } else { 1 }
}

pub(in crate::command) fn encoding_of(value: &[u8]) -> &'static str {
    match value {
        _ if integer(value).is_some() => "int",
        _ if value.len() <= EMBEDDED_SIZE_MAX => "embstr",
        _ => "raw",
    }
}

fn append<'a, 'h>(held: Option<Held<'_>>, value: &'a [u8]) -> (Effect<'a>, Answer<'h>) {
    let Some(known) = held else { return (Effect::put(value, None), size(value.len())) };
    let sum = known.value.len() + value.len();
    if sum > VALUE_SIZE_MAX {
        return (Effect::None, Answer::error(TOO_LONG));
    }
    (Effect::put([known.value, value].concat(), held), size(sum))
}

const fn delete<'a>(held: Option<Held<'_>>) -> Effect<'a> {
    if held.is_some() { Effect::Delete } else { Effect::None }
}

const fn shown(held: Option<Held<'_>>) -> Answer<'_> {
    match held {
        Some(held) => Answer::Bulk(Cow::Borrowed(held.value)),
        None => Answer::Nil,
    }
}

const fn flag<'h>(is: bool) -> Answer<'h> {
    Answer::Integer(is as i64)
}

const fn size<'h>(size: usize) -> Answer<'h> {
    Answer::Integer(size as i64)
}

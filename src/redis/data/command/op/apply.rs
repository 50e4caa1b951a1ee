//! Computes the answer to an operation from the current value of its key.

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_64;

use super::{
    action::{Action, Op},
    answer::Answer,
    bits::{bit, count_bits, part},
    errors::NOT_AN_INTEGER,
    expiry::time_to_live,
    held::Held,
    options::Refusal,
};
use base::proto::integer;

/// The longest value that Redis stores in the `embstr` encoding.
const EMBEDDED_SIZE_MAX: usize = 44;
/// Redis shares one object for each non-negative integer below this limit.
const SHARED_NUMBERS: i64 = 10_000;

impl Refusal {
    pub(in crate::command) const fn text(self) -> &'static str {
        match self {
            Self::ExpireTime => "ERR invalid expire time in 'getex' command",
            Self::NotAnInteger => NOT_AN_INTEGER,
        }
    }
}

impl Op<'_> {
    /// Returns the answer to the operation at `wall_ms`. `held` is `None` if the key does not exist.
    #[inline(always)]
    #[must_use]
    pub fn answer<'h>(&self, held: Option<Held<'h>>, wall_ms: u64) -> Answer<'h> {
        // The most common action is handled inline, to avoid a function call.
        match self.action {
            Action::Get => shown(held),
            _ => self.answer_any(held, wall_ms),
        }
    }

    fn answer_any<'h>(&self, held: Option<Held<'h>>, wall_ms: u64) -> Answer<'h> {
        let value = held.map_or(&[][..], |held| held.value);
        match self.action {
            Action::BitCount { range, unit } => Answer::Integer(count_bits(value, range, unit)),
            Action::Delete | Action::Exists => Answer::Integer(held.is_some().into()),
            Action::Digest => bulk(held.map(|held| format!("{:016x}", xxh3_64(held.value)))),
            Action::Encoding => bulk(held.map(|held| encoding_of(held.value).to_owned())),
            Action::Get => shown(held),
            Action::GetBit { offset } => Answer::Integer(bit(value, offset.into()).into()),
            Action::GetRange { start, end } => Answer::Bulk(part(value, start, end).into()),
            Action::RefCount | Action::Refused(_) if held.is_none() => Answer::Nil,
            Action::RefCount => Answer::Integer(references_to(value)),
            Action::Refused(why) => Answer::error(why.text()),
            Action::Set { .. } => Answer::Ok,
            Action::Strlen => Answer::Integer(value.len() as i64),
            Action::Ttl { form } => {
                Answer::Integer(time_to_live(held.map(|held| held.expires_at_ms), form, wall_ms))
            }
            Action::Type => Answer::Status(if held.is_some() { "string" } else { "none" }.into()),
            Action::Version => bulk(held.map(|held| format!("{:032x}", held.version.to_bits()))),
        }
    }
}

/// Returns `text` as a bulk string, or nil for `None`, which stands for a missing key.
fn bulk<'h>(text: Option<String>) -> Answer<'h> {
    text.map_or(Answer::Nil, |text| Answer::Bulk(text.into_bytes().into()))
}

/// Returns the reply to OBJECT REFCOUNT. Redis reports `i32::MAX` for its shared integers.
pub(super) fn references_to(value: &[u8]) -> i64 {
    if matches!(integer(value), Some(0..SHARED_NUMBERS)) { i64::from(i32::MAX) } else { 1 }
}

fn encoding_of(value: &[u8]) -> &'static str {
    match value {
        _ if integer(value).is_some() => "int",
        _ if value.len() <= EMBEDDED_SIZE_MAX => "embstr",
        _ => "raw",
    }
}

const fn shown(held: Option<Held<'_>>) -> Answer<'_> {
    match held {
        Some(held) => Answer::Bulk(Cow::Borrowed(held.value)),
        None => Answer::Nil,
    }
}

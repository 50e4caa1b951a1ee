//! How the fields of a message are written and read.
//!
//! A field is encoded as [`Plain`] unless its table names another encoding. Integers are little-endian. A decoder
//! returns `None` for input that is too short or malformed, and allocates nothing for a size that is only declared.

use std::{marker::PhantomData, ops::RangeInclusive};

pub use base::record::fields::{Body, Fields};
use base::{
    members::MemberAddress,
    record::{Db, NodeId, Version},
    shards::{self, Holding, Move, ShardId, SlotSet, Slots, TargetAssignment},
    time::{Instant, Millis},
};
use raft::{Index, Position, Term};

/// One way to encode values of type `T`, which may borrow from input that lives for `'a`.
pub trait Encoding<'a, T> {
    /// For an enum, the values that its first byte can have.
    const KINDS: &'static [RangeInclusive<u8>] = &[];

    fn write<'o>(value: &T, out: Body<'o>) -> Body<'o>;

    fn read(fields: &mut Fields<'a>) -> Option<T>;
}

/// The default encoding of a type. A `bool` is 0 or 1, and an `Option` is [`Flagged`].
pub struct Plain;

/// Bytes that extend to the end of the message.
pub struct Rest;

/// Bytes preceded by their size as a u16.
pub struct Short;

/// At most `SIZE_MAX` bytes, preceded by their size as a u32.
pub struct Long<const SIZE_MAX: usize = { usize::MAX }>;

/// Like [`Long`], for bytes that must be UTF-8.
pub struct Utf8<const SIZE_MAX: usize = { usize::MAX }>;

/// An optional value: a flag, and then the value if there is one.
pub struct Flagged<E>(PhantomData<E>);

/// An optional value at the end of a message. It takes no bytes if it is absent.
pub struct Trailing;

/// A list preceded by its number of items as a u32.
pub struct Counted<E = Plain>(PhantomData<E>);

/// A list of at most `ITEMS_MAX` items that extends to the end of the message.
pub struct Repeated<E = Plain, const ITEMS_MAX: usize = { usize::MAX }>(PhantomData<E>);

/// A field that is not sent, and has its default value at the receiver.
pub struct Omitted;

/// Implements [`Encoding`] with one expression that writes a value and one that reads it.
///
/// ```text
/// encodings! {
///     Millis as Plain: |span, out| out.u64(span.0), |fields| fields.u64().map(Millis);
/// }
/// ```
#[macro_export]
macro_rules! encodings {
    ($($type:ty as $encoding:ty: |$value:tt, $out:ident| $write:expr, |$fields:ident| $read:expr;)+) => {$(
        impl<'a> $crate::encoding::Encoding<'a, $type> for $encoding {
            #[inline]
            fn write<'o>($value: &$type, $out: $crate::encoding::Body<'o>) -> $crate::encoding::Body<'o> {
                $write
            }

            #[inline]
            fn read($fields: &mut $crate::encoding::Fields<'a>) -> Option<$type> {
                $read
            }
        }
    )+};
}

encodings! {
    bool as Plain: |flag, out| out.flag(*flag), |fields| fields.flag();
    u8 as Plain: |number, out| out.u8(*number), |fields| fields.u8();
    u16 as Plain: |number, out| out.u16(*number), |fields| fields.u16();
    u32 as Plain: |number, out| out.u32(*number), |fields| fields.u32();
    u64 as Plain: |number, out| out.u64(*number), |fields| fields.u64();
    u128 as Plain: |number, out| out.u128(*number), |fields| fields.u128();
    i64 as Plain: |number, out| out.u64(number.cast_unsigned()), |fields| fields.u64().map(u64::cast_signed);
    Db as Plain: |db, out| out.db(*db), |fields| fields.db();
    Index as Plain: |index, out| out.u64(index.0), |fields| fields.u64().map(Index);
    Instant as Plain: |time, out| out.u64(time.as_micros()), |fields| fields.u64().map(Instant::from_micros);
    Millis as Plain: |span, out| out.u64(span.0), |fields| fields.u64().map(Millis);
    NodeId as Plain: |id, out| out.node(*id), |fields| fields.node();
    Position as Plain:
        |at, out| out.u64(at.term.0).u64(at.index.0),
        |fields| Some(Position { term: Term(fields.u64()?), index: Index(fields.u64()?) });
    ShardId as Plain: |id, out| out.u16(id.0), |fields| fields.u16().map(ShardId);
    Term as Plain: |term, out| out.u64(term.0), |fields| fields.u64().map(Term);
    Version as Plain: |version, out| out.version(*version), |fields| fields.version();
    MemberAddress as Plain:
        |address, out| out.sized(address.to_string().as_bytes()),
        |fields| MemberAddress::decode(fields.sized()?);

    // These types are also stored in the log, in the same encoding.
    Holding as Plain: |holding, out| holding.encode(out), |fields| Holding::decode(fields);
    Move as Plain: |moving, out| moving.encode(out), |fields| Move::decode(fields);
    TargetAssignment as Plain: |assignment, out| assignment.encode(out), |fields| TargetAssignment::decode(fields);
    Slots as Plain: |slots, out| shards::encode_slots(slots, out), |fields| shards::decode_slots(fields);
    SlotSet as Plain: |slots, out| slots.encode(out), |fields| SlotSet::decode(fields);
    Vec<MemberAddress> as Plain:
        |members, out| shards::encode_addresses(members, out),
        |fields| shards::decode_addresses(fields);
}

/// Like `encodings!`, for implementations with type parameters.
macro_rules! generic_encodings {
    ($(
        [$($parameters:tt)+] $type:ty as $encoding:ty $(where [$($bounds:tt)+])?:
            |$value:tt, $out:ident| $write:expr, |$fields:tt| $read:expr;
    )+) => {$(
        impl<'a, $($parameters)+> Encoding<'a, $type> for $encoding $(where $($bounds)+)? {
            #[inline]
            fn write<'o>($value: &$type, $out: Body<'o>) -> Body<'o> {
                $write
            }

            #[inline]
            fn read($fields: &mut Fields<'a>) -> Option<$type> {
                $read
            }
        }
    )+};
}

generic_encodings! {
    [const SIZE: usize] [u8; SIZE] as Plain:
        |bytes, out| out.rest(bytes),
        |fields| fields.bytes(SIZE)?.try_into().ok();
    [A, B] (A, B) as Plain where [Self: Encoding<'a, A> + Encoding<'a, B>]:
        |(first, second), out| Self::write(second, Self::write(first, out)),
        |fields| Some((Self::read(fields)?, Self::read(fields)?));
    [T] Option<T> as Plain where [Self: Encoding<'a, T>]:
        |option, out| Flagged::<Self>::write(option, out),
        |fields| Flagged::<Self>::read(fields);
    [T: AsRef<[u8]> + From<&'a [u8]>] T as Rest:
        |bytes, out| out.rest(bytes.as_ref()),
        |fields| fields.rest().map(T::from);
    [T: AsRef<[u8]> + From<&'a [u8]>] T as Short:
        |bytes, out| out.sized(bytes.as_ref()),
        |fields| fields.sized().map(T::from);
    [T: AsRef<[u8]> + From<&'a [u8]>, const SIZE_MAX: usize] T as Long<SIZE_MAX>:
        |bytes, out| out.long(bytes.as_ref()),
        |fields| fields.long().filter(|bytes| bytes.len() <= SIZE_MAX).map(T::from);
    [T: AsRef<str> + From<String>, const SIZE_MAX: usize] T as Utf8<SIZE_MAX>:
        |text, out| out.long(text.as_ref().as_bytes()),
        |fields| String::from_utf8(Long::<SIZE_MAX>::read(fields)?).ok().map(T::from);
    [T, E: Encoding<'a, T>] Option<T> as Flagged<E>:
        |option, out| option.iter().fold(out.flag(option.is_some()), |out, value| E::write(value, out)),
        |fields| if fields.flag()? { E::read(fields).map(Some) } else { Some(None) };
    [T] Option<T> as Trailing where [Plain: Encoding<'a, T>]:
        |option, out| option.iter().fold(out, |out, value| Plain::write(value, out)),
        |fields| if fields.is_empty() { Some(None) } else { Plain::read(fields).map(Some) };
    [T: Default] T as Omitted: |_, out| out, |_| Some(T::default());
    [T, E: Encoding<'a, T>] Vec<T> as Counted<E>:
        |list, out| list.iter().fold(out.u32(list.len() as u32), |out, item| E::write(item, out)),
        |fields| (0..fields.u32()?).map(|_| E::read(fields)).collect();
    [T, E: Encoding<'a, T>, const ITEMS_MAX: usize] Vec<T> as Repeated<E, ITEMS_MAX>:
        |list, out| list.iter().fold(out, |out, item| E::write(item, out)),
        |fields| {
            let mut list = Vec::new();
            while !fields.is_empty() && list.len() < ITEMS_MAX {
                list.push(E::read(fields)?);
            }
            fields.is_empty().then_some(list)
        };
}

/// Reads a value that must take up all of `bytes`.
#[inline]
pub fn decode<'a, E: Encoding<'a, T>, T>(bytes: &'a [u8]) -> Option<T> {
    let mut fields = Fields::of(bytes);
    E::read(&mut fields).filter(|_| fields.is_empty())
}

/// Skips the next field if it equals `marker`, and returns whether it does.
#[inline]
pub fn skip<'a, T: PartialEq>(fields: &mut Fields<'a>, marker: T) -> bool
where
    Plain: Encoding<'a, T>,
{
    let mut ahead = fields.clone();
    let is_next = Plain::read(&mut ahead) == Some(marker);
    if is_next {
        *fields = ahead;
    }
    is_next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_enforced_when_reading() {
        assert_eq!(decode::<Long<2>, _>(b"\x02\0\0\0ab"), Some(&b"ab"[..]));
        assert_eq!(decode::<Long<2>, &[u8]>(b"\x03\0\0\0abc"), None);
        assert_eq!(decode::<Repeated<Plain, 2>, _>(&[1, 2]), Some(vec![1_u8, 2]));
        assert_eq!(decode::<Repeated<Plain, 2>, Vec<u8>>(&[1, 2, 3]), None);
        assert_eq!(decode::<Counted, Vec<u64>>(&[255; 4]), None);
        assert_eq!(decode::<Utf8, String>(b"\x01\0\0\0\xff"), None);
    }
}

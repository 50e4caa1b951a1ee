//! Reads an encoded document in place.
//!
//! The bytes are not validated first. An array or object ends at its first malformed value, and has no values beyond
//! the nesting limit, so recursion over any bytes is bounded.

use std::{cmp::Ordering, collections::BTreeMap, iter::from_fn};

use crate::{
    encoding::{self, ARRAY, FALSE, FLOAT, Header, INTEGER, OBJECT, STRING, TRUE, encoded_size},
    limits::NESTING_MAX,
};

/// A decoded value. Strings, arrays and objects borrow from the document.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Number(Number),
    /// UTF-8 without escapes.
    String(&'a [u8]),
    Array(Array<'a>),
    Object(Object<'a>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Integer(i64),
    /// An integer above `i64::MAX`.
    Unsigned(u64),
    Float(f64),
}

#[derive(Clone, Copy, Debug)]
pub struct Array<'a>(pub(crate) Encoded<'a>);

#[derive(Clone, Copy, Debug)]
pub struct Object<'a>(pub(crate) Encoded<'a>);

/// The bytes of one value, at their place in a document.
#[derive(Clone, Copy, Debug)]
pub struct Encoded<'a> {
    pub(crate) bytes: &'a [u8],
    /// Number of arrays and objects around the value.
    pub(crate) depth: usize,
}

impl<'a> Value<'a> {
    #[inline]
    #[must_use]
    pub fn as_str(self) -> Option<&'a str> {
        if let Self::String(string) = self { str::from_utf8(string).ok() } else { None }
    }

    #[inline]
    #[must_use]
    pub const fn as_f64(self) -> Option<f64> {
        if let Self::Number(number) = self { Some(number.to_f64()) } else { None }
    }

    /// Returns the name that JSON.TYPE replies with.
    #[must_use]
    pub const fn type_name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(Number::Integer(_) | Number::Unsigned(_)) => "integer",
            Self::Number(Number::Float(_)) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::Null => encoding::write_scalar(encoding::NULL, &[], out),
            Self::Bool(is_true) => {
                encoding::write_scalar(if is_true { TRUE } else { FALSE }, &[], out)
            }
            Self::Number(Number::Integer(integer)) => encoding::write_integer(integer.into(), out),
            Self::Number(Number::Unsigned(integer)) => encoding::write_integer(integer.into(), out),
            Self::Number(Number::Float(float)) => encoding::write_float(float, out),
            Self::String(string) => encoding::write_scalar(STRING, string, out),
            Self::Array(Array(own)) | Self::Object(Object(own)) => out.extend_from_slice(own.bytes),
        }
    }
}

/// The order of an object's members does not matter. An integer never equals a float.
impl PartialEq for Value<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (*self, *other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Number(a), Self::Number(b)) => a == b,
            (Self::String(a), Self::String(b)) => a == b,
            (Self::Array(a), Self::Array(b)) => a.len() == b.len() && a.iter().eq(b.iter()),
            (Self::Object(a), Self::Object(b)) if a.0.bytes.len() == b.0.bytes.len() => {
                let decode = |(name, value)| (name, Encoded::value(value));
                a.0.by_name().into_iter().map(decode).eq(b.0.by_name().into_iter().map(decode))
            }
            _ => false,
        }
    }
}

impl Number {
    #[inline]
    #[must_use]
    pub const fn to_f64(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Unsigned(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }

    pub(crate) fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => Some(a.cmp(&b)),
            (Self::Unsigned(a), Self::Unsigned(b)) => Some(a.cmp(&b)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    #[inline]
    fn decode_integer(payload: &[u8]) -> Self {
        let sign = payload.last().map_or(0, |byte| i64::from(byte.cast_signed() >> 7));
        let integer = payload.iter().rfold(sign, |high, byte| high << 8 | i64::from(*byte));
        if payload.len() > 8 {
            Self::Unsigned(integer.cast_unsigned())
        } else {
            Self::Integer(integer)
        }
    }

    #[inline]
    fn decode_float(payload: &[u8]) -> Self {
        Self::Float(match payload.first_chunk() {
            Some(bytes) => f64::from_le_bytes(*bytes),
            None => payload.first_chunk().map_or(0.0, |bytes| f32::from_le_bytes(*bytes).into()),
        })
    }
}

impl<'a> Array<'a> {
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = Value<'a>> + Clone {
        self.0.parts().map(Encoded::value)
    }

    #[must_use]
    pub fn len(self) -> usize {
        self.0.count()
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }
}

impl<'a> Object<'a> {
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = (&'a [u8], Value<'a>)> + Clone {
        self.0.members().map(|(name, value)| (name, value.value()))
    }

    #[must_use]
    pub fn get(self, name: &[u8]) -> Option<Value<'a>> {
        self.0.member(name).map(Encoded::value)
    }

    #[must_use]
    pub fn len(self) -> usize {
        self.0.count()
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }
}

impl<'a> Encoded<'a> {
    /// Views `bytes` as a document. Returns `None` unless they have the size that their header gives.
    #[inline]
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        (encoded_size(bytes)? == bytes.len()).then_some(Self { bytes, depth: 0 })
    }

    #[must_use]
    pub const fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    #[inline(always)]
    #[must_use]
    pub fn value(self) -> Value<'a> {
        match self.kind() {
            FALSE => Value::Bool(false),
            TRUE => Value::Bool(true),
            INTEGER => Value::Number(Number::decode_integer(self.payload())),
            FLOAT => Value::Number(Number::decode_float(self.payload())),
            STRING => Value::String(self.payload()),
            ARRAY => Value::Array(Array(self)),
            OBJECT => Value::Object(Object(self)),
            _ => Value::Null,
        }
    }

    /// Returns those of `values` that are not inside another of them, once each and in the order of their document.
    #[must_use]
    pub fn outermost(mut values: Vec<Self>) -> Vec<Self> {
        values.sort_unstable_by_key(|value| value.bytes.as_ptr());
        values.dedup_by(|later, kept| kept.bytes.as_ptr_range().contains(&later.bytes.as_ptr()));
        values
    }

    #[inline(always)]
    pub(crate) fn kind(self) -> u8 {
        self.bytes[0] >> 5
    }

    #[inline(always)]
    pub(crate) fn payload(self) -> &'a [u8] {
        Header::read(self.bytes).map_or(&[], |(_, header_size)| &self.bytes[header_size..])
    }

    /// Returns the number of items or members, or 0 for a scalar.
    #[inline]
    pub(crate) fn count(self) -> usize {
        Header::read(self.bytes).map_or(0, |(header, _)| header.count.min(header.size))
    }

    /// Iterates over the items of an array, or the names and values of an object.
    #[inline(always)]
    pub(crate) fn parts(self) -> Parts<'a> {
        let has_parts = self.kind() >= ARRAY && self.depth < NESTING_MAX;
        Parts { rest: if has_parts { self.payload() } else { &[] }, depth: self.depth + 1 }
    }

    /// Iterates over the items of an array, or the values of an object.
    #[inline]
    pub(crate) fn children(self) -> impl Iterator<Item = Self> {
        let (mut parts, skipped) = (self.parts(), usize::from(self.kind() == OBJECT));
        from_fn(move || parts.nth(skipped))
    }

    #[inline]
    pub(crate) fn members(self) -> impl Iterator<Item = (&'a [u8], Self)> + Clone {
        self.parts().pairs()
    }

    pub(crate) fn member(self, name: &[u8]) -> Option<Self> {
        self.members().find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    pub(crate) fn by_name(self) -> BTreeMap<&'a [u8], Self> {
        let mut members = BTreeMap::new();
        members.extend(self.members());
        members
    }

    /// Returns the number of arrays and objects inside one another, including this value.
    pub(crate) fn nesting(self) -> usize {
        if self.kind() < ARRAY { 0 } else { 1 + self.parts().map(Self::nesting).max().unwrap_or(0) }
    }
}

/// An iterator over consecutive values.
#[derive(Clone, Debug)]
pub(crate) struct Parts<'a> {
    pub(crate) rest: &'a [u8],
    pub(crate) depth: usize,
}

impl<'a> Parts<'a> {
    /// Reads the values as the members of an object.
    #[inline]
    pub(crate) fn pairs(mut self) -> impl Iterator<Item = (&'a [u8], Encoded<'a>)> + Clone {
        from_fn(move || Some((self.next()?.payload(), self.next()?)))
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = Encoded<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Encoded<'a>> {
        let bytes = self.rest.split_off(..encoded_size(self.rest)?)?;
        Some(Encoded { bytes, depth: self.depth })
    }
}

//! The answer to an operation, before it is written in the protocol of a connection.
//!
//! ```text
//!  0  kind  u8
//!  1  depends on the kind: nothing; an i64; bytes up to the end; or answers, each after its size u32
//! ```
//! Integers are little-endian.

use std::borrow::Cow;

use base::{
    proto::reply::{ReplyWriter, starts_with_code},
    record::VALUE_SIZE_MAX,
};

/// Bytes of an encoded answer: the largest value and some more.
pub const ANSWER_SIZE_MAX: usize = VALUE_SIZE_MAX + 1024;

const BULK: u8 = 1;
const ERROR: u8 = 2;
const INTEGER: u8 = 3;
const NIL: u8 = 4;
const NOT_SET: u8 = 5;
const OK: u8 = 6;
const TEXT: u8 = 7;
const STATUS: u8 = 8;
const LIST: u8 = 9;
const NIL_LIST: u8 = 10;
const WRITTEN: u8 = 20;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer<'a> {
    Bulk(Cow<'a, [u8]>),
    /// Begins with an error code, such as `ERR`.
    Error(Cow<'a, str>),
    Integer(i64),
    /// Encoded lists do not contain lists.
    List(Vec<Self>),
    Nil,
    /// Instead of a list: nothing was carried out.
    NilList,
    /// A condition was not met, so nothing was written.
    NotSet,
    Ok,
    /// A word that is not data, such as a type.
    Status(Cow<'a, str>),
    Text(Cow<'a, str>),
    /// The reply of a script, in the style of its client.
    Written(Cow<'a, [u8]>),
}

impl<'a> Answer<'a> {
    pub(super) const fn error(text: &'static str) -> Self {
        Self::Error(Cow::Borrowed(text))
    }

    /// To TIME.
    #[must_use]
    pub fn time(wall_ms: u64) -> Self {
        let text = |number: u64| Self::Bulk(number.to_string().into_bytes().into());
        Self::List(vec![text(wall_ms / 1000), text(wall_ms % 1000 * 1000)])
    }

    #[inline(always)]
    pub fn write(&self, reply: &mut ReplyWriter<'_>) {
        // The most common answers need no call.
        match self {
            Self::Bulk(value) => reply.bulk(value),
            Self::Integer(number) => reply.integer(*number),
            Self::Ok => reply.ok(),
            _ => self.write_any(reply),
        }
    }

    fn write_any(&self, reply: &mut ReplyWriter<'_>) {
        match self {
            Self::Bulk(value) => reply.bulk(value),
            Self::Error(error) => reply.error(error),
            Self::Integer(number) => reply.integer(*number),
            Self::List(answers) => {
                reply.array(answers.len());
                answers.iter().for_each(|answer| answer.write(reply));
            }
            Self::Nil => reply.null(),
            Self::NilList => reply.null_list(),
            Self::NotSet => reply.not_set(),
            Self::Ok => reply.ok(),
            Self::Status(word) => reply.simple(word),
            Self::Text(text) => reply.lines(text),
            Self::Written(bytes) => reply.one_written(bytes),
        }
    }

    /// How many bytes [`Answer::encode`] writes.
    #[must_use]
    #[inline]
    pub fn size(&self) -> usize {
        1 + match self {
            Self::Bulk(bytes) | Self::Written(bytes) => bytes.len(),
            Self::Error(text) | Self::Status(text) | Self::Text(text) => text.len(),
            Self::Integer(_) => 8,
            Self::List(answers) => answers.iter().map(|answer| 4 + answer.size()).sum(),
            Self::Nil | Self::NilList | Self::NotSet | Self::Ok => 0,
        }
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        debug_assert!(self.size() <= ANSWER_SIZE_MAX);
        match self {
            Self::Bulk(value) => {
                out.push(BULK);
                out.extend_from_slice(value);
            }
            Self::Error(error) => {
                out.push(ERROR);
                out.extend_from_slice(error.as_bytes());
            }
            Self::Integer(number) => {
                out.push(INTEGER);
                out.extend_from_slice(&number.to_le_bytes());
            }
            Self::List(answers) => {
                out.push(LIST);
                for answer in answers {
                    out.extend_from_slice(&(answer.size() as u32).to_le_bytes());
                    answer.encode(out);
                }
            }
            Self::Nil => out.push(NIL),
            Self::NilList => out.push(NIL_LIST),
            Self::NotSet => out.push(NOT_SET),
            Self::Ok => out.push(OK),
            Self::Status(word) => {
                out.push(STATUS);
                out.extend_from_slice(word.as_bytes());
            }
            Self::Text(text) => {
                out.push(TEXT);
                out.extend_from_slice(text.as_bytes());
            }
            Self::Written(bytes) => {
                out.push(WRITTEN);
                out.extend_from_slice(bytes);
            }
        }
    }

    /// Reads an answer that takes up all of `bytes`. `None` if [`Answer::encode`] never writes them.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        if bytes.len() > ANSWER_SIZE_MAX {
            return None;
        }
        let (kind, body) = bytes.split_first()?;
        let bare = |answer| body.is_empty().then_some(answer);
        match *kind {
            BULK if body.len() <= VALUE_SIZE_MAX => Some(Self::Bulk(Cow::Borrowed(body))),
            ERROR if starts_with_code(body) => Some(Self::Error(text(body)?)),
            INTEGER => Some(Self::Integer(i64::from_le_bytes(body.try_into().ok()?))),
            LIST => list(body),
            NIL_LIST => bare(Self::NilList),
            NIL => bare(Self::Nil),
            NOT_SET => bare(Self::NotSet),
            OK => bare(Self::Ok),
            STATUS if !body.iter().any(u8::is_ascii_control) => Some(Self::Status(text(body)?)),
            TEXT => Some(Self::Text(text(body)?)),
            WRITTEN if body.ends_with(b"\n") => Some(Self::Written(Cow::Borrowed(body))),
            _ => None,
        }
    }

    #[must_use]
    #[inline]
    pub fn into_owned(self) -> Answer<'static> {
        match self {
            Self::Bulk(value) => Answer::Bulk(Cow::Owned(value.into_owned())),
            Self::Error(error) => Answer::Error(Cow::Owned(error.into_owned())),
            Self::Integer(number) => Answer::Integer(number),
            Self::List(answers) => {
                Answer::List(answers.into_iter().map(Answer::into_owned).collect())
            }
            Self::NilList => Answer::NilList,
            Self::Nil => Answer::Nil,
            Self::NotSet => Answer::NotSet,
            Self::Ok => Answer::Ok,
            Self::Status(word) => Answer::Status(Cow::Owned(word.into_owned())),
            Self::Text(text) => Answer::Text(Cow::Owned(text.into_owned())),
            Self::Written(bytes) => Answer::Written(Cow::Owned(bytes.into_owned())),
        }
    }
}

/// Refuses lists within lists, so that a peer can't cause deep recursion.
fn list(mut bytes: &[u8]) -> Option<Answer<'_>> {
    let mut answers = Vec::new();
    while !bytes.is_empty() {
        let (size, rest) = bytes.split_first_chunk::<4>()?;
        let (answer, rest) = rest.split_at_checked(u32::from_le_bytes(*size) as usize)?;
        if answer.first() == Some(&LIST) {
            return None;
        }
        answers.push(Answer::decode(answer)?);
        bytes = rest;
    }
    Some(Answer::List(answers))
}

fn text(bytes: &[u8]) -> Option<Cow<'_, str>> {
    str::from_utf8(bytes).ok().map(Cow::Borrowed)
}

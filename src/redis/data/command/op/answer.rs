//! The answer to an operation, before it is written in the protocol of a connection.

use std::borrow::Cow;

use base::proto::reply::ReplyWriter;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer<'a> {
    Bulk(Cow<'a, [u8]>),
    /// An error message, which starts with an error code such as `ERR`.
    Error(Cow<'a, str>),
    Integer(i64),
    List(Vec<Self>),
    Nil,
    /// A condition was not met, so nothing was written.
    NotSet,
    Ok,
    /// A status reply (simple string), such as the name of a type.
    Status(Cow<'a, str>),
    /// The reply of a script, already encoded in its client's protocol.
    Written(Cow<'a, [u8]>),
}

impl<'a> Answer<'a> {
    /// Returns the value of a bulk string that is borrowed.
    pub(crate) fn borrowed_bulk(self) -> Option<&'a [u8]> {
        debug_assert!(!matches!(self, Self::Bulk(Cow::Owned(_))), "the value is borrowed");
        if let Self::Bulk(Cow::Borrowed(value)) = self { Some(value) } else { None }
    }

    pub(super) const fn error(text: &'static str) -> Self {
        Self::Error(Cow::Borrowed(text))
    }

    /// Returns the answer to TIME.
    #[must_use]
    pub fn time(wall_ms: u64) -> Self {
        let text = |number: u64| Self::Bulk(number.to_string().into_bytes().into());
        Self::List(vec![text(wall_ms / 1000), text(wall_ms % 1000 * 1000)])
    }

    #[inline(always)]
    pub fn write(&self, reply: &mut ReplyWriter<'_>) {
        // The most common answers are written inline, to avoid a function call.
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
            Self::NotSet => reply.not_set(),
            Self::Ok => reply.ok(),
            Self::Status(word) => reply.simple(word),
            Self::Written(bytes) => reply.one_written(bytes),
        }
    }

    /// Returns the total size in bytes of the strings in the answer.
    #[must_use]
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            Self::Bulk(bytes) | Self::Written(bytes) => bytes.len(),
            Self::Error(text) | Self::Status(text) => text.len(),
            Self::List(answers) => answers.iter().map(Self::size).sum(),
            Self::Integer(_) | Self::Nil | Self::NotSet | Self::Ok => 0,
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
            Self::Nil => Answer::Nil,
            Self::NotSet => Answer::NotSet,
            Self::Ok => Answer::Ok,
            Self::Status(word) => Answer::Status(Cow::Owned(word.into_owned())),
            Self::Written(bytes) => Answer::Written(Cow::Owned(bytes.into_owned())),
        }
    }
}

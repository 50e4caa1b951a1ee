//! Who gets the answer to an operation of database 1 or 2.

use std::borrow::Cow;

use crate::{LinkId, conn::Ticket};
use base::time::Instant;
use data::command::op::Answer;

/// The answer to a write when nobody can tell whether it will last.
pub(crate) const IN_DOUBT: Answer<'static> = Answer::Error(Cow::Borrowed(
    "INDOUBT the write may or may not take effect; read before you retry",
));
/// The answer to a relayed write whose client may have been told that it is in doubt.
pub(crate) const TOO_LATE: Answer<'static> =
    Answer::Error(Cow::Borrowed("NOREPLICAS no majority answered in time; not written"));

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReplyTo {
    /// A client of this node, at this place among its replies.
    Client { link: LinkId, ticket: Ticket },
    /// The eviction of so many bytes in database 1; if `volatile`, only of a value with an expiry.
    Eviction { size: u32, volatile: bool },
    /// A task that this node [hosts](crate::shards::levels). It gets no version from `until` on.
    Hosted { part: u32, index: u16, until: Instant },
    /// One part of a request on several keys.
    Part { fan_out: u64, index: u32 },
}

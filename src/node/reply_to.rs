//! The recipient of the result of an operation of database 1 or 2.

use std::borrow::Cow;

use crate::{LinkId, conn::Ticket};
use base::time::Instant;
use data::command::op::Answer;

/// The reply to a write whose outcome is unknown.
pub(crate) const IN_DOUBT: &str =
    "INDOUBT the write may or may not take effect; read before you retry";
/// The reply to a relayed write that missed its deadline, so that its client may already have received INDOUBT.
pub(crate) const TOO_LATE: Answer<'static> =
    Answer::Error(Cow::Borrowed("NOREPLICAS no majority answered in time; not written"));

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReplyTo {
    /// A client of this node. `ticket` is the position among its replies.
    Client { link: LinkId, ticket: Ticket },
    /// An eviction that frees `size` bytes in database 1. If `volatile`, it deletes only a value with an expiry.
    Eviction { size: u32, volatile: bool },
    /// A task that this node [hosts](crate::shards::levels). Its write must not be assigned a version at or after
    /// `until`.
    ServedPart { part: u32, index: u16, until: Instant },
    /// One part of a request on several keys.
    Part { fan_out: u64, index: u32 },
}

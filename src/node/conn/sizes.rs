//! The limits on the size of a connection's next request. They depend on the connection's state, so that a request that
//! is certain to be refused is refused from its headers, before it takes memory.

use super::Connection;
use base::{
    limits::Limits,
    proto::{RequestError, Style},
    record::{Db, VALUE_SIZE_MAX},
};
use data::{acl::Login, command::CommandError};

/// Maximum size of an argument in databases 1 and 2, in bytes. Arguments that are not values, such as that of ECHO, may
/// be larger than a value.
const WEAK_BULK_SIZE_MAX: usize = 2 * VALUE_SIZE_MAX;
/// A request of up to this many bytes is read even if the transaction is full, because it may be EXEC or DISCARD.
const ALWAYS_READ: usize = 64 * 1024;

impl Connection {
    /// Returns how many more bytes of queued requests or watched keys the transaction may have.
    pub(super) const fn transaction_room(&self, limits: &Limits) -> usize {
        limits.request_size_max.saturating_sub(self.multi.size() + self.strong.memory())
    }

    /// Returns the limits for the parser, if they are lower than those of the node.
    #[inline]
    pub(super) fn lower_limits(&self, limits: &Limits) -> Option<Limits> {
        let is_strong = self.db == Db::STRONG;
        if is_strong && !self.multi.is_open() {
            return None;
        }
        let mut lower = *limits;
        if !is_strong {
            lower.bulk_size_max = limits.bulk_size_max.min(WEAK_BULK_SIZE_MAX);
        }
        if self.multi.is_open() {
            let room = self.transaction_room(limits).max(ALWAYS_READ);
            lower.request_size_max = limits.request_size_max.min(room);
        }
        Some(lower)
    }

    /// Answers a request that the parser has refused, with the error for the limit that it has really exceeded.
    #[cold]
    pub(super) fn refuse_size(&mut self, error: RequestError, style: Style, limits: &Limits) {
        match error {
            _ if self.login == Login::Nobody => self.refuse(error, style),
            RequestError::RequestSize { .. } if self.multi.is_open() => {
                self.refuse(RequestError::TransactionSize { max: limits.request_size_max }, style);
            }
            RequestError::BulkSize { size, max } if max < limits.bulk_size_max => {
                self.multi.mark_broken();
                self.begin_reply();
                self.say_error(CommandError::ValueSize { size, limit: VALUE_SIZE_MAX }, style);
            }
            _ => self.refuse(error, style),
        }
    }
}

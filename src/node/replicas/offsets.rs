//! The clients that wait for the answer to REPLCONF GETOFFSET.
//!
//! Like PSYNC, each request has the leader log a number. When this node has applied that entry, its stream has every
//! write that was acknowledged before the request.

use super::backlog::Backlog;
use crate::{
    LinkId,
    connections::{Connections, state::Caller},
};
use base::time::Instant;

pub(crate) const NO_STREAM: &str = "ERR this node has no replication stream; PSYNC starts one";
const NO_LEADER: &str = "TRYAGAIN this node reaches no leader, so its stream may lack writes";

/// At most one request of each connection, oldest first.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct OffsetRequests(Vec<OffsetRequest>);

#[derive(Clone, Debug, Hash)]
struct OffsetRequest {
    caller: Caller,
    number: u64,
    deadline: Instant,
}

impl OffsetRequests {
    pub(super) fn add(&mut self, caller: Caller, number: u64, deadline: Instant) {
        self.0.push(OffsetRequest { caller, number, deadline });
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        self.0.retain(|request| request.caller.0 != link);
    }

    /// Answers the requests whose numbers are in the entries that the backlog has.
    pub(super) fn answer(
        &mut self,
        is_logged: impl Fn(u64) -> bool,
        backlog: &Backlog,
        table: &mut Connections,
    ) {
        for request in self.0.extract_if(.., |request| is_logged(request.number)) {
            table.reply(request.caller, |reply| {
                reply.array(2);
                reply.bulk(backlog.id.as_bytes());
                reply.integer(backlog.end() as i64);
            });
        }
    }

    /// Fails the requests that are overdue, or all if the stream has ended.
    pub(super) fn expire(&mut self, now: Instant, has_stream: bool, table: &mut Connections) {
        let error = if has_stream { NO_LEADER } else { NO_STREAM };
        for request in self.0.extract_if(.., |request| !has_stream || request.deadline <= now) {
            table.reply(request.caller, |reply| reply.error(error));
        }
    }
}

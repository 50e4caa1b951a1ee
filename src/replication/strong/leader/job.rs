//! A batch of requests as a leader sees it, whichever node its client is connected to.

use crate::{
    client::{
        session::{Attempt, BlockState},
        sessions::Sessions,
    },
    request_id::RequestId,
};
use base::record::NodeId;
use data::{
    store::strong::Tables,
    tx::{Replies, Requests, Stop},
};
use net::LinkId;

/// A batch that a leader has yet to run, or that is blocked.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Job {
    pub(crate) source: Source,
    /// The block state, if the batch is a blocking command.
    pub(crate) block: Option<BlockState>,
    /// Whether this is a blocking command whose follower's link has closed. The client may be gone too, so it is not
    /// served until the follower resends the command.
    pub(crate) is_suspended: bool,
}

/// Where a batch comes from.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Source {
    /// A client of the leader. The requests are the first batch of its session.
    Client(LinkId),
    /// A client of another node. `is_behind` means that a follower can't wait for its own log to deliver the replies.
    Remote { id: RequestId, is_behind: bool, requests: Box<Requests> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum JobId {
    Client(LinkId),
    Remote(RequestId),
}

impl Job {
    pub(crate) const fn new(source: Source, block: Option<BlockState>) -> Self {
        Self { source, block, is_suspended: false }
    }

    pub(crate) const fn id(&self) -> JobId {
        match self.source {
            Source::Client(client) => JobId::Client(client),
            Source::Remote { id, .. } => JobId::Remote(id),
        }
    }

    /// Returns the client if it is one of the leader.
    pub(crate) const fn client(&self) -> Option<LinkId> {
        match self.source {
            Source::Client(client) => Some(client),
            Source::Remote { .. } => None,
        }
    }

    /// Returns the requests, and the index of the first one without a reply. Returns `None` if a client of the leader
    /// no longer waits for them to run.
    #[inline]
    pub(crate) fn requests<'a>(&'a self, sessions: &'a Sessions) -> Option<(&'a Requests, usize)> {
        match &self.source {
            Source::Client(client) => {
                let session = sessions.get(*client)?;
                let is_due = matches!(session.attempt, Attempt::Blocked | Attempt::Waiting);
                let batch = session.batches.front().filter(|_| is_due)?;
                Some((&batch.requests, batch.first))
            }
            Source::Remote { requests, .. } => Some((requests, 0)),
        }
    }

    /// Returns an empty buffer for the replies. A client of the leader lends that of its session, and a batch of
    /// another node takes `spare`.
    #[inline]
    pub(crate) fn reply_buffer(&self, sessions: &mut Sessions, spare: &mut Replies) -> Replies {
        match self.source {
            Source::Client(client) => std::mem::take(&mut sessions.open(client).replies),
            Source::Remote { .. } => std::mem::take(spare),
        }
    }

    /// Returns the requests if they come from another node.
    pub(crate) fn remote_requests(&self) -> Option<&Requests> {
        match &self.source {
            Source::Client(_) => None,
            Source::Remote { requests, .. } => Some(requests),
        }
    }

    /// Whether this is a batch of another node whose first request waits for its paused search.
    #[inline]
    pub(crate) fn is_searching(&self, tables: &Tables) -> bool {
        self.remote_requests().is_some_and(|it| it.search.is_running(0, tables) == Some(true))
    }

    /// Whether a batch that has stopped must be sent again: to another shard, or by another shard's node later.
    #[inline]
    pub(crate) fn is_refused(&self, stop: Stop, tables: &Tables) -> bool {
        let is_relayed = matches!(self.id(), JobId::Remote(id) if id.follower().is_none());
        stop == Stop::Elsewhere
            || (stop == Stop::Indexing && is_relayed && !self.is_searching(tables))
    }

    /// Makes a blocking command reply as if it had timed out, unless it finds what it waits for.
    pub(crate) const fn expire(&mut self) {
        if let Some(block) = &mut self.block {
            block.is_expired = true;
        }
    }
}

impl JobId {
    /// Whether this follower has forwarded the batch.
    pub(crate) fn is_from(self, member: NodeId) -> bool {
        matches!(self, Self::Remote(id) if id.follower() == Some(member))
    }
}

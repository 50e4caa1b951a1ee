//! What a leader gets from other shards, and what it owes them: origin nodes relay requests or move slots to it, and it
//! moves slots to other shards.

use super::{
    origins::{Due, Response},
    state::Leader,
};
use crate::{
    client::session::BlockState,
    message::BlockProgress,
    post::Post,
    pubsub::notices::Interest,
    replication::raft_log::RaftLog,
    request_id::{OriginId, RequestId},
    shard::{
        state::Shard,
        transfer::{Progress, Transfer},
    },
};
use base::{
    probe::{Mutant, planted},
    record::Version,
    shards::ShardId,
    time::Instant,
};
use data::{
    store::strong::Tables,
    tx::{Replies, Timing},
};
use raft::{Index, Term};

/// The parts of the engine that other shards talk to. A node that does not lead ignores their requests.
#[derive(Debug)]
pub struct ShardView<'a> {
    pub(crate) leader: Option<&'a mut Leader>,
    pub(crate) log: &'a mut RaftLog,
    pub(crate) post: &'a mut Post,
    pub(crate) shard: &'a mut Shard,
    pub(crate) wants_turn: &'a mut bool,
}

impl<'a> ShardView<'a> {
    fn serving_term(&self) -> Option<Term> {
        self.leader.as_ref()?.serving_term(self.log)
    }

    /// Returns the leader's state if it serves origin nodes in `term`.
    fn leader_of(&mut self, term: Term) -> Option<&mut Leader> {
        let serves = self.serving_term() == Some(term);
        self.leader.as_deref_mut().filter(|_| serves)
    }

    /// Queues a relayed batch. Returns false if the bytes are not valid requests.
    pub fn handle_relayed(
        &mut self,
        now: Instant,
        (origin, term, number): (OriginId, Term, u64),
        block: Option<BlockProgress<'_>>,
        requests: &[u8],
    ) -> bool {
        let (is_held, size_max) = (self.shard.is_held, self.log.allowance.received);
        let Some(leader) = self.leader_of(term) else { return true };
        if leader.inbox.is_full() || leader.inbox.size() as u64 > size_max || is_held {
            leader.origins.respond(Due::Now, origin, number, Response::Replies(Replies::default()));
            return true;
        }
        let block = block.map(|block| BlockState::from_wire(now, block));
        leader.inbox.push(RequestId::of_origin(origin, number), true, block, requests)
    }

    /// Handles a question about the outcome of a batch. The batch was addressed to `term`, at a time when entry `since`
    /// was committed.
    pub fn handle_inquiry(
        &mut self,
        (origin, term, number): (OriginId, Term, u64),
        since: Index,
        tables: &Tables,
    ) {
        let (Some(own), Some(leader)) = (self.serving_term(), self.leader.as_deref_mut()) else {
            return;
        };
        if term <= own && since <= self.log.raft.last().index {
            leader.cancel(RequestId::of_origin(origin, number), tables);
            leader.origins.on_inquiry(origin, number, since);
        } else if !planted(Mutant::IgnoresInquiryFromLostLog) {
            // If this leader has not been deposed, its shard was rolled back, and no later leader knows more.
            let due = Due::Confirmed(self.log.raft.confirm(None), Version::NONE);
            leader.origins.respond(due, origin, number, Response::Unknown);
        }
    }

    /// Unblocks a relayed blocking command, after CLIENT UNBLOCK or when its client has closed its side.
    pub fn unblock_relayed(&mut self, origin: OriginId, number: u64, tables: &Tables) {
        if let Some(leader) = &mut self.leader {
            leader.on_resent(RequestId::of_origin(origin, number), true, true, self.post, tables);
        }
    }

    /// Drops a relayed batch, unless it has already run.
    pub fn cancel_relayed(&mut self, origin: OriginId, number: u64, tables: &Tables) {
        if let Some(leader) = &mut self.leader {
            leader.cancel(RequestId::of_origin(origin, number), tables);
        }
    }

    /// Handles an update on which keys the clients of an origin node cache.
    pub fn handle_interest(&mut self, (origin, term): (OriginId, Term), interest: Interest<'_>) {
        let committed = self.log.committed().index;
        if let Some(leader) = self.leader_of(term) {
            leader.origins.tracked.on_interest(origin, interest, committed);
        }
    }

    /// Handles a message from the leader of a shard that gives slots to this one.
    pub fn handle_transfer(
        &mut self,
        (origin, term): (OriginId, Term),
        transfer: Transfer,
        tables: &Tables,
    ) {
        if self.serving_term() == Some(term)
            && let Some(leader) = &mut self.leader
        {
            leader.moves.on_transfer(origin, transfer, self.log, tables, &mut leader.origins);
        }
    }

    /// Drops all state of an origin node whose link has closed.
    pub fn handle_origin_closed(&mut self, origin: OriginId, tables: &Tables) {
        if let Some(leader) = &mut self.leader {
            leader.forget_origin(origin, tables);
        }
        *self.wants_turn = true;
    }

    /// Returns the execution times in the responses that [`ShardView::poll_response`] will return.
    pub fn timings_for_origins(self) -> impl Iterator<Item = &'a mut Timing> {
        self.leader.into_iter().flat_map(|leader| leader.origins.released_timings())
    }

    /// Returns the next response to send, with its receiver and the number that it refers to.
    #[inline]
    pub fn poll_response(&mut self) -> Option<(OriginId, u64, Response)> {
        self.leader.as_mut()?.origins.poll()
    }

    /// Returns the origin nodes that have unsent notices about cached keys.
    #[inline]
    pub fn unnotified(&self) -> impl Iterator<Item = OriginId> {
        self.leader.iter().flat_map(|leader| leader.origins.tracked.unnotified())
    }

    /// Returns the unsent notices for an origin node, with their serial number.
    pub fn poll_notices(&mut self, origin: OriginId) -> Option<(u64, Vec<u8>)> {
        self.leader.as_mut()?.origins.tracked.take(origin)
    }

    /// Returns the hashes of the keys that origin nodes have used since the last call. `is_wanted` says whether to keep
    /// recording them.
    pub fn poll_keys_used_by_origins(&mut self, is_wanted: bool) -> Option<Vec<u8>> {
        std::mem::replace(&mut self.leader.as_mut()?.origins.used, is_wanted.then(Vec::new))
    }

    /// Records that the link to a shard's leader is up or down. Everything in transit is lost with a link.
    pub fn handle_shard_reachable(&mut self, shard: ShardId, is_reachable: bool) {
        if is_reachable {
            self.shard.reachable.insert(shard);
        } else {
            self.shard.reachable.remove(&shard);
            self.shard.transfers.retain(|(to, _)| *to != shard);
            if let Some(leader) = &mut self.leader {
                leader.moves.departures.on_unreachable(shard);
            }
        }
        *self.wants_turn = true;
    }

    /// Handles a shard's response to an attempt to move slots there.
    pub fn handle_move_progress(
        &mut self,
        now: Instant,
        attempt: (ShardId, u64),
        progress: Progress,
    ) {
        if let Some(Leader { moves, .. }) = self.leader.as_deref_mut() {
            moves.departures.on_progress(now, attempt, progress, self.log, &mut moves.throttle);
        }
    }
}

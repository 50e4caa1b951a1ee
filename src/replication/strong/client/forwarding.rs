//! Attempts that leave this node: a follower forwards a batch to its leader (L6), and a batch for other shards is
//! handed to the node's router. Either way the requests stay in their session until they have replies.

use super::{
    session::{Attempt, Batch, Class, Outcome, Session},
    sessions::Sessions,
    spread::Replication,
};
use crate::{
    message::{BlockProgress, Message},
    post::Post,
    replication::raft_log::RaftLog,
    request_id::RequestId,
    shard::state::Shard,
};
use base::{
    probe::{Hook, Mutant, planted, reached},
    record::NodeId,
    slot::Slot,
    time::Instant,
};
use data::{
    store::strong::Tables,
    tx::{Extent, Replies, Route, Verdict},
};
use net::LinkId;
use raft::Term;

/// A batch that the router has to answer.
#[derive(Debug)]
pub struct Routed<'a> {
    pub batch: &'a Batch,
    /// The block state, if the batch is a blocking command.
    pub wait: Option<BlockProgress<'a>>,
    /// Since when the first request has been waiting.
    pub since: Instant,
    /// Whether a write that was forwarded within this shard is in doubt, and must not be overtaken (L7).
    pub is_fenced: bool,
}

/// To the leader of this shard.
impl Sessions {
    /// Asks for a read index, or forwards the batch to the leader.
    #[inline]
    pub(crate) fn ask_leader(
        &mut self,
        client: LinkId,
        class: Class,
        log: &mut RaftLog,
        post: &mut Post,
    ) {
        let session = self.open(client);
        // A follower that is behind can't wait for its own log to deliver the replies.
        let is_behind = !log.has_all_keys()
            || log.raft.leader_commit() > log.raft.commit()
            || log.is_held_by_disk();
        // A search waits anyway if it can, because its cursor must be at this node.
        let waits = class == Class::Search && log.has_all_keys() && !log.is_held_by_disk();
        if session.may_read_at_follower() && (waits || !is_behind) && !session.is_fenced {
            session.attempt = Attempt::Asked(log.raft.ask());
            return;
        }
        let is_behind = is_behind || log.is_disk_stuck_for(log.timing.silence);
        self.forward(client, is_behind, log, post);
    }

    /// Forwards a client's first batch. `is_behind` asks for the replies in a message as well as in the log.
    fn forward(&mut self, client: LinkId, is_behind: bool, log: &RaftLog, post: &mut Post) {
        let number = self.last_number + 1;
        let (Some(session), Some(leader)) = (self.get_mut(client), log.raft.leader()) else {
            return;
        };
        reached(Hook::Forwarded);
        session.attempt = Attempt::Sent { term: log.raft.term(), number };
        session.is_hidden = false;
        self.last_number = number;
        self.sent.insert(number, client);
        self.send(client, leader, is_behind, log, post);
    }

    /// Resends the batches forwarded in the leader's term. Called for a new link to the leader, since they may not have
    /// arrived.
    pub(crate) fn forward_again(&self, leader: NodeId, log: &RaftLog, post: &mut Post) {
        let is_behind = !log.is_whole() || log.is_held_by_disk();
        for client in self.sent.values().copied() {
            let blocks = || self.get(client).is_some_and(|session| session.block.is_some());
            if !(planted(Mutant::WaitsNotResent) && blocks()) {
                self.send(client, leader, is_behind, log, post);
            }
        }
    }

    /// Sends a client's batch, if it is forwarded in the current term.
    pub(crate) fn send(
        &self,
        client: LinkId,
        leader: NodeId,
        is_behind: bool,
        log: &RaftLog,
        post: &mut Post,
    ) {
        let Some(Session { attempt, batches, block, .. }) = self.get(client) else { return };
        let Attempt::Sent { term, number } = *attempt else { return };
        let Some(batch) = batches.front().filter(|_| term == log.raft.term()) else { return };
        let (incarnation, wait) =
            (log.incarnation, block.as_ref().map(|block| block.to_wire(log.now)));
        let message =
            Message::Forward { term, incarnation, number, is_behind, wait, requests: &[] };
        post.send_with(leader, &message, |out| batch.requests.encode(batch.first, out));
    }

    /// Called when this node applies the log record that precedes the replies to its forwarded batch `number`. Stops
    /// tracking the batch as sent, unblocks its client, and returns the client.
    pub(crate) fn on_found_in_log(&mut self, number: u64, now: Instant) -> Option<LinkId> {
        let client = self.sent.remove(&number)?;
        self.unblock(client, now);
        Some(client)
    }

    /// Handles the replies that a leader has sent in a message. Returns false if there are too many.
    pub(crate) fn on_replies(&mut self, number: u64, replies: Replies, now: Instant) -> bool {
        let Some(client) = self.sent.get(&number).copied() else { return true };
        let Some(session) = self.get_mut(client) else { return false };
        let Some(batch) = session.batches.front() else { return false };
        if batch.first + replies.len() > batch.requests.len() {
            return false;
        }
        session.replies = replies;
        session.on_leader_replied(Attempt::Over(Outcome::Answered));
        self.sent.remove(&number);
        self.unblock(client, now);
        true
    }

    /// Handles the leader's message that a forwarded command is blocked. If the command was sent before `term`, its
    /// client does not count as blocked.
    pub(crate) fn on_blocked_at_leader(&mut self, number: u64, saved: &[u8], term: Term) {
        let Some(client) = self.sent.get(&number).copied() else { return };
        let Some(session) = self.get_mut(client) else { return };
        let is_current =
            matches!(session.attempt, Attempt::Sent { term: sent, .. } if sent == term);
        if session.save_block_state(saved) && is_current {
            self.block(client);
        }
    }

    /// Handles a command that has blocked at this node, which is the leader.
    pub(crate) fn on_blocked_here(&mut self, client: LinkId, saved: &[u8]) {
        let Some(session) = self.get_mut(client) else { return };
        session.save_block_state(saved);
        session.attempt = Attempt::Blocked;
        self.block(client);
    }

    /// Returns the client whose unanswered batch this node has forwarded under this id.
    pub fn client_of(&self, id: RequestId, log: &RaftLog) -> Option<LinkId> {
        let is_own = id == RequestId::of_follower(log.me, log.incarnation, id.number);
        self.sent.get(&id.number).copied().filter(|_| is_own)
    }

    /// Puts blocked commands back under the request deadline once their leader is gone, and tells the leader about
    /// abandoned ones.
    pub(crate) fn follow_leader(&mut self, log: &RaftLog, post: &mut Post) {
        let term = log.raft.term();
        let is_lost = log.raft.leads().is_none() && !log.is_serving();
        if std::mem::replace(&mut self.blocked_in, term) != term || is_lost {
            self.unblock_all(log.now);
        }
        // An unreachable leader may come back with its blocked commands, and is told then.
        let Some(leader) = log.raft.leader() else { return };
        while let Some((sent_in, number)) = self.abandoned.pop() {
            if sent_in == term && !planted(Mutant::ServesTheGone) {
                post.send(leader, &Message::Gone { incarnation: log.incarnation, number });
            }
        }
    }
}

/// To the router of a cluster with shards.
impl Sessions {
    /// Hands the first batch of a client to the router, unless this shard serves it. Returns false if it runs here.
    pub(crate) fn route(
        &mut self,
        client: LinkId,
        leads: bool,
        log: &RaftLog,
        tables: &Tables,
    ) -> bool {
        let Some(session) = self.get_mut(client) else { return false };
        let Some(batch) = session.batches.front() else { return false };
        if !session.is_routed {
            // This shard then serves nothing (S11).
            let is_unverified = Shard::is_unverified(log, tables);
            // RECORDS and SNAPSHOT read this node's own tables, so they can't be routed. They wait until this shard
            // serves again.
            if is_unverified && batch.class == Class::Export {
                return true;
            }
            // If an earlier forwarded write is in doubt, this batch could overtake it, because the router uses a
            // different link to the leader. So the leader must first refuse the batch on this link: after that, the
            // write can no longer run (L7).
            let is_local = matches!(batch.class, Class::Copy | Class::KeysOfCopy);
            let is_fenced = session.is_fenced && !leads && !is_local;
            if is_fenced && (is_unverified || has_share_here(batch, tables)) {
                return false;
            }
            if !is_unverified && !is_elsewhere(batch, session.is_fenced, tables) {
                return false;
            }
        }
        session.attempt = Attempt::Routed;
        self.routed.push_back(client);
        true
    }

    /// Returns the slot of a client's last request, which is a batch of its own.
    pub fn last_slot(&self, client: LinkId, slots: u32) -> Option<Slot> {
        let route = self.get(client)?.batches.back()?.requests.route(0, slots);
        if let Route::Slot(slot) = route { Some(slot) } else { None }
    }

    /// Records that another shard has run a write of this client.
    pub fn on_routed_write(&mut self, client: LinkId, spread: Replication) {
        if let Some(session) = self.get_mut(client) {
            session.spread = Some(session.spread.unwrap_or(spread).least(spread));
        }
    }

    /// Returns the client's batch if the router has its attempt.
    pub fn routed(&self, client: LinkId, now: Instant) -> Option<Routed<'_>> {
        let session =
            self.get(client).filter(|session| matches!(session.attempt, Attempt::Routed))?;
        let batch = session.batches.front()?;
        Some(Routed {
            batch,
            wait: session.block.as_ref().map(|block| block.to_wire(now)),
            since: batch.places.front()?.since.max(session.progress_at).min(now),
            is_fenced: session.is_fenced,
        })
    }

    /// Ends a routed attempt with at least one reply, for a prefix of the requests. With `keeps`, the next attempt goes
    /// to the router too.
    pub fn on_routed_replies(
        &mut self,
        now: Instant,
        client: LinkId,
        replies: Replies,
        keeps: bool,
    ) {
        let Some(session) = self.get_mut(client) else { return };
        session.replies = replies;
        session.attempt = Attempt::Over(Outcome::Answered);
        session.is_routed = keeps;
        self.unblock(client, now);
    }

    /// Records that a routed command is blocked with the state `saved` or, if that is `None`, no longer blocked.
    pub fn on_routed_block(&mut self, now: Instant, client: LinkId, saved: Option<&[u8]>) {
        if saved.zip(self.get_mut(client)).is_some_and(|(saved, of)| of.save_block_state(saved)) {
            self.block(client);
        } else {
            self.unblock(client, now);
        }
    }
}

/// Whether another shard serves a request of the batch.
fn is_elsewhere(Batch { requests, first, .. }: &Batch, is_fenced: bool, tables: &Tables) -> bool {
    let Some(shard_state) = tables.metadata.sharded() else { return false };
    // If a write is in doubt, or the client addresses each shard itself, check only the first request. This shard then
    // executes the batch up to the first request that belongs to another shard, and the rest becomes a new attempt.
    let is_in_order = is_fenced || requests.context.extent == Extent::Shard;
    let end = if is_in_order { first + 1 } else { requests.len() };
    (*first..end).any(|at| requests.verdict(at, shard_state, false) == Verdict::Elsewhere)
}

/// Whether the first request spans several shards, including this one.
#[cold]
fn has_share_here(Batch { requests, first, .. }: &Batch, tables: &Tables) -> bool {
    let shard_state = tables.metadata.sharded().filter(|_| !planted(Mutant::SplitsPastFence));
    let Some(shard_state) = shard_state else { return false };
    match requests.route(*first, tables.keys.slots()) {
        Route::Every | Route::Libraries => true,
        Route::Split => {
            let keys = requests.called(*first).keys_of(requests.args(*first));
            keys.iter().any(|(key, _)| shard_state.serves(Slot::of(key, tables.keys.slots()).0))
        }
        Route::Anywhere | Route::CrossSlot | Route::First | Route::Slot(_) => false,
    }
}

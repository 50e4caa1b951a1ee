//! What the engine gets from other members and from other shards, and what it sends to them.

use super::state::Engine;
use crate::{
    allowance::Allowance,
    client::{forwarding::Routed, session::BlockState, spread::Replication},
    format::parts::{Part, SnapshotReader},
    leader::{
        origins::{Due, Response},
        state::Leader,
    },
    message::{BlockProgress, Message, decode_replies},
    pubsub::notices::Interest,
    replication::{
        merge::{LogReport, Merged, Participant},
        snapshots::Content,
    },
    request_id::{OriginId, RequestId},
    shard::{
        rollback::{Certainty, Rollback},
        state::{Shard, log_shard_state},
        transfer::{Obstacle, Progress, Transfer},
    },
    turn::Turn,
};
use base::{
    members::{Configuration, Votes},
    probe::{Hook, Mutant, planted, reached},
    record::{NodeId, Version},
    rng::Rng,
    shards::{ShardId, ShardState},
    slot::Slot,
    time::Instant,
};
use data::{
    command::eviction::Policy,
    store::strong::{Libraries, Tables},
    tx::{Replies, Route, Timing},
};
use net::LinkId;
use raft::{Fitness, Index, Term, TermStarts, Unfit};
use std::sync::Arc;

const MALFORMED: &str = "a message about the strong databases can't be read";
/// The follower sends the request again on its next link.
const NO_MEMORY: &str = "there is no memory for a forwarded request now (max-process-memory)";
/// A leader that can pause its links always accepts this many bytes of unfinished messages: a few full batches.
const RECEIVED_MIN: u64 = 8 << 20;

/// What the node must do about a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// The data exceeds the sender's memory limit, given here with its eviction policy. A limit of 0 means that the
    /// data is within it again.
    Limit(u64, Policy),
    Nothing,
    /// The sender's clients have used the keys with these hashes: see [`Engine::send_used_keys`].
    Used(Vec<u8>),
}

/// The links to other members.
impl Engine {
    /// Returns the members to which this node's outgoing link is up.
    #[inline]
    pub const fn connected(&self) -> Votes {
        self.connected
    }

    /// Handles this node's outgoing link to a member coming up.
    pub fn handle_connected(&mut self, member: NodeId) {
        self.connected.add(member);
        self.log.raft.on_connected(member);
        self.term_starts.on_connected(member);
        self.merge.on_connected(member);
        self.subscriptions.on_connected(member);
        if self.log.raft.leader() == Some(member) {
            self.sessions.forward_again(member, &self.log, &mut self.post);
        }
    }

    pub fn handle_disconnected(&mut self, member: NodeId) {
        self.connected.retract(member);
        self.log.raft.on_disconnected(member);
        self.post.on_disconnected(member);
    }

    /// Handles the closing or replacement of the link that a member has dialed.
    pub fn handle_inbound_closed(&mut self, now: Instant, member: NodeId, rng: &mut Rng) {
        self.post.take_begun(member);
        self.merge.on_inbound_closed(member);
        self.subscriptions.on_silenced(member);
        self.on_subscriptions_changed();
        if let Some(leader) = self.leader.as_mut().filter(|_| !planted(Mutant::ServesTheSilent)) {
            leader.suspend(member);
        }
        self.log.raft.on_silenced(now, member, rng);
        if matches!(self.log.content, Content::Loading { from: (leader, _), .. } if leader == member)
        {
            tracing::warn!(
                "the leader's snapshot has broken off; this node can't lead until it gets another one, or is restarted"
            );
            self.log.content = Content::Missing;
        }
    }

    /// Records that a member's next message is in transit: it is long, or queued behind other data that is still
    /// arriving.
    pub fn handle_receiving(&mut self, turn: &mut Turn<'_>, from: NodeId) {
        self.log.raft.on_sign_of_life(turn.now.mono, from, turn.rng);
        if self.log.raft.leader() == Some(from) {
            self.sessions.deadlines.on_progress(turn.now.mono);
        }
    }

    /// Handles a `Busy` frame: `member` is in a long turn, in which it is running `request`, if any.
    pub fn handle_busy(&mut self, turn: &mut Turn<'_>, member: NodeId, request: Option<RequestId>) {
        self.log.raft.on_sign_of_life(turn.now.mono, member, turn.rng);
        if let Some(client) = request.and_then(|id| self.client_of(id)) {
            self.sessions.open(client).is_suspect = true;
        }
    }

    /// Returns the client whose batch this node has forwarded under this id.
    pub fn client_of(&self, id: RequestId) -> Option<LinkId> {
        let is_own = id == RequestId::of_follower(self.log.me, self.log.incarnation, id.number);
        self.sessions.forwarded_as(id.number).filter(|_| is_own)
    }

    /// Handles the end of a long turn on this node.
    pub fn handle_long_turn(&mut self, turn: &mut Turn<'_>) {
        self.log.on_long_turn(turn.now.mono);
        self.sessions.on_long_turn(turn.now.mono);
        self.log.raft.on_long_turn(turn.now.mono, turn.rng);
    }

    /// Restarts the deadlines of requests, because a node that they wait for has been busy until now.
    pub fn postpone_requests(&mut self, now: Instant) {
        self.sessions.deadlines.postpone(now);
    }

    /// Restarts the retention times of what is kept for other shards, because some node has been busy until now.
    pub const fn postpone_retention(&mut self, now: Instant) {
        self.shard.logged_replies.postpone(now);
        self.shard.backlog.postpone(now);
    }

    /// Passes the outgoing frames to `show`, with the receiving member and whether they are answers.
    #[inline]
    pub fn poll_frames(&mut self, show: impl FnMut(NodeId, bool, &mut Vec<u8>)) {
        self.post.take(show);
    }
}

/// Reports and requests to other members.
impl Engine {
    /// Sends a member the hashes of the keys that this node's clients have used.
    pub fn send_used_keys(&mut self, to: NodeId, keys: &[u8]) {
        self.post.send(to, &Message::Used(keys));
    }

    /// Sends the leader the memory limit that it should evict down to: see [`Notification::Limit`].
    pub fn send_memory_limit(&mut self, size: u64, policy: Policy) {
        if let Some(leader) = self.log.other_leader() {
            self.post.send(leader, &Message::Limit { size, policy });
        }
    }

    /// Takes the next step in the merge of damaged logs. Returns its result once no member can get more entries. Must
    /// be called in each turn before [`Engine::end_turn`], until [`Engine::end_merge`].
    pub fn merge_logs(
        &mut self,
        turn: &mut Turn<'_>,
        participant: Participant<'_>,
    ) -> Option<Merged> {
        let Self { merge, log, disk, connected, post, .. } = self;
        merge.run(turn, participant, log, &disk.detached, *connected, post)
    }

    pub fn end_merge(&mut self) {
        self.merge.end(self.log.me);
    }

    /// Asks the leader to append a configuration. It does so unless another configuration change is in progress.
    pub fn suggest(&mut self, configuration: &Configuration) {
        match self.log.other_leader() {
            Some(leader) => self.post.send(leader, &Message::Suggest(&configuration.encode())),
            None => self.log.propose_configuration(configuration),
        }
    }

    /// Asks the leader to transfer leadership to `to`, or to any member if that is `None`. The leader does so if that
    /// member can lead.
    pub fn ask_for_transfer(&mut self, now: Instant, to: Option<NodeId>) {
        let term = self.log.raft.term();
        match self.log.other_leader() {
            Some(leader) => self.post.send(leader, &Message::Transfer { term, to }),
            None => self.begin_failover(now, term, to),
        }
        self.wants_turn = true;
    }

    /// In a leader: starts a leadership transfer that no operator has asked for. Returns false if `to` can't lead now.
    pub fn hand_over(&mut self, now: Instant, to: NodeId) -> bool {
        self.log.raft.transfer(now, to)
    }

    fn begin_failover(&mut self, now: Instant, term: Term, to: Option<NodeId>) {
        if self.log.begin_transfer(now, term, to)
            && let Some(leader) = &mut self.leader
        {
            leader.failover_at = Some(now);
        }
    }

    /// Returns true once after this node has handed over the leadership because a failover was requested.
    #[inline]
    pub fn poll_handed_over(&mut self) -> bool {
        std::mem::take(&mut self.has_handed_over)
    }
}

/// Messages from other members.
impl Engine {
    /// Handles a frame. `is_answer` means that it came on the link that this node has dialed.
    ///
    /// # Errors
    /// If the message is malformed or impossible. The link must then be closed.
    pub fn handle_frame(
        &mut self,
        turn: &mut Turn<'_>,
        (from, is_answer): (NodeId, bool),
        (is_last, part): (bool, &[u8]),
    ) -> Result<Notification, &'static str> {
        let is_request = !is_answer && self.log.raft.leads().is_some();
        if is_request && self.post.has_received_much(from, part.len()) {
            self.post.send(from, &Message::Progress);
        }
        if !is_last {
            self.handle_receiving(turn, from);
            if is_request && !self.has_room_for(self.post.begun_size()) {
                return Err(NO_MEMORY);
            }
            return check(!is_answer && self.post.on_part(from, part))
                .map(|()| Notification::Nothing);
        }
        let mut begun = if is_answer { None } else { self.post.take_begun(from) };
        if let Some(begun) = &mut begun {
            begun.extend_from_slice(part);
        }
        let message = Message::decode(begun.as_deref().unwrap_or(part)).ok_or(MALFORMED)?;
        self.on_message(turn, from, message)
    }

    /// Whether a leader can take this many bytes of forwarded requests. While its writes are held up, it can't pause
    /// the links, so the requests that wait may have used up their share.
    fn has_room_for(&self, size: usize) -> bool {
        let Allowance { received, holds_writes, .. } = self.log.allowance;
        let waiting = self.leader.as_ref().map_or(0, |leader| leader.inbox.size() as u64);
        let size_min = if holds_writes && waiting > received { 0 } else { RECEIVED_MIN };
        size as u64 <= received.max(size_min)
    }

    fn on_progress_report(&mut self, from: NodeId, now: Instant) {
        if self.leader.is_some() {
            self.progress.on_step();
        } else if self.log.is_serving() || self.log.other_leader() == Some(from) {
            // The leader's step is not one of this follower, which would report it back.
            self.sessions.deadlines.on_progress(now);
        } else {
            // An election that waits for a disk shows a majority, but no progress.
            self.progress.is_election_reported = true;
        }
    }

    fn on_message(
        &mut self,
        turn: &mut Turn<'_>,
        from: NodeId,
        message: Message<'_>,
    ) -> Result<Notification, &'static str> {
        let (now, own_term) = (turn.now.mono, self.log.raft.term());
        match message {
            Message::Raft(bytes) => self.on_raft_message(turn, from, bytes)?,
            Message::Forward { term, incarnation, number, is_behind, wait, requests } => {
                self.follow_role(turn.tables);
                if self.log.allowance.holds_writes && !self.has_room_for(requests.len()) {
                    return Err(NO_MEMORY);
                }
                // Ignore requests for an earlier term. Their node sends them to the new leader once it knows that they
                // were not logged.
                if let Some(leader) = self.leader.as_mut().filter(|leader| leader.term == term) {
                    let id = RequestId::of_follower(from, incarnation, number);
                    let block = wait.map(|wait| BlockState::from_wire(now, wait));
                    let post = &mut self.post;
                    check(leader.on_forwarded(id, is_behind, block, requests, post, turn.tables))?;
                }
            }
            Message::Gone { incarnation, number } => {
                if let Some(leader) = &mut self.leader {
                    leader.cancel(RequestId::of_follower(from, incarnation, number), turn.tables);
                }
            }
            // These are about requests of an earlier incarnation of this node.
            Message::Replies { incarnation, .. } | Message::Blocked { incarnation, .. }
                if incarnation != self.log.incarnation => {}
            Message::Blocked { number, saved, .. } => {
                self.sessions.on_blocked_at_leader(number, saved, own_term)
            }
            Message::Replies { number, replies, .. } => {
                let replies = decode_replies(replies).ok_or(MALFORMED)?;
                check(self.sessions.on_replies(number, replies, self.log.now))?;
            }
            Message::Progress => self.on_progress_report(from, now),
            Message::Suggest(configuration) => self
                .log
                .propose_configuration(&Configuration::decode(configuration).ok_or(MALFORMED)?),
            Message::Transfer { term, to } => self.begin_failover(now, term, to),
            Message::TermStarts { term, starts } => {
                self.log.on_term_starts(turn, term, &TermStarts::decode(starts).ok_or(MALFORMED)?)
            }
            Message::LogReport(report) => {
                self.merge.on_report(from, LogReport::decode(report).ok_or(MALFORMED)?)
            }
            Message::WantEntries { previous, term } => self.merge.on_wanted(from, previous, term),
            Message::Entries(stored) => self.merge.on_entries(from, stored.to_vec()),
            Message::Limit { size, policy } => return Ok(Notification::Limit(size, policy)),
            Message::Used(keys) => return Ok(Notification::Used(keys.to_vec())),
            Message::Subscriptions { incarnation, number, is_whole, counts } => {
                let is_read =
                    self.subscriptions.on_counts(from, incarnation, number, is_whole, counts);
                self.on_subscriptions_changed();
                check(is_read)?;
            }
            Message::Snapshot { term, number, part } => {
                self.on_snapshot_part(turn, from, term, number, part)?
            }
            Message::SnapshotAck { number, size } => {
                self.progress.on_step();
                self.snapshots.on_acknowledged(from, number, size)
            }
            Message::Declined { number } => self.snapshots.on_declined(now, from, number),
        }
        Ok(Notification::Nothing)
    }

    fn on_raft_message(
        &mut self,
        turn: &mut Turn<'_>,
        from: NodeId,
        bytes: &[u8],
    ) -> Result<(), &'static str> {
        let message = raft::Message::decode(bytes).ok_or(MALFORMED)?;
        let had_leader = self.log.raft.leader().is_some();
        match self.log.raft.handle(turn.now.mono, from, message, turn.rng) {
            Err(Unfit::CONTRADICTION) => self.log.on_diverged(turn, self.log.raft.term()),
            outcome => outcome.map_err(|unfit| unfit.0)?,
        }
        if !had_leader && self.log.raft.leader() == Some(from) {
            // This node may have had a new link while it knew of no leader.
            self.sessions.forward_again(from, &self.log, &mut self.post);
        }
        Ok(())
    }

    pub(super) const fn can_load_snapshot(&self) -> bool {
        !self.disk.is_writing_checkpoint() && !self.needs_checkpoint()
    }

    /// Handles the next part of the snapshot that the leader of `term` sends under `number`.
    fn on_snapshot_part(
        &mut self,
        turn: &mut Turn<'_>,
        leader: NodeId,
        term: Term,
        number: u64,
        bytes: &[u8],
    ) -> Result<(), &'static str> {
        self.log.raft.on_sign_of_life(turn.now.mono, leader, turn.rng);
        let is_free = self.can_load_snapshot();
        match (Part::decode(bytes).ok_or(MALFORMED)?, &mut self.log.content) {
            (Part::Begin(head), _)
                if is_free && self.log.raft.wants_snapshot(term, &head.snapshot) =>
            {
                tracing::info!(entry = %head.snapshot.last, "this node is far behind, and loads the leader's snapshot");
                reached(Hook::SnapshotBegun);
                // Entries that are already committed here may still answer requests, so apply them first.
                self.follow_log(turn);
                self.sessions.advance(turn, &self.log, &mut self.lua);
                self.sessions.hide_attempts(head.snapshot.last.term, self.log.now);
                self.events.skip_to(self.log.committed().index);
                self.log.raft.set_fitness(Fitness::Void);
                let reader = SnapshotReader::begin(head, turn.tables);
                self.log.content =
                    Content::Loading { from: (leader, number), size: bytes.len() as u64, reader };
            }
            (part @ (Part::Keys(_) | Part::Piece(_)), Content::Loading { from, size, reader })
                if *from == (leader, number) =>
            {
                check(reader.on_keys(&part, turn.tables))?;
                *size += bytes.len() as u64;
                self.post.send(leader, &Message::SnapshotAck { number, size: *size });
            }
            (Part::End { parts }, Content::Loading { from, reader, .. })
                if *from == (leader, number) =>
            {
                check(reader.is_whole(parts))?;
                self.log.content = Content::Loaded(reader.head.clone());
            }
            // The leader answers a refusal with a new offer, so that waits for the end of the checkpoint.
            (Part::Begin(_), _) if !is_free && term == self.log.raft.term() => {
                self.postponed_refusal = Some((leader, number))
            }
            _ if self.postponed_refusal == Some((leader, number)) => {}
            (Part::Begin(_) | Part::End { .. } | Part::Keys(_) | Part::Piece(_), _) => {
                self.post.send(leader, &Message::Declined { number });
            }
            (Part::Adopted | Part::Backup(_) | Part::Numbers { .. } | Part::Raft(_), _) => {
                return Err(MALFORMED);
            }
        }
        Ok(())
    }
}

/// Origin nodes, which relay requests or move slots to this shard.
impl Engine {
    /// Returns the term in which this node serves origin nodes, if it does.
    pub fn serving_term(&self) -> Option<Term> {
        self.current_leader().filter(|_| self.log.has_all_keys()).map(|leader| leader.term)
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
            let due = Due::Confirmed(self.log.raft.confirm(), Version::NONE);
            leader.origins.respond(due, origin, number, Response::Unknown);
        }
    }

    /// Unblocks a relayed blocking command, after CLIENT UNBLOCK or when its client has closed its side.
    pub fn handle_relayed_unblock(&mut self, origin: OriginId, number: u64, tables: &Tables) {
        if let Some(leader) = &mut self.leader {
            leader.on_resent(
                RequestId::of_origin(origin, number),
                true,
                true,
                &mut self.post,
                tables,
            );
        }
    }

    /// Drops a relayed batch, unless it has already run.
    pub fn handle_relayed_cancel(&mut self, origin: OriginId, number: u64, tables: &Tables) {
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
            leader.moves.on_transfer(origin, transfer, &self.log, tables, &mut leader.origins);
        }
    }

    /// Drops all state of an origin node whose link has closed.
    pub fn handle_origin_closed(&mut self, origin: OriginId, tables: &Tables) {
        if let Some(leader) = &mut self.leader {
            leader.forget_origin(origin, tables);
        }
        self.wants_turn = true;
    }

    /// Returns the execution times in the responses that [`Engine::poll_response`] will return.
    pub fn timings_for_origins(&mut self) -> impl Iterator<Item = &mut Timing> {
        self.leader.iter_mut().flat_map(|leader| leader.origins.released_timings())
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
}

/// The router, which sends the requests of this node's clients to other shards.
impl Engine {
    /// Returns the next client whose routed attempt has started, or who is to be unblocked.
    #[inline]
    pub fn poll_routed(&mut self) -> Option<LinkId> {
        self.sessions.routed.pop_front()
    }

    #[inline]
    pub fn has_routed(&self) -> bool {
        !self.sessions.routed.is_empty()
    }

    /// Returns the client's batch if the router has its attempt.
    pub fn routed(&self, client: LinkId, now: Instant) -> Option<Routed<'_>> {
        self.sessions.routed_batch(client, now)
    }

    /// Ends a routed attempt with at least one reply, for a prefix of the requests. With `keeps`, the next attempt goes
    /// to the router too.
    pub fn handle_routed_replies(
        &mut self,
        now: Instant,
        client: LinkId,
        replies: Replies,
        keeps: bool,
    ) {
        self.sessions.on_routed_replies(client, replies, keeps, now);
    }

    /// Records that the client's command is blocked at a shard's leader, with the state `saved`. `None` means that it
    /// has stopped being blocked there.
    pub fn handle_routed_block(&mut self, now: Instant, client: LinkId, saved: Option<&[u8]>) {
        self.sessions.on_routed_block(client, saved, now);
    }

    /// Records that another shard has run a write of this client.
    pub fn handle_routed_write(&mut self, client: LinkId, spread: Replication) {
        if let Some(session) = self.sessions.get_mut(client) {
            session.spread = Some(session.spread.unwrap_or(spread).least(spread));
        }
    }

    /// Returns the weakest replication guarantee among the client's writes at other shards, if there were any.
    pub fn routed_replication(&self, client: LinkId) -> Option<Replication> {
        self.sessions.get(client)?.spread
    }

    /// Returns the slot of a client's last request, which is a batch of its own.
    pub fn last_slot(&self, client: LinkId, slots: u32) -> Option<Slot> {
        let route = self.sessions.get(client)?.batches.back()?.requests.route(0, slots);
        if let Route::Slot(slot) = route { Some(slot) } else { None }
    }
}

/// The shard state, and slot moves to other shards.
impl Engine {
    /// Returns the newest shard state that is known to be committed.
    #[inline]
    pub fn committed_shard_state(&self) -> Option<&Arc<ShardState>> {
        self.shard.committed_shard_state()
    }

    /// Whether the committed shard state is that of one shard among several.
    pub fn is_sharded(&self) -> bool {
        self.shard.is_one_of_several()
    }

    /// Logs the shard state that `change` returns, if this node leads and the previous one is committed.
    pub fn change_shard_state(
        &mut self,
        turn: &mut Turn<'_>,
        change: impl FnOnce(Option<&ShardState>) -> Option<ShardState>,
    ) {
        self.follow_log(turn);
        if Shard::may_change_shard_state(&self.log, turn.tables)
            && let Some(shard_state) = change(turn.tables.shard_state())
        {
            self.propose_shard_state(turn, &shard_state);
        }
    }

    /// Like [`Engine::change_shard_state`], but also while the shard state is unverified, and `review` may change any
    /// owner.
    pub fn review_shard_state(
        &mut self,
        turn: &mut Turn<'_>,
        review: impl FnOnce(Option<&ShardState>, Certainty) -> Option<ShardState>,
    ) {
        self.follow_log(turn);
        if Shard::has_committed_shard_state(&self.log, turn.tables)
            && let Some(shard_state) =
                review(turn.tables.shard_state(), self.shard.certainty(&self.log, turn.tables))
            && let Some(leader) = &mut self.leader
        {
            leader.moves.start_over(turn.tables.slots());
            self.propose_shard_state(turn, &shard_state);
        }
    }

    /// Logs another shard's encoded libraries, unless this shard has the same or later ones (S12). Returns false if
    /// this node can't do so at the moment.
    pub fn copy_libraries(&mut self, turn: &mut Turn<'_>, encoded: &[u8]) -> bool {
        self.follow_log(turn);
        if self.log.writing_mode().is_none() {
            return false;
        }
        match Libraries::decode(encoded) {
            Some(copy) if copy.stamp > turn.tables.libraries().stamp => {
                self.log.change_silently(turn, |tx| tx.set_libraries(&copy));
                self.log.propose(turn.tables);
            }
            Some(_) => {}
            None => tracing::warn!("the libraries of another shard can't be read"),
        }
        true
    }

    /// Whether the last change of the libraries in a leader's tables is committed.
    pub fn has_committed_libraries(&self, tables: &Tables) -> bool {
        tables.libraries().changed() <= self.log.committed_version()
            || planted(Mutant::SendsUncommittedLibraries)
    }

    fn propose_shard_state(&mut self, turn: &mut Turn<'_>, shard_state: &ShardState) {
        // The stamp of a joining cluster can't be compared with those of the first shard (S12).
        let joins = shard_state.me != ShardId::FIRST && turn.tables.shard_state().is_none();
        let has_libraries = turn.tables.libraries().stamp != Version::NONE;
        if joins && has_libraries && !planted(Mutant::KeepsOwnLibraries) {
            tracing::warn!("this cluster becomes a shard, and drops its own libraries");
            self.log.change_silently(turn, |tx| tx.set_libraries(&Libraries::default()));
        }
        if joins && turn.tables.following().is_on() {
            tracing::warn!("this empty cluster becomes a shard, and stops following its source");
            self.log.change_silently(turn, |tx| tx.stop_following());
        }
        log_shard_state(turn, &mut self.log, shard_state);
        self.log.propose(turn.tables);
        if let Some(leader) = &mut self.leader {
            leader.blocked.on_new_shard_state();
        }
        self.wants_turn = true;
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
        self.wants_turn = true;
    }

    /// Handles a shard's response to an attempt to move slots there.
    pub fn handle_move_progress(
        &mut self,
        now: Instant,
        attempt: (ShardId, u64),
        progress: Progress,
    ) {
        if let Some(Leader { moves, .. }) = self.leader.as_deref_mut() {
            moves.departures.on_progress(now, attempt, progress, &self.log, &mut moves.throttle);
        }
    }

    /// Returns the next message of an outgoing slot move, with the shard that it is for.
    #[inline]
    pub fn poll_transfer(&mut self) -> Option<(ShardId, Transfer)> {
        self.shard.transfers.pop_front()
    }

    /// Returns a shard that refuses this shard's slots, and the reason.
    pub fn obstacle(&self) -> Option<(ShardId, Obstacle)> {
        self.leader.as_ref()?.moves.departures.obstacle()
    }

    /// Sets the error for writes that add data. It is `None` unless this node has no room for more keys.
    pub const fn set_shortage(&mut self, shortage: Option<&'static str>) {
        self.shard.shortage = shortage;
    }

    /// Whether this node serves no slot in any database, as of the last turn.
    #[inline]
    pub const fn is_held(&self) -> bool {
        self.shard.is_held
    }

    /// Returns why this shard does not serve its slots, if it does not. Only a leader reports `Orphans`.
    pub fn rollback(&self) -> Option<Rollback> {
        self.shard.rollback(self.serving_term().is_some())
    }

    /// See [`Rollback::Forgotten`].
    #[inline]
    pub const fn is_forgotten(&self) -> bool {
        self.shard.is_forgotten
    }

    pub const fn set_forgotten(&mut self, is_forgotten: bool) {
        self.shard.is_forgotten = is_forgotten;
    }

    /// See [`Rollback::Orphans`].
    pub const fn set_orphans(&mut self, has_orphans: bool) {
        self.shard.has_orphans = has_orphans;
    }

    /// Records that a disaster recovery start is about to elect a leader.
    pub fn handle_disaster_recovery(&mut self, all_have_what_was_synced: bool) {
        let is_whole = all_have_what_was_synced || planted(Mutant::ServesUnsure);
        self.shard.synced_in = is_whole.then(|| self.log.raft.term());
        if !all_have_what_was_synced && !planted(Mutant::SilentDisaster) {
            // Messages that the subscribers of other nodes have got may be on no disk.
            self.events.skip_to(self.log.committed().index);
        }
    }
}

const fn check(is_valid: bool) -> Result<(), &'static str> {
    if is_valid { Ok(()) } else { Err(MALFORMED) }
}

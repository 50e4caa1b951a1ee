//! Passes what the engine gets from other members to the parts that it concerns.

use super::state::Engine;
use crate::{
    allowance::Allowance,
    client::session::BlockState,
    format::parts::Head,
    message::{MALFORMED, Message, check, decode_replies},
    replication::{merge::LogReport, replicator::Replicator},
    request_id::RequestId,
    turn::Turn,
};
use base::{
    members::Configuration,
    probe::{Hook, Mutant, planted, reached},
    record::NodeId,
    rng::Rng,
    time::Instant,
};
use data::command::eviction::Policy;
use raft::{Term, TermStarts, Unfit};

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
    /// The sender's clients have used the keys with these hashes: see [`Replicator::send_used_keys`].
    Used(Vec<u8>),
}

/// The links to other members.
impl Engine {
    /// Handles this node's outgoing link to a member coming up.
    pub fn handle_connected(&mut self, member: NodeId) {
        if let Some(leader) = &mut self.leader {
            leader.reply_messages.on_connected(member);
            self.wants_turn = true;
        }
        self.replicator.on_connected(member);
        self.feeds.subscriptions.on_connected(member);
        if self.raft().leader() == Some(member) {
            self.sessions.forward_again(member, &self.replicator.log, &mut self.replicator.post);
        }
    }

    /// Handles the closing or replacement of the link that a member has dialed.
    pub fn handle_inbound_closed(&mut self, now: Instant, member: NodeId, rng: &mut Rng) {
        self.feeds.subscriptions.on_silenced(member);
        self.feeds.on_subscriptions_changed(&mut self.replicator.log);
        if let Some(leader) = self.leader.as_mut().filter(|_| !planted(Mutant::ServesTheSilent)) {
            leader.suspend(member);
        }
        self.replicator.on_inbound_closed(now, member, rng);
    }

    /// Records that a member's next message is in transit: it is long, or queued behind other data that is still
    /// arriving.
    pub fn handle_receiving(&mut self, turn: &mut Turn<'_>, from: NodeId) {
        self.raft_mut().on_sign_of_life(turn.now.mono, from, turn.rng);
        if self.raft().leader() == Some(from) {
            self.sessions.deadlines.on_progress(turn.now.mono);
        }
    }

    /// Handles a `Busy` frame: `member` is in a long turn, in which it is running `request`, if any.
    pub fn handle_busy(&mut self, turn: &mut Turn<'_>, member: NodeId, request: Option<RequestId>) {
        self.raft_mut().on_sign_of_life(turn.now.mono, member, turn.rng);
        if let Some(client) = request.and_then(|id| self.sessions.client_of(id, self.log())) {
            self.sessions.open(client).is_suspect = true;
        }
    }

    /// Handles the end of a long turn on this node.
    pub fn handle_long_turn(&mut self, turn: &mut Turn<'_>) {
        self.replicator.log.on_long_turn(turn.now.mono);
        self.sessions.on_long_turn(turn.now.mono);
        self.raft_mut().on_long_turn(turn.now.mono, turn.rng);
    }
}

/// Failovers that an operator asks for, and disaster recovery.
impl Engine {
    /// Asks the leader to transfer leadership to `to`, or to any member if that is `None`. The leader does so if that
    /// member can lead.
    pub fn ask_for_transfer(&mut self, now: Instant, to: Option<NodeId>) {
        let term = self.raft().term();
        match self.log().other_leader() {
            Some(leader) => self.replicator.post.send(leader, &Message::Transfer { term, to }),
            None => self.begin_failover(now, term, to),
        }
        self.wants_turn = true;
    }

    fn begin_failover(&mut self, now: Instant, term: Term, to: Option<NodeId>) {
        if self.replicator.log.begin_transfer(now, term, to)
            && let Some(leader) = &mut self.leader
        {
            leader.failover_at = Some(now);
        }
    }

    /// Records that a disaster recovery start is about to elect a leader.
    pub fn handle_disaster_recovery(&mut self, all_have_what_was_synced: bool) {
        let is_whole = all_have_what_was_synced || planted(Mutant::ServesUnsure);
        self.shard.synced_in = is_whole.then(|| self.raft().term());
        if !all_have_what_was_synced && !planted(Mutant::SilentDisaster) {
            // Messages that the subscribers of other nodes have got may be on no disk.
            self.feeds.events.skip_to(self.replicator.log.committed().index);
        }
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
        let is_request = !is_answer && self.raft().leads().is_some();
        if is_request && self.replicator.post.has_received_much(from, part.len()) {
            self.replicator.post.send(from, &Message::Progress);
        }
        if !is_last {
            self.handle_receiving(turn, from);
            if is_request && !self.has_room_for(self.replicator.post.begun_size()) {
                return Err(NO_MEMORY);
            }
            return check(!is_answer && self.replicator.post.on_part(from, part))
                .map(|()| Notification::Nothing);
        }
        let mut begun = if is_answer { None } else { self.replicator.post.take_begun(from) };
        if let Some(begun) = &mut begun {
            begun.extend_from_slice(part);
        }
        let message = Message::decode(begun.as_deref().unwrap_or(part)).ok_or(MALFORMED)?;
        self.on_message(turn, from, message)
    }

    /// Whether a leader can take this many bytes of forwarded requests. While its writes are held up, it can't pause
    /// the links, so the requests that wait may have used up their share.
    fn has_room_for(&self, size: usize) -> bool {
        let Allowance { received, holds_writes, .. } = self.log().allowance;
        let waiting = self.leader.as_ref().map_or(0, |leader| leader.inbox.size() as u64);
        let size_min = if holds_writes && waiting > received { 0 } else { RECEIVED_MIN };
        size as u64 <= received.max(size_min)
    }

    fn on_progress_report(&mut self, from: NodeId, now: Instant) {
        if self.leader.is_some() {
            self.replicator.progress.on_step();
        } else if self.log().is_serving() || self.log().other_leader() == Some(from) {
            // The leader's step is not one of this follower, which would report it back.
            self.sessions.deadlines.on_progress(now);
        } else {
            // An election that waits for a disk shows a majority, but no progress.
            self.replicator.progress.is_election_reported = true;
        }
    }

    fn on_message(
        &mut self,
        turn: &mut Turn<'_>,
        from: NodeId,
        message: Message<'_>,
    ) -> Result<Notification, &'static str> {
        let (now, own_term) = (turn.now.mono, self.raft().term());
        let Replicator { log, merge, snapshots, progress, .. } = &mut self.replicator;
        match message {
            Message::Raft(bytes) => self.on_raft_message(turn, from, bytes)?,
            Message::Forward { term, incarnation, number, is_behind, wait, requests } => {
                let id = RequestId::of_follower(from, incarnation, number);
                let block = wait.map(|wait| BlockState::from_wire(now, wait));
                self.on_forwarded(turn, term, id, is_behind, block, requests)?;
            }
            Message::Gone { incarnation, number } => {
                if let Some(leader) = &mut self.leader {
                    leader.cancel(RequestId::of_follower(from, incarnation, number), turn.tables);
                }
            }
            // These are about requests of an earlier incarnation of this node.
            Message::Replies { incarnation, .. } | Message::Blocked { incarnation, .. }
                if incarnation != log.incarnation => {}
            Message::Blocked { number, saved, .. } => {
                self.sessions.on_blocked_at_leader(number, saved, own_term)
            }
            Message::Replies { number, replies, .. } => {
                let replies = decode_replies(replies).ok_or(MALFORMED)?;
                check(self.sessions.on_replies(number, replies, log.now))?;
            }
            Message::Progress => self.on_progress_report(from, now),
            Message::Suggest(bytes) => {
                let configuration = Configuration::decode(bytes).ok_or(MALFORMED)?;
                log.propose_configuration(&configuration);
            }
            Message::Transfer { term, to } => self.begin_failover(now, term, to),
            Message::TermStarts { term, starts } => {
                let starts = TermStarts::decode(starts).ok_or(MALFORMED)?;
                log.on_term_starts(turn, term, &starts);
            }
            Message::LogReport(report) => {
                merge.on_report(from, LogReport::decode(report).ok_or(MALFORMED)?)
            }
            Message::WantEntries { previous, term } => merge.on_wanted(from, previous, term),
            Message::Entries(stored) => merge.on_entries(from, stored.to_vec()),
            Message::Limit { size, policy } => return Ok(Notification::Limit(size, policy)),
            Message::Used(keys) => return Ok(Notification::Used(keys.to_vec())),
            Message::Subscriptions { incarnation, number, is_whole, counts } => {
                let is_read =
                    self.feeds.subscriptions.on_counts(from, incarnation, number, is_whole, counts);
                self.feeds.on_subscriptions_changed(log);
                check(is_read)?;
            }
            Message::Snapshot { term, number, part } => {
                let head = self.replicator.on_snapshot_part(turn, from, term, number, part)?;
                if let Some(head) = head {
                    self.begin_snapshot(turn, (from, number), head, part.len() as u64);
                }
            }
            Message::SnapshotAck { number, size } => {
                progress.on_step();
                snapshots.on_acknowledged(from, number, size)
            }
            Message::Declined { number } => snapshots.on_declined(now, from, number),
        }
        Ok(Notification::Nothing)
    }

    fn on_forwarded(
        &mut self,
        turn: &mut Turn<'_>,
        term: Term,
        id: RequestId,
        is_behind: bool,
        block: Option<BlockState>,
        requests: &[u8],
    ) -> Result<(), &'static str> {
        self.follow_role(turn.tables);
        if self.log().allowance.holds_writes && !self.has_room_for(requests.len()) {
            return Err(NO_MEMORY);
        }
        // Ignore requests for an earlier term. Their node sends them to the new leader once it knows that they were not
        // logged.
        let Some(leader) = self.leader.as_mut().filter(|it| it.term == term) else { return Ok(()) };
        let post = &mut self.replicator.post;
        check(leader.on_forwarded(id, is_behind, block, requests, post, turn.tables))
    }

    fn on_raft_message(
        &mut self,
        turn: &mut Turn<'_>,
        from: NodeId,
        bytes: &[u8],
    ) -> Result<(), &'static str> {
        let message = raft::Message::decode(bytes).ok_or(MALFORMED)?;
        let Replicator { log, post, .. } = &mut self.replicator;
        let had_leader = log.raft.leader().is_some();
        match log.raft.handle(turn.now.mono, from, message, turn.rng) {
            Err(Unfit::CONTRADICTION) => log.on_diverged(turn, log.raft.term()),
            outcome => outcome.map_err(|unfit| unfit.0)?,
        }
        if !had_leader && log.raft.leader() == Some(from) {
            // This node may have had a new link while it knew of no leader.
            self.sessions.forward_again(from, log, post);
        }
        Ok(())
    }

    fn begin_snapshot(&mut self, turn: &mut Turn<'_>, from: (NodeId, u64), head: Head, size: u64) {
        tracing::info!(entry = %head.snapshot.last, "this node is far behind, and loads the leader's snapshot");
        reached(Hook::SnapshotBegun);
        // Entries that are already committed here may still answer requests, so apply them first.
        self.follow_log(turn);
        let log = &self.replicator.log;
        self.sessions.advance(turn, log, &mut self.lua);
        self.sessions.hide_attempts(head.snapshot.last.term, log.now);
        self.feeds.events.skip_to(log.committed().index);
        self.replicator.begin_snapshot(from, head, size, turn.tables);
    }
}

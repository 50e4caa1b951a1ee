//! Handles the messages from other members, and the opening and closing of their links.

use super::{
    copies::Content,
    engine::{Engine, Turn},
    message::{Message, decode_replies},
    request_id::RequestId,
    session::{Attempt, Outcome, Patience},
    stored::{ImageReader, Part},
    upgrade::OLD_NOTICE,
};
use base::probe::{Flaw, Hook, flawed, reached};
use base::{
    members::Map,
    record::NodeId,
    rng::Rng,
    time::{Instant, Millis},
};
use data::{command::eviction::Policy, store::strong::Tables};
use raft::{Fitness, Mark, Term, Unfit};

const MALFORMED: &str = "a message about the strong databases can't be read";

/// What the node must do about a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// The sender may be silent for this long.
    Busy(Millis),
    /// The data exceeds the sender's memory limit, given here with its eviction policy. A limit of 0 means that the
    /// data is within it again.
    Limit(u64, Policy),
    Nothing,
    /// The sender's clients have used the keys with these hashes: see [`Engine::tell_used`].
    Used(Vec<u8>),
}

impl Engine {
    /// Handles this node's outgoing link to a member coming up.
    pub(crate) fn on_connected(&mut self, member: NodeId) {
        self.connected.add(member);
        self.raft.on_connected(member);
        self.subscriptions.on_connected(member);
        if self.raft.leader() == Some(member) {
            self.forward_again(member);
        }
    }

    pub(crate) fn on_disconnected(&mut self, member: NodeId) {
        self.connected.retract(member);
        self.raft.on_disconnected(member);
        self.post.on_disconnected(member);
    }

    /// Handles the closing or replacement of the link that a member has dialed.
    pub(crate) fn on_silenced(&mut self, now: Instant, member: NodeId, rng: &mut Rng) {
        self.post.take_begun(member);
        self.subscriptions.on_silenced(member);
        if self.raft.leads().is_some() && !flawed(Flaw::ServesTheSilent) {
            self.suspend_waits(member);
        }
        self.raft.on_silenced(now, member, rng);
        if matches!(self.content, Content::Loading { from: (leader, _), .. } if leader == member) {
            tracing::warn!(
                "the leader's snapshot has broken off; this node can't lead until it gets another one, or is restarted"
            );
            self.content = Content::Missing;
        }
    }

    /// Sends the leader, which does the evicting, the hashes of the keys that this node's clients have used.
    pub(crate) fn tell_used(&mut self, keys: &[u8]) {
        if let Some(leader) = self.raft.leader().filter(|leader| *leader != self.me) {
            self.post.send(leader, &Message::Used(keys));
        }
    }

    /// Sends the leader the memory limit that it should evict down to: see [`Heard::Limit`].
    pub(crate) fn tell_limit(&mut self, size: u64, policy: Policy) {
        if let Some(leader) = self.raft.leader().filter(|leader| *leader != self.me) {
            self.post.send(leader, &Message::Limit { size, policy });
        }
    }

    /// Asks the leader to append a configuration. It does so unless another configuration change is in progress.
    pub(crate) fn suggest(&mut self, map: &Map) {
        match self.raft.leader() {
            Some(leader) if leader != self.me => {
                self.post.send(leader, &Message::Suggest(&map.encode()))
            }
            _ => self.propose_map(map),
        }
    }

    /// Asks the leader to transfer leadership to `to`, or to any member if that is None. The leader does so if that
    /// member can lead.
    pub(crate) fn ask_for_transfer(&mut self, now: Instant, to: Option<NodeId>) {
        match self.raft.leader() {
            Some(leader) if leader != self.me => {
                self.post.send(leader, &Message::Transfer { term: self.raft.term(), to })
            }
            _ => self.begin_transfer(now, self.raft.term(), to),
        }
        self.work.is_left = true;
    }

    fn begin_transfer(&mut self, now: Instant, term: Term, to: Option<NodeId>) {
        if let Some(to) = to.or_else(|| self.raft.successor(now))
            && term == self.raft.term()
        {
            self.raft.transfer(now, to);
        }
    }

    /// Proposes a configuration, but only once the initial import (founding) is done, since the old tables that it
    /// merges are those of the current members.
    fn propose_map(&mut self, map: &Map) {
        if self.applied.founding.is_done() && self.raft.propose_map(map).is_ok() {
            reached(Hook::MapProposed);
        }
    }

    /// Records that a member's next message is in transit: it is long, or queued behind other data that is still
    /// arriving.
    pub(crate) fn on_receiving(&mut self, turn: &mut Turn<'_>, from: NodeId) {
        self.raft.on_sign_of_life(turn.now.mono, from, turn.rng);
        if self.raft.leader() == Some(from) {
            self.deadlines.on_progress(turn.now.mono);
        }
    }

    /// Handles a frame. `is_answer` means that it came on the link that this node has dialed. An error closes the link.
    pub(crate) fn on_frame(
        &mut self,
        turn: &mut Turn<'_>,
        (from, is_answer): (NodeId, bool),
        (is_last, part): (bool, &[u8]),
    ) -> Result<Heard, &'static str> {
        let is_request = !is_answer && self.raft.leads().is_some();
        if is_request && !turn.is_mixed && self.post.has_received_much(from, part.len()) {
            self.post.send(from, &Message::Receiving);
        }
        if !is_last {
            self.on_receiving(turn, from);
            return (!is_answer && self.post.on_part(from, part))
                .then_some(Heard::Nothing)
                .ok_or(MALFORMED);
        }
        let mut begun = if is_answer { None } else { self.post.take_begun(from) };
        begun.iter_mut().for_each(|begun| begun.extend_from_slice(part));
        self.on_message(
            turn,
            from,
            Message::decode(begun.as_deref().unwrap_or(part)).ok_or(MALFORMED)?,
        )
    }

    fn on_message(
        &mut self,
        turn: &mut Turn<'_>,
        from: NodeId,
        message: Message<'_>,
    ) -> Result<Heard, &'static str> {
        let now = turn.now.mono;
        match message {
            Message::Raft(bytes) => {
                let (message, leader) =
                    (raft::Message::decode(bytes).ok_or(MALFORMED)?, self.raft.leader());
                match self.raft.handle(now, from, message, turn.rng) {
                    Err(Unfit::CONTRADICTION) if self.raft.promise().mark != Mark::None => {
                        self.give_up_log()
                    }
                    outcome => outcome.map_err(|unfit| unfit.0)?,
                }
                if leader.is_none() && self.raft.leader() == Some(from) {
                    // This node may have had a new link while it knew of no leader.
                    self.forward_again(from);
                }
            }
            Message::Forward { term, incarnation, number, is_behind, wait, requests } => {
                self.follow_role();
                // Ignore requests for an earlier term. Their node sends them to the new leader once it knows that they
                // were not logged.
                if self.raft.leads() == Some(term) {
                    let block = wait.map(|wait| Patience::heard(now, wait));
                    let id = RequestId::of_follower(from, incarnation, number);
                    self.on_forward(id, is_behind, block, requests, turn.tables)?;
                }
            }
            Message::Waits { incarnation, number, memo } if incarnation == self.incarnation => {
                self.on_waits(number, memo)
            }
            Message::Gone { incarnation, number } => {
                self.cancel(RequestId::of_follower(from, incarnation, number), turn.tables);
            }
            Message::Replies { incarnation, number, replies }
                if incarnation == self.incarnation =>
            {
                self.on_replies(number, replies).ok_or(MALFORMED)?;
            }
            Message::Busy { term } if term == self.raft.term() => {
                return Ok(Heard::Busy(self.on_notice(turn, from, OLD_NOTICE)));
            }
            Message::Holds { term, span } if term == self.raft.term() => {
                return Ok(Heard::Busy(self.on_notice(turn, from, span)));
            }
            Message::Receiving => self.deadlines.on_progress(now),
            Message::Suggest(map) => self.propose_map(&Map::decode(map).ok_or(MALFORMED)?),
            Message::Transfer { term, to } => self.begin_transfer(now, term, to),
            Message::Limit { size, policy } => return Ok(Heard::Limit(size, policy)),
            Message::Used(keys) => return Ok(Heard::Used(keys.to_vec())),
            Message::Subscriptions { incarnation, number, is_whole, counts } => {
                let told =
                    self.subscriptions.on_told((from, incarnation, number), is_whole, counts);
                told.ok_or(MALFORMED)?;
            }
            Message::Copy { term, number, part } => {
                self.on_copy(turn, (from, term, number), part)?
            }
            Message::Copied { number, size } => self.copies.on_copied(from, number, size),
            Message::Declined { number } => self.copies.on_declined(now, from, number),
            Message::Busy { .. }
            | Message::Holds { .. }
            | Message::Replies { .. }
            | Message::Waits { .. } => {}
        }
        Ok(Heard::Nothing)
    }

    /// Discards this node's data in favor of a snapshot, because a disaster recovery start has continued without
    /// entries that are committed here. This node is marked as recovering, so nobody relies on those entries.
    fn give_up_log(&mut self) {
        tracing::warn!(
            "the cluster has gone on from a log that lacks writes which this node has; it takes the leader's copy"
        );
        self.content = Content::Missing;
        self.raft.set_fitness(Fitness::Void);
    }

    fn on_forward(
        &mut self,
        id: RequestId,
        is_behind: bool,
        block: Option<Patience>,
        requests: &[u8],
        tables: &Tables,
    ) -> Result<(), &'static str> {
        reached(Hook::ForwardTaken);
        let (member, incarnation, number) = id.to_fields();
        if self.inbox.is_new(member, incarnation, number) {
            self.on_new_request(member, tables);
            let is_queued =
                !self.inbox.is_full() && self.inbox.push(id, is_behind, block, requests);
            return is_queued.then_some(()).ok_or(MALFORMED);
        }
        if let Some(block) = block {
            self.on_repeated(id, is_behind, block.is_over, tables);
        }
        Ok(())
    }

    fn on_replies(&mut self, number: u64, bytes: &[u8]) -> Option<()> {
        let replies = decode_replies(bytes)?;
        let Some(link) = self.sessions.sent.get(&number).copied() else { return Some(()) };
        let session = self.sessions.get_mut(link)?;
        let batch = session.batches.front()?;
        (replies.len() <= batch.requests.len() - batch.first).then_some(())?;
        (session.replies, session.attempt, session.is_fenced) =
            (replies, Attempt::Over(Outcome::Answered), false);
        if session.replies.is_empty() {
            session.on_refused();
        }
        self.sessions.sent.remove(&number);
        self.sessions.unpark(link, self.now);
        Some(())
    }

    fn on_copy(
        &mut self,
        turn: &mut Turn<'_>,
        (leader, term, number): (NodeId, Term, u64),
        bytes: &[u8],
    ) -> Result<(), &'static str> {
        self.raft.on_sign_of_life(turn.now.mono, leader, turn.rng);
        let is_free = !self.is_saving() && !self.needs_checkpoint();
        match (Part::decode(bytes).ok_or(MALFORMED)?, &mut self.content) {
            (Part::Begin(head), _) if is_free && self.raft.wants_snapshot(term, &head.snapshot) => {
                tracing::info!(entry = %head.snapshot.last, "this node is far behind, and loads the leader's snapshot");
                reached(Hook::SnapshotBegun);
                // Entries that are already committed here may still answer requests, so apply them first.
                self.follow_log(turn);
                self.end_attempts(turn);
                self.hide_attempts(head.snapshot.last.term);
                self.news.skip_to(self.applied().index);
                self.raft.set_fitness(Fitness::Void);
                let reader = ImageReader::begin(head, turn.tables);
                self.content =
                    Content::Loading { from: (leader, number), size: bytes.len() as u64, reader };
            }
            (part @ (Part::Keys(_) | Part::Piece(_)), Content::Loading { from, size, reader })
                if *from == (leader, number) =>
            {
                reader.on_keys(&part, turn.tables).then_some(()).ok_or(MALFORMED)?;
                *size += bytes.len() as u64;
                self.post.send(leader, &Message::Copied { number, size: *size });
            }
            (Part::End { parts }, Content::Loading { from, reader, .. })
                if *from == (leader, number) =>
            {
                reader.is_whole(parts).then_some(()).ok_or(MALFORMED)?;
                self.content = Content::Loaded(reader.head.clone());
            }
            (Part::Begin(_) | Part::End { .. } | Part::Keys(_) | Part::Piece(_), _) => {
                self.post.send(leader, &Message::Declined { number })
            }
            (Part::Adopted | Part::Backup(_) | Part::Numbers { .. } | Part::Raft(_), _) => {
                return Err(MALFORMED);
            }
        }
        Ok(())
    }
}

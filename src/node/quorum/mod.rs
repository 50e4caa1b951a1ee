//! Database 1: a register per key that every node reads and writes through a majority
//! (`docs/protocol.md#quorum-operations`).
//!
//! It is the algorithm of Attiya, Bar-Noy and Dolev, "Sharing memory robustly in message-passing
//! systems" (1995), with the many writers of Lynch and Shvartsman (1997), on versions of hybrid
//! logical clocks. A write and a read pass these files:
//!
//! - [`task`]: the operation and its stage; tasks of one key are decided in the order in which they
//!   came, so a connection may pipeline.
//! - [`questions`]: a majority is asked for its versions of the key. [`serve`] answers, [`tally`]
//!   counts.
//! - [`decide`]: a write gets a version above all of these. A read takes this node's record, after
//!   it has fetched a newer one.
//! - [`decide`]: the reply waits until a majority has what it shows. Members that showed a reader
//!   less are sent the record.
//!
//! A learner does the same for its clients while it still copies the data, but its own copy is no
//! answer. It never passes a write to another node: that one could assign a version much later, so
//! a write in doubt could replace the next write of the same client.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{
    chains::Chains,
    ctx::Ctx,
    deadlines::Deadlines,
    inflight::{Inflight, Number},
    quorum::{
        questions::Questions,
        tally::Report,
        task::{Stage, Task},
    },
    recovery::refusal::Refusal,
    reply_to::{IN_DOUBT, ReplyTo},
    wire::{self, Frame},
};
use base::{
    limits::{Limits, Timing},
    members::{Members, Quorums, Votes},
    probe::{Hook, reached},
    record::{Db, NodeId, Version},
    time::Instant,
};
use data::command::op::{Answer, Op};
use log::Batch;
use xxhash_rust::xxh3::xxh3_64;

mod decide;
mod questions;
mod serve;
mod tally;
mod task;
#[cfg(test)]
mod tests;

/// Bytes of keys in one question.
const QUESTION_SIZE: usize = 64 * 1024;

/// This node's part in the quorum database.
///
/// A later operation sees an earlier one, because what a reply shows is durable at a majority,
/// which shares a member with every majority asked later; what a member shows never goes back (I2);
/// and a version names one value (I1). So the newest version shown is at least that of any reply
/// before the question. Clocks have no part in that: they only keep versions near real time.
///
/// A flush is to every key what a deletion is to one (see [`Report::version`]), so the argument
/// holds for flushes too.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Quorum {
    me: NodeId,
    quorums: Quorums,
    limits: Limits,
    timing: Timing,
    /// The cluster has formed, with the data that this node has.
    votes: bool,
    /// This node is a learner, which serves its clients before it votes.
    is_learner: bool,
    tasks: Inflight<Task>,
    /// Peers whose streams have records from before the map, for which no acknowledgement counts.
    voided: Votes,
    chains: Chains,
    /// Flushes that are not decided, oldest first.
    flushes: VecDeque<Number>,
    /// To ask about at the end of the turn: all members, and single ones.
    gathering: Vec<Number>,
    again: BTreeMap<NodeId, Vec<Number>>,
    questions: Questions,
    /// What this node has is an answer too, once the batch is durable.
    own: BTreeMap<(Batch, Number), Report>,
    /// Versions sent to a member this turn: once is enough for all tasks.
    copied: BTreeSet<(NodeId, Version)>,
    /// Tasks that wait for room to move records, and how much room is taken.
    queue: VecDeque<Number>,
    charged: usize,
    /// Bytes of all tasks.
    size: usize,
    outcomes: Vec<(ReplyTo, Answer<'static>)>,
    deadlines: Deadlines,
    /// How many tasks have been given up. Their end is no progress.
    given_up: u64,
}

impl Quorum {
    pub(crate) fn new(members: &Members, limits: Limits, timing: Timing) -> Self {
        let (me, quorums) = (members.me(), Quorums::of(members.map()));
        Self {
            me,
            quorums,
            limits,
            timing,
            votes: false,
            is_learner: !members.own().is_voter,
            tasks: Inflight::new(me, quorums),
            voided: Votes::default(),
            chains: Chains::default(),
            flushes: VecDeque::new(),
            gathering: Vec::new(),
            again: BTreeMap::new(),
            questions: Questions::default(),
            own: BTreeMap::new(),
            copied: BTreeSet::new(),
            queue: VecDeque::new(),
            charged: 0,
            size: 0,
            outcomes: Vec::new(),
            deadlines: Deadlines::default(),
            given_up: 0,
        }
    }

    /// Tasks in progress, and the bytes they hold. A task that is over counts as long as an older
    /// one is not, because its place is kept.
    pub(crate) fn load(&self) -> (usize, usize) {
        (self.tasks.span(), self.size)
    }

    /// That of the next task.
    pub(crate) fn next_number(&self) -> Number {
        self.tasks.next_number()
    }

    pub(crate) fn has_ended_before(&self, number: Number) -> bool {
        self.tasks.oldest().is_none_or(|oldest| oldest >= number)
    }

    /// Bytes counted though nothing is in progress: 0, or the accounting is wrong.
    pub(crate) fn left_over(&self) -> usize {
        if self.tasks.span() == 0 { self.size + self.charged } else { 0 }
    }

    /// An operation that does not depend on a condition: nothing here can read and write a key in
    /// one step.
    pub(crate) fn submit(&mut self, ctx: &mut Ctx<'_>, origin: ReplyTo, op: &Op<'_>) {
        let number = self.open(Task::new(origin, Some(op), ctx.now.mono));
        if let Some(before) = self.chains.begin(xxh3_64(op.key), number) {
            self.link(before, number);
        }
        self.ask(ctx, number);
    }

    /// FLUSHDB: one version, below which all records are dead. It asks a majority for their clocks,
    /// which are above all that these members have, and so above every write acknowledged before.
    /// The flush gets a version above them, and is acknowledged when a majority has it.
    pub(crate) fn flush(&mut self, ctx: &mut Ctx<'_>, origin: ReplyTo) {
        let number = self.open(Task::new(origin, None, ctx.now.mono));
        self.flushes.push_back(number);
        self.ask(ctx, number);
    }

    pub(crate) fn start_voting(&mut self, ctx: &mut Ctx<'_>) {
        self.votes = ctx.replica.horizon.needed().is_none();
        for number in self.all() {
            self.ask(ctx, number);
        }
    }

    pub(crate) const fn votes(&self) -> bool {
        self.votes
    }

    pub(crate) const fn stop_voting(&mut self) {
        (self.votes, self.is_learner) = (false, false);
    }

    /// Counts by a new map, and asks everything again that is not decided (M3).
    pub(crate) fn set_members(&mut self, ctx: &mut Ctx<'_>, members: &Members) {
        self.quorums = Quorums::of(members.map());
        self.is_learner = !members.own().is_voter;
        self.own.clear();
        self.voided = members.peers().collect();
        for querying in self.tasks.iter_mut().filter_map(Task::querying) {
            (querying.tally, querying.fetching) = Default::default();
        }
        for task in self.tasks.set_quorums(self.quorums) {
            self.on_replicated(task);
        }
        members.peers().for_each(|peer| self.on_live(ctx, peer, false));
        self.all().into_iter().for_each(|number| self.restart(ctx, number));
    }

    /// The link to a peer that votes is live, or the peer votes from now on. `resumed` says that
    /// the stream continues where it was. The peer is asked what it has not answered.
    pub(crate) fn on_live(&mut self, ctx: &mut Ctx<'_>, peer: NodeId, resumed: bool) {
        let resumed = resumed && !self.voided.contains(peer);
        if !resumed {
            // Positions in an earlier stream mean nothing any more, nor does what an earlier
            // incarnation had.
            self.tasks.on_restarted(peer);
            self.discard(ctx, peer);
        }
        if !ctx.peers.get_mut(peer).is_some_and(|peer| peer.votes_in_reach()) {
            return;
        }
        self.voided.retract(peer);
        for number in self.all() {
            let Some(task) = self.tasks.get(number) else { continue };
            let voted = self.tasks.votes(number).is_some_and(|votes| votes.contains(peer));
            match &task.stage {
                Stage::Querying(querying) if !querying.tally.answered().contains(peer) => {
                    self.again.entry(peer).or_default().push(number);
                }
                // The resumed stream carries the record.
                Stage::Replicating(replicating) if replicating.assigned && resumed => {}
                Stage::Replicating(_) if !voted => self.write_back(ctx, number, peer),
                Stage::Querying(_) | Stage::Replicating(_) => {}
            }
        }
    }

    /// What a peer has shown no longer counts: it may have lost it.
    pub(crate) fn discard(&mut self, ctx: &mut Ctx<'_>, peer: NodeId) {
        self.tasks.retract(peer);
        self.questions.on_lost(peer);
        for number in self.all() {
            let querying = self.tasks.get_mut(number).and_then(Task::querying);
            if querying.is_some_and(|querying| querying.tally.answered().contains(peer)) {
                self.restart(ctx, number);
            }
        }
    }

    /// The link to a peer is gone: it will not answer what it was asked.
    pub(crate) fn on_lost(&mut self, ctx: &mut Ctx<'_>, peer: NodeId) {
        self.questions.on_lost(peer);
        self.again.remove(&peer);
        self.copied.retain(|(to, _)| *to != peer);
        let mut restart = Vec::new();
        for number in self.all() {
            let Some(task) = self.tasks.get_mut(number) else { continue };
            task.sent.retract(peer);
            let fetching = task.querying().and_then(|querying| querying.fetching);
            if fetching.is_some_and(|(from, _)| from == peer) {
                restart.push(number);
            }
        }
        restart.into_iter().for_each(|number| self.restart(ctx, number));
    }

    /// A peer that votes has durably applied this node's stream up to `pos`.
    pub(crate) fn on_ack(&mut self, peer: NodeId, pos: u64) {
        while let Some(task) = self.tasks.next_acked(peer, pos) {
            self.on_replicated(task);
        }
    }

    pub(crate) fn on_durable(&mut self, ctx: &mut Ctx<'_>, batch: Batch) {
        while let Some(task) = self.tasks.next_durable(batch) {
            self.on_replicated(task);
        }
        while let Some(first) = self.own.first_entry()
            && first.key().0 <= batch
        {
            let ((_, number), shown) = first.remove_entry();
            self.on_report(ctx, self.me, number, shown);
        }
    }

    /// Asks members what the tasks of this turn need to know.
    pub(crate) fn end_turn(&mut self, ctx: &mut Ctx<'_>) {
        self.run_queue(ctx);
        self.try_flush(ctx);
        self.copied.clear();
        if self.tasks.span() == 0 && self.gathering.is_empty() && self.again.is_empty() {
            return;
        }
        let voters = ctx.peers.iter().filter(|peer| peer.votes_in_reach());
        let voters: Votes = voters.map(|peer| peer.id).collect();
        self.observe(ctx.now.mono, voters);
        if self.gathering.is_empty() && self.again.is_empty() {
            return;
        }
        let gathered = std::mem::take(&mut self.gathering);
        self.put(ctx, voters, gathered);
        for (peer, numbers) in std::mem::take(&mut self.again) {
            self.put(ctx, Votes::from_iter([peer]), numbers);
        }
    }

    pub(crate) fn take_outcomes(&mut self) -> Vec<(ReplyTo, Answer<'static>)> {
        std::mem::take(&mut self.outcomes)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.tasks.iter().next().map(|task| self.deadlines.of(task.since, &self.timing))
    }

    /// A member has been busy until now, so all tasks get their full time again.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.deadlines.postpone(now);
    }

    /// Gives up the tasks whose time is over. All may wait equally long, so the oldest is the first to end.
    pub(crate) fn expire(&mut self, ctx: &mut Ctx<'_>, refusal: &Refusal) {
        while self.next_deadline().is_some_and(|deadline| deadline <= ctx.now.mono) {
            self.give_up_oldest(ctx, refusal);
        }
    }

    pub(crate) fn give_up_all(&mut self, ctx: &mut Ctx<'_>, refusal: &Refusal) {
        while self.tasks.oldest().is_some() {
            self.give_up_oldest(ctx, refusal);
        }
    }

    /// Answers that nothing was written, or that the write is in doubt if it has a version.
    fn give_up_oldest(&mut self, ctx: &mut Ctx<'_>, refusal: &Refusal) {
        let Some(number) = self.tasks.oldest() else { return };
        let Some(task) = self.tasks.get(number) else { return };
        let flush = task.is_flush() && task.is_querying();
        let assigned =
            matches!(&task.stage, Stage::Replicating(replicating) if replicating.assigned);
        reached(if assigned { Hook::InDoubt } else { Hook::NotWritten });
        let is_read = task.op().is_some_and(|op| op.is_read());
        let answer = if assigned { IN_DOUBT } else { refusal.reply(is_read) };
        self.given_up += 1;
        let next = self.finish(number, answer);
        self.decide_from(ctx, next);
        if flush {
            self.decide_all(ctx);
        }
    }

    /// Updates the deadlines. Only the success of the oldest task is progress, so that newer tasks can't keep one
    /// waiting forever.
    fn observe(&mut self, now: Instant, mut voters: Votes) {
        if self.votes {
            voters.add(self.me);
        }
        let has_majority = self.serves() && self.quorums.is_met(voters);
        let succeeded = self.tasks.oldest().unwrap_or_else(|| self.next_number()) - self.given_up;
        self.deadlines.observe(now, has_majority, succeeded);
    }

    /// Whether this node asks and decides for its clients.
    const fn serves(&self) -> bool {
        self.votes || self.is_learner
    }

    fn open(&mut self, task: Task) -> Number {
        self.size += task.size();
        self.tasks.open(task)
    }

    fn all(&self) -> Vec<Number> {
        self.tasks.numbers().collect()
    }

    /// A task waits for the one before it on its key.
    fn link(&mut self, before: Number, number: Number) {
        if let Some(querying) = self.tasks.get_mut(before).and_then(Task::querying) {
            querying.next = Some(number);
            if let Some(querying) = self.tasks.get_mut(number).and_then(Task::querying) {
                querying.behind = true;
            }
        }
    }

    /// Asks what members have, this one first if it votes.
    fn ask(&mut self, ctx: &mut Ctx<'_>, number: Number) {
        let Some(task) = self.tasks.get(number).filter(|_| self.serves()) else { return };
        self.gathering.push(number);
        if !self.votes {
            return;
        }
        if task.is_flush() {
            let shown = Report::clock(ctx.replica, self.me);
            return self.on_report(ctx, self.me, number, shown);
        }
        let (key, group_commit) = (task.key(), &ctx.replica.group_commit);
        let shown = Report::of(ctx.replica, key);
        match group_commit.wait_for_key(Db::QUORUM, key) {
            Some(batch) => {
                self.own.insert((batch, number), shown);
            }
            None => self.on_report(ctx, self.me, number, shown),
        }
    }

    /// Asks again: what was shown can't be had.
    fn restart(&mut self, ctx: &mut Ctx<'_>, number: Number) {
        if let Some(querying) = self.tasks.get_mut(number).and_then(Task::querying) {
            (querying.tally, querying.fetching) = Default::default();
            self.ask(ctx, number);
        }
    }

    /// Puts a question about tasks to members, in messages of bounded size.
    fn put(&mut self, ctx: &mut Ctx<'_>, to: Votes, numbers: Vec<Number>) {
        let (mut tasks, mut keys) = (Vec::new(), Vec::new());
        for number in numbers {
            let Some(task) = self.tasks.get(number) else { continue };
            if task.is_flush() {
                self.put_one(ctx, to, vec![number], &[]);
                continue;
            }
            wire::push_key(&mut keys, task.key());
            tasks.push(number);
            if keys.len() >= QUESTION_SIZE {
                self.put_one(ctx, to, std::mem::take(&mut tasks), &keys);
                keys.clear();
            }
        }
        if !tasks.is_empty() {
            self.put_one(ctx, to, tasks, &keys);
        }
    }

    fn put_one(&mut self, ctx: &mut Ctx<'_>, to: Votes, tasks: Vec<Number>, keys: &[u8]) {
        let id = self.questions.ask(to, tasks);
        for node in to.iter(ctx.peers.ids) {
            ctx.ask(node, &Frame::Query { id, db: Db::QUORUM, keys });
        }
    }
}

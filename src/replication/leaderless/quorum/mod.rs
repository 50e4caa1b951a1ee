//! The quorum database: a register per key that every node reads and writes through a majority
//! (`docs/internals/leaderless.md#quorum-operations`).
//!
//! This is the algorithm of Attiya, Bar-Noy and Dolev, "Sharing memory robustly in message-passing systems" (1995),
//! with the multi-writer extension of Lynch and Shvartsman (1997), using hybrid logical clocks for versions. A write or
//! a read goes through these modules:
//!
//! - [`task`]: holds the operation and its stage. Tasks on the same key are decided in order of arrival, so a
//!   connection may pipeline.
//! - [`questions`]: a majority is queried for its versions of the key. [`serve`] answers the queries, and [`tally`]
//!   counts the answers.
//! - [`decide`]: a write gets a version above all reported ones. A read uses this node's record, after fetching the
//!   newest one if necessary.
//! - [`decide`]: the reply waits until a majority has the version that it depends on. A read writes the record back to
//!   members that reported an older version.
//!
//! A learner serves its clients in the same way while it is still copying the data, but its own replica does not count
//! as an answer. It never forwards a write: the other node could assign the version much later, so a write in doubt
//! could overwrite the same client's next write.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use crate::Replica;
use base::{
    deadlines::Deadlines,
    limits::{Limits, Timing},
    members::{Members, Quorums, Votes},
    probe::{Hook, Mutant, planted, reached},
    record::{Db, NodeId, Version},
    time::{Instant, Now},
};
use chains::Chains;
use data::command::op::{Answer, Op};
use inflight::{Inflight, Number};
use log::{Batch, GroupCommit};
use net::wire::{self, Frame};
use questions::Questions;

use tally::Report;
use task::{Stage, Task};
use xxhash_rust::xxh3::xxh3_64;

mod chains;
mod decide;
mod inflight;
mod questions;
mod serve;
mod tally;
mod task;
#[cfg(test)]
mod tests;

/// A query is split once its keys take this many bytes.
const QUESTION_SIZE: usize = 64 * 1024;

/// The reply to a write whose outcome is unknown.
pub const IN_DOUBT: &str = "INDOUBT the write may or may not take effect; read before you retry";
/// The reply to a write that missed its [deadline](Requester::deadline).
pub const TOO_LATE: Answer<'static> =
    Answer::Error(Cow::Borrowed("NOREPLICAS no majority answered in time; not written"));

/// Identifies who gets the outcome of an operation, and holds their conditions for it.
pub trait Requester: Copy {
    /// Whether a deletion must spare a value that has no expiry, as the `volatile-` eviction policies do.
    fn deletes_only_volatile(&self) -> bool;
    /// Returns the time from which a write must not get a version, because it may have been reported as in doubt.
    fn deadline(&self) -> Option<Instant>;
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    Answer(Answer<'static>),
    /// The operation was abandoned for this reason, and has written nothing.
    Refused {
        why: &'static str,
        is_read: bool,
    },
}

/// This node's state for the quorum database.
///
/// A later operation sees an earlier one for three reasons: the state that a reply reveals is durable at a majority,
/// which overlaps every majority queried later; the version that a member reports never decreases (I2); and a version
/// identifies one value (I1). So the newest reported version is at least that of any reply sent before the query. This
/// does not depend on clocks, which only keep versions close to real time.
///
/// A flush acts as a deletion of every key (see `Report::version`), so the argument holds for flushes too.
#[derive(Clone, Debug, Hash)]
pub struct Quorum<T> {
    me: NodeId,
    quorums: Quorums,
    limits: Limits,
    timing: Timing,
    /// Whether this node's replica counts toward majorities, which requires that the cluster has formed with this
    /// node's data.
    votes: bool,
    /// Whether this node is a learner, which serves its clients before it votes.
    is_learner: bool,
    tasks: Inflight<Task<T>>,
    /// Peers whose streams contain records from before the current configuration. Acknowledgements of those records
    /// don't count.
    voided: Votes,
    chains: Chains,
    /// Undecided flushes, oldest first.
    flushes: VecDeque<Number>,
    /// Tasks to query all voters about at the end of the turn. `again` holds the tasks to query individual members
    /// about.
    gathering: Vec<Number>,
    again: BTreeMap<NodeId, Vec<Number>>,
    questions: Questions,
    /// This node's own reports, by batch and task. Each counts as an answer once its batch is durable.
    own: BTreeMap<(Batch, Number), Report>,
    /// Versions that were written back to each member in this turn. Sending a version once is enough for all tasks.
    copied: BTreeSet<(NodeId, Version)>,
    /// Tasks that are waiting for transfer budget, which limits the bytes of records being fetched or written back.
    /// `charged` is the number of bytes reserved.
    queue: VecDeque<Number>,
    charged: usize,
    /// Total size of all tasks, in bytes.
    size: usize,
    outcomes: Vec<(T, Outcome)>,
    deadlines: Deadlines,
    /// The last clock reading that was taken after all inputs of a turn.
    inputs_received_at: Instant,
    /// Writes with a deadline that are ready for a version. They get it only while `is_ending_turn`, when that reading
    /// is newer than every input.
    deferred: BTreeSet<Number>,
    is_ending_turn: bool,
    /// Number of abandoned tasks, which don't count as progress.
    given_up: u64,
}

impl<T: Requester> Quorum<T> {
    pub fn new(members: &Members, limits: Limits, timing: Timing) -> Self {
        let (me, quorums) = (members.me(), Quorums::of(members.configuration()));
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
            inputs_received_at: Instant::ZERO,
            deferred: BTreeSet::new(),
            is_ending_turn: false,
            given_up: 0,
        }
    }

    /// Returns the number of tasks in progress and their size in bytes. A finished task is counted until all older ones
    /// have finished, because it keeps its place in the queue.
    pub fn load(&self) -> (usize, usize) {
        (self.tasks.span(), self.size)
    }

    /// Returns the number that the next task will get.
    pub fn next_number(&self) -> Number {
        self.tasks.next_number()
    }

    pub fn has_ended_before(&self, number: Number) -> bool {
        self.tasks.oldest().is_none_or(|oldest| oldest >= number)
    }

    /// Returns the bytes that are still counted although no task is in progress. Anything but 0 is an accounting bug.
    pub fn left_over(&self) -> usize {
        if self.tasks.span() == 0 { self.size + self.charged } else { 0 }
    }

    /// Starts an operation. It must be unconditional, because this protocol can't read and write a key atomically.
    pub fn submit(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        origin: T,
        op: &Op<'_>,
    ) {
        let number = self.open(Task::new(origin, Some(op), now.mono));
        if let Some(before) = self.chains.begin(xxh3_64(op.key), number) {
            self.link(before, number);
        }
        self.ask(now, replica, log, number);
    }

    /// Starts a FLUSHDB, which is a single version below which all records count as deleted. It queries a majority for
    /// their clocks, which are above every version that those members have, and so above every write acknowledged
    /// earlier. The flush gets a higher version, and is acknowledged when a majority has it.
    pub fn flush(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit, origin: T) {
        let number = self.open(Task::new(origin, None, now.mono));
        self.flushes.push_back(number);
        self.ask(now, replica, log, number);
    }

    pub fn start_voting(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit) {
        self.votes = replica.horizon.needed().is_none();
        for number in self.all() {
            self.ask(now, replica, log, number);
        }
    }

    pub(crate) const fn votes(&self) -> bool {
        self.votes
    }

    pub const fn stop_voting(&mut self) {
        (self.votes, self.is_learner) = (false, false);
    }

    /// Switches to the quorums of a new configuration, and repeats the queries of all undecided tasks (M3).
    pub fn set_members(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        members: &Members,
    ) {
        self.quorums = Quorums::of(members.configuration());
        self.is_learner = !members.own().is_voter;
        self.own.clear();
        self.voided = members.peers().collect();
        for querying in self.tasks.iter_mut().filter_map(Task::querying) {
            (querying.tally, querying.fetching) = Default::default();
        }
        for task in self.tasks.set_quorums(self.quorums) {
            self.on_replicated(task);
        }
        members.peers().for_each(|peer| self.on_live(now, replica, log, peer, false));
        self.all().into_iter().for_each(|number| self.restart(now, replica, log, number));
    }

    /// Called when the link to a voting peer comes up, or when a peer starts voting. `resumed` is true if the stream
    /// continues where it left off. Repeats the queries that the peer has not answered.
    pub fn on_live(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        peer: NodeId,
        resumed: bool,
    ) {
        let resumed = resumed && !self.voided.contains(peer);
        if !resumed {
            // Positions in an earlier stream are meaningless, and so are the reports of an earlier incarnation.
            self.tasks.on_restarted(peer);
            self.discard(now, replica, log, peer);
        }
        if !replica.streams.links.voting.contains(peer) {
            return;
        }
        self.voided.retract(peer);
        let streamed: BTreeSet<Number> = self.tasks.in_stream(peer).collect();
        for number in self.all() {
            let Some(task) = self.tasks.get(number) else { continue };
            let voted = self.tasks.votes(number).is_some_and(|votes| votes.contains(peer));
            match &task.stage {
                Stage::Querying(querying) if !querying.tally.answered().contains(peer) => {
                    self.again.entry(peer).or_default().push(number);
                }
                // The resumed stream carries the record, and its acknowledgement will count. That is not so for a write
                // from an earlier session or configuration, whose write-back may have been lost with the last link.
                Stage::Replicating(_) if streamed.contains(&number) => {}
                Stage::Replicating(_) if !voted => self.write_back(replica, number, peer),
                Stage::Querying(_) | Stage::Replicating(_) => {}
            }
        }
    }

    /// Discards a peer's reports and acknowledgements, because it may have lost that data.
    pub fn discard(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        peer: NodeId,
    ) {
        self.tasks.retract(peer);
        self.questions.on_lost(peer);
        for number in self.all() {
            let querying = self.tasks.get_mut(number).and_then(Task::querying);
            if querying.is_some_and(|querying| querying.tally.answered().contains(peer)) {
                self.restart(now, replica, log, number);
            }
        }
    }

    /// Called when the link to a peer is lost, so that its open queries will not be answered.
    pub fn on_lost(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        peer: NodeId,
    ) {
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
        restart.into_iter().for_each(|number| self.restart(now, replica, log, number));
    }

    /// Called when a voting peer has durably applied this node's stream up to `pos`.
    pub fn on_ack(&mut self, peer: NodeId, pos: u64) {
        while let Some(task) = self.tasks.next_acked(peer, pos) {
            self.on_replicated(task);
        }
    }

    pub fn on_durable(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        batch: Batch,
    ) {
        while let Some(task) = self.tasks.next_durable(batch) {
            self.on_replicated(task);
        }
        while let Some(first) = self.own.first_entry()
            && first.key().0 <= batch
        {
            let ((_, number), shown) = first.remove_entry();
            self.on_report(now, replica, log, self.me, number, shown);
        }
    }

    /// Reports a reading of the clock that was taken after all inputs of this turn had been received.
    #[inline]
    pub const fn on_inputs_received(&mut self, at: Instant) {
        self.inputs_received_at = at;
    }

    /// Whether the [deadline](Requester::deadline) of a write has passed. `now` alone can't tell, because the process
    /// may have been frozen since the turn began.
    pub fn has_passed(&self, now: Now, deadline: Instant) -> bool {
        deadline <= now.mono
            || (deadline <= self.inputs_received_at && !planted(Mutant::IgnoresPauseInTurn))
    }

    /// Whether [`Quorum::end_turn`] has nothing to do.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.tasks.span() == 0
            && self.gathering.is_empty()
            && self.again.is_empty()
            && self.queue.is_empty()
            && self.copied.is_empty()
    }

    /// Continues waiting tasks, and sends the queries that were collected in this turn.
    pub fn end_turn(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit) {
        self.is_ending_turn = true;
        while let Some(number) = self.deferred.pop_first() {
            self.decide_from(now, replica, log, Some(number));
        }
        self.run_queue(now, replica, log);
        self.try_flush(now, replica, log);
        self.is_ending_turn = false;
        self.copied.clear();
        if self.tasks.span() == 0 && self.gathering.is_empty() && self.again.is_empty() {
            return;
        }
        let voters = replica.streams.links.voting;
        self.observe(now.mono, voters);
        if self.gathering.is_empty() && self.again.is_empty() {
            return;
        }
        let gathered = std::mem::take(&mut self.gathering);
        self.put(replica, voters, gathered);
        for (peer, numbers) in std::mem::take(&mut self.again) {
            self.put(replica, Votes::from_iter([peer]), numbers);
        }
    }

    pub fn take_outcomes(&mut self) -> Vec<(T, Outcome)> {
        std::mem::take(&mut self.outcomes)
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.tasks.iter().next().map(|task| self.deadlines.of(task.since, &self.timing))
    }

    /// Restarts the deadlines of all tasks, because a member has been busy until `now`.
    pub fn postpone(&mut self, now: Instant) {
        self.deadlines.postpone(now);
    }

    /// Abandons the tasks whose deadline has passed. All tasks have the same timeout, so the oldest expires first.
    pub fn expire(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit) {
        while self.next_deadline().is_some_and(|deadline| deadline <= now.mono) {
            self.give_up_oldest(now, replica, log, "no majority answered in time");
        }
    }

    /// Stops voting and abandons all tasks, because peers may refuse their records and still acknowledge them.
    pub(crate) fn pause(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit) {
        if self.votes {
            self.stop_voting();
        }
        self.give_up_all(now, replica, log);
    }

    /// Abandons all tasks of a node that has been out of date.
    pub fn give_up_all(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit) {
        while self.tasks.oldest().is_some() {
            self.give_up_oldest(now, replica, log, "this node catches up with the others");
        }
    }

    /// Abandons the oldest task. A write that already has a version is answered as in doubt, and any other task is
    /// refused.
    fn give_up_oldest(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        why: &'static str,
    ) {
        let Some(number) = self.tasks.oldest() else { return };
        let Some(task) = self.tasks.get(number) else { return };
        let flush = task.is_flush() && task.is_querying();
        let assigned =
            matches!(&task.stage, Stage::Replicating(replicating) if replicating.assigned);
        reached(if assigned { Hook::InDoubt } else { Hook::NotWritten });
        let is_read = task.op().is_some_and(|op| op.is_read());
        let outcome = if assigned {
            Outcome::Answer(Answer::Error(IN_DOUBT.into()))
        } else {
            Outcome::Refused { why, is_read }
        };
        self.given_up += 1;
        let next = self.end(number, outcome);
        self.decide_from(now, replica, log, next);
        if flush {
            self.decide_all(now, replica, log);
        }
    }

    /// Updates the deadlines. Only the success of the oldest task counts as progress, so that newer tasks can't keep an
    /// old one waiting forever.
    fn observe(&mut self, now: Instant, mut voters: Votes) {
        if self.votes {
            voters.add(self.me);
        }
        let has_majority = self.serves() && self.quorums.is_met(voters);
        let succeeded = self.tasks.oldest().unwrap_or_else(|| self.next_number()) - self.given_up;
        self.deadlines.observe(now, has_majority, succeeded);
    }

    /// Whether this node runs quorum operations for its clients.
    const fn serves(&self) -> bool {
        self.votes || self.is_learner
    }

    fn open(&mut self, task: Task<T>) -> Number {
        self.size += task.size();
        self.tasks.open(task)
    }

    fn all(&self) -> Vec<Number> {
        self.tasks.numbers().collect()
    }

    /// Makes task `number` wait for `before`, the previous task on the same key.
    fn link(&mut self, before: Number, number: Number) {
        if let Some(querying) = self.tasks.get_mut(before).and_then(Task::querying) {
            querying.next = Some(number);
            if let Some(querying) = self.tasks.get_mut(number).and_then(Task::querying) {
                querying.behind = true;
            }
        }
    }

    /// Schedules a task's query for the end of the turn. If this node votes, it also adds its own report, as soon as
    /// that is durable.
    fn ask(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit, number: Number) {
        let Some(task) = self.tasks.get(number).filter(|_| self.serves()) else { return };
        self.gathering.push(number);
        if !self.votes {
            return;
        }
        if task.is_flush() {
            let shown = Report::clock(replica, self.me);
            return self.on_report(now, replica, log, self.me, number, shown);
        }
        let key = task.key();
        let shown = Report::of(replica, key);
        match log.wait_for_key(Db::QUORUM, key) {
            Some(batch) => {
                self.own.insert((batch, number), shown);
            }
            None => self.on_report(now, replica, log, self.me, number, shown),
        }
    }

    /// Discards a task's reports and repeats its query, because the reported state is unavailable or no longer counts.
    fn restart(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit, number: Number) {
        if let Some(querying) = self.tasks.get_mut(number).and_then(Task::querying) {
            (querying.tally, querying.fetching) = Default::default();
            self.ask(now, replica, log, number);
        }
    }

    /// Sends a query about the given tasks to the members in `to`, split into messages of bounded size.
    fn put(&mut self, replica: &mut Replica, to: Votes, numbers: Vec<Number>) {
        let (mut tasks, mut keys) = (Vec::new(), Vec::new());
        for number in numbers {
            let Some(task) = self.tasks.get(number) else { continue };
            if task.is_flush() {
                self.put_one(replica, to, vec![number], &[]);
                continue;
            }
            wire::push_key(&mut keys, task.key());
            tasks.push(number);
            if keys.len() >= QUESTION_SIZE {
                self.put_one(replica, to, std::mem::take(&mut tasks), &keys);
                keys.clear();
            }
        }
        if !tasks.is_empty() {
            self.put_one(replica, to, tasks, &keys);
        }
    }

    fn put_one(&mut self, replica: &mut Replica, to: Votes, tasks: Vec<Number>, keys: &[u8]) {
        let id = self.questions.ask(to, tasks);
        for node in to.iter(replica.streams.ids) {
            replica.streams.request(node, &Frame::Query { id, db: Db::QUORUM, keys });
        }
    }
}

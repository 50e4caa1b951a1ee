//! Decides tasks once a majority has answered, and brings what their replies show to a majority.

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    ctx::Ctx,
    inflight::Number,
    peers::Peer,
    quorum::{
        Quorum,
        tally::Report,
        task::{Replicating, Stage, Step, Task},
    },
    replica::Replica,
    reply_to::{ReplyTo, TOO_LATE},
    wire::{self, Frame, Watermark},
};
use base::{
    members::Votes,
    probe::{
        Hook, Mutant,
        claims::{HEARD, held_by_majority},
        planted, reached,
    },
    record::{Db, NodeId, Record, Version},
};
use data::command::op::{Action, Answer, Held};

/// The answer if a member has a record that can't be accepted.
pub(super) const INVALID_RECORD: Answer<'static> = Answer::Error(Cow::Borrowed(
    "ERR a member sent an invalid record of this key; nothing written",
));
/// What a fetch takes of the room for moving records: the size is not known before.
const FETCH_SIZE: usize = 1024 * 1024;

enum Decided {
    /// Nothing is left to do.
    Over(Answer<'static>),
    /// This node has what the answer shows; a majority must have it too.
    Read(Version, Answer<'static>),
    /// There is no room for it now.
    Queued,
    /// It has a version, and is in the log and all streams.
    Assigned(Replicating),
}

impl Quorum {
    /// A member shows what it durably has of a task's key.
    pub(super) fn on_report(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        number: Number,
        shown: Report,
    ) {
        let Some(task) = self.tasks.get_mut(number) else { return };
        match &mut task.stage {
            // [`Quorum::try_flush`] decides flushes: many tasks may have to continue after one.
            Stage::Querying(querying) => {
                querying.tally.add(from, shown);
                if !task.is_flush() {
                    self.decide_from(ctx, Some(number));
                }
            }
            Stage::Replicating(replicating) if shown.reaches(replicating.version) => {
                if let Some(task) = self.tasks.on_vote(from, number) {
                    self.on_replicated(task);
                }
            }
            // A late answer. What has a version is on its way to that member already.
            Stage::Replicating(replicating)
                if !replicating.assigned && !task.sent.contains(from) =>
            {
                self.write_back(ctx, number, from);
            }
            Stage::Replicating(_) => {}
        }
    }

    /// Decides a task if possible, and then those that wait for it.
    pub(super) fn decide_from(&mut self, ctx: &mut Ctx<'_>, first: Option<Number>) {
        let mut next = first;
        while let Some(number) = next {
            next = self.decide(ctx, number);
        }
    }

    /// Decides the tasks that wait for room, as far as there is some.
    pub(super) fn run_queue(&mut self, ctx: &mut Ctx<'_>) {
        for _ in 0..self.queue.len() {
            if self.charged >= self.limits.requests_size_max {
                break;
            }
            let Some(number) = self.queue.pop_front() else { break };
            if let Some(querying) = self.tasks.get_mut(number).and_then(Task::querying) {
                querying.queued = false;
                self.decide_from(ctx, Some(number));
            }
        }
    }

    /// Decides the oldest flush if possible, and then the tasks that wait for it.
    pub(super) fn try_flush(&mut self, ctx: &mut Ctx<'_>) {
        while let Some(flush) = self.flushes.front().copied() {
            self.decide_from(ctx, Some(flush));
            if self.flushes.front() == Some(&flush) {
                return;
            }
            self.decide_all(ctx);
        }
    }

    pub(super) fn decide_all(&mut self, ctx: &mut Ctx<'_>) {
        for number in self.all() {
            self.decide_from(ctx, Some(number));
        }
    }

    /// Ends a task. Returns the next one of its key.
    pub(super) fn finish(&mut self, number: Number, answer: Answer<'static>) -> Option<Number> {
        let next = self.leave(number);
        if let Some(task) = self.tasks.take(number) {
            self.forget(&task);
            self.outcomes.push((task.origin, answer));
        }
        next
    }

    /// A majority has what the task's answer shows.
    pub(super) fn on_replicated(&mut self, task: Task) {
        self.forget(&task);
        if HEARD && let (Some(op), Stage::Replicating(replicating)) = (task.op(), &task.stage) {
            held_by_majority(Db::QUORUM.number(), op.key, replicating.version.to_bits());
        }
        if let Stage::Replicating(replicating) = task.stage {
            reached(Hook::QuorumLanded);
            self.outcomes.push((task.origin, replicating.answer));
        }
    }

    /// Sends a member this node's record of a task's key and asks it again. If it can't be reached
    /// now, [`Quorum::on_live`] does so later.
    pub(super) fn write_back(&mut self, ctx: &mut Ctx<'_>, number: Number, to: NodeId) {
        let Some(task) = self.tasks.get_mut(number) else { return };
        let Some(peer) = ctx.peers.get_mut(to).filter(|peer| peer.votes_in_reach()) else { return };
        reached(Hook::QuorumWrittenBack);
        task.sent.add(to);
        let store = &ctx.replica.store;
        let shown = if task.is_flush() {
            Report::flush(ctx.replica)
        } else {
            Report::of(ctx.replica, task.key())
        };
        if self.copied.insert((to, shown.version)) {
            match store.encoded(Db::QUORUM, task.key()).filter(|_| shown.record) {
                Some(record) => peer.ask(&Frame::Copy { record }),
                None => {
                    peer.ask(&Frame::Flushed { db: Db::QUORUM, version: shown.version });
                    tell_watermark(ctx.replica, peer);
                }
            }
        }
        self.again.entry(to).or_default().push(number);
    }

    /// Does what a task needs next. Returns the next task of its key, if that can continue.
    fn decide(&mut self, ctx: &mut Ctx<'_>, number: Number) -> Option<Number> {
        // A learner that is behind the horizon refuses old records, and would take their keys for deleted.
        let is_behind = !self.votes && ctx.replica.horizon.needed().is_some();
        let barred = is_behind || self.waits_for_flush(number);
        let task = self.tasks.get(number).filter(|_| self.serves() && !barred)?;
        let own = || Report::of(ctx.replica, task.key());
        let quorums = self.quorums.off_by(-1, planted(Mutant::QuorumReadOne));
        match task.next_step(own, quorums) {
            Step::Wait => None,
            Step::Fetch(version) => {
                self.fetch(ctx, number, version);
                None
            }
            Step::TakeFlush(version) => {
                match ctx.replica.merge_flush(ctx.now, Db::QUORUM, version) {
                    Ok(()) => Some(number),
                    Err(_) => self.finish(number, INVALID_RECORD),
                }
            }
            Step::Decide => {
                let decided = self.execute(ctx, number);
                self.on_decided(ctx, number, decided)
            }
        }
    }

    /// Whether a flush must be decided before this task, or earlier tasks before this flush.
    fn waits_for_flush(&self, number: Number) -> bool {
        match self.flushes.front() {
            None => false,
            Some(flush) if *flush == number => {
                let mut before = self.tasks.numbers().take_while(|other| *other < number);
                before.any(|other| self.tasks.get(other).is_some_and(Task::is_querying))
            }
            Some(flush) => *flush < number,
        }
    }

    /// Executes a task on this node's own copy, which has everything that was shown of the key.
    fn execute(&mut self, ctx: &mut Ctx<'_>, number: Number) -> Decided {
        let Some(task) = self.tasks.get(number) else { return Decided::Queued };
        let Stage::Querying(querying) = &task.stage else { return Decided::Queued };
        let best = querying.tally.best().version;
        let watermark = Version::at(querying.tally.watermark(), self.me, 0);
        let above = best.max(watermark);
        let Some(op) = task.looks.then(|| task.op()).flatten() else {
            return self.assign(ctx, number, above);
        };
        let (key, store) = (op.key, &ctx.replica.store);
        let record = store.get(Db::QUORUM, key);
        // A copy that has not recovered may hold a value whose deletion the others have forgotten.
        if !self.votes && record.is_some_and(|record| querying.tally.was_deleted(record.version)) {
            return Decided::Over(op.answer(None, ctx.now.wall_ms).into_owned());
        }
        let visible = record.and_then(|record| Held::of(&record, ctx.now.wall_ms));
        let is_volatile = matches!(task.origin, ReplyTo::Eviction { volatile: true, .. });
        if is_volatile && visible.is_some_and(|held| held.expires_at_ms.is_none()) {
            return Decided::Over(Answer::Integer(0));
        }
        let deletes_nothing = matches!(op.action, Action::Delete) && visible.is_none();
        if !op.is_read() && !deletes_nothing {
            return self.assign(ctx, number, above);
        }
        let version = record.map_or_else(|| store.flushed(Db::QUORUM), |record| record.version);
        let holders = querying.tally.holders(version);
        let answer = op.answer(visible, ctx.now.wall_ms).into_owned();
        let charge = record.map_or(0, |record| record.encoded_size());
        if !self.quorums.is_met(holders) && !self.charge(number, charge) {
            return Decided::Queued;
        }
        Decided::Read(version, answer)
    }

    /// Writes above everything that was shown, unless this node's clock is wrong.
    fn assign(&mut self, ctx: &mut Ctx<'_>, number: Number, best: Version) -> Decided {
        if let Some(refusal) = ctx.peers.clock.refusal() {
            return Decided::Over(refusal);
        }
        if ctx.replica.witness(ctx.now, best).is_err() {
            return Decided::Over(INVALID_RECORD);
        }
        let Some(task) = self.tasks.get(number) else { return Decided::Queued };
        if matches!(task.origin, ReplyTo::Hosted { until, .. } if until <= ctx.now.mono) {
            return Decided::Over(TOO_LATE);
        }
        let batch = ctx.replica.group_commit.gathering();
        let (db, now) = (Db::QUORUM, ctx.now);
        let (version, record, answer) = match task.op() {
            None => (ctx.replica.flush(now, db), None, Answer::Ok),
            Some(op) => {
                let (record, answer) = match op.action {
                    Action::Set { expiry } => {
                        // An expiry time in the past is kept: a tombstone needs a value that it
                        // deletes, and there may be one that this node has not seen.
                        let end = expiry.unheld(now.wall_ms).unwrap_or(Some(now.wall_ms));
                        (Some(ctx.replica.set(now, db, op.key, op.value, end)), Answer::Ok)
                    }
                    _ => (ctx.replica.delete(now, db, op.key), Answer::Integer(1)),
                };
                let record = record.unwrap_or_default();
                (Record::decode(record).map_or(best, |record| record.version), Some(record), answer)
            }
        };
        reached(Hook::QuorumAssigned);
        self.tasks.logged(number, batch);
        for peer in ctx.peers.iter_mut() {
            let end = match record {
                Some(record) => peer.outbox.push_record(record),
                None => peer.outbox.push_flush(db, version),
            };
            end.into_iter().for_each(|end| self.tasks.sent(number, peer.id, end));
        }
        Decided::Assigned(Replicating { version, answer, assigned: true })
    }

    /// Returns the next task of the key, if that can continue.
    fn on_decided(
        &mut self,
        ctx: &mut Ctx<'_>,
        number: Number,
        decided: Decided,
    ) -> Option<Number> {
        match decided {
            Decided::Over(answer) => self.finish(number, answer),
            Decided::Queued => {
                if let Some(querying) = self.tasks.get_mut(number).and_then(Task::querying) {
                    reached(Hook::QuorumQueued);
                    querying.queued = true;
                    self.queue.push_back(number);
                }
                None
            }
            Decided::Assigned(replicating) => {
                let (next, _, _) = self.begin_replicating(number, replicating);
                next
            }
            Decided::Read(version, answer) => {
                let replicating = Replicating { version, answer, assigned: false };
                let (next, answered, holders) = self.begin_replicating(number, replicating);
                self.replicate_read(ctx, number, answered, holders);
                next
            }
        }
    }

    /// Returns the next task of the key, who had answered, and who had the version.
    fn begin_replicating(
        &mut self,
        number: Number,
        replicating: Replicating,
    ) -> (Option<Number>, Votes, Votes) {
        let next = self.leave(number);
        let Some(task) = self.tasks.get_mut(number) else {
            return (next, Votes::default(), Votes::default());
        };
        let (answered, holders) = task.querying().map_or_else(Default::default, |querying| {
            (querying.tally.answered(), querying.tally.holders(replicating.version))
        });
        self.size += replicating.answer.size();
        task.stage = Stage::Replicating(replicating);
        (next, answered, holders)
    }

    /// Counts the members that have shown what a read shows, and sends it to those that showed
    /// less.
    fn replicate_read(
        &mut self,
        ctx: &mut Ctx<'_>,
        number: Number,
        answered: Votes,
        holders: Votes,
    ) {
        let holders = if planted(Mutant::QuorumReadNoWriteBack) { answered } else { holders };
        for node in holders.iter(ctx.peers.ids) {
            if let Some(task) = self.tasks.on_vote(node, number) {
                return self.on_replicated(task);
            }
        }
        if !holders.contains(self.me)
            && let Some(task) = self.tasks.get(number)
        {
            let key = task.key();
            if let Some(batch) = ctx.replica.group_commit.wait_for_key(Db::QUORUM, key) {
                self.tasks.logged(number, batch);
            } else if let Some(task) = self.tasks.on_vote(self.me, number) {
                return self.on_replicated(task);
            }
        }
        for node in answered.iter(ctx.peers.ids) {
            if !holders.contains(node) && node != self.me {
                self.write_back(ctx, number, node);
            }
        }
    }

    /// Asks a member for the record that it has shown.
    fn fetch(&mut self, ctx: &mut Ctx<'_>, number: Number, version: Version) {
        if !self.charge(number, FETCH_SIZE) {
            self.on_decided(ctx, number, Decided::Queued);
            return;
        }
        let Some(task) = self.tasks.get_mut(number) else { return };
        let mut keys = Vec::new();
        wire::push_key(&mut keys, task.key());
        let Some(querying) = task.querying() else { return };
        for node in querying.tally.holders(version).iter(ctx.peers.ids) {
            if let Some(peer) = ctx.peers.get_mut(node).filter(|peer| peer.votes_in_reach()) {
                reached(Hook::QuorumFetched);
                querying.fetching = Some((node, version));
                return peer.ask(&Frame::QueryFull { id: number, db: Db::QUORUM, keys: &keys });
            }
        }
        // Nobody in reach has shown it. Another member may have it, or no majority ever had it.
        self.restart(ctx, number);
    }

    /// Takes room to move a record. A task alone always gets it.
    fn charge(&mut self, number: Number, size: usize) -> bool {
        let Some(task) = self.tasks.get_mut(number) else { return false };
        let others = self.charged - task.charge;
        let fits = others == 0 || others + size <= self.limits.requests_size_max;
        if fits {
            self.charged = others + size;
            task.charge = size;
        }
        fits
    }

    /// A task is decided or given up. Returns the next one of its key, which may continue.
    fn leave(&mut self, number: Number) -> Option<Number> {
        let task = self.tasks.get_mut(number)?;
        let hash = (!task.is_flush()).then(|| xxh3_64(task.key()));
        let next = task.querying()?.next;
        match hash {
            Some(hash) => self.chains.end(hash, number),
            None => self.flushes.retain(|flush| *flush != number),
        }
        let after = next.and_then(|next| self.tasks.get_mut(next)).and_then(Task::querying);
        if let Some(after) = after {
            after.behind = false;
        }
        next
    }

    fn forget(&mut self, task: &Task) {
        self.size -= task.size();
        self.charged -= task.charge;
    }
}

/// Tells a member up to where deletions have reached all members: it may not know of one that this
/// node has forgotten.
fn tell_watermark(replica: &Replica, peer: &mut Peer) {
    let (hlc, incarnations) = replica.watermark_told();
    if !incarnations.is_empty() {
        let (begins, sound, row, incarnations) =
            (false, replica.watermarks.is_sound(), &[][..], &incarnations[..]);
        let (clock, promised) = (0, 0);
        let told = Watermark { begins, sound, clock, promised, hlc, incarnations, row };
        peer.ask(&Frame::Watermark(told));
    }
}

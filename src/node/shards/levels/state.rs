//! The combined sharding state of databases 1 and 2, and its work in each turn.

use super::{
    bench::Bench,
    errands::{Errands, Job},
    gate::Gate,
    hosting::{Asker, Hosting},
    message::{Answer, Mail, Question},
    mover::Mover,
    whole::Whole,
    witness::Witness,
};
use crate::{LinkId, reply_to::ReplyTo, strong::Obstacle};
use base::{
    limits::Timing,
    probe::{Flaw, flawed},
    record::Db,
    shards::{self, Layout, ShardId, SlotSet},
    slot::Slot,
    time::{Earliest, Instant},
};
use data::command::op::{self, Op};
use std::sync::Arc;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Levels {
    gate: Gate,
    errands: Errands,
    hosting: Hosting,
    witness: Option<Witness>,
    mover: Mover,
    /// Whether the gate or the leader's term has changed since the last `begin_turn`.
    has_news: bool,
}

/// Client requests.
impl Levels {
    /// Whether a request must ask [`Levels::is_here`] first.
    pub(crate) fn is_on(&self) -> bool {
        self.has_shards() || self.gate.is_warned || self.gate.is_held || !self.errands.is_empty()
    }

    /// Whether an operation of this client on `key` may be executed at once, as in a cluster without shards.
    pub(crate) fn is_here(&self, client: LinkId, key: &[u8]) -> bool {
        let Some((_, levels)) = self.gate.own() else { return false };
        self.gate.serves(Slot::of(key, levels.owners.slots()).0)
            && (!self.errands.has(client) || flawed(Flaw::OvertakesErrands))
    }

    /// Returns which of the `slots` slots a request on all keys covers. A client that `is_direct` asks each shard
    /// itself, so its request covers only this shard's slots.
    pub(crate) fn extent(&self, is_direct: bool, slots: u32) -> SlotSet {
        let own = self.gate.layout.as_ref().filter(|_| is_direct);
        own.map_or_else(|| SlotSet::of(0..slots), |own| own.holding.levels.owners.slots_of(own.me))
    }

    /// Returns the slots that are moving. Their keys are being compared, and must not be evicted.
    pub(crate) fn moving(&self) -> Option<&shards::Slots> {
        Some(&self.gate.layout.as_ref()?.holding.levels.moving.as_ref()?.slots)
    }

    pub(crate) fn submit(&mut self, now: Instant, to: (LinkId, ReplyTo), db: Db, op: &Op<'_>) {
        self.errands.submit(now, to, db, Job::Op(op.kept()));
    }

    pub(crate) fn submit_whole(
        &mut self,
        now: Instant,
        to: (LinkId, ReplyTo),
        db: Db,
        whole: Whole,
    ) {
        self.errands.submit(now, to, db, Job::Whole(Box::new(whole)));
    }

    /// Returns the next answer for a client of this node.
    pub(crate) fn poll_answer(&mut self) -> Option<(ReplyTo, op::Answer<'static>)> {
        self.errands.answers.pop_front()
    }

    /// Drops the requests of a client that has disconnected. Those in flight may still take effect.
    pub(crate) fn forget(&mut self, client: LinkId) {
        self.errands.forget(client);
    }

    /// Returns the number of operations in progress, and the bytes that they hold.
    pub(crate) const fn load(&self) -> (usize, usize) {
        self.errands.load
    }
}

/// Calls from the rest of the node.
impl Levels {
    /// Whether this node knows that there are shards, and must tell its peers.
    pub(crate) fn has_shards(&self) -> bool {
        self.gate.layout.as_ref().map_or(self.gate.is_warned, |layout| layout.is_sharded())
    }

    /// Records that there are shards, even if this node's log does not show it.
    pub(crate) fn warn(&mut self) {
        self.gate.is_warned |= self.gate.own().is_none() && !flawed(Flaw::IgnoresShardsOfPeers);
    }

    /// Updates the committed layout, and whether this node may serve by it.
    pub(crate) fn follow(&mut self, layout: Option<&Arc<Layout>>, is_fit: bool, is_held: bool) {
        let (gate, is_fit) = (&mut self.gate, is_fit && !is_held);
        gate.is_held = is_held;
        if layout.map(Arc::as_ptr) != gate.layout.as_ref().map(Arc::as_ptr) || is_fit != gate.is_fit
        {
            (gate.layout, gate.is_fit, self.has_news) = (layout.cloned(), is_fit, true);
            gate.is_warned &= gate.own().is_none();
        }
    }

    /// Returns a shard to which this one can't move slots, and why.
    pub(crate) const fn obstacle(&self) -> Option<(ShardId, Obstacle)> {
        self.mover.obstacle
    }

    /// Handles the answer of database 1 to task `index` of a part that this node executes.
    pub(crate) fn on_hosted(&mut self, part: u32, index: u16, answer: op::Answer<'static>) {
        self.hosting.on_answer(part, index, answer);
    }

    /// Runs before the databases do. On a leader, returns the slot ownership to log in place of the committed one.
    pub(crate) fn begin_turn(&mut self, bench: &mut Bench<'_>) -> Option<shards::Levels> {
        let Self { gate, errands, hosting, witness, mover, has_news } = self;
        mover.follow(bench, std::mem::take(has_news));
        for mail in std::mem::take(&mut bench.shards.mail) {
            match mail {
                Mail::Question(guest, Question::Part(part)) => {
                    hosting.take(bench, gate, Asker::Guest(guest), part);
                }
                Mail::Question(guest, Question::Move(name, step)) => {
                    mover.on_step(bench, gate, (guest, name), step);
                }
                Mail::Answer(shard, Answer::Part(back)) => errands.on_back(bench, shard, back),
                Mail::Answer(_, Answer::Move(name, progress)) => {
                    mover.on_progress(bench.ctx.now.mono, name, progress);
                }
            }
        }
        errands.run(bench, gate, hosting);
        Witness::run(witness, bench, gate);
        mover.run(bench, gate)
    }

    /// Runs after the databases. Answers the finished parts, and ends those that will get no answer.
    pub(crate) fn end_turn(&mut self, bench: &mut Bench<'_>) {
        for (asker, back) in self.hosting.take_finished(&bench.ctx) {
            match asker {
                Asker::Guest(guest) => bench.shards.answer_levels(guest, Answer::Part(back)),
                Asker::Own => self.errands.on_back(bench, bench.shards.me(), back),
            }
        }
        self.errands.watch_lines(bench);
        self.has_news |= self.mover.is_outdated(bench.strong);
    }

    /// Restarts the timeouts of requests and moves, because a node has been busy until `now`.
    pub(crate) fn postpone(&mut self, now: Instant, timing: &Timing) {
        self.errands.postpone(now, timing);
        self.mover.postpone(now);
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        due.now_if(self.has_news);
        due.maybe(self.errands.next_timer());
        due.maybe(self.witness.as_ref().map(|witness| witness.due_at));
        due.maybe(self.mover.due_at);
        due.get()
    }
}

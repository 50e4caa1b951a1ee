//! The parts for databases 1 and 2 together, and their turn.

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
    /// The gate has changed since the parts last had their turn.
    has_news: bool,
}

/// For the requests of clients.
impl Levels {
    /// Whether a request must ask [`Levels::is_here`] first.
    pub(crate) fn is_on(&self) -> bool {
        self.has_shards() || self.gate.is_warned || self.gate.is_held || !self.errands.is_empty()
    }

    /// Whether an operation of this client may be carried out at once, as in a cluster without shards.
    pub(crate) fn is_here(&self, client: LinkId, key: &[u8]) -> bool {
        let Some((_, levels)) = self.gate.own() else { return false };
        self.gate.serves(Slot::of(key, levels.owners.slots()).0)
            && (!self.errands.has(client) || flawed(Flaw::OvertakesErrands))
    }

    /// Which of so many slots a request on all keys is about. A client that `is_direct` asks each shard by itself.
    pub(crate) fn extent(&self, is_direct: bool, slots: u32) -> SlotSet {
        let own = self.gate.layout.as_ref().filter(|_| is_direct);
        own.map_or_else(|| SlotSet::of(0..slots), |own| own.holding.levels.owners.slots_of(own.me))
    }

    /// Slots whose keys are being compared, and must not be evicted.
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

    /// The next answer for a client of this node.
    pub(crate) fn poll_answer(&mut self) -> Option<(ReplyTo, op::Answer<'static>)> {
        self.errands.answers.pop_front()
    }

    /// A client is gone. What it has under way may still take effect.
    pub(crate) fn forget(&mut self, client: LinkId) {
        self.errands.forget(client);
    }

    /// Operations in progress, and the bytes that they hold.
    pub(crate) const fn load(&self) -> (usize, usize) {
        self.errands.load
    }
}

/// For the node.
impl Levels {
    /// Whether peers are to be told that there are shards.
    pub(crate) fn has_shards(&self) -> bool {
        self.gate.layout.as_ref().map_or(self.gate.is_warned, |layout| layout.is_sharded())
    }

    /// There are shards, whatever this node has of the log.
    pub(crate) fn warn(&mut self) {
        self.gate.is_warned |= self.gate.own().is_none() && !flawed(Flaw::IgnoresShardsOfPeers);
    }

    /// Takes the committed layout, and whether this node may serve by it.
    pub(crate) fn follow(&mut self, layout: Option<&Arc<Layout>>, is_fit: bool, is_held: bool) {
        let (gate, is_fit) = (&mut self.gate, is_fit && !is_held);
        gate.is_held = is_held;
        if layout.map(Arc::as_ptr) != gate.layout.as_ref().map(Arc::as_ptr) || is_fit != gate.is_fit
        {
            (gate.layout, gate.is_fit, self.has_news) = (layout.cloned(), is_fit, true);
            gate.is_warned &= gate.own().is_none();
        }
    }

    /// A shard that takes no slots of this one, and why.
    pub(crate) const fn obstacle(&self) -> Option<(ShardId, Obstacle)> {
        self.mover.obstacle
    }

    /// Database 1 has answered an operation that this node hosts.
    pub(crate) fn on_hosted(&mut self, part: u32, index: u16, answer: op::Answer<'static>) {
        self.hosting.on_answer(part, index, answer);
    }

    /// Before the databases have their turn. Returns what a leader is to log in place of what is committed.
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

    /// After it.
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

    /// A node has been busy until now, so requests and moves get their full time again.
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

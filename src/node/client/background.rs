//! Background jobs: requests that take longer than a turn should. These are KEYS, RANDOMKEY when keys are sparse, and
//! large commands and transactions in databases 1 and 2.
//!
//! Each turn runs one slice of one job, in round-robin order, so that other clients are served in between. The client
//! of a job gets no other reply until the job is done. A KEYS holds all key names that it has found until its reply may
//! be sent, so only the first KEYS makes progress.

use std::collections::VecDeque;

use crate::{
    LinkId,
    admin::Admin,
    client::{
        connections::Connections,
        fan_out::{FanOuts, Join, Shape},
        local::{self, Way},
        state::Caller,
    },
    peers::Peers,
    replica::{
        Replica,
        keyspace::{KeySearch, RandomSearch},
    },
    reply_to::ReplyTo,
};
use base::{proto::Args, record::Db, time::Now};
use data::command::op::{Absence, Action, KeptOp, Op};
use log::Batch;

/// Operations in a slice of a command on many keys: about a millisecond of work.
pub(crate) const OPS_PER_SLICE: usize = 256;
/// A slice takes no further operation once it has this many bytes. What it writes goes into one batch of the log.
pub(crate) const SLICE_SIZE: usize = 8 * 1024 * 1024;

/// The jobs of all clients.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Background {
    queue: VecDeque<Running>,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Running {
    caller: Caller,
    job: Job,
    /// Set when the work is done: the log batch that must be durable before the reply is sent, since the reply may show
    /// recent writes.
    unsynced: Option<Batch>,
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum Job {
    Keys(KeySearch),
    Many(Many),
    Random(Box<RandomSearch>),
}

/// A command on many keys, or a transaction. A fan-out collects the answers.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Many {
    db: Db,
    way: Way,
    /// The operations that have not started. `size` is their total size in bytes.
    ops: VecDeque<KeptOp>,
    size: usize,
    /// The index of the next operation.
    index: u32,
    /// Which answer means that a key does not exist, if the command looks keys up.
    absence: Option<Absence>,
    /// The form of the reply. The first slice takes it to start the fan-out.
    shape: Option<Box<Shape>>,
    fan_out: Option<u64>,
}

/// The operation that a multi-key command runs on each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Delete,
    Exists,
    Get,
    Set,
}

impl Kind {
    const fn words(self) -> usize {
        match self {
            Self::Delete | Self::Exists | Self::Get => 1,
            Self::Set => 2,
        }
    }

    pub(crate) const fn op<'a>(self, key: &'a [u8], value: &'a [u8]) -> Op<'a> {
        let action = match self {
            Self::Delete => Action::Delete,
            Self::Exists => Action::Exists,
            Self::Get => Action::Get,
            Self::Set => return Op::set(key, value),
        };
        Op::new(key, action)
    }

    /// Returns which answer means that a key does not exist, if the command looks keys up.
    pub(crate) const fn absence(self) -> Option<Absence> {
        self.op(&[], &[]).absence()
    }

    pub(crate) fn ops<'a>(
        self,
        words: Args<'a>,
    ) -> impl ExactSizeIterator<Item = Op<'a>> + Clone + use<'a> {
        let step = self.words();
        (0..words.len() / step).map(move |index| {
            let word = |at| words.get(index * step + at).unwrap_or_default();
            self.op(word(0), if step > 1 { word(1) } else { &[] })
        })
    }

    pub(crate) const fn join(self) -> Join {
        match self {
            Self::Delete | Self::Exists => Join::Sum,
            Self::Get => Join::List,
            Self::Set => Join::AllOk,
        }
    }
}

impl Many {
    pub(crate) fn new<'o>(
        db: Db,
        way: Way,
        (shape, absence): (Shape, Option<Absence>),
        ops: impl Iterator<Item = Op<'o>>,
    ) -> Self {
        let ops: VecDeque<KeptOp> = ops.map(|op| op.kept()).collect();
        let size = ops.iter().map(KeptOp::size).sum();
        Self { db, way, ops, size, index: 0, absence, shape: Some(Box::new(shape)), fan_out: None }
    }

    /// Removes the operations of one slice, and passes each to `take` with its index.
    fn take_slice(&mut self, mut take: impl FnMut(u32, &Op<'_>)) {
        let before = self.size;
        for _ in 0..OPS_PER_SLICE {
            let Some(op) = self.ops.pop_front_if(|_| before - self.size < SLICE_SIZE) else {
                break;
            };
            take(self.index, &op.op());
            (self.index, self.size) = (self.index + 1, self.size - op.size());
        }
    }
}

enum Slice {
    Done,
    More,
    /// The job can make no progress now.
    Waits,
    /// The job's operations need other members.
    Spreads,
}

/// The parts of the node that a slice needs.
pub(crate) struct Bench<'a> {
    pub(crate) now: Now,
    pub(crate) replica: &'a mut Replica,
    pub(crate) peers: &'a mut Peers,
    pub(crate) fan_outs: &'a mut FanOuts,
    pub(crate) table: &'a mut Connections,
    pub(crate) admin: &'a mut Admin,
}

impl Background {
    pub(crate) fn begin(&mut self, caller: Caller, job: Job) {
        self.queue.push_back(Running { caller, job, unsynced: None });
    }

    /// Runs a slice of the first job that can make progress. A job whose operations need other members is returned
    /// instead, and the caller must then call [`Running::spread`] and [`Background::put_back`].
    pub(crate) fn run(&mut self, bench: &mut Bench<'_>) -> Option<Running> {
        let mut searched = self.holds_keys();
        for _ in 0..self.queue.len() {
            let mut running = self.queue.pop_front()?;
            let waits =
                running.unsynced.is_some_and(|batch| !bench.replica.group_commit.is_durable(batch));
            let is_keys = matches!(running.job, Job::Keys(_));
            if waits || (is_keys && searched && running.unsynced.is_none()) {
                self.queue.push_back(running);
                continue;
            }
            searched |= is_keys;
            match running.slice(bench) {
                Slice::Done => {}
                // This KEYS holds key names already, so it stays first.
                Slice::More if is_keys => self.queue.push_front(running),
                Slice::More => self.queue.push_back(running),
                Slice::Spreads => return Some(running),
                Slice::Waits => {
                    self.queue.push_back(running);
                    continue;
                }
            }
            break;
        }
        None
    }

    /// Requeues a job after `spread`, unless all its operations have been submitted.
    pub(crate) fn put_back(&mut self, running: Running) {
        if matches!(&running.job, Job::Many(many) if !many.ops.is_empty()) {
            self.queue.push_back(running);
        }
    }

    /// Drops the jobs of a closed connection.
    pub(crate) fn forget(&mut self, link: LinkId, fan_outs: &mut FanOuts) {
        for running in self.queue.iter().filter(|running| running.caller.0 == link) {
            if let Job::Many(Many { fan_out: Some(fan_out), .. }) = running.job {
                fan_outs.end(fan_out);
            }
        }
        self.queue.retain(|running| running.caller.0 != link);
    }

    /// Whether a job can make progress.
    pub(crate) fn is_ready(&self, is_durable: impl Fn(Batch) -> bool) -> bool {
        let held = self.holds_keys();
        self.queue.iter().any(|running| match running.unsynced {
            Some(batch) => is_durable(batch),
            None => !(held && matches!(running.job, Job::Keys(_))),
        })
    }

    /// Whether a job may still write to this node's replica without checking which shard serves its keys.
    pub(crate) fn writes_to_copy(&self) -> bool {
        let writes =
            |running: &Running| matches!(running.job, Job::Many(Many { way: Way::Copy, .. }));
        self.queue.iter().any(writes)
    }

    /// Whether a KEYS is done and waits for the log.
    fn holds_keys(&self) -> bool {
        let holds =
            |running: &Running| running.unsynced.is_some() && matches!(running.job, Job::Keys(_));
        self.queue.iter().any(holds)
    }

    /// Returns the number of jobs, and the bytes that they hold.
    pub(crate) fn load(&self) -> (usize, usize) {
        let size = |running: &Running| match &running.job {
            Job::Keys(search) => search.size(),
            Job::Many(many) => many.size,
            Job::Random(_) => 0,
        };
        (self.queue.len(), self.queue.iter().map(size).sum())
    }
}

impl Running {
    pub(crate) const fn client(&self) -> LinkId {
        self.caller.0
    }

    /// Passes the operations of one slice to `submit`, which submits them to their database.
    pub(crate) fn spread(&mut self, mut submit: impl FnMut(ReplyTo, Db, &Op<'_>)) {
        if let Job::Many(many) = &mut self.job
            && let Many { db, fan_out: Some(fan_out), .. } = *many
        {
            many.take_slice(|index, op| submit(ReplyTo::Part { fan_out, index }, db, op));
        }
    }

    fn slice(&mut self, bench: &mut Bench<'_>) -> Slice {
        let Bench { now, replica, peers, fan_outs, table, admin } = bench;
        let Self { caller, job, unsynced } = self;
        if unsynced.is_none() {
            let is_through = match job {
                Job::Keys(search) => search.step(&replica.store, now.wall_ms),
                Job::Random(search) => search.step(&replica.store, now.wall_ms),
                Job::Many(many) => {
                    if let Some(shape) = many.shape.take() {
                        // A job on the local replica has one extra part that never gets an answer, so that the fan-out
                        // stays open until the log has all the writes.
                        let count = many.ops.len() + usize::from(many.way == Way::Copy);
                        many.fan_out = Some(fan_outs.begin(*caller, *shape, count));
                    }
                    let Many { db, way: Way::Copy, fan_out: Some(fan_out), .. } = *many else {
                        return Slice::Spreads;
                    };
                    many.take_slice(|index, op| {
                        let key = replica.store.key(op.key);
                        let answer = local::carry_out(*now, (replica, peers), db, key, op);
                        let joined = fan_outs.on_part(fan_out, index, answer);
                        debug_assert!(
                            joined.is_none(),
                            "it is complete when the log has all parts"
                        );
                    });
                    many.ops.is_empty()
                }
            };
            if !is_through {
                return Slice::More;
            }
            *unsynced = replica.group_commit.wait_for_all();
            if unsynced.is_some() {
                return if matches!(job, Job::Many(_)) { Slice::More } else { Slice::Waits };
            }
        }
        match job {
            Job::Keys(search) => table.reply(*caller, |writer| search.write(writer)),
            Job::Random(search) => table.reply(*caller, |writer| search.write(writer)),
            Job::Many(many) => {
                if let Some(joined) = many.fan_out.and_then(|fan_out| fan_outs.end(fan_out)) {
                    let Admin { observer, stats } = admin;
                    stats.traffic.on_answers(many.absence, &joined.answers);
                    joined.shape.count(now.mono, &joined.answers, stats, observer);
                    table.reply(*caller, |writer| joined.shape.write(&joined.answers, writer));
                }
            }
        }
        Slice::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conn::Ticket;
    use base::proto::Style;

    #[test]
    fn a_search_that_waits_for_the_log_blocks_other_searches() {
        let keys = || Job::Keys(KeySearch::new(Db::EVENTUAL, b"*", Style::Resp));
        let mut background = Background::default();
        background.begin((LinkId(1), Ticket(1)), keys());
        background.begin((LinkId(2), Ticket(1)), keys());
        assert!(background.is_ready(|_| false), "the first can begin");
        background.queue[0].unsynced = Some(Batch(7));
        assert!(!background.is_ready(|_| false), "one holds names, so the other must not begin");
        assert!(background.is_ready(|batch| batch == Batch(7)), "the first can reply");
        let form = (Shape::Joined(Join::List), None);
        let none = Many::new(Db::EVENTUAL, Way::Copy, form, std::iter::empty());
        background.begin((LinkId(3), Ticket(1)), Job::Many(none));
        assert!(background.is_ready(|_| false), "a job that holds nothing need not wait");
    }
}

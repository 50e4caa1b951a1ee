//! Background jobs: requests that take more time than a turn should. KEYS, RANDOMKEY where keys are rare, and
//! commands on many keys.
//!
//! A turn does one slice of one job, so that other clients are served in between. The jobs take turns. The
//! client of a job gets no other reply before it is done. A KEYS holds all names that it has found until its
//! reply may leave, so only the first KEYS makes progress.

use std::collections::VecDeque;

use crate::{
    LinkId,
    admin::traffic::Traffic,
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
use data::command::op::{Absence, Action, Op};
use log::Batch;

/// Operations in a slice of a command on many keys: about a millisecond of work.
pub(crate) const OPS_PER_SLICE: usize = 256;

/// The jobs of all clients.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Background {
    queue: VecDeque<Running>,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Running {
    caller: Caller,
    job: Job,
    /// The work is done. The reply waits until this is durable, since it may show recent writes.
    unsynced: Option<Batch>,
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum Job {
    Keys(KeySearch),
    Many(Many),
    Random(Box<RandomSearch>),
}

/// A command on many keys. A fan-out collects the answers.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Many {
    db: Db,
    kind: Kind,
    way: Way,
    /// Each word, after its size.
    words: Box<[u8]>,
    /// The position of the next operation in `words`, its number, and how many there are.
    at: usize,
    index: u32,
    count: u32,
    /// Set by the first slice.
    fan_out: Option<u64>,
}

/// The operation on each key.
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

    /// How the answers say that a key does not exist, if the command looks keys up.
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
    /// `words` are those of the request, without the command.
    pub(crate) fn new(db: Db, kind: Kind, way: Way, words: Args<'_>) -> Self {
        let mut bytes = Vec::with_capacity(words.iter().map(|word| word.len() + 4).sum());
        for word in words.iter() {
            bytes.extend_from_slice(&(word.len() as u32).to_le_bytes());
            bytes.extend_from_slice(word);
        }
        Self {
            db,
            kind,
            way,
            words: bytes.into_boxed_slice(),
            at: 0,
            index: 0,
            count: (words.len() / kind.words()) as u32,
            fan_out: None,
        }
    }

    /// Hands out the operations of one slice, each with its number.
    fn take_slice(&mut self, mut take: impl FnMut(u32, &Op<'_>)) {
        for index in (self.index..).take(OPS_PER_SLICE) {
            let Some(op) = self.next() else { break };
            take(index, &op);
        }
    }

    fn next(&mut self) -> Option<Op<'_>> {
        let Self { words, at, kind, .. } = self;
        let mut word = || {
            let (size, rest) = words.get(*at..)?.split_first_chunk::<4>()?;
            let size = u32::from_le_bytes(*size) as usize;
            *at += 4 + size;
            rest.get(..size)
        };
        let key = word()?;
        let value = if *kind == Kind::Set { word()? } else { &[] };
        self.index += 1;
        Some(kind.op(key, value))
    }
}

enum Slice {
    Done,
    More,
    /// It can make no progress now.
    Waits,
    /// Its operations need other members.
    Spreads,
}

/// What a slice works on.
pub(crate) struct Bench<'a> {
    pub(crate) now: Now,
    pub(crate) replica: &'a mut Replica,
    pub(crate) peers: &'a mut Peers,
    pub(crate) fan_outs: &'a mut FanOuts,
    pub(crate) table: &'a mut Connections,
    pub(crate) traffic: &'a mut Traffic,
}

impl Background {
    pub(crate) fn begin(&mut self, caller: Caller, job: Job) {
        self.queue.push_back(Running { caller, job, unsynced: None });
    }

    /// Does a slice of the first job that can make progress. A job whose operations need other members is returned
    /// instead: [`Running::spread`] and [`Background::put_back`] must follow.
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
                // This KEYS holds names already, so it stays first.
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

    /// Takes a job back that was spread, unless others answer all the rest.
    pub(crate) fn put_back(&mut self, running: Running) {
        if matches!(&running.job, Job::Many(many) if many.index < many.count) {
            self.queue.push_back(running);
        }
    }

    /// A connection is gone.
    pub(crate) fn forget(&mut self, link: LinkId) {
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

    /// Whether a job has yet to write to this node's copy, without asking who serves its keys.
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

    /// The number of jobs, and the bytes that they hold.
    pub(crate) fn load(&self) -> (usize, usize) {
        let size = |running: &Running| match &running.job {
            Job::Keys(search) => search.size(),
            Job::Many(many) => many.words.len(),
            Job::Random(_) => 0,
        };
        (self.queue.len(), self.queue.iter().map(size).sum())
    }
}

impl Running {
    pub(crate) const fn client(&self) -> LinkId {
        self.caller.0
    }

    /// Hands out the operations of one slice, to be submitted to their database.
    pub(crate) fn spread(&mut self, mut submit: impl FnMut(ReplyTo, Db, &Op<'_>)) {
        if let Job::Many(many) = &mut self.job
            && let Many { db, fan_out: Some(fan_out), .. } = *many
        {
            many.take_slice(|index, op| submit(ReplyTo::Part { fan_out, index }, db, op));
        }
    }

    fn slice(&mut self, bench: &mut Bench<'_>) -> Slice {
        let Bench { now, replica, peers, fan_outs, table, traffic } = bench;
        let Self { caller, job, unsynced } = self;
        if unsynced.is_none() {
            let is_through = match job {
                Job::Keys(search) => search.step(&replica.store, now.wall_ms),
                Job::Random(search) => search.step(&replica.store, now.wall_ms),
                Job::Many(many) => {
                    // On this node's copy one more part stands for the log, which must have all of them.
                    let count = many.count as usize + usize::from(many.way == Way::Copy);
                    let (db, join) = (many.db, many.kind.join());
                    let fan_out = *many
                        .fan_out
                        .get_or_insert_with(|| fan_outs.begin(*caller, Shape::Joined(join), count));
                    if many.way == Way::Majority {
                        return Slice::Spreads;
                    }
                    many.take_slice(|index, op| {
                        let key = replica.store.key(op.key);
                        let answer = local::carry_out(*now, (replica, peers), db, key, op);
                        let joined = fan_outs.on_part(fan_out, index, answer);
                        debug_assert!(
                            joined.is_none(),
                            "it is complete when the log has all parts"
                        );
                    });
                    many.index >= many.count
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
                    traffic.on_answers(many.kind.absence(), &joined.answers);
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
        let (db, kind, way) = (Db::EVENTUAL, Kind::Get, Way::Copy);
        let none =
            Many { db, kind, way, words: Box::default(), at: 0, index: 0, count: 0, fan_out: None };
        background.begin((LinkId(3), Ticket(1)), Job::Many(none));
        assert!(background.is_ready(|_| false), "a job that holds nothing need not wait");
    }
}

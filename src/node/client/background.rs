//! Background jobs: requests that take more time than a turn should. KEYS, RANDOMKEY where keys are rare, and
//! commands on many keys.
//!
//! A turn does one slice of one job, so that other clients are served in between. The jobs take turns. The
//! client of a job gets no other reply before it is done. A KEYS holds all names that it has found until its
//! reply may leave, so only the first KEYS makes progress.

use std::collections::VecDeque;

use crate::{
    LinkId, Node,
    client::{fan_out::Join, local::Way},
    conn::Ticket,
    replica::keyspace::{KeySearch, RandomSearch},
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
struct Running {
    link: LinkId,
    ticket: Ticket,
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
    /// The job is done, or others answer the rest.
    Done,
    More,
    /// It can make no progress now.
    Waits,
}

impl Background {
    pub(crate) fn begin(&mut self, (link, ticket): (LinkId, Ticket), job: Job) {
        self.queue.push_back(Running { link, ticket, job, unsynced: None });
    }

    /// A connection is gone.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.queue.retain(|running| running.link != link);
    }

    /// Whether a job can make progress.
    pub(crate) fn is_ready(&self, is_durable: impl Fn(Batch) -> bool) -> bool {
        let held = self.holds_keys();
        self.queue.iter().any(|running| match running.unsynced {
            Some(batch) => is_durable(batch),
            None => !(held && matches!(running.job, Job::Keys(_))),
        })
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

impl Node {
    pub(crate) fn can_run_background(&self) -> bool {
        let group_commit = &self.replica.group_commit;
        let ready = self.clients.background.is_ready(|batch| group_commit.is_durable(batch));
        ready && !self.is_log_full() && !self.is_crowded()
    }

    /// Does a slice of the first job that can make progress.
    pub(crate) fn run_background(&mut self, now: Now) {
        if self.is_log_full() || self.is_crowded() {
            return;
        }
        let mut searched = self.clients.background.holds_keys();
        for _ in 0..self.clients.background.queue.len() {
            let Some(mut running) = self.clients.background.queue.pop_front() else { return };
            let group_commit = &self.replica.group_commit;
            let waits = running.unsynced.is_some_and(|batch| !group_commit.is_durable(batch));
            let slice = match &mut running.job {
                _ if waits => Slice::Waits,
                Job::Keys(_) if searched && running.unsynced.is_none() => Slice::Waits,
                Job::Keys(_) => {
                    searched = true;
                    self.search(now, &mut running)
                }
                Job::Random(_) => self.search(now, &mut running),
                Job::Many(_) => self.do_many(now, &mut running),
            };
            match slice {
                Slice::Done => return,
                // This KEYS holds names already, so it stays first.
                Slice::More if matches!(running.job, Job::Keys(_)) => {
                    return self.clients.background.queue.push_front(running);
                }
                Slice::More => return self.clients.background.queue.push_back(running),
                Slice::Waits => self.clients.background.queue.push_back(running),
            }
        }
    }

    fn search(&mut self, now: Now, running: &mut Running) -> Slice {
        if running.unsynced.is_none() {
            let store = &self.replica.store;
            let through = match &mut running.job {
                Job::Keys(search) => search.step(store, now.wall_ms),
                Job::Random(search) => search.step(store, now.wall_ms),
                Job::Many(_) => return Slice::Done,
            };
            if !through {
                return Slice::More;
            }
            let unsynced = self.replica.group_commit.wait_for_all();
            running.unsynced = unsynced;
            if running.unsynced.is_some() {
                return Slice::Waits;
            }
        }
        self.reply(running.link, running.ticket, |writer| match &running.job {
            Job::Keys(search) => search.write(writer),
            Job::Random(search) => search.write(writer),
            Job::Many(_) => {}
        });
        Slice::Done
    }

    fn do_many(&mut self, now: Now, running: &mut Running) -> Slice {
        let (link, ticket) = (running.link, running.ticket);
        let Job::Many(many) = &mut running.job else { return Slice::Done };
        let fan_out = *many.fan_out.get_or_insert_with(|| {
            // On this node's copy one more part stands for the log, which must have all of them.
            let count = many.count as usize + usize::from(many.way == Way::Copy);
            self.clients.fan_outs.begin(link, ticket, many.kind.join(), count)
        });
        if running.unsynced.is_some() {
            let kind = many.kind;
            return self.end_many(fan_out, kind);
        }
        let (db, way, kind) = (many.db, many.way, many.kind);
        for _ in 0..OPS_PER_SLICE {
            let index = many.index;
            let Some(op) = many.next() else { break };
            self.begin_part(now, (db, way), (fan_out, index), &op);
        }
        if many.index < many.count {
            return Slice::More;
        }
        if way != Way::Copy {
            return Slice::Done;
        }
        match self.replica.group_commit.wait_for_all() {
            Some(batch) => {
                running.unsynced = Some(batch);
                Slice::More
            }
            None => self.end_many(fan_out, kind),
        }
    }

    /// All parts were carried out on this node's copy, and the log has them.
    fn end_many(&mut self, fan_out: u64, kind: Kind) -> Slice {
        if let Some(joined) = self.clients.fan_outs.end(fan_out) {
            self.admin.stats.traffic.on_answers(kind.absence(), joined.answers());
            self.reply(joined.link, joined.ticket, |writer| joined.write(writer));
        }
        Slice::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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

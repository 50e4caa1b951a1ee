//! Fan-out: a request becomes several operations, and their answers become one reply. The operations are
//! independent.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{Hash, Hasher},
};

use crate::{
    admin::{observer::Observer, stats::Stats},
    client::state::Caller,
    replica::group_commit::GroupCommit,
    reply_to::{IN_DOUBT, ReplyTo},
};
use base::{
    proto::{
        Style,
        reply::{ReplyWriter, error_code},
    },
    record::Db,
    time::Instant,
};
use data::command::{
    Spec,
    lcs::{self, LcsAsk},
    op::{Absence, Answer},
};
use log::Batch;

const IN_PART: &str = "INDOUBT only a part of this write was carried out: ";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Join {
    AllOk,
    Lcs(LcsAsk),
    List,
    /// The reply is the answer of the single operation.
    One,
    Sum,
}

/// The form of a reply.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Shape {
    /// EXEC: a list of these elements.
    Elements(Vec<Element>, Tally),
    Joined(Join),
}

/// An element of the reply to EXEC.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Element {
    /// The element combines this many of the next answers.
    Joined(Join, usize),
    /// The element is known without running an operation.
    Known(Answer<'static>),
}

/// The requests of a transaction, for the counters of INFO.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    pub(crate) since: Instant,
    pub(crate) db: Db,
    /// One per element: its command, and which answer means that a key does not exist.
    pub(crate) requests: Vec<(&'static Spec, Option<Absence>)>,
}

/// Hashes nothing: node states that differ only in statistics count as the same state.
impl Hash for Tally {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The fan-outs in progress.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct FanOuts {
    open: BTreeMap<u64, FanOut>,
    last: u64,
    /// Operations that are answered once the given batch of the log is durable.
    owed: VecDeque<(Batch, ReplyTo)>,
}

/// A request with all its answers.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Joined {
    pub(crate) caller: Caller,
    pub(crate) shape: Shape,
    pub(crate) answers: Vec<Answer<'static>>,
}

#[derive(Clone, Debug, Hash)]
struct FanOut {
    caller: Caller,
    shape: Shape,
    answers: Vec<Option<Answer<'static>>>,
    missing: usize,
}

impl FanOuts {
    /// Starts a fan-out of `count` operations, at least one. Returns its number.
    pub(crate) fn begin(&mut self, caller: Caller, shape: Shape, count: usize) -> u64 {
        self.last += 1;
        let answers = vec![None; count];
        self.open.insert(self.last, FanOut { caller, shape, answers, missing: count });
        self.last
    }

    /// Arranges for the operation `part` to be answered when `batch` is durable.
    pub(crate) fn answer_when_durable(&mut self, batch: Batch, part: ReplyTo) {
        self.owed.push_back((batch, part));
    }

    /// Returns the next operation whose batch has become durable.
    pub(crate) fn poll_durable(&mut self, log: &GroupCommit) -> Option<ReplyTo> {
        self.owed.pop_front_if(|(batch, _)| log.is_durable(*batch)).map(|(_, part)| part)
    }

    /// Removes a fan-out, and returns it with the answers that it has so far.
    pub(crate) fn end(&mut self, number: u64) -> Option<Joined> {
        let FanOut { caller, shape, answers, .. } = self.open.remove(&number)?;
        Some(Joined { caller, shape, answers: answers.into_iter().flatten().collect() })
    }

    /// Records the answer to one operation. Returns the request if it is complete.
    pub(crate) fn on_part(
        &mut self,
        number: u64,
        index: u32,
        answer: Answer<'static>,
    ) -> Option<Joined> {
        let fan_out = self.open.get_mut(&number)?;
        let place = fan_out.answers.get_mut(index as usize)?;
        if place.replace(answer).is_none() {
            fan_out.missing -= 1;
        }
        if fan_out.missing > 0 {
            return None;
        }
        self.end(number)
    }
}

impl Shape {
    pub(crate) fn write(&self, answers: &[Answer<'_>], reply: &mut ReplyWriter<'_>) {
        match self {
            Self::Elements(elements, _) => {
                reply.array(elements.len());
                let mut rest = answers;
                for element in elements {
                    match element {
                        Element::Joined(join, count) => join.write(take(&mut rest, *count), reply),
                        Element::Known(answer) => answer.write(reply),
                    }
                }
            }
            Self::Joined(join) => join.write(answers, reply),
        }
    }

    /// Counts the requests of an EXEC with these answers, each as a call that took as long as EXEC itself.
    pub(crate) fn count(
        &self,
        now: Instant,
        answers: &[Answer<'_>],
        stats: &mut Stats,
        observer: &mut Observer,
    ) {
        let Self::Elements(elements, Tally { since, db, requests }) = self else { return };
        let micros = now.as_micros().saturating_sub(since.as_micros());
        let (mut rest, mut keyed) = (answers, 0_u32);
        for (element, (called, absence)) in elements.iter().zip(requests) {
            let own = match element {
                Element::Joined(_, count) => {
                    keyed += 1;
                    take(&mut rest, *count)
                }
                Element::Known(answer) => std::slice::from_ref(answer),
            };
            stats.traffic.on_answers(*absence, own);
            observer.count_queued(called, own.iter().find_map(failure), micros);
        }
        // EXEC was counted as an operation itself, in place of the first request with keys.
        if keyed > 1 {
            stats.load.on_begun(*db, keyed - 1);
            stats.load.on_ended(now, (*since, *db), keyed - 1);
        }
    }
}

fn take<'s, 'a>(rest: &mut &'s [Answer<'a>], count: usize) -> &'s [Answer<'a>] {
    let (own, others) = rest.split_at(count.min(rest.len()));
    *rest = others;
    own
}

fn failure(answer: &Answer<'_>) -> Option<&'static str> {
    match answer {
        Answer::Error(text) => error_code(text.as_bytes(), Style::Plain),
        _ => None,
    }
}

impl Join {
    /// Writes the combined answers. If an operation failed, the whole request fails. If some writes may have taken
    /// effect, the reply is INDOUBT.
    pub(crate) fn write(self, answers: &[Answer<'_>], reply: &mut ReplyWriter<'_>) {
        if self == Self::One {
            return answers.iter().for_each(|answer| answer.write(reply));
        }
        let errors = answers.iter().filter(|answer| matches!(answer, Answer::Error(_)));
        let doubt = |error: &&Answer<'_>| matches!(error, Answer::Error(text) if text.starts_with("INDOUBT"));
        if let Some(error) = errors.clone().find(doubt).or_else(|| errors.clone().next()) {
            let writes = matches!(self, Self::AllOk | Self::Sum);
            let partly = writes && errors.clone().count() < answers.len();
            return match error {
                _ if !partly || doubt(&error) => error.write(reply),
                Answer::Error(why) if why.starts_with("NOREPLICAS shard ") => {
                    match why.strip_suffix("; not written") {
                        Some(why) => reply.error(format_args!("{IN_PART}{why}")),
                        None => error.write(reply),
                    }
                }
                _ => IN_DOUBT.write(reply),
            };
        }
        match self {
            Self::AllOk => reply.ok(),
            Self::Lcs(ask) => {
                let value = |index| match answers.get(index) {
                    Some(Answer::Bulk(value)) => value.as_ref(),
                    Some(_) | None => &[],
                };
                lcs::write(ask, value(0), value(1), reply);
            }
            Self::List | Self::One => {
                reply.array(answers.len());
                answers.iter().for_each(|answer| answer.write(reply));
            }
            Self::Sum => reply.integer(answers.iter().map(number).sum()),
        }
    }
}

const fn number(answer: &Answer<'_>) -> i64 {
    if let Answer::Integer(number) = answer { *number } else { 0 }
}

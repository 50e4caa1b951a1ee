//! Fan-out: a request becomes several operations, and their answers become one reply. The operations are
//! independent.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{Hash, Hasher},
};

use crate::{LinkId, conn::Ticket, reply_to::IN_DOUBT};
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Join {
    AllOk,
    Lcs(LcsAsk),
    List,
    /// The only answer.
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
    /// Joins this many of the next answers.
    Joined(Join, usize),
    /// Needs no operation.
    Known(Answer<'static>),
}

/// The requests of a transaction, for the counters of INFO.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    pub(crate) since: Instant,
    pub(crate) db: Db,
    /// One per element.
    pub(crate) called: Vec<&'static Spec>,
    /// How the answers say that a key does not exist; one per element.
    pub(crate) absences: Vec<Option<Absence>>,
}

/// Statistics don't distinguish states.
impl Hash for Tally {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// What INFO counts of a transaction.
pub(crate) struct Counts {
    pub(crate) since: Instant,
    pub(crate) db: Db,
    /// Each request, with the code of its error if it failed.
    pub(crate) calls: Vec<(&'static Spec, Option<&'static str>)>,
    /// How many requests have keys.
    pub(crate) keyed: u64,
    /// For each lookup, whether the key existed.
    pub(crate) found: Vec<bool>,
}

/// Requests in progress.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct FanOuts {
    open: BTreeMap<u64, FanOut>,
    last: u64,
    /// Parts that are answered once a batch of the log is durable.
    owed: VecDeque<(Batch, u64, u32)>,
}

/// A request with all its answers.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Joined {
    pub(crate) link: LinkId,
    pub(crate) ticket: Ticket,
    shape: Shape,
    answers: Vec<Answer<'static>>,
}

#[derive(Clone, Debug, Hash)]
struct FanOut {
    link: LinkId,
    ticket: Ticket,
    shape: Shape,
    answers: Vec<Option<Answer<'static>>>,
    missing: usize,
}

impl FanOuts {
    /// Begins a request of `count` operations, at least one. Returns its number.
    pub(crate) fn begin(&mut self, link: LinkId, ticket: Ticket, join: Join, count: usize) -> u64 {
        self.begin_shaped((link, ticket), Shape::Joined(join), count)
    }

    pub(crate) fn begin_shaped(
        &mut self,
        (link, ticket): (LinkId, Ticket),
        shape: Shape,
        count: usize,
    ) -> u64 {
        self.last += 1;
        let answers = vec![None; count];
        self.open.insert(self.last, FanOut { link, ticket, shape, answers, missing: count });
        self.last
    }

    /// One of its operations is answered when a batch of the log is durable.
    pub(crate) fn answer_when_durable(&mut self, batch: Batch, number: u64, index: u32) {
        self.owed.push_back((batch, number, index));
    }

    /// Operations whose batch is durable now.
    pub(crate) fn release_answers(
        &mut self,
        is_durable: impl Fn(Batch) -> bool,
    ) -> Vec<(u64, u32)> {
        let mut paid = Vec::new();
        while let Some((_, number, index)) =
            self.owed.pop_front_if(|(batch, ..)| is_durable(*batch))
        {
            paid.push((number, index));
        }
        paid
    }

    /// Ends a request with the answers that it has.
    pub(crate) fn end(&mut self, number: u64) -> Option<Joined> {
        let fan_out = self.open.remove(&number)?;
        let FanOut { link, ticket, shape, answers, .. } = fan_out;
        let answers = answers.into_iter().flatten().collect();
        Some(Joined { link, ticket, shape, answers })
    }

    /// Takes the answer to one operation. Returns the request if it is complete.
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

impl Joined {
    /// Empty if nothing was carried out.
    pub(crate) fn answers(&self) -> &[Answer<'static>] {
        &self.answers
    }

    pub(crate) fn write(&self, reply: &mut ReplyWriter<'_>) {
        self.shape.write(&self.answers, reply);
    }

    /// The counters of an EXEC that was carried out.
    pub(crate) fn counts(&self) -> Option<Counts> {
        self.shape.counts(&self.answers)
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

    /// The counters of an EXEC with these answers.
    pub(crate) fn counts(&self, answers: &[Answer<'_>]) -> Option<Counts> {
        let Self::Elements(elements, tally) = self else { return None };
        let Tally { since, db, called, absences } = tally;
        let (mut rest, mut keyed, mut found) = (answers, 0, Vec::new());
        let all = elements.iter().zip(called).zip(absences);
        let calls = all.map(|((element, called), absence)| {
            let own = match element {
                Element::Joined(_, count) => {
                    keyed += 1;
                    take(&mut rest, *count)
                }
                Element::Known(answer) => std::slice::from_ref(answer),
            };
            if let Some(absence) = absence {
                found.extend(own.iter().filter_map(|answer| absence.is_refuted(answer)));
            }
            (*called, own.iter().find_map(failure))
        });
        let calls = calls.collect();
        Some(Counts { since: *since, db: *db, calls, keyed, found })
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
    /// Writes the joined answers. If an operation failed, so does the whole. If some writes may have taken
    /// effect, the reply is INDOUBT.
    pub(crate) fn write(self, answers: &[Answer<'_>], reply: &mut ReplyWriter<'_>) {
        if self == Self::One {
            return answers.iter().for_each(|answer| answer.write(reply));
        }
        let errors = answers.iter().filter(|answer| matches!(answer, Answer::Error(_)));
        let doubt = |error: &&Answer<'_>| **error == IN_DOUBT;
        if let Some(error) = errors.clone().find(doubt).or_else(|| errors.clone().next()) {
            let writes = matches!(self, Self::AllOk | Self::Sum);
            let partly = writes && errors.clone().count() < answers.len();
            return if partly { IN_DOUBT.write(reply) } else { error.write(reply) };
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

//! Checks that database 0 is strictly serializable: one order of all requests, over all keys, explains every reply and
//! the final data of the replicas.
//!
//! A command, a transaction or a script is one step of that order, between its start and its reply. The requests of a
//! pipeline keep their order. A request in doubt takes effect completely and once, or never. The values that were read
//! from watched keys are unchanged when the transaction takes effect. Commands that list keys are checked by
//! [`super::scan`] instead.
//!
//! This file turns the history into requests, `model` defines what they do, and `search` looks for the order.

use std::collections::BTreeMap;

use super::{
    Failure, Histories, Observed, linear,
    strings::{If, StringsOp, StringsOutcome, Tell, Text},
};
use crate::{
    case::{Op, Part},
    describe,
    history::{Entry, Outcome},
};
use model::{Effect, Moved, Step};
use search::{Request, Verdict};

mod model;
mod search;

const ORACLE: &str = "serial";

/// A search that reaches more states counts as undecided.
const STATES_MAX: usize = 20_000;

/// Checks the whole database.
pub fn check(observed: &Observed) -> Result<Histories, Failure> {
    let is_strong = |entry: &&Entry| entry.db == 0 || entry.op == Op::FlushAll;
    let entries: Vec<&Entry> = observed.history.iter().filter(is_strong).collect();
    if observed.lost.concerns(&entries) {
        return Ok(Histories::default());
    }
    let mut asked = Asked::of(&entries);
    for (index, entry) in entries.iter().enumerate() {
        asked.add(entry, index, observed.skew_us);
    }
    asked.add_final_reads(observed);
    match search::run(&asked.requests, asked.keys.len(), STATES_MAX) {
        Verdict::Explained => Ok(Histories::DECIDED),
        Verdict::Undecided => Ok(Histories::UNDECIDED),
        Verdict::Stuck(request) => Err(asked.sources[request].failure()),
    }
}

/// The origin of a request in the search, for reporting a failure.
#[derive(Clone, Copy)]
enum Source<'h> {
    Entry(&'h Entry),
    FinalValue(&'h str),
}

impl Source<'_> {
    fn failure(self) -> Failure {
        let (key, what) = match self {
            Self::Entry(entry) => {
                let (ms, us) = (entry.start_us / 1000, entry.start_us % 1000);
                let (op, told) = (describe::request(&entry.op), describe::outcome(&entry.outcome));
                let key = entry.op.keys().first().copied().unwrap_or_default();
                (key, format!("the one of {ms}.{us:03} ms, {op} -> {told}"))
            }
            Self::FinalValue(key) => (key, "what the replicas have in the end".to_owned()),
        };
        let detail = format!("no order of the requests on all keys explains {what}");
        Failure::of_key(ORACLE, 0, key.as_bytes(), detail)
    }
}

/// Builds the requests for the search from the history.
struct Asked<'h> {
    /// The number of each key.
    keys: BTreeMap<&'h str, usize>,
    requests: Vec<Request>,
    sources: Vec<Source<'h>>,
    /// For each client, the index of its last answered request.
    last: BTreeMap<usize, usize>,
}

impl<'h> Asked<'h> {
    fn of(entries: &[&'h Entry]) -> Self {
        let mut keys = BTreeMap::new();
        for key in entries.iter().flat_map(|entry| entry.op.keys()) {
            let next = keys.len();
            keys.entry(key).or_insert(next);
        }
        Self { keys, requests: Vec::new(), sources: Vec::new(), last: BTreeMap::new() }
    }

    /// Adds the requests for what an entry did or may have done. `index` identifies the entry.
    fn add(&mut self, entry: &'h Entry, index: usize, skew_us: u64) {
        let is_certain = match entry.outcome {
            // The refusal may have come from another database, so database 0 may have been flushed.
            Outcome::Refused if entry.op == Op::FlushAll => false,
            Outcome::Refused | Outcome::Wrong(_) => return,
            Outcome::InDoubt | Outcome::Unknown => false,
            _ => true,
        };
        let (start, end) = (entry.start_us, entry.end_us.filter(|_| is_certain));
        for effect in self.effects(entry, index, skew_us) {
            if end.is_none() && effect.is_read() {
                continue;
            }
            let is_ordered = end.is_some() && entry.db == 0;
            let last = is_ordered.then(|| self.last.insert(entry.client, self.requests.len()));
            // Restored data is recorded key by key, not in order of time, so the previous request may have started
            // later.
            let after = last.flatten().filter(|last| self.requests[*last].start <= start);
            self.requests.push(Request { start, end, after, effect });
            self.sources.push(Source::Entry(entry));
        }
    }

    /// Returns the atomic steps of an entry. Only an aborted transaction has several: its reads.
    fn effects(&self, entry: &Entry, index: usize, skew_us: u64) -> Vec<Effect> {
        let Entry { op, outcome, .. } = entry;
        let keys: Vec<usize> = op.keys().iter().map(|key| self.keys[key]).collect();
        let count = if let Outcome::Count(count) = outcome { Some(*count) } else { None };
        let each = |op| keys.iter().map(|key| Step { key: *key, op, told: None }).collect();
        let effect = match op {
            Op::Both { value, .. } | Op::MSet { value, .. } => Effect::Each(each(set(value))),
            Op::Copy { .. } | Op::Rename { .. } | Op::RenameNx { .. } => Effect::Move {
                from: keys[0],
                to: keys[1],
                keeps: matches!(op, Op::Copy { .. }),
                replaces: matches!(op, Op::Rename { .. }),
                told: moved(op, outcome),
            },
            Op::Exists { .. } => Effect::Sum(each(StringsOp::Exists), count),
            Op::FlushAll | Op::FlushDb => Effect::Flush,
            Op::GetBoth { .. } | Op::MGet { .. } => Effect::Each(reads(&keys, outcome)),
            Op::InOrder { parts } => return self.in_order(parts, outcome),
            Op::MDel { .. } => Effect::Sum(each(StringsOp::Delete), count),
            Op::MSetNx { value, .. } => Effect::Claim(each(set(value)), count.map(|n| n == 1)),
            Op::Transact { watched, parts, script } => {
                let seen = if *watched { reads(&keys, outcome) } else { Vec::new() };
                return self.transaction(seen, (parts, *script), outcome);
            }
            _ => {
                let term = linear::term(entry, index, skew_us);
                let alone = op.key().and_then(|key| linear::operation(key, entry, term, false));
                let Some(alone) = alone else { return Vec::new() };
                Effect::Each(vec![Step { key: keys[0], op: alone.op, told: alone.outcome }])
            }
        };
        vec![effect]
    }

    /// Returns the effects of a transaction or script. `steps` are the reads of the watched keys.
    fn transaction(
        &self,
        mut steps: Vec<Step>,
        (parts, is_script): (&[Part], bool),
        outcome: &Outcome,
    ) -> Vec<Effect> {
        let replies = match outcome {
            Outcome::List(values) if values.len() == steps.len() => {
                return steps.into_iter().map(|read| Effect::Each(vec![read])).collect();
            }
            Outcome::List(values) => &values[steps.len()..],
            _ => &[],
        };
        for (index, part) in parts.iter().enumerate() {
            let step = self.step(part, replies.get(index).map(|reply| told(part, reply)));
            steps.push(step);
            // The script writes its sum with SET, which removes an expiry.
            if is_script && matches!(part, Part::Add { .. }) {
                let op = StringsOp::Term { term: None, tell: Tell::Whether };
                steps.push(Step { op, told: None, ..step });
            }
        }
        vec![Effect::Each(steps)]
    }

    /// Returns the effect of an `Op::InOrder`, which in database 0 is an ordinary atomic transaction.
    fn in_order(&self, parts: &[Part], outcome: &Outcome) -> Vec<Effect> {
        let told = |index: usize| {
            let Outcome::Each(each) = outcome else { return None };
            Some(match each.get(index)? {
                Outcome::Count(count) => StringsOutcome::Count(*count),
                Outcome::Done => StringsOutcome::Was(true),
                Outcome::Missing => StringsOutcome::Found(None),
                Outcome::Value(value) => StringsOutcome::Found(Some(Text::of(value))),
                // No state explains any other error for a single command, so map it to a reply that won't match.
                _ => StringsOutcome::NotNumber,
            })
        };
        let steps = parts.iter().enumerate().map(|(index, part)| self.step(part, told(index)));
        vec![Effect::Each(steps.collect())]
    }

    fn step(&self, part: &Part, told: Option<StringsOutcome>) -> Step {
        let op = match part {
            Part::Add { by, .. } => StringsOp::Add(*by),
            Part::Del { .. } => StringsOp::Delete,
            Part::Get { .. } => StringsOp::Read,
            Part::Set { value, .. } => set(value),
        };
        Step { key: self.keys[part.key()], op, told }
    }

    /// Adds reads of the final data, for each key on which all voters agree, provided that a majority is voting. Each
    /// key is read twice. Otherwise a request in doubt could take effect between the reads of two keys, and a
    /// half-applied request would pass.
    fn add_final_reads(&mut self, observed: &Observed) {
        let voting = observed.replicas.iter().filter(|(node, _)| observed.voting.contains(node));
        let voting: Vec<_> = voting.map(|(_, replica)| &replica.records).collect();
        if !observed.settled || voting.len() < observed.quorum.max(1) {
            return;
        }
        let times = self.requests.iter().map(|request| request.end.unwrap_or(request.start));
        let last = times.max().unwrap_or(0).max(observed.now_us + observed.skew_us);
        for (at, (name, key)) in [last + 1, last + 2]
            .into_iter()
            .flat_map(|at| self.keys.iter().map(move |named| (at, named)))
        {
            let db_key = (0, name.as_bytes().to_vec());
            let state = voting[0].get(&db_key);
            // Skip a value with an expiry, which a read may or may not find.
            if state.is_some_and(|state| state.expires_at_ms.is_some())
                || voting.iter().any(|records| records.get(&db_key) != state)
            {
                continue;
            }
            let told = Some(found(state.and_then(|state| state.value.as_deref())));
            let effect = Effect::Each(vec![Step { key: *key, op: StringsOp::Read, told }]);
            self.requests.push(Request { start: at, end: Some(at), after: None, effect });
            self.sources.push(Source::FinalValue(name));
        }
    }
}

fn set(value: &str) -> StringsOp {
    let value = Text::of(value.as_bytes());
    StringsOp::Set { value, condition: If::Always, tell: Tell::Whether, term: None }
}

fn found(value: Option<&[u8]>) -> StringsOutcome {
    StringsOutcome::Found(value.map(Text::of))
}

/// Returns the reads of `keys`, if `outcome` is a list that begins with their values.
fn reads(keys: &[usize], outcome: &Outcome) -> Vec<Step> {
    let Outcome::List(values) = outcome else { return Vec::new() };
    let read = |(key, value): (&usize, &Option<Vec<u8>>)| Step {
        key: *key,
        op: StringsOp::Read,
        told: Some(found(value.as_deref())),
    };
    keys.iter().zip(values).map(read).collect()
}

/// Converts one element of a transaction's reply to the model's outcome for `part`.
fn told(part: &Part, reply: &Option<Vec<u8>>) -> StringsOutcome {
    let text = reply.as_deref().map(Text::of);
    match (part, text.and_then(Text::number)) {
        (Part::Add { .. } | Part::Del { .. }, Some(count)) => StringsOutcome::Count(count),
        (Part::Set { .. }, _) => StringsOutcome::Was(text == Some(Text::OK)),
        _ => StringsOutcome::Found(text),
    }
}

fn moved(op: &Op, outcome: &Outcome) -> Option<Moved> {
    Some(match outcome {
        Outcome::Count(1) | Outcome::Done => Moved::Done,
        Outcome::Count(_) if matches!(op, Op::Copy { .. }) => Moved::NotCopied,
        Outcome::Count(_) => Moved::NameTaken,
        Outcome::Missing => Moved::NoSource,
        _ => return None,
    })
}

#[cfg(test)]
mod tests;

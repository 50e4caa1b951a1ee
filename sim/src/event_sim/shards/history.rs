//! The history of client requests, and its oracles: the requests for each tag (key prefix) are linearizable, and the
//! versions of a key only increase.
//!
//! Each tag is checked separately, against the model of its database. These clients use only strong databases.

use super::{
    model::{Action, NAMES, Op, Reply, STRINGS, Tag},
    requests::{Outcome, Request},
    setup::{MS, Setup},
};
use crate::oracle::{Failure, Histories};
use data::check::{self, Budget, Operation, Verdict};
use std::collections::{BTreeMap, BTreeSet};

const ORACLE: &str = "linear";
const ORACLE_VERSIONS: &str = "versions";

/// Limit of the linearizability search. A history that needs a longer search counts as undecided.
const BUDGET: Budget = Budget { visits_max: 30_000 };
const DOUBTS_MAX: u32 = 5;
/// Maximum number of requests that are printed with a violation.
const SHOWN_MAX: usize = 30;

/// When a request was sent and answered, and by whom.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) connection: usize,
    pub(super) db: u8,
    pub(super) start: u64,
    pub(super) end: u64,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// See [`Setup::clocks_apart`].
    apart: u64,
    /// The requests, by database and tag.
    tags: BTreeMap<(u8, usize), Requests>,
    /// The replies to VERSION, by database, tag and key.
    versions: BTreeMap<(u8, usize, usize), Vec<(Span, String)>>,
}

/// The requests for one tag.
#[derive(Debug, Default)]
struct Requests {
    operations: check::History<Tag>,
    /// For each connection, the bits (`Op::bit`) of its writes in doubt since its last successful request.
    doubts: BTreeMap<usize, u128>,
    bits_given: u32,
    /// Number of writes in doubt. Flushes are not counted: they affect all tags, so switching to the next tag would not
    /// help.
    doubted: u32,
}

impl History {
    pub(super) fn new(setup: &Setup) -> Self {
        Self { apart: setup.clocks_apart, ..Self::default() }
    }

    /// Adds a finished request. The requests of a connection must be added in the order in which they were sent.
    pub(super) fn add(&mut self, span: Span, request: &Request, outcome: &Outcome) {
        for (at, (tag, action)) in request.parts.iter().enumerate() {
            let requests = self.tags.entry((span.db, *tag)).or_default();
            let Span { connection, start, .. } = span;
            let mut op =
                Op { action: action.clone(), start: 0, over_by: u64::MAX, bit: 0, fences: 0 };
            let life = if let Action::Set(_, number, Some(ms)) = action {
                Some((*number, ms * MS))
            } else {
                None
            };
            let expiry = life.map(|(number, life)| Operation {
                // Round down, because clocks count whole milliseconds.
                start: (start - start % MS + life).saturating_sub(self.apart).max(start),
                end: None,
                op: Op { action: Action::Expire(number, None), ..op.clone() },
                outcome: None,
                client: None,
            });
            let (end, reply) = match outcome {
                Outcome::Answered(replies) => {
                    op.fences = requests.doubts.remove(&connection).unwrap_or_default();
                    op.over_by = life.map_or(0, |(_, life)| span.end + life + self.apart);
                    op.start = start;
                    (Some(span.end), replies[at].clone())
                }
                Outcome::InDoubt if action.may_write() => {
                    op.bit = 1_u128.checked_shl(requests.bits_given).unwrap_or_default();
                    requests.bits_given += 1;
                    requests.doubted += u32::from(*action != Action::Flush);
                    let earlier = requests.doubts.entry(connection).or_default();
                    (op.fences, *earlier) = (*earlier, *earlier | op.bit);
                    (None, None)
                }
                Outcome::Aborted | Outcome::InDoubt | Outcome::Refused => continue,
            };
            requests.operations.push(Operation {
                start,
                end,
                op,
                outcome: reply,
                client: Some(connection),
            });
            expiry.into_iter().for_each(|expiry| requests.operations.push(expiry));
        }
    }

    /// Whether a tag has so many writes in doubt that more would make its history too hard to check.
    pub(super) fn is_full(&self, db: u8, tag: usize) -> bool {
        self.tags.get(&(db, tag)).is_some_and(|requests| requests.doubted >= DOUBTS_MAX)
    }

    /// Records a reply to VERSION. Version strings sort in the same order as the versions.
    pub(super) fn add_version(&mut self, span: Span, (tag, key): (usize, usize), version: String) {
        self.versions.entry((span.db, tag, key)).or_default().push((span, version));
    }

    fn judge(&self, all: &check::History<Tag>) -> Verdict {
        let search = |operations: &check::History<Tag>| check::search::check(operations, &BUDGET);
        let is_explained = |operations| matches!(search(&operations), Verdict::Linearizable);
        if is_explained(without_unseen(all)) {
            return Verdict::Linearizable;
        }
        let verdict = search(all);
        if let Verdict::Violation(violation) = &verdict
            && self.apart > 0
        {
            // Each added expiry slows the search down, so the first attempt leaves out those after the violation.
            let stuck = violation.operations.first().and_then(|at| all.operations()[*at].end);
            for until in stuck.into_iter().chain([u64::MAX]) {
                if is_explained(with_lone_expiries(&without_unseen(all), until)) {
                    return Verdict::Linearizable;
                }
            }
        }
        verdict
    }

    /// Checks the whole history.
    pub(super) fn check(&self, setup: &Setup) -> Result<Histories, Failure> {
        let mut histories = Histories::default();
        for ((db, tag), Requests { operations, .. }) in &self.tags {
            match self.judge(operations) {
                Verdict::Linearizable => histories += Histories::DECIDED,
                Verdict::Unknown => histories += Histories::UNDECIDED,
                Verdict::Violation(violation) => {
                    let all = operations.operations();
                    let stuck = violation.operations.first().and_then(|at| all[*at].end);
                    let detail = violation.reason + &last_before(all, stuck.unwrap_or(u64::MAX));
                    return Err(Failure::of_key(ORACLE, *db, setup.tags[*tag].as_bytes(), detail));
                }
            }
        }
        for ((db, tag, key), all) in &self.versions {
            let pairs = all.iter().flat_map(|first| all.iter().map(move |second| (first, second)));
            let mut falling = pairs.filter(|((a, old), (b, new))| a.end < b.start && new < old);
            if let Some(((first, old), (second, new))) = falling.next() {
                let name = format!("{}{}", setup.tags[*tag], NAMES[*key]);
                let detail = format!("{old} at {} us, and {new} at {} us", first.end, second.end);
                return Err(Failure::of_key(ORACLE_VERSIONS, *db, name.as_bytes(), detail));
            }
        }
        Ok(histories)
    }
}

/// Returns the history without the writes in doubt whose numbers appear in no reply. Most of those had no effect, and
/// the search is far shorter without them. A valid order of the remaining operations explains the whole history.
fn without_unseen(all: &check::History<Tag>) -> check::History<Tag> {
    let replies = all.operations().iter().filter_map(|operation| operation.outcome.as_ref());
    let (seen, mut rest) =
        (BTreeSet::from_iter(replies.flat_map(Reply::numbers)), check::History::new());
    let counts = |operation: &&Operation<Tag>| {
        let written = operation.op.action.numbers();
        operation.end.is_some()
            || written.is_empty()
            || written.iter().any(|number| seen.contains(number))
    };
    all.operations().iter().filter(counts).for_each(|operation| rest.push(operation.clone()));
    rest
}

/// Returns the history with an extra expiry for each string key, so that a value and its copy can expire one after the
/// other. Each key expires by a deletion of its own (L9), and the clock may be set back between the two. Only the
/// values that may have expired by `until` get them.
fn with_lone_expiries(all: &check::History<Tag>, until: u64) -> check::History<Tag> {
    let mut more = check::History::new();
    for operation in all.operations() {
        more.push(operation.clone());
        if let Action::Expire(number, None) = operation.op.action
            && operation.start <= until
        {
            for key in STRINGS {
                let op = Op { action: Action::Expire(number, Some(key)), ..operation.op.clone() };
                more.push(Operation { op, ..operation.clone() });
            }
        }
    }
    more
}

/// Formats the last operations that started by `time`, one per line.
fn last_before(all: &[Operation<Tag>], time: u64) -> String {
    let mut begun = Vec::from_iter(all.iter().filter(|operation| operation.start <= time));
    begun.sort_by_key(|operation| operation.start);
    let line = |operation: &&Operation<Tag>| {
        let client = operation.client.map(|client| format!("c{client} ")).unwrap_or_default();
        format!("\n      {client}{operation}")
    };
    begun[begun.len().saturating_sub(SHOWN_MAX)..].iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event_sim::shards::requests::Form;

    /// Returns whether this history is accepted: a value is copied, the copy is found expired, and then `key` returns
    /// the value. `apart` is the maximum clock skew.
    fn is_allowed(apart: u64, key: usize) -> bool {
        let mut history = History { apart, ..History::default() };
        let steps = [
            (0, Action::Set(0, 7, Some(3)), Reply::Ok),
            (1, Action::Copy(0, 1), Reply::Number(1)),
            (3100, Action::Get(1), Reply::Nil),
            (3200, Action::Get(key), Reply::Value(vec![7])),
        ];
        for (connection, (start, action, reply)) in steps.into_iter().enumerate() {
            let end = if start == 0 { MS } else { start + 10 };
            let request = Request { form: Form::Plain, parts: vec![(0, action)] };
            let span = Span { connection, db: 0, start, end };
            history.add(span, &request, &Outcome::Answered(vec![Some(reply)]));
        }
        matches!(history.judge(&history.tags[&(0, 0)].operations), Verdict::Linearizable)
    }

    #[test]
    fn a_value_outlives_its_copy_only_if_clocks_differ_and_an_expired_key_never_returns() {
        assert_eq!([is_allowed(0, 0), is_allowed(MS, 0), is_allowed(MS, 1)], [false, true, false]);
    }
}

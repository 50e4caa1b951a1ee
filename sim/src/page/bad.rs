//! Finds the first bad event of a failed run: the earliest event after which the run can't be correct.
//!
//! If the history fails an oracle, that oracle is run on prefixes of the history, and the first reply with which it
//! fails is the first bad event. Some other failures are detected during the run, at the end of a turn. The remaining
//! ones show only at the end of the run; if such a failure concerns a key, it has existed since the last change of that
//! key on any node.

use super::RecordedRun;
use crate::{
    history::{Entry, Outcome},
    oracle::{self, Failure, Kind, Observed, orderly_stop},
    recording::Change,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bad {
    pub at_us: u64,
    /// Index of the entry in the history, if the event is a reply.
    pub entry: Option<usize>,
    /// The node, if the event happened in one of its turns.
    pub node: Option<usize>,
    /// A sentence for the page that explains why this event was chosen.
    pub why: &'static str,
}

/// Returns the first bad event, or `None` if the run did not fail.
pub fn first_bad(run: &RecordedRun<'_>) -> Option<Bad> {
    let (failure, recording) = (run.report.failure.as_ref()?, run.recording);
    let history = &run.report.history;
    let by_driver = ["audit", "disk", "growth", "held", "limits", "log"].contains(&failure.oracle);
    if let (true, Some((at_us, node))) = (by_driver, recording.alarm) {
        let why = "The simulator found it at the end of this turn.";
        return Some(Bad { at_us, entry: None, node: Some(node), why });
    }
    if failure.kind == Kind::Safety
        && let Some(entry) = first_reply(&recording.evidence, history, failure)
    {
        let at_us = history[entry].end_us.unwrap_or(recording.end_us);
        let why = "No order of the requests explains this reply.";
        return Some(Bad { at_us, entry: Some(entry), node: None, why });
    }
    let failed = history
        .iter()
        .position(|entry| failure.detail.contains(&orderly_stop::describe_entry(entry)));
    if let ("handover", Some(entry)) = (failure.oracle, failed) {
        let at_us = history[entry].end_us.unwrap_or(recording.end_us);
        let why = "This request failed.";
        return Some(Bad { at_us, entry: Some(entry), node: None, why });
    }
    let key = failure.db_key().map(|(db, key)| (db, key.into_bytes()));
    let last = recording.changes.iter().rfind(|change| Some(&change.key) == key.as_ref());
    if let Some(Change { at, node, .. }) = last {
        let why = "It was found at the end of the run; since this turn no node's value of the key has \
                   changed.";
        return Some(Bad { at_us: at.at_us, entry: None, node: Some(*node), why });
    }
    let why = match (failure.oracle, failure.kind) {
        ("panic", _) => "The panic ended the run.",
        (_, Kind::Liveness) => "It had not happened when its time limit expired.",
        _ => "It shows only in the data of the replicas at the end.",
    };
    let unserved =
        history.iter().rposition(|entry| failure.detail.contains(&describe_entry(entry)));
    let entry = unserved.filter(|_| failure.oracle == "service");
    Some(Bad { at_us: recording.end_us, entry, node: None, why })
}

/// Describes an entry in the same words as a `service` failure does.
fn describe_entry(entry: &Entry) -> String {
    format!("n{} answered {:?} with {:?}", entry.node, entry.op, entry.outcome)
}

/// Returns the index in the history of the first reply with which the oracle fails.
fn first_reply(evidence: &Observed, history: &[Entry], failure: &Failure) -> Option<usize> {
    let fails = |until_us: u64| {
        let history = history.iter().filter(|entry| entry.start_us <= until_us);
        let history = history.map(|entry| seen_by(entry, until_us)).collect();
        let observed = Observed { settled: false, history, ..evidence.clone() };
        oracle::check(&observed).is_err_and(|other| other.is_like(failure))
    };
    let mut ends: Vec<u64> = history.iter().filter_map(|entry| entry.end_us).collect();
    ends.sort_unstable();
    ends.dedup();
    // Binary search works because a history that fails still fails with more replies.
    let first = *ends.get(ends.partition_point(|end| !fails(*end)))?;
    let key = failure.db_key();
    let concerned = |entry: &Entry| {
        let names = |key: &str| entry.op.keys().iter().any(|name| name.contains(key));
        key.as_ref().is_none_or(|(db, key)| entry.db == *db && names(key))
    };
    let ended = |entry: &Entry| entry.end_us == Some(first);
    let found = history.iter().position(|entry| ended(entry) && concerned(entry));
    found.or_else(|| history.iter().position(ended))
}

/// Returns an entry as it was known at `until_us`, that is, without a reply that came later.
fn seen_by(entry: &Entry, until_us: u64) -> Entry {
    let known = entry.end_us.is_some_and(|end_us| end_us <= until_us);
    let unknown = || Entry { end_us: None, outcome: Outcome::Unknown, ..entry.clone() };
    if known { entry.clone() } else { unknown() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::Op;

    fn entry(op: Op, start_us: u64, end_us: u64, outcome: Outcome) -> Entry {
        Entry { client: 0, node: 0, db: 0, op, start_us, end_us: Some(end_us), outcome }
    }

    #[test]
    fn the_first_wrong_reply_is_found() {
        let set = |value: &str| Op::Set { key: "k".to_owned(), value: value.to_owned() };
        let get = || Op::Get { key: "k".to_owned() };
        let history = [
            entry(set("v1"), 10, 20, Outcome::Done),
            entry(get(), 30, 40, Outcome::Value(b"v1".to_vec())),
            entry(get(), 50, 90, Outcome::Missing),
            entry(get(), 60, 70, Outcome::Value(b"v1".to_vec())),
            entry(get(), 95, 99, Outcome::Missing),
        ];
        let evidence = Observed::default();
        let whole = Observed { history: history.to_vec(), ..Observed::default() };
        let failure = oracle::check(&whole).expect_err("a read of nothing after v1");
        assert_eq!(failure.oracle, "linear");
        assert_eq!(first_reply(&evidence, &history, &failure), Some(2));
        assert_eq!(first_reply(&evidence, &history[..2], &failure), None);
    }
}

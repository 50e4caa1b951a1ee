//! The data of the HTML page: a run as JSON, in tables of short rows.
//!
//! Times are in microseconds, and -1 means never. Keys and message kinds are given as indices into lists. The functions
//! below document the columns, and `model.js` reads them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{RecordedRun, bad::first_bad, kinds, promise::promise};
use crate::{
    case::{Fault, FaultKind},
    describe,
    history::{Entry, Outcome},
    oracle::DbKey,
    recording::{Change, Fate, MarkKind, Message, Moment},
};
use base::{probe::Hook, record::Version, slot::Slot};

/// Maximum number of characters shown of a request or value.
const LETTERS_MAX: usize = 100;

/// Returns all data of the page.
pub(super) fn of(run: &RecordedRun<'_>) -> Value {
    let (case, report, recording) = (run.case, run.report, run.recording);
    let names = Names::of(run);
    let config = &case.config;
    let settled_ms = report.settled_ms;
    json!({
        "seed": case.seed,
        "again": run.command,
        "case": case.to_string(),
        "hash": format!("{:016x}", report.trace.hash()),
        "nodes": config.nodes,
        "clients": config.clients,
        "core": config.core,
        "end": recording.end_us,
        "quiet": recording.quiet_us.map_or(-1, |at| at as i64),
        "settled": settled_ms,
        "failure": failure(run, &names),
        "groups": kinds::GROUPS,
        "kinds": names.kinds.keys().map(|kind| (kind, kinds::group(kind))).collect::<Vec<_>>(),
        "keys": names.keys.keys().map(|key| key_row(key, config.slots)).collect::<Vec<_>>(),
        "ops": report.history.iter().map(|entry| op_row(entry, &names)).collect::<Vec<_>>(),
        "messages": recording.messages.iter().map(|one| message_row(one, &names)).collect::<Vec<_>>(),
        "unfinished": recording.unfinished(),
        "changes": change_rows(&recording.changes, &names),
        "offices": recording.offices.iter().map(|one| {
            let leader = one.leader.map_or(-1, |leader| leader.index() as i64);
            json!([one.at.at_us, one.node, leader, one.term.0])
        }).collect::<Vec<_>>(),
        "lives": recording.incarnations.iter().map(|one| {
            json!([one.node, one.number, one.from.at_us, end_of(one.to)])
        }).collect::<Vec<_>>(),
        "faults": recording.faults.iter().map(|one| {
            let fault = &case.faults[one.index];
            let (nodes, client) = victims(fault, config.nodes);
            let class = fault.kind.class().name();
            json!([one.from.at_us, end_of(one.to), class, fault_text(fault), nodes, client])
        }).collect::<Vec<_>>(),
        "marks": recording.marks.iter().map(|one| {
            let (kind, text) = mark(&one.what);
            json!([one.at.at_us, one.node, kind, text])
        }).collect::<Vec<_>>(),
    })
}

/// The lists that rows refer to by index.
struct Names {
    keys: BTreeMap<DbKey, usize>,
    kinds: BTreeMap<String, usize>,
}

impl Names {
    fn of(run: &RecordedRun<'_>) -> Self {
        let (history, recording) = (&run.report.history, run.recording);
        let of_ops = history.iter().flat_map(keys_of);
        let of_messages =
            recording.messages.iter().flat_map(|message| message.keys.iter().cloned());
        let of_changes = recording.changes.iter().map(|change| change.key.clone());
        let of_failure = run.report.failure.as_ref().and_then(|failure| failure.db_key());
        let of_failure = of_failure.map(|(db, key)| (db, key.into_bytes()));
        let keys = of_ops.chain(of_messages).chain(of_changes).chain(of_failure);
        Self {
            keys: numbered(keys),
            kinds: numbered(recording.messages.iter().map(|message| message.kind.clone())),
        }
    }

    fn keys<'k>(&self, keys: impl IntoIterator<Item = &'k DbKey>) -> Vec<usize> {
        keys.into_iter().filter_map(|key| self.keys.get(key).copied()).collect()
    }
}

fn numbered<T: Ord>(names: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut numbers: BTreeMap<T, usize> = names.map(|name| (name, 0)).collect();
    numbers.values_mut().enumerate().for_each(|(number, place)| *place = number);
    numbers
}

fn keys_of(entry: &Entry) -> Vec<DbKey> {
    entry.op.keys().iter().map(|key| (entry.db, key.as_bytes().to_vec())).collect()
}

fn key_row((db, key): &DbKey, slots: u32) -> Value {
    json!([db, String::from_utf8_lossy(key), Slot::of(key, slots).0])
}

/// Returns the row of a request: client, node, database, start, end, outcome (0 ok, 1 failed, 2 unknown), request,
/// reply, keys.
fn op_row(entry: &Entry, names: &Names) -> Value {
    let outcome = outcome_code(&entry.outcome);
    let end = entry.end_us.map_or(-1, |end| end as i64);
    let (request, reply) =
        (shorten(&describe::request(&entry.op)), shorten(&describe::outcome(&entry.outcome)));
    let keys = names.keys(&keys_of(entry));
    let Entry { client, node, db, start_us, .. } = entry;
    json!([client, node, db, start_us, end, outcome, request, reply, keys])
}

/// Returns 0 for ok, 1 for failed and 2 for unknown. For several outcomes, returns the highest code.
fn outcome_code(outcome: &Outcome) -> u8 {
    match outcome {
        Outcome::Count(_)
        | Outcome::Done
        | Outcome::List(_)
        | Outcome::Missing
        | Outcome::Page { .. }
        | Outcome::Value(_) => 0,
        Outcome::Found(_)
        | Outcome::NotNumber
        | Outcome::NotSet
        | Outcome::Refused
        | Outcome::Wrong(_) => 1,
        Outcome::Each(each) => each.iter().map(outcome_code).max().unwrap_or(0),
        Outcome::InDoubt | Outcome::Unknown => 2,
    }
}

/// Returns the row of a message: sender, receiver, time sent, time delivered or lost, fate (0 delivered, 1 lost, 2 in
/// flight), kind, size, keys, first history entry of its client's step, number of entries.
fn message_row(message: &Message, names: &Names) -> Value {
    let (end, fate) = match message.fate {
        Fate::Delivered(at) => (at.at_us as i64, 0),
        Fate::Lost(at) => (at.at_us as i64, 1),
        Fate::UnderWay => (-1, 2),
    };
    let kind = names.kinds.get(&message.kind);
    let keys = names.keys(&message.keys);
    let Message { from, to, sent, size, entries, .. } = message;
    let step = (entries.start, entries.len());
    json!([from, to, sent.at_us, end, fate, kind, size, keys, step.0, step.1])
}

fn change_rows(changes: &[Change], names: &Names) -> Vec<Value> {
    let mut versions: BTreeMap<&DbKey, BTreeSet<u128>> = BTreeMap::new();
    for change in changes {
        let version = change.state.as_ref().map(|state| state.version);
        versions.entry(&change.key).or_default().extend(version);
    }
    let rows = changes.iter().map(|change| {
        let all = versions.get(&change.key);
        let version = change.state.as_ref().map(|state| state.version);
        let rank = all.zip(version).map_or(0, |(all, version)| all.range(..version).count());
        change_row(change, rank, names)
    });
    rows.collect()
}

/// Returns the row of a change: time, node, key, and then the new record's version, beginning of its value (null for a
/// tombstone), expiry, and number of older versions. If the key is gone, the row has only the first three columns.
fn change_row(change: &Change, rank: usize, names: &Names) -> Value {
    let key = names.keys.get(&change.key);
    let Some(state) = &change.state else { return json!([change.at.at_us, change.node, key]) };
    let version = Version::from_bits(state.version);
    let version = match change.key.0 {
        0 => format!("{:x}.{}", state.version >> 64, state.version as u64),
        _ => version.to_string(),
    };
    let value = state.value.as_deref().map(|value| shorten(&describe::value(value)));
    let expires = state.expires_at_ms;
    json!([change.at.at_us, change.node, key, version, value, expires, rank])
}

fn failure(run: &RecordedRun<'_>, names: &Names) -> Value {
    let (Some(failure), Some(bad)) = (&run.report.failure, first_bad(run)) else {
        return Value::Null;
    };
    let key = failure.db_key().map(|(db, key)| (db, key.into_bytes()));
    json!({
        "kind": format!("{:?}", failure.kind),
        "oracle": failure.oracle,
        "key": key.as_ref().and_then(|key| names.keys.get(key)),
        "about": failure.key,
        "promised": promise(failure),
        "seen": failure.detail,
        "why": bad.why,
        "at": bad.at_us,
        "op": bad.entry,
        "node": bad.node,
    })
}

/// Returns the description of a fault and the hosts that it affects.
pub(super) fn describe_fault(fault: &Fault, nodes: usize) -> (String, Vec<usize>) {
    let (mut hosts, client) = victims(fault, nodes);
    hosts.extend(usize::try_from(client).ok().map(|client| nodes + client));
    (fault_text(fault), hosts)
}

/// Describes a fault without its time.
fn fault_text(fault: &Fault) -> String {
    let text = fault.to_string();
    text.split_once(": ").map_or(&text[..], |(_, words)| words).to_owned()
}

/// Returns the nodes that a fault affects, and the affected client or -1.
fn victims(fault: &Fault, nodes: usize) -> (Vec<usize>, i64) {
    match fault.kind {
        FaultKind::Blackout | FaultKind::ClocksSet { .. } => ((0..nodes).collect(), -1),
        FaultKind::SlowReader { client } => (Vec::new(), client as i64),
        other => (other.nodes(), -1),
    }
}

pub(super) fn mark(what: &MarkKind) -> (&'static str, String) {
    match what {
        MarkKind::Passed(hook, count) => {
            let kind = if *hook == Hook::Committed { "commit" } else { "hook" };
            let times = if *count == 1 { String::new() } else { format!(", {count} times") };
            (kind, format!("{}{times}", hook.name().replace('_', " ")))
        }
        MarkKind::Votes(true) => ("vote", "votes in database 0".to_owned()),
        MarkKind::Votes(false) => ("vote", "votes no more in database 0".to_owned()),
        MarkKind::Won(term) => ("won", format!("leads in term {}", term.0)),
    }
}

fn end_of(to: Option<Moment>) -> i64 {
    to.map_or(-1, |to| to.at_us as i64)
}

fn shorten(text: &str) -> String {
    let mut letters = text.chars();
    let start: String = letters.by_ref().take(LETTERS_MAX).collect();
    if letters.next().is_some() { start + "…" } else { start }
}

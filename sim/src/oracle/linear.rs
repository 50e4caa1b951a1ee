//! Checks that the strong and quorum databases are linearizable, key by key (docs/internals/overview.md#invariants,
//! I15), and that the final value on each majority of the replicas is one that a read may return (I16). In the quorum
//! database concurrent DELs of a key may all report that they deleted it.
//!
//! In database 0 a value expires at a single moment, determined by a leader's clock. In the quorum database each reader
//! uses the clock of its node: as soon as any clock may show that the value has expired, some readers may find it and
//! others not.
//!
//! A write in doubt, or without a reply, may take effect once at any later time, or never. A refused write is left out,
//! so its value counts as written by nobody.

use std::collections::{BTreeMap, BTreeSet};

use super::{Failure, Histories, Observed, State};
use crate::{
    case::{Condition, Op},
    history::{Entry, Outcome, in_order},
    oracle::strings::{If, Strings, StringsOp, StringsOutcome, Tell, Term, Text},
};
use data::check::{Budget, History, Operation, Verdict, Violation, search::check as search};

mod terms;

pub(super) use terms::term;
use terms::{by_own_clock, end_of_term};

const ORACLE: &str = "linear";
const ORACLE_HELD: &str = "chosen";

/// Limit on the search for one key. A key that exceeds it counts as undecided.
const BUDGET: Budget = Budget { visits_max: 30_000 };

/// Checks all keys.
pub fn check(observed: &Observed) -> Result<Histories, Failure> {
    let mut histories = Histories::default();
    let history = in_order(&observed.history);
    let history: Vec<&Entry> = history.iter().map(AsRef::as_ref).collect();
    let flushed = history.iter().any(|entry| entry.db == 1 && entry.op == Op::FlushDb);
    // Skip the quorum database if it was flushed, because which writes survive a flush depends on their versions.
    let quorum = (!flushed).then_some(1);
    let several = |entry: &&Entry| {
        matches!(
            entry.op,
            Op::Copy { .. }
                | Op::MSetNx { .. }
                | Op::Rename { .. }
                | Op::RenameNx { .. }
                | Op::Transact { .. }
        )
    };
    for ((db, key), entries) in [0].into_iter().chain(quorum).flat_map(|db| by_key(db, &history)) {
        // Another oracle checks requests that depend on two keys.
        if observed.lost.concerns(&entries) || entries.iter().any(several) {
            continue;
        }
        histories.searched += 1;
        let operations = operations(key, &entries, observed.skew_us);
        let final_reads =
            if observed.settled { final_reads(observed, (db, key), &operations) } else { vec![] };
        // Shortcut: if the history is linearizable with the final read, it is also linearizable without it.
        if let [read] = &final_reads[..]
            && verdict(operations.iter().chain([read]).cloned().collect()) == Verdict::Linearizable
        {
            continue;
        }
        match verdict(operations.clone()) {
            Verdict::Linearizable => {}
            Verdict::Unknown => {
                histories.undecided += 1;
                continue;
            }
            Verdict::Violation(violation) => {
                let detail = describe_violation(&operations, &violation);
                return Err(Failure::of_key(ORACLE, db, key.as_bytes(), detail));
            }
        }
        for read in final_reads {
            check_final_value((db, key), &operations, read)?;
        }
    }
    Ok(histories)
}

/// Returns synthetic reads at the end of the run, one for each value that is the newest on some majority of the voting
/// replicas.
fn final_reads(
    observed: &Observed,
    (db, key): (u8, &str),
    operations: &[Operation<Strings>],
) -> Vec<Operation<Strings>> {
    let name = (db, key.as_bytes().to_vec());
    let voting = observed.replicas.iter().filter(|(node, _)| observed.voting.contains(node));
    let held: Vec<Option<&State>> = voting.map(|(_, replica)| replica.records.get(&name)).collect();
    let mut newest: BTreeSet<(Option<Text>, bool)> = BTreeSet::new();
    for members in 0_u32..1 << held.len() {
        if members.count_ones() as usize != observed.quorum {
            continue;
        }
        let states = held.iter().enumerate().filter(|(index, _)| members & 1 << index != 0);
        let state = states.filter_map(|(_, state)| *state).max_by_key(|state| state.version);
        if db == 0 && state.is_some_and(|state| state.expires_at_ms.is_some()) {
            // The value has an expiry, so a read may or may not find it.
            continue;
        }
        let value = state.and_then(|state| state.value.as_deref()).map(Text::of);
        newest.insert((value, state.is_some_and(State::is_over)));
    }
    let at = operations.iter().filter_map(|operation| operation.end.max(Some(operation.start)));
    let at = at.max().unwrap_or(0) + 1;
    // Model each final value as if a client had read it.
    let read = |(found, is_over): (Option<Text>, bool)| {
        let outcome = Some(StringsOutcome::Found(found));
        let op = match found {
            None if db == 1 && is_over => StringsOp::Lacks(observed.now_us),
            // The record is removed only some time after its expiry.
            None if db == 1 => StringsOp::Lacks(observed.gone_until_us()),
            _ => StringsOp::Read,
        };
        Operation { start: at, end: Some(at), op, outcome, client: None }
    };
    newest.into_iter().map(read).collect()
}

/// Checks that `read`, which returns the final value of a majority, can follow all other operations.
fn check_final_value(
    (db, key): (u8, &str),
    operations: &[Operation<Strings>],
    read: Operation<Strings>,
) -> Result<(), Failure> {
    let operations: Vec<Operation<Strings>> = operations.iter().cloned().chain([read]).collect();
    let Verdict::Violation(violation) = verdict(operations.clone()) else { return Ok(()) };
    let reason = describe_violation(&operations, &violation);
    let detail = format!("a read could not return what a majority has: {reason}");
    Err(Failure::of_key(ORACLE_HELD, db, key.as_bytes(), detail))
}

/// Describes where the longest valid order of the operations ends. The requests themselves are printed elsewhere.
fn describe_violation(operations: &[Operation<Strings>], violation: &Violation) -> String {
    let count = operations.len();
    let stuck = violation.operations.first().and_then(|index| operations.get(*index));
    let Some(Operation { start, .. }) = stuck else {
        return format!("no order explains all {count} requests");
    };
    let (ms, us) = (start / 1000, start % 1000);
    format!("no order explains all {count} requests; it ends before the one of {ms}.{us:03} ms")
}

fn verdict(mut operations: Vec<Operation<Strings>>) -> Verdict {
    merge_unseen(&mut operations);
    let mut history = History::new();
    operations.into_iter().for_each(|operation| history.push(operation));
    search(&history, &BUDGET)
}

/// Groups the requests of a database by key, in the order of the history. A flush is listed under every key.
fn by_key<'h>(db: u8, history: &[&'h Entry]) -> BTreeMap<(u8, &'h str), Vec<&'h Entry>> {
    let mut keys: BTreeMap<(u8, &str), Vec<&Entry>> = BTreeMap::new();
    let mut flushes = Vec::new();
    for entry in history.iter().copied().filter(|entry| entry.db == db) {
        for key in entry.op.keys() {
            keys.entry((db, key)).or_insert_with(|| flushes.clone()).push(entry);
        }
        if entry.op == Op::FlushDb {
            flushes.push(entry);
            keys.values_mut().for_each(|entries| entries.push(entry));
        }
    }
    keys
}

fn operations(key: &str, entries: &[&Entry], skew_us: u64) -> Vec<Operation<Strings>> {
    let terms = entries.iter().enumerate().map(|(index, entry)| term(entry, index, skew_us));
    let terms: Vec<Option<Term>> = terms.collect();
    let ends = terms.iter().any(Option::is_some);
    let mut operations = Vec::new();
    for (entry, term) in entries.iter().zip(&terms) {
        operations.extend(operation(key, entry, *term, ends));
    }
    // Only database 0 gets an expiry operation: in the quorum database a value does not expire for all readers at once.
    let strong = entries.iter().zip(terms).filter(|(entry, _)| entry.db == 0);
    operations.extend(strong.filter_map(|(entry, term)| end_of_term(entry, term?, skew_us)));
    operations
}

/// Returns the model operation that `entry` performed, or may have performed, on `key`. `term` is the expiry that the
/// entry sets, and `ends` is whether any value of the key has an expiry.
pub(super) fn operation(
    key: &str,
    entry: &Entry,
    term: Option<Term>,
    ends: bool,
) -> Option<Operation<Strings>> {
    if let (1, Some(operation)) = (entry.db, by_own_clock(key, entry)) {
        return Some(operation);
    }
    let op = match (&entry.op, &entry.outcome) {
        (Op::Ttl { .. }, Outcome::Count(told)) => {
            let span = (entry.start_us, entry.end_us.unwrap_or(u64::MAX));
            StringsOp::Left { told: *told, span }
        }
        // A watched key had changed, so the transaction only read.
        (Op::Swap { .. }, Outcome::Found(_)) => StringsOp::Read,
        (other, _) => op_of(other, term)?,
    };
    let (start, end) = (entry.start_us, entry.end_us);
    // A multi-key DEL in the quorum database may or may not have deleted this key, unless it counted all of its keys: a
    // value that had expired for this client may still exist for others.
    let may = matches!(entry.op, Op::MDel { .. }) && entry.db == 1 && ends;
    let end = end.filter(|_| !may || entry.outcome == Outcome::Count(entry.op.keys().len() as i64));
    let outcome = match &entry.outcome {
        Outcome::Each(_) | Outcome::Refused | Outcome::Wrong(_) => return None,
        Outcome::InDoubt | Outcome::Unknown => {
            let pending = Operation { start, end: None, op, outcome: None, client: None };
            return (!entry.op.is_read()).then_some(pending);
        }
        // In the quorum database such a DEL writes a tombstone in any case, so its count is not checked.
        Outcome::Count(1..) if entry.db == 1 && op == StringsOp::Delete => None,
        Outcome::Count(count) => count_of(&entry.op, *count),
        Outcome::Done => was(&entry.op, true),
        Outcome::List(values) => {
            let index = entry.op.keys().iter().position(|other| *other == key)?;
            Some(StringsOutcome::Found(values.get(index)?.as_deref().map(Text::of)))
        }
        Outcome::Found(value) => Some(StringsOutcome::Found(value.as_deref().map(Text::of))),
        Outcome::Missing => Some(StringsOutcome::Found(None)),
        Outcome::NotNumber => Some(StringsOutcome::NotNumber),
        Outcome::NotSet => was(&entry.op, false),
        Outcome::Page { .. } => return None,
        Outcome::Value(value) => Some(StringsOutcome::Found(Some(Text::of(value)))),
    };
    let client = (entry.db == 0).then_some(entry.client);
    Some(Operation { start, end, op, outcome, client })
}

/// Returns what the integer reply `count` implies for a single key of `op`.
fn count_of(op: &Op, count: i64) -> Option<StringsOutcome> {
    let keys = op.keys().len() as i64;
    match op {
        Op::Ttl { .. } => Some(StringsOutcome::Was(true)),
        Op::Expire { .. } | Op::Extend { .. } | Op::Persist { .. } | Op::SetNx { .. } => {
            Some(StringsOutcome::Was(count == 1))
        }
        Op::Exists { .. } | Op::MDel { .. } if count == 0 => Some(StringsOutcome::Count(0)),
        Op::Exists { .. } | Op::MDel { .. } if count == keys => Some(StringsOutcome::Count(1)),
        Op::Exists { .. } | Op::MDel { .. } => None,
        _ => Some(StringsOutcome::Count(count)),
    }
}

const fn was(op: &Op, set: bool) -> Option<StringsOutcome> {
    match op {
        Op::Both { .. }
        | Op::MSet { .. }
        | Op::Set { .. }
        | Op::SetFor { .. }
        | Op::SetIf { .. }
        | Op::Unwatched { .. } => Some(StringsOutcome::Was(set)),
        _ => None,
    }
}

fn op_of(op: &Op, term: Option<Term>) -> Option<StringsOp> {
    let set = |value: &str, condition, tell| StringsOp::Set {
        value: Text::of(value.as_bytes()),
        condition,
        tell,
        term: None,
    };
    Some(match op {
        Op::Add { by, .. } => StringsOp::Add(*by),
        Op::Append { value, .. } => StringsOp::Append(Text::of(value.as_bytes())),
        Op::Both { value, .. }
        | Op::MSet { value, .. }
        | Op::Set { value, .. }
        | Op::Unwatched { value, .. } => set(value, If::Always, Tell::Whether),
        Op::Del { .. } | Op::FlushDb | Op::MDel { .. } => StringsOp::Delete,
        Op::Exists { .. } => StringsOp::Exists,
        Op::Expire { get: true, .. } => StringsOp::Term { term, tell: Tell::Before },
        Op::Expire { .. } | Op::Persist { .. } => StringsOp::Term { term, tell: Tell::Whether },
        Op::Extend { value, .. } => StringsOp::Extend { value: Text::of(value.as_bytes()), term },
        Op::Get { .. } | Op::GetBoth { .. } | Op::MGet { .. } => StringsOp::Read,
        Op::GetDel { .. } => StringsOp::ReadDelete,
        // No other write came between the read and the write.
        Op::GetSet { value, .. } | Op::Swap { value, .. } => set(value, If::Always, Tell::Before),
        Op::Release { value, .. } => StringsOp::DeleteIf(Text::of(value.as_bytes())),
        Op::SetFor { value, .. } => StringsOp::Set {
            value: Text::of(value.as_bytes()),
            condition: If::Always,
            tell: Tell::Whether,
            term,
        },
        Op::SetIf { value, condition, get, .. } => {
            let condition = match condition {
                Condition::Absent => If::Absent,
                Condition::Different(other) => If::Different(Text::of(other.as_bytes())),
                Condition::Equal(other) => If::Equal(Text::of(other.as_bytes())),
                Condition::Present => If::Present,
            };
            set(value, condition, if *get { Tell::Before } else { Tell::Whether })
        }
        Op::SetNx { value, .. } => set(value, If::Absent, Tell::Whether),
        Op::Backup { .. }
        | Op::Copy { .. }
        | Op::DbSize
        | Op::Discard { .. }
        | Op::FlushAll
        | Op::InOrder { .. }
        | Op::Keys { .. }
        | Op::MSetNx { .. }
        | Op::Rename { .. }
        | Op::RenameNx { .. }
        | Op::Save
        | Op::Scan { .. }
        | Op::SetUser { .. }
        | Op::Transact { .. }
        | Op::Ttl { .. }
        | Op::Wait { .. } => return None,
    })
}

/// Gives the same value to all writes with an unknown outcome whose values nobody has read or compared with. That
/// leaves the search less to try.
fn merge_unseen(operations: &mut [Operation<Strings>]) {
    if operations.iter().any(|operation| matches!(operation.op, StringsOp::Append(_))) {
        return;
    }
    let mut known: BTreeSet<Text> = BTreeSet::new();
    for operation in operations.iter() {
        if let Some(StringsOutcome::Found(Some(found))) = operation.outcome {
            known.insert(found);
        }
        match operation.op {
            StringsOp::DeleteIf(other)
            | StringsOp::Extend { value: other, .. }
            | StringsOp::Set { condition: If::Equal(other) | If::Different(other), .. } => {
                known.insert(other);
            }
            _ => {}
        }
    }
    let unseen = |operation: &Operation<Strings>| match operation.op {
        StringsOp::Set { value, term, .. } if operation.end.is_none() => {
            (!known.contains(&value)).then_some(term)
        }
        _ => None,
    };
    // Merge their expiries too, unless an `Expire` operation refers to an expiry by name. Each of the values may then
    // expire from the earliest of their expiry times on.
    let named = |operation: &Operation<Strings>| matches!(operation.op, StringsOp::Expire(_));
    let terms = || operations.iter().filter_map(unseen).flatten();
    let first = terms().map(|term| term.over_from).min();
    let first = first.filter(|_| !operations.iter().any(named));
    let most = terms().map(|term| term.most).max().unwrap_or(0);
    for operation in operations.iter_mut().filter(|operation| unseen(operation).is_some()) {
        if let StringsOp::Set { value, term, .. } = &mut operation.op {
            *value = Text::UNSEEN;
            if let (Some(term), Some(over_from)) = (term, first) {
                *term = Term { name: u32::MAX, over_from, over_by: u64::MAX, most };
            }
        }
    }
}

#[cfg(test)]
mod tests;

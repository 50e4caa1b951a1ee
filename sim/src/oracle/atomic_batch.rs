//! Checks that transactions on a pair of keys are atomic. [`super::serial`] checks transactions on arbitrary keys.
//!
//! Two keys that share a prefix ending in a brace, such as `{p}a` and `{p}b`, are modelled as one object. Clients write
//! both at once, unconditionally or only if neither exists. They also read both at once, rename or copy one to the
//! other, and run transactions on them. What the clients see must be linearizable. Values that were read from watched
//! keys must be unchanged when the transaction takes effect. A request in doubt takes effect completely or not at all.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use super::{Failure, Histories, Observed};
use crate::{
    case::{Op, Part},
    history::{Entry, Outcome, in_order},
    oracle::strings::Text,
};
use data::check::{Budget, History, Model, Operation, Verdict, search::check as search};

const ORACLE: &str = "together";

/// Limit on the search for one pair of keys. A pair that exceeds it counts as undecided.
const BUDGET: Budget = Budget { visits_max: 30_000 };

/// Checks all pairs of keys.
pub fn check(observed: &Observed) -> Result<Histories, Failure> {
    let mut histories = Histories::default();
    let history = in_order(&observed.history);
    for (opening, entries) in by_opening(&history) {
        if observed.lost.concerns(&entries) {
            continue;
        }
        let mut history = History::<Two>::new();
        operations(&entries).into_iter().for_each(|operation| history.push(operation));
        match search(&history, &BUDGET) {
            Verdict::Linearizable => histories += Histories::DECIDED,
            Verdict::Unknown => histories += Histories::UNDECIDED,
            Verdict::Violation(violation) => {
                let last = violation.operations.first();
                let last = last.and_then(|index| history.operations().get(*index));
                let replies = last.map_or_else(String::new, ToString::to_string);
                let detail =
                    format!("no order of the requests on both keys explains this one: {replies}");
                return Err(Failure::of_key(ORACLE, 0, opening.as_bytes(), detail));
            }
        }
    }
    Ok(histories)
}

/// Groups the requests of database 0 by pair of keys. Each pair is identified by the common prefix of its keys.
fn by_opening<'h>(history: &'h [Cow<'h, Entry>]) -> BTreeMap<&'h str, Vec<&'h Entry>> {
    let mut pairs: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
    let strong = || history.iter().map(AsRef::as_ref).filter(|entry: &&Entry| entry.db == 0);
    for entry in strong() {
        if let Some(opening) = entry.op.keys().first().and_then(|key| opening(key)) {
            pairs.entry(opening).or_default().push(entry);
        }
    }
    // Some keys have such a prefix but are not part of a pair.
    pairs.retain(|_, entries| entries.iter().any(|entry| entry.op.keys().len() > 1));
    for entry in strong().filter(|entry| entry.op == Op::FlushDb) {
        pairs.values_mut().for_each(|entries| entries.push(entry));
    }
    pairs
}

/// Returns the common prefix of the pair that `key` belongs to, including the braces: `{p}a` and `{}p}a` belong to
/// different pairs.
fn opening(key: &str) -> Option<&str> {
    // With an empty hash tag, the keys of the pair are in different slots.
    let name = key.strip_prefix("{}").or_else(|| key.strip_prefix('{'))?;
    let (_, own) = name.split_once('}')?;
    key.strip_suffix(own)
}

/// Returns the index of a key in its pair, 0 or 1.
fn place(key: &str) -> usize {
    usize::from(key.ends_with('b'))
}

fn operations(entries: &[&Entry]) -> Vec<Operation<Two>> {
    let moves = |entry: &&Entry| {
        matches!(entry.op, Op::Copy { .. } | Op::Rename { .. } | Op::RenameNx { .. })
    };
    let mut operations = Vec::new();
    for entry in entries
        .iter()
        .filter(|entry| !matches!(entry.outcome, Outcome::Refused | Outcome::Wrong(_)))
    {
        push(entry, &mut operations);
    }
    if !entries.iter().any(moves) {
        forget_unseen(&mut operations);
    }
    operations
}

/// Appends the model operations for `entry` to `operations`.
fn push(entry: &Entry, operations: &mut Vec<Operation<Two>>) {
    let certain = !matches!(entry.outcome, Outcome::InDoubt | Outcome::Unknown);
    let end = entry.end_us.filter(|_| certain);
    let start = entry.start_us;
    // Requests of one client on both keys take effect in order.
    let client = (entry.op.keys().len() == 2).then_some(entry.client);
    let mut add = |op, outcome: Option<Saw>| {
        let outcome = outcome.filter(|_| end.is_some());
        // The two single-key reads of an aborted transaction are independent of each other.
        let whole = !matches!(&op, Did::Run(steps) if steps.len() == 1);
        let client = client.filter(|_| whole);
        operations.push(Operation { start, end, op, outcome, client });
    };
    match (&entry.op, &entry.outcome) {
        (Op::Both { value, .. }, _) => {
            add(Did::SetBoth(Text::of(value.as_bytes())), Some(Saw::Done))
        }
        (Op::Del { key }, Outcome::Count(count)) => {
            let delete = Did::Run(vec![Step::Delete(place(key))]);
            add(delete, Some(Saw::Replies(vec![Some(Text::spelling(*count))])));
        }
        (Op::Del { key }, _) => add(Did::Clear(place(key)), None),
        (Op::FlushDb, _) => add(Did::ClearBoth, Some(Saw::Done)),
        (Op::Get { key }, Outcome::Missing | Outcome::Value(_)) => {
            let found = match &entry.outcome {
                Outcome::Value(value) => Some(Text::of(value)),
                _ => None,
            };
            add(Did::Run(vec![Step::Read(place(key))]), Some(Saw::Replies(vec![found])));
        }
        (Op::GetBoth { keys }, Outcome::List(values)) => {
            let mut held = [None; 2];
            for (key, value) in keys.iter().zip(values) {
                held[place(key)] = value.as_deref().map(Text::of);
            }
            if end.is_some() {
                add(Did::Read, Some(Saw::Both(held)));
            }
        }
        (Op::MSetNx { value, .. }, outcome) => {
            add(
                Did::SetFree(Text::of(value.as_bytes())),
                Some(Saw::Was(*outcome == Outcome::Count(1))),
            );
        }
        (Op::Transact { watched, parts, .. }, outcome) => {
            transact(entry, (*watched, parts), outcome, &mut add);
        }
        (Op::Set { key, value }, _) => {
            add(Did::Set(place(key), Text::of(value.as_bytes())), Some(Saw::Done));
        }
        (op, outcome) => {
            if let Some((op, saw)) = moved(op, outcome) {
                add(op, Some(saw));
            }
        }
    }
}

/// Converts a COPY, RENAME or RENAMENX and its outcome to the model's operation and reply. Returns `None` for other
/// requests.
fn moved(op: &Op, outcome: &Outcome) -> Option<(Did, Saw)> {
    let was = match outcome {
        Outcome::Count(count) => Saw::Was(*count == 1),
        outcome => Saw::Moved(*outcome == Outcome::Done),
    };
    Some(match op {
        Op::Copy { from, .. } => (Did::Copy(place(from)), was),
        Op::Rename { from, .. } => (Did::Move(place(from)), was),
        Op::RenameNx { from, .. } => (Did::MoveFree(place(from)), was),
        _ => return None,
    })
}

/// Calls `add` with the operations that a transaction performed or may have performed.
fn transact(
    entry: &Entry,
    (watched, parts): (bool, &[Part]),
    outcome: &Outcome,
    mut add: impl FnMut(Did, Option<Saw>),
) {
    let keys = entry.op.keys();
    let reads: Vec<Step> = keys.iter().map(|key| Step::Read(place(key))).collect();
    let steps: Vec<Step> = parts.iter().map(Step::of).collect();
    let replies = |value: &Option<Vec<u8>>| value.as_deref().map(Text::of);
    match outcome {
        Outcome::List(values) if watched && values.len() == keys.len() => {
            for (read, value) in reads.into_iter().zip(values) {
                add(Did::Run(vec![read]), Some(Saw::Replies(vec![replies(value)])));
            }
        }
        Outcome::List(values) => {
            let all = if watched { [reads, steps].concat() } else { steps };
            add(Did::Run(all), Some(Saw::Replies(values.iter().map(replies).collect())));
        }
        Outcome::Done => add(Did::Run(steps), None),
        _ if entry.op.is_read() => {}
        _ => add(Did::Run(steps), None),
    }
}

/// Removes writes with an unknown outcome whose values nobody has read: they explain nothing, and the search has less
/// to try without them. If a DEL or MSETNX could reveal that some value existed, these writes are kept instead, and all
/// get the value `Text::UNSEEN`.
fn forget_unseen(operations: &mut Vec<Operation<Two>>) {
    let seen = operations.iter().flat_map(|operation| match &operation.outcome {
        Some(Saw::Both(held)) => &held[..],
        Some(Saw::Replies(replies)) => replies,
        _ => &[],
    });
    let seen: BTreeSet<Text> = seen.flatten().copied().collect();
    let replies = |operation: &Operation<Two>| match &operation.op {
        Did::Run(steps) => steps.iter().any(|step| matches!(step, Step::Delete(_))),
        Did::SetFree(_) => true,
        _ => false,
    };
    let replies = operations.iter().any(replies);
    let unseen = |operation: &Operation<Two>| match operation.op {
        Did::Set(_, value) | Did::SetBoth(value) => {
            operation.end.is_none() && !seen.contains(&value)
        }
        _ => false,
    };
    operations.retain(|operation| replies || !unseen(operation));
    for operation in operations.iter_mut().filter(|operation| unseen(operation)) {
        if let Did::Set(_, value) | Did::SetBoth(value) = &mut operation.op {
            *value = Text::UNSEEN;
        }
    }
}

/// The sequential model of a pair of keys.
#[derive(Clone, Copy, Debug)]
struct Two;

/// An operation on the pair. Each `usize` is the index of a key in the pair.
#[derive(Clone, Debug, PartialEq)]
enum Did {
    Clear(usize),
    ClearBoth,
    /// COPY: copies the value of this key to the other key, unless the other key exists.
    Copy(usize),
    /// RENAME: moves the value of this key to the other key.
    Move(usize),
    /// RENAMENX: moves the value of this key to the other key, unless the other key exists.
    MoveFree(usize),
    Read,
    Run(Vec<Step>),
    Set(usize, Text),
    SetBoth(Text),
    /// MSETNX: sets both keys if neither exists.
    SetFree(Text),
}

/// A command of a transaction.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Add(usize, i64),
    Delete(usize),
    Read(usize),
    Set(usize, Text),
}

impl Step {
    fn of(part: &Part) -> Self {
        let place = place(part.key());
        match part {
            Part::Add { by, .. } => Self::Add(place, *by),
            Part::Del { .. } => Self::Delete(place),
            Part::Get { .. } => Self::Read(place),
            Part::Set { value, .. } => Self::Set(place, Text::of(value.as_bytes())),
        }
    }

    /// Executes the command on the values in `held` and returns its reply.
    fn take(self, held: &mut [Option<Text>; 2]) -> Option<Text> {
        match self {
            Self::Add(place, by) => {
                let before = held[place].map_or(Some(0), Text::number)?;
                held[place] = Some(Text::spelling(before.wrapping_add(by)));
                held[place]
            }
            Self::Delete(place) => Some(Text::spelling(i64::from(held[place].take().is_some()))),
            Self::Read(place) => held[place],
            Self::Set(place, value) => {
                held[place] = Some(value);
                Some(Text::OK)
            }
        }
    }
}

/// The reply to an operation on the pair.
#[derive(Clone, Debug, PartialEq)]
enum Saw {
    Both([Option<Text>; 2]),
    Done,
    Moved(bool),
    /// The reply to each command of a transaction.
    Replies(Vec<Option<Text>>),
    /// Whether a conditional command took effect.
    Was(bool),
}

impl Model for Two {
    type State = [Option<Text>; 2];
    type Op = Did;
    type Outcome = Saw;

    fn initial() -> Self::State {
        [None; 2]
    }

    fn step(state: &Self::State, op: &Self::Op) -> (Self::State, Self::Outcome) {
        let mut next = *state;
        match *op {
            Did::ClearBoth => ([None; 2], Saw::Done),
            Did::Move(from) => {
                let moved = next[from].is_some();
                if moved {
                    next[1 - from] = next[from].take();
                }
                (next, Saw::Moved(moved))
            }
            Did::Copy(from) => {
                let copies = next[from].is_some() && next[1 - from].is_none();
                if copies {
                    next[1 - from] = next[from];
                }
                (next, Saw::Was(copies))
            }
            Did::MoveFree(from) if next[from].is_none() => (next, Saw::Moved(false)),
            Did::MoveFree(from) => {
                let free = next[1 - from].is_none();
                if free {
                    next[1 - from] = next[from].take();
                }
                (next, Saw::Was(free))
            }
            Did::Clear(place) => {
                next[place] = None;
                (next, Saw::Done)
            }
            Did::Read => (next, Saw::Both(next)),
            Did::Run(ref steps) => {
                let replies = steps.iter().map(|step| step.take(&mut next)).collect();
                (next, Saw::Replies(replies))
            }
            Did::Set(place, value) => {
                next[place] = Some(value);
                (next, Saw::Done)
            }
            Did::SetBoth(value) => ([Some(value); 2], Saw::Done),
            Did::SetFree(value) => {
                let free = next == [None; 2];
                (if free { [Some(value); 2] } else { next }, Saw::Was(free))
            }
        }
    }
}

impl fmt::Display for Did {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ClearBoth => "flush",
            Self::Clear(_) => "delete one",
            Self::Copy(_) => "copy",
            Self::Move(_) => "rename",
            Self::MoveFree(_) => "rename, unless the name is taken",
            Self::Read => "read both",
            Self::Run(_) => "a transaction",
            Self::Set(..) => "write one",
            Self::SetBoth(_) => "write both",
            Self::SetFree(_) => "write both, unless one is there",
        })
    }
}

impl fmt::Display for Saw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Both([a, b]) if a == b => f.write_str("the same"),
            Self::Both(_) => f.write_str("not the same"),
            Self::Done => f.write_str("done"),
            Self::Moved(true) => f.write_str("renamed"),
            Self::Moved(false) => f.write_str("nothing to rename"),
            Self::Replies(_) => f.write_str("its replies"),
            Self::Was(true) => f.write_str("done"),
            Self::Was(false) => f.write_str("not done"),
        }
    }
}

#[cfg(test)]
mod tests;

//! Models values with an expiry, and readers that find them expired. A `Term` is an expiry, not a Raft term.

use crate::{
    case::Op,
    history::{Entry, Outcome},
    oracle::strings::{Strings, StringsOp, StringsOutcome, Term},
};
use data::check::Operation;

/// Returns the expiry that an entry sets, if any. `index` identifies the entry.
pub(in crate::oracle) fn term(entry: &Entry, index: usize, skew_us: u64) -> Option<Term> {
    let for_us = for_ms(&entry.op)? * 1000;
    let over_from = (entry.start_us + for_us).saturating_sub(skew_us).max(entry.start_us);
    let certain = !matches!(entry.outcome, Outcome::InDoubt | Outcome::Unknown);
    let end_us = entry.end_us.filter(|_| certain);
    let over_by = end_us.map_or(u64::MAX, |end_us| end_us + for_us + skew_us);
    Some(Term { name: index as u32, over_from, over_by, most: for_us + skew_us })
}

const fn for_ms(op: &Op) -> Option<u64> {
    match op {
        Op::Expire { for_ms, .. } | Op::Extend { for_ms, .. } | Op::SetFor { for_ms, .. } => {
            Some(*for_ms)
        }
        _ => None,
    }
}

/// Returns the operation that expires the value of `entry` in database 0, at the moment when the leader's clock reaches
/// the expiry.
pub(super) fn end_of_term(entry: &Entry, term: Term, skew_us: u64) -> Option<Operation<Strings>> {
    let Term { name, over_from: start, .. } = term;
    let for_ms = for_ms(&entry.op)?;
    let end = match entry.outcome {
        Outcome::Count(0) | Outcome::Missing | Outcome::Refused | Outcome::Wrong(_) => return None,
        Outcome::Count(_) | Outcome::Done | Outcome::Value(_) => {
            entry.end_us.map(|end_us| end_us + for_ms * 1000 + skew_us)
        }
        _ => None,
    };
    Some(Operation { start, end, op: StringsOp::Expire(name), outcome: None, client: None })
}

/// Returns the operation for a read or DEL in the quorum database that found no value under `key`, or `None` for any
/// other entry. That result depends on the clock of the entry's node.
pub(super) fn by_own_clock(key: &str, entry: &Entry) -> Option<Operation<Strings>> {
    let nothing = match (&entry.op, &entry.outcome) {
        (Op::Get { .. }, Outcome::Missing) => true,
        (Op::Del { .. } | Op::Exists { .. } | Op::MDel { .. }, Outcome::Count(count)) => {
            *count == 0
        }
        (Op::MGet { keys }, Outcome::List(values)) => {
            let index = keys.iter().position(|other| other == key)?;
            values.get(index)?.is_none()
        }
        _ => false,
    };
    let (start, end) = (entry.start_us, entry.end_us);
    let op = StringsOp::Lacks(end.unwrap_or(u64::MAX));
    let outcome = Some(StringsOutcome::Found(None));
    nothing.then_some(Operation { start, end, op, outcome, client: None })
}

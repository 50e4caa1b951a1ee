//! Checks that the requests for each hash field and each library are linearizable.
//!
//! A field must behave like a string key of database 0, with the same rules for expiry (L9). So must a library, except
//! that it survives FLUSHALL.

use super::{DisasterLoss, Failure, Histories, Observed, linear};
use crate::{
    case::{FIELD_DB, Op, Target},
    history::Entry,
};

/// Checks a history. `skew_us` is the largest difference between clocks.
pub fn check(history: &[Entry], skew_us: u64, lost: DisasterLoss) -> Result<Histories, Failure> {
    let is_library =
        |entry: &Entry| matches!(entry.key().and_then(Target::of), Some(Target::Library(_)));
    let own = history.iter().filter(|entry| entry.db == FIELD_DB || entry.op == Op::FlushAll);
    let (libraries, fields) =
        own.map(|entry| Entry { db: 0, ..entry.clone() }).partition(is_library);
    let check = |history: Vec<Entry>| {
        linear::check(&Observed { history, skew_us, lost, ..Observed::default() }).map_err(relabel)
    };
    Ok(check(fields)? + check(libraries)?)
}

/// Makes a failure name the database that the clients have really used.
fn relabel(failure: Failure) -> Failure {
    let Some((_, key)) = failure.db_key() else { return failure };
    Failure::of_key(failure.oracle, FIELD_DB, key.as_bytes(), failure.detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        history::Outcome,
        oracle::samples::{get, set},
    };

    #[test]
    fn flushall_removes_fields_but_no_libraries() {
        let failure = |key: &str| {
            let flush = Entry { op: Op::FlushAll, ..set(key, "", 0, (30, Some(40))) };
            let history =
                [set(key, "v", 0, (10, Some(20))), flush, get(key, 0, (50, 60), Outcome::Missing)];
            let history = history.map(|entry| Entry { db: FIELD_DB, ..entry });
            check(&history, 0, DisasterLoss::default()).err().and_then(|it| it.db_key())
        };
        assert_eq!(failure("hash0/a"), None);
        assert_eq!(failure("library/first"), Some((FIELD_DB, "library/first".to_owned())));
    }
}

//! Checks that busy nodes, low-bandwidth links and slow disks only delay requests, and do not make them fail.
//!
//! This holds for the cases that [`crate::case::Case::slowed_from_ms`] accepts. There must be no election either,
//! unless a disk is slow. If the priorities differ, a leader may transfer its leadership.

use std::collections::BTreeSet;

use raft::Term;

use super::{
    Failure, Kind,
    orderly_stop::{describe_entry, failed},
};
use crate::{
    case::{Case, FaultClass, Op},
    history::Entry,
};

const ORACLE: &str = "slowness";

/// The Raft terms of a run.
#[derive(Debug, Default)]
pub struct Terms {
    /// The terms that nodes have been in since the first fault began.
    pub seen: BTreeSet<Term>,
    /// The terms whose leader has asked another member to succeed it.
    pub transferred: BTreeSet<Term>,
}

pub fn check(case: &Case, history: &[Entry], terms: &Terms) -> Result<(), Failure> {
    let Some(from_ms) = case.slowed_from_ms() else { return Ok(()) };
    let classes = case.classes();
    let fail = |detail: &str| Err(Failure::new(Kind::Liveness, ORACLE, detail));
    let has_preference = case.config.priorities.windows(2).any(|pair| pair[0] != pair[1]);
    let is_transfer = |term: &Term| has_preference && terms.transferred.contains(&Term(term.0 - 1));
    if !terms.seen.iter().skip(1).all(is_transfer) && !classes.contains(&FaultClass::SlowDisk) {
        return fail(&format!("there was an election, though nodes were only slow: {terms:?}"));
    }
    let must_succeed = |entry: &&Entry| {
        let uses_all_databases =
            matches!(entry.op, Op::Backup { .. } | Op::FlushAll | Op::Save | Op::SetUser { .. });
        !uses_all_databases
            && entry.client < case.config.clients
            && entry.start_us >= from_ms * 1000
    };
    match history.iter().filter(must_succeed).find(|entry| failed(entry)) {
        Some(entry) => {
            let (asked, db) = (describe_entry(entry), entry.db);
            fail(&format!("{asked} in database {db}, though nodes were only slow"))
        }
        None => Ok(()),
    }
}

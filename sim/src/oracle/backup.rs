//! Checks that a backup of the running cluster contains every write that was acknowledged before the backup began.
//!
//! The oracles of databases 0 to 2 check the backup's data as if it were the only replica left when the backup ended.
//! Keys with an expiry are skipped, because the backup may contain them after readers have stopped seeing them.

use std::collections::BTreeSet;

use super::{Failure, Histories, Observed, Replica, acknowledged, linear};
use crate::{
    case::Op,
    history::{Entry, Outcome, apart},
};

const ORACLE: &str = "backup";

/// Checks all backups.
pub fn check(observed: &Observed) -> Result<Histories, Failure> {
    let mut histories = Histories::default();
    for taken in &observed.backups {
        let Some(entry) = observed.history.get(taken.entry) else { continue };
        let seen = as_left(observed, entry, &taken.replica);
        let mut judged = linear::check(&seen);
        if observed.no_data_lost {
            judged = judged.and_then(|count| acknowledged::check(&seen).map(|()| count));
        }
        histories += judged.map_err(|failure| {
            let (node, start_us) = (entry.node, entry.start_us);
            let detail = format!("a backup by n{node} at {start_us} us: {}", failure.detail);
            Failure { oracle: ORACLE, detail, ..failure }
        })?;
    }
    Ok(histories)
}

/// Returns the evidence up to the end of `backup`, with the backup's data, `replica`, as the only replica.
fn as_left(observed: &Observed, backup: &Entry, replica: &Replica) -> Observed {
    let Op::Backup { databases } = &backup.op else { return Observed::default() };
    let end_us = backup.end_us.unwrap_or(u64::MAX);
    let history = apart(&observed.history);
    let concerned = |entry: &&Entry| databases.contains(&entry.db) && entry.start_us < end_us;
    let history: Vec<&Entry> = history.iter().map(AsRef::as_ref).filter(concerned).collect();
    let left_out = left_out(&history, replica);
    let judged = |entry: &&Entry| {
        let mut keys = entry.op.keys().into_iter();
        !keys.any(|key| left_out.contains(&(entry.db, key.as_bytes())))
    };
    let seen = history.iter().copied().filter(judged);
    let seen = seen.filter_map(|entry| {
        let answered = entry.precedes(backup);
        let nothing = entry.op.is_read() || entry.outcome == Outcome::Refused;
        match answered {
            true => Some(entry.clone()),
            false if nothing => None,
            false => Some(Entry { end_us: None, outcome: Outcome::Unknown, ..entry.clone() }),
        }
    });
    // Treat every write to a node that missed a removal of tombstones as unmerged. Such a write may already be lost to
    // the cluster, and be overwritten before its node can save it to a file.
    let apart = history.iter().filter(|entry| observed.left_out.contains(&entry.node));
    let given_up =
        apart.filter_map(|entry| Some(((entry.db, entry.key()?.into()), entry.value()?.into())));
    Observed {
        no_data_lost: observed.no_data_lost,
        settled: true,
        history: seen.collect(),
        replicas: vec![(backup.node, replica.clone())],
        voting: vec![backup.node],
        quorum: 1,
        unmerged: given_up.chain(observed.unmerged.iter().cloned()).collect(),
        lost: observed.lost,
        skew_us: observed.skew_us,
        clocks_set_back: observed.clocks_set_back.clone(),
        now_us: end_us,
        grace_us: observed.grace_us,
        ..Observed::default()
    }
}

/// Returns the keys that are not checked: those with an expiry and, transitively, those that share a request with one
/// of them.
fn left_out<'o>(history: &[&'o Entry], replica: &'o Replica) -> BTreeSet<(u8, &'o [u8])> {
    let ends = replica.records.iter().filter(|(_, state)| state.expires_at_ms.is_some());
    let mut keys: BTreeSet<(u8, &[u8])> = ends.map(|((db, key), _)| (*db, &key[..])).collect();
    loop {
        let count = keys.len();
        for entry in history {
            let asked = entry.op.keys().into_iter().map(|key| (entry.db, key.as_bytes()));
            let asked: Vec<(u8, &[u8])> = asked.collect();
            if asked.iter().any(|key| keys.contains(key)) {
                keys.extend(asked);
            }
        }
        if keys.len() == count {
            return keys;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::{Taken, samples};

    /// Checks a backup of the eventual database that ran from time 50 to 60 and contains `replica`. Returns the
    /// violation, if there is one.
    fn wrong(mut history: Vec<Entry>, replica: Replica) -> Option<String> {
        let (op, outcome) = (Op::Backup { databases: vec![2] }, Outcome::Done);
        let (start_us, end_us) = (50, Some(60));
        history.push(Entry { client: 7, node: 1, db: 0, op, start_us, end_us, outcome });
        let backups = vec![Taken { entry: history.len() - 1, replica }];
        let observed = Observed { history, backups, no_data_lost: true, ..Observed::default() };
        check(&observed).err().map(|failure| failure.detail)
    }

    #[test]
    fn a_backup_has_earlier_writes_and_may_have_concurrent_ones() {
        let set = |value, at| samples::set("k", value, 0, (at, Some(at + 5)));
        let history = || vec![set("v1", 1), set("v2", 10), set("v3", 48)];
        for good in ["v2", "v3"] {
            assert_eq!(wrong(history(), samples::holds("k", 2, Some(good))), None);
        }
        let old = wrong(history(), samples::holds("k", 1, Some("v1")));
        assert!(old.is_some_and(|detail| detail.contains("v2")));
        assert!(wrong(history(), Replica::default()).is_some());
        let deleted = samples::del("k", 0, (55, 58), 1);
        let history = || history().into_iter().chain([deleted.clone()]).collect();
        assert_eq!(wrong(history(), Replica::default()), None);
    }
    #[test]
    fn a_key_is_checked_though_it_was_deleted_with_one_that_expires() {
        let op = Op::MDel { keys: ["j", "k"].map(str::to_owned).to_vec() };
        let mut deleted = samples::del("k", 0, (20, 25), 2);
        deleted.op = op;
        let history = || vec![samples::set("k", "v1", 0, (1, Some(5))), deleted.clone()];
        let mut ends = samples::holds("j", 3, Some("v2"));
        ends.records.values_mut().for_each(|state| state.expires_at_ms = Some(1));
        assert_eq!(wrong(history(), ends.clone()), None);
        ends.records.extend(samples::holds("k", 1, Some("v1")).records);
        assert!(wrong(history(), ends).is_some(), "it was deleted before");
    }
}

//! Checks what a node claims about itself, after each of its turns:
//!
//! - A node reports its data directory as new only if it has never voted with that directory.
//! - A peer has applied, in the current session, everything that it has acknowledged.
//! - After a member has recovered, enough other members know that its earlier incarnations have ended, so that every
//!   majority includes one of them. The member recovers the weaker databases only from repair passes that began while
//!   the sender was voting.
//! - KEYS lists only what is in the log.
//! - A node always reads the first bytes of a connection.
//! - The rules that the node's code states with [`base::probe::claims::must`] hold.

use std::collections::{BTreeMap, BTreeSet};

use super::{Failure, Kind};
use base::probe::claims::Claim;

const ORACLE: &str = "audit";

/// The nodes that have voted, and the id of the data directory with which each did.
#[derive(Debug, Default)]
pub struct DirectoryIds(BTreeSet<(usize, u64)>);

/// Records, for each `(node, peer)`, whether the peer was voting when it began a repair pass to the node. `begun` is
/// about the latest pass, and `whole` about the last complete one.
#[derive(Debug, Default)]
pub struct RepairPasses {
    begun: BTreeMap<(usize, u16), bool>,
    whole: BTreeMap<(usize, u16), bool>,
}

/// A position in a replication stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Session {
    /// The incarnation of the sender.
    pub incarnation: u64,
    pub generation: u64,
    pub pos: u64,
}

impl RepairPasses {
    /// Forgets the passes to a node that has stopped. They count only for the incarnation that received them.
    pub fn forget(&mut self, node: usize) {
        self.begun.retain(|(other, _), _| *other != node);
        self.whole.retain(|(other, _), _| *other != node);
    }

    /// Records that `peer` begins a repair pass to `node`. `votes` is whether the peer is voting.
    pub fn on_begun(&mut self, node: usize, peer: u16, votes: bool) {
        self.begun.insert((node, peer), votes);
    }

    /// Records that the repair pass from `peer` to `node` is complete.
    pub fn on_full_pass(&mut self, node: usize, peer: u16) {
        let votes = self.begun.get(&(node, peer)).copied().unwrap_or_default();
        self.whole.insert((node, peer), votes);
    }

    /// Checks that `peer`, from which `node` has recovered, was voting when its last complete pass began.
    pub fn judge(&self, node: usize, peer: u16) -> Result<(), Failure> {
        if self.whole.get(&(node, peer)).is_some_and(|votes| *votes) {
            return Ok(());
        }
        violation(
            node,
            &format!("has recovered by what n{peer} has not shown it whole since it votes"),
        )
    }
}

impl DirectoryIds {
    pub fn on_voting(&mut self, node: usize, directory_id: u64) {
        self.0.insert((node, directory_id));
    }

    /// Checks that a node that reports a new data directory has never voted with it.
    pub fn on_new(&self, node: usize, directory_id: u64) -> Result<(), Failure> {
        if !self.0.contains(&(node, directory_id)) {
            return Ok(());
        }
        violation(node, &format!("calls its data {directory_id:x} new, with which it has voted"))
    }
}

/// Fails if the node has broken a rule. `broken` is the text of that rule.
pub fn check_rules(node: usize, broken: Option<&'static str>) -> Result<(), Failure> {
    broken.map_or(Ok(()), |rule| violation(node, &format!("breaks a rule: {rule}")))
}

/// Checks that a version which was shown to a client is in the log. `is_under_way` is true if the version is still on
/// its way to the log.
pub fn check_shown_to_client(
    node: usize,
    claim: &Claim,
    is_under_way: bool,
) -> Result<(), Failure> {
    if !is_under_way {
        return Ok(());
    }
    let detail = format!("n{node} showed {:x} to a client before its log had it", claim.version);
    Err(Failure::of_key(ORACLE, claim.db, &claim.key, detail))
}

/// Checks that at least `needed` other members know of a node's recovery. `know` counts those that know that the node's
/// earlier incarnations have ended, or that can't be asked because they are down or have lost data.
pub fn check_recovery(node: usize, know: usize, needed: usize) -> Result<(), Failure> {
    if know >= needed {
        return Ok(());
    }
    let detail =
        format!("has recovered; {know} of {needed} others count no more what it said before");
    violation(node, &detail)
}

/// Checks that member `by` has applied the stream up to `sent`, the position that `node` counts as acknowledged. A
/// member with generation 0 passes: it has no session, because it has restarted or has found that it lost data.
pub fn check_acknowledged(
    (node, sent): (usize, Session),
    (by, applied): (usize, Session),
) -> Result<(), Failure> {
    if applied >= sent || applied.generation == 0 {
        return Ok(());
    }
    let detail = format!("takes {sent:?} for acknowledged by n{by}, which has applied {applied:?}");
    violation(node, &detail)
}

fn violation(node: usize, detail: &str) -> Result<(), Failure> {
    Err(Failure::new(Kind::Safety, ORACLE, &format!("n{node} {detail}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::probe::claims::Says;

    #[test]
    fn a_directory_that_was_voted_with_is_not_new() {
        let mut directory_ids = DirectoryIds::default();
        assert_eq!(directory_ids.on_new(0, 7), Ok(()));
        directory_ids.on_voting(0, 7);
        assert_eq!(directory_ids.on_new(0, 8), Ok(()), "an empty disk");
        assert_eq!(directory_ids.on_new(1, 7), Ok(()), "of another node");
        assert!(
            directory_ids.on_new(0, 7).is_err_and(|failure| failure.detail.contains("n0 calls"))
        );
    }

    #[test]
    fn enough_others_know_of_a_recovery() {
        assert_eq!(check_recovery(1, 2, 2), Ok(()));
        assert!(check_recovery(1, 1, 2).is_err_and(|failure| failure.detail.contains("1 of 2")));
    }

    #[test]
    fn a_recovery_needs_a_pass_from_a_voter() {
        let mut repair_passes = RepairPasses::default();
        repair_passes.on_begun(0, 1, false);
        repair_passes.on_full_pass(0, 1);
        repair_passes.on_begun(0, 1, true);
        let judged = repair_passes.judge(0, 1);
        assert!(
            judged.is_err_and(|failure| failure.detail.contains("whole since it votes")),
            "not whole"
        );
        repair_passes.on_full_pass(0, 1);
        assert_eq!(repair_passes.judge(0, 1), Ok(()));
        assert!(repair_passes.judge(0, 2).is_err() && repair_passes.judge(1, 1).is_err());
        repair_passes.forget(0);
        assert!(repair_passes.judge(0, 1).is_err(), "another incarnation");
    }

    #[test]
    fn an_acknowledged_position_was_applied_in_that_session() {
        let at = |incarnation, generation, pos| Session { incarnation, generation, pos };
        let judge = |sent, applied| check_acknowledged((0, sent), (1, applied));
        for good in [at(1, 2, 30), at(1, 2, 31), at(1, 3, 0), at(2, 0, 0), at(0, 0, 0)] {
            assert_eq!(judge(at(1, 2, 30), good), Ok(()));
        }
        for bad in [at(1, 2, 29), at(1, 1, 40), at(0, 9, 40)] {
            assert!(
                judge(at(1, 2, 30), bad).is_err_and(|failure| failure.detail.contains("by n1"))
            );
        }
    }

    #[test]
    fn other_wrong_claims_are_found() {
        let claim = Claim { db: 2, key: b"k".to_vec(), version: 26, says: Says::Replied };
        assert_eq!(check_shown_to_client(1, &claim, false), Ok(()));
        assert!(
            check_shown_to_client(1, &claim, true)
                .is_err_and(|failure| failure.detail.contains("showed 1a"))
        );
        assert_eq!(check_rules(1, None), Ok(()));
        assert!(
            check_rules(1, Some("x")).is_err_and(|failure| failure.detail.ends_with("rule: x"))
        );
    }
}

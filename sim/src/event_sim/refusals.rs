//! Checks that a node which keeps refusing its clients names a problem in its status that can explain it, and that the
//! status lists no problem of a member that is out of reach.

use std::collections::BTreeMap;

use base::time::Now;
use node::{Node, cluster_problems};

use crate::{
    dialect::is_refusal,
    history::{Entry, Outcome},
    oracle::{Failure, Kind},
};

/// A node must have named a problem when it has refused its clients for this long.
const REFUSING_MAX_US: u64 = 10_000_000;
/// After a longer time without a request, a refusal may have another cause than the one before.
const GAP_MAX_US: u64 = 2_000_000;
/// The operator asks the nodes in turn, so fewer refusals of a change may be short ones with different causes.
const CHANGE_REFUSALS_MIN: u32 = 3;

/// The latest series of refusals in the strong databases, by node.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<usize, Series>);

#[derive(Debug)]
struct Series {
    incarnation: u64,
    first_us: u64,
    last_us: u64,
    has_named_problem: bool,
}

impl Refusals {
    /// Takes note of a request that has just been answered by a node, which is in this `incarnation` now.
    pub(super) fn check(
        &mut self,
        entry: &Entry,
        incarnation: u64,
        names_problem: impl FnOnce() -> bool,
    ) -> Result<(), Failure> {
        let Some(now_us) = entry.end_us.filter(|_| !entry.is_leaderless()) else { return Ok(()) };
        let earlier = self.0.remove(&entry.node).filter(|it| {
            it.incarnation == incarnation && entry.start_us <= it.last_us + GAP_MAX_US
        });
        if !matches!(entry.outcome, Outcome::InDoubt | Outcome::Refused) {
            return Ok(());
        }
        let first_us = earlier.as_ref().map_or(now_us, |it| it.first_us);
        let has_named_problem = earlier.is_some_and(|it| it.has_named_problem) || names_problem();
        self.0.insert(
            entry.node,
            Series { incarnation, first_us, last_us: now_us, has_named_problem },
        );
        if has_named_problem || entry.start_us < first_us + REFUSING_MAX_US {
            return Ok(());
        }
        let detail = format!(
            "n{} has refused its clients for 10 s, and no problem of it explains that",
            entry.node
        );
        Err(Failure::new(Kind::Safety, "status", &detail))
    }
}

/// For one MEMBERS command: since when and how often each node has refused it, without a problem that explains that.
#[derive(Debug, Default)]
pub(super) struct ChangeRefusals(BTreeMap<usize, (u64, u32)>);

impl ChangeRefusals {
    /// Takes note of a node's reply. One that begins with `ERR` says itself what is wrong with the command.
    pub(super) fn check(
        &mut self,
        now_us: u64,
        id: usize,
        (line, reply): (&str, &str),
        is_explained: bool,
    ) -> Result<(), Failure> {
        if is_explained || !(is_refusal(reply) || reply.starts_with("INDOUBT")) {
            self.0.remove(&id);
            return Ok(());
        }
        let (first_us, count) = self.0.entry(id).or_insert((now_us, 0));
        *count += 1;
        if *count >= CHANGE_REFUSALS_MIN && now_us >= *first_us + REFUSING_MAX_US {
            let detail = format!(
                "n{id} has refused {line} for 10 s, and no problem of it explains that: {reply}"
            );
            return Err(Failure::new(Kind::Safety, "status", detail.trim_end()));
        }
        Ok(())
    }
}

/// Whether a node with this problem may refuse a read, or else a write, in a strong database.
pub(super) fn explains(problem: &str, is_read: bool) -> bool {
    match problem {
        "catching_up" | "copy_incomplete" | "disk_stalled" | "displaced" | "leader_busy"
        | "member_stalled" | "memory_too_small" | "no_leader" | "no_majority" | "shard_behind"
        | "shard_down" | "stuck" => true,
        "disk_full" | "fenced" | "memory_full" => !is_read,
        _ => false,
    }
}

pub(super) fn check_listed_problems(id: usize, node: &Node, now: Now) -> Result<(), Failure> {
    let (members, listed) = (node.members(), cluster_problems(node, now));
    let mut away = members.peers().filter(|peer| !node.claims().reaches(*peer));
    let has_problem = |name| listed.iter().flat_map(|it| &it.nodes).any(|node| node == name);
    away.find(|peer| has_problem(members.name(*peer))).map_or(Ok(()), |peer| {
        let detail = format!("n{id} lists a problem of {peer}, which it does not reach");
        Err(Failure::new(Kind::Safety, "status", &detail))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_a_node_keeps_refusing_needs_an_explanation() {
        let fails = |replies: &[(u64, bool)]| {
            let mut refusals = ChangeRefusals::default();
            replies.iter().any(|(second, is_explained)| {
                let request = ("MEMBERS REMOVE 1", "NOREPLICAS no leader");
                refusals.check(second * 1_000_000, 0, request, *is_explained).is_err()
            })
        };
        assert!(fails(&[(0, false), (5, false), (10, false)]));
        assert!(!fails(&[(0, false), (5, true), (10, false)]));
        assert!(!fails(&[(0, false), (10, false)]));
        assert!(!fails(&[(0, false), (5, false), (9, false)]));
    }
}

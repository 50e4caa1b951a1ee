//! Checks that a node which keeps refusing its clients names a problem in its status, and that the status lists no
//! problem of a member that is out of reach.

use std::collections::BTreeMap;

use base::time::Now;
use node::{Node, cluster_problems};

use crate::{
    history::{Entry, Outcome},
    oracle::{Failure, Kind},
};

/// A node must have named a problem when it has refused its clients for this long.
const REFUSING_MAX_US: u64 = 10_000_000;
/// After a longer time without a request, a refusal may have another cause than the one before.
const GAP_MAX_US: u64 = 2_000_000;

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
        let detail =
            format!("n{} has refused its clients for 10 s, and names no problem", entry.node);
        Err(Failure::new(Kind::Safety, "status", &detail))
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

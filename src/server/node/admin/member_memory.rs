//! The problems of members that are too small for the data.

use crate::{
    Node,
    capacity::members::{describe_limit, describe_shortfall},
    monitoring::problems::Kind,
};

const ADVICE: &str = "give it as much memory as the other members have, or delete keys, and it goes on by itself. \
    To shrink the whole cluster, lower the limits of a majority; see docs/reference/limits.md#members-with-different-limits";

pub(super) fn own_problem(node: &Node) -> Option<(Kind, String)> {
    let budget = &node.capacity.budget;
    budget.members.is_too_small().then(|| {
        let shortfall = describe_shortfall(budget.limit(), budget.members.cluster_bytes());
        (Kind::MemoryTooSmall, format!("this node {shortfall}, so it has disconnected; {ADVICE}"))
    })
}

pub(super) fn peer_problem(node: &Node) -> Option<(Kind, String)> {
    let describe = |peer| {
        let limit = node.capacity.budget.members.limit_if_too_small(peer)?;
        Some(format!("{} {}", node.members.name(peer), describe_limit(limit)))
    };
    let all = Vec::from_iter(node.members.peers().filter_map(describe));
    (!all.is_empty()).then(|| {
        let effect = "The cluster has more, and counts such a member as down";
        (Kind::MemberTooSmall, format!("{}. {effect}; {ADVICE}", all.join("; ")))
    })
}

//! The problems of members that are too small for the data.

use cluster::Advice;

use crate::{
    Node,
    capacity::members::{Usage, exceeds, share_of},
    monitoring::problems::{Kind, size},
};

const STEPS: &str = "give it as much memory as the other members have, or delete keys, and it goes on by itself. \
    To shrink the whole cluster, lower the limits of a majority; see \
    docs/reference/limits.md#members-with-different-limits";

pub(super) fn own_problem(node: &Node) -> Option<(Kind, Advice)> {
    let budget = &node.capacity.budget;
    budget.members.is_too_small().then(|| {
        let shortfall = describe_shortfall(budget.limit(), budget.members.cluster_bytes());
        (
            Kind::MemoryTooSmall,
            Advice::by_hand(format!("this node {shortfall}, so it has disconnected"), STEPS),
        )
    })
}

pub(super) fn peer_problem(node: &Node) -> Option<(Kind, Advice)> {
    let describe = |peer| {
        let limit = node.capacity.budget.members.limit_if_too_small(peer)?;
        Some(format!("{} {}", node.members.name(peer), describe_limit(limit)))
    };
    let all = Vec::from_iter(node.members.peers().filter_map(describe));
    (!all.is_empty()).then(|| {
        let effect = "The cluster has more, and counts such a member as down";
        (Kind::MemberTooSmall, Advice::by_hand(format!("{}. {effect}", all.join("; ")), STEPS))
    })
}

/// Returns what limits the data, and at which member if that is another one.
pub(super) fn name_of_data_limit(node: &Node) -> String {
    let share = "their share of max-process-memory";
    match node.capacity.budget.smallest_peer() {
        _ if node.settings().data_limit() == node.settings().memory_max => "max-memory".to_owned(),
        Some(peer) => format!("{share} at {}", node.members.name(peer)),
        None => share.to_owned(),
    }
}

impl Usage {
    /// Returns why a node whose process has this limit must not join the sender's cluster, if it must not.
    #[must_use]
    pub fn objection_to_join(self, limit: u64) -> Option<String> {
        exceeds(self.data.bytes, limit, true).then(|| {
            let shortfall = describe_shortfall(limit, self.data.bytes);
            format!("this node {shortfall}; give it as much memory as the members have")
        })
    }
}

/// Completes a sentence about a member whose `limit` is too small for `bytes` of data.
fn describe_shortfall(limit: u64, bytes: u64) -> String {
    format!("{}, and the cluster has {}", describe_limit(limit), size(bytes))
}

fn describe_limit(limit: u64) -> String {
    format!(
        "may use {} of memory (max-process-memory, or its container's limit), which holds {} of data",
        size(limit),
        size(share_of(limit))
    )
}

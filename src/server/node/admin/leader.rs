//! Who leads, as the reports show it.

use crate::Node;
use base::record::NodeId;

/// Returns the current leader, which may be this node. A leader that is not yet in this node's configuration has no
/// name, and is returned as `None`.
pub(super) fn leader(node: &Node) -> Option<NodeId> {
    node.strong.raft().leader().filter(|leader| node.members.ids().any(|id| id == *leader))
}

/// Returns the number of slots that a member leads, for tools that count slots. The leader leads all slots of its
/// shard.
pub(super) fn slots_led(node: &Node, member: NodeId) -> u32 {
    if leader(node) == Some(member) { own_slots(node) } else { 0 }
}

pub(super) fn slots_vacant(node: &Node) -> u32 {
    if leader(node).is_none() { own_slots(node) } else { 0 }
}

fn own_slots(node: &Node) -> u32 {
    let shard_state = node.strong.shard.committed_state();
    shard_state.map_or(node.setup.slots, |shard_state| {
        shard_state.holding.owners.slots_of(shard_state.me).len()
    })
}

/// Returns the state of this node's read lease: `off` without the setting, otherwise `held` or `not_held`.
pub(super) fn read_lease(node: &Node) -> &'static str {
    match (
        node.setup.timing.lease.0,
        node.raft().holds_lease() || node.raft().holds_follower_lease(),
    ) {
        (0, _) => "off",
        (_, true) => "held",
        (_, false) => "not_held",
    }
}

//! Tells [`Roles`](crate::client::roles::Roles) who leads, and closes the clients that it selects.
//!
//! This module owns no state.

use crate::{Action, Node, client::Clients, commands::master_of_main_port};
use base::time::Now;
use data::store::strong::Standing;

/// Closes the clients whose view of this node's role is outdated.
pub(super) fn close_outdated(node: &mut Node, now: Now) {
    let log = node.strong.log();
    // A former leader must not keep its clients for as long as it needs to catch up.
    let is_replica = node.directory.followers_are_replicas && node.raft().leads().is_none();
    let is_established = log.is_serving()
        && (is_replica || log.committed().term == node.raft().term())
        && node.standing() == Standing::Open;
    let master = master_of_main_port(node, now.mono).filter(|_| is_established);
    let Clients { roles, table, .. } = &mut node.clients;
    if !node.directory.followers_are_replicas {
        roles.on_serving(now.mono, master.is_some(), table);
    } else {
        let lost = node.peers.iter().filter(|peer| !peer.links.is_live());
        roles.on_lost(lost.map(|peer| peer.links.alive_at()));
        roles.on_leader(now.mono, (master, node.members.me()), node.sentinel.is_some(), table);
    }
    if roles.is_idle() {
        return;
    }
    let is_monitor = |link| node.monitoring.observer.monitors.is_monitor(link);
    for (link, ending) in roles.shut_outdated(now, table, &node.strong, is_monitor) {
        node.strong.end_block(link, ending, &node.tables);
    }
    for link in roles.take_finished(table) {
        node.forget_client(link);
        // The client may be sending, and a plain close would then destroy the replies that it has not read.
        node.actions.push_back(Action::HangUp(link));
    }
}

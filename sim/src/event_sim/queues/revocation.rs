//! Consumers whose ACL user is deleted, or loses access to its keys, while they are blocked.

use node::LinkId;

use crate::{
    case::{Dialect, Leaving},
    dialect,
    event_sim::{
        World,
        net::Owner,
        queue_state::{QueueClient, USER_PREFIX},
    },
    oracle::{Failure, Kind},
};

impl World<'_> {
    /// Has an operator revoke the user of a consumer, through the node after the consumer's. The operator ignores the
    /// reply.
    pub(super) fn revoke(&mut self, id: usize, how: Leaving) {
        let user = &format!("{USER_PREFIX}{id}");
        let mut operator =
            QueueClient { node: self.queues.clients[id].node + 1, ..QueueClient::default() };
        let request: &[&str] = match how {
            Leaving::UserDeleted => &["ACL", "DELUSER", user],
            _ => &["ACL", "SETUSER", user, "resetkeys"],
        };
        dialect::words(Dialect::Resp, request, &mut operator.unsent);
        self.queues.clients.push(operator);
        self.connect_queue_client(self.queues.clients.len() - 1);
    }

    /// Checks, after a turn, that no client of the node is blocked on a key that the node's ACL rules deny it.
    pub(in crate::event_sim) fn check_revoked(&mut self, id: usize) {
        let host = &self.hosts[id];
        let Some(node) = &host.node else { return };
        let is_served = |connection: &&usize| {
            let client = &self.queues.clients[**connection];
            let Owner::Node { node: at, link } = self.net.ends[client.node_end].owner else {
                return false;
            };
            let allows = |line: &Vec<u8>| {
                let line = String::from_utf8_lossy(line);
                line.starts_with(&format!("user {USER_PREFIX}{connection} ")) && line.contains("~*")
            };
            client.has_user
                && at == id
                && host.holds(LinkId(link), client.node_end)
                && node.claims().is_waiting(LinkId(link))
                && !node.users().iter().any(allows)
        };
        if let Some(connection) = self.queues.connected.iter().find(is_served) {
            let detail =
                format!("v{connection} still waits on n{id}, though its user is revoked there");
            self.note_claim(Err(Failure::new(Kind::Safety, "access", &detail)));
        }
    }
}

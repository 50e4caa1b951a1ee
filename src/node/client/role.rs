//! The role that ROLE, HELLO and INFO report.
//!
//! | port | master | replica whose link is up |
//! |---|---|---|
//! | cluster port | the node that CLUSTER SLOTS names | the other nodes that reach the leader |
//! | main port | every node that serves | none |
//! | main port with `--sentinel-replicas` | the node that its sentinel names | the other nodes that reach the leader |
//!
//! Any other node is a replica whose link is down, as a replica of Redis is when it is cut off. So it fails the check
//! for `role:master` of a load balancer or a client.

use super::executor::Executor;
use crate::{conn::Role, directory::Mode};
use base::record::NodeId;

impl Executor<'_> {
    pub(super) fn is_at_cluster_port(&self) -> bool {
        self.directory.own_port(Mode::Cluster) == Some(self.client_info.addresses.to.port())
    }

    /// Returns this node's role on the port that the client is connected to.
    pub(super) fn role_at_port(&self) -> Role {
        let me = self.members.me();
        let (mode, master) = match self.cluster_port.filter(|_| self.is_at_cluster_port()) {
            Some(port) => (Mode::Cluster, port.master(self.members, self.directory)),
            None => (Mode::Sentinel, self.master_of_main_port()),
        };
        // A replica must name a master. Without a leader that is any other member.
        match master.or_else(|| self.members.peers().next()) {
            Some(member) if member != me => {
                let contact = self.directory.contact(member, mode, self.members);
                Role::Replica {
                    host: contact.host(self.client_info.addresses.to.ip().to_canonical()),
                    port: contact.address.port(),
                    is_linked: master.is_some(),
                }
            }
            Some(_) | None => Role::Master,
        }
    }

    /// Returns the member that clients of the main port see as master, or `None` if this node does not serve. During an
    /// election it does serve, because requests wait here for the new leader.
    fn master_of_main_port(&self) -> Option<NodeId> {
        let (raft, me) = (self.strong.raft(), self.members.me());
        let is_in_reach = |id: &NodeId| *id == me || self.peers.in_reach().contains(*id);
        let is_late = |since| since + self.setup.timing.request <= self.now.mono;
        match raft.leader().filter(|id| raft.is_serving() && is_in_reach(id)) {
            _ if self.peers.service.refusal().is_some() => None,
            Some(leader) if self.directory.followers_are_replicas => Some(leader),
            Some(_) => Some(me),
            None if self.stats.leaderless_since.is_some_and(is_late) => None,
            None => (self.recovery.votes() && self.peers.have_quorum()).then_some(me),
        }
    }
}

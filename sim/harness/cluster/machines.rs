//! Skews the clocks of a node, and replaces a node with one that joins on another port.

use super::{Cluster, endpoints::Endpoint};
use base::{
    members::{Configuration, MemberAddress, Members},
    time::Now,
};

/// Clocks.
impl Cluster {
    pub fn set_clock(&mut self, node: usize, offset_ms: i64) {
        self.hosts[node].clocks.wall_offset_ms = offset_ms;
    }

    pub(super) fn now(&self, node: usize) -> Now {
        self.hosts[node].clocks.read(self.mono)
    }
}

/// Addresses, and the replacement of nodes.
impl Cluster {
    /// Permanently retires a node that is down. Returns the address of its replacement.
    pub fn retire(&mut self, node: usize) -> MemberAddress {
        let host = &mut self.hosts[node];
        assert!(host.node.is_none(), "node {node} is up");
        host.endpoint = host.endpoint.successor();
        MemberAddress::parse(&host.endpoint.name()).expect("a name of a test cluster")
    }

    /// Starts the replacement from `retire` with an empty disk, and with a configuration that lists its address.
    pub fn join(&mut self, node: usize, configuration: Configuration, address: &MemberAddress) {
        self.hosts[node].endpoint.joined =
            Some(Members::joining(configuration, address).expect("it is listed"));
        self.start(node);
    }

    pub(super) fn listener_at(&self, port: u16) -> Option<usize> {
        self.hosts.iter().position(|host| host.endpoint.port == port)
    }

    pub(super) fn members_at_start(&self, node: usize) -> Members {
        self.hosts[node].endpoint.joined.clone().unwrap_or_else(|| {
            let founder = |at| Endpoint::of_founder(at).name();
            let peers = Vec::from_iter(self.cluster_of(node).map(founder));
            Members::form(&founder(node), &peers).expect("names of a test cluster")
        })
    }
}

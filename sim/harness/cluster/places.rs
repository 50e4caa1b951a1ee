//! Where each node listens, and which member it is. A founder can make way for a node that joins at another port.

use super::Cluster;
use base::members::{Map, MemberAddress, Members};

const FIRST_PORT: usize = 9000;
pub const FIRST_CLUSTER_PORT: usize = 19000;
/// Between the port of a node and that of its successor.
const PORT_STEP: u16 = 1000;

#[derive(Clone, Debug)]
pub(super) struct Place {
    port: u16,
    /// What it was told when it joined. Its log has the later maps.
    joined: Option<Members>,
}

impl Place {
    pub(super) const fn of_founder(node: usize) -> Self {
        Self { port: (FIRST_PORT + node) as u16, joined: None }
    }
}

fn name(port: u16) -> String {
    format!("localhost:{port}")
}

impl Cluster {
    /// A node that is down is gone for good. Returns the address of the one that is to take its place.
    pub fn make_way(&mut self, node: usize) -> MemberAddress {
        let host = &mut self.hosts[node];
        assert!(host.node.is_none(), "node {node} is up");
        host.place = Place { port: host.place.port + PORT_STEP, joined: None };
        MemberAddress::parse(&name(host.place.port)).expect("a name of a test cluster")
    }

    /// Starts that one with an empty disk, and with a map that lists its address.
    pub fn join(&mut self, node: usize, map: Map, address: &MemberAddress) {
        self.hosts[node].place.joined = Some(Members::joining(map, address).expect("it is listed"));
        self.start(node);
    }

    /// Starts a node that is down with an empty disk, as the founder that was first in its place.
    pub fn found(&mut self, node: usize) {
        self.hosts[node].place = Place::of_founder(node);
        self.start(node);
    }

    pub(super) fn listener_at(&self, port: u16) -> Option<usize> {
        self.hosts.iter().position(|host| host.place.port == port)
    }

    pub(super) fn members_at_start(&self, node: usize) -> Members {
        self.hosts[node].place.joined.clone().unwrap_or_else(|| {
            let founder = |at| name(Place::of_founder(at).port);
            let peers = Vec::from_iter(self.fellows(node).map(founder));
            Members::form(&founder(node), &peers).expect("names of a test cluster")
        })
    }
}

//! The members of a cluster, and which of them is this node.
//!
//! The founders are all given the same list and sort it, and so agree on each [`NodeId`] and on the
//! cluster's id. The list may contain the node itself. Each later [`Configuration`] comes from a [`Change`].

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use crate::record::NodeId;

mod address;
mod change;
mod configuration;
mod identity;
mod votes;

pub use address::{MEMBERS_MAX, MemberAddress, MembersError, NAME_SIZE_MAX};
pub use change::{Change, parse_list};
pub use configuration::{CONFIGURATION_SIZE_MAX, Configuration, IDS_MAX, Intent, Member, Stage};
pub use identity::{ClusterIdentity, Provenance};
pub use votes::{Ids, Quorums, Votes};

/// A configuration, together with which of its members is this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    configuration: Configuration,
    me: NodeId,
    /// The current address of each member. The configuration lags behind when a member has moved.
    addresses: BTreeMap<NodeId, MemberAddress>,
}

impl Members {
    /// Builds the initial configuration from this node, which others reach at `advertise`, and its `peers`, which may
    /// include the node itself.
    pub fn form(advertise: &str, peers: &[String]) -> Result<Self, MembersError> {
        let own = MemberAddress::parse(advertise)?;
        let (mut all, mut listed) = (vec![own.clone()], false);
        for peer in peers {
            let address = MemberAddress::parse(peer)?;
            match all.iter().position(|known| *known == address) {
                Some(0) if !listed => listed = true,
                Some(_) => {
                    return Err(MembersError::Duplicate {
                        peer: peer.clone(),
                        name: address.to_string(),
                    });
                }
                None => all.push(address),
            }
        }
        if all.len() > MEMBERS_MAX {
            return Err(MembersError::TooMany { count: all.len() });
        }
        Ok(Self::joining(Configuration::first(all), &own).expect("our own address was put first"))
    }

    /// Returns the cluster of a single node that listens on `port`.
    pub fn single(port: u16) -> Self {
        let own = MemberAddress::Ip(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port));
        Self::joining(Configuration::first(vec![own.clone()]), &own).expect("it is the one member")
    }

    /// Returns the view of the member at this address, if the configuration lists one.
    pub fn joining(configuration: Configuration, address: &MemberAddress) -> Option<Self> {
        let me = configuration.at(address)?.id;
        Self::of(configuration, me)
    }

    /// Returns the view of member `me`, if the configuration lists it.
    pub fn of(configuration: Configuration, me: NodeId) -> Option<Self> {
        let addresses = configuration
            .members
            .iter()
            .map(|member| (member.id, member.address.clone()))
            .collect();
        configuration.get(me).is_some().then_some(Self { configuration, me, addresses })
    }

    /// Returns this node's view of a later configuration, if that still lists this node.
    pub fn under(&self, configuration: Configuration) -> Option<Self> {
        let mut next = Self::of(configuration, self.me)?;
        for (id, address) in &self.addresses {
            if *id == self.me || next.name(*id) == self.name(*id) {
                next.set_address(*id, address);
            }
        }
        Some(next)
    }

    /// Records a member's current address, overriding the configuration. Returns whether the address changed.
    pub fn set_address(&mut self, node: NodeId, address: &MemberAddress) -> bool {
        let known = self.addresses.get_mut(&node).filter(|known| *known != address);
        known.map(|known| known.clone_from(address)).is_some()
    }

    pub const fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    pub const fn me(&self) -> NodeId {
        self.me
    }

    /// Returns this node's entry in the configuration.
    pub fn own(&self) -> &Member {
        self.configuration.get(self.me).expect("a view is that of a member")
    }

    /// All names (`host:port`), in the order of the ids.
    pub fn names(&self) -> Vec<String> {
        self.configuration.names()
    }

    pub fn name(&self, node: NodeId) -> &str {
        self.configuration.get(node).map_or("a former member", |member| &member.name)
    }

    /// Returns the address at which others reach a member.
    ///
    /// # Panics
    /// If `node` is not a member.
    pub fn address(&self, node: NodeId) -> &MemberAddress {
        &self.addresses[&node]
    }

    pub fn addresses(&self) -> impl Iterator<Item = &MemberAddress> {
        self.addresses.values()
    }

    pub const fn len(&self) -> usize {
        self.configuration.members.len()
    }

    /// Returns the maximum number of links with other members: one in each direction, plus the old links that these
    /// replace.
    pub const fn links_reserved(&self) -> usize {
        4 * self.len()
    }

    /// Always false, because this node is a member.
    pub const fn is_empty(&self) -> bool {
        self.configuration.members.is_empty()
    }

    /// Returns the size of a majority of the voters.
    pub fn quorum(&self) -> usize {
        self.configuration.voters().count() / 2 + 1
    }

    /// Returns the ids of all members, in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.configuration.members.iter().map(|member| member.id)
    }

    /// Returns the ids of all members except this node.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.ids().filter(|node| *node != self.me)
    }

    /// Returns the hash of the founders' names, so clusters with different founders have different ids.
    pub const fn cluster_id(&self) -> u64 {
        self.configuration.cluster
    }
}

#[cfg(test)]
mod tests {
    use super::{
        address::{LINK_LOCAL, MANY, NO_NAME},
        *,
    };
    use crate::address::{AddressError, without_password};

    fn form(advertise: &str, peers: &[&str]) -> Result<Members, MembersError> {
        let peers: Vec<String> = peers.iter().map(|peer| (*peer).to_owned()).collect();
        Members::form(advertise, &peers)
    }

    #[test]
    fn all_nodes_agree_on_ids_and_on_the_cluster() {
        let a = form("localhost:9000", &["localhost:9001", "127.0.0.1:9002"]).expect("valid");
        let b = form("[::1]:9001", &["LOCALHOST:9002", "localhost:9000"]).expect("valid");
        assert_eq!(a.names(), ["localhost:9000", "localhost:9001", "localhost:9002"]);
        assert_eq!(a.names(), b.names());
        assert_eq!(a.cluster_id(), b.cluster_id());
        assert_eq!((a.me(), b.me()), (NodeId(0), NodeId(1)));
        assert_eq!(a.peers().collect::<Vec<_>>(), [NodeId(1), NodeId(2)]);
        assert_eq!(b.peers().collect::<Vec<_>>(), [NodeId(0), NodeId(2)]);
        assert_eq!(b.name(NodeId(2)), "localhost:9002");
        assert_eq!(b.address(NodeId(1)), &MemberAddress::Ip(([127, 0, 0, 1], 9001).into()));
        assert_eq!((a.len(), a.quorum(), a.is_empty()), (3, 2, false));
    }

    #[test]
    fn ids_follow_the_names_even_where_ports_differ_in_length() {
        let members = form("localhost:9999", &["localhost:10000", "127.0.0.9:1"]).expect("valid");
        assert_eq!(members.names(), ["127.0.0.9:1", "localhost:10000", "localhost:9999"]);
        assert_eq!(members.me(), NodeId(2));
        assert_eq!(members.address(NodeId(0)), &MemberAddress::Ip(([127, 0, 0, 9], 1).into()));
        assert_eq!(members.address(NodeId(1)).port(), 10000);
    }

    #[test]
    fn majorities() {
        let quorum_of = |count: u16| {
            let peers: Vec<String> =
                (1..count).map(|n| format!("localhost:{}", 9000 + n)).collect();
            Members::form("localhost:9000", &peers).expect("valid").quorum()
        };
        assert_eq!([1, 2, 3, 4, 5].map(quorum_of), [1, 2, 2, 3, 3]);
        assert_eq!(quorum_of(64), 33);
    }

    #[test]
    fn other_members_make_another_cluster() {
        let ids = [
            Members::single(9000).cluster_id(),
            form("localhost:9000", &["localhost:9001"]).expect("valid").cluster_id(),
            form("localhost:9000", &["localhost:9002"]).expect("valid").cluster_id(),
        ];
        assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids[0] != ids[2]);
        assert_eq!(form("127.0.0.1:9000", &[]), Ok(Members::single(9000)));
    }

    #[test]
    fn all_nodes_can_be_given_one_list() {
        let list = ["127.0.0.1:9000", " localhost:9001", "9002 "];
        for (node, spelling) in ["localhost:9000", "[::1]:9001", "9002"].into_iter().enumerate() {
            let members = form(spelling, &list).expect("valid");
            assert_eq!(members.names(), ["localhost:9000", "localhost:9001", "localhost:9002"]);
            assert_eq!(members.me().index(), node);
        }
    }

    #[test]
    fn a_node_is_listed_once_in_whatever_spelling() {
        for (list, twice, name) in [
            (["localhost:9001", "127.0.0.1:9001"], "127.0.0.1:9001", "localhost:9001"),
            (
                ["localhost:9000", "[::ffff:7f00:1]:09000"],
                "[::ffff:7f00:1]:09000",
                "localhost:9000",
            ),
        ] {
            let text = form("localhost:9000", &list).map_err(|error| error.to_string());
            let expected =
                format!("peer {twice:?} is listed twice (as {name}); list each node once");
            assert_eq!(text, Err(expected));
        }
    }

    #[test]
    fn malformed_addresses_say_what_is_wrong() {
        for (address, problem) in [
            ("", AddressError::NoHost),
            ("localhost", AddressError::NoPort),
            ("::1:9000", AddressError::Bare),
            ("localhost:65536", AddressError::Port),
            ("redis://:secret@localhost:9000", AddressError::TooMuch),
        ] {
            let shown = without_password(address).to_owned();
            let expected = MembersError::BadAddress { address: shown, problem };
            assert_eq!(form(address, &[]), Err(expected.clone()));
            assert!(expected.to_string().contains("expected host:port"));
        }
    }

    #[test]
    fn each_host_has_one_name_however_it_is_written() {
        for (spellings, name) in [
            (&["db1:9000", "DB1.:09000", " Db1:9000 "][..], "db1:9000"),
            (&["db1.example.com:1", "DB1.EXAMPLE.com.:1"], "db1.example.com:1"),
            (&["10.0.0.1:9000", "[::ffff:a00:1]:9000", "[::ffff:10.0.0.1]:9000"], "10.0.0.1:9000"),
            (&["[2001:DB8::0:1]:9000", "[2001:db8:0::1]:9000"], "[2001:db8::1]:9000"),
            (&["localhost.:9000", "127.0.0.1:9000", "[::1]:9000"], "localhost:9000"),
            (&["127.0.0.2:9000"], "127.0.0.2:9000"),
        ] {
            for spelling in spellings {
                let address = MemberAddress::parse(spelling).expect(spelling);
                assert_eq!(address.to_string(), name, "{spelling}");
                assert_eq!(address.is_loopback(), name.contains("127.") | name.contains("local"));
                assert_eq!(MemberAddress::parse(name), Ok(address), "{name}");
            }
        }
    }

    #[test]
    fn hosts_of_a_network_are_sorted_by_name_too() {
        let list = ["db2:9000", "DB10:9000", "db1.:9000"];
        for (own, id) in [("db1:9000", 1), ("db10.:9000", 0), ("Db2:9000", 2)] {
            let members = form(own, &list).expect("valid");
            assert_eq!(members.names(), ["db10:9000", "db1:9000", "db2:9000"]);
            assert_eq!(members.me(), NodeId(id), "{own}");
        }
    }

    #[test]
    fn what_is_not_one_machine_for_all_is_refused() {
        let long = format!("{}:9000", ["a"; 128].join("."));
        let label = format!("{}:9000", "a".repeat(64));
        for (address, expected) in [
            ("0.0.0.0:9000", MANY),
            ("[::]:9000", MANY),
            ("224.0.0.1:9000", MANY),
            ("[ff02::1]:9000", MANY),
            ("[fe80::1]:9000", LINK_LOCAL),
            ("[fe80::1%eth0]:9000", LINK_LOCAL),
            ("db1..example:9000", NO_NAME),
            (&long, NO_NAME),
            (&label, NO_NAME),
        ] {
            let expected = MembersError::NoMember { address: address.to_owned(), why: expected };
            assert_eq!(form("localhost:1", &[address]), Err(expected));
        }
    }

    #[test]
    fn the_number_of_members_has_a_limit() {
        let peers: Vec<String> = (0..64).map(|n| format!("localhost:{}", 9001 + n)).collect();
        assert_eq!(
            Members::form("localhost:9000", &peers),
            Err(MembersError::TooMany { count: 65 })
        );
        assert_eq!(Members::form("localhost:9000", &peers[1..]).map(|all| all.len()), Ok(64));
    }
}

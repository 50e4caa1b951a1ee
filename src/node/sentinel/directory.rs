//! Where clients reach the members, and their sentinel ports.
//!
//! That is the address which a member advertises to clients, or else the one it has among the members. Host names
//! are passed on as they are, since certificates name them. Members of earlier releases, and those without the port,
//! tell nothing: they are named when they lead, but are no sentinels.

use std::{collections::BTreeMap, net::IpAddr};

use base::{
    members::{MemberAddress, Members},
    record::NodeId,
};

/// What a member has told.
#[derive(Clone, Debug, Hash)]
pub(super) struct Contact {
    /// The run of the member that has told it.
    pub(super) incarnation: u64,
    /// Its sentinel port.
    pub(super) port: u16,
    pub(super) advertise: Option<MemberAddress>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Directory {
    /// The name that clients ask for.
    pub(super) name: Box<str>,
    pub(super) own: Contact,
    peers: BTreeMap<NodeId, Contact>,
}

impl Directory {
    pub(super) const fn new(name: Box<str>, own: Contact) -> Self {
        Self { name, own, peers: BTreeMap::new() }
    }

    pub(super) fn insert(&mut self, member: NodeId, contact: Contact) {
        self.peers.insert(member, contact);
    }

    /// Forgets former members, and what other incarnations of this one have told.
    pub(super) fn drop_outdated(&mut self, member: NodeId, incarnation: u64, members: &Members) {
        self.peers.retain(|id, contact| {
            members.map().get(*id).is_some()
                && (*id != member || contact.incarnation == incarnation)
        });
    }

    pub(super) fn sentinel_port(&self, member: NodeId) -> Option<u16> {
        self.peers.get(&member).map(|contact| contact.port)
    }

    /// Host and port of a member, for a client that has `reached` this node at that address. A former member
    /// has this node's.
    pub(super) fn address(
        &self,
        member: NodeId,
        members: &Members,
        reached: IpAddr,
    ) -> (String, u16) {
        let member = if members.map().get(member).is_some() { member } else { members.me() };
        let contact =
            if member == members.me() { Some(&self.own) } else { self.peers.get(&member) };
        let advertised = contact.and_then(|contact| contact.advertise.as_ref());
        let address = advertised.unwrap_or_else(|| members.address(member));
        // Such a member runs on this machine, and the client on another.
        let is_local = advertised.is_none() && address.is_loopback();
        let host = match address {
            MemberAddress::Ip(_) if is_local && !reached.is_loopback() => reached.to_string(),
            MemberAddress::Ip(address) => address.ip().to_string(),
            MemberAddress::Name(host, _) => host.to_string(),
        };
        (host, address.port())
    }
}

//! The address at which clients reach a member.

use std::net::IpAddr;

use base::{members::MemberAddress, record::NodeId};

crate::messages! {
    /// One port of a member, as it is announced to clients.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Contact {
        pub member: NodeId,
        /// Whether the operator has configured the address. If so, every client gets it unchanged.
        pub is_advertised: bool,
        pub address: MemberAddress,
    }
}

impl Contact {
    /// Returns the host to announce to a client that connected to this node at the address `reached`. An IPv6 address
    /// has no brackets.
    pub fn host(&self, reached: IpAddr) -> String {
        // A member with a loopback address runs on this machine, but the client may be on another.
        let is_local = !self.is_advertised && self.address.is_loopback();
        match &self.address {
            MemberAddress::Ip(_) if is_local && !reached.is_loopback() => reached.to_string(),
            MemberAddress::Ip(address) => address.ip().to_string(),
            MemberAddress::Name(host, _) => host.to_string(),
        }
    }
}

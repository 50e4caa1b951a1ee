//! The address at which clients reach a member, and the encoding of lists of such addresses.
//!
//! ```text
//!  member u16, advertised u8, size u16, "HOST:PORT"
//! ```

use std::net::IpAddr;

use super::fields::{Body, Fields};
use base::{
    members::{MEMBERS_MAX, MemberAddress},
    record::NodeId,
};

/// One port of a member, as it is announced to clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Contact {
    pub member: NodeId,
    pub address: MemberAddress,
    /// Whether the operator has configured this address. If so, every client gets it unchanged.
    pub is_advertised: bool,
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

    /// Appends this contact to an encoded list.
    pub fn encode(&self, list: &mut Vec<u8>) {
        let address = self.address.to_string();
        Body::of(list).node(self.member).flag(self.is_advertised).sized(address.as_bytes());
    }

    /// Decodes a list. Returns `None` if it is malformed, or has more entries than a cluster can have members.
    pub fn decode_all(list: &[u8]) -> Option<Vec<Self>> {
        let (mut fields, mut all) = (Fields::of(list), Vec::new());
        while !fields.is_empty() && all.len() < MEMBERS_MAX {
            let (member, is_advertised) = (fields.node()?, fields.flag()?);
            let address = MemberAddress::decode(fields.sized()?)?;
            all.push(Self { member, address, is_advertised });
        }
        fields.is_empty().then_some(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_reads_back_unless_it_is_cut_or_too_long() {
        let contact = |(member, text): (u16, &str)| Contact {
            member: NodeId(member),
            address: MemberAddress::parse(text).expect("valid"),
            is_advertised: member == 1,
        };
        let all = [(0, "localhost:7000"), (1, "db1:7001"), (300, "[2001:db8::1]:7")].map(contact);
        let (mut list, mut ends) = (Vec::new(), vec![0]);
        for one in &all {
            one.encode(&mut list);
            ends.push(list.len());
        }
        for size in 0..=list.len() {
            let whole = ends.iter().position(|end| *end == size);
            let read = list.get(..size).and_then(Contact::decode_all);
            assert_eq!(read.as_deref(), whole.and_then(|count| all.get(..count)), "{size}");
        }
        assert_eq!(Contact::decode_all(&list.repeat(MEMBERS_MAX / 3 + 1)), None);
    }
}

//! Versions of the protocol, and the end of a hello, which tells them.
//!
//! ```text
//!  version 9    the founders, one a line; from later releases also an empty line and "NEWEST ADDRESS"
//!  version 10   newest version u16, size of the address u16, address, map
//! ```
//! Releases of version 9 refuse any other, and use the lines only in messages. So a hello is of that
//! version until the members have changed. From version 11 on a line follows the founders: "#", the
//! identity of the cluster or 0, and the directory ids, all in hexadecimal.

use base::{
    members::{ClusterIdentity, Map, MemberAddress, Members, Provenance},
    record::fields::{Body, Fields},
};

/// The newest version. What it adds is used once all members speak it.
pub const PROTOCOL: u16 = 12;

/// The first version in which tombstones are removed while a member is away.
pub const PROTOCOL_WITH_HORIZON: u16 = 12;

/// The first version in which a cluster has an identity, and members tell each other their addresses and
/// the state of their users. It has no frames from kind 69 on.
pub const PROTOCOL_WITH_IDENTITY: u16 = 11;

/// The first version in which members can change. It has no frames from kind 65 on.
pub const PROTOCOL_WITH_MAPS: u16 = 10;

/// The oldest version, which has no frames from kind 57 on.
pub const PROTOCOL_OLDEST: u16 = 9;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// The newest version that the dialer speaks.
    pub newest: u16,
    /// Where it is reached.
    pub address: Option<MemberAddress>,
    /// Its members, for messages.
    pub names: Vec<String>,
    /// None in epoch 1.
    pub map: Option<Map>,
    pub provenance: Provenance,
}

impl Greeting {
    /// The version of a node's hello, and its end.
    pub fn encode(members: &Members, provenance: &Provenance) -> (u16, Vec<u8>) {
        let address = members.address(members.me()).to_string();
        if members.map().is_first() {
            let identity = provenance.identity.map_or(0, ClusterIdentity::to_bits);
            let numbers = std::iter::once(&identity).chain(&provenance.directory_ids);
            let numbers: Vec<String> = numbers.map(|number| format!("{number:x}")).collect();
            let (names, numbers) = (members.names().join("\n"), numbers.join(" "));
            return (
                PROTOCOL_OLDEST,
                format!("{names}\n#{numbers}\n\n{PROTOCOL} {address}").into(),
            );
        }
        let mut out = Vec::new();
        Body::of(&mut out).u16(PROTOCOL).sized(address.as_bytes()).rest(&members.map().encode());
        (PROTOCOL_WITH_MAPS, out)
    }

    pub fn decode(version: u16, bytes: &[u8]) -> Option<Self> {
        if version == PROTOCOL_WITH_MAPS {
            let mut fields = Fields::of(bytes);
            let (newest, address) = (fields.u16()?, MemberAddress::decode(fields.sized()?));
            let map = Map::decode(fields.rest()?)?;
            let identity = ClusterIdentity::from_bits(map.formed);
            let provenance = Provenance { identity, directory_ids: Vec::new() };
            return Some(Self { newest, address, names: map.names(), map: Some(map), provenance });
        }
        let text = String::from_utf8_lossy(bytes);
        let (names, more) = text.split_once("\n\n").unwrap_or((&text, ""));
        let (newest, address) = more.split_once(' ').unwrap_or_default();
        let (names, numbers) = names.split_once("\n#").unwrap_or((names, "0"));
        let mut numbers = numbers.split(' ').map(|number| u64::from_str_radix(number, 16).ok());
        let identity = ClusterIdentity::from_bits(numbers.next()??);
        Some(Self {
            provenance: Provenance { identity, directory_ids: numbers.collect::<Option<_>>()? },
            newest: newest.parse().unwrap_or(version),
            address: MemberAddress::decode(address.as_bytes()),
            names: names.split('\n').map(str::to_owned).collect(),
            map: None,
        })
    }
}

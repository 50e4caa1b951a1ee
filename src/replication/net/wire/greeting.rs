//! The greeting: the last part of a hello, which announces the dialer's version.
//!
//! ```text
//!  the names of the members, one per line
//!  "#", the identity of the cluster or 0, and the directory ids, all in hexadecimal
//!  an empty line, and "NEWEST ADDRESS"
//!  once the members have changed: a zero byte and the configuration, and none of the first two
//! ```
//!
//! Releases before Raft can parse this, and refuse the hello because of its version. Their own hellos have version 9,
//! without the second and third parts, or version 10: the newest version as u16, the address preceded by its size as
//! u16, and the configuration.

use base::{
    members::{ClusterIdentity, Configuration, MemberAddress, Members, Provenance},
    protocol::Protocol,
    record::fields::Fields,
};

/// The number that every hello carries. It identifies the layout of a hello; the greeting announces the version.
pub const PROTOCOL: u16 = 13;
/// The versions of the two releases before Raft. Their hellos are decoded only to explain the refusal.
pub const PROTOCOL_FIRST: Protocol = Protocol(9);
const PROTOCOL_WITH_CONFIGURATIONS: u16 = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// The newest version that the dialer speaks.
    pub newest: Protocol,
    /// The address at which the dialer can be reached.
    pub address: Option<MemberAddress>,
    /// The names of the members of the dialer's cluster, for error messages.
    pub names: Vec<String>,
    /// The dialer's configuration; `None` in epoch 1.
    pub configuration: Option<Configuration>,
    pub provenance: Provenance,
}

impl Greeting {
    /// Encodes the last part of this node's hello.
    pub fn encode(newest: Protocol, members: &Members, provenance: &Provenance) -> Vec<u8> {
        let identity = provenance.identity.map_or(0, ClusterIdentity::to_bits);
        let numbers: Vec<String> = std::iter::once(&identity)
            .chain(&provenance.directory_ids)
            .map(|number| format!("{number:x}"))
            .collect();
        let (names, numbers, address) =
            (members.names().join("\n"), numbers.join(" "), members.address(members.me()));
        if members.configuration().is_first() {
            return format!("{names}\n#{numbers}\n\n{newest} {address}").into();
        }
        [format!("\n\n{newest} {address}\0").into(), members.configuration().encode()].concat()
    }

    pub fn decode(version: u16, bytes: &[u8]) -> Option<Self> {
        if version == PROTOCOL_WITH_CONFIGURATIONS {
            let mut fields = Fields::of(bytes);
            return Self::with_configuration(fields.u16()?, fields.sized()?, fields.rest()?);
        }
        let mut parts = bytes.splitn(2, |byte| *byte == 0);
        let text = String::from_utf8_lossy(parts.next()?);
        let (names, more) = text.split_once("\n\n").unwrap_or((&text, ""));
        let (newest, address) = more.split_once(' ').unwrap_or_default();
        let newest = newest.parse().unwrap_or(version);
        if let Some(configuration) = parts.next() {
            return Self::with_configuration(newest, address.as_bytes(), configuration);
        }
        let (names, numbers) = names.split_once("\n#").unwrap_or((names, "0"));
        let mut numbers = numbers.split(' ').map(|number| u64::from_str_radix(number, 16).ok());
        let identity = ClusterIdentity::from_bits(numbers.next()??);
        Some(Self {
            provenance: Provenance { identity, directory_ids: numbers.collect::<Option<_>>()? },
            newest: Protocol(newest),
            address: MemberAddress::decode(address.as_bytes()),
            names: names.split('\n').map(str::to_owned).collect(),
            configuration: None,
        })
    }

    fn with_configuration(newest: u16, address: &[u8], configuration: &[u8]) -> Option<Self> {
        let configuration = Configuration::decode(configuration)?;
        let provenance = Provenance {
            identity: ClusterIdentity::from_bits(configuration.formed),
            directory_ids: Vec::new(),
        };
        Some(Self {
            newest: Protocol(newest),
            address: MemberAddress::decode(address),
            names: configuration.names(),
            configuration: Some(configuration),
            provenance,
        })
    }
}

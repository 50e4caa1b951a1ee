//! A node's settings, and the checks that involve more than one of them.
//!
//! Invariants: a node with peers has a fixed port, which they know. A node that other machines can reach requires
//! authentication, unless its operator has declared the network trusted.

mod acl;
mod password;
mod protection;
mod watched;
pub(crate) mod watcher;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

pub use acl::DeclaredUsers;
pub use password::Password;
pub use protection::Protection;
pub use watched::WatchedFiles;

use base::members::{MemberAddress, Members, MembersError};

/// When a write counts as durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fsync {
    /// Once it is synced (`fdatasync`), so that it survives a power failure.
    #[default]
    Always,
    /// Once it is written (`write`), so that it survives the end of the process. It is synced within about a second.
    EverySec,
}

/// The addresses of a node and of its peers, before validation.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddressOptions<'a> {
    /// The node's port, or 0 to let the system pick one.
    pub port: u16,
    /// The addresses to listen on besides localhost. Port 0 in an address stands for `port`.
    pub listen: &'a [SocketAddr],
    /// The address at which peers reach this node. The default is localhost with `port`.
    pub advertise: Option<&'a str>,
    pub peers: &'a [String],
    pub protection: Protection,
}

/// The validated addresses and members of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    port: u16,
    listen: Vec<SocketAddr>,
    /// `None` for a single node whose port the system will pick, because a member's name includes its port.
    members: Option<Members>,
}

impl Config {
    /// # Errors
    /// If the members could not form a cluster, or anybody on the network could read and change the data.
    pub fn new(options: AddressOptions<'_>) -> Result<Self, ConfigError> {
        let AddressOptions { port, advertise, peers, protection, .. } = options;
        if port == 0 && !peers.is_empty() {
            return Err(ConfigError::PortUnknownToPeers);
        }
        let members = match advertise {
            Some(address) => Some(Members::form(address, peers)?),
            None if port == 0 => None,
            None => Some(Members::form(&format!("localhost:{port}"), peers)?),
        };
        let mut listen = options.listen.to_vec();
        let open = listen.iter().find(|address| !address.ip().is_loopback()).copied();
        if let Some(members) = &members {
            let (local, remote): (Vec<_>, Vec<_>) =
                members.addresses().partition(|address| address.is_loopback());
            if let Some(remote) = remote.first() {
                if open.is_none() {
                    return Err(ConfigError::NotReachable(remote.to_string()));
                }
                if let Some(local) = local.first() {
                    return Err(ConfigError::MixedLoopback {
                        local: local.to_string(),
                        remote: remote.to_string(),
                    });
                }
            }
            if let MemberAddress::Ip(own) = members.address(members.me())
                && own.ip().is_loopback()
                && own.ip() != IpAddr::V4(Ipv4Addr::LOCALHOST)
            {
                listen.push(SocketAddr::new(own.ip(), 0));
            }
        }
        match open {
            Some(open) if !protection.is_sufficient() => {
                Err(ConfigError::Unprotected(open.ip(), protection))
            }
            _ => Ok(Self { port, listen, members }),
        }
    }

    /// Returns the node's port, or 0 if the system is to pick one.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the addresses to listen on besides localhost. Port 0 in an address stands for the node's port.
    pub fn listen(&self) -> &[SocketAddr] {
        &self.listen
    }

    /// Returns the members, given the `port` on which the node actually listens.
    pub fn into_members(self, port: u16) -> Members {
        self.members.unwrap_or_else(|| Members::single(port))
    }

    /// Returns the initial members: this node and its peers. `None` if it has no peers.
    pub fn initial_members(&self) -> Option<&Members> {
        self.members.as_ref().filter(|members| members.len() > 1)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// One member is on loopback and another one is not.
    MixedLoopback {
        local: String,
        remote: String,
    },
    Members(MembersError),
    /// This member's address is not on loopback, but the node listens only on loopback.
    NotReachable(String),
    /// Other machines can reach this address, and the given protection is not sufficient.
    Unprotected(IpAddr, Protection),
    /// A node with peers has port 0.
    PortUnknownToPeers,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MixedLoopback { local, remote } => {
                write!(
                    f,
                    "{local} means a different node on each machine, and {remote} is not on this one; list "
                )?;
                write!(
                    f,
                    "all nodes, including this one, by the addresses at which the others reach them"
                )
            }
            Self::Members(error) => error.fmt(f),
            Self::NotReachable(name) => {
                write!(
                    f,
                    "{name} is not on loopback, but this node listens on loopback only, where no "
                )?;
                write!(
                    f,
                    "other machine can reach it; add --listen with an address of this machine, "
                )?;
                write!(f, "or --listen 0.0.0.0 for all of them")
            }
            Self::Unprotected(ip, has) => protection::explain(*ip, *has, f),
            Self::PortUnknownToPeers => {
                write!(f, "with port 0 the system picks a port, which peers can't know; ")?;
                write!(f, "choose a port, like 9000")
            }
        }
    }
}

impl std::error::Error for ConfigError {}

impl From<MembersError> for ConfigError {
    fn from(error: MembersError) -> Self {
        Self::Members(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUSTED: Protection = Protection { members: false, clients: false, trusts_network: true };

    fn peers() -> Vec<String> {
        vec!["localhost:9001".to_owned()]
    }

    #[test]
    fn a_node_is_localhost_unless_told_otherwise() {
        let options = AddressOptions { port: 9000, peers: &peers(), ..AddressOptions::default() };
        let config = Config::new(options).expect("valid");
        assert_eq!(config.listen(), []);
        let members = config.into_members(9000);
        assert_eq!(members.names(), ["localhost:9000", "localhost:9001"]);
        assert_eq!(members.name(members.me()), "localhost:9000");

        let config = Config::new(AddressOptions { advertise: Some("127.0.0.5:9100"), ..options })
            .expect("valid");
        assert_eq!(config.listen(), [SocketAddr::from(([127, 0, 0, 5], 0))]);
        let members = config.into_members(9000);
        assert_eq!(members.name(members.me()), "127.0.0.5:9100");
    }

    #[test]
    fn a_single_node_takes_the_port_that_the_system_picks() {
        let config = Config::new(AddressOptions::default()).expect("valid");
        assert_eq!((config.port(), config.listen()), (0, &[][..]));
        assert_eq!(config.into_members(4321).names(), ["localhost:4321"]);
    }

    #[test]
    fn peers_must_know_the_port() {
        for advertise in [None, Some("localhost:9000")] {
            let error = Config::new(AddressOptions {
                advertise,
                peers: &peers(),
                ..AddressOptions::default()
            });
            assert_eq!(error, Err(ConfigError::PortUnknownToPeers));
        }
    }

    #[test]
    fn members_elsewhere_must_reach_this_one_and_have_one_name_for_it() {
        let (remote, listen) = (["db2:9000".to_owned()], [SocketAddr::from(([10, 0, 0, 1], 0))]);
        let options = AddressOptions {
            port: 9000,
            listen: &listen,
            advertise: Some("db1:9000"),
            peers: &remote,
            protection: TRUSTED,
        };
        assert_eq!(Config::new(options).expect("valid").listen(), listen);
        let error = Config::new(AddressOptions { listen: &[], ..options });
        assert_eq!(error, Err(ConfigError::NotReachable("db1:9000".to_owned())));
        let error = Config::new(AddressOptions { advertise: None, ..options })
            .expect_err("localhost is no name for it");
        assert!(
            error.to_string().contains("localhost:9000 means a different node on each"),
            "{error}"
        );
        // Nodes that all run on one machine may still serve clients on other machines.
        assert!(
            Config::new(AddressOptions { advertise: None, peers: &peers(), ..options }).is_ok()
        );
    }

    #[test]
    fn whoever_opens_a_port_to_others_says_who_may_use_it() {
        let proven = Protection { members: true, clients: true, trusts_network: false };
        for (protection, fits) in [
            (Protection::default(), false),
            (Protection { clients: false, ..proven }, false),
            (Protection { members: false, ..proven }, false),
            (proven, true),
            (TRUSTED, true),
        ] {
            for (ip, is_open) in
                [("10.0.0.1", true), ("0.0.0.0", true), ("::", true), ("127.0.0.5", false)]
            {
                let listen = [SocketAddr::new(ip.parse().expect("valid"), 0)];
                let config = Config::new(AddressOptions {
                    port: 9000,
                    listen: &listen,
                    protection,
                    ..AddressOptions::default()
                });
                assert_eq!(config.is_ok(), fits || !is_open, "{ip} {protection:?}");
                let text = config.map_or_else(|error| error.to_string(), |_| String::new());
                let named = ["--secret-file", "--password-file"].map(|flag| text.contains(flag));
                let missing = [!protection.members, !protection.clients];
                assert!(text.is_empty() || named == missing, "{text}");
            }
        }
    }
}

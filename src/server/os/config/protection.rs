//! The authentication that a node needs before other machines may reach it.

use std::{fmt, net::IpAddr};

/// What protects a node from untrusted parties on its network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Protection {
    /// Whether nodes must prove that they are members, with the cluster secret or with certificates.
    pub members: bool,
    /// Whether clients need a password or a certificate.
    pub clients: bool,
    /// Whether the operator has declared the network private, so that no authentication is needed.
    pub trusts_network: bool,
}

impl Protection {
    /// Whether other machines may reach the node.
    pub(super) const fn is_sufficient(self) -> bool {
        self.trusts_network || self.members && self.clients
    }
}

/// Writes the error message that explains what protection a node that listens on `ip` lacks.
pub(super) fn explain(ip: IpAddr, has: Protection, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    writeln!(
        f,
        "other machines can reach {ip}, and anyone who does could read and change all data."
    )?;
    if !has.members {
        f.write_str(NODES)?;
    }
    if !has.clients {
        f.write_str(CLIENTS)?;
    }
    f.write_str(TRUST)
}

const NODES: &str = "
Let nodes prove that they are members. Make a secret once, and copy the file to all of them:
  quorate secret > cluster.secret          then add --secret-file cluster.secret
or use your own certificates:
  --tls-cert node.pem --tls-key node.key --tls-ca ca.pem
";

const CLIENTS: &str = "
Let clients log in with a password, the same on all nodes:
  (umask 077; head -c 24 /dev/urandom | base64 > client.password)
                                           then add --password-file client.password
or with certificates:
  --tls-clients required
";

const TRUST: &str = "
Or, if only machines that you trust are on this network, like a WireGuard or pod network:
  --trust-network";

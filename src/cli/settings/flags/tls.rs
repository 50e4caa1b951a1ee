//! The TLS flags of a node.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use os::tls::{ClientAuth, HostName, TlsFiles, TlsOptions};
use tool::Failure;

const HEADING: &str = "Encryption";

#[derive(Debug, Default, Args)]
pub(super) struct TlsFlags {
    /// Use TLS, with the cluster secret in this file
    ///
    /// It encrypts the links between nodes, and offers TLS to clients. The file is the same on all nodes. Create it
    /// with: quorate secret > FILE. A change reloads it.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[arg(conflicts_with_all = ["tls_cert", "tls_key", "tls_ca"])]
    secret_file: Option<PathBuf>,

    /// Add these names and IP addresses to the node's certificate
    ///
    /// Use it if clients connect through an alias or a load balancer, and do not send the server name (SNI).
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', help_heading = HEADING)]
    tls_names: Vec<HostName>,

    /// Use TLS, with this certificate instead of a secret
    ///
    /// This PEM file has the node's certificate, then any intermediates. It must name the host at which other nodes
    /// reach this one. A change reloads it, with its key and the CA.
    #[arg(long, value_name = "FILE", help_heading = HEADING, requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,

    /// The private key of --tls-cert
    #[arg(long, value_name = "FILE", help_heading = HEADING, requires = "tls_cert")]
    tls_key: Option<PathBuf>,

    /// The CA certificates for verifying nodes and clients
    ///
    /// If this file has intermediates of the node's certificate, the node sends them with its certificate.
    #[arg(long, value_name = "FILE", help_heading = HEADING, requires = "tls_cert")]
    tls_ca: Option<PathBuf>,

    /// Accept the nodes of shard 0 on these hosts
    ///
    /// Set it on a cluster that uses --tls-cert before you add it as a shard. Afterwards the cluster knows the hosts of
    /// all shards.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', help_heading = HEADING, requires = "tls_cert")]
    tls_shard_hosts: Vec<HostName>,

    /// Refuse clients without TLS, even those on this machine
    #[arg(long, help_heading = HEADING)]
    tls_only: bool,

    /// Ask clients for a certificate: optional or required
    ///
    /// The certificate's common name is the client's user name. Create one with: quorate certificate.
    #[arg(long, value_name = "WHICH", value_enum, help_heading = HEADING)]
    tls_clients: Option<ClientAuthFlag>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ClientAuthFlag {
    /// Clients may present a certificate, or log in with a password
    Optional,
    /// Clients must use TLS and present a certificate
    Required,
}

impl TlsFlags {
    /// Validates the flags and returns the TLS options, or `None` if the node has no TLS.
    pub(super) fn options(&self) -> Result<Option<TlsOptions>, Failure> {
        if !self.tls_names.is_empty() && self.secret_file.is_none() {
            let text = "--tls-names needs --secret-file; a certificate of --tls-cert must have all names itself";
            return Err(Failure::Refused(text.to_owned()));
        }
        if self.tls_names.len() > HostName::COUNT_MAX {
            return Err(Failure::Refused(format!(
                "--tls-names takes at most {} names; one like *.example.com stands for many",
                HostName::COUNT_MAX
            )));
        }
        if self.tls_shard_hosts.iter().any(HostName::is_wildcard) {
            return Err(Failure::Refused(
                "--tls-shard-hosts takes no wildcard; name each host".to_owned(),
            ));
        }
        let own = [&self.tls_cert, &self.tls_key, &self.tls_ca].map(Option::as_ref);
        let files = match (&self.secret_file, own) {
            (Some(secret), _) => TlsFiles::Secret(secret.clone()),
            (None, [Some(certificate), Some(key), Some(authorities)]) => TlsFiles::Provided {
                certificate: certificate.clone(),
                key: key.clone(),
                authorities: authorities.clone(),
            },
            _ if self.tls_only || self.tls_clients.is_some() => {
                let flag = if self.tls_only { "--tls-only" } else { "--tls-clients" };
                return Err(Failure::Refused(format!(
                    "{flag} needs --secret-file, or --tls-cert with --tls-key and --tls-ca"
                )));
            }
            _ => return Ok(None),
        };
        let client_auth = match self.tls_clients {
            None => ClientAuth::No,
            Some(ClientAuthFlag::Optional) => ClientAuth::Optional,
            Some(ClientAuthFlag::Required) => ClientAuth::Required,
        };
        Ok(Some(TlsOptions {
            files,
            only: self.tls_only,
            client_auth,
            names: self.tls_names.clone(),
            shard_hosts: self.tls_shard_hosts.clone(),
        }))
    }
}

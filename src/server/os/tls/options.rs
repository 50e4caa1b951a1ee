//! The TLS options that an operator sets.

use std::path::PathBuf;

use super::names::HostName;

/// The files and options of a node with TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    pub files: TlsFiles,
    /// Whether to refuse clients that do not use TLS.
    pub only: bool,
    pub client_auth: ClientAuth,
    /// Additional names for the certificate that is derived from a secret.
    pub names: Vec<HostName>,
    /// With the operator's own certificates: the hosts of the cluster that this one is to join as a shard.
    pub shard_hosts: Vec<HostName>,
}

/// Where a node's certificates come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsFiles {
    /// The certificates are derived from the cluster's secret in this file.
    Secret(PathBuf),
    /// The certificates are the operator's own, in PEM.
    Provided {
        /// The node's certificate, followed by any intermediates.
        certificate: PathBuf,
        key: PathBuf,
        /// The authorities that sign the certificates of nodes and clients.
        authorities: PathBuf,
    },
}

/// Whether clients are asked for a certificate. Its common name is their user name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    No,
    /// Clients may present a certificate.
    Optional,
    /// Clients must present a certificate, so they cannot connect without TLS.
    Required,
}

impl TlsFiles {
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        match self.clone() {
            Self::Secret(path) => vec![path],
            Self::Provided { certificate, key, authorities } => vec![certificate, key, authorities],
        }
    }
}

impl TlsOptions {
    /// Whether a client can prove who it is by a certificate.
    #[must_use]
    pub fn requests_client_certificates(&self) -> bool {
        self.client_auth != ClientAuth::No
    }

    /// Whether a client must present a certificate.
    #[must_use]
    pub fn needs_certificate(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    /// Whether clients that do not use TLS are refused.
    #[must_use]
    pub fn refuses_plain(&self) -> bool {
        self.only || self.needs_certificate()
    }
}

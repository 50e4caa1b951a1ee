//! What an operator chooses about TLS.

use std::path::PathBuf;

use super::names::HostName;

/// The files and choices of a node with TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    pub files: TlsFiles,
    /// Refuse clients that speak plain text.
    pub only: bool,
    pub ask_clients: AskClients,
    /// Further names for the certificate that follows from a secret.
    pub names: Vec<HostName>,
    /// With certificates of one's own: the hosts of the cluster that this one is to become a shard of.
    pub shard_hosts: Vec<HostName>,
}

/// Where a node's certificates come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsFiles {
    /// From the cluster's secret in this file.
    Secret(PathBuf),
    /// They are the operator's own, in PEM.
    Own {
        /// The node's certificate, then those between it and its authority.
        certificate: PathBuf,
        key: PathBuf,
        /// The authorities that sign the certificates of nodes and clients.
        authorities: PathBuf,
    },
}

/// Whether clients are asked for a certificate. Its common name is their user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AskClients {
    #[default]
    No,
    /// They may have one.
    Optional,
    /// They must have one, so none may speak plain text.
    Required,
}

impl TlsOptions {
    /// Whether a client can prove who it is by a certificate.
    #[must_use]
    pub fn asks_clients(&self) -> bool {
        self.ask_clients != AskClients::No
    }

    /// Whether a client must do so.
    #[must_use]
    pub fn needs_certificate(&self) -> bool {
        self.ask_clients == AskClients::Required
    }

    /// Whether clients that speak plain text are refused.
    #[must_use]
    pub fn refuses_plain(&self) -> bool {
        self.only || self.needs_certificate()
    }
}

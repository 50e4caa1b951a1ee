//! The part of a node's TLS that another thread needs for connections between nodes.

use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, Connection};

use super::{
    setup::Tls,
    verifier::{NodeVerifier, name_of},
};
use base::members::MemberAddress;

/// Why a link has failed, for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkError(pub String);

/// Dials other nodes and verifies their certificates, using the TLS files as they were loaded at one time.
#[derive(Clone, Debug)]
pub(crate) struct NodeTls {
    dials: Arc<ClientConfig>,
    verifier: Arc<NodeVerifier>,
}

impl NodeTls {
    pub(crate) fn of(tls: &Tls) -> Self {
        Self { dials: Arc::clone(&tls.dials), verifier: Arc::clone(&tls.node_verifier) }
    }

    /// Starts a TLS connection to a node.
    pub(crate) fn dial(&self, node: &MemberAddress) -> Result<Connection, LinkError> {
        let name =
            name_of(node).ok_or_else(|| LinkError("no certificate can name it".to_owned()))?;
        let connection = ClientConnection::new(Arc::clone(&self.dials), name);
        connection.map(Connection::from).map_err(|error| LinkError(error.to_string()))
    }

    /// Whether the other side has presented a certificate whose authority is still trusted.
    pub(crate) fn accepts(&self, connection: &Connection) -> bool {
        self.verifier.check_issuer(connection.peer_certificates().unwrap_or_default()).is_ok()
    }
}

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
pub struct Failed(pub String);

/// Dials other nodes and judges their certificates, by one reading of the files for TLS.
#[derive(Clone, Debug)]
pub(crate) struct NodeTls {
    dials: Arc<ClientConfig>,
    verifier: Arc<NodeVerifier>,
}

impl NodeTls {
    pub(crate) fn of(tls: &Tls) -> Self {
        Self { dials: Arc::clone(&tls.dials), verifier: Arc::clone(&tls.node_verifier) }
    }

    /// Begins the encryption of a connection to a node.
    pub(crate) fn dial(&self, node: &MemberAddress) -> Result<Connection, Failed> {
        let name = name_of(node).ok_or_else(|| Failed("no certificate can name it".to_owned()))?;
        let connection = ClientConnection::new(Arc::clone(&self.dials), name);
        connection.map(Connection::from).map_err(|error| Failed(error.to_string()))
    }

    /// Whether the other side has shown a certificate whose authority is still known.
    pub(crate) fn accepts(&self, connection: &Connection) -> bool {
        self.verifier.check_issuer(connection.peer_certificates().unwrap_or_default()).is_ok()
    }
}

//! Who may connect to a node, and how they prove who they are.

use std::io;

use crate::{
    config::{DeclaredUsers, Password, WatchedFiles, watcher::Sources},
    tls::TlsOptions,
};
use base::time::Now;
use node::{Access, ClusterOptions, Node, NodeConfig, SentinelOptions, UnixSocketOptions};

#[derive(Debug, Default)]
pub struct AccessOptions {
    pub access: Access,
    /// The password of the user `default`.
    pub password: Option<Password>,
    /// The file of that password, as it was before it was read.
    pub password_file: WatchedFiles,
    pub users: Option<DeclaredUsers>,
    /// See [`Node::reset_default_user`].
    pub resets_default_user: bool,
    /// See [`Node::enforce_login`].
    pub enforces_login: bool,
    /// Whether the declared users and the password replace all that is stored. See [`Node::replace_users`].
    pub replaces_users: bool,
    /// The TLS options. With TLS, a node must prove that it is a member ([`Access::members_prove`]).
    pub tls: Option<TlsOptions>,
    /// Whether a client's certificate is only verified, and does not log it in as a user.
    pub ignores_certificate_names: bool,
    /// The options of the Sentinel port. The listeners must include that port.
    pub sentinel: Option<SentinelOptions>,
    /// See [`Node::set_shared_port`]. The listeners must include that port.
    pub shared_port: Option<u16>,
    /// The options of the cluster port. The listeners must include that port.
    pub cluster: Option<ClusterOptions>,
    /// The options of the Unix socket. The listeners must include that socket.
    pub unix_socket: Option<UnixSocketOptions>,
}

impl AccessOptions {
    /// Returns a node with its credentials and its additional ports, to which the log can be replayed.
    pub(crate) fn new_node(&self, config: NodeConfig, now: Now, seed: [u8; 32]) -> Node {
        let mut node = Node::new(config, now);
        node.set_credentials(self.password.as_ref().map(Password::as_bytes), seed);
        if let Some(DeclaredUsers { path, users }) = self.users.clone() {
            node.set_acl_file(now, path, users);
        }
        if self.replaces_users {
            node.replace_users();
        }
        if self.resets_default_user {
            node.reset_default_user();
        }
        if let Some(options) = &self.sentinel {
            node.set_sentinel(options.clone());
        }
        if let Some(port) = self.shared_port {
            node.set_shared_port(port);
        }
        if let Some(options) = &self.cluster {
            node.set_cluster_port(options.clone());
        }
        if let Some(options) = &self.unix_socket {
            node.set_unix_socket(options.clone());
        }
        node
    }

    /// Must run after the log is replayed, and before the node gets clients.
    pub(crate) fn enforce_login(&self, node: &mut Node, now: Now) -> io::Result<()> {
        let applies = self.replaces_users || (self.enforces_login && self.needs_password());
        if applies && !self.resets_default_user {
            node.enforce_login(now).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Whether a client without a certificate needs a password.
    #[must_use]
    pub fn needs_password(&self) -> bool {
        self.password.is_some() || self.users.as_ref().is_some_and(DeclaredUsers::require_login)
    }

    pub(crate) fn files(&self) -> Sources {
        Sources {
            acl_file: self.users.as_ref().and_then(|users| users.path.clone()),
            password: self.password.clone(),
            password_file: self.password_file.clone(),
            tls: self.tls.clone(),
        }
    }

    pub(crate) fn sentinel_port(&self) -> Option<u16> {
        self.sentinel.as_ref().map(|options| options.port)
    }

    pub(crate) fn cluster_port(&self) -> Option<u16> {
        self.cluster.as_ref().map(|options| options.port)
    }

    /// Returns the access settings that the node needs, including those that TLS implies.
    pub(crate) fn of_node(&self) -> Access {
        let members_prove = self.access.members_prove || self.tls.is_some();
        let asks_certificates = !self.ignores_certificate_names
            && self.tls.as_ref().is_some_and(TlsOptions::requests_client_certificates);
        Access { members_prove, asks_certificates, ..self.access }
    }
}

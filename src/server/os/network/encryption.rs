//! What the sockets of a node need for TLS.

use rustls::pki_types::UnixTime;
use tracing::{info, warn};

use super::handshakes::Handshakes;
use crate::tls::{ExpiryWarnings, Link, Tls, TlsError, TlsOptions};
use base::{
    members::{MemberAddress, Members},
    record::NodeId,
    time::{Instant, Millis},
};

/// How often the certificates of connected clients are checked for expiry.
const EXPIRY_CHECK_EVERY: Millis = Millis(3_600_000);

pub(crate) struct Encryption {
    pub(super) options: TlsOptions,
    members: Members,
    /// The members of all shards.
    shards: Vec<MemberAddress>,
    pub(crate) tls: Tls,
    pub(super) handshakes: Handshakes,
    /// The plaintext from the last read of an encrypted link.
    pub(crate) plain: Vec<u8>,
    warnings: ExpiryWarnings,
    expiry_check_at: Instant,
}

impl Encryption {
    /// Reads the TLS files. Returns `None` if the node does not use TLS.
    pub(crate) fn of(
        options: Option<&TlsOptions>,
        members: &Members,
    ) -> Result<Option<Box<Self>>, TlsError> {
        let Some(options) = options else { return Ok(None) };
        Ok(Some(Box::new(Self {
            tls: Tls::read(options, members)?,
            options: options.clone(),
            members: members.clone(),
            shards: Vec::new(),
            handshakes: Handshakes::default(),
            plain: Vec::new(),
            warnings: ExpiryWarnings::default(),
            expiry_check_at: Instant::ZERO,
        })))
    }

    pub(crate) fn set_members(&mut self, members: &Members) {
        self.members.clone_from(members);
        self.tls.set_members(members);
    }

    pub(crate) fn set_shards(&mut self, members: Vec<MemberAddress>) {
        self.shards = members;
        self.tls.set_shard_hosts(&self.options, &self.shards);
    }

    pub(crate) fn is_member(&self, id: NodeId) -> bool {
        self.members.ids().any(|member| member == id)
    }

    /// Returns whether it is time to check the certificates of connected clients, and if so schedules the next check.
    pub(crate) fn take_expiry_check(&mut self, now: Instant) -> bool {
        let is_due = now >= self.expiry_check_at;
        if is_due {
            self.expiry_check_at = now + EXPIRY_CHECK_EVERY;
        }
        is_due
    }

    /// Warns if the client of this link has a certificate that expires soon.
    pub(crate) fn warn_of_expiry(&mut self, link: &Link) {
        let Some(certificate) = link.certificate() else { return };
        if let Some(warning) = self.warnings.on_used(certificate, UnixTime::now().as_secs()) {
            warn!("{warning}");
        }
    }

    /// Uses reloaded TLS files for new links.
    pub(crate) fn set_tls(&mut self, tls: Tls) {
        tls.set_members(&self.members);
        tls.set_shard_hosts(&self.options, &self.shards);
        self.tls = tls;
        info!("reloaded the TLS files; new connections use them");
    }
}

/// Test helpers: TLS settings for a node, and clients and peers that connect to it.
#[cfg(test)]
pub(crate) mod testing {
    use std::{
        io::{Read as _, Write as _},
        net::TcpStream,
        time::Duration,
    };

    use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

    use super::*;
    use crate::tls::{ClientAuth, Secret, TlsFiles, authorities, client_certificate, provider};
    use node::Proof;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

    pub(crate) fn encryption(secret: &Secret, members: &Members) -> Box<Encryption> {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().expect("a place for tests");
        let path = folder.path().join("secret");
        std::fs::write(&path, secret.text()).expect("a place for tests");
        let mode = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(&path, mode).expect("it is ours");
        let (files, client_auth) = (TlsFiles::Secret(path), ClientAuth::Optional);
        let options = TlsOptions {
            files,
            only: false,
            client_auth,
            names: Vec::new(),
            shard_hosts: Vec::new(),
        };
        Encryption::of(Some(&options), members).expect("valid").expect("there are options")
    }

    /// Wraps `stream` in a TLS client that presents a certificate for the user `name`.
    pub(crate) fn user(
        secret: &Secret,
        name: &str,
        stream: TcpStream,
    ) -> StreamOwned<ClientConnection, TcpStream> {
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
        let mut roots = RootCertStore::empty();
        let pem = authorities(std::slice::from_ref(secret)).expect("it signs");
        roots.add(CertificateDer::from_pem_slice(pem.as_bytes()).expect("valid")).expect("valid");
        let (own, key) = client_certificate(secret, name, 1).expect("it signs");
        let own = CertificateDer::from_pem_slice(own.as_bytes()).expect("valid");
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("valid");
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("there are some")
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![own], key)
            .expect("they match");
        let host = "localhost".try_into().expect("a name");
        StreamOwned::new(ClientConnection::new(config.into(), host).expect("valid"), stream)
    }

    /// Acts as another node: completes a TLS handshake with the member `members.me()`, and sends `bytes`.
    pub(crate) fn node(secret: &Secret, members: &Members, mut stream: &TcpStream, bytes: &[u8]) {
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
        let mut own = encryption(secret, members);
        let mut link = Link::dial(&own.tls, members.address(members.me())).expect("it has a name");
        let mut buffer = [0; 4096];
        while !link.is_open() {
            link.flush(&mut stream).expect("it is open");
            let count = stream.read(&mut buffer).expect("an answer");
            assert_ne!(count, 0, "refused");
            link.receive(&mut own.tls, &buffer[..count], &mut Vec::new()).expect("a member");
        }
        assert_eq!(link.send(bytes, &mut stream).expect("it is open"), bytes.len());
        stream.flush().expect("it is open");
        assert_eq!(link.proof(), Some(Proof::Member));
    }
}

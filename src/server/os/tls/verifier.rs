//! Checks that the other side of a link is a node of this cluster.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex},
};

use rustls::{
    CertificateError, DistinguishedName, Error, RootCertStore,
    client::{
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use base::members::{MemberAddress, Members};

/// Implements the methods with which a rustls verifier checks handshake signatures. The type needs a field `provider`.
#[macro_export]
macro_rules! verify_signatures {
    () => {
        $crate::verify_signatures!(verify_tls12_signature verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            self.provider.signature_verification_algorithms.supported_schemes()
        }
    };
    ($($verify:ident)+) => {$(
        fn $verify(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &self.provider.signature_verification_algorithms;
            rustls::crypto::$verify(message, certificate, signature, algorithms)
        }
    )+};
}

/// Verifies that a certificate belongs to another node.
///
/// Both sides must present a server certificate, so a client certificate is never accepted here.
#[derive(Debug)]
pub(super) struct NodeVerifier {
    provider: Arc<CryptoProvider>,
    authorities: RootCertStore,
    /// The hosts of all members, one of which a certificate must name. `None` if the authorities sign only for nodes of
    /// this cluster.
    hosts: Option<Mutex<Vec<ServerName<'static>>>>,
    /// The hosts of other shards, which are accepted too.
    shard_hosts: Mutex<Vec<ServerName<'static>>>,
}

impl NodeVerifier {
    /// Creates a verifier. With `members`, a certificate must name the host of one of them, because the authorities
    /// also sign for others. Without, host names are not checked.
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        authorities: RootCertStore,
        members: Option<&Members>,
    ) -> Self {
        let hosts = members.map(|members| members.addresses().flat_map(names_of).collect());
        Self { provider, authorities, hosts: hosts.map(Mutex::new), shard_hosts: Mutex::default() }
    }

    pub(super) fn set_members(&self, members: &Members) {
        if let Some(Ok(mut hosts)) = self.hosts.as_ref().map(Mutex::lock) {
            *hosts = members.addresses().flat_map(names_of).collect();
        }
    }

    pub(super) fn set_shard_hosts(&self, hosts: Vec<ServerName<'static>>) {
        if let Ok(mut shard_hosts) = self.shard_hosts.lock() {
            *shard_hosts = hosts;
        }
    }

    /// Returns all accepted hosts. The members come last, so that an error names one of them.
    fn hosts(&self) -> Vec<ServerName<'static>> {
        let lists = self.hosts.iter().flat_map(|hosts| [&self.shard_hosts, hosts]);
        lists.filter_map(|list| Some(list.lock().ok()?.clone())).flatten().collect()
    }

    /// Fails if the authority of a previously accepted certificate is not trusted any more.
    pub(super) fn check_issuer(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        let (certificate, intermediates) =
            chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        match self.check(certificate, intermediates, &self.hosts(), UnixTime::now()) {
            unknown @ Err(Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => unknown,
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Checks that a certificate belongs to a node with any of these names.
    pub(super) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        names: &[ServerName<'static>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.authorities,
            intermediates,
            now,
            algorithms,
        )?;
        if self.hosts.is_none() {
            return Ok(());
        }
        let mut outcome = Err(Error::General("there is no member".to_owned()));
        for name in names {
            outcome = verify_server_name(&certificate, name);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }
}

/// Returns the names that the certificate of a member may contain.
pub(super) fn names_of(member: &MemberAddress) -> Vec<ServerName<'static>> {
    let local = || ServerName::try_from("localhost").ok();
    match member {
        MemberAddress::Ip(address) if address.ip().is_loopback() => {
            local().into_iter().chain([ServerName::from(address.ip())]).collect()
        }
        MemberAddress::Ip(address) => vec![ServerName::from(address.ip())],
        MemberAddress::Name(host, _) => {
            ServerName::try_from(host.to_string()).into_iter().collect()
        }
    }
}

/// The name under which a member is dialed.
pub(super) fn name_of(member: &MemberAddress) -> Option<ServerName<'static>> {
    names_of(member).pop()
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let mut names = vec![server_name.to_owned()];
        if let ServerName::IpAddress(ip) = server_name
            && IpAddr::from(*ip).is_loopback()
        {
            names.extend(ServerName::try_from("localhost").ok());
        }
        self.check(end_entity, intermediates, &names, now).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for NodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let hosts = &self.hosts();
        self.check(end_entity, intermediates, hosts, now).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}

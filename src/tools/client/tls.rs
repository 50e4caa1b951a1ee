//! TLS for client connections: the trusted authorities and the client certificate, and error messages that
//! suggest a fix.

use std::{
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use os::tls::{
    ClientCertificate, Secret, bare_name, certificate_problem,
    files::{Authorities, certified_key},
    provider,
};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, Error, RootCertStore,
    client::{
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
    sign::SingleCertAndKey,
};
use tool::Failure;

/// The trusted authorities and the client certificate. The first fields have the meaning of the flags of that name.
#[derive(Clone, Debug, Default)]
pub struct TlsSettings {
    pub tls: bool,
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub sni: Option<String>,
    pub insecure: bool,
    /// The cluster's secret, from which the authorities are derived if there is no `cacert`.
    pub secret_file: Option<PathBuf>,
    /// The certificate of the node on this machine.
    pub local_cert: Option<PathBuf>,
}

impl TlsSettings {
    /// Returns whether any of the settings is given, each of which implies TLS.
    pub const fn are_set(&self) -> bool {
        self.tls
            || self.cacert.is_some()
            || self.secret_file.is_some()
            || self.cert.is_some()
            || self.sni.is_some()
            || self.insecure
    }
}

/// The TLS client configuration for the nodes of a cluster.
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ClientConfig>,
    /// The name to expect in the server's certificate, if it is not the host of the address.
    name: Option<String>,
    /// The certificate of the node on this machine, if it is known.
    local_cert: Option<CertificateDer<'static>>,
}

impl Tls {
    /// Builds the configuration from the settings, and reads the files that they name.
    pub fn new(settings: &TlsSettings) -> Result<Self, Failure> {
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_safe_default_protocol_versions().map_err(Failure::refused)?;
        let mut authorities = Authorities::default();
        let builder = match (&settings.cacert, &settings.secret_file) {
            _ if settings.insecure => {
                let verifier = Arc::new(NoVerification { provider: Arc::clone(&provider) });
                builder.dangerous().with_custom_certificate_verifier(verifier)
            }
            (Some(file), _) => {
                let roots;
                (authorities, roots) = Authorities::read(file).map_err(Failure::refused)?;
                builder.with_root_certificates(roots)
            }
            (None, Some(file)) => builder.with_root_certificates(roots_of_secret(file)?),
            (None, None) => builder.with_root_certificates(system_roots()?),
        };
        let config = match (&settings.cert, &settings.key) {
            (Some(cert), Some(key)) => {
                let own =
                    certified_key(cert, key, &authorities, &provider).map_err(Failure::refused)?;
                let now_s = UnixTime::now().as_secs();
                if let Some(warning) =
                    ClientCertificate::of(&own.cert, now_s).and_then(|own| own.warning(now_s))
                {
                    tracing::warn!("{}: {warning}", cert.display());
                }
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
            }
            (_, _) => builder.with_no_client_auth(),
        };
        // Without this certificate, a connection fails only if the name differs, and that error says what to do.
        let local_cert = settings.local_cert.as_ref().and_then(|file| {
            CertificateDer::from_pem_slice(os::text_file::read(file).ok()?.as_bytes()).ok()
        });
        Ok(Self { config: Arc::new(config), name: settings.sni.clone(), local_cert })
    }

    /// Returns the client state for a new TLS connection to `host`.
    pub(crate) fn connect(&self, host: &str) -> io::Result<ClientConnection> {
        // The zone of an IPv6 address is local to this machine, and not part of the server's name.
        let host = self.name.as_deref().unwrap_or(host).split('%').next().unwrap_or_default();
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            io::Error::other(format!("{host:?} is not a valid name for a certificate; use --sni"))
        })?;
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let local_cert = self.local_cert.as_ref().filter(|_| is_local && self.name.is_none());
        let name = local_cert.and_then(|cert| other_name(cert, &name)).unwrap_or(name);
        ClientConnection::new(Arc::clone(&self.config), name).map_err(io::Error::other)
    }
}

/// Returns a name that `cert` has, if it lacks `name`. Subcommands connect to localhost by default, for which few
/// authorities issue certificates.
fn other_name(cert: &CertificateDer<'_>, name: &ServerName<'_>) -> Option<ServerName<'static>> {
    let error = verify_server_name(&ParsedCertificate::try_from(cert).ok()?, name).err()?;
    let Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }) =
        error
    else {
        return None;
    };
    // Any label matches a wildcard.
    presented.iter().find_map(|name| ServerName::try_from(bare_name(name).replace('*', "any")).ok())
}

/// Returns the authorities of a cluster with the secret in `file`: those that `quorate ca` prints.
fn roots_of_secret(file: &Path) -> Result<RootCertStore, Failure> {
    let pem = Secret::read(file).and_then(|secrets| os::tls::authorities(&secrets));
    let (pem, mut store) = (pem.map_err(Failure::refused)?, RootCertStore::empty());
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        store.add(certificate.map_err(Failure::refused)?).map_err(Failure::refused)?;
    }
    Ok(store)
}

/// Returns the certificate authorities that this system trusts.
fn system_roots() -> Result<RootCertStore, Failure> {
    let mut store = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    // Skip unusable certificates: system stores have some that are not authorities, or that can't be parsed.
    store.add_parsable_certificates(found.certs);
    if store.is_empty() {
        let why = found.errors.first().map_or_else(String::new, |error| format!(" ({error})"));
        return Err(Failure::Refused(format!(
            "this system has no list of trusted certificate authorities{why}; give one with --cacert FILE"
        )));
    }
    Ok(store)
}

/// Gives a TLS error a readable message. Other errors are returned unchanged.
pub(crate) fn describe_io_error(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    match cause.map(describe) {
        Some(text) => io::Error::new(error.kind(), text),
        None => error,
    }
}

fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return describe_certificate_error(error),
        Error::InvalidMessage(_) => {
            "the server does not speak TLS at this port; leave out --tls, or use redis:// without the \
             second s"
        }
        Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => {
                "the server asks for a certificate; give one with --cert and --key"
            }
            AlertDescription::HandshakeFailure => {
                "the server has no TLS on this port, so leave out --tls; or it has no cipher in common with this client"
            }
            AlertDescription::CertificateExpired => "the --cert certificate has expired",
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate => {
                "the server refuses the --cert certificate; its log says why"
            }
            AlertDescription::DecryptError | AlertDescription::UnknownCA => {
                "the server does not trust the --cert certificate: a different CA signed it"
            }
            AlertDescription::ProtocolVersion => {
                "the server supports only TLS versions before 1.2, which are insecure"
            }
            alert => return format!("the server ended the TLS handshake: {alert:?}"),
        },
        error => return format!("TLS failed: {error}"),
    };
    text.to_owned()
}

fn describe_certificate_error(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the CA that signed the server's certificate is not trusted; give its certificate \
             with --cacert FILE (`quorate ca` prints that of a cluster), or with --source-cacert for the source \
             of import or compare"
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the server's certificate has expired; renew it, or correct the clock of this machine"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the server's certificate is not valid yet; correct the clocks of both machines"
        }
        CertificateError::NotValidForName => {
            "the server's certificate is for another name; use that name, or give it with --sni"
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| bare_name(name)).collect();
            let names = if names.is_empty() { "no name".to_owned() } else { names.join(", ") };
            return format!(
                "the server's certificate is for {names}, and not for {}; connect by a name that it has, or \
                 give one with --sni",
                expected.to_str()
            );
        }
        CertificateError::Revoked => "the server's certificate was revoked",
        error => return format!("the server's certificate {}", certificate_problem(error)),
    };
    text.to_owned()
}

/// A verifier that accepts every certificate, but still requires proof that the server has its private key.
#[derive(Debug)]
struct NoVerification {
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for NoVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    os::verify_signatures!();
}

#[cfg(test)]
mod tests;

//! Reads certificates and keys in PEM, as operators and their certificate authorities provide them.
//!
//! Each error names the file that must be changed.

use std::{path::Path, sync::Arc};

use rustls::{
    Error, RootCertStore,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::ParsedCertificate,
    sign::{CertifiedKey, SigningKey},
};

use super::{
    error::{Problem, TlsError},
    explain,
    x509::X509,
};
use crate::text_file::{self, FileError};

/// Maximum number of intermediates between a certificate and its root. rustls accepts no more.
const INTERMEDIATES_MAX: usize = 6;

/// Reads all certificates in a file. Fails if there is none.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = text_file::read(path).map_err(|error| unreadable(error, path))?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(Problem::NoCertificate { found: first_label(&text) }.of(path)),
        Err(_) => Err(Problem::BadPem("certificate").of(path)),
    }
}

/// The certificates in a file of authorities.
#[derive(Default)]
pub struct Authorities(pub(super) Vec<CertificateDer<'static>>);

impl Authorities {
    /// Reads the file. Returns its certificates, and the same ones as a store of trusted roots.
    pub fn read(path: &Path) -> Result<(Self, RootCertStore), TlsError> {
        let (all, mut roots) = (certificates(path)?, RootCertStore::empty());
        for (at, certificate) in all.iter().enumerate() {
            roots.add(certificate.clone()).map_err(|error| bad_certificate(at, &error).of(path))?;
        }
        Ok((Self(all), roots))
    }

    /// Adds missing intermediates to a chain, so that those who know only the root can verify it. Each certificate then
    /// follows the one that it signed, and those that signed none come last.
    fn complete(&self, chain: &mut Vec<CertificateDer<'static>>, provider: &CryptoProvider) {
        for at in 0..INTERMEDIATES_MAX {
            let Some(last) = chain.get(at).and_then(X509::parse) else { return };
            let issuers = chain[at + 1..].iter().chain(&self.0);
            let issuers = issuers.filter_map(|der| Some((der, X509::parse(der)?)));
            let issuers = issuers.filter(|(_, issuer)| last.is_signed_by(issuer, provider));
            // After a renewal a file may also contain the old certificate, so take the one that expires last.
            let Some((der, issuer)) = issuers.max_by_key(|(_, issuer)| issuer.end_s()) else {
                return;
            };
            if issuer.is_signed_by(&issuer, provider) || chain[..=at].contains(der) {
                return;
            }
            let der = der.clone();
            chain.retain(|other| *other != der);
            chain.insert(at + 1, der);
        }
    }
}

/// Reads a certificate and its key. Intermediates that its file lacks are taken from `authorities`.
pub fn certified_key(
    certificate: &Path,
    key_path: &Path,
    authorities: &Authorities,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let mut chain = certificates(certificate)?;
    let key = key(key_path, provider)?;
    let has_key = |der: &CertificateDer<'_>| {
        let public = ParsedCertificate::try_from(der)?.subject_public_key_info();
        Ok(key.public_key().is_none_or(|own| own == public))
    };
    let key_path = key_path.to_owned();
    let problem = match chain.iter().position(|der| has_key(der) == Ok(true)) {
        Some(0) => {
            authorities.complete(&mut chain, provider);
            return Ok(CertifiedKey::new(chain, key));
        }
        Some(at) => Problem::NotFirst { number: at + 1, key: key_path },
        None => match chain.first().map(has_key) {
            Some(Err(error)) => bad_certificate(0, &error),
            Some(Ok(_)) | None => {
                return Err(Problem::Mismatch {
                    key: key_path,
                    certificate: certificate.to_owned(),
                }
                .into());
            }
        },
    };
    Err(problem.of(certificate))
}

fn key(path: &Path, provider: &CryptoProvider) -> Result<Arc<dyn SigningKey>, TlsError> {
    let text = text_file::read_private(path).map_err(|error| unreadable(error, path))?;
    let has = |label: &str| text.contains(&format!("-----BEGIN {label}-----"));
    let problem = match PrivateKeyDer::from_pem_slice(text.as_bytes()) {
        Ok(der) => match provider.key_provider.load_private_key(der) {
            Ok(key) => return Ok(key),
            Err(_) => Problem::UnsupportedKey,
        },
        // `Proc-Type` is the header of OpenSSL's older format.
        Err(_) if has("ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") => {
            Problem::EncryptedKey
        }
        Err(_) if ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"].into_iter().any(has) => {
            Problem::BadPem("key")
        }
        Err(_) => Problem::NoKey { found: first_label(&text) },
    };
    Err(problem.of(path))
}

fn unreadable(error: FileError, path: &Path) -> TlsError {
    if error.is_not_text() { Problem::NotPem.of(path) } else { error.into() }
}

fn bad_certificate(at: usize, error: &Error) -> Problem {
    let reason = match error {
        Error::InvalidCertificate(problem) => explain::certificate_problem(problem),
        other => format!("can't be used: {other}"),
    };
    Problem::BadCertificate { number: at + 1, reason }
}

/// Returns the label of the first PEM block, such as `CERTIFICATE REQUEST`.
fn first_label(text: &str) -> Option<String> {
    const LEN_MAX: usize = 40;
    let (label, _) = text.split_once("-----BEGIN ")?.1.split_once("-----")?;
    let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b' ');
    (is_plain && label.len() <= LEN_MAX).then(|| label.to_owned())
}

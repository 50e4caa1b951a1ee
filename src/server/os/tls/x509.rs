//! Reads the fields of a certificate: its subject, its validity and its issuer.
//!
//! Nothing here decides whether a certificate is trusted; rustls does that.

use std::time::Duration;

use rustls::{crypto::CryptoProvider, pki_types::CertificateDer};
use x509_cert::{
    Certificate,
    der::{DateTime, Decode as _, Encode as _},
    name::Name,
};

/// Maximum number of characters of a name that are shown in a message.
const SHOWN_LEN_MAX: usize = 200;

/// A parsed certificate.
pub(super) struct X509(Certificate);

impl X509 {
    pub(super) fn parse(der: &CertificateDer<'_>) -> Option<Self> {
        Certificate::from_der(der).ok().map(Self)
    }

    /// Parses a list of certificates, skipping those that are malformed.
    pub(super) fn all(ders: &[CertificateDer<'_>]) -> impl Iterator<Item = Self> {
        ders.iter().filter_map(Self::parse)
    }

    pub(super) fn common_name(&self) -> Option<String> {
        let name = self.0.tbs_certificate().subject().common_name().ok()??;
        Some(String::from(name)).filter(|name| !name.is_empty())
    }

    /// Returns the subject's name, in quotes.
    pub(super) fn subject(&self) -> String {
        shown(self.0.tbs_certificate().subject())
    }

    /// Returns the issuer's name, in quotes.
    pub(super) fn issuer(&self) -> String {
        shown(self.0.tbs_certificate().issuer())
    }

    /// When the certificate becomes valid, in Unix seconds.
    pub(super) fn begin_s(&self) -> u64 {
        self.0.tbs_certificate().validity().not_before.to_unix_duration().as_secs()
    }

    /// When the certificate expires, in Unix seconds.
    pub(super) fn end_s(&self) -> u64 {
        self.0.tbs_certificate().validity().not_after.to_unix_duration().as_secs()
    }

    /// Whether both have the same name and key, as an authority has after a renewal.
    pub(super) fn has_same_subject_and_key(&self, other: &Self) -> bool {
        let [one, other] = [self, other].map(|certificate| certificate.0.tbs_certificate());
        one.subject() == other.subject()
            && one.subject_public_key_info() == other.subject_public_key_info()
    }

    pub(super) fn names_as_issuer(&self, issuer: &Self) -> bool {
        self.0.tbs_certificate().issuer() == issuer.0.tbs_certificate().subject()
    }

    /// Whether `issuer` signed this certificate. Two authorities can have the same name, so this checks the signature
    /// too.
    pub(super) fn is_signed_by(&self, issuer: &Self, provider: &CryptoProvider) -> bool {
        let key = issuer.0.tbs_certificate().subject_public_key_info();
        let (key, signature) = (key.subject_public_key.raw_bytes(), self.0.signature().raw_bytes());
        self.names_as_issuer(issuer)
            && self.0.tbs_certificate().to_der().is_ok_and(|signed| {
                let mut algorithms = provider.signature_verification_algorithms.all.iter();
                algorithms.any(|one| one.verify_signature(key, &signed, signature).is_ok())
            })
    }
}

fn shown(name: &Name) -> String {
    format!("{:?}", name.to_string().chars().take(SHOWN_LEN_MAX).collect::<String>())
}

/// Unix seconds as a date and time in UTC.
pub(super) fn date(at_s: u64) -> String {
    let at = DateTime::from_unix_duration(Duration::from_secs(at_s));
    at.map_or_else(|_| "at an unknown date".to_owned(), |at| at.to_string())
}

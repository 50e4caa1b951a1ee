//! The user that a client certificate names, and the warnings before it expires.

use std::collections::BTreeMap;

use rustls::pki_types::CertificateDer;

use super::x509::{X509, date};
use node::expiry_warning;

/// The placeholder user for a certificate without a common name. User names cannot contain spaces, so the client must
/// authenticate, like one whose user does not exist.
const NO_COMMON_NAME: &str = "(no common name)";
/// The interval between repeated warnings about one certificate, in seconds.
const WARN_EVERY_S: u64 = 24 * 60 * 60;
/// Maximum number of certificates that are warned about within `WARN_EVERY_S`.
const WARNED_MAX: usize = 100;

/// A client that has presented a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientCertificate {
    pub(super) user: Box<str>,
    /// The earliest expiry of any certificate in the client's chain, in Unix seconds.
    end_s: Option<u64>,
}

impl ClientCertificate {
    /// Reads a chain that was verified at `now_s`. Returns `None` if it is empty.
    #[must_use]
    pub fn of(chain: &[CertificateDer<'_>], now_s: u64) -> Option<Self> {
        let (own, intermediates) = chain.split_first()?;
        let own = X509::parse(own);
        let user = own.as_ref().and_then(X509::common_name);
        // Expired intermediates are ignored, because the verification can't have used them.
        let ends = X509::all(intermediates).map(|one| one.end_s()).filter(|end_s| *end_s > now_s);
        let end_s = ends.chain(own.map(|own| own.end_s())).min();
        Some(Self { user: user.as_deref().unwrap_or(NO_COMMON_NAME).into(), end_s })
    }

    /// Returns a warning for the log if the certificate expires soon.
    #[must_use]
    pub fn warning(&self, now_s: u64) -> Option<String> {
        let (user, end_s) = (&self.user, self.end_s?);
        let when = expiry_warning(end_s, now_s)?;
        Some(format!(
            "the client certificate of the user {user:?} {when} ({}); renew it",
            date(end_s)
        ))
    }
}

/// The client certificates that were warned about in the last day, and when.
#[derive(Debug, Default)]
pub struct ExpiryWarnings(BTreeMap<ClientCertificate, u64>);

impl ExpiryWarnings {
    /// Returns the warning for a certificate that is in use, if one is due.
    pub fn on_used(&mut self, certificate: &ClientCertificate, now_s: u64) -> Option<String> {
        let warning = certificate.warning(now_s)?;
        self.0.retain(|_, warned_s| warned_s.abs_diff(now_s) < WARN_EVERY_S);
        if self.0.len() >= WARNED_MAX || self.0.contains_key(certificate) {
            return None;
        }
        self.0.insert(certificate.clone(), now_s);
        Some(warning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_warned_of_once_a_day_in_its_last_two_weeks() {
        let day = |count: u64| count * WARN_EVERY_S;
        let certificate =
            |user: &str| ClientCertificate { user: user.into(), end_s: Some(day(20)) };
        let mut warnings = ExpiryWarnings::default();
        assert_eq!(warnings.on_used(&certificate("joe"), day(5)), None);
        let expected = "the client certificate of the user \"joe\" expires within 14 days \
                    (1970-01-21T00:00:00Z); renew it";
        assert_eq!(warnings.on_used(&certificate("joe"), day(6)).as_deref(), Some(expected));
        assert_eq!(warnings.on_used(&certificate("joe"), day(7) - 1), None);
        assert!(warnings.on_used(&certificate("joe"), day(7)).is_some());
        let others =
            (0..1000).filter_map(|n| warnings.on_used(&certificate(&n.to_string()), day(7)));
        assert_eq!(others.count(), WARNED_MAX - 1);
    }
}

//! Explains to the operator of this node why TLS with another machine has failed.

use rustls::{AlertDescription, CertificateError, Error, ExtendedKeyPurpose};

use super::x509::date;

/// Certificate errors for which rustls has no variant: the error's name in the webpki library, and an explanation.
const OTHER_ERRORS: [(&str, &str); 11] = [
    (
        "CaUsedAsEndEntity",
        "is a CA certificate (CA:TRUE); have the CA sign another one, or create it with \
         basicConstraints=CA:FALSE",
    ),
    ("EmptyEkuExtension", "has an empty list of extended key usages"),
    ("EndEntityUsedAsCa", "is signed by a certificate that is not a CA (it lacks CA:TRUE)"),
    ("ExtensionValueInvalid", "has an extension twice, or one that is malformed"),
    ("Malformed", "has a malformed name or extension"),
    ("Maximum", "has a chain that is too long or too complex to check"),
    ("NameConstraintViolation", "has a name that its CA may not sign (nameConstraints)"),
    ("PathLenConstraintViolated", "has more intermediates than a CA allows (pathlen)"),
    ("SignatureAlgorithmMismatch", "names two different algorithms for its signature"),
    (
        "UnsupportedCertVersion",
        "is X.509 version 1; sign it with an extension, such as subjectAltName",
    ),
    ("UnsupportedCriticalExtension", "has an unknown extension that is marked critical"),
];

/// The facts about a link that determine which advice to give.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkInfo {
    /// Whether certificates are derived from the cluster's secret.
    pub(super) by_secret: bool,
    /// Whether the other side is a node.
    pub(super) is_node: bool,
}

impl LinkInfo {
    /// A node with the operator's own certificate.
    pub(super) const PROVIDED_NODE: Self = Self { by_secret: false, is_node: true };
}

/// Returns the explanation for a link that failed with `error`.
pub(super) fn link_failure(error: &Error, LinkInfo { by_secret, is_node }: LinkInfo) -> String {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => match (by_secret, is_node) {
            (true, true) => "it has a different cluster secret; compare the files of --secret-file",
            (true, false) => {
                "its certificate is not from this cluster; create one with: quorate certificate"
            }
            (false, _) => "its certificate is not signed by a CA in the --tls-ca file",
        }
        .to_owned(),
        Error::InvalidCertificate(problem) => {
            format!("its certificate {}", certificate_problem(problem))
        }
        Error::NoCertificatesPresented => "it presented no certificate".to_owned(),
        Error::AlertReceived(alert) => of_alert(*alert, by_secret, is_node).to_owned(),
        Error::InvalidMessage(_) => "what it sends is not TLS".to_owned(),
        Error::PeerIncompatible(_) => {
            format!("it has no TLS version or cipher in common with this node ({error})")
        }
        _ => error.to_string(),
    }
}

/// What is wrong with a certificate, as the rest of a sentence that begins with "the certificate".
#[must_use]
pub fn certificate_problem(problem: &CertificateError) -> String {
    let clock = |what: &str, at_s: u64, now_s: u64| {
        let (at, now) = (date(at_s), date(now_s));
        format!("{what} {at}; if that is wrong, check the clocks: here it is {now}")
    };
    let text = match problem {
        CertificateError::ExpiredContext { time, not_after } => {
            return clock("expired", not_after.as_secs(), time.as_secs());
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            return clock("is valid only from", not_before.as_secs(), time.as_secs());
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| bare_name(name)).collect();
            let names = if names.is_empty() { "no host".to_owned() } else { names.join(" and ") };
            return format!(
                "is for {names}, not for {}; hosts count only in subjectAltName",
                expected.to_str()
            );
        }
        CertificateError::Other(other) => {
            let name = other.to_string();
            let known = OTHER_ERRORS.iter().find(|(known, _)| name.contains(known));
            return known
                .map_or_else(|| format!("can't be used: {name}"), |(_, text)| (*text).to_owned());
        }
        CertificateError::BadEncoding => "is damaged, or is not an X.509 certificate",
        CertificateError::Expired => "expires before it becomes valid",
        CertificateError::InvalidPurposeContext {
            required: ExtendedKeyPurpose::ClientAuth,
            ..
        } => "is not a client certificate (extended key usage clientAuth)",
        CertificateError::InvalidPurposeContext { .. } => {
            "is not a server certificate (extended key usage serverAuth)"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
            "is signed with an algorithm that is not supported, such as SHA-1 or MD5; sign it with SHA-256"
        }
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with a kind of key that is not supported; its CA needs RSA, ECDSA with P-256 or \
             P-384, or Ed25519"
        }
        other => return format!("can't be used: {other}"),
    };
    text.to_owned()
}

/// Extracts the host from a name as the library formats it: `DnsName("a")` or `IpAddress(127.0.0.1)`.
pub fn bare_name(name: &str) -> &str {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    inner.unwrap_or(name).trim_matches('"')
}

/// Explains an alert that the other side has sent.
const fn of_alert(alert: AlertDescription, by_secret: bool, is_node: bool) -> &'static str {
    match alert {
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::DecryptError => match (is_node, by_secret) {
            (true, true) => "it has a different cluster secret; compare the files of --secret-file",
            (true, false) => "it does not trust the CA of this node's certificate",
            (false, true) => {
                "it does not trust this node; give it the CA certificates that quorate ca prints and, if it knows \
                 the node by another name, add that with --tls-names"
            }
            (false, false) => "it does not trust this node's certificate",
        },
        AlertDescription::CertificateExpired => {
            "it considers this node's certificate expired; check both clocks"
        }
        AlertDescription::CertificateUnknown | AlertDescription::UnsupportedCertificate => {
            "it refuses this node's certificate"
        }
        AlertDescription::HandshakeFailure if is_node => {
            "it has no TLS; start it with the same --secret-file, or with --tls-cert"
        }
        AlertDescription::CertificateRequired => "it requires a certificate",
        AlertDescription::ProtocolVersion => "it has no TLS version in common with this node",
        _ => "it closed the connection",
    }
}

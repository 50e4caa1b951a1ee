//! Why TLS with another machine has failed, in words for the operator of this node.

use std::fmt::Write as _;

use rustls::{
    AlertDescription, CertificateError, Error,
    pki_types::{ServerName, UnixTime},
};
use x509_cert::der::DateTime;

/// Why a link has failed. `by_secret`: certificates follow from the cluster's secret. `is_node`: the other side is
/// a node.
pub(super) fn of(error: &Error, by_secret: bool, is_node: bool) -> String {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) if by_secret && !is_node => {
            "its certificate is not from this cluster; make one with: quorate certificate"
                .to_owned()
        }
        Error::InvalidCertificate(_) => of_certificate(error, by_secret),
        Error::NoCertificatesPresented => "it shows no certificate".to_owned(),
        Error::AlertReceived(alert) => of_alert(*alert, by_secret, is_node).to_owned(),
        Error::InvalidMessage(_) => "what it sends is not TLS".to_owned(),
        Error::PeerIncompatible(_) => {
            format!("it has no TLS version or cipher in common with this node ({error})")
        }
        _ => error.to_string(),
    }
}

/// What is wrong with a certificate.
pub(super) fn of_certificate(error: &Error, by_secret: bool) -> String {
    let Error::InvalidCertificate(problem) = error else { return error.to_string() };
    let clock = |what: &str, at: UnixTime, now: UnixTime| {
        let (at, now) = (date(at), date(now));
        format!(
            "its certificate {what} {at}; if that is wrong, look at the clocks: here it is {now}"
        )
    };
    match problem {
        CertificateError::UnknownIssuer | CertificateError::BadSignature if by_secret => {
            "it has another cluster secret; compare the files of --secret-file".to_owned()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not signed by an authority in the file of --tls-ca".to_owned()
        }
        CertificateError::ExpiredContext { time, not_after } => clock("expired", *not_after, *time),
        CertificateError::NotValidYetContext { time, not_before } => {
            clock("is valid only from", *not_before, *time)
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let mut text = String::from("its certificate is for ");
            let names: Vec<&str> = presented.iter().map(|name| plain(name)).collect();
            text.push_str(if names.is_empty() { "no host" } else { "" });
            text.push_str(&names.join(" and "));
            let _ = match expected {
                ServerName::DnsName(name) => write!(text, ", not for {}", name.as_ref()),
                ServerName::IpAddress(ip) => {
                    write!(text, ", not for {}", std::net::IpAddr::from(*ip))
                }
                _ => Ok(()),
            };
            text
        }
        CertificateError::InvalidPurposeContext { .. } | CertificateError::InvalidPurpose => {
            "its certificate is not one of a server (extended key usage serverAuth)".to_owned()
        }
        CertificateError::Other(other) if other.to_string().contains("UnsupportedCertVersion") => {
            "its certificate is of X.509 version 1; sign it with an extension, such as subjectAltName".to_owned()
        }
        other => format!("its certificate can't be used: {other}"),
    }
}

/// The host in a name as the library writes it: `DnsName("a")` or `IpAddress(127.0.0.1)`.
fn plain(name: &str) -> &str {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    inner.unwrap_or(name).trim_matches('"')
}

/// What the other side has refused.
const fn of_alert(alert: AlertDescription, by_secret: bool, is_node: bool) -> &'static str {
    match alert {
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::DecryptError => match (is_node, by_secret) {
            (true, true) => "it has another cluster secret; compare the files of --secret-file",
            (true, false) => "it does not know the authority of this node's certificate",
            (false, true) => {
                "it does not believe this node; give it the authorities that quorate ca prints"
            }
            (false, false) => "it does not believe this node's certificate",
        },
        AlertDescription::CertificateExpired => {
            "it finds this node's certificate expired; look at both clocks"
        }
        AlertDescription::CertificateUnknown | AlertDescription::UnsupportedCertificate => {
            "it refuses this node's certificate"
        }
        AlertDescription::HandshakeFailure if is_node => {
            "it has no TLS; start it with the same --secret-file, or with --tls-cert"
        }
        AlertDescription::CertificateRequired => "it wants a certificate",
        AlertDescription::ProtocolVersion => "it has no TLS version in common with this node",
        _ => "it has ended the connection",
    }
}

fn date(at: UnixTime) -> String {
    let at = std::time::Duration::from_secs(at.as_secs());
    DateTime::from_unix_duration(at).map_or_else(|_| "at no date".to_owned(), |at| at.to_string())
}

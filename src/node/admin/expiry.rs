//! When certificates expire, and from when on that is worth a warning.

const DAY_S: u64 = 24 * 60 * 60;
/// Less than the time at which automatic renewals begin.
const WARNING_DAYS: u64 = 14;

/// When the first certificate in each of the operator's files expires, in Unix seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct CertificateEnds {
    /// In the file of `tls-cert`.
    pub own_s: Option<u64>,
    /// In the file of `tls-ca`.
    pub authority_s: Option<u64>,
}

impl CertificateEnds {
    pub(super) fn first_s(self) -> Option<u64> {
        self.own_s.into_iter().chain(self.authority_s).min()
    }
}

/// Such as "expires within 3 days"; None if it is too early for a warning.
#[must_use]
pub fn expiry_warning(end_s: u64, now_s: u64) -> Option<String> {
    match end_s.saturating_sub(now_s).div_ceil(DAY_S) {
        0 => Some("has expired".to_owned()),
        1 => Some("expires within a day".to_owned()),
        days @ ..=WARNING_DAYS => Some(format!("expires within {days} days")),
        _ => None,
    }
}

//! The flags for TLS and for the timeout of a connection.

use std::{path::PathBuf, time::Duration};

use base::duration::DurationError;
use clap::Args;
use client::TlsSettings;

use crate::cli::durations;

/// The longest timeout, which `--timeout 0` stands for.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// The shortest timeout. Sockets would treat a shorter one as no timeout at all.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

#[derive(Clone, Debug, Args)]
pub(crate) struct TlsFlags {
    /// Use TLS, as with a rediss:// URL or one of the next flags
    #[arg(long)]
    tls: bool,

    /// Trust the CAs in this PEM file [default: those of this system]
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,

    /// Present the client certificate in this PEM file to the server
    #[arg(long, value_name = "FILE", requires = "key")]
    pub(super) cert: Option<PathBuf>,

    /// Use this private key, which belongs to --cert
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,

    /// Expect a certificate for this name [default: the address's host]
    #[arg(long, value_name = "NAME")]
    sni: Option<String>,

    /// Accept every certificate; an attacker can then impersonate the server
    #[arg(long)]
    insecure: bool,
}

impl TlsFlags {
    pub(super) fn settings(self) -> TlsSettings {
        TlsSettings {
            tls: self.tls,
            cacert: self.cacert,
            cert: self.cert,
            key: self.key,
            sni: self.sni,
            insecure: self.insecure,
            secret_file: None,
            local_cert: None,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct TimeoutFlag {
    /// Give up on a silent node after this long
    ///
    /// Give a time like 2, 500ms or 1m. 0 means no limit. The notes of each command give its default.
    // Clap passes a global flag up to the top level by its id, and there `timeout` is a setting of the node.
    #[arg(id = "tool-timeout", short = 't', long = "timeout", value_name = "SECONDS")]
    #[arg(value_parser = parse, help_heading = None)]
    pub(crate) timeout: Option<Duration>,
}

fn parse(text: &str) -> Result<Duration, DurationError> {
    Ok(match durations::seconds(text)? {
        Duration::ZERO => TIMEOUT_MAX,
        timeout => timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_seconds_or_have_a_unit() {
        for (text, ms) in
            [("2", 2000), ("0.5", 500), ("500ms", 500), ("3 S", 3000), ("1m", 60_000), ("1e-7", 1)]
        {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(parse("0"), Ok(TIMEOUT_MAX));
        for text in ["", "s", "-1", "1,5", "inf", "NaN", "2 days", "1e99"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}

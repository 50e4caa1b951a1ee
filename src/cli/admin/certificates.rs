//! `quorate secret`, `quorate ca` and `quorate certificate`: what nodes and clients need for TLS.
//!
//! Secrets and keys go to stdout. If stdout is a file, it is made private before they are written.

use std::{io, path::PathBuf};

use base::duration::{self, DurationError, Unit};
use clap::Args;
use os::tls::{Secret, authorities, client_certificate};
use rustix::fs::{FileType, Mode, fchmod, fstat};
use tool::{
    Failure,
    output::{print, print_bytes},
};

/// Maximum number of characters in a user name, which is the limit for the common name of a certificate.
const USER_LEN_MAX: usize = 64;
/// The longest validity of a certificate in days: a century.
const DAYS_MAX: u64 = 36_500;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate secret > cluster.secret              create it once, and copy the file to all nodes
  quorate 9000 --secret-file cluster.secret    start a node with it")]
pub(crate) struct NewSecret;

impl NewSecret {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let secret = Secret::random();
        let secret = secret.ok_or_else(|| io::Error::other("the system has no randomness"))?;
        print_private(&format!("{}\n", secret.text()))
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate ca --secret-file cluster.secret > ca.pem         this file is not secret
  redis-cli -p 9000 --tls --cacert ca.pem                  connect with it")]
pub(crate) struct Ca {
    /// The cluster's secret
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
}

impl Ca {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let text = Secret::read(&self.secret_file).and_then(|secrets| authorities(&secrets));
        print(format_args!("{}", text.map_err(Failure::refused)?));
        Ok(())
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate certificate --secret-file cluster.secret --user joe > joe.pem
  redis-cli -p 9000 --tls --cacert ca.pem --cert joe.pem --key joe.pem")]
pub(crate) struct Certificate {
    /// The cluster's secret
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,

    /// The user that the client logs in as, on nodes with --tls-clients
    #[arg(long, value_name = "NAME")]
    user: String,

    /// How long the certificate is valid, in whole days
    #[arg(long, default_value_t = 365, value_parser = days)]
    days: u32,
}

impl Certificate {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        if self.user.is_empty() || self.user.chars().count() > USER_LEN_MAX {
            return Err(Failure::Refused(format!(
                "a user name in a certificate must have 1 to {USER_LEN_MAX} characters"
            )));
        }
        let secrets = Secret::read(&self.secret_file).map_err(Failure::refused)?;
        // If the file has several secrets, the first is the one that remains after a rotation.
        let secret = secrets.first().ok_or_else(|| io::Error::other("there is no secret"))?;
        let (certificate, key) =
            client_certificate(secret, &self.user, self.days).map_err(Failure::refused)?;
        print_private(&format!("{certificate}{key}"))?;
        tracing::info!(
            "the certificate expires in {} days; create a new one before then",
            self.days
        );
        Ok(())
    }
}

fn days(text: &str) -> Result<u32, DurationError> {
    duration::count(text, Unit::DAY, 1..=DAYS_MAX).map(|days| days as u32)
}

/// Prints a secret. If stdout is a file, it is first made readable by its owner only.
fn print_private(text: &str) -> Result<(), Failure> {
    let out = io::stdout();
    let status = fstat(&out).map_err(io::Error::from)?;
    if FileType::from_raw_mode(status.st_mode) == FileType::RegularFile {
        fchmod(&out, Mode::RUSR | Mode::WUSR).map_err(io::Error::from)?;
    }
    if !print_bytes(text.as_bytes()) {
        return Err(io::Error::other("can't write to stdout").into());
    }
    Ok(())
}

//! The flags with which `import` and `compare` log in to their source.
//!
//! The source never gets the password, the variables or the `--config` of the other side. It shares that side's TLS
//! flags only while it has none of its own.

use std::path::{Path, PathBuf};

use clap::Args;
use client::{ConnectOptions, TlsSettings, read_password};
use tool::Failure;

use super::{Login, defaults::Defaults};

// The flags of a subcommand that talks to a cluster and to its source, and prints a result.
#[derive(Debug, Args)]
pub(crate) struct MigrationFlags {
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) login: Login,

    #[command(flatten)]
    source: SourceLogin,
}

impl MigrationFlags {
    /// Returns the credentials and connection settings for the source.
    pub(crate) fn source_options(&self) -> Result<ConnectOptions, Failure> {
        self.source.add_to(self.login.for_other_server(None))
    }

    /// Like `source_options`, for a source that may have no flags. It then gets the login that the node whose settings
    /// this command has would use, or else `same`, because a standby has the users of its source.
    pub(crate) fn source_options_or(
        &self,
        same: &ConnectOptions,
    ) -> Result<ConnectOptions, Failure> {
        if self.source != SourceLogin::default() {
            return self.source_options();
        }
        match self.login.standby_config()? {
            Some(file) => Ok(SourceLogin::of_file(&file)?.with_timeout(same.timeout())),
            None => Ok(same.clone()),
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Login and TLS of the source")]
pub(crate) struct SourceLogin {
    /// Take the source's CA and password from this TOML file
    ///
    /// The file is like that of --config, so it may be a node's. The other flags override it.
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,

    /// Log in to the source with the password in this file
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,

    /// Log in to the source as this user [default: its default user]
    #[arg(long, value_name = "USER", requires = "source_password_file")]
    source_user: Option<String>,

    /// Use TLS for the source, without the other side's TLS flags
    ///
    /// Each of the next flags does so too, but leaves a redis:// URL unencrypted.
    #[arg(long)]
    source_tls: bool,

    /// Trust the CAs in this PEM file for the source
    #[arg(long, value_name = "FILE")]
    source_cacert: Option<PathBuf>,

    /// Present the client certificate in this PEM file to the source
    #[arg(long, value_name = "FILE", requires = "source_key")]
    source_cert: Option<PathBuf>,

    /// Use this private key, which belongs to --source-cert
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,

    /// Expect a certificate for this name from the source
    #[arg(long, value_name = "NAME")]
    source_sni: Option<String>,

    /// Accept every certificate of the source, also an attacker's
    #[arg(long)]
    source_insecure: bool,
}

impl SourceLogin {
    /// Returns the options that `--source-config` gives by itself.
    pub(crate) fn of_file(path: &Path) -> Result<ConnectOptions, Failure> {
        Self { source_config: Some(path.to_owned()), ..Self::default() }
            .add_to(ConnectOptions::default())
    }

    fn add_to(&self, mut options: ConnectOptions) -> Result<ConnectOptions, Failure> {
        let file =
            self.source_config.as_deref().map(Defaults::read).transpose()?.unwrap_or_default();
        let mut tls = TlsSettings {
            tls: self.source_tls,
            cacert: self.source_cacert.clone(),
            cert: self.source_cert.clone(),
            key: self.source_key.clone(),
            sni: self.source_sni.clone(),
            insecure: self.source_insecure,
            ..TlsSettings::default()
        };
        file.complete(&mut tls);
        if tls.are_set() {
            options = options.with_tls(tls);
        }
        // As with --config, the login in the file must not replace that of a client certificate.
        let file = if self.source_cert.is_some() { Defaults::default() } else { file };
        let user = self.source_user.clone().or_else(|| file.text("user"));
        match self.source_password_file.clone().or_else(|| file.path("password-file")) {
            Some(path) => options.set_credentials(user, read_password(&path)?),
            None if user.is_some() => {
                return Err(Failure::refused(
                    "the file for the source names a user, but no password-file; add that, or --source-password-file",
                ));
            }
            None => {}
        }
        Ok(options)
    }
}

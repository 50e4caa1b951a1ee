//! The flags with which a subcommand logs in to a node or another server. Flags that redis-cli also has use its names.

use std::{
    env,
    path::{Path, PathBuf},
};

use clap::Args;
use os::config::Password;

use super::{ConnectOptions, TimeoutFlag, TlsFlags};
use crate::cli::{failure::Failure, output::warn};

/// The environment variable for the password, which keeps it out of process listings.
pub(crate) const PASSWORD_VARIABLE: &str = "QUORATE_PASSWORD";

#[derive(Debug, Args)]
#[command(next_help_heading = "Login and TLS")]
pub(crate) struct Login {
    /// Log in with this password [default: the variable QUORATE_PASSWORD]
    #[arg(short = 'a', long, visible_alias = "pass", allow_hyphen_values = true)]
    password: Option<String>,

    /// Log in with the password in this file, which keeps it out of the process list
    #[arg(long, value_name = "FILE", conflicts_with = "password")]
    password_file: Option<PathBuf>,

    /// Prompt for the password, without showing it
    #[arg(long, conflicts_with_all = ["password", "password_file"])]
    askpass: bool,

    /// Log in as this user [default: the server's default user]
    #[arg(long)]
    user: Option<String>,

    /// Don't warn about a password on the command line
    #[arg(long)]
    no_auth_warning: bool,

    #[command(flatten)]
    tls: TlsFlags,

    #[command(flatten)]
    wait: TimeoutFlag,
}

impl Login {
    /// Returns the credentials and connection settings. Takes the password from a flag, a file or the environment, or
    /// prompts for it.
    pub(crate) fn options(&self) -> Result<ConnectOptions, Failure> {
        let password = if let Some(password) = &self.password {
            if !self.no_auth_warning {
                warn(format_args!(
                    "other users may see a password on the command line; --askpass, --password-file and \
                     {PASSWORD_VARIABLE} hide it"
                ));
            }
            Some(password.clone())
        } else if let Some(file) = &self.password_file {
            Some(read_password(file)?)
        } else if self.askpass {
            Some(prompt_password()?)
        } else {
            let password = env::var(PASSWORD_VARIABLE).ok();
            // Prompt if --user has no password: otherwise the default user would be used silently.
            if password.is_none() && self.user.is_some() {
                Some(prompt_password()?)
            } else {
                password
            }
        };
        let options =
            password.map(|password| ConnectOptions::with_password(self.user.clone(), password));
        Ok(options.unwrap_or_default().with_tls(self.tls.clone()).with_timeout(self.wait.timeout))
    }

    /// Returns the credentials and connection settings for a server outside the cluster. It gets only `password`, and
    /// uses TLS only if its URL asks for that.
    pub(crate) fn for_other_server(&self, password: Option<String>) -> ConnectOptions {
        let options = password.map(|password| ConnectOptions::with_password(None, password));
        options
            .unwrap_or_default()
            .with_tls_in_urls(self.tls.clone())
            .with_timeout(self.wait.timeout)
    }
}

pub(crate) fn read_password(file: &Path) -> Result<String, Failure> {
    let password = Password::read(file).map_err(Failure::refused)?;
    Ok(String::from_utf8_lossy(password.as_bytes()).into_owned())
}

fn prompt_password() -> Result<String, Failure> {
    rpassword::prompt_password("Password: ").map_err(|error| {
        Failure::Refused(format!(
            "can't ask for the password ({error}); use --password-file or the variable {PASSWORD_VARIABLE}"
        ))
    })
}

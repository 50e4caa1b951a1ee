//! The flags with which a subcommand logs in to a node or another server. Flags that redis-cli also has use its names.

use std::{
    cell::OnceCell,
    env,
    path::{Path, PathBuf},
};

use clap::Args;
use client::{ConnectOptions, Targets, read_password};
use tool::{Failure, output::warn};

use super::{
    address::{self, AddressFlag},
    defaults::Defaults,
    flags::{TimeoutFlag, TlsFlags},
};
use crate::cli::{config_file::PASSWORD_VARIABLE, container::LocalServer};

/// The end of the help of each subcommand that has these flags.
pub(crate) const NOTE: &str = "\
Login flags can also be variables, which override --config: QUORATE_USER, QUORATE_PASSWORD,
QUORATE_PASSWORD_FILE, QUORATE_CACERT, QUORATE_CERT, QUORATE_KEY, QUORATE_SNI and QUORATE_CONFIG.
Times take units, like 500ms, 2s or 5m. The man page has the details of each flag.";

// The flags of a subcommand that talks to a node and prints a result.
#[derive(Debug, Args)]
pub(crate) struct CommonFlags {
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) login: Login,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Login and TLS")]
pub(crate) struct Login {
    #[command(flatten)]
    pub(crate) at: AddressFlag,

    /// Take the port, CA and password from this TOML file, such as a node's
    ///
    /// In a node's file, secret-file or tls-ca gives the CA, and password-file the default user's password. A
    /// node's variables, such as QUORATE_SECRET_FILE, give the CA too if tls-only is on. A file that no node
    /// reads may also have the keys user, cacert, cert, key and sni. A CA turns TLS on. The file's password is not used
    /// if a flag or a variable names another user or a client certificate. Without an address, the command connects to
    /// localhost, at the port in QUORATE_PORT or else in the file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Log in with this password
    #[arg(short = 'a', long, visible_alias = "pass", allow_hyphen_values = true)]
    password: Option<String>,

    /// Log in with the password in this file
    ///
    /// This keeps it out of the process list.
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

    /// The server of this container, once [`Self::address`] has chosen it. Only then is its password used.
    #[arg(skip)]
    local: OnceCell<LocalServer>,
}

impl Login {
    /// Returns the address in `--at` or `other`, or else that of the node whose variables, file or container this
    /// command has.
    pub(crate) fn address(&self, other: Option<&String>) -> Result<String, Failure> {
        if let Some(address) = self.at.or(other)? {
            return Ok(address);
        }
        let port = address::own_port(self.config.as_deref())?;
        // The image sets the variable for the port to the default.
        Ok(match LocalServer::find().filter(|_| port == address::DEFAULT_PORT) {
            Some(server) => self.local.get_or_init(|| server).address.clone(),
            None => format!("localhost:{port}"),
        })
    }

    /// Like `address`, for any number of arguments. Returns the nodes with the options for connecting to them.
    pub(crate) fn nodes(&self, others: &[String]) -> Result<(Targets, ConnectOptions), Failure> {
        let mut lists = vec![self.address(others.first())?];
        lists.extend(others.iter().skip(1).cloned());
        let nodes = Targets::parse_with(&lists, None)?;
        let options = self.options()?.for_targets(&nodes)?;
        Ok((nodes, options))
    }

    /// Returns the credentials and connection settings for the cluster. Flags override variables, which override the
    /// file of `--config`.
    pub(crate) fn options(&self) -> Result<ConnectOptions, Failure> {
        let file = Defaults::from_file(self.config.as_deref())?;
        let variables = Defaults::from_variables(&file)?;
        let mut tls = self.tls.clone().settings();
        variables.complete(&mut tls);
        let user = self.user.clone().or_else(|| variables.text("user"));
        // The password in the file belongs to the user in the file.
        let file_user = file.text("user");
        let is_file_user = match &user {
            Some(user) => user == file_user.as_deref().unwrap_or("default"),
            None => tls.cert.is_none(),
        };
        // Likewise, the variable may be a node's, and then its password must not replace a login that flags
        // name.
        let is_variable_user = match &self.user {
            Some(user) => user == variables.text("user").as_deref().unwrap_or("default"),
            None => self.tls.cert.is_none(),
        };
        let password_file = variables
            .path("password-file")
            .filter(|_| is_variable_user)
            .or_else(|| file.path("password-file").filter(|_| is_file_user));
        let user = user.or_else(|| file_user.filter(|_| is_file_user));
        file.complete(&mut tls);
        let password = match self.password(password_file.as_deref())? {
            // Prompt if a user has no password: otherwise the default user would be used silently.
            None if user.is_some() => Some(prompt_password()?),
            None if tls.cert.is_none() => self.local.get().and_then(LocalServer::password),
            password => password,
        };
        let options = password.map(|password| ConnectOptions::with_password(user, password));
        Ok(options.unwrap_or_default().with_tls(tls).with_timeout(self.wait.timeout))
    }

    /// Returns the setting `standby-config` of the node whose variables or file this command has.
    pub(super) fn standby_config(&self) -> Result<Option<PathBuf>, Failure> {
        // A pipe has been read already.
        let is_pipe = self.config.as_ref().is_some_and(|path| !path.is_file());
        let file = if is_pipe {
            Defaults::default()
        } else {
            Defaults::from_file(self.config.as_deref())?
        };
        let variables = Defaults::from_variables(&file)?;
        Ok(variables.path("standby-config").or_else(|| file.path("standby-config")))
    }

    /// Returns a function that calls [`Self::options`] only once, since a prompt or a pipe gives the password once.
    pub(crate) fn lazy_options(&self) -> impl Fn() -> Result<ConnectOptions, Failure> {
        let known = OnceCell::<ConnectOptions>::new();
        move || match known.get() {
            Some(options) => Ok(options.clone()),
            None => self.options().map(|options| known.get_or_init(|| options).clone()),
        }
    }

    /// Returns the password that a flag gives, or else the one in [`PASSWORD_VARIABLE`], or else the one in `fallback`.
    fn password(&self, fallback: Option<&Path>) -> Result<Option<String>, Failure> {
        if let Some(password) = &self.password {
            if !self.no_auth_warning {
                warn(format_args!(
                    "other users may see a password on the command line; --askpass, --password-file and \
                     {PASSWORD_VARIABLE} hide it"
                ));
            }
            return Ok(Some(password.clone()));
        }
        if self.askpass {
            return prompt_password().map(Some);
        }
        let variable = env::var(PASSWORD_VARIABLE).ok();
        let fallback = fallback.filter(|_| variable.as_ref().is_none_or(String::is_empty));
        match (&self.password_file, fallback) {
            (Some(file), _) => read_password(file).map(Some),
            // The server may need no password, or its URL may have one.
            (None, Some(file)) => {
                Ok(read_password(file).inspect_err(|failure| warn(format_args!("{failure}"))).ok())
            }
            (None, None) => Ok(variable),
        }
    }

    /// Returns the credentials and connection settings for a server outside the cluster. It gets only `password`, and
    /// uses TLS only if its URL asks for that. The variables and `--config` are for the cluster, and never apply.
    pub(crate) fn for_other_server(&self, password: Option<String>) -> ConnectOptions {
        let options = password.map(|password| ConnectOptions::with_password(None, password));
        options
            .unwrap_or_default()
            .with_tls_in_urls(self.tls.clone().settings())
            .with_timeout(self.wait.timeout)
    }
}

fn prompt_password() -> Result<String, Failure> {
    rpassword::prompt_password("Password: ").map_err(|error| {
        Failure::Refused(format!(
            "can't ask for the password ({error}); use --password-file or the variable {PASSWORD_VARIABLE}"
        ))
    })
}

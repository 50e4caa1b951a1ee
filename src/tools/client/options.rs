//! The settings for connecting to servers: credentials, TLS and timeouts.

use std::{borrow::Cow, fmt, io, path::Path, sync::Arc, time::Duration};

use os::config::Password;
use tool::{Failure, runtime::Socket};

use crate::{
    target::{Credentials, Target},
    tls::{Tls, TlsSettings},
};

/// Returns the options once a connection is needed, because that may read files or prompt for a password.
pub type LazyOptions<'a> = &'a dyn Fn() -> Result<ConnectOptions, Failure>;

/// Opens connections to one node, without the network.
pub trait Connector: fmt::Debug + Send + Sync {
    fn connect(&self) -> io::Result<Box<dyn Socket>>;

    /// Whether no connection will ever succeed again.
    fn has_ended(&self) -> bool;
}

/// Files with credentials and TLS settings, which may change while a program runs.
pub trait LoginFiles: fmt::Debug + Send + Sync {
    fn read(&self) -> Result<ConnectOptions, Failure>;
}

/// The credentials, TLS settings and timeout for connections. They are the same for all nodes of a cluster.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    login: Option<Credentials>,
    settings: TlsSettings,
    /// Whether to use TLS for an address that is not a URL.
    tls_by_default: bool,
    tls: Option<Tls>,
    /// The value of `--timeout`, which overrides each subcommand's default.
    timeout: Option<Duration>,
    /// Whether no other server can replace this one. If it accepts the connection but does not reply, it is assumed to
    /// be busy.
    is_required: bool,
    connector: Option<Arc<dyn Connector>>,
    /// If set, each connection takes its credentials and TLS settings from here.
    files: Option<Arc<dyn LoginFiles>>,
}

impl ConnectOptions {
    pub fn with_password(user: Option<String>, password: String) -> Self {
        let mut options = Self::default();
        options.set_credentials(user, password);
        options
    }

    /// Returns options with which every address leads to `connector`.
    pub fn with_connector(connector: Arc<dyn Connector>) -> Self {
        Self { connector: Some(connector), ..Self::default() }
    }

    /// Returns options that read `files` now, and again for each connection.
    pub fn from_files(files: Arc<dyn LoginFiles>) -> Result<Self, Failure> {
        let options = files.read()?;
        Ok(Self { files: Some(files), ..options })
    }

    /// Returns the options for a new connection to `target`.
    pub(crate) fn current(&self, target: &Target) -> io::Result<Cow<'_, Self>> {
        let Some(files) = &self.files else { return Ok(Cow::Borrowed(self)) };
        let read = files.read().and_then(|options| options.for_target(target));
        let read =
            read.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why.to_string()))?;
        Ok(Cow::Owned(Self { timeout: self.timeout, is_required: self.is_required, ..read }))
    }

    pub(crate) fn dial(&self, target: &Target, timeout: Duration) -> io::Result<Box<dyn Socket>> {
        self.connector.as_ref().map_or_else(|| target.dial(timeout), |own| own.connect())
    }

    /// See [`Connector::has_ended`].
    pub fn has_ended(&self) -> bool {
        self.connector.as_ref().is_some_and(|own| own.has_ended())
    }

    /// Sets the TLS settings. If any of them is given, TLS is used by default.
    pub fn with_tls(self, settings: TlsSettings) -> Self {
        Self { tls_by_default: settings.are_set(), settings, ..self }
    }

    /// Sets the TLS settings, but uses TLS only for URLs that begin with `rediss://`.
    pub fn with_tls_in_urls(self, mut settings: TlsSettings) -> Self {
        settings.tls = false;
        Self { settings, ..self }
    }

    pub fn with_timeout(self, timeout: Option<Duration>) -> Self {
        Self { timeout, ..self }
    }

    /// Returns a copy that records whether the subcommand depends on this particular server.
    pub fn required(&self, is_required: bool) -> Self {
        Self { is_required, ..self.clone() }
    }

    pub const fn is_required(&self) -> bool {
        self.is_required
    }

    /// Returns the settings for all nodes of a cluster. What one URL specifies also applies to the addresses that are
    /// not URLs.
    pub fn for_targets(&self, targets: &[Target]) -> Result<Self, Failure> {
        targets.iter().try_fold(self.clone(), |options, target| options.for_target(target))
    }

    /// Returns the settings for one server. Its URL may add credentials and TLS to what the flags specify.
    pub fn for_target(&self, target: &Target) -> Result<Self, Failure> {
        let login = target.login.clone().or_else(|| self.login.clone());
        let wanted = self.settings.tls || target.tls.unwrap_or(self.tls_by_default);
        let tls = match &self.tls {
            _ if !wanted => None,
            Some(tls) => Some(tls.clone()),
            None => Some(Tls::new(&self.settings)?),
        };
        Ok(Self { login, tls_by_default: wanted, tls, ..self.clone() })
    }

    /// Whether connections log in or use TLS.
    pub const fn is_protected(&self) -> bool {
        self.login.is_some() || self.tls.is_some()
    }

    /// Sets the credentials for later logins.
    pub fn set_credentials(&mut self, user: Option<String>, password: String) {
        self.login = Some(Credentials { user, password });
    }

    /// Returns the AUTH request, if there is a password.
    pub fn auth_request(&self) -> Option<Vec<&str>> {
        let Credentials { user, password } = self.login.as_ref()?;
        Some(["AUTH"].into_iter().chain(user.as_deref()).chain([password.as_str()]).collect())
    }

    pub const fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    pub const fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }
}

pub fn read_password(file: &Path) -> Result<String, Failure> {
    let password = Password::read(file).map_err(Failure::refused)?;
    Ok(String::from_utf8_lossy(password.as_bytes()).into_owned())
}

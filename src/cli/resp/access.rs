//! How to connect to servers: a login, TLS, and how long to wait.

use std::time::Duration;

use super::{
    target::{Credentials, Target},
    tls::{Tls, TlsFlags},
};
use crate::cli::failure::Failure;

/// The same for all nodes of a cluster.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct Access {
    login: Option<Credentials>,
    flags: TlsFlags,
    /// Without a URL, use TLS.
    by_default: bool,
    tls: Option<Tls>,
    /// From `--timeout`. It replaces the default of each command.
    timeout: Option<Duration>,
    /// No other server can take this one's place. If it accepts the connection and is silent, it is taken to be busy.
    is_needed: bool,
}

impl Access {
    pub(in crate::cli) fn with(user: Option<String>, password: String) -> Self {
        let mut access = Self::default();
        access.log_in_as(user, password);
        access
    }

    /// The same with these flags.
    pub(in crate::cli) fn with_tls(self, flags: TlsFlags) -> Self {
        Self { by_default: flags.are_set(), flags, ..self }
    }

    /// The same where only URLs that begin with `rediss://` ask for TLS.
    pub(in crate::cli) fn with_tls_in_urls(self, mut flags: TlsFlags) -> Self {
        flags.tls = false;
        Self { flags, ..self }
    }

    pub(in crate::cli) fn with_timeout(self, timeout: Option<Duration>) -> Self {
        Self { timeout, ..self }
    }

    /// The same for a server that the command can't do without, or for one that it can.
    pub(in crate::cli) fn needed(&self, is_needed: bool) -> Self {
        Self { is_needed, ..self.clone() }
    }

    pub(in crate::cli) const fn is_needed(&self) -> bool {
        self.is_needed
    }

    /// What it takes to connect with the nodes of a cluster: what one URL says counts for those without a URL.
    pub(in crate::cli) fn to_all<'t>(
        &self,
        targets: impl IntoIterator<Item = &'t Target>,
    ) -> Result<Self, Failure> {
        targets.into_iter().try_fold(self.clone(), |access, target| access.to(target))
    }

    /// What it takes to connect with a server. The URL of its address may say more than the flags.
    pub(in crate::cli) fn to(&self, target: &Target) -> Result<Self, Failure> {
        let login = target.login.clone().or_else(|| self.login.clone());
        let wanted = self.flags.tls || target.tls.unwrap_or(self.by_default);
        let tls = match &self.tls {
            _ if !wanted => None,
            Some(tls) => Some(tls.clone()),
            None => Some(Tls::new(&self.flags)?),
        };
        Ok(Self {
            login,
            flags: self.flags.clone(),
            by_default: wanted,
            tls,
            timeout: self.timeout,
            is_needed: self.is_needed,
        })
    }

    /// From now on, logs in like this.
    pub(in crate::cli) fn log_in_as(&mut self, user: Option<String>, password: String) {
        self.login = Some(Credentials { user, password });
    }

    /// The AUTH request, if there is a password.
    pub(in crate::cli) fn login(&self) -> Option<Vec<&str>> {
        let Credentials { user, password } = self.login.as_ref()?;
        Some(["AUTH"].into_iter().chain(user.as_deref()).chain([password.as_str()]).collect())
    }

    pub(in crate::cli) const fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    pub(in crate::cli) const fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }
}

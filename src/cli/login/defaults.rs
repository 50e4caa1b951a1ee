//! What the login flags leave open comes from environment variables, and then from the file of `--config`.
//!
//! The variables and the keys are named after the flags. The settings of a node that name its CA and its password count
//! too, so a node's own file or environment is enough to reach it.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

use client::TlsSettings;
use toml_edit::Item;
use tool::Failure;

use crate::cli::{
    config_file::{self, LOGIN_KEYS, SWITCH_WORDS, variable},
    deleted_names, paths, settings,
};

/// The keys that say how a node uses TLS.
const NODE_TLS_KEYS: [&str; 3] = ["secret-file", "tls-ca", "tls-cert"];
const TLS_ONLY: &str = "tls-only";
/// The keys whose values are not paths.
const TEXT_KEYS: [&str; 2] = ["user", "sni"];

/// The values from one place: the environment or the file.
#[derive(Debug, Default)]
pub(super) struct Defaults {
    values: BTreeMap<&'static str, OsString>,
    /// Whether the file turns `tls-only` on.
    is_tls_only: bool,
}

impl Defaults {
    pub(super) fn from_variables(file: &Self) -> Result<Self, Failure> {
        let mut defaults = Self::default();
        // A node's variables are often set where a tool runs. They turn TLS on only if the node requires it.
        let word = env::var(variable(TLS_ONLY)).unwrap_or_default().trim().to_lowercase();
        let is_tls_only =
            if word.is_empty() { file.is_tls_only } else { SWITCH_WORDS[0].contains(&&*word) };
        for key in LOGIN_KEYS.into_iter().filter(|key| is_tls_only || !NODE_TLS_KEYS.contains(key))
        {
            if let Some(value) = read_variable(key)? {
                defaults.values.insert(key, value);
            }
        }
        Ok(defaults)
    }

    /// Reads the file that `flag` names, or else the one in `QUORATE_CONFIG`, if any.
    pub(super) fn from_file(flag: Option<&Path>) -> Result<Self, Failure> {
        if let Some(path) = flag {
            return Self::read(path);
        }
        let Some(path) = read_variable("config")? else { return Ok(Self::default()) };
        Self::read(path.as_ref())
            .map_err(|failure| failure.and("the variable QUORATE_CONFIG names this file"))
    }

    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let (document, mut defaults) = (config_file::read(path)?, Self::default());
        defaults.is_tls_only = document.get(TLS_ONLY).and_then(Item::as_bool) == Some(true);
        for (name, item) in document.iter() {
            let line = config_file::line_of(document.raw(), item.span());
            let refuse =
                |why: String| Failure::Refused(format!("{}, line {line}: {why}", path.display()));
            let Some(key) = known_key(name).map_err(refuse)? else { continue };
            let text = item.as_str().ok_or_else(|| refuse(format!("{key} must be a string")))?;
            let value = resolve(key, text.into(), path.parent().unwrap_or(path));
            let value = value.map_err(|why| refuse(format!("{key} can't be {text:?}: {why}")))?;
            defaults.values.insert(key, value);
        }
        Ok(defaults)
    }

    pub(super) fn text(&self, key: &str) -> Option<String> {
        self.values.get(key).map(|value| value.to_string_lossy().into_owned())
    }

    pub(super) fn path(&self, key: &str) -> Option<PathBuf> {
        self.values.get(key).map(PathBuf::from)
    }

    /// Adds what `tls` does not have yet. A certificate and its key always come from the same place.
    pub(super) fn complete(&self, tls: &mut TlsSettings) {
        if tls.cacert.is_none() && tls.secret_file.is_none() {
            tls.cacert = self.path("cacert").or_else(|| self.path("tls-ca"));
            tls.secret_file = self.path("secret-file");
        }
        if tls.cert.is_none() {
            tls.cert = self.path("cert");
            // `quorate certificate` writes both into one file.
            tls.key = self.path("key").or_else(|| self.path("cert"));
        }
        tls.sni = tls.sni.take().or_else(|| self.text("sni"));
        tls.local_cert = tls.local_cert.take().or_else(|| self.path("tls-cert"));
    }
}

/// Returns the value of the variable for `key`. An empty one counts as unset, as for a node.
pub(super) fn read_variable(key: &str) -> Result<Option<OsString>, Failure> {
    let name = variable(key);
    let value = env::var_os(&name).filter(|text| !text.as_encoded_bytes().trim_ascii().is_empty());
    let value = value.map(|value| resolve(key, value, Path::new(""))).transpose();
    value.map_err(|why| Failure::Refused(format!("the variable {name} is invalid: {why}")))
}

fn resolve(key: &str, value: OsString, base: &Path) -> Result<OsString, &'static str> {
    if TEXT_KEYS.contains(&key) {
        return Ok(value);
    }
    paths::resolve(value.as_ref(), base).map(PathBuf::into_os_string)
}

/// Returns the key if it is one of [`LOGIN_KEYS`], and `None` for another setting of a node. Refuses any other key,
/// which may be a misnamed CA: without that, the password would be sent unencrypted.
fn known_key(name: &str) -> Result<Option<&'static str>, String> {
    let typed = if name == "password" { "password-file".to_owned() } else { name.to_lowercase() };
    match LOGIN_KEYS.into_iter().find(|key| strsim::osa_distance(key, &typed) <= 1) {
        Some(key) if key == name => Ok(Some(key)),
        // During an upgrade, a tool may read the file of a node that still runs the release before.
        _ if settings::is_setting(name) || deleted_names::explain(name).is_some() => Ok(None),
        Some(key) => Err(format!("there is no setting {name:?}; the nearest is {key}")),
        None => Err(format!(
            "there is no setting {name:?}; besides those of a node, there are user, cacert, cert, key and sni"
        )),
    }
}

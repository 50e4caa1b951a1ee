//! The settings of a node. Each can be a flag, an environment variable or a key of the configuration file, in this
//! order of precedence: `--max-memory`, `QUORATE_MAX_MEMORY`, `max-memory`.
//!
//! Each setting is declared once; [`flags`] says where. Variables and keys are turned into flags, and parsed together
//! with them. A setting that is given in none of these ways has its default.

mod file;
pub(crate) mod flags;
mod reload;
mod setting;
mod show;

use std::{
    env,
    ffi::{OsStr, OsString},
    path::Path,
};

use clap::{
    Arg, ArgMatches, Command, FromArgMatches as _,
    error::{ContextKind, ErrorKind},
    parser::ValueSource,
};
use data::command::parameters::Settings;
use migration::redis_names;
use tool::Failure;

use super::{
    arguments::{failure_of, refuse_passwords},
    config_file::{is_login_variable, switch_value, variable},
    deleted_names, paths,
};
use flags::parameters::{DEFAULTS, spec_of};
pub(super) use reload::LiveSettings;
pub(super) use setting::is_switch;
use setting::{ARCHIVE, CONFIG, Origin, PORT, Setting, is_for_one_start, name_of, names_of};
pub(super) use show::Show;

pub(super) use flags::{Flags, standby::source_addresses};

/// Whether a node's file may have this key.
pub(super) fn is_setting(name: &str) -> bool {
    Flags::add_to(Command::new("quorate")).get_arguments().flat_map(names_of).any(|key| key == name)
}

/// Converts a clap error in the flags of a node into a failure. Adds a hint for users who type the flags of
/// redis-server.
pub(super) fn usage_error(error: clap::Error) -> Failure {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (flag, value) = (context(ContextKind::InvalidArg), context(ContextKind::InvalidValue));
    if flag == "<PORT>" && (value.ends_with(".conf") || value.ends_with(".toml")) {
        let advice = "settings are read from a TOML file with --config FILE, or by `quorate redis-server FILE`";
        return Failure::Refused(format!("{value:?} is neither a command nor a port; {advice}"));
    }
    let advice = match flag.trim_start_matches('-') {
        _ if error.kind() != ErrorKind::UnknownArgument => None,
        PORT | "p" => Some("the port is the first argument, as in: quorate 9000".to_owned()),
        name => redis_names::alternative(name).map(|it| it.advice(|ours| format!("--{ours}"))),
    };
    match advice {
        Some(advice) => Failure::Refused(format!("there is no flag {flag}; {advice}")),
        None => failure_of(error),
    }
}

/// All settings of a node. Each has been validated on its own.
#[derive(Debug)]
pub(super) struct LoadedSettings {
    pub(super) flags: Flags,
    all: Vec<Setting>,
}

impl LoadedSettings {
    /// Loads the settings from the arguments, the environment and the file. `arguments` excludes the program name.
    pub(super) fn load(arguments: &[OsString]) -> Result<Self, Failure> {
        Self::with_port(arguments, None)
    }

    /// Like `load`, with a fallback `port` for when no setting names one.
    pub(super) fn with_port(arguments: &[OsString], port: Option<&str>) -> Result<Self, Failure> {
        deleted_names::refuse_flags(arguments)?;
        deleted_names::refuse_variables()?;
        let command = Flags::add_to(Command::new("quorate")).no_binary_name(true);
        // Ignore errors in this first pass: an argument that a flag requires may come from a variable or the file.
        let given = command.clone().ignore_errors(true).try_get_matches_from(arguments);
        let given = given.map_err(failure_of)?;
        let flags: Vec<&Arg> =
            command.get_arguments().filter(|flag| !is_for_one_start(flag)).collect();
        let set = flags.iter().filter_map(|flag| {
            let setting = from_flag(flag, &given)
                .or_else(|| names_of(flag).find_map(|name| from_variable(flag, variable(name))))?;
            Some(with_path_resolved(flag, setting))
        });
        let mut set: Vec<Setting> = set.collect::<Result<_, _>>()?;
        if let Some(path) = set.iter().find(|setting| setting.name == CONFIG) {
            for (flag, setting) in file::read(Path::new(&path.value), &command)? {
                // A flag or a variable takes precedence over the file.
                if set.iter().all(|earlier| earlier.name != setting.name) {
                    set.push(with_path_resolved(flag, setting)?);
                }
            }
        }
        set.extend(port.map(|port| Setting {
            name: PORT.to_owned(),
            value: port.into(),
            origin: Origin::Default,
        }));
        let (mut all, mut words) = (Vec::new(), Vec::new());
        for flag in flags {
            let found = set.iter().find(|setting| setting.name == name_of(flag));
            let added = found.filter(|setting| setting.origin != Origin::Flag);
            if let Some(Setting { value, origin, .. }) = added
                && is_switch(flag)
                && value != "true"
                && value != "false"
            {
                return Err(Failure::Refused(format!(
                    "the {origin} is invalid: it must be yes or no"
                )));
            }
            words.extend(added.and_then(|setting| to_argument(flag, setting)));
            all.push(found.cloned().unwrap_or_else(|| default_setting(flag)));
        }
        words.extend_from_slice(arguments);
        refuse_passwords(&words)?;
        let matches = command.clone().try_get_matches_from(words);
        let flags = matches.and_then(|matches| Flags::from_arg_matches(&matches));
        Ok(Self { flags: flags.map_err(|error| error_with_origin(error, &all))?, all })
    }

    /// Whether a flag, a variable or the file has given this setting a value, or turned this switch on.
    pub(super) fn is_set(&self, name: &str) -> bool {
        let is_given = |it: &Setting| it.origin != Origin::Default && it.value != "false";
        self.all.iter().any(|it| it.name == name && is_given(it))
    }

    /// Returns the settings that CONFIG SET can change, for what runs before the node has got them.
    pub(super) fn parameters(&self) -> Settings {
        let mut settings = DEFAULTS;
        for Setting { name, value, .. } in &self.all {
            if let Some(spec) = spec_of(name) {
                // The flags have been checked, and only the number of clients can still be refused.
                let _ = spec.set_from_flag(&mut settings, &value.to_string_lossy());
            }
        }
        settings
    }

    /// Warns of variables that look like misspelled settings. Other unknown variables are ignored, because other
    /// programs set some with the same prefix.
    pub(super) fn warn_of_mistakes(&self) {
        let command = Flags::add_to(Command::new("quorate"));
        let flags = command.get_arguments().filter(|flag| !is_for_one_start(flag));
        let known: Vec<String> = flags.flat_map(names_of).map(variable).collect();
        let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        for name in names.filter(|name| !known.contains(name) && !is_login_variable(name)) {
            let of_redis = name.strip_prefix("QUORATE_");
            // Computing the distance to every setting would slow down a start with many variables.
            let mut candidates =
                known.iter().filter(|known| known.len().abs_diff(name.chars().count()) <= 1);
            if let Some(intended) = candidates.find(|known| strsim::osa_distance(known, &name) == 1)
            {
                tracing::warn!("the variable {name:?} has no effect; did you mean {intended}?");
            } else if let Some(alternative) = of_redis.and_then(redis_names::alternative) {
                tracing::warn!(
                    "the variable {name:?} has no effect; {}",
                    alternative.advice(variable)
                );
            }
        }
        self.all.iter().for_each(Setting::warn_of_suspicious_value);
    }
}

impl Setting {
    fn warn_of_suspicious_value(&self) {
        let Self { name, value, origin } = self;
        let (variable, path) = (variable(name), Path::new(value));
        let is_empty = env::var_os(&variable).is_some_and(|text| is_blank(&text));
        if is_empty && *origin == Origin::Default {
            // Compose files leave variables empty on purpose. Warn only where the default could lose data or
            // protection.
            if ["acl-file", "archive", "data", "password-file", "secret-file", "tls-cert"]
                .contains(&name.as_str())
            {
                tracing::warn!("the variable {variable} is empty, so {name} has its default");
            } else {
                tracing::info!("the variable {variable} is empty, so {name} has its default");
            }
        }
        if path.iter().any(|part| part == "~") {
            tracing::warn!(
                "{name} is {path:?}, in a folder with the name ~ and not in a home directory; move it, or give \
                 that folder another name"
            );
        }
    }
}

/// Converts the value of a switch, such as `yes`, to `true` or `false`. Any other value stays as it is.
fn normalized(flag: &Arg, value: OsString) -> OsString {
    let is_on = value.to_str().filter(|_| is_switch(flag)).and_then(|text| switch_value(text).ok());
    is_on.map_or(value, |is_on| is_on.to_string().into())
}

fn is_blank(text: &OsStr) -> bool {
    text.as_encoded_bytes().trim_ascii().is_empty()
}

fn from_flag(flag: &Arg, given: &ArgMatches) -> Option<Setting> {
    let id = flag.get_id().as_str();
    let values =
        given.get_raw(id).filter(|_| given.value_source(id) == Some(ValueSource::CommandLine))?;
    // The first pass drops an invalid value. The second pass reports it, with the reason.
    let values = Some(Vec::from_iter(values)).filter(|values| !values.is_empty())?;
    let value = normalized(flag, values.join(",".as_ref()));
    Some(Setting { name: name_of(flag).to_owned(), value, origin: Origin::Flag })
}

fn from_variable(flag: &Arg, variable: String) -> Option<Setting> {
    let name = name_of(flag);
    let value = env::var_os(&variable)?;
    let text = value.as_encoded_bytes().trim_ascii();
    // Kubernetes and Docker set QUORATE_PORT to a tcp:// URL for a service named quorate.
    if is_blank(&value) || (name == PORT && text.starts_with(b"tcp://")) {
        return None;
    }
    let value = normalized(flag, value);
    Some(Setting { name: name.to_owned(), value, origin: Origin::Variable(variable) })
}

/// Resolves the value of a setting that is a path. A relative path in the configuration file is relative to that file's
/// directory. Only the archive may be an S3 address, and no setting may be another URL.
fn with_path_resolved(flag: &Arg, setting: Setting) -> Result<Setting, Failure> {
    let Setting { name, value, origin } = &setting;
    if !paths::is_path(flag) || (name == ARCHIVE && s3::Address::is_s3(value)) {
        return Ok(setting);
    }
    let base = match origin {
        Origin::File { path, .. } => path.parent(),
        Origin::Flag | Origin::Variable(_) | Origin::Default => None,
    };
    let path = paths::resolve(value.as_ref(), base.unwrap_or_else(|| Path::new("")))
        .map_err(|why| Failure::Refused(format!("{origin}: {name} can't be {value:?}: {why}")))?;
    if value.to_string_lossy().contains("://") && !path.exists() {
        // The message does not quote the URL, which may contain a password.
        let other = if name == ARCHIVE { " or s3://BUCKET/PREFIX" } else { "" };
        return Err(Failure::Refused(format!(
            "{origin}: {name} can't be this URL; give a path on this machine{other}"
        )));
    }
    Ok(Setting { value: path.into(), ..setting })
}

/// Returns the value of a setting that the user has not given.
fn default_setting(flag: &Arg) -> Setting {
    let name = name_of(flag).to_owned();
    let declared = flag.get_default_values().first().map(OsString::from);
    let value = if is_switch(flag) { "false".into() } else { declared.unwrap_or_default() };
    Setting { name, value, origin: Origin::Default }
}

/// Returns the command-line argument for a setting, or `None` for a switch that is off.
fn to_argument(flag: &Arg, Setting { name, value, .. }: &Setting) -> Option<OsString> {
    if is_switch(flag) {
        return (value == "true").then(|| format!("--{name}").into());
    }
    let mut word = OsString::from(if name == PORT { String::new() } else { format!("--{name}=") });
    word.push(value);
    Some(word)
}

/// Converts a clap error into a failure that names the variable or the line of the file that caused it.
fn error_with_origin(error: clap::Error, all: &[Setting]) -> Failure {
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let name =
        flag.split(' ').next().unwrap_or_default().trim_matches(['-', '<', '>']).to_lowercase();
    let is_value = matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation);
    let Some(Setting { origin, value, .. }) =
        all.iter().find(|setting| is_value && setting.name == name)
    else {
        return usage_error(error);
    };
    let choices = error.get(ContextKind::ValidValue).map(|all| format!("it must be one of {all}"));
    let why =
        std::error::Error::source(&error).map(ToString::to_string).or(choices).unwrap_or_default();
    match origin {
        Origin::Variable(_) => Failure::Refused(format!("the {origin} is invalid: {why}")),
        Origin::File { .. } => {
            Failure::Refused(format!("{origin}: {name} can't be {value:?}: {why}"))
        }
        Origin::Flag | Origin::Default => usage_error(error),
    }
}

#[cfg(test)]
mod tests;

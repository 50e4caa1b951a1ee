//! The configuration file: TOML without tables, whose keys are the names of flags.

use std::{error::Error, path::Path};

use clap::{Arg, Command};
use migration::redis_names::{self, Alternative};
use os::text_file;
use toml_edit::{DocumentMut, Item, Value};
use tool::Failure;

use super::setting::{CONFIG, Origin, Setting, is_for_one_start, is_switch, name_of, names_of};
use crate::cli::{config_file, deleted_names};

/// The settings that may be empty, with the obvious meaning: no other nodes, no further addresses, and (as in
/// redis.conf) no log file and no Unix socket.
const MAY_BE_EMPTY: [&str; 6] =
    ["join", "listen", "log-file", "peers", "standby-of", "unix-socket"];
/// The setting for which an empty value differs from none.
const EVENTS: &str = "notify-keyspace-events";
/// The setting whose number is octal. It is taken as it is written, because TOML would turn 0o770 into 504.
const OCTAL: &str = "unix-socket-perm";

pub(super) fn read<'a>(
    path: &Path,
    command: &'a Command,
) -> Result<Vec<(&'a Arg, Setting)>, Failure> {
    let document = config_file::read(path)?;
    let origin_of = |name: &str| {
        let span = document.key(name).and_then(toml_edit::Key::span);
        Origin::File { path: path.to_owned(), line: config_file::line_of(document.raw(), span) }
    };
    deleted_names::refuse(document.iter().map(|(name, _)| (origin_of(name), name)))?;
    let mut settings = Vec::new();
    for (name, item) in document.iter() {
        let origin = origin_of(name);
        let refuse = |why: String| Failure::Refused(format!("{origin}: {why}"));
        let flag = flag_of(name, item, command).map_err(refuse)?;
        if let Some(other) = names_of(flag).find(|key| *key != name && document.contains_key(key)) {
            return Err(refuse(format!("{name} and {other} are the same setting; remove one")));
        }
        let octal = item.span().filter(|_| item.is_integer() && name_of(flag) == OCTAL);
        let value = match octal.and_then(|span| document.raw().get(span)) {
            Some(written) => written.to_owned(),
            None => {
                value_of(flag, item).map_err(|kind| refuse(format!("{name} must be {kind}")))?
            }
        };
        if !value.trim().is_empty()
            || name == EVENTS
            || item.is_array() && !flag.get_default_values().is_empty()
        {
            let name = name_of(flag).to_owned();
            settings.push((flag, Setting { name, value: value.into(), origin }));
        } else if !MAY_BE_EMPTY.contains(&name_of(flag)) {
            return Err(refuse(format!("{name} is empty; give it a value, or remove the line")));
        }
    }
    Ok(settings)
}

fn flag_of<'a>(name: &str, item: &Item, command: &'a Command) -> Result<&'a Arg, String> {
    if !item.is_value() {
        return Err(format!("{name:?} is a table, but all settings are at the top level"));
    }
    let flag = command.get_arguments().find(|flag| names_of(flag).any(|key| key == name));
    if name == CONFIG || flag.is_some_and(is_for_one_start) {
        return Err(format!("{name} can't be in a file; use --{name}"));
    }
    flag.ok_or_else(|| {
        let typed = name.to_lowercase();
        let likeness = |known: &str| strsim::jaro_winkler(known, &typed);
        let names = command.get_arguments().filter(|flag| !is_for_one_start(flag)).map(name_of);
        let nearest = names.max_by(|a, b| likeness(a).total_cmp(&likeness(b))).unwrap_or_default();
        match redis_names::alternative(name) {
            Some(Alternative::Setting(ours, more)) => {
                format!("there is no setting {name:?}; the nearest is {ours}{more}")
            }
            Some(Alternative::Nothing(why)) => format!("there is no setting {name:?}; {why}"),
            None => format!("there is no setting {name:?}; the nearest is {nearest}"),
        }
    })
}

/// Converts a TOML value to the text that would follow its flag. The error describes the expected type.
fn value_of(flag: &Arg, item: &Item) -> Result<String, &'static str> {
    if is_switch(flag) {
        return item.as_bool().map(|on| on.to_string()).ok_or("true or false");
    }
    let single = |value: &Value| match value {
        Value::String(text) => Some(text.value().clone()),
        other => other.as_integer().map(|number| number.to_string()),
    };
    let is_list = matches!(flag.get_value_names(), Some([kind]) if kind.ends_with("..."));
    match item.as_array().filter(|_| is_list) {
        Some(list) => {
            let all: Option<Vec<String>> = list.iter().map(single).collect();
            all.map(|all| all.join(",")).ok_or("a list of strings or integers")
        }
        None => item.as_value().and_then(single).ok_or("a string or an integer"),
    }
}

/// Sets these keys in the file, and preserves everything else, including comments. A crash leaves either the old file
/// or the new one.
pub(super) fn rewrite(path: &Path, changes: &[(&str, String)]) -> Result<(), Box<dyn Error>> {
    let document = text_file::read(path)?.parse::<DocumentMut>();
    let mut document = document.map_err(|error| format!("it is not TOML: {}", error.message()))?;
    for (name, text) in changes {
        let mut value = text.parse::<i64>().map_or_else(|_| Value::from(text), Value::from);
        if let Some(old) = document.get(name).and_then(Item::as_value) {
            *value.decor_mut() = old.decor().clone();
        }
        document[name] = value.into();
    }
    Ok(text_file::replace(path, &document.to_string())?)
}

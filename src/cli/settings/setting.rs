//! One setting of a node: its name, its value as text, and where that value comes from.

use std::{ffi::OsString, fmt, path::PathBuf};

use clap::Arg;

use super::flags::node::FOR_ONE_START;
use crate::cli::config_file::SWITCH_WORDS;

pub(super) const PORT: &str = "port";
pub(super) const CONFIG: &str = "config";
pub(super) const ARCHIVE: &str = "archive";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Flag,
    Variable(String),
    File {
        path: PathBuf,
        line: usize,
    },
    /// The default that the preset with this switch gives.
    Preset(&'static str),
    Default,
}

impl Origin {
    /// Whether the user has not given the setting itself.
    pub(super) const fn is_default(&self) -> bool {
        matches!(self, Self::Preset(_) | Self::Default)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => write!(f, "command line"),
            Self::Variable(name) => write!(f, "variable {name}"),
            Self::File { path, line } => write!(f, "{}, line {line}", path.display()),
            Self::Preset(switch) => write!(f, "default with {switch}"),
            Self::Default => write!(f, "default"),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) name: String,
    /// The value as it would follow the flag; empty if there is none.
    pub(super) value: OsString,
    pub(super) origin: Origin,
}

pub(super) fn name_of(flag: &Arg) -> &str {
    flag.get_long().unwrap_or(PORT)
}

/// Returns the name of a setting, followed by any other names that it is accepted under.
pub(super) fn names_of(flag: &Arg) -> impl Iterator<Item = &str> {
    [name_of(flag)].into_iter().chain(flag.get_all_aliases().unwrap_or_default())
}

/// Whether a flag needs no value. A switch that a preset turns on may have one, as in `--restore-if-empty=no`.
pub(in crate::cli) fn is_switch(flag: &Arg) -> bool {
    !flag.get_action().takes_values() || flag.is_require_equals_set()
}

/// Parses the value of a switch, such as `yes` or `0`.
pub(super) fn switch_value(text: &str) -> Result<bool, &'static str> {
    let [is_on, is_off] = SWITCH_WORDS
        .map(|words| words.iter().any(|word| text.trim_ascii().eq_ignore_ascii_case(word)));
    (is_on || is_off).then_some(is_on).ok_or("it must be yes or no")
}

/// Whether a flag is meant for a single start. It can't be set in a variable or the file, which would apply to every
/// start.
pub(super) fn is_for_one_start(flag: &Arg) -> bool {
    flag.get_help_heading() == Some(FOR_ONE_START)
}

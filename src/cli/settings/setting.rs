//! One setting of a node: its name, its value as text, and where that value comes from.

use std::{ffi::OsString, fmt, path::PathBuf};

use clap::Arg;

use super::flags::node::FOR_ONE_START;

pub(super) const PORT: &str = "port";
pub(super) const CONFIG: &str = "config";
pub(super) const ARCHIVE: &str = "archive";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Flag,
    Variable(String),
    File { path: PathBuf, line: usize },
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => write!(f, "command line"),
            Self::Variable(name) => write!(f, "variable {name}"),
            Self::File { path, line } => write!(f, "{}, line {line}", path.display()),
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

/// Whether a flag needs no value.
pub(in crate::cli) fn is_switch(flag: &Arg) -> bool {
    !flag.get_action().takes_values()
}

/// Whether a flag is meant for a single start. It can't be set in a variable or the file, which would apply to every
/// start.
pub(super) fn is_for_one_start(flag: &Arg) -> bool {
    flag.get_help_heading() == Some(FOR_ONE_START)
}

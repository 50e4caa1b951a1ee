//! One setting of a node: its name, its value as text, and where that value comes from.

use std::{ffi::OsString, fmt, path::PathBuf};

use clap::Arg;

/// Flags that are meant for a single start. They can't be set in a variable or the file, which would apply to every
/// start.
pub(super) const FOR_ONE_START: [&str; 3] = ["cold-start", "repair", "reset-default-user"];
pub(super) const PORT: &str = "port";
pub(super) const CONFIG: &str = "config";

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

pub(super) fn variable(name: &str) -> String {
    format!("QUORATE_{}", name.to_uppercase().replace('-', "_"))
}

pub(super) fn is_switch(flag: &Arg) -> bool {
    !flag.get_action().takes_values()
}

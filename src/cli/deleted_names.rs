//! The settings that release 0.5.0 has deleted, each with its upgrade step.
//!
//! Such a name stops the start whatever its value is, so that an old command line, file or variable never runs with
//! another meaning.

use std::{env, ffi::OsString, fmt::Display};

use tool::Failure;

use super::config_file::variable;

/// The one name that was a subcommand too.
const STRONG_DATABASES: &str = "strong-databases";

const STEPS: [(&str, &str); 7] = [
    ("extended-redis-compatibility", "remove it. HELLO always names the server redis"),
    ("like-redis", "remove it. Every node now behaves as it did with this setting"),
    (
        "max-memory-databases",
        "remove it. An eviction policy now covers every database, so keep a policy only if any database may lose \
         keys, or choose a volatile- policy",
    ),
    (
        "max-memory-policy",
        "rename it to eviction-policy only if any database may lose keys, because a policy now covers database 0 \
         too. Otherwise remove it, or choose a volatile- policy",
    ),
    (
        "restore-if-empty",
        "remove it. Empty nodes always restore their archive; to begin empty, give them a new archive",
    ),
    (
        "sentinel-replicas",
        "remove it. On a node's own port only the leader says master; if one address leads to several nodes, let \
         it lead to their shared-port",
    ),
    (
        STRONG_DATABASES,
        "remove it. Databases 0 to 15 are always strong, and the levels quorum and eventual are 1001 and 1002. If \
         you have keys in database 1 or 2 and INFO shows strong_databases:default, first follow step 1 of \
         CHANGELOG.md",
    ),
];

/// Returns the error for a deleted setting, with its upgrade step. Returns `None` for any other name.
pub(super) fn explain(name: &str) -> Option<String> {
    let (_, step) = STEPS.iter().find(|(deleted, _)| *deleted == name)?;
    Some(format!("{name} was deleted in quorate 0.5.0; {step}"))
}

/// Fails with a line for each deleted setting among `names`. Each name comes with the place where it was given.
pub(super) fn refuse<'a>(
    names: impl Iterator<Item = (impl Display, &'a str)>,
) -> Result<(), Failure> {
    let line = |(origin, name)| Some(format!("{origin}: {}", explain(name)?));
    let lines = Vec::from_iter(names.filter_map(line));
    if lines.is_empty() { Ok(()) } else { Err(Failure::Refused(lines.join("\n"))) }
}

/// Refuses the deleted flags among the arguments of a node.
pub(super) fn refuse_flags(arguments: &[OsString]) -> Result<(), Failure> {
    let words = Vec::from_iter(arguments.iter().map(|word| word.to_string_lossy()));
    let names = words.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next());
    refuse(names.map(|name| ("command line", name)))
}

/// Refuses the variables of deleted settings, even empty ones.
pub(super) fn refuse_variables() -> Result<(), Failure> {
    let given = STEPS.iter().filter(|(name, _)| env::var_os(variable(name)).is_some());
    refuse(given.map(|(name, _)| (format!("variable {}", variable(name)), *name)))
}

/// Refuses the deleted subcommand.
pub(super) fn refuse_subcommand(word: &OsString) -> Result<(), Failure> {
    if word != STRONG_DATABASES {
        return Ok(());
    }
    Err(Failure::Refused(format!(
        "the command {STRONG_DATABASES} was deleted in quorate 0.5.0, where databases 0 to 15 are always strong; \
         if SELECT 1 is refused, run quorate cli HOST:PORT STRONGDATABASES all, and copy the keys as step 1 of \
         CHANGELOG.md says"
    )))
}

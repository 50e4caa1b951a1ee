//! The commands of Redis that quorate does not have: those in `redis_commands.txt` that are not in the command table,
//! and those of the modules that come with Redis.

use super::spec::{CATEGORIES, Spec};

/// The commands, subcommands and ACL categories of Redis, one on each line. A command is followed by its group.
const REDIS_NAMES: &str = include_str!("redis_commands.txt");

/// The modules that come with Redis 8, as (ACL category, prefix of the command names).
pub const MODULES: [(&str, &str); 8] = [
    ("bloom", "bf."),
    ("cms", "cms."),
    ("cuckoo", "cf."),
    ("json", "json."),
    ("search", "ft."),
    ("tdigest", "tdigest."),
    ("timeseries", "ts."),
    ("topk", "topk."),
];

fn redis_commands() -> impl Iterator<Item = (&'static str, &'static str)> {
    REDIS_NAMES
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(' '))
}

/// Iterates over the missing commands and subcommands, except those of [`MODULES`]. Each has a name such as
/// `cluster|meet`, and its group in Redis.
pub fn commands() -> impl Iterator<Item = (&'static str, &'static str)> {
    redis_commands().filter(|(name, _)| Spec::named(name.as_bytes()).is_none())
}

/// Whether `name` is a missing command, or a missing subcommand such as `cluster|meet`, ignoring case.
pub(crate) fn is_command(name: &[u8]) -> bool {
    let is_of_module = |(_, prefix): &(_, &str)| {
        name.split_at_checked(prefix.len()).is_some_and(|(start, rest)| {
            start.eq_ignore_ascii_case(prefix.as_bytes())
                && !rest.is_empty()
                && rest.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
        })
    };
    Spec::named(name).is_none()
        && (MODULES.iter().any(is_of_module)
            || redis_commands().any(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes())))
}

/// Whether `name`, in lower case and without its `@`, is a missing ACL category.
pub(crate) fn is_category(name: &str) -> bool {
    !CATEGORIES.contains(&name)
        && (MODULES.iter().any(|(category, _)| *category == name)
            || REDIS_NAMES.lines().any(|line| line.strip_prefix('@') == Some(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An ACL rule that names something missing has no effect, so a ban of it would be ignored.
    #[test]
    fn nothing_that_exists_is_missing() {
        assert!(!Spec::all().any(|spec| is_command(spec.name.as_bytes())));
        assert!(!CATEGORIES.into_iter().any(is_category));
    }

    #[test]
    fn names_of_redis_are_told_from_misspelled_ones() {
        for name in ["migrate", "VADD", "arset", "Cluster|Meet", "hotkeys|get", "FT._LIST"] {
            assert!(is_command(name.as_bytes()), "{name}");
        }
        for name in ["", "#", "migrat", "cluster|", "get|x", "json.", "json.a b", "@array"] {
            assert!(!is_command(name.as_bytes()), "{name}");
        }
        assert!(is_category("array") && is_category("json") && !is_category("arset"));
    }
}

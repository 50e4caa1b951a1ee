//! The names of the commands and ACL categories of Redis and its modules, whether or not quorate has them.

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

/// Iterates over the commands and subcommands, except those of [`MODULES`], each with its group.
pub(super) fn commands() -> impl Iterator<Item = (&'static str, &'static str)> {
    REDIS_NAMES
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(' '))
}

/// Whether Redis has this command, or this subcommand such as `cluster|meet`, ignoring case.
pub(super) fn has_command(name: &[u8]) -> bool {
    let is_of_module = |(_, prefix): &(_, &str)| {
        name.split_at_checked(prefix.len()).is_some_and(|(start, rest)| {
            start.eq_ignore_ascii_case(prefix.as_bytes())
                && !rest.is_empty()
                && rest.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
        })
    };
    MODULES.iter().any(is_of_module)
        || commands().any(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// Whether Redis has this subcommand, ignoring case.
pub(super) fn has_subcommand(command: &str, subcommand: &[u8]) -> bool {
    commands().filter_map(|(name, _)| name.split_once('|')).any(|(first, second)| {
        first.eq_ignore_ascii_case(command) && second.as_bytes().eq_ignore_ascii_case(subcommand)
    })
}

/// Whether Redis has this ACL category, which is in lower case and without its `@`.
pub(super) fn has_category(name: &str) -> bool {
    MODULES.iter().any(|(category, _)| *category == name)
        || REDIS_NAMES.lines().any(|line| line.strip_prefix('@') == Some(name))
}

//! Writes the lists of commands, of parameters and of missing commands from the command table.

use std::{collections::BTreeMap, fmt::Write as _};

use data::command::{missing, parameters, spec::Group, table::TABLE};

use crate::pages::{assert_current, folder, read};

const BEGIN: &str =
    "<!-- The rest of this file is written by `UPDATE_DOCS=1 cargo test --test docs`. -->\n";

fn commands() -> String {
    let mut text = String::new();
    for (group, _, title) in Group::ALL {
        let _ = write!(text, "\n## {title}\n\n| command | what it does |\n|---|---|\n");
        for spec in TABLE.iter().filter(|spec| spec.group == group) {
            let line = |usage: &str| usage.replace('|', "\\|");
            if spec.has_subcommands() {
                let _ = writeln!(text, "| **{}** | {} |", spec.title(), line(spec.summary));
            } else {
                let _ = writeln!(text, "| `{}` | {} |", line(spec.usage), line(spec.summary));
            }
            for sub in spec.subcommands() {
                let _ = writeln!(text, "| `{}` | {} |", line(sub.usage), line(sub.summary));
            }
        }
    }
    text
}

/// The parameters of CONFIG, with one paragraph for all that take the same values.
fn settings() -> String {
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (name, settable) in parameters::parameters() {
        groups.entry(settable).or_default().push(format!("`{name}`"));
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    // The shortest text is that of the parameters which work, and the longest that of those without effect.
    groups.sort_by_key(|(settable, _)| settable.len());
    let mut text = String::from("\n## Parameters of CONFIG\n\nCONFIG GET shows all of these.\n");
    for (settable, names) in groups {
        let lines: Vec<String> = names.chunks(5).map(|names| names.join(", ")).collect();
        let _ = write!(text, "\n**CONFIG SET takes {settable}:**\n{}.\n", lines.join(",\n"));
    }
    text
}

#[test]
fn the_list_of_commands_is_current() {
    let path = folder().join("reference/commands.md");
    let text = read(&path);
    let (head, _) = text.split_once(BEGIN).expect("a place for the list");
    let current = format!("{head}{BEGIN}{}{}", commands(), settings());
    assert_current(&path, &current);
}

/// The features that quorate lacks, as (name, commands, reason or alternative). A command is selected by its name, by
/// the name of its parent, or by its group in Redis after an `@`.
const MISSING_FEATURES: [(&str, &str, &str); 12] = [
    (
        "modules",
        "module",
        "JSON, search and Bloom filters are built in. Keep other data of modules in Redis.",
    ),
    ("search commands", "@search", "See [Search](search.md)."),
    ("vector sets", "@module", "Keep them in Redis."),
    ("arrays", "@array", "Use a list or a hash."),
    ("expiring set members", "@set", "Use a hash with expiring fields."),
    ("hash templates", "himport", "Use HSET."),
    ("offsets of bits", "bitrangeintarray", "Use BITPOS."),
    (
        "protection from eviction",
        "bless",
        "Use a `volatile` policy, which evicts only keys that expire.",
    ),
    ("backups by the server", "backup", "Use [`quorate backup`](backups.md)."),
    (
        "being a replica",
        "replicaof slaveof",
        "[Add members](../operate/members.md#add-a-node), or [import data](../move/from-redis.md#move-the-data).",
    ),
    (
        "moving keys and slots",
        "cluster migrate restore-asking trimslots",
        "[Shards](../operate/shards.md) move their slots themselves. DUMP and RESTORE copy a key.",
    ),
    ("diagnostics", "latency memory", "Use INFO, SLOWLOG or `quorate top`."),
];

/// The public commands of Redis' search module. `redis_commands.txt` is written from a server without modules.
const SEARCH_COMMANDS: &str = "ft._list ft.add ft.aggregate ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.config \
    ft.create ft.cursor ft.del ft.dictadd ft.dictdel ft.dictdump ft.drop ft.dropindex ft.explain ft.explaincli ft.get \
    ft.hybrid ft.info ft.mget ft.profile ft.safeadd ft.search ft.spellcheck ft.sugadd ft.sugdel ft.sugget ft.suglen \
    ft.synadd ft.syndump ft.synupdate ft.tagvals";

/// Lists commands in capital letters. Subcommands follow the name of their command, unless that is missing too.
fn listed(names: &[&str]) -> Vec<String> {
    let mut commands: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for name in names {
        let (command, subcommand) = name.split_once('|').unwrap_or((name, ""));
        let subcommands = commands.entry(command).or_default();
        subcommands.extend((!names.contains(&command)).then_some(subcommand));
    }
    let shown = |(command, subcommands): (&str, Vec<&str>)| {
        format!("{command} {}", subcommands.join(" / ")).trim_end().to_uppercase()
    };
    commands.into_iter().map(shown).collect()
}

fn missing_commands() -> String {
    let mut text = String::from("| feature | what is missing | instead |\n|---|---|---|\n");
    let mut left = Vec::from_iter(missing::commands());
    let is_missing = |name: &&str| TABLE.iter().all(|spec| spec.name != *name);
    left.extend(SEARCH_COMMANDS.split(' ').filter(is_missing).map(|name| (name, "search")));
    for (feature, selectors, instead) in MISSING_FEATURES {
        let is_selected = |(name, group): &mut (&str, &str)| {
            let is_match = |selector: &str| {
                name.split('|').next() == Some(selector)
                    || selector.strip_prefix('@') == Some(*group)
            };
            selectors.split(' ').any(is_match)
        };
        let mut names =
            listed(&Vec::from_iter(left.extract_if(.., is_selected).map(|(name, _)| name)));
        if feature == "modules" {
            for (_, prefix) in missing::MODULES {
                if !TABLE.iter().any(|spec| spec.name.starts_with(prefix)) {
                    names.push(format!("`{}*`", prefix.to_uppercase()));
                }
            }
        }
        assert!(!names.is_empty(), "{feature}: nothing is missing");
        let _ = writeln!(text, "| {feature} | {} | {instead} |", names.join(", "));
    }
    assert!(left.is_empty(), "MISSING_FEATURES has no row for {left:?}");
    let options = Vec::from_iter(
        search::MISSING_OPTIONS.iter().map(|(command, option)| format!("{command}|{option}")),
    );
    let options = listed(&Vec::from_iter(options.iter().map(String::as_str))).join(", ");
    let _ = writeln!(text, "| search options | {options} | See [Search](search.md). |");
    text
}

#[test]
fn the_list_of_missing_commands_is_current() {
    const MARK: &str =
        "<!-- This table is written by `UPDATE_DOCS=1 cargo test --test docs`. -->\n\n";
    let path = folder().join("reference/differences.md");
    let text = read(&path);
    let (head, rest) = text.split_once(MARK).expect("a place for the table");
    let (_, tail) = rest.split_once("\n\n").expect("text after the table");
    let current = format!("{head}{MARK}{}\n{tail}", missing_commands());
    assert_current(&path, &current);
}

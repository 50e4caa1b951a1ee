//! Finds the flags, settings and variables that a page mentions.
//!
//! A flag belongs to the program that is named before it in the same command. A setting is a key in a block of TOML,
//! or begins a code span and is followed by `=`. Any other span that begins with lowercase words joined by hyphens is
//! a name, which may be a setting. A setting of one word without a value can't be told from other words.

use std::collections::BTreeSet;

/// The programs whose flags are not checked here. The simulator's tests check those of `sim`.
const OTHER_PROGRAMS: &str = "cargo docker helm kubectl pytest redis-benchmark redis-cli sha256sum sim skopeo \
    systemctl systemd-run tar useradd xcode-select";

/// The program that takes a flag.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    /// The text names no program.
    Unnamed,
    /// `quorate` with these subcommands, such as `quorate-members-add`. Man pages have the same names.
    Quorate(String),
    /// A script in the repository.
    Script(String),
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mention {
    /// A long flag, without its dashes.
    Flag(Owner, String),
    /// A key of the configuration file.
    Setting(String),
    /// A parameter of CONFIG GET or CONFIG SET.
    Parameter(String),
    /// A variable that begins with `QUORATE_`.
    Variable(String),
    Name(String),
}

/// What [`mentions`] must know of the programs in this repository.
pub(super) trait Programs {
    /// Whether this is a command like `quorate-members-add`.
    fn is_command(&self, name: &str) -> bool;
    fn is_setting(&self, name: &str) -> bool;
    fn is_script(&self, word: &str) -> bool;
}

pub(super) fn mentions(page: &str, programs: &impl Programs) -> BTreeSet<Mention> {
    let mut found = BTreeSet::new();
    for (index, part) in page.replace("\\\n", " ").split("```").enumerate() {
        let variables = words(part, '_').filter(|word| word.starts_with("QUORATE_"));
        let variables = variables.filter(|word| !word.ends_with('_'));
        found.extend(variables.map(|word| Mention::Variable(word.to_owned())));
        if index % 2 == 1 {
            found.extend(part.lines().flat_map(|line| in_command(line, programs)));
            let keys = part.strip_prefix("toml\n").unwrap_or_default().lines();
            found.extend(keys.filter_map(key));
            continue;
        }
        for (index, text) in part.split('`').enumerate() {
            if index % 2 == 1 {
                found.extend(in_command(text, programs));
                found.extend(key(text).or_else(|| name(text)));
            } else {
                let flags = words(text, '-').filter_map(flag);
                found.extend(flags.map(|name| Mention::Flag(Owner::Unnamed, name.to_owned())));
            }
        }
    }
    found
}

/// Splits a text into words of letters, digits and `joiner`.
pub(super) fn words(text: &str, joiner: char) -> impl Iterator<Item = &str> {
    text.split(move |c: char| !c.is_ascii_alphanumeric() && c != joiner)
}

fn is_other_program(word: &str) -> bool {
    OTHER_PROGRAMS.split(' ').any(|name| name == word)
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_lowercase())
        && !word.ends_with('-')
        && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

/// Returns the name of the long flag with which `word` begins.
pub(super) fn flag(word: &str) -> Option<&str> {
    let rest = word.trim_start_matches('[').strip_prefix("--")?;
    words(rest, '-').next().filter(|name| is_name(name))
}

fn key(line: &str) -> Option<Mention> {
    let key = line.split_once(" = ")?.0.trim();
    is_name(key).then(|| Mention::Setting(key.to_owned()))
}

fn name(span: &str) -> Option<Mention> {
    let first = span.split([' ', '\n', '=']).next()?;
    (is_name(first) && first.contains('-') && !is_other_program(first))
        .then(|| Mention::Name(first.to_owned()))
}

/// Returns the flags and parameters in a line for a shell or a server.
fn in_command(line: &str, programs: &impl Programs) -> Vec<Mention> {
    let mut found = Vec::new();
    // The name of a shell function is no program.
    for command in line.replace("() {", ";").split(['|', '&', ';']) {
        let words = Vec::from_iter(command.split([' ', '\n', '(']).filter(|it| !it.is_empty()));
        let mut owner = Owner::Unnamed;
        for (index, word) in words.iter().enumerate() {
            match (flag(word), &words[index..]) {
                (Some(name), _) => found.push(Mention::Flag(owner.clone(), name.to_owned())),
                (_, ["CONFIG", "GET" | "SET", name, ..])
                    if is_name(name) && owner != Owner::Other =>
                {
                    found.push(Mention::Parameter((*name).to_owned()));
                }
                _ => owner = owner_after(owner, word, words.get(index + 1).copied(), programs),
            }
        }
    }
    found
}

/// Returns the owner of the flags that follow `word`.
fn owner_after(owner: Owner, word: &str, next: Option<&str>, programs: &impl Programs) -> Owner {
    let file = word.rsplit('/').next().unwrap_or(word);
    let subcommand = |parent: &str, word: &str| {
        Some(format!("{parent}-{word}")).filter(|name| programs.is_command(name))
    };
    // After another program, `quorate` may also name a service, a user or a release of the chart.
    let runs_quorate = |next: &str| {
        subcommand("quorate", next).is_some()
            || flag(next).is_some_and(|name| programs.is_setting(name))
    };
    match &owner {
        Owner::Unnamed if file == "quorate" => Owner::Quorate(file.to_owned()),
        Owner::Unnamed if is_other_program(file) => Owner::Other,
        Owner::Unnamed if programs.is_script(word) => Owner::Script(word.to_owned()),
        Owner::Unnamed => subcommand("quorate", word).map_or(owner, Owner::Quorate),
        Owner::Quorate(parent) => subcommand(parent, word).map_or(owner, Owner::Quorate),
        Owner::Other if word == "quorate" && next.is_some_and(runs_quorate) => {
            Owner::Quorate(word.to_owned())
        }
        Owner::Other | Owner::Script(_) => owner,
    }
}

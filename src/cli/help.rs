//! The forms of help. `-h` fits on a screen and only names the subcommands or flags. `--help` has one line for each.
//!
//! The first paragraph of a flag's comment is that line. The man pages and the table of settings show all paragraphs.

use std::ffi::OsString;

use clap::{Arg, Command, error::ErrorKind};

use super::settings::is_switch;

/// The subcommands by task. Each is in exactly one group.
pub(super) const GROUPS: [(&str, &[&str]); 8] = [
    ("Get started", &["demo", "cli"]),
    ("Watch a cluster", &["status", "top"]),
    ("Change a cluster", &["members", "shards", "failover", "can-stop"]),
    (
        "Back up and recover",
        &["backup", "restore", "verify", "history", "undo", "promote", "demote"],
    ),
    ("Move from Redis", &["import", "compare", "redis-server"]),
    ("Secure a cluster", &["secret", "ca", "certificate"]),
    ("Measure and test", &["bench", "check"]),
    ("Set up a machine", &["config", "completions", "manual"]),
];

/// The end of `quorate -h`.
const OVERVIEW: &str = "\
Examples:
  quorate 9000 --peers 9001,9002   run three nodes, each in its own terminal
  quorate 9001 --peers 9000,9002
  quorate 9002 --peers 9000,9001
  nc localhost 9000                type SET name john; any node answers GET name
  quorate demo                     run the same three nodes in one terminal

--help describes the commands and flags. Each command has its own -h and --help.
";

/// Maximum length of a line in `-h`.
const COLUMNS_MAX: usize = 80;
/// Maximum number of examples in the `-h` of a subcommand.
const EXAMPLES_MAX: usize = 3;
/// Maximum length of a default value in `--help`. A longer one is only in the man page.
const DEFAULT_LEN_MAX: usize = 24;
const MEBIBYTE: u64 = 1 << 20;

/// Whether the arguments, which clap has answered with `answer`, ask for `-h`. The `-h` of `cli` is the host, unless
/// it stands alone.
pub(super) fn wants_short(answer: &clap::Error, arguments: &[OsString]) -> bool {
    let has = |flag: &str| arguments.iter().any(|word| word == flag);
    arguments == ["cli", "-h"]
        || (answer.kind() == ErrorKind::DisplayHelp && has("-h") && !has("--help"))
}

/// Returns the `-h` of `command`, or of the subcommand or action that the arguments name.
pub(super) fn short(command: Command, arguments: &[OsString]) -> String {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let mut named = &command;
    if let Some(tool) = arguments.first().and_then(|name| command.find_subcommand(name)) {
        named = arguments.iter().find_map(|word| tool.find_subcommand(word)).unwrap_or(tool);
    }
    let about = wrapped("", about(named).split(' '));
    let head = format!("{about}\n{}\n\n", named.clone().render_usage());
    if named.get_name() != "quorate" {
        return head + &summary(named);
    }
    let groups = GROUPS.map(|(task, names)| format!("  {task:22}{}\n", names.join(", ")));
    format!("{head}Commands:\n{}\n{OVERVIEW}", groups.concat())
}

/// Returns the names of a subcommand's actions and main flags, and its first examples.
fn summary(command: &Command) -> String {
    let mut text = String::new();
    if command.has_subcommands() {
        text += &wrapped("Commands:", command.get_subcommands().map(Command::get_name));
    }
    let mut flags =
        Vec::from_iter(command.get_arguments().filter(|flag| flag.get_help_heading().is_none()));
    flags.sort_by_key(|flag| (flag.get_display_order(), flag.get_long()));
    let flags =
        Vec::from_iter(flags.iter().filter_map(|flag| Some(format!("--{}", flag.get_long()?))));
    text += &wrapped("Options:", flags.iter().map(String::as_str));
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    if let Some(examples) = notes.strip_prefix("Examples:\n") {
        text += "\nExamples:\n";
        for line in examples.lines().take_while(|line| !line.is_empty()).take(EXAMPLES_MAX) {
            text += &match line.trim().split_once("  ") {
                Some((example, purpose)) => format!("  {example}\n      {}\n", purpose.trim()),
                None => format!("{line}\n"),
            };
        }
    }
    text + "\n--help describes all arguments and options.\n"
}

/// Fills lines with `words`. The first line begins with `label`, and the others are indented by its length.
fn wrapped<'a>(label: &str, words: impl Iterator<Item = &'a str>) -> String {
    let (mut text, mut line) = (String::new(), label.to_owned());
    for word in words {
        if line.len() + 1 + word.len() > COLUMNS_MAX {
            text += &format!("{line}\n");
            line = " ".repeat(label.len());
        }
        if !line.is_empty() {
            line.push(' ');
        }
        line += word;
    }
    format!("{text}{line}\n")
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Prepares the whole command line for `--help`. clap has only one list of subcommands, so that list is hidden, and the
/// groups take its place.
pub(super) fn long(command: Command) -> Command {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (task, names) in GROUPS {
        template += &format!("{task}:\n");
        for tool in names.iter().filter_map(|name| command.find_subcommand(name)) {
            template += &format!("  {:16}  {}\n", tool.get_name(), about(tool));
        }
        template.push('\n');
    }
    let command = command.help_template(template + "{all-args}{after-help}");
    without_details(command).mut_subcommands(|tool| tool.hide(true))
}

/// Removes what does not fit on one line for each flag, in subcommands too.
fn without_details(command: Command) -> Command {
    command.long_about(None::<&str>).mut_args(on_one_line).mut_subcommands(without_details)
}

fn on_one_line(flag: Arg) -> Arg {
    let mut line = flag.get_help().map(ToString::to_string).unwrap_or_default();
    let flag = flag.long_help(None::<&str>);
    if is_switch(&flag) {
        return flag;
    }
    if let [default] = flag.get_default_values()
        && !default.is_empty()
    {
        let default = with_units(&default.to_string_lossy());
        let shown = if default.len() > DEFAULT_LEN_MAX { "see man" } else { &default };
        line += &format!(" [default: {shown}]");
    }
    flag.help(line).hide_default_value(true).hide_possible_values(true)
}

/// Writes the multiples of a mebibyte in a value like `512mb`.
pub(super) fn with_units(value: &str) -> String {
    let with_unit = |word: &str| match word.parse::<u64>() {
        Ok(bytes @ 1..) if bytes.is_multiple_of(MEBIBYTE) => format!("{}mb", bytes / MEBIBYTE),
        Ok(_) | Err(_) => word.to_owned(),
    };
    Vec::from_iter(value.split(' ').map(with_unit)).join(" ")
}

/// Appends `note` to the help of a command that has the flag with this id.
pub(super) fn with_note(command: Command, id: &str, note: &str) -> Command {
    if command.get_arguments().all(|flag| flag.get_id() != id) {
        return command;
    }
    let before = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    command.after_help(before + note)
}

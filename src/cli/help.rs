//! The form of `--help`: one line for each flag.
//!
//! The first paragraph of a flag's comment is that line. The man pages and the table of settings show all paragraphs.

use clap::{Arg, Command};

/// Maximum length of a default value in `--help`. A longer one is only in the man page.
const DEFAULT_LEN_MAX: usize = 24;
const MEBIBYTE: u64 = 1 << 20;

/// Removes what does not fit on one line for each flag, in subcommands too.
pub(super) fn without_details(command: Command) -> Command {
    command.long_about(None::<&str>).mut_args(on_one_line).mut_subcommands(without_details)
}

fn on_one_line(flag: Arg) -> Arg {
    let mut line = flag.get_help().map(ToString::to_string).unwrap_or_default();
    let flag = flag.long_help(None::<&str>);
    if !flag.get_action().takes_values() {
        return flag;
    }
    if let [default] = flag.get_default_values() {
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

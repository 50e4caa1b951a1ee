//! The table of settings in `docs/reference/settings.md` matches the flags.
//!
//! `UPDATE_DOCS=1 cargo test --bin quorate` rewrites it. Review the difference.

use std::{env, fs};

use clap::{Arg, Command};

use super::{
    flags::{Flags, parameters::spec_of},
    setting::{is_switch, name_of},
};
use crate::cli::help::with_units;

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/settings.md");
const BEGIN: &str =
    "<!-- The rest of this file is written by `UPDATE_DOCS=1 cargo test --bin quorate`. -->\n";

#[test]
fn the_manual_lists_all_settings() {
    let written = fs::read_to_string(MANUAL).expect("a readable document");
    let (head, _) = written.split_once(BEGIN).expect("a place for the tables");
    let current = format!("{head}{BEGIN}{}", tables());
    if env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(MANUAL, current).expect("a writable document");
    }
    let difference = current.lines().zip(written.lines()).find(|(new, old)| new != old);
    assert_eq!(difference, None, "as the flags are, and as the manual has them");
    assert_eq!(current.len(), written.len(), "one is longer");
}

/// Returns one table for each heading of `--help`.
fn tables() -> String {
    let command = Flags::add_to(Command::new("quorate"));
    let flags: Vec<&Arg> = command.get_arguments().collect();
    let mut text = String::new();
    for group in flags.chunk_by(|a, b| a.get_help_heading() == b.get_help_heading()) {
        let heading = group[0].get_help_heading().unwrap_or("Basics");
        text += &format!("\n**{heading}**\n\n| setting | default | meaning |\n|---|---|---|\n");
        text.extend(group.iter().map(|flag| row(flag)));
    }
    text
}

fn row(flag: &Arg) -> String {
    let help = flag.get_long_help().or_else(|| flag.get_help()).expect("every flag has help");
    let help = help.to_string();
    let (summary, details) = help.split_once("\n\n").unwrap_or((&help, ""));
    let (summary, described_default) = summary.split_once(" [default: ").unwrap_or((summary, ""));
    let mut meaning = format!("{summary}. {}", details.replace("\n\n", " ")).trim_end().to_owned();
    for choice in flag.get_possible_values() {
        if let Some(help) = choice.get_help() {
            meaning += &format!(" `{}`: {help}.", choice.get_name());
        }
    }
    let name = name_of(flag);
    if let Some(spec) = spec_of(name).filter(|spec| spec.name != name) {
        meaning += &format!(" In CONFIG: `{}`.", spec.name);
    }
    let default = match flag.get_default_values() {
        [value] if !value.is_empty() => format!("`{}`", with_units(&value.to_string_lossy())),
        _ if is_switch(flag) => "`false`".to_owned(),
        _ => described_default.strip_suffix(']').unwrap_or_default().to_owned(),
    };
    let setting = match flag.get_value_names() {
        Some([value]) if !is_switch(flag) => format!("`{name} {value}`"),
        _ => format!("`{name}`"),
    };
    format!(
        "| {} |\n",
        [setting, default, meaning].map(|cell| cell.replace('|', "\\|")).join(" | ")
    )
}

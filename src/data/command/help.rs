//! HELP: the command table for people.

use super::{
    spec::{Group, Spec},
    table::{TABLE, lookup},
};

/// Columns for the usage, in front of the summary.
const USAGE_WIDTH: usize = 42;

/// The text about one command, or about all. `None` if there is no such command.
#[must_use]
pub fn text(topic: Option<&[u8]>) -> Option<String> {
    if let Some(topic) = topic {
        return lookup(topic).map(line);
    }
    let mut text = String::new();
    for group in [Group::Data, Group::Connection, Group::Server] {
        text.extend(TABLE.iter().filter(|spec| spec.group == group).map(line));
        text.push('\n');
    }
    text.push_str(
        "Put a value with spaces in quotes: SET greeting \"hello world\"\n\
         Escapes in double quotes: \\n \\r \\t \\\" \\\\, and \\xHH for any byte. Replies use the same escapes.\n",
    );
    Some(text)
}

fn line(spec: &Spec) -> String {
    format!("{:USAGE_WIDTH$} {}\n", spec.usage, spec.summary)
}

/// The reply to CONFIG HELP and the like, which has Redis' form.
pub(super) fn subcommands(command: &str) -> Vec<String> {
    let title = format!("{command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    let mut lines = vec![title];
    for sub in lookup(command.as_bytes()).into_iter().flat_map(Spec::subcommands) {
        let usage = sub.usage.split_once(' ').map_or("", |(_, usage)| usage);
        lines.extend([usage.to_owned(), format!("    {}", sub.summary)]);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_every_command() {
        let overview = text(None).unwrap_or_default();
        for spec in &TABLE {
            assert!(overview.contains(spec.usage) && spec.usage.len() <= USAGE_WIDTH);
            let own = text(Some(spec.name.as_bytes())).unwrap_or_default();
            assert!(own.contains(spec.summary) && own.lines().count() == 1);
        }
        assert_eq!(text(Some(b"nonsense")), None);
    }
}

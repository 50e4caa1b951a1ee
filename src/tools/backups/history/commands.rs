//! The command that `quorate history` prints to undo the last listed change.
//!
//! It is safe to paste: it is one command, names its event, uses no file, and is quoted for any POSIX shell.

use std::{fmt::Write as _, path::Path};

use base::shards::ShardId;
use client::Targets;
use data::store::strong::StrongDb;
use node::backup::Point;

use super::{
    events::{Action, What},
    filter::Filter,
    incidents::{Incident, name_of},
};
use crate::points;

/// Where the history is, as the commands name it.
pub(super) struct Place {
    /// The data directory or archive, unless the history is that of a running cluster.
    dir: Option<String>,
    /// The address of the cluster, or a placeholder.
    cluster: String,
    /// The shard of each log, where it is known.
    shards: Vec<Option<ShardId>>,
}

impl Place {
    pub(super) fn new(
        dir: Option<&Path>,
        from: Option<&str>,
        shards: Vec<Option<ShardId>>,
    ) -> Self {
        let from = from.and_then(|from| Targets::parse(from).ok());
        let cluster =
            from.map_or_else(|| "HOST:PORT".to_owned(), |from| quoted(from.to_string().as_bytes()));
        let dir = dir.map(|dir| match dir.as_os_str().as_encoded_bytes() {
            name @ [b'-', ..] => quoted(&[b"./", name].concat()),
            name => quoted(name),
        });
        Self { dir, cluster, shards }
    }

    /// Returns `None` if there is nothing left to do, or if no moment can be named.
    pub(super) fn command(
        &self,
        incident: &Incident<'_>,
        filter: &Filter<'_>,
        since: Option<Point>,
    ) -> Option<String> {
        let (Self { dir, cluster, shards }, first) = (self, incident.first());
        let only_db = filter.only_db.first().copied();
        let Some(dir) = dir else {
            let mut flags = only_db.map(only).unwrap_or_default();
            if let [pattern] = filter.patterns
                && let What::Change { .. } = first.what
            {
                flags += &format!(" --changes{}", matching(pattern.as_encoded_bytes()));
            }
            // Where a long run of deletions begins depends on the files that are read.
            match since.filter(|_| matches!(first.what, What::Deletions { .. })) {
                Some(Point::Position(since)) => {
                    flags += &format!(" --since {}", points::position(since))
                }
                Some(Point::Time(since)) => flags += &format!(" --since {}", points::time(since)),
                None => {}
            }
            let command = format!(
                "quorate undo {cluster} --event {}{flags} --yes",
                name_of(incident.parts[0], shards)
            );
            return (!incident.is_swapped_back).then_some(command);
        };
        let selection = match &first.what {
            What::Swap { .. } if incident.is_swapped_back => return None,
            What::Swap { .. } => {
                return Some(format!("quorate undo {cluster} --event {}", first.stamp.index));
            }
            What::Switch { .. } => return None,
            What::DropIndex { .. } => only(StrongDb::FIRST) + " --missing-only",
            What::Change { db, .. } | What::Deletions { db, .. } => only(*db) + &keys_of(incident),
            What::Flush { emptied, .. } => {
                let is_alike = incident.parts.iter().all(|(_, part)| {
                    matches!(&part.what, What::Flush { emptied: own, .. } if own == emptied)
                });
                let single = emptied.first().copied().filter(|_| emptied.len() == 1 && is_alike);
                only_db.or(single).map(only).unwrap_or_default() + " --missing-only"
            }
        };
        let before = match shards.len() {
            1 => points::position(first.stamp.index),
            _ => points::time(first.stamp.time_ms?),
        };
        Some(format!("quorate restore {dir} --to {cluster} --before {before}{selection}"))
    }
}

/// Returns the flags of `quorate restore` that select the keys of an incident.
fn keys_of(incident: &Incident<'_>) -> String {
    let (mut flags, mut are_missing) = (Vec::new(), true);
    for (_, part) in &incident.parts {
        if let What::Change { key, action, .. } = &part.what {
            flags.push(matching(&literal(key)));
            are_missing &= matches!(action, Action::Deleted | Action::Evicted);
        } else if let What::Deletions { run, .. } = &part.what {
            flags.push(matching(&[&literal(&run.prefix)[..], b"*"].concat()));
        }
    }
    flags.dedup();
    flags.concat() + if are_missing { " --missing-only" } else { "" }
}

pub(super) fn only(db: StrongDb) -> String {
    format!(" --only-db {}", db.number())
}

/// A leading hyphen is escaped, so that the pattern is not taken for a flag.
pub(super) fn matching(pattern: &[u8]) -> String {
    let escape: &[u8] = if pattern.starts_with(b"-") { b"\\" } else { b"" };
    format!(" --match {}", quoted(&[escape, pattern].concat()))
}

/// Returns the pattern that matches only this key. An argument can't hold a zero byte, so the pattern excludes all
/// other bytes there, and a shell would drop a final newline.
pub(super) fn literal(key: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::new();
    for byte in key {
        match byte {
            0 => pattern.extend(b"[^\x01-\x7f\x80-\xff]"),
            b'\n' => pattern.extend(b"[\n]"),
            b'*' | b'?' | b'[' | b']' | b'\\' => pattern.extend([b'\\', *byte]),
            _ => pattern.push(*byte),
        }
    }
    pattern
}

/// Quotes a word for a shell, in printable ASCII.
pub(super) fn quoted(word: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-./:,".contains(byte);
    if !word.is_empty() && word.iter().all(is_plain) {
        return word.escape_ascii().to_string();
    } else if word.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        return format!("'{}'", String::from_utf8_lossy(word).replace('\'', r"'\''"));
    }
    let mut text = String::new();
    for byte in word {
        if is_plain(byte) {
            text.push(char::from(*byte));
        } else {
            let _ = write!(text, "\\{byte:03o}");
        }
    }
    format!("\"$(printf '{text}')\"")
}

#[cfg(test)]
mod tests {
    use data::command::glob;

    use super::*;

    #[test]
    fn a_key_stays_one_word_and_matches_only_itself() {
        assert_eq!(quoted(b"user:17"), "user:17");
        assert_eq!(quoted(&literal(b"a $(b)*")), r"'a $(b)\*'");
        assert_eq!(quoted(b"it's\x1b[2J"), r#""$(printf 'it\047s\033\1332J')""#);
        assert_eq!(quoted(b"it's"), r"'it'\''s'");
        assert!(glob::matches(&literal(b"a\0\n"), b"a\0\n"));
        assert!(!glob::matches(&literal(b"a\0"), b"ab"));
        assert!(glob::matches(&literal(b"[a]*\\"), b"[a]*\\"));
        assert!(!glob::matches(&literal(b"a*"), b"ab"));
        assert_eq!(matching(b"-1-2"), r" --match '\-1-2'");
        assert!(glob::matches(br"\-1-2", b"-1-2"));
    }
}

//! The commands that undo the last listed event.

use std::{fmt::Write as _, path::Path};

use base::shards::ShardId;
use client::Targets;
use data::store::strong::StrongDb;

use super::events::{Event, What};
use crate::points;

const FILE: &str = "undo.backup";
/// Events of different shards are taken for parts of one request if they are at most this far apart.
const SPREAD_MS: u64 = 5000;

/// Where the history is, as the commands name it.
pub(super) struct Place {
    /// The arguments of `quorate backup` that name the history.
    history: String,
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
        let history = dir.map_or_else(
            || format!("--from {cluster}"),
            |dir| quoted(dir.as_os_str().as_encoded_bytes()),
        );
        Self { history, cluster, shards }
    }
}

/// Returns the commands for the last event that has changed anything. Each event comes with the index of its log.
pub(super) fn commands(
    events: &[(usize, Event)],
    place: &Place,
    only_db: Option<StrongDb>,
) -> Vec<String> {
    let has_effect = |(_, event): &&(usize, Event)| match &event.what {
        What::Change { action, .. } => !matches!(*action, "expired" | "moved"),
        What::Flush { emptied, .. } => {
            emptied.iter().any(|db| only_db.is_none_or(|only| only == *db))
        }
        What::Deletions { .. } | What::Swap { .. } | What::Switch { .. } => true,
    };
    let parts = parts_of_last(events.iter().filter(has_effect));
    let (Some(first), Place { history, cluster, shards }) = (parts.last(), place) else {
        return Vec::new();
    };
    let selection = match &first.1.what {
        What::Swap { dbs, .. } => {
            let [db, other] = dbs.map(StrongDb::number);
            return vec![format!("quorate cli {cluster} SWAPDB {db} {other}")];
        }
        // The keys are the source's, so this cluster is not the place to undo anything.
        What::Switch { .. } => return Vec::new(),
        What::Change { db, key, .. } => format!("{} --match {}", only(*db), quoted(&literal(key))),
        What::Deletions { db, prefix, .. } => {
            let is_common = |size: &usize| {
                parts.iter().all(|(_, part)| match &part.what {
                    What::Deletions { prefix: own, .. } => own.starts_with(&prefix[..*size]),
                    _ => false,
                })
            };
            let pattern = (1..=prefix.len()).rfind(is_common).map(|size| {
                format!(" --match {}", quoted(&[&literal(&prefix[..size])[..], b"*"].concat()))
            });
            format!("{}{} --missing-only", only(*db), pattern.unwrap_or_default())
        }
        What::Flush { emptied, .. } => {
            let is_alike = parts.iter().all(|(_, part)| match &part.what {
                What::Flush { emptied: own, .. } => own == emptied,
                _ => false,
            });
            let single = emptied.first().copied().filter(|_| emptied.len() == 1 && is_alike);
            format!("{} --missing-only", only_db.or(single).map(only).unwrap_or_default())
        }
    };
    let before = match shards.len() {
        1 => Some(first.1.stamp.index.to_string()),
        _ => positions(events, &parts, shards).or_else(|| first.1.stamp.time_ms.map(points::time)),
    };
    let Some(before) = before else { return Vec::new() };
    vec![
        format!("quorate backup {history} {FILE} --before {before}"),
        format!("quorate restore {FILE} --to {cluster}{selection}"),
    ]
}

fn only(db: StrongDb) -> String {
    format!(" --only-db {}", db.number())
}

/// Returns the last event and the same event at other shards, the latest first.
fn parts_of_last<'e>(
    events: impl DoubleEndedIterator<Item = &'e (usize, Event)>,
) -> Vec<&'e (usize, Event)> {
    let mut parts = Vec::<&(usize, Event)>::new();
    for part @ (log, event) in events.rev() {
        let is_part = parts.first().is_none_or(|(_, last)| are_of_one_request(last, event));
        if !is_part || parts.iter().any(|(other, _)| other == log) {
            break;
        }
        parts.push(part);
    }
    parts
}

/// Returns the position of an event in each shard, if all have it. A flush is also logged by shards without keys, and
/// these are not among its `parts`.
fn positions(
    events: &[(usize, Event)],
    parts: &[&(usize, Event)],
    shards: &[Option<ShardId>],
) -> Option<String> {
    let (_, last) = parts.first()?;
    let position = |(at, shard): (usize, &Option<ShardId>)| {
        let alike = events.iter().filter(|(_, event)| are_of_one_request(last, event));
        let (_, event) = parts.iter().copied().chain(alike).find(|(log, _)| *log == at)?;
        Some(((*shard)?, event.stamp.index))
    };
    shards.iter().enumerate().map(position).collect::<Option<Vec<_>>>().map(points::positions)
}

/// Whether two events of different shards seem to have one cause.
fn are_of_one_request(one: &Event, other: &Event) -> bool {
    let is_same = match (&one.what, &other.what) {
        (What::Flush { kind, author, .. }, What::Flush { kind: own, author: by, .. }) => {
            (kind, author) == (own, by)
        }
        (What::Deletions { db, .. }, What::Deletions { db: own, .. }) => db == own,
        _ => false,
    };
    let times = one.stamp.time_ms.zip(other.stamp.time_ms);
    is_same && times.is_some_and(|(one, other)| one.abs_diff(other) <= SPREAD_MS)
}

/// Returns the pattern that matches only this key. An argument can't hold a zero byte, so `?` stands for that. A
/// leading hyphen is escaped, so that the pattern is not taken for a flag.
fn literal(key: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::from_iter(key.starts_with(b"-").then_some(b'\\'));
    for byte in key {
        pattern.extend(b"*?[]\\".contains(byte).then_some(b'\\'));
        pattern.push(if *byte == 0 { b'?' } else { *byte });
    }
    pattern
}

/// Quotes a word for a shell, in printable ASCII.
fn quoted(word: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-./:,".contains(byte);
    let is_quotable = |byte: &u8| (b' '..=b'~').contains(byte) && *byte != b'\'';
    if !word.is_empty() && word.iter().all(is_plain) {
        return word.escape_ascii().to_string();
    } else if word.iter().all(is_quotable) {
        return format!("'{}'", String::from_utf8_lossy(word));
    }
    let mut text = "$'".to_owned();
    for byte in word {
        if is_plain(byte) {
            text.push(char::from(*byte));
        } else {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text + "'"
}

#[cfg(test)]
mod tests {
    use data::command::glob;

    use super::*;

    #[test]
    fn a_key_stays_one_word_and_matches_only_itself() {
        assert_eq!(quoted(b"user:17"), "user:17");
        assert_eq!(quoted(&literal(b"a $(b)*")), r"'a $(b)\*'");
        assert_eq!(quoted(b"it's\x1b[2J"), r"$'it\x27s\x1b\x5b2J'");
        assert!(glob::matches(&literal(b"[a]*\\"), b"[a]*\\"));
        assert!(!glob::matches(&literal(b"a*"), b"ab"));
        assert_eq!(quoted(&literal(b"-1-2")), r"'\-1-2'");
        assert!(glob::matches(&literal(b"-1-2"), b"-1-2"));
    }
}

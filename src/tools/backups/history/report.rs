//! The output of `quorate history`, as text and as JSON. Keys and the names of users and clients are escaped.

use std::{fmt::Write as _, time::Duration};

use base::shards::ShardId;
use data::{audit::FlushKind, store::strong::StrongDb};
use node::backup::{Span, Stamp};
use serde_json::{Value as Json, json};
use tool::{
    output::{count, display_key, duration, keys},
    table::{self, Column},
};

use super::{
    bursts::{MASS_KEYS, Run},
    events::{Action, Author, Event, What},
    incidents::{Incident, name_of},
    walk::Coverage,
};
use crate::points;

const SLOWER: &str = "Slower deletions and overwritten keys are listed only with --match.\n";

pub(super) struct Report {
    /// The name of each shard, and what was read of it.
    pub(super) shards: Vec<(String, Coverage)>,
    /// The oldest first, each with the index of its shard in `shards`.
    pub(super) events: Vec<(usize, Event)>,
    /// Number of earlier events that `--limit` has dropped.
    pub(super) left_out: u64,
}

impl Report {
    /// Returns a line for each shard that says how far its history reaches.
    pub(super) fn ranges(&self) -> String {
        let line = |(name, coverage): &(String, Coverage)| {
            let of = if self.shards.len() > 1 { format!(" of {name}") } else { String::new() };
            if coverage.spans.is_empty() && !coverage.failures.is_empty() {
                return format!("The history{of} could not be read.");
            }
            let rest = if coverage.is_current { "" } else { " It may lack later writes." };
            format!("The history{of} reaches {}.{rest}", points::describe_spans(&coverage.spans))
        };
        Vec::from_iter(self.shards.iter().map(line)).join("\n")
    }

    pub(super) fn text(&self, undo: &[String], has_pattern: bool) -> String {
        let mut text = format!("{}\n\n", self.ranges());
        if self.events.is_empty() && has_pattern {
            return text + "No flush, and no change to a matching key.\n";
        } else if self.events.is_empty() {
            return format!(
                "{text}No flush, no deleted large collection, and no deletion of {MASS_KEYS} keys within a second.\n\
                 {SLOWER}"
            );
        }
        let mut rows =
            vec![Vec::from(["time", "log", "position", "db", "event"].map(str::to_owned))];
        for (shard, Event { stamp, what, .. }) in &self.events {
            let time = stamp.time_ms.map_or_else(|| "unknown".to_owned(), points::time);
            let (log, position) = (self.shards[*shard].0.clone(), stamp.index.to_string());
            rows.push(vec![time, log, position, db_column(what), describe(*stamp, what)]);
        }
        let width = self.shards.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
        let (left, right) = (Column::LEFT, Column::RIGHT);
        let mut columns = vec![
            left.within(24..=24),
            left.within(width..=width),
            right.within(10..=10),
            left.within(3..=3),
            left,
        ];
        if self.shards.len() == 1 {
            columns.remove(1);
            for row in &mut rows {
                row.remove(1);
            }
        }
        text += &(table::lines(&columns, &rows, "  ").join("\n") + "\n");
        if self.left_out > 0 {
            let _ = writeln!(
                text,
                "Earlier events left out: {}; use --until or --limit.",
                count(self.left_out)
            );
        }
        if !has_pattern {
            text += SLOWER;
        }
        if !undo.is_empty() {
            let _ =
                writeln!(text, "\nTo undo the last change in this list:\n  {}", undo.join("\n  "));
            text += "For an earlier one, end the list there with --until. To preview, add --dry-run.\n\
                     A job queue needs other flags: see `quorate undo --help`.\n";
        }
        text
    }

    pub(super) fn json(&self, undo: &[String]) -> Json {
        let span = |Span { positions, times_ms }: &Span| {
            let times = times_ms
                .as_ref()
                .map(|times| [times.start(), times.end()].map(|ms| points::time(*ms)));
            json!({ "positions": [positions.start(), positions.end()], "times": times })
        };
        let log = |(name, coverage): &(String, Coverage)| {
            json!({
                "name": name, "ranges": Json::from_iter(coverage.spans.iter().map(span)),
                "current": coverage.is_current, "damage": coverage.damage, "unread": coverage.failures,
            })
        };
        let event = |(shard, Event { stamp, what, .. }): &(usize, Event)| {
            let mut event = details(what);
            event["log"] = json!(self.shards[*shard].0);
            event["position"] = json!(stamp.index);
            event["time"] = json!(stamp.time_ms.map(points::time));
            event["unix_ms"] = json!(stamp.time_ms);
            event["databases"] = json!(databases(what));
            event
        };
        json!({
            "logs": Json::from_iter(self.shards.iter().map(log)),
            "events": Json::from_iter(self.events.iter().map(event)), "left_out": self.left_out, "undo": undo,
        })
    }
}

/// Returns the list of `quorate undo`.
pub(super) fn incidents(all: &[Incident<'_>], shards: &[Option<ShardId>]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let mut rows = vec![Vec::from(["time", "event", "db", "change"].map(str::to_owned))];
    for incident in all {
        let Event { stamp, what, .. } = incident.first();
        let time = stamp.time_ms.map_or_else(|| "unknown".to_owned(), points::time);
        rows.push(vec![
            time,
            name_of(incident.parts[0], shards),
            db_column(what),
            describe_incident(incident),
        ]);
    }
    let columns = [Column::LEFT, Column::RIGHT, Column::LEFT, Column::LEFT];
    table::lines(&columns, &rows, "  ").join("\n") + "\n\n"
}

pub(super) fn describe_incident(incident: &Incident<'_>) -> String {
    let what = incident.summary();
    let rest = match (&what, incident.parts.len() as u64 - 1) {
        (What::Change { .. }, more @ 1..) => format!(", and {} more", count(more)),
        _ if incident.is_swapped_back => " (undone)".to_owned(),
        _ => String::new(),
    };
    describe(incident.first().stamp, &what) + &rest
}

pub(super) fn incident_json(incident: &Incident<'_>, shards: &[Option<ShardId>]) -> Json {
    let what = incident.summary();
    let mut event = details(&what);
    event["name"] = json!(name_of(incident.parts[0], shards));
    event["time"] = json!(incident.first().stamp.time_ms.map(points::time));
    event["databases"] = json!(databases(&what));
    event
}

fn db_column(what: &What) -> String {
    match what {
        What::Flush { kind: Some(FlushKind::All), .. } => "all".to_owned(),
        _ => Vec::from_iter(databases(what).iter().map(u8::to_string)).join(","),
    }
}

fn databases(what: &What) -> Vec<u8> {
    let all: &[StrongDb] = match what {
        What::Change { db, .. }
        | What::Deletions { db, .. }
        | What::Switch { db }
        | What::Flush { kind: Some(FlushKind::Db(db)), .. } => std::slice::from_ref(db),
        What::DropIndex { .. } => &[StrongDb::FIRST],
        What::Flush { emptied, .. } => emptied,
        What::Swap { dbs, .. } => dbs,
    };
    all.iter().map(|db| db.number()).collect()
}

fn describe(first: Stamp, what: &What) -> String {
    let by = |author: &Option<Author>| {
        let Some(Author { user, address, name }) = author else { return String::new() };
        let client = (!name.is_empty()).then(|| format!(", client \"{}\"", display_key(name)));
        let (user, address) = (display_key(user), display_key(address));
        format!(" by \"{user}\" from {address}{}", client.unwrap_or_default())
    };
    match what {
        What::Change { key, action, loss, .. } => {
            let how = if *action == Action::Deleted { "with" } else { "losing most of its" };
            let loss = loss.map(|loss| format!(", {how} {} elements", count(loss.elements)));
            format!("\"{}\" {}{}", display_key(key), action.name(), loss.unwrap_or_default())
        }
        What::Deletions { run: run @ Run { count, prefix, last, .. }, .. } => {
            let routine = if run.is_routine() { " (routine)" } else { "" };
            let times = first.time_ms.zip(last.time_ms);
            let took = Duration::from_millis(times.map_or(0, |(first, last)| last.abs_diff(first)));
            let common = (!prefix.is_empty())
                .then(|| format!(", all beginning with \"{}\"", display_key(prefix)));
            format!(
                "{} deleted in {}{}{routine}",
                keys(*count),
                duration(took),
                common.unwrap_or_default()
            )
        }
        What::DropIndex { name, documents, .. } => {
            format!("FT.DROPINDEX \"{}\", deleting {}", display_key(name), keys(*documents))
        }
        What::Flush { kind, emptied, author } => {
            let command = kind.map_or_else(|| "flush".to_owned(), |kind| kind.to_string());
            format!("{command}{}{}", by(author), if emptied.is_empty() { " (no keys)" } else { "" })
        }
        What::Swap { author, .. } => format!("SWAPDB{}", by(author)),
        What::Switch { .. } => "replaced by a new copy of the source".to_owned(),
    }
}

fn details(what: &What) -> Json {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let request = |event: &str, command: Option<String>, author: &Option<Author>| {
        let author = author.as_ref();
        json!({
            "event": event, "command": command, "user": author.map(|of| text(&of.user)),
            "address": author.map(|of| text(&of.address)), "client": author.map(|of| text(&of.name)),
        })
    };
    match what {
        What::Change { key, action, loss, .. } => json!({
            "event": action.name(), "key": text(key), "elements": loss.map(|loss| loss.elements),
        }),
        What::Deletions { run: run @ Run { count, prefix, last, .. }, .. } => json!({
            "event": "mass deletion", "keys": count, "prefix": text(prefix), "routine": run.is_routine(),
            "last_position": last.index, "last_time": last.time_ms.map(points::time),
        }),
        What::DropIndex { name, documents, .. } => {
            json!({ "event": "index dropped", "index": text(name), "keys": documents })
        }
        What::Flush { kind, author, .. } => {
            request("flush", kind.map(|kind| kind.to_string()), author)
        }
        What::Swap { author, .. } => request("swap", Some("SWAPDB".to_owned()), author),
        What::Switch { .. } => request("switch", Some("FOLLOW SWITCH".to_owned()), &None),
    }
}

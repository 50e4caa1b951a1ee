//! The figures in a primary's INFO that show whether, and by which commands, its keys have changed.

use std::collections::BTreeMap;

use client::{Connection, Remote, append_request};

use super::classes::{EVICTED, Effect, effect};
use crate::follow::halt::Halt;

/// Redis 6.2 takes one section at a time, and all of them together cost more.
const SECTIONS: [&str; 4] = ["commandstats", "persistence", "replication", "stats"];

#[derive(Default)]
pub(super) struct Counters {
    /// The successful calls of each command. Empty if the server does not count them.
    calls: BTreeMap<String, u64>,
    evictions: u64,
    /// The time of the last save, and the number of changes since.
    changes: Option<(u64, u64)>,
    is_primary: bool,
}

/// What has happened between two readings.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Activity {
    /// The commands that have run, and can write.
    pub(super) commands: Vec<(String, Effect)>,
    /// Whether other commands may have run, because they are not counted or the counters were reset.
    pub(super) is_partial: bool,
    pub(super) may_have_changed: bool,
    pub(super) has_changed: bool,
}

impl Counters {
    /// Fails unless the server is a primary that shows its changes.
    pub(super) fn read(primary: &mut Remote) -> Result<Self, Halt> {
        let (mut requests, mut text) = (Vec::new(), String::new());
        SECTIONS.iter().for_each(|section| append_request(&["INFO", section], &mut requests));
        primary.run(|connection| connection.send(&requests)).map_err(Halt::lost)?;
        for _ in SECTIONS {
            text += &primary.run(Connection::read_reply).map_err(Halt::lost)?.lossy_text();
        }
        let (counters, address) = (Self::parse(&text), &primary.address);
        if counters.calls.is_empty() && counters.changes.is_none() {
            return Err(Halt::Lost(format!(
                "INFO at {address} shows neither commandstats nor rdb_changes_since_last_save, so the changes that \
                 have no keyspace event would go unnoticed"
            )));
        } else if !counters.is_primary {
            return Err(Halt::Lost(format!(
                "{address} is a replica; without PSYNC, the source must be the primary"
            )));
        }
        Ok(counters)
    }

    fn parse(info: &str) -> Self {
        let (mut counters, mut saved, mut changes) = (Self::default(), 0, None);
        for (name, value) in info.lines().filter_map(|line| line.split_once(':')) {
            let part = |name| {
                let found = value.split(',').find_map(|part| part.strip_prefix(name));
                found.and_then(|number| number.parse::<u64>().ok()).unwrap_or(0)
            };
            match name {
                "evicted_keys" => counters.evictions = part(""),
                "rdb_changes_since_last_save" => changes = Some(part("")),
                "rdb_last_save_time" => saved = part(""),
                "role" => counters.is_primary = value == "master",
                _ => counters.calls.extend(name.strip_prefix("cmdstat_").map(|command| {
                    let calls = part("calls=").saturating_sub(part("failed_calls="));
                    (command.to_ascii_lowercase(), calls)
                })),
            }
        }
        Self { changes: changes.map(|count| (saved, count)), ..counters }
    }

    pub(super) fn since(&self, earlier: &Self) -> Activity {
        let calls = |counters: &Self, name| counters.calls.get(name).copied().unwrap_or(0);
        let was_reset = earlier.calls.iter().any(|(name, before)| calls(self, name) < *before);
        let names = self.calls.keys().filter(|name| calls(self, name) > calls(earlier, name));
        let has_evicted = self.evictions > earlier.evictions;
        let names = names.map(String::as_str).chain(has_evicted.then_some(EVICTED));
        let commands = Vec::from_iter(names.filter_map(|it| Some((it.to_owned(), effect(it)?))));
        let is_partial = was_reset || self.calls.is_empty();
        let (may_have_changed, has_changed) = match self.changes.zip(earlier.changes) {
            Some((now, before)) if now.0 == before.0 => (now != before, now.1 > before.1),
            _ => (is_partial || !commands.is_empty(), false),
        };
        Activity {
            commands,
            is_partial,
            may_have_changed: may_have_changed || has_evicted,
            has_changed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn since(earlier: &str, later: &str) -> Activity {
        let [earlier, later] = [earlier, later].map(|it| Counters::parse(&it.replace(' ', "\r\n")));
        later.since(&earlier)
    }

    #[test]
    fn only_successful_writes_count() {
        let activity = since(
            "cmdstat_get:calls=1 cmdstat_swapdb:calls=1,failed_calls=0",
            "cmdstat_get:calls=9 cmdstat_swapdb:calls=2,failed_calls=1 cmdstat_flushdb:calls=1",
        );
        assert_eq!(activity.commands, [("flushdb".to_owned(), Effect::Gap)]);
        assert!(activity.may_have_changed && !activity.is_partial);
    }

    #[test]
    fn a_save_or_a_reset_hides_what_has_happened() {
        let info = |saved, changes, calls| {
            format!(
                "rdb_last_save_time:{saved} rdb_changes_since_last_save:{changes} cmdstat_lpop:calls={calls}"
            )
        };
        for (later, expected) in [
            (info(1, 5, 9), [false, false, false]),
            (info(1, 6, 9), [false, true, true]),
            (info(2, 5, 9), [false, true, false]),
            (info(2, 0, 5), [false, false, false]),
            (info(1, 5, 2), [true, false, false]),
        ] {
            let it = since(&info(1, 5, 5), &later);
            assert_eq!([it.is_partial, it.may_have_changed, it.has_changed], expected, "{later}");
        }
    }
}

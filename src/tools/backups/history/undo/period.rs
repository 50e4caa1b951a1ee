//! Mistakes that take longer than one event, such as a deletion in batches or a loop that overwrites keys.
//!
//! The log can't tell these from ordinary work, so the tool never widens an event by itself. It reports the similar
//! changes around the event, and the user undoes a whole period with `--all`.

use std::collections::{HashMap, HashSet};

use data::store::strong::StrongDb;
use node::backup::Point;
use tool::{
    Failure,
    output::{count, keys},
};

use super::{
    CHANGES_MAX, NEAR_MS, Plan, Session, UNCHANGED, is_relevant, outcome::Outcome, window::KeyId,
};
use crate::{
    history::{
        Query,
        bursts::{family, time_of},
        commands::{literal, matching, only, quoted},
        events::{Action, Event, What},
        filter::Filter,
        incidents::{Incident, Part, name_of},
        is_until,
    },
    points,
};

/// Number of bytes of a key that a note shows.
const KEY_SHOWN_MAX: usize = 100;

/// Whether a tool has written the key.
const fn is_restoration(event: &Event) -> bool {
    matches!(event.what, What::Change { action: Action::Restored, .. })
}

impl Session<'_> {
    /// Returns the incident of `--all`.
    pub(super) fn whole_period(&self) -> Result<Incident<'_>, Failure> {
        let refuse = |why: String| Err(Failure::Refused(why).and(UNCHANGED));
        if self.report.left_out > 0 {
            let most = count(u64::from(CHANGES_MAX));
            return refuse(format!("there are over {most} changes since then; select fewer keys"));
        } else if !(0..self.groups.len()).any(|log| self.has_period(log)) {
            let ranges = self.report.ranges();
            return refuse(format!("--since is too early.\n{ranges}\nGive a later one"));
        }
        // For each key the log of its first change, or `None` once its further changes are no part of the mistake.
        let (mut logs, mut parts) = (HashMap::new(), Vec::new());
        for part @ (log, event) in &self.report.events {
            let is_within = is_until(event.stamp, self.flags.until);
            let What::Change { db, key, .. } = &event.what else {
                if !is_within {
                    break;
                }
                let name = name_of(part, &self.shards);
                return refuse(format!(
                    "event {name} has replaced a whole database; choose a period before or after it"
                ));
            };
            let (id, is_restored) = (KeyId::of(*db, key), is_restoration(event));
            // An undo of one event may have restored a value from the middle of the mistake. So its write counts even
            // after the period, unless a client's write came first.
            if !is_within && !is_restored {
                logs.insert(id, None);
            } else if logs.get(&id).map_or(!is_restored, |own| *own == Some(log)) {
                parts.push(part);
                logs.insert(id, (self.flags.changes && !is_restored).then_some(log));
            }
        }
        if parts.is_empty() {
            let verb = if self.flags.changes { "changed" } else { "deleted" };
            return refuse(format!("no selected key was {verb} in that period"));
        }
        Ok(Incident { parts, is_swapped_back: false })
    }

    /// Whether a log has every entry from `--since` on.
    pub(super) fn has_period(&self, log: usize) -> bool {
        let coverage = &self.report.shards[log].1;
        self.flags.since.is_some_and(|since| match since {
            Point::Position(position) => {
                coverage.spans.last().is_some_and(|last| *last.positions.start() <= position)
            }
            Point::Time(time_ms) => coverage.reaches_back_to(time_ms),
        })
    }

    /// Counts the keys that similar changes around the incident have destroyed, and that could come back. If there are
    /// any, returns the text that says so.
    pub(super) fn find_rest(&self, plan: &mut Plan<'_>) -> Result<Option<String>, Failure> {
        let (incident, what) = (plan.incident, plan.incident.summary());
        let mut filter = Filter { lists_changes: true, ..self.filter.clone() };
        match &what {
            What::Change { .. } if self.flags.changes && !self.flags.all => {}
            What::Deletions { db, .. } => filter.only_db = vec![*db],
            _ => return Ok(None),
        }
        let is_similar = |(db, key): (StrongDb, &[u8])| {
            let is_alike = !filter.patterns.is_empty()
                || matches!(&what, What::Deletions { run, .. } if run.families.contains(&family(key)));
            is_alike && plan.windows.iter().all(|window| window.cut_of(db, key).is_none())
        };
        let (since, until) = (self.flags.since, self.flags.until);
        let query = Query { filter: &filter, since, until, limit: CHANGES_MAX };
        let report = query.read(&self.groups, &|event| {
            is_relevant(event, self.flags.changes)
                && !is_restoration(event)
                && key_of(event).is_none_or(is_similar)
        });
        report.shards.iter().try_for_each(|(name, coverage)| coverage.check_current(name))?;
        if report.left_out > 0 {
            return Err(Failure::refused("there are too many; add --since and --until"));
        }
        let near = Incident { parts: around(incident, &report.events), is_swapped_back: false };
        if near.parts.is_empty() {
            return Ok(None);
        }
        let mut rest = self.recover(&near, &filter)?;
        plan.tallies.take_similar(&self.write_back(&mut rest, true)?.0);
        let left = plan.tallies.of(Outcome::Similar);
        if left == 0 {
            return Ok(None);
        }
        // A change that has created its key does not widen the period.
        let is_lost =
            |event: &&Event| key_of(event).is_some_and(|(db, key)| rest.lost.has(db, key));
        let mut events = Vec::from_iter(near.parts.iter().map(|part| &part.1).filter(is_lost));
        events.extend(incident.parts.iter().map(|part| &part.1));
        let times_ms = events.iter().flat_map(|event| [event.stamp, event.last()]).map(time_of);
        let [first, last] = [times_ms.clone().min(), times_ms.max()]
            .map(|time_ms| points::time(time_ms.unwrap_or_default()));
        Ok(Some(format!(
            "this leaves out {} with similar changes between {first} and {last}.\nThey may be ordinary work, or \
             part of the mistake. To preview undoing that whole period, run this with your login:\n  {}",
            keys(left),
            self.command(&what, &events, &filter, [&first, &last])
        )))
    }

    /// Describes the deletions of other keys that have followed the incident, if there are any. One of them may be the
    /// mistake that the user means, and be too small to be listed.
    pub(super) fn describe_later_deletions(&self, plan: &Plan<'_>) -> Option<String> {
        let (parts, what) = (&plan.incident.parts, plan.incident.summary());
        let last = parts.iter().map(|part| part.1.last()).max_by_key(|stamp| time_of(*stamp))?;
        let is_other = |event: &Event| {
            let What::Change { db, key, action: Action::Deleted, .. } = &event.what else {
                return false;
            };
            // `find_rest` reports these.
            let is_similar = time_of(event.stamp) <= time_of(last) + NEAR_MS
                && matches!(&what, What::Deletions { run, .. } if run.families.contains(&family(key)));
            let id = KeyId::of(*db, key);
            time_of(event.stamp) > time_of(last)
                && !is_similar
                && plan.windows.iter().all(|window| !window.cuts.contains_key(&id))
        };
        let filter = Filter { lists_changes: true, ..self.filter.clone() };
        let (since, until) = (last.time_ms.map(Point::Time), self.flags.until);
        let report =
            Query { filter: &filter, since, until, limit: 1 }.read(&self.groups, &is_other);
        let (_, latest) = report.events.last()?;
        let (_, key) = key_of(latest)?;
        Some(format!(
            "Clients have deleted {} after this event, most recently {} at {}. Small or slow deletions are not listed; \
             if one of them is the mistake, use --all --since TIME",
            keys(report.left_out + 1),
            quoted(&key[..key.len().min(KEY_SHOWN_MAX)]),
            points::time(time_of(latest.stamp))
        ))
    }

    /// Returns the command that undoes all of `events`. It asks first, because the period is a guess.
    fn command(
        &self,
        what: &What,
        events: &[&Event],
        filter: &Filter<'_>,
        times: [&str; 2],
    ) -> String {
        let positions = events.iter().flat_map(|event| [event.stamp.index, event.last().index]);
        let [since, until] = match (self.groups.len(), positions.clone().min(), positions.max()) {
            (1, Some(first), Some(last)) => [first, last].map(points::position),
            _ => times.map(str::to_owned),
        };
        let node = quoted(self.targets.to_string().as_bytes());
        let mut text = format!("quorate undo {node} --all --since {since} --until {until}");
        if self.flags.changes {
            text += " --changes";
        }
        if let (What::Deletions { run, .. }, []) = (what, filter.patterns) {
            let mut prefix = run.prefix.clone();
            for (_, key) in events.iter().copied().filter_map(key_of) {
                prefix.truncate(prefix.iter().zip(key).take_while(|(a, b)| a == b).count());
            }
            text += &matching(&[&literal(&prefix)[..], b"*"].concat());
        }
        text.extend(filter.patterns.iter().map(|pattern| matching(pattern.as_encoded_bytes())));
        for pattern in filter.excluded {
            text += &format!(" --exclude={}", quoted(pattern.as_encoded_bytes()));
        }
        let is_affected = |db: &StrongDb| events.iter().any(|event| event.what.concerns(*db));
        text.extend(StrongDb::all().filter(is_affected).map(only));
        text.extend(self.flags.into_db.map(|db| format!(" --into-db {}", db.number())));
        text + if self.flags.overwrite { " --overwrite" } else { "" }
    }
}

/// Returns the last change of each key among the events around an incident, the oldest first. In both directions, they
/// end at a pause of [`NEAR_MS`] or at a change of a whole database.
fn around<'e>(incident: &Incident<'_>, events: &'e [Part]) -> Vec<&'e Part> {
    let order = |event: &Event| (time_of(event.stamp), event.stamp.index, event.place);
    let middle = events.partition_point(|(_, event)| order(event) < order(incident.first()));
    let mut first_ms = time_of(incident.first().stamp);
    let mut last_ms = incident.parts.iter().map(|part| time_of(part.1.last())).fold(0, u64::max);
    let (mut start, mut end) = (middle, middle);
    for (_, event) in events[..middle].iter().rev() {
        if key_of(event).is_none() || time_of(event.stamp) + NEAR_MS < first_ms {
            break;
        }
        (start, first_ms) = (start - 1, time_of(event.stamp));
    }
    for (_, event) in &events[middle..] {
        if key_of(event).is_none() || time_of(event.stamp) > last_ms + NEAR_MS {
            break;
        }
        (end, last_ms) = (end + 1, last_ms.max(time_of(event.stamp)));
    }
    let (mut seen, mut parts) = (HashSet::new(), Vec::new());
    for part in events[start..end].iter().rev() {
        if seen.insert(key_of(&part.1).map(|(db, key)| KeyId::of(db, key))) {
            parts.push(part);
        }
    }
    parts.reverse();
    parts
}

fn key_of(event: &Event) -> Option<(StrongDb, &[u8])> {
    if let What::Change { db, key, .. } = &event.what { Some((*db, key)) } else { None }
}

//! Groups the events that seem to have one cause, such as the parts of a flush in several shards.
//!
//! `quorate history` lists events, and `quorate undo` takes back a whole incident.

use base::shards::ShardId;

use super::{
    bursts::{CALM_MS, family, time_of},
    events::{Action, Event, What},
    filter::Filter,
};

/// The name of the connection with which an undo swaps two databases back.
pub(super) const CLIENT_NAME: &str = "quorate-undo";
/// Flushes or mass deletions of different shards belong together if they are at most this far apart.
pub(super) const SPREAD_MS: u64 = 5000;
/// The same for the changes of single keys.
const KEY_SPREAD_MS: u64 = 100;
/// Number of the latest incidents that an event is compared with.
const COMPARED_MAX: usize = 64;

/// An event with the index of its log.
pub(super) type Part = (usize, Event);

pub(super) struct Incident<'e> {
    /// Never empty. The oldest is first.
    pub(super) parts: Vec<&'e Part>,
    /// Whether this is a SWAPDB that an undo has taken back.
    pub(super) is_swapped_back: bool,
}

impl<'e> Incident<'e> {
    /// Returns the incidents that can be undone, the oldest first. `logs` is the number of shards.
    pub(super) fn all(events: &'e [Part], logs: usize, filter: &Filter<'_>) -> Vec<Self> {
        let mut all = Vec::<Self>::new();
        for part @ (_, event) in events {
            match &event.what {
                What::Change {
                    action: Action::Expired | Action::Moved | Action::Restored, ..
                } => continue,
                What::Swap { dbs, author: Some(by) } if by.name == CLIENT_NAME.as_bytes() => {
                    let is_it = |one: &&mut Self| {
                        !one.is_swapped_back
                            && matches!(&one.first().what, What::Swap { dbs: own, .. } if own == dbs)
                    };
                    all.iter_mut()
                        .rfind(is_it)
                        .into_iter()
                        .for_each(|one| one.is_swapped_back = true);
                    continue;
                }
                What::Change { .. }
                | What::Deletions { .. }
                | What::DropIndex { .. }
                | What::Flush { .. }
                | What::Swap { .. }
                | What::Switch { .. } => {}
            }
            let recent = all.len().saturating_sub(COMPARED_MAX);
            match all[recent..].iter_mut().find(|one| one.includes(part)) {
                Some(one) => one.parts.push(part),
                None => all.push(Self { parts: vec![part], is_swapped_back: false }),
            }
        }
        // While slots move, a shard can get a second share of the same flush.
        all.dedup_by(|next, kept| {
            let is_rest = next.parts.len() < logs && are_of_one_flush(kept.first(), next.first());
            if is_rest {
                kept.parts.append(&mut next.parts);
            }
            is_rest
        });
        all.retain(|one| {
            one.parts.iter().any(|(_, event)| match &event.what {
                What::Flush { emptied, .. } => emptied.iter().any(|db| filter.has_db(*db)),
                What::Deletions { run, .. } => run.is_selected,
                What::Change { .. }
                | What::DropIndex { .. }
                | What::Swap { .. }
                | What::Switch { .. } => true,
            })
        });
        all
    }

    pub(super) fn first(&self) -> &'e Event {
        &self.parts[0].1
    }

    /// Adds up the parts, for display.
    pub(super) fn summary(&self) -> What {
        let mut sum = self.first().what.clone();
        for (_, part) in &self.parts[1..] {
            match (&mut sum, &part.what) {
                (What::Deletions { run, .. }, What::Deletions { run: next, .. }) => {
                    run.append(next.clone())
                }
                (What::DropIndex { documents, .. }, What::DropIndex { documents: more, .. }) => {
                    *documents += more
                }
                (What::Flush { emptied, .. }, What::Flush { emptied: more, .. }) => {
                    emptied.extend(more);
                    emptied.sort_unstable();
                    emptied.dedup();
                }
                _ => {}
            }
        }
        sum
    }

    /// Whether the incident is undone only if the user names it. Every standby takes new copies.
    pub(super) fn is_routine(&self) -> bool {
        matches!(self.first().what, What::Switch { .. })
            || matches!(&self.first().what, What::Deletions { run, .. } if run.is_routine())
    }

    fn includes(&self, (log, event): &Part) -> bool {
        let same_log = self.parts.iter().find(|(own, _)| own == log).map(|(_, own)| own);
        let own = same_log.unwrap_or_else(|| self.first());
        let apart_ms = time_of(own.stamp).abs_diff(time_of(event.stamp));
        let is_within = same_log.is_some() && event.stamp.index <= own.last().index;
        match (&own.what, &event.what) {
            (What::Flush { .. }, What::Flush { .. }) => {
                is_within || same_log.is_none() && are_of_one_flush(own, event)
            }
            (What::Deletions { db, run }, What::Deletions { db: other, run: next }) => {
                let is_parallel =
                    apart_ms < CALM_MS && time_of(run.last).abs_diff(time_of(next.last)) < CALM_MS;
                // SCAN goes through one shard after the other.
                let follows = |(_, part): &&Part| {
                    time_of(part.last()).abs_diff(time_of(next.first)) <= SPREAD_MS
                };
                let continues = || {
                    next.families.iter().any(|family| run.families.contains(family))
                        && self.parts.iter().any(follows)
                };
                let is_near = if same_log.is_some() {
                    is_within && is_parallel
                } else {
                    is_parallel || continues()
                };
                db == other && run.is_routine() == next.is_routine() && is_near
            }
            (What::Deletions { db, run }, What::Change { db: other, key, action, .. }) => {
                let has_key = event.stamp == run.first || run.families.contains(&family(key));
                db == other
                    && *action == Action::Deleted
                    && is_within
                    && has_key
                    && !run.is_routine()
            }
            (What::Change { .. }, What::Deletions { run, .. }) => is_within && !run.is_routine(),
            (What::Change { action, .. }, What::Change { action: next, .. }) => {
                let are_deletions = [*action, *next] == [Action::Deleted; 2];
                is_within || same_log.is_none() && are_deletions && apart_ms <= KEY_SPREAD_MS
            }
            (What::DropIndex { name, .. }, What::DropIndex { name: next, .. }) => {
                let is_end = |(_, part): &&Part| {
                    matches!(part.what, What::DropIndex { has_definition: true, .. })
                };
                name == next
                    && apart_ms <= SPREAD_MS
                    && (same_log.is_none() || !self.parts.iter().any(is_end))
            }
            (What::Switch { .. }, What::Switch { .. }) => {
                is_within || same_log.is_none() && apart_ms <= SPREAD_MS
            }
            _ => false,
        }
    }
}

/// Returns the value of `--event` that names a part. `shards` has the shard of each log.
pub(super) fn name_of((log, event): &Part, shards: &[Option<ShardId>]) -> String {
    match shards[*log].filter(|_| shards.len() > 1) {
        Some(shard) => format!("{shard}:{}", event.stamp.index),
        None => event.stamp.index.to_string(),
    }
}

/// The address is ignored, because a cluster client sends its flush to each shard on another connection.
fn are_of_one_flush(one: &Event, other: &Event) -> bool {
    let (What::Flush { kind, author, .. }, What::Flush { kind: own, author: by, .. }) =
        (&one.what, &other.what)
    else {
        return false;
    };
    (kind, author.as_ref().map(|of| &of.user)) == (own, by.as_ref().map(|of| &of.user))
        && time_of(one.stamp).abs_diff(time_of(other.stamp)) <= SPREAD_MS
}

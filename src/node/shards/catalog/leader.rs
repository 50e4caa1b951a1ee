//! The side of the first shard's leader in replicating users and scripts.
//!
//! The leader changes its own records, and logs a catalog (the list of users in the assignment) that contains them.
//! When that is committed it starts a sync round, in which each connected node reports once it has caught up with the
//! leader. The change is confirmed when all have reported, or after one heartbeat.

use super::message::{Query, Reply};
use crate::{
    accounts::{
        catalog_writer::{CatalogWriter, FLUSHED},
        script_records::Text,
    },
    shards::{message::Answer as ShardAnswer, origins::Origins},
};
use base::{
    limits::Timing,
    record::Version,
    shards::{CATALOG_SIZE_MAX, Catalog, TargetAssignment},
    time::{Instant, Millis},
};
use data::command::{op::Answer, script::Hash};
use std::collections::BTreeMap;
use strong::OriginId;

/// Maximum number of changes that wait to be confirmed. A connection has at most one at a time.
const CHANGES_MAX: usize = 10_000;
const TOO_MANY: &str = "ERR too many changes of users and scripts are under way; nothing changed";
/// How often the records are compared with the catalog even if none has changed, because deletions are dropped from the
/// catalog over time.
const CHECK_INTERVAL: Millis = Millis(1000);

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::shards) struct CatalogLeader {
    /// Queries received from connected nodes in this turn.
    pub(in crate::shards) queries: Vec<(OriginId, Query)>,
    changes: Vec<UnconfirmedChange>,
    /// The number of the last assignment whose catalog was found to contain all records, and when that result expires.
    checked: Option<(u64, Instant)>,
    is_leading: bool,
    round: u64,
    /// The last sync round that each connected node has finished.
    synced: BTreeMap<OriginId, u64>,
    /// Scripts from EVAL start no sync round before this time.
    quiet_until: Instant,
    is_round_due: bool,
}

#[derive(Clone, Debug, Hash)]
struct UnconfirmedChange {
    origin: OriginId,
    number: u64,
    answer: Answer<'static>,
    /// Key and version of each record that the catalog must contain.
    records: Vec<(Box<[u8]>, Version)>,
    /// The sync round that the change waits for, once the catalog contains its records.
    round: Option<u64>,
    /// At this time the change is dropped if it has no round, and confirmed if it has one.
    until: Instant,
}

impl CatalogLeader {
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let changes = self.changes.iter().map(|unconfirmed| unconfirmed.until);
        changes.chain(self.is_round_due.then_some(self.quiet_until)).min()
    }

    pub(super) fn postpone(&mut self, until: Instant) {
        let unlogged = self.changes.iter_mut().filter(|unconfirmed| unconfirmed.round.is_none());
        unlogged.for_each(|unconfirmed| unconfirmed.until = until);
    }

    /// Drops the leader's state, because this node does not lead the first shard. The connected nodes find that out by
    /// themselves.
    pub(in crate::shards) fn resign(&mut self) {
        if self.is_leading || !self.queries.is_empty() {
            *self = Self { round: self.round, ..Self::default() };
        }
    }

    /// Returns whether there are queries to serve, or the catalog must be checked again.
    pub(in crate::shards) fn has_work(
        &mut self,
        assignment: &TargetAssignment,
        catalog_writer: &CatalogWriter<'_>,
    ) -> bool {
        let is_current = |(number, until): &(u64, Instant)| {
            *number == assignment.number
                && catalog_writer.now.mono < *until
                && !catalog_writer.accounts.is_dirty
        };
        (self.checked, self.is_leading) = (self.checked.filter(is_current), true);
        self.checked.is_none() || !self.queries.is_empty()
    }

    pub(in crate::shards) fn serve(
        &mut self,
        origins: &mut Origins,
        (assignment, timing): (&TargetAssignment, &Timing),
        catalog_writer: &mut CatalogWriter<'_>,
    ) {
        for (origin, query) in std::mem::take(&mut self.queries) {
            let reply = match query {
                Query::Change(number, _) if self.changes.len() >= CHANGES_MAX => {
                    Reply::Changed(number, Answer::Error(TOO_MANY.into()))
                }
                Query::Change(number, change) => {
                    let room = CATALOG_SIZE_MAX.saturating_sub(assignment.catalog.size());
                    let answer = catalog_writer.carry_out(&change, room);
                    if !matches!(answer, Answer::Error(_)) {
                        let keys = change.keys().into_iter();
                        let records =
                            keys.map(|key| (key.into(), catalog_writer.version(key))).collect();
                        let until = catalog_writer.now.mono + timing.request;
                        self.changes.push(UnconfirmedChange {
                            origin,
                            number,
                            answer,
                            records,
                            round: None,
                            until,
                        });
                        self.checked = None;
                        continue;
                    }
                    Reply::Changed(number, answer)
                }
                Query::Compare { flushed, held, new } => {
                    self.compare(flushed, held, &new, catalog_writer)
                }
                Query::Synced(round) => {
                    self.synced.insert(origin, round);
                    continue;
                }
            };
            origins.send(origin, &ShardAnswer::Catalog(reply));
        }
    }

    fn compare(
        &self,
        flushed: Version,
        held: Vec<(Hash, bool)>,
        new: &[Text],
        catalog_writer: &mut CatalogWriter<'_>,
    ) -> Reply {
        // If the node has missed the last flush, its scripts may be older than that flush.
        if flushed >= catalog_writer.version(FLUSHED) {
            new.iter().for_each(|text| catalog_writer.take_script(text));
        }
        let (held, scripts) = (BTreeMap::from_iter(held), &catalog_writer.accounts.scripts);
        let surplus = held.keys().filter(|hash| !scripts.contains(hash)).copied().collect();
        let mut lacking = scripts.list();
        lacking.retain(|(hash, is_loaded)| held.get(hash) < Some(is_loaded));
        lacking.sort_by_key(|(_, is_loaded)| !is_loaded);
        let (_, texts) = catalog_writer.texts(lacking.iter().map(|(hash, _)| *hash));
        Reply::Compared { round: self.round, surplus, has_more: texts.len() < lacking.len(), texts }
    }

    /// Returns the catalog for the next assignment, or `None` if the current catalog is up to date.
    pub(in crate::shards) fn next_catalog(
        &mut self,
        assignment: &TargetAssignment,
        catalog_writer: &mut CatalogWriter<'_>,
    ) -> Option<Catalog> {
        if self.checked.is_some() {
            return None;
        }
        let mut next = catalog_writer.catalog_after(&assignment.catalog);
        if next.size() > CATALOG_SIZE_MAX && !assignment.has_several() {
            next = Catalog { number: next.number, ..Catalog::default() };
        }
        catalog_writer.accounts.is_dirty = false;
        if next == *assignment.catalog && next.number > 0 {
            self.checked = Some((assignment.number, catalog_writer.now.mono + CHECK_INTERVAL));
            return None;
        }
        Some(Catalog { number: assignment.number + 1, ..next })
    }

    /// Starts a sync round if one is due, and confirms the changes whose round has ended. `catalog` is committed and
    /// was already sent to the connected nodes.
    pub(in crate::shards) fn confirm(
        &mut self,
        origins: &mut Origins,
        (catalog, timing): (&Catalog, &Timing),
        catalog_writer: &mut CatalogWriter<'_>,
    ) {
        let now = catalog_writer.now.mono;
        self.is_round_due |=
            self.is_leading && std::mem::take(&mut catalog_writer.accounts.scripts.is_dirty);
        let mut begins = self.is_round_due && self.quiet_until <= now;
        let is_logged = |(key, version): &(Box<[u8]>, Version)| match catalog.entries.get(key) {
            Some(entry) => entry.version >= *version,
            // The record is a deletion that all members have received and since discarded.
            None => catalog_writer.version(key) == Version::NONE,
        };
        for unconfirmed in self.changes.iter_mut().filter(|unconfirmed| unconfirmed.round.is_none())
        {
            if unconfirmed.records.iter().all(is_logged) {
                (unconfirmed.round, unconfirmed.until) =
                    (Some(self.round + 1), now + timing.heartbeat);
                begins = true;
            }
        }
        if begins {
            (self.round, self.is_round_due) = (self.round + 1, false);
            self.quiet_until = now + timing.heartbeat;
            self.synced.retain(|origin, _| origins.get(*origin).is_some());
            origins.send_to_all(&ShardAnswer::Catalog(Reply::Round(self.round)));
        }
        if self.changes.is_empty() {
            return;
        }
        let synced = origins.ids().map(|origin| self.synced.get(&origin).copied().unwrap_or(0));
        let synced = synced.min().unwrap_or(self.round);
        let is_finished = |unconfirmed: &mut UnconfirmedChange| {
            unconfirmed.until <= now || unconfirmed.round.is_some_and(|it| it <= synced)
        };
        for unconfirmed in self
            .changes
            .extract_if(.., is_finished)
            .filter(|unconfirmed| unconfirmed.round.is_some())
        {
            origins.send(
                unconfirmed.origin,
                &ShardAnswer::Catalog(Reply::Changed(unconfirmed.number, unconfirmed.answer)),
            );
        }
    }
}

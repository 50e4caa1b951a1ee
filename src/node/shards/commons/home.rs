//! The side of the first shard's leader in replicating users and scripts.
//!
//! The leader changes its own records, and logs a roster (the list of users in the plan) that contains them. When that
//! is committed it starts a sync round, in which each connected node reports once it has caught up with the leader. The
//! change is confirmed when all have reported, or after one heartbeat.

use super::message::{Query, Reply};
use crate::{
    client::{
        keeper::{Change, FLUSHED, Keeper},
        library::Text,
    },
    shards::{guests::Guests, message::Answer as Said},
    strong::Guest,
};
use base::{
    limits::Timing,
    record::Version,
    shards::{Plan, ROSTER_SIZE_MAX, Roster},
    time::{Instant, Millis},
};
use data::{
    command::{op::Answer, script::Hash},
    tx::NEEDS_UPGRADE,
};
use std::collections::BTreeMap;

/// Maximum number of changes that wait to be confirmed. A connection has at most one at a time.
const CHANGES_MAX: usize = 10_000;
const TOO_MANY: &str = "ERR too many changes of users and scripts are under way; nothing changed";
/// How often the records are compared with the roster even if none has changed, because deletions are dropped from the
/// roster over time.
const LOOK_EVERY: Millis = Millis(1000);

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::shards) struct Home {
    /// Queries received from connected nodes in this turn.
    pub(in crate::shards) queries: Vec<(Guest, Query)>,
    changes: Vec<Made>,
    /// The number of the last plan whose roster was found to contain all records, and when that result expires.
    checked: Option<(u64, Instant)>,
    is_leading: bool,
    round: u64,
    /// The last sync round that each connected node has finished.
    synced: BTreeMap<Guest, u64>,
    /// Scripts from EVAL start no sync round before this time.
    quiet_until: Instant,
    is_round_due: bool,
}

#[derive(Clone, Debug, Hash)]
struct Made {
    guest: Guest,
    number: u64,
    answer: Answer<'static>,
    /// Key and version of each record that the roster must contain.
    records: Vec<(Box<[u8]>, Version)>,
    /// The sync round that the change waits for, once the roster contains its records.
    round: Option<u64>,
    /// At this time the change is dropped if it has no round, and confirmed if it has one.
    until: Instant,
}

impl Home {
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let changes = self.changes.iter().map(|made| made.until);
        changes.chain(self.is_round_due.then_some(self.quiet_until)).min()
    }

    pub(super) fn postpone(&mut self, until: Instant) {
        let unlogged = self.changes.iter_mut().filter(|made| made.round.is_none());
        unlogged.for_each(|made| made.until = until);
    }

    /// Drops the leader's state, because this node does not lead the first shard. The connected nodes find that out by
    /// themselves.
    pub(in crate::shards) fn resign(&mut self) {
        if self.is_leading || !self.queries.is_empty() {
            *self = Self { round: self.round, ..Self::default() };
        }
    }

    /// Returns whether there are queries to serve, or the roster must be checked again.
    pub(in crate::shards) fn look(&mut self, plan: &Plan, keeper: &Keeper<'_>) -> bool {
        let is_current = |(number, until): &(u64, Instant)| {
            *number == plan.number && keeper.now.mono < *until && !keeper.accounts.is_stirred
        };
        (self.checked, self.is_leading) = (self.checked.filter(is_current), true);
        self.checked.is_none() || !self.queries.is_empty()
    }

    pub(in crate::shards) fn serve(
        &mut self,
        guests: &mut Guests,
        (plan, timing): (&Plan, &Timing),
        keeper: &mut Keeper<'_>,
    ) {
        for (guest, query) in std::mem::take(&mut self.queries) {
            let reply = match query {
                Query::Change(number, _) if self.changes.len() >= CHANGES_MAX => {
                    Reply::Changed(number, Answer::Error(TOO_MANY.into()))
                }
                Query::Change(number, Change::StrongDatabases(_)) if guests.has_old() => {
                    Reply::Changed(number, Answer::Error(NEEDS_UPGRADE.into()))
                }
                Query::Change(number, change) => {
                    let room = ROSTER_SIZE_MAX.saturating_sub(plan.roster.size());
                    let answer = keeper.carry_out(&change, room);
                    if !matches!(answer, Answer::Error(_)) {
                        let keys = change.keys().into_iter();
                        let records = keys.map(|key| (key.into(), keeper.version(key))).collect();
                        let until = keeper.now.mono + timing.request;
                        self.changes.push(Made {
                            guest,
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
                Query::Compare { flushed, held, new } => self.compare(flushed, held, &new, keeper),
                Query::Synced(round) => {
                    self.synced.insert(guest, round);
                    continue;
                }
            };
            guests.say(guest, &Said::Commons(reply));
        }
    }

    fn compare(
        &self,
        flushed: Version,
        held: Vec<(Hash, bool)>,
        new: &[Text],
        keeper: &mut Keeper<'_>,
    ) -> Reply {
        // If the node has missed the last flush, its scripts may be older than that flush.
        if flushed >= keeper.version(FLUSHED) {
            new.iter().for_each(|text| keeper.take_script(text));
        }
        let (held, scripts) = (BTreeMap::from_iter(held), &keeper.scripts);
        let surplus = held.keys().filter(|hash| !scripts.contains(hash)).copied().collect();
        let mut lacking = scripts.list();
        lacking.retain(|(hash, is_loaded)| held.get(hash) < Some(is_loaded));
        lacking.sort_by_key(|(_, is_loaded)| !is_loaded);
        let (_, texts) = keeper.texts(lacking.iter().map(|(hash, _)| *hash));
        Reply::Compared { round: self.round, surplus, has_more: texts.len() < lacking.len(), texts }
    }

    /// Returns the roster for the next plan, or `None` if the current roster is up to date.
    pub(in crate::shards) fn next_roster(
        &mut self,
        plan: &Plan,
        keeper: &mut Keeper<'_>,
    ) -> Option<Roster> {
        if self.checked.is_some() {
            return None;
        }
        let mut next = keeper.roster_after(&plan.roster);
        if next.size() > ROSTER_SIZE_MAX && !plan.has_several() {
            next = Roster { number: next.number, ..Roster::default() };
        }
        keeper.accounts.is_stirred = false;
        if next == *plan.roster && next.number > 0 {
            self.checked = Some((plan.number, keeper.now.mono + LOOK_EVERY));
            return None;
        }
        Some(Roster { number: plan.number + 1, ..next })
    }

    /// Starts a sync round if one is due, and confirms the changes whose round has ended. `roster` is committed and was
    /// already sent to the connected nodes.
    pub(in crate::shards) fn confirm(
        &mut self,
        guests: &mut Guests,
        (roster, timing): (&Roster, &Timing),
        keeper: &mut Keeper<'_>,
    ) {
        let now = keeper.now.mono;
        self.is_round_due |= self.is_leading && std::mem::take(&mut keeper.scripts.is_stirred);
        let mut begins = self.is_round_due && self.quiet_until <= now;
        let is_logged = |(key, version): &(Box<[u8]>, Version)| match roster.entries.get(key) {
            Some(entry) => entry.version >= *version,
            // The record is a deletion that all members have received and since discarded.
            None => keeper.version(key) == Version::NONE,
        };
        for made in self.changes.iter_mut().filter(|made| made.round.is_none()) {
            if made.records.iter().all(is_logged) {
                (made.round, made.until) = (Some(self.round + 1), now + timing.heartbeat);
                begins = true;
            }
        }
        if begins {
            (self.round, self.is_round_due) = (self.round + 1, false);
            self.quiet_until = now + timing.heartbeat;
            self.synced.retain(|guest, _| guests.get(*guest).is_some());
            guests.say_to_all(&Said::Commons(Reply::Round(self.round)));
        }
        if self.changes.is_empty() {
            return;
        }
        let synced = guests.ids().map(|guest| self.synced.get(&guest).copied().unwrap_or(0));
        let synced = synced.min().unwrap_or(self.round);
        let is_over =
            |made: &mut Made| made.until <= now || made.round.is_some_and(|it| it <= synced);
        for made in self.changes.extract_if(.., is_over).filter(|made| made.round.is_some()) {
            guests.say(made.guest, &Said::Commons(Reply::Changed(made.number, made.answer)));
        }
    }
}

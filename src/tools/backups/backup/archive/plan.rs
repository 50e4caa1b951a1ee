//! What a restore takes from an archive: the shards of one cluster, each up to some point.
//!
//! The archives of the shards end at slightly different moments. If one has deleted the keys of a moved slot, and the
//! receiver's archive lacks their arrival, the sender is taken from before that deletion.

use std::{fmt, ops::ControlFlow};

use base::{
    members::ClusterIdentity,
    record::Db,
    shards::{Owners, ShardId, ShardState, SlotSet},
};
use data::store::strong::Change;
use log::Entry;
use node::backup::{CommittedEntry, Point, Replay, Stamp};
use serde_json::{Value as Json, json};
use tool::{
    Failure,
    output::{escape_controls, now_ms, warn},
};

use super::{
    Archive, Wanted,
    cluster::{Cluster, LAG_MAX_MS, Sink},
};
use crate::{
    backup::{accounts::Accounts, directory::Item, shares},
    points,
};

pub(crate) struct Plan<'a> {
    pub(super) archive: &'a Archive,
    before: Option<Point>,
    pub(super) has_users: bool,
    /// Whether a replay so far has met keys of the weaker databases.
    has_weaker_keys: bool,
    /// In the order of the shards, and never empty.
    pub(super) parts: Vec<Part<'a>>,
    /// The clusters that the restored one replaces.
    replaced: Vec<&'a Cluster>,
    /// Why other shards can't be recovered. They may not be needed.
    misses: Vec<String>,
    /// Whether only one of the shards is restored, as that shard.
    pub(super) keeps_shard: bool,
    /// Whether a cluster that followed another one is refused, because the restored one would take writes.
    pub(super) refuses_standby: bool,
}

pub(super) struct Part<'a> {
    pub(super) cluster: &'a Cluster,
    /// `None` for the end of the archive.
    until: Option<Point>,
    /// `None` without shards.
    pub(super) state: Option<ShardState>,
    /// The last entry that is included, once the part is replayed.
    last: Stamp,
}

/// A replayed part.
pub(super) struct Recovered<S> {
    pub(super) sink: S,
    pub(super) strong: Replay,
    /// The newest users and settings, unless they are not wanted.
    pub(super) accounts: Option<Accounts>,
}

/// Keeps the users of a replay, and passes on the keys.
struct Filter<S> {
    sink: S,
    accounts: Accounts,
    /// Whether the levels quorum and eventual are passed on.
    has_levels: bool,
    has_weaker_keys: bool,
}

impl<S: Sink> Sink for Filter<S> {
    fn take(&mut self, item: Item<'_>) -> Result<(), Failure> {
        let Item::Entry(entry) = item else { return self.sink.take(item) };
        self.accounts.take(entry);
        self.has_weaker_keys |= entry.is_weaker_key();
        if self.has_levels && is_of_levels(entry) { self.sink.take(item) } else { Ok(()) }
    }
}

impl<'a> Plan<'a> {
    pub(crate) fn new(
        archive: &'a Archive,
        wanted: Wanted,
        before: Option<Point>,
        has_users: bool,
    ) -> Result<Self, Failure> {
        archive.check_readable()?;
        let time_ms = if let Some(Point::Time(time_ms)) = before { Some(time_ms) } else { None };
        let chosen = archive.choose(Wanted { time_ms, ..wanted })?;
        if let Some(time_ms) = time_ms {
            check_time(archive, &chosen, time_ms)?;
        } else if before.is_some() && chosen.len() > 1 {
            return Err(Failure::refused(
                "each shard has its own log, so give a time instead of a position",
            ));
        }
        if chosen.iter().all(|cluster| cluster.is_blank()) {
            let name = &archive.name;
            warn(format_args!("{name} has no key and no user; is that the right archive?"));
        }
        let (mut parts, mut misses) = (Vec::new(), Vec::new());
        for cluster in &chosen {
            if before.is_none()
                && cluster.copies[0].source.name() != archive.name
                && let Some(why) = cluster.missing_majority()
            {
                warn(format_args!("{why}"));
            }
            let is_first = cluster.shard() == ShardId::FIRST;
            match Part::new(
                cluster,
                before.filter(|_| time_ms.is_none_or(|ms| !ends_before(cluster, ms))),
            ) {
                // The first shard had all slots then.
                Ok(part @ Part { state: None, .. }) if is_first => {
                    parts = vec![part];
                    break;
                }
                Ok(Part { state: None, .. }) => {
                    misses.push(format!("{cluster}, was not a shard yet"))
                }
                Ok(part) => parts.push(part),
                Err(why) => misses.push(why.to_string()),
            }
        }
        if parts.is_empty() {
            return Err(Failure::Refused(misses.join("\n")));
        }
        let replaced = archive.relatives(&chosen);
        let mut plan = Self {
            archive,
            before,
            has_users,
            has_weaker_keys: false,
            parts,
            replaced,
            misses,
            keeps_shard: false,
            refuses_standby: false,
        };
        while let Some(at) = plan
            .parts
            .iter()
            .position(|part| part.state.as_ref().is_some_and(|it| plan.is_ahead(it)))
        {
            plan.parts[at] = plan.step_back(&plan.parts[at])?;
        }
        Ok(plan)
    }

    /// Whether a shard has given away slots that their receiver does not have in this plan.
    fn is_ahead(&self, sender: &ShardState) -> bool {
        self.parts
            .iter()
            .filter_map(|part| part.state.as_ref())
            .filter(|it| it.me != sender.me)
            .any(|receiver| {
                let lacks = |given: &Owners, had: &Owners| {
                    let mut given = given.runs().filter(|(_, owner)| owner.shard == receiver.me);
                    given.any(|(slots, owner)| {
                        had.within(&slots).any(|(_, own)| own.epoch < owner.epoch)
                    })
                };
                let (given, had) = (&sender.holding, &receiver.holding);
                lacks(&given.owners, &had.owners) || lacks(&given.levels.owners, &had.levels.owners)
            })
    }

    /// Returns the part as it was before it got ahead of the others.
    fn step_back(&self, part: &Part<'a>) -> Result<Part<'a>, Failure> {
        let since_ms = part.last.time_ms.unwrap_or(0).saturating_sub(LAG_MAX_MS);
        let (mut files, timeline) =
            part.cluster.ranked()[0].source.open().map_err(Failure::Refused)?;
        let is_ahead = |change| matches!(change, Some(state) if self.is_ahead(&state));
        let mut found = None;
        let mut search = |entry: CommittedEntry<'_>| {
            if !entry.changes().map(shard_state_in).any(is_ahead) {
                return ControlFlow::Continue(());
            }
            found = Some(entry.stamp);
            ControlFlow::Break(())
        };
        timeline
            .walk(&mut files, Some(Point::Time(since_ms)), &mut search, &mut |_| {})
            .map_err(Failure::refused)?;
        match found
            .filter(|found| found.time_ms >= Some(since_ms) && found.index <= part.last.index)
        {
            Some(found) => Part::new(part.cluster, Some(Point::Position(found.index))),
            None => Err(Failure::Refused(format!(
                "shard {} has moved slots to a shard whose archive ends before they arrived; use --before with a time \
                 before that move. `quorate verify` shows where each archive ends",
                part.cluster.shard()
            ))),
        }
    }

    /// Limits the plan to one shard, which stays a shard of the same cluster.
    pub(crate) fn keep_shard(&mut self, shard: ShardId) -> Result<(), Failure> {
        self.parts.retain(|part| part.cluster.shard() == shard);
        let Some(Part { cluster: own, state, .. }) = self.parts.first() else {
            return Err(self.refusal(format!("{} does not have shard {shard}", self.archive.name)));
        };
        if let Some(state) = state {
            let is_other = |it: &Cluster| {
                it.belongs_with(own)
                    && it.shard() != shard
                    && state.assignment.get(it.shard()).is_some()
            };
            self.replaced.retain(|cluster| !is_other(cluster));
            self.keeps_shard = true;
        }
        Ok(())
    }

    pub(crate) fn kept_shard(&self) -> Option<&ShardState> {
        self.parts[0].state.as_ref().filter(|_| self.keeps_shard)
    }

    /// Whether the keys of several shards have to be put together.
    pub(crate) fn is_merged(&self) -> bool {
        !self.keeps_shard && self.parts[0].state.is_some()
    }

    /// Returns the slots that each part provides. Fails unless that covers all slots.
    pub(super) fn divide(&self) -> Result<Vec<SlotSet>, Failure> {
        let states = Vec::from_iter(self.parts.iter().filter_map(|part| part.state.as_ref()));
        let all = self.parts[0].cluster.copies[0].home.slots;
        shares::divide(&states, all).map_err(|missing| {
            self.refusal(format!(
                "a shard is missing: no history provides {missing} of the {all} slots"
            ))
        })
    }

    pub(super) fn refusal(&self, mut text: String) -> Failure {
        text.extend(self.misses.iter().map(|miss| format!("\n  {miss}")));
        Failure::Refused(text)
    }

    /// Returns what the restored cluster records as its parents.
    pub(crate) fn parents(&self) -> Vec<ClusterIdentity> {
        self.replaced.iter().map(|cluster| cluster.identity).collect()
    }

    /// Whether the data comes from the running cluster with this identity, or from its predecessors.
    pub(crate) fn is_of(&self, identity: ClusterIdentity) -> bool {
        self.replaced.iter().any(|cluster| cluster.reports(identity))
    }

    /// Replays the part with this index.
    pub(super) fn replay<S: Sink>(
        &mut self,
        at: usize,
        new_sink: &mut dyn FnMut() -> Result<S, Failure>,
    ) -> Result<Recovered<S>, Failure> {
        let (part, has_levels) = (&mut self.parts[at], self.before.is_none());
        let mut new_filter = || {
            Ok(Filter {
                sink: new_sink()?,
                accounts: Accounts::default(),
                has_levels,
                has_weaker_keys: false,
            })
        };
        let (mut filter, strong) = part.cluster.replay(part.until, &mut new_filter)?;
        let is_late =
            matches!(self.before, Some(Point::Time(ms)) if strong.stamp().time_ms >= Some(ms));
        if is_late || strong.sharded().is_some() != part.state.is_some() {
            return Err(Failure::refused("the archive has grown while it was read; try again"));
        }
        (part.last, part.state) = (strong.stamp(), strong.sharded().cloned());
        let (has_users, mut newest) = (self.has_users && at == 0, None);
        // Only the strong databases have a history, so the rest comes from the end.
        if part.until.is_some() && (has_users || has_levels) {
            let mut taken = Ok(());
            let replayed = part.cluster.ranked()[0].replay(&mut |item| {
                if taken.is_ok() && matches!(item, Item::Entry(_)) {
                    taken = filter.take(item);
                }
            });
            taken?;
            if let Some(why) = replayed.error {
                return Err(Failure::Refused(format!(
                    "{why}\nThe users come from there; --skip-users does without them"
                )));
            }
            newest = Some(replayed.strong);
        }
        let accounts =
            has_users.then(|| filter.accounts.of_replay(newest.as_ref().unwrap_or(&strong)));
        self.has_weaker_keys |= filter.has_weaker_keys || strong.has_weaker_keys();
        self.check_following(&strong)?;
        Ok(Recovered { sink: filter.sink, strong, accounts })
    }

    fn check_following(&self, strong: &Replay) -> Result<(), Failure> {
        let following = strong.following();
        let Some(source) = following.source().map(escape_controls) else { return Ok(()) };
        if self.refuses_standby {
            return Err(Failure::Refused(format!(
                "the archive ends while its cluster was a standby of {source}, and a restored one would take writes. \
                 To copy the source anew, set --standby-of; with shards, build a new standby with another --archive. \
                 If the source is lost, use `quorate restore ARCHIVE --data DIR`"
            )));
        }
        let is_first = strong.sharded().is_none_or(|state| state.me == ShardId::FIRST);
        if is_first && following.standby_source().is_some() && following.synced_ms().is_none() {
            return Err(Failure::Refused(format!(
                "the cluster was a standby without a complete copy of {source}; use --before with a time before that \
                 copy began, or the source's archive"
            )));
        }
        warn(format_args!(
            "the cluster was a standby of {source}, which may have newer data; a restored one takes writes"
        ));
        Ok(())
    }

    pub(crate) fn json(&self) -> Json {
        let entry = |Part { cluster, until, state, last }: &Part<'_>| {
            let complete_ms = match (until, self.before) {
                (Some(Point::Time(ms)), _) => Some(*ms),
                (None, Some(Point::Time(ms))) => cluster.complete_until_ms().min(Some(ms)),
                (None, _) => cluster.complete_until_ms(),
                (Some(Point::Position(_)), _) => None,
            };
            json!({
                "cluster": cluster.identity.to_string(), "shard": state.as_ref().map(|state| state.me.0),
                "position": last.index, "time": last.time_ms.map(points::time), "unix_ms": last.time_ms,
                "complete_until_unix_ms": complete_ms.or(last.time_ms),
            })
        };
        self.parts.iter().map(entry).collect()
    }
}

/// Describes what the replayed parts have and what they lack.
impl fmt::Display for Plan<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Part { cluster, until, state, last } in &self.parts {
            let shard = state
                .as_ref()
                .map_or_else(|| "cluster".to_owned(), |state| format!("shard {}:", state.me));
            let time = last
                .time_ms
                .map(|ms| format!(", written at {}", points::time(ms)))
                .unwrap_or_default();
            write!(f, "{shard} {cluster}\n  up to position {}{time}", last.index)?;
            match (until, cluster.complete_until_ms()) {
                (None, Some(ms)) => {
                    writeln!(f, "; writes after {} may be missing", points::time(ms))?
                }
                (None, None) => {
                    writeln!(f, "; the archive ends there, so any later writes are missing")?
                }
                (Some(point), _) if *until == self.before => {
                    writeln!(f, ", the last before {}", points::describe(*point))?
                }
                (Some(_), _) => {
                    let weaker = ". Keys of the weaker databases may be missing in those slots";
                    let weaker = if self.has_weaker_keys { weaker } else { "" };
                    writeln!(
                        f,
                        "; its later writes are left out, because it then moved slots that no archive has{weaker}"
                    )?;
                }
            }
        }
        if self.before.is_some() {
            if self.has_weaker_keys {
                writeln!(f, "the weaker databases have no history and are left out")?;
            }
            writeln!(f, "users are the newest")?;
        }
        Ok(())
    }
}

impl<'a> Part<'a> {
    fn new(cluster: &'a Cluster, until: Option<Point>) -> Result<Self, Failure> {
        let strong = match until {
            _ if cluster.shard_state().is_none() => Replay::default(),
            None if cluster.read_newest().error.is_none() => cluster.read_newest().strong.clone(),
            _ => cluster.replay(until, &mut || Ok(()))?.1,
        };
        Ok(Self { cluster, until, state: strong.sharded().cloned(), last: strong.stamp() })
    }
}

/// Whether a cluster had formed by this time, and its history does not reach it. In a directory it may just be idle.
fn ends_before(cluster: &Cluster, time_ms: u64) -> bool {
    cluster.identity.formed_ms() < time_ms
        && cluster.complete_until_ms() < Some(time_ms)
        && cluster.copies.iter().all(|copy| copy.end().is_ok_and(|end| end.time_ms < Some(time_ms)))
}

/// Refuses a time that the archive is not known to reach.
fn check_time(archive: &Archive, chosen: &[&Cluster], time_ms: u64) -> Result<(), Failure> {
    let reaches = |it: &&Cluster| {
        it.last_seen_ms() >= time_ms || !ends_before(it, time_ms) || archive.is_replaced(it)
    };
    if chosen.iter().any(reaches) {
        return Ok(());
    }
    let end = points::time(chosen.iter().map(|it| it.last_seen_ms()).max().unwrap_or(0));
    let future = if time_ms > now_ms() { ", which is in the future" } else { "" };
    Err(Failure::Refused(format!(
        "the archive ends at {end}, before {}{future}; to restore all that it has, leave out --before",
        points::time(time_ms)
    )))
}

fn shard_state_in(change: Change<'_>) -> Option<ShardState> {
    let Change::ShardState { bytes, .. } = change else { return None };
    ShardState::decode(bytes)
}

/// Whether an entry has data of the levels quorum and eventual.
fn is_of_levels(entry: Entry<'_>) -> bool {
    let db = match entry {
        Entry::Record(record) => record.db,
        Entry::Drop { db, .. } | Entry::Flush { db, .. } => db,
        _ => return matches!(entry, Entry::Bound { .. }),
    };
    db == Db::QUORUM || db == Db::EVENTUAL
}

//! [`Tx`], in which commands run: the log entry, its rollback, and the limits on room.
//!
//! A `Tx` applies each change at once, and appends its encoding to the log entry that is being built. It also tracks
//! the newest change that it has seen, because the reply may be sent only when that change is committed (L3).
//!
//! | part | what it holds | how long it lasts |
//! |---|---|---|
//! | [`Options`] | the conditions that the node sets | the `Tx` |
//! | [`Outcome`] | what the requests add up to | the `Tx`, which returns it |
//! | `Caller` | the client's rights, and its view of the cluster | one batch |
//! | `RequestState` | why the request stops, and what its reply keeps apart | one request |
//!
//! The other submodules have the methods that read and change the data.

use super::headroom::Demand;
use crate::{
    command::usage::{Estimate, Measure},
    messages::Events,
    store::{
        Key,
        strong::{Change, Savepoint, StrongDb, Tables},
    },
};
use base::{meter::Meter, record::Version, rng::Rng};

mod caller;
mod collections;
mod databases;
mod keys;
mod options;
mod outcome;
mod publishing;
mod records;
mod request_state;
mod shards;
pub(super) mod spilling;

pub(super) use caller::Caller;
pub use options::{Mode, NodeInfo, Options};
pub use outcome::{Expired, Lookups, Outcome};
pub(super) use records::RecordAccess;
pub use records::{Performed, Records};
pub use request_state::Stop;
pub(super) use request_state::{Nesting, RequestState};

const NEW: (Events, &str) = (Events::NEW, "new");

/// A state to which a request can be rolled back.
#[derive(Clone, Copy, Debug)]
pub(super) struct Before {
    tables: Savepoint,
    /// Size of the log entry in bytes.
    pub(super) changes: usize,
    expired: Expired,
}

/// Runs commands on the tables.
pub struct Tx<'a> {
    tables: &'a mut Tables,
    /// Set if the command runs on a weaker database instead of the tables.
    pub(super) records: Option<RecordAccess<'a>>,
    /// The log entry that is being built. Notes may be added between two requests.
    pub changes: &'a mut Vec<u8>,
    pub(crate) rng: &'a mut Rng,

    pub(crate) options: Options<'a>,
    pub(crate) caller: Caller<'a>,
    pub(crate) request: RequestState<'a>,
    pub outcome: Outcome,

    /// The selected database.
    pub db: StrongDb,
    /// An expiry time has passed if it is at most this. Equal to `wall_ms`, except in FOLLOW APPLY, where it is 0.
    pub(crate) due_ms: u64,
    /// The steps and the bytes of the running request. If it exceeds a limit, the request is undone and its reply is
    /// replaced by an error.
    pub(crate) meter: Meter,
    /// The versions of the changes that expired keys or fields since the last command. Collected only while keyspace
    /// notifications are on.
    expiries: Vec<Version>,

    /// Whether this shard is one of several.
    pub(super) is_sharded: bool,
    /// Whether each request must pass `Requests::admit`.
    pub(super) is_guarded: bool,
    /// Whether some keys can't be read here, because of the mode or [`Options::in_flight`].
    is_restricted: bool,
}

impl<'a> Tx<'a> {
    /// Starts running commands on `tables`. Their changes are appended to the log entry `changes`.
    #[inline(always)]
    pub fn new(
        tables: &'a mut Tables,
        changes: &'a mut Vec<u8>,
        rng: &'a mut Rng,
        options: Options<'a>,
    ) -> Self {
        let mode = options.mode.lifted(options::lift_of(tables));
        let waiters = options.waiters.filter(|waiters| !waiters.is_empty());
        let is_sharded = tables.metadata.sharded().is_some();
        // What a request may do depends on the shard state, so its reply waits until that is committed (S1).
        let saw = tables.metadata.shard_state_version();
        Self {
            is_sharded,
            is_guarded: is_sharded
                || options.shortage.is_some()
                || tables.metadata.following().is_on(),
            is_restricted: options.mode.is_keyless() || options.in_flight.is_some(),
            db: StrongDb::FIRST,
            due_ms: options.wall_ms,
            meter: Meter::new(&options.limits, options.clock, options.running),
            expiries: Vec::new(),
            options: Options { mode, waiters, ..options },
            caller: Caller::default(),
            request: RequestState::default(),
            outcome: Outcome { saw, ..Outcome::default() },
            tables,
            records: None,
            changes,
            rng,
        }
    }

    #[inline(always)]
    #[must_use]
    pub fn finish(self) -> Outcome {
        Outcome { saw: self.outcome.saw.min(self.tables.version()), ..self.outcome }
    }

    /// Returns the node's INFO. Only the leader is given it, so that a script sees the same node wherever its client is
    /// connected.
    pub(crate) fn info(&mut self) -> Option<&'a dyn NodeInfo> {
        self.outcome.is_unrepeatable = true;
        if self.options.info.is_none() && !self.options.leads() {
            self.stop();
        }
        self.options.info
    }

    /// Returns this node's estimate of a key's usage. Another node's may differ.
    pub(crate) fn estimate(&mut self, measure: Measure, key: &[u8]) -> Estimate {
        self.outcome.is_unrepeatable = true;
        match (&self.records, self.options.usage) {
            (Some(access), _) => access.records.estimate(measure, key),
            (None, Some(usage)) => usage.estimate(measure, key),
            (None, None) => measure.untracked(),
        }
    }

    /// Returns the time from which a time to live counts, and the time up to which an expiry has passed.
    #[inline(always)]
    pub(crate) const fn times(&self) -> (u64, u64) {
        (self.options.wall_ms, self.due_ms)
    }

    /// Returns the tables, for a command that reads all keys. Its reply then depends on every change so far.
    pub(crate) fn tables(&mut self) -> &Tables {
        if self.is_restricted {
            self.stop();
        }
        self.outcome.has_met_in_flight |= self.options.in_flight.is_some();
        self.outcome.saw = self.tables.version();
        self.tables
    }

    /// Stops the running request, which can't be executed in this mode.
    #[inline(always)]
    pub(crate) fn stop(&mut self) {
        self.request.stop_in(self.options.mode);
    }

    /// Stops the running request if it can't read this key here.
    #[inline(always)]
    fn check_readable(&mut self, key: Key<'_>) {
        if self.is_restricted {
            self.check_restricted(key);
        }
    }

    #[inline(never)]
    fn check_restricted(&mut self, key: Key<'_>) {
        self.outcome.has_met_in_flight |=
            self.options.in_flight.is_some_and(|it| it.touches(key, self.tables));
        if self.outcome.has_met_in_flight || self.options.mode.is_keyless() {
            self.stop();
        }
    }

    #[inline]
    pub(super) const fn savepoint(&self) -> Before {
        Before {
            tables: self.tables.savepoint(),
            changes: self.changes.len(),
            expired: self.outcome.expired,
        }
    }

    /// Rolls back the changes since `before`.
    #[cold]
    pub(super) fn undo_to(&mut self, before: Before) {
        self.tables.undo_to(before.tables);
        self.changes.truncate(before.changes);
        self.outcome.expired = before.expired;
    }

    /// Like `undo_to`, but keys and fields that were found to have expired stay deleted, because the reply may have
    /// revealed their absence (L9).
    #[cold]
    pub(super) fn undo_all_but_expiries(&mut self, before: Before) {
        let has_expired = self.outcome.expired != before.expired;
        let undone = if has_expired { self.changes.split_off(before.changes) } else { Vec::new() };
        self.undo_to(before);
        // For each database number, the database that its keys were in before the swaps so far.
        let (own, mut origins) = (self.db, Vec::from_iter(StrongDb::all_stored()));
        for change in Change::all(&undone).flatten() {
            match change {
                Change::Deadline { db, key, .. } | Change::Delete { db, key, .. } => {
                    self.db = origins[usize::from(db.number())];
                    self.find(self.key(key));
                }
                Change::Swap { db, other, .. } => {
                    origins.swap(db.number().into(), other.number().into())
                }
                _ => {}
            }
        }
        self.db = own;
    }

    /// Marks a key as changed, so that the clients that are blocked on it are checked after this request.
    #[inline(always)]
    pub(crate) fn on_change(&mut self, key: Key<'_>) {
        if let Some(waiters) = &mut self.options.waiters {
            waiters.on_change(self.db, key);
        }
    }

    fn change<'c>(
        &mut self,
        key: Option<Key<'_>>,
        make: impl FnOnce(StrongDb, Version) -> Change<'c>,
    ) {
        if let Some(version) = self.next_version() {
            let change = make(self.db, version);
            self.tables.apply_at(change, key);
            change.encode(self.changes);
            key.into_iter().for_each(|key| self.on_change(key));
        }
    }

    #[inline(always)]
    fn next_version(&mut self) -> Option<Version> {
        let Mode::Leader { floor } = self.options.mode else {
            self.stop();
            return None;
        };
        self.outcome.work.keys += 1;
        self.outcome.saw = Version::from_bits(self.tables.version().max(floor).to_bits() + 1);
        Some(self.outcome.saw)
    }
}

/// The room for the running request. Its changes start at byte `start` of the log entry.
impl Tx<'_> {
    /// Whether the changes exceed the limit for one request, or the headroom.
    #[inline]
    pub(super) fn has_too_many_changes(&mut self, start: usize) -> bool {
        self.changes.len() - start > self.options.limits.changes_size_max
            || !self.has_room(self.demand(start, 0))
    }

    /// Checks, before they are allocated, that there is room for `size` bytes that are not logged and that replace
    /// `freed` bytes. If not, the caller must skip its change, and the request will be undone.
    pub(crate) fn may_allocate(&mut self, size: usize, freed: usize) -> bool {
        if let Some(headroom) = &self.options.headroom {
            self.request.unlogged += size;
            let growth = self.tables.memory() as i64 - headroom.memory + size as i64 - freed as i64;
            let demand = Demand { growth, logged: 0, written: self.request.unlogged as i64 };
            self.request.lack_of_room =
                self.request.lack_of_room.or_else(|| headroom.refusal(demand));
        }
        self.request.lack_of_room.is_none() && self.meter.allocate(size).is_ok()
    }

    /// Measures the request so far. Returns `None` if no headroom limits it.
    #[inline(always)]
    pub(super) fn demand(&self, start: usize, reply_size: usize) -> Option<Demand> {
        let size = self.changes.len() - start;
        Some(Demand {
            growth: self.tables.memory() as i64 - self.options.headroom.as_ref()?.memory,
            logged: (size + if self.options.logs_replies { reply_size } else { 0 }) as i64,
            written: (size + self.request.unlogged) as i64,
        })
    }

    /// Checks a demand against the headroom, and sets `lack_of_room` if it does not fit.
    #[inline(always)]
    pub(super) fn has_room(&mut self, demand: Option<Demand>) -> bool {
        let (Some(demand), Some(headroom)) = (demand, &self.options.headroom) else { return true };
        if let Some(error) = headroom.refusal(demand) {
            self.request.lack_of_room = Some(error);
        }
        self.request.lack_of_room.is_none()
    }

    /// Subtracts a write that has ended from the headroom, and ends the turn if it has crossed a limit.
    #[inline(always)]
    pub(super) fn take_room(&mut self, demand: Option<Demand>) {
        let (Some(demand), Some(headroom)) = (demand, &mut self.options.headroom) else { return };
        self.request.unlogged = 0;
        if headroom.take(headroom.memory + demand.growth, demand.logged) {
            self.outcome.end_turn();
        }
    }
}

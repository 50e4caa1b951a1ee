//! The state in which commands run: the log entry, its rollback, and the limits on work, time and room. The submodules
//! have the methods that read and change the data.
//!
//! A [`Tx`] applies each change at once, and appends its encoding to the log entry that is being built. It also tracks
//! the newest change that it has seen, because the reply may be sent only when that change is committed (L3).

use super::{
    excerpt::Excerpt,
    headroom::{Demand, Headroom},
    waiters::{Wait, Waiters},
};
use crate::{
    audit::Signature,
    command::usage::{Estimate, KeyUsage, Measure},
    messages::{Audience, Events, Topics},
    store::{
        Key,
        strong::{Change, InFlight, Savepoint, StrongDb, Tables},
    },
};
use base::{
    buffer::Shared, limits::RequestLimits, meter::Meter, record::Version, rng::Rng,
    running::Running, time::Clock,
};

mod collections;
mod databases;
mod keys;

mod options;
mod publishing;
mod records;
mod shards;

pub(super) use options::ShardScope;
pub use options::{Expired, KeyFilter, Lookups, Mode, NodeInfo, Options, Outcome, Rights};
pub(super) use records::RecordAccess;
pub use records::{Performed, Records};

/// The work limit of one turn: processing this many keys, or `TURN_BYTES` bytes, takes a few milliseconds. A request of
/// a few bytes can cause that much work without it showing in the size of its reply or its changes.
pub(super) const TURN_KEYS: usize = 75_000;
const TURN_BYTES: usize = 32 * 1024 * 1024;

const NEW: (Events, &str) = (Events::NEW, "new");

/// A state to which a request can be rolled back.
#[derive(Clone, Copy, Debug)]
pub(super) struct Before {
    tables: Savepoint,
    /// Size of the log entry in bytes.
    pub(super) changes: usize,
    expired: Expired,
}

/// Runs commands on the tables. The fields that are not described here come from [`Options`].
pub struct Tx<'a> {
    tables: &'a mut Tables,
    /// Set if the command runs on database 1 or 2 instead of the tables.
    pub(super) records: Option<RecordAccess<'a>>,
    /// The log entry that is being built.
    pub(crate) changes: &'a mut Vec<u8>,
    pub(crate) rng: &'a mut Rng,

    mode: Mode,
    pub(crate) wall_ms: u64,
    /// An expiry time has passed if it is at most this. Equal to `wall_ms`, except in FOLLOW APPLY, where it is 0.
    pub(crate) due_ms: u64,
    pub(crate) limits: RequestLimits,
    pub(crate) clock: Option<Clock>,
    pub(super) running: Option<&'static Running>,
    pub(crate) events: Events,
    audience: Option<&'a Audience>,
    pub(super) info: Option<&'a dyn NodeInfo>,
    usage: Option<&'a dyn KeyUsage>,
    in_flight: Option<&'a InFlight>,
    /// Whether some keys can't be read here, because of the mode or `in_flight`.
    is_restricted: bool,
    waiters: Option<&'a mut Waiters>,
    pub(crate) may_block: bool,
    block_state: Option<&'a [u8]>,
    pub(super) shares_values: bool,
    pub(crate) whole_size_max: usize,
    pub(crate) index_slice: usize,
    pub(crate) is_forwarded: bool,
    propagates: bool,
    pub(crate) scope: ShardScope<'a>,
    headroom: Option<&'a mut Headroom>,
    logs_replies: bool,

    /// The selected database.
    pub(crate) db: StrongDb,
    /// Whether the database numbers 1 and 2 name strong databases too.
    pub(crate) all_are_strong: bool,
    /// The permissions of the user, unless it is unrestricted.
    pub(crate) rights: Option<&'a dyn Rights>,
    /// The rights of the user, if it has changed since the client's node sent `rights`.
    pub(crate) newer_rights: Option<std::sync::Arc<dyn Rights>>,
    /// The client, if its requests may flush a database.
    pub(super) author: Option<&'a Signature>,
    /// See [`Outcome::has_signed`].
    has_signed: bool,

    /// The likely key of the running request, already hashed.
    pub(super) hint: Option<Key<'a>>,
    /// The steps and the bytes of the running request. If it exceeds a limit, the request is undone and its reply is
    /// replaced by an error.
    pub(crate) meter: Meter,
    /// The error for the running request, if it does not fit into the headroom. It is then undone.
    pub(super) lack_of_room: Option<&'static str>,
    /// Bytes that the running request has written without logging them: the padding and the copies of strings.
    unlogged: usize,

    /// Whether the running request can't be executed in this mode and needs the leader. If so, its reply is
    /// meaningless.
    pub(super) needs_leader: bool,
    /// Whether `needs_leader` was set only to stop a search that has paused, or whose index is behind.
    pub(super) awaits_index: bool,
    /// The search of the running request, if it has paused.
    pub(crate) search: Option<store::strong::Ticket>,
    /// The time that such a search has taken before this run.
    pub(crate) search_nanos: u64,
    /// In a transaction or script: the lowest number that an index has if the request itself has begun it.
    pub(crate) first_own_index: Option<u64>,
    /// See [`Tx::take_is_unrepeatable`].
    pub(super) is_unrepeatable: bool,
    /// What the running transaction has added to the subscriber counts.
    pub(super) subscribed: Option<Box<Topics<i64>>>,
    /// The versions of the changes that expired keys or fields since the last command. Collected only while keyspace
    /// notifications are on.
    expiries: Vec<Version>,
    /// Whether the running request may use a large value as its whole reply without a copy.
    pub(super) may_share: bool,
    /// The large value that is the whole reply.
    pub(super) shared: Option<Shared>,
    /// The excerpts of the reply that is being written, each with the size that the reply had before it.
    pub(super) excerpts: Vec<(usize, Excerpt)>,

    /// The hits and misses of the batch so far.
    pub(crate) lookups: Lookups,
    /// The work done so far, as the number of (keys, bytes) processed.
    pub(super) work: (usize, usize),
    /// See [`Outcome::saw`].
    saw: Version,
    /// See [`Outcome::has_met_in_flight`].
    has_met_in_flight: bool,
    /// See [`Outcome::expired`].
    expired: Expired,
    /// See [`Outcome::wait`].
    pub(super) wait: Option<Wait>,
}

impl<'a> Tx<'a> {
    /// Starts running commands on `tables`. Their changes are appended to the log entry `changes`.
    #[inline]
    pub fn new(
        tables: &'a mut Tables,
        changes: &'a mut Vec<u8>,
        rng: &'a mut Rng,
        options: Options<'a>,
    ) -> Self {
        Self {
            mode: options.mode.lifted(options::lift_of(tables)),
            wall_ms: options.wall_ms,
            due_ms: options.wall_ms,
            limits: options.limits,
            clock: options.clock,
            running: options.running,
            events: options.events,
            audience: options.audience,
            info: options.info,
            usage: options.usage,
            in_flight: options.in_flight,
            is_restricted: options.mode == Mode::Keyless || options.in_flight.is_some(),
            waiters: options.waiters.filter(|waiters| !waiters.is_empty()),
            may_block: options.may_block,
            block_state: options.block_state,
            shares_values: options.shares_values,
            whole_size_max: options.whole_size_max,
            index_slice: options.index_slice,
            is_forwarded: options.is_forwarded,
            propagates: options.propagates,
            scope: ShardScope::new(tables, options.shortage, options.is_relayed),
            headroom: options.headroom,
            logs_replies: options.logs_replies,
            db: StrongDb::FIRST,
            all_are_strong: false,
            rights: None,
            newer_rights: None,
            author: None,
            has_signed: false,
            hint: None,
            meter: Meter::new(&options.limits, options.clock, options.running),
            lack_of_room: None,
            unlogged: 0,

            needs_leader: false,
            awaits_index: false,
            search: None,
            search_nanos: 0,
            first_own_index: None,
            is_unrepeatable: false,
            subscribed: None,
            expiries: Vec::new(),
            may_share: false,
            shared: None,
            excerpts: Vec::new(),
            lookups: Lookups::default(),
            work: (0, 0),
            // What a request may do depends on the shard state, so its reply waits until that is committed (S1).
            saw: tables
                .metadata
                .logged_shard_state()
                .map_or(Version::NONE, |(version, _)| *version),
            has_met_in_flight: false,
            expired: Expired::default(),
            wait: None,
            tables,
            records: None,
            changes,
            rng,
        }
    }

    #[inline]
    #[must_use]
    pub fn finish(self) -> Outcome {
        Outcome {
            saw: self.saw.min(self.tables.version()),
            expired: self.expired,
            has_done_enough: self.has_done_enough(),
            has_signed: self.has_signed,
            has_met_in_flight: self.has_met_in_flight,
            wait: self.wait,
        }
    }

    /// Returns the log entry that is being built, so that notes can be added between two requests.
    #[inline]
    pub const fn entry(&mut self) -> &mut Vec<u8> {
        self.changes
    }

    /// Whether a reply since the last call depends on something that a follower can't reproduce: the subscriber counts,
    /// this node's INFO or its running clock.
    #[inline]
    pub fn take_is_unrepeatable(&mut self) -> bool {
        std::mem::take(&mut self.is_unrepeatable)
    }

    /// Returns the node's INFO. Only the leader is given it, so that a script sees the same node wherever its client is
    /// connected.
    pub(crate) fn info(&mut self) -> Option<&'a dyn NodeInfo> {
        self.is_unrepeatable = true;
        self.needs_leader |= self.info.is_none() && !self.leads();
        self.info
    }

    /// Returns this node's estimate of a key's usage. Another node's may differ.
    pub(crate) fn estimate(&mut self, measure: Measure, key: &[u8]) -> Estimate {
        self.is_unrepeatable = true;
        match (&self.records, self.usage) {
            (Some(access), _) => access.records.estimate(measure, key),
            (None, Some(usage)) => usage.estimate(measure, key),
            (None, None) => measure.untracked(),
        }
    }

    /// Reads the monotonic clock, in microseconds, for a script. Simulations have none.
    pub(super) fn read_clock(&mut self) -> Option<u64> {
        self.is_unrepeatable = true;
        self.clock.map(|clock| clock() / 1000)
    }

    /// Returns the time from which a time to live counts, and the time up to which an expiry has passed.
    #[inline(always)]
    pub(crate) const fn times(&self) -> (u64, u64) {
        (self.wall_ms, self.due_ms)
    }

    pub const fn select(&mut self, db: StrongDb) {
        self.db = db;
    }

    pub(super) const fn slots(&self) -> u32 {
        self.tables.keys.slots()
    }

    /// Returns the tables, for a command that reads all keys. Its reply then depends on every change so far.
    pub(crate) fn tables(&mut self) -> &Tables {
        self.needs_leader |= self.is_restricted;
        self.has_met_in_flight |= self.in_flight.is_some();
        self.saw = self.tables.version();
        self.tables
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
        self.has_met_in_flight |= self.in_flight.is_some_and(|it| it.touches(key, self.tables));
        self.needs_leader |= self.has_met_in_flight || self.mode == Mode::Keyless;
    }

    /// Records that a command has processed `keys` keys and `bytes` bytes, which decides when the turn ends. Work that
    /// has to stop at a limit is charged to the meter instead.
    pub(crate) const fn charge(&mut self, keys: usize, bytes: usize) {
        self.work = (self.work.0.saturating_add(keys), self.work.1.saturating_add(bytes));
    }

    /// Shows the driver the number of the command that runs next.
    #[inline(always)]
    pub(super) fn show_command(&self, number: Option<usize>) {
        if let Some(running) = self.running {
            running.set_command(number);
        }
    }

    /// Whether the requests so far have done enough work for one turn.
    #[inline]
    #[must_use]
    pub const fn has_done_enough(&self) -> bool {
        self.work.0 > TURN_KEYS || self.work.1 > TURN_BYTES
    }

    pub(crate) fn may_use(&self, db: StrongDb) -> bool {
        self.rights().is_none_or(|rights| rights.may_use(db))
    }

    pub(super) const fn is_on_copy(&self) -> bool {
        matches!(self.mode, Mode::Copy)
    }

    pub(super) const fn is_at_follower(&self) -> bool {
        matches!(self.mode, Mode::Follower)
    }

    pub(super) const fn can_forward(&self) -> bool {
        matches!(self.mode, Mode::Follower)
    }

    pub(crate) const fn leads(&self) -> bool {
        matches!(self.mode, Mode::Leader { .. })
    }

    #[inline]
    pub(super) const fn savepoint(&self) -> Before {
        Before {
            tables: self.tables.savepoint(),
            changes: self.changes.len(),
            expired: self.expired,
        }
    }

    /// Rolls back the changes since `before`.
    #[cold]
    pub(super) fn undo_to(&mut self, before: Before) {
        self.tables.undo_to(before.tables);
        self.changes.truncate(before.changes);
        self.expired = before.expired;
    }

    /// Like `undo_to`, but keys and fields that were found to have expired stay deleted, because the reply may have
    /// revealed their absence (L9).
    #[cold]
    pub(super) fn undo_all_but_expiries(&mut self, before: Before) {
        let has_expired = self.expired != before.expired;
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

    /// Whether a key that a blocked client waits for has changed.
    #[inline(always)]
    pub(super) fn has_ready(&self) -> bool {
        self.waiters.as_ref().is_some_and(|waiters| waiters.has_ready())
    }

    /// Marks a key as changed, so that the clients that are blocked on it are checked after this request.
    #[inline(always)]
    pub(crate) fn on_change(&mut self, key: Key<'_>) {
        if let Some(waiters) = &mut self.waiters {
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
        let Mode::Leader { floor } = self.mode else {
            self.needs_leader = true;
            return None;
        };
        self.work.0 += 1;
        self.saw = Version::from_bits(self.tables.version().max(floor).to_bits() + 1);
        Some(self.saw)
    }
}

/// The room for the running request. Its changes start at byte `start` of the log entry.
impl Tx<'_> {
    /// Whether the changes exceed the limit for one request, or the headroom.
    #[inline]
    pub(super) fn has_too_many_changes(&mut self, start: usize) -> bool {
        self.changes.len() - start > self.limits.changes_size_max || !self.has_room(start, 0)
    }

    /// Checks the request so far against the headroom, and sets `lack_of_room` if it does not fit.
    #[inline(always)]
    pub(super) fn has_room(&mut self, start: usize, reply_size: usize) -> bool {
        self.demand(start, reply_size).is_none_or(|demand| self.fits(demand))
    }

    /// Subtracts a write that has ended from the headroom, and ends the turn if it has crossed a limit.
    pub(super) fn take_room(&mut self, start: usize, reply_size: usize) {
        if let Some(demand) = self.demand(start, reply_size) {
            self.subtract(demand);
        }
    }

    /// Like `has_room` followed by `take_room` if the write fits, but measures the write only once.
    #[inline(always)]
    pub(super) fn try_take_room(&mut self, start: usize, reply_size: usize) -> bool {
        let Some(demand) = self.demand(start, reply_size) else { return true };
        let fits = self.fits(demand);
        if fits {
            self.subtract(demand);
        }
        fits
    }

    /// Returns the size of the largest result that `max-memory` lets a command build, if that is less than the limit on
    /// changes.
    pub(crate) fn memory_for_result(&self) -> Option<usize> {
        let size = usize::try_from(self.headroom.as_ref()?.written_max()).ok()?;
        (size < self.limits.changes_size_max).then_some(size)
    }

    /// Checks, before they are allocated, that there is room for `size` bytes that are not logged and that replace
    /// `freed` bytes. If not, the caller must skip its change, and the request will be undone.
    pub(crate) fn may_allocate(&mut self, size: usize, freed: usize) -> bool {
        if let Some(headroom) = &self.headroom {
            self.unlogged += size;
            let growth = self.tables.memory() as i64 - headroom.memory + size as i64 - freed as i64;
            let demand = Demand { growth, logged: 0, written: self.unlogged as i64 };
            self.lack_of_room = self.lack_of_room.or_else(|| headroom.refusal(demand));
        }
        self.lack_of_room.is_none() && self.meter.allocate(size).is_ok()
    }

    /// Measures the request so far. Returns `None` if no headroom limits it.
    #[inline(always)]
    fn demand(&self, start: usize, reply_size: usize) -> Option<Demand> {
        let size = self.changes.len() - start;
        Some(Demand {
            growth: self.tables.memory() as i64 - self.headroom.as_ref()?.memory,
            logged: (size + if self.logs_replies { reply_size } else { 0 }) as i64,
            written: (size + self.unlogged) as i64,
        })
    }

    #[inline(always)]
    fn fits(&mut self, demand: Demand) -> bool {
        if let Some(headroom) = &self.headroom
            && let Some(error) = headroom.refusal(demand)
        {
            self.lack_of_room = Some(error);
        }
        self.lack_of_room.is_none()
    }

    #[inline(always)]
    fn subtract(&mut self, demand: Demand) {
        self.unlogged = 0;
        if let Some(headroom) = &mut self.headroom
            && headroom.take(headroom.memory + demand.growth, demand.logged)
        {
            self.charge(TURN_KEYS + 1, 0);
        }
    }
}

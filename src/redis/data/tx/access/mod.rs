//! Defines [`Tx`], through which every command reads and changes the data.
//!
//! The function of a command, such as SET, knows nothing of replication. It gets a `Tx` and calls methods such as
//! `put`. The `Tx` immediately applies each change to the *tables*, the keys in memory. It also appends the change to
//! the Raft entry that the leader is building, so that the followers can apply it too. Despite its name, a `Tx` is not
//! a Redis transaction: it runs any number of requests, and each of them takes effect or is rolled back by itself.
//!
//! Each change gets a *version*, a number that rises with every change. The `Tx` tracks the newest version that its
//! requests have made or seen. Their replies may be sent only when that change is committed, because a failover could
//! otherwise undo what a client was told (rule L3 in `docs/internals/raft.md`).
//!
//! The *mode* of a `Tx` ([`Mode`]) says where it runs, and so what it may do. On the leader it can read and write, and
//! on a follower it can only read. In the two *keyless* modes it can't use the tables at all. One of them lets any node
//! run requests that touch no key, and the other is for the databases that don't use Raft.
//!
//! If a request tries something that is impossible in its mode, the `Tx` *stops* the request. The command still runs to
//! its end, but its reply is thrown away. The node then sends the request to the leader, or refuses it if its database
//! has no leader. So a command needs no code for that case.
//!
//! A follower may hold a *read lease* from the leader, which lets it answer reads without asking the leader first. It
//! may also have entries that it has received but not applied yet. Their changes are called *in flight*. They may be
//! committed already, so a request that reads a key which they change is stopped.
//!
//! The state of a `Tx` has four parts:
//!
//! | part | what it holds | how long it lasts |
//! |---|---|---|
//! | [`Options`] | what the node has decided: the role, the time and the limits | the whole `Tx` |
//! | [`Outcome`] | what the node learns: the newest version seen, and the work done | the whole `Tx` |
//! | `Caller` | the client's rights, and its view of the cluster | one batch of a client's requests |
//! | `RequestState` | why the request has stopped, and the large parts of its reply | one request |
//!
//! This file has what all commands share: making a change, rolling back, and checking that there is room. The methods
//! for keys, collections and databases are in the submodules.

use super::headroom::Demand;
use crate::{
    command::{
        CommandError,
        usage::{Estimate, Measure},
    },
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
mod streams;

pub(super) use caller::Caller;
pub use options::{Mode, NodeInfo, Options};
pub use outcome::{Expired, Lookups, Outcome};
pub(crate) use publishing::Replaced;
pub(super) use records::RecordAccess;
pub use records::{Performed, Records};
pub use request_state::Stop;
pub(super) use request_state::{Nesting, RequestState};

/// The error for a request that needs `Protocol::NEW_COMMANDS`.
pub const NEEDS_UPGRADE: &str = "ERR a member runs an earlier release, which does not support this request; \
    upgrade all members first";

/// The class and the name of the keyspace notification for a key that was just created. The submodules publish it.
const NEW: (Events, &str) = (Events::NEW, "new");

/// Gives commands access to the data, and records their changes for the Raft log.
///
/// The node creates one with [`Tx::new`] whenever it has a batch of requests to run. It passes the `Tx` to
/// `Requests::run`, which calls the function of each command. Then it calls [`Tx::finish`], and learns from the
/// [`Outcome`] what the replies must wait for.
pub struct Tx<'a> {
    /// The keys of the *strong* databases, which are those that Raft replicates.
    tables: &'a mut Tables,
    /// Set if the client has selected one of the *weaker* databases, `quorum` or `eventual`, which have no leader. The
    /// command then uses this field instead of the tables.
    pub(super) records: Option<RecordAccess<'a>>,
    /// The Raft entry that is being built. Between two requests, the caller may append records of its own.
    pub changes: &'a mut Vec<u8>,
    /// The source of randomness for commands such as RANDOMKEY. It is passed in, so that simulations can be repeated.
    pub(crate) rng: &'a mut Rng,

    // The four parts that the table at the top of this file describes.
    pub(crate) options: Options<'a>,
    pub(crate) caller: Caller<'a>,
    pub(crate) request: RequestState<'a>,
    pub outcome: Outcome,

    // The surroundings of the running command.
    /// The selected database.
    pub db: StrongDb,
    /// A key has expired if its expiry time is at most this, in Unix milliseconds. Normally this is the current time. A
    /// cluster can also *follow* another server, which means that it replays that server's writes with the command
    /// FOLLOW APPLY. During that command this is 0, so that nothing expires.
    pub(crate) due_ms: u64,
    /// Counts the work and the memory of the running request. If the request exceeds a limit, it is rolled back, and
    /// its reply is replaced by an error.
    pub(crate) meter: Meter,
    /// The versions of the changes that have deleted expired keys or hash fields since the last command. A lookup
    /// deletes an expired key, so such changes lie among the command's own. Keyspace notifications must not attribute
    /// them to the command. They are collected only while notifications are on.
    expiries: Vec<Version>,

    // Flags with which most requests can skip rare checks.
    /// True if this cluster is a *shard*, which owns only some of the hash slots of a larger one.
    pub(super) is_sharded: bool,
    /// True if a request may have to be refused before it runs, so that `Requests::admit` must check each one. In the
    /// common case this is false, which saves those checks.
    pub(super) is_guarded: bool,
    /// True if a request may have to stop when it reads a key. Either the mode is keyless, or this is a follower with
    /// changes in flight ([`Options::in_flight`]).
    is_restricted: bool,
}

/// The state of a [`Tx`] before a request or a script, to which it can be rolled back.
#[derive(Clone, Copy, Debug)]
pub(super) struct Before {
    tables: Savepoint,
    /// The size of the Raft entry, in bytes.
    pub(super) changes: usize,
    /// How many keys and hash fields had expired.
    expired: Expired,
}

/// Beginning and end.
impl<'a> Tx<'a> {
    /// Prepares to run commands on `tables`. Their changes will be appended to `changes`, the Raft entry.
    #[inline(always)]
    pub fn new(
        tables: &'a mut Tables,
        changes: &'a mut Vec<u8>,
        rng: &'a mut Rng,
        options: Options<'a>,
    ) -> Self {
        // A leader numbers its changes upwards from a starting version, the `floor` in `Mode::Leader`. But keys that
        // were taken over from another shard or server keep their versions, and new changes must get higher ones. The
        // tables record by how much the floor must be raised for that (`lift_of`), and `lifted` raises it.
        let mode = options.mode.lifted(options::lift_of(tables));

        // `waiters` are the clients that are blocked on keys, in BLPOP for example. If there are none, `None` saves
        // each change the search for them.
        let waiters = options.waiters.filter(|waiters| !waiters.is_empty());

        // A request may be refused because another shard owns its keys, because memory or disk space is short
        // (`shortage`), or because this cluster follows another server and so takes no writes from clients.
        let is_sharded = tables.metadata.sharded().is_some();
        let is_guarded =
            is_sharded || options.shortage.is_some() || tables.metadata.following().is_on();

        // `saw` is the version of the newest change whose commit the replies must wait for. It starts at the last
        // change of the shard state, which says which keys this shard serves, because every reply depends on that state
        // (rule S1 in `docs/internals/shards.md`).
        let saw = tables.metadata.shard_state_version();
        Self {
            is_sharded,
            is_guarded,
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

    /// Ends the `Tx`, and returns what its requests have seen and done.
    #[inline(always)]
    #[must_use]
    pub fn finish(self) -> Outcome {
        // The replies wait for the commit of the version `saw`. After a rollback, the change with that version may no
        // longer exist, and so would never be committed. So `saw` is lowered to the newest change that the tables have.
        let saw = self.outcome.saw.min(self.tables.version());
        Outcome { saw, ..self.outcome }
    }
}

/// Reading.
impl<'a> Tx<'a> {
    /// Returns the source of INFO, for a script that calls that command. Only the leader has one, so that a script sees
    /// the same node wherever its client is connected. At any other node this stops the request.
    pub(crate) fn info(&mut self) -> Option<&'a dyn NodeInfo> {
        // When the leader runs a read for a follower and the reply is long, it normally does not send the reply. The
        // follower repeats the read on its own data instead. `is_unrepeatable` tells the leader that a follower could
        // not arrive at the same reply, here because it contains the leader's INFO.
        self.outcome.is_unrepeatable = true;
        if self.options.info.is_none() && !self.options.leads() {
            self.stop();
        }
        self.options.info
    }

    /// Refuses a command or an option that the last release lacks, while a member of any shard runs that release.
    #[inline(never)]
    pub(crate) fn check_upgraded(&mut self) -> Result<(), CommandError<'static>> {
        if self.options.info.is_none_or(|info| info.all_are_upgraded(self.tables)) {
            return Ok(());
        }
        self.outcome.is_unrepeatable = true;
        Err(CommandError::Fixed(NEEDS_UPGRADE))
    }

    /// Whether the running command is one of the source that this shard follows.
    pub(crate) const fn is_from_source(&self) -> bool {
        self.caller.is_source
    }

    /// Returns this node's estimate of how often or how recently a key was used, for OBJECT FREQ and OBJECT IDLETIME.
    pub(crate) fn estimate(&mut self, measure: Measure, key: &[u8]) -> Estimate {
        // Each node has estimates of its own, so a follower could not repeat this read (see `info`).
        //
        // A weaker database keeps its own estimates, and `options.usage` has those for the strong databases. If the
        // node tracks none, the idle time is 0 and the frequency is an error, as in Redis.
        self.outcome.is_unrepeatable = true;
        if let Some(access) = &self.records {
            access.records.estimate(measure, key)
        } else if let Some(usage) = self.options.usage {
            usage.estimate(measure, key)
        } else {
            measure.untracked()
        }
    }

    /// Returns the two times that `Expiry::end` needs to compute when a value expires. The first is the current time,
    /// from which a time to live counts. The second is `due_ms`: an expiry time at or before it has passed.
    #[inline(always)]
    pub(crate) const fn times(&self) -> (u64, u64) {
        (self.options.wall_ms, self.due_ms)
    }

    /// Returns the tables, for a command that reads all keys, such as DBSIZE. Its reply depends on every change so far,
    /// and so must wait until the newest one is committed.
    ///
    /// In a keyless mode, or with any change in flight, some keys can't be read here, so the request stops. The tables
    /// are returned all the same, because a stopped command runs to its end.
    pub(crate) fn tables(&mut self) -> &Tables {
        if self.is_restricted {
            self.stop();
        }
        // Tell the node if the reason for stopping is a change in flight.
        self.outcome.has_met_in_flight |= self.options.in_flight.is_some();
        self.outcome.saw = self.tables.version();
        self.tables
    }

    /// Stops the running request, because it can't be executed in this mode. Its reply will be thrown away, and the
    /// node will run it again in another way, usually at the leader.
    #[inline(always)]
    pub(crate) fn stop(&mut self) {
        self.request.stop_in(self.options.mode);
    }

    /// Stops the running request if it must not read this key here. Called when a key is looked up.
    #[inline(always)]
    fn check_readable(&mut self, key: Key<'_>) {
        if self.is_restricted {
            self.check_restricted(key);
        }
    }

    /// The slow path of `check_readable`, which is kept out of line so that lookups stay small.
    #[inline(never)]
    fn check_restricted(&mut self, key: Key<'_>) {
        // The request stops if this key, or one that it has read before, has a change in flight. In a keyless mode it
        // stops at any key.
        let has_unapplied_change =
            self.options.in_flight.is_some_and(|in_flight| in_flight.touches(key, self.tables));
        self.outcome.has_met_in_flight |= has_unapplied_change;
        if self.outcome.has_met_in_flight || self.options.mode.is_keyless() {
            self.stop();
        }
    }
}

/// Making changes, and rolling them back.
impl Tx<'_> {
    /// Makes one change: applies it to the tables, and appends it to the Raft entry. `make` builds the change from the
    /// selected database and the new version. `key` is the key that changes, if the change concerns a single key.
    ///
    /// If this node is not the leader, nothing changes, and the request stops.
    fn change<'c>(
        &mut self,
        key: Option<Key<'_>>,
        make: impl FnOnce(StrongDb, Version) -> Change<'c>,
    ) {
        let Some(version) = self.next_version() else { return };
        let change = make(self.db, version);
        self.tables.apply_at(change, key);
        change.encode(self.changes);
        if let Some(key) = key {
            self.on_change(key);
        }
    }

    /// Returns the version for the next change, and makes the replies wait for that change's commit. Only the leader
    /// may make changes. At any other node this stops the request, and returns `None`.
    #[inline(always)]
    fn next_version(&mut self) -> Option<Version> {
        let Mode::Leader { floor } = self.options.mode else {
            self.stop();
            return None;
        };
        // The node limits how many keys are processed in one iteration of its event loop. Each change counts as one.
        self.outcome.work.keys += 1;

        // A leader's versions lie above its `floor`, which rises with the term. So two leaders never assign the same
        // version.
        let last = self.tables.version().max(floor);
        let next = Version::from_bits(last.to_bits() + 1);
        self.outcome.saw = next;
        Some(next)
    }

    /// Records that a key has changed. The clients that are blocked on it, in BLPOP for example, are checked after this
    /// request.
    #[inline(always)]
    pub(crate) fn on_change(&mut self, key: Key<'_>) {
        if let Some(waiters) = &mut self.options.waiters {
            waiters.on_change(self.db, key);
        }
    }

    /// Returns the present state, for a later [`Tx::undo_to`]. Called before each request.
    #[inline]
    pub(super) const fn savepoint(&self) -> Before {
        Before {
            tables: self.tables.savepoint(),
            changes: self.changes.len(),
            expired: self.outcome.expired,
        }
    }

    /// Rolls back all changes since `before`, in the tables and in the Raft entry.
    #[cold]
    pub(super) fn undo_to(&mut self, before: Before) {
        self.tables.undo_to(before.tables);
        self.changes.truncate(before.changes);
        self.outcome.expired = before.expired;
    }

    /// Rolls back a script that has failed. This is like [`Tx::undo_to`], but the keys and hash fields that the script
    /// found expired stay deleted. The script's error may have revealed that they are gone, so no node may show them
    /// again (rule L9 in `docs/internals/raft.md`).
    #[cold]
    pub(super) fn undo_all_but_expiries(&mut self, before: Before) {
        // Roll everything back. If anything has expired, keep the undone changes, because they name its keys.
        let has_expired = self.outcome.expired != before.expired;
        let undone = if has_expired { self.changes.split_off(before.changes) } else { Vec::new() };
        self.undo_to(before);

        // Delete the expired keys again. The script may have run SWAPDB, which is now undone too, so the database
        // numbers in the later changes no longer apply. `original_db` translates them: if a change names the database
        // `n`, its key is now in `original_db[n]`.
        let selected_db = self.db;
        let mut original_db = Vec::from_iter(StrongDb::all_stored());
        for change in Change::all(&undone).flatten() {
            match change {
                // An expiry is logged as `Delete` for a key, and as `Deadline` for hash fields. Looking the key up
                // again deletes whatever has expired, and leaves the rest.
                Change::Deadline { db, key, .. } | Change::Delete { db, key, .. } => {
                    self.db = original_db[usize::from(db.number())];
                    self.find(self.key(key));
                }
                Change::Swap { db, other, .. } => {
                    original_db.swap(db.number().into(), other.number().into())
                }
                _ => {}
            }
        }
        self.db = selected_db;
    }
}

/// Checking that the running request fits into memory and onto the disks.
///
/// The *headroom* is how much the data and the log may still grow. Only a leader has one. A request that does not fit
/// is rolled back, and gets the error that these methods store in `request.lack_of_room`. `headroom.refusal` returns
/// that error, or `None` if the request fits.
///
/// A [`Demand`] is what a request needs, as three numbers of bytes:
///
/// - `growth` is how much the tables have grown. It is their memory now, less `headroom.memory`, which is their memory
///   when the headroom was last updated.
/// - `logged` is what the request adds to the Raft log.
/// - `written` is all that the request has written, even if it has deleted it again, because those bytes are kept for a
///   rollback until the commit. It includes `request.unlogged`, the bytes that don't appear in the log, such as the
///   zeros with which SETRANGE pads a string.
///
/// The argument `start` is the position in the Raft entry at which the request's changes begin.
impl Tx<'_> {
    /// Whether the request's changes so far exceed the limit for one request, or don't fit into the headroom. Scripts
    /// check this between their commands, to stop early.
    #[inline]
    pub(super) fn has_too_many_changes(&mut self, start: usize) -> bool {
        let size = self.changes.len() - start;
        // The request has no reply yet, so the size of its reply is given as 0.
        size > self.options.limits.changes_size_max || !self.has_room(self.demand(start, 0))
    }

    /// Checks that there is room for `size` new bytes, which replace `freed` old ones. If this returns false, the
    /// caller must skip its change, and the request will be rolled back.
    ///
    /// A command calls this before an allocation that is far larger than its change in the log, such as the zeros with
    /// which SETRANGE pads a string. The usual check comes after the command, when that memory would be taken already.
    pub(crate) fn may_allocate(&mut self, size: usize, freed: usize) -> bool {
        if let Some(headroom) = &self.options.headroom {
            self.request.unlogged += size;
            let growth_so_far = self.tables.memory() as i64 - headroom.memory;
            let demand = Demand {
                growth: growth_so_far + size as i64 - freed as i64,
                logged: 0,
                written: self.request.unlogged as i64,
            };
            // An earlier refusal of this request stays in effect.
            if self.request.lack_of_room.is_none() {
                self.request.lack_of_room = headroom.refusal(demand);
            }
        }
        // Besides the headroom, there is a limit on the memory that one request may use. The meter enforces it.
        self.request.lack_of_room.is_none() && self.meter.allocate(size).is_ok()
    }

    /// Measures what the request has needed so far, given that its reply has `reply_size` bytes. Returns `None` if
    /// there is no headroom to compare that with.
    #[inline(always)]
    pub(super) fn demand(&self, start: usize, reply_size: usize) -> Option<Demand> {
        let headroom = self.options.headroom.as_ref()?;
        let changes_size = self.changes.len() - start;
        // If another node has forwarded the request, the reply may travel back to it inside the Raft entry
        // (`logs_replies`). The reply then needs room in the log too.
        let logged_reply_size = if self.options.logs_replies { reply_size } else { 0 };
        Some(Demand {
            growth: self.tables.memory() as i64 - headroom.memory,
            logged: (changes_size + logged_reply_size) as i64,
            written: (changes_size + self.request.unlogged) as i64,
        })
    }

    /// Returns whether the request fits into the headroom. If `demand` does not fit, sets `request.lack_of_room`. A
    /// request that was refused earlier does not fit either. Without a headroom, every request fits.
    #[inline(always)]
    pub(super) fn has_room(&mut self, demand: Option<Demand>) -> bool {
        let Some(demand) = demand else { return true };
        let Some(headroom) = &self.options.headroom else { return true };
        if let Some(error) = headroom.refusal(demand) {
            self.request.lack_of_room = Some(error);
        }
        self.request.lack_of_room.is_none()
    }

    /// Subtracts the demand of a finished write from the headroom.
    #[inline(always)]
    pub(super) fn take_room(&mut self, demand: Option<Demand>) {
        let Some(demand) = demand else { return };
        let Some(headroom) = &mut self.options.headroom else { return };
        self.request.unlogged = 0;

        // `take` gets the new memory of the tables and the logged bytes. It returns true if the write has taken the
        // node over its limit on memory or disk space, or back under it. The node must then evict keys, or decide again
        // whether it accepts writes. So `end_turn` lets no more requests run in this iteration of the event loop.
        let has_crossed_limit = headroom.take(headroom.memory + demand.growth, demand.logged);
        if has_crossed_limit {
            self.outcome.end_turn();
        }
    }
}

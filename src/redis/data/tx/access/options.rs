//! What goes into a [`Tx`](super::Tx) and what comes out: the conditions under which requests run, and their outcome.

use crate::{
    command::usage::KeyUsage,
    messages::{Audience, Events},
    store::strong::{InFlight, StrongDb, Tables},
    tx::{
        headroom::Headroom,
        waiters::{Wait, Waiters},
    },
};
use base::{
    limits::RequestLimits, proto::Args, record::Version, running::Running, shards::SlotSet,
    slot::Slot, time::Clock,
};

/// The conditions under which requests run.
#[derive(Debug)]
pub struct Options<'a> {
    pub mode: Mode,
    /// The current time in Unix milliseconds.
    pub wall_ms: u64,
    pub limits: RequestLimits,
    /// The clock that times requests and enforces `limits.time_max`. Without one, scripts are limited by their
    /// instruction count.
    pub clock: Option<Clock>,
    /// Where the running command is shown to the driver, and a script can be killed.
    pub running: Option<&'static Running>,
    /// The enabled keyspace notifications.
    pub events: Events,
    /// The Pub/Sub subscribers of the cluster. Without them, a command that counts subscribers needs the leader.
    pub audience: Option<&'a Audience>,
    /// The INFO of the node. Without it, a script that calls INFO needs the leader.
    pub info: Option<&'a dyn NodeInfo>,
    /// What the node knows about the usage of keys. Without it, none is tracked.
    pub usage: Option<&'a dyn KeyUsage>,
    /// At a follower with a lease: the changes that it has yet to apply. A request that they affect stops (L26).
    pub in_flight: Option<&'a InFlight>,
    /// The blocked clients, whose keys are marked as ready when they change.
    pub waiters: Option<&'a mut Waiters>,
    /// Whether a blocking command may block. Otherwise it replies as if it had timed out.
    pub may_block: bool,
    /// The [`Wait::state`] of a blocked command that is being run again.
    pub block_state: Option<&'a [u8]>,
    /// If set, requests that add data fail with this error, and so do such commands inside scripts.
    pub shortage: Option<&'static str>,
    /// What the requests may add to memory and disks. Their writes are subtracted from it.
    pub headroom: Option<&'a mut Headroom>,
    /// Whether the replies to writes are logged too.
    pub logs_replies: bool,
    /// Whether the requests come from the shard router of a node.
    pub is_relayed: bool,
    /// Whether a large value may become a whole reply without being copied.
    pub shares_values: bool,
    /// Elements of more than this many bytes in total are written in slices (`Excerpt`), if the command supports that.
    pub whole_size_max: usize,
    /// See `Limits::index_slice`.
    pub index_slice: usize,
    /// Whether a follower has forwarded the requests of its client.
    pub is_forwarded: bool,
    /// Whether each edit of a collection is logged with its commands for Redis replicas (`propagation`).
    pub propagates: bool,
}

impl Options<'_> {
    /// Returns the options with default limits, no notifications, and replies that are always copied whole.
    #[inline]
    #[must_use]
    pub const fn new(mode: Mode, wall_ms: u64) -> Self {
        Self {
            mode,
            wall_ms,
            limits: RequestLimits::DEFAULT,
            clock: None,
            running: None,
            events: Events::NONE,
            audience: None,
            info: None,
            usage: None,
            in_flight: None,
            waiters: None,
            may_block: true,
            block_state: None,
            shortage: None,
            headroom: None,
            logs_replies: false,
            is_relayed: false,
            shares_values: false,
            whole_size_max: usize::MAX,
            index_slice: usize::MAX,
            is_forwarded: false,
            propagates: false,
        }
    }
}

/// The results of a `Tx`, apart from its replies and changes.
#[derive(Debug)]
pub struct Outcome {
    /// The version of the newest change that the requests have made or seen. Their replies may be sent only when that
    /// change is committed (L3).
    pub saw: Version,
    pub expired: Expired,
    /// Whether the requests have done enough work for one turn.
    pub has_done_enough: bool,
    /// Whether the changes may contain a [`Flush`](crate::audit::Flush) note.
    pub has_signed: bool,
    /// Whether the last request has stopped because of [`Options::in_flight`].
    pub has_met_in_flight: bool,
    /// What the last request waits for, if it has blocked.
    pub wait: Option<Wait>,
}

/// The numbers of keys and of hash fields that a leader has expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Expired {
    pub keys: u64,
    pub fields: u64,
}

impl std::ops::AddAssign for Expired {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.fields += other.fields;
    }
}

/// Where a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// On this node's own data, whatever the leader has. An expired key counts as absent.
    Copy,
    /// At a follower that has reached its read index, or holds a lease. Only the leader can expire a key (L9).
    Follower,
    /// On any node, as long as the request touches no key.
    Keyless,
    /// At the leader, which assigns versions above `floor`.
    Leader { floor: Version },
}

/// Tells whether a key is allowed.
pub type KeyFilter = Box<dyn Fn(&[u8]) -> bool>;

/// The permissions of a request's user, for the checks that depend on more than the request's arguments.
pub trait Rights {
    /// Returns a filter for the keys that a request may read, although it names none.
    fn readable_keys(&self, db: StrongDb, request: Args<'_>) -> KeyFilter;
    /// Whether this request may read every possible key that begins with one of `prefixes`.
    fn reads_prefixes(&self, db: StrongDb, request: Args<'_>, prefixes: &[Vec<u8>]) -> bool;
    /// Whether this request may both read and write all those keys.
    fn updates_prefixes(&self, db: StrongDb, request: Args<'_>, prefixes: &[Vec<u8>]) -> bool;
    /// Returns a hash of the user's name and permissions.
    fn fingerprint(&self) -> u64;
    fn sees(&self, db: StrongDb, key: &[u8]) -> bool;
    fn may_use(&self, db: StrongDb) -> bool;
    /// Whether this request may read keys that it does not name.
    fn reads_all_in(&self, db: StrongDb, request: Args<'_>) -> bool;
}

/// The node on which a `Tx` runs, as INFO shows it to a script.
pub trait NodeInfo: std::fmt::Debug {
    /// Returns the text of INFO with the arguments `sections`. `speaks_cluster` is whether the client uses the cluster
    /// port.
    ///
    /// # Errors
    /// If a section is not available in scripts.
    fn render(
        &self,
        sections: Args<'_>,
        tables: &Tables,
        speaks_cluster: bool,
    ) -> Result<String, &'static str>;
}

/// How many keys were found by reads, and how many were not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lookups {
    pub hits: u32,
    pub misses: u32,
}

/// What a request may access in a cluster with shards.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardScope<'a> {
    /// Whether this shard is one of several.
    pub(crate) is_sharded: bool,
    /// The error for requests that add data while this shard is full.
    pub(crate) shortage: Option<&'static str>,
    /// Whether each request must pass `Requests::admit`, because of `is_sharded` or `shortage`, or because the shard
    /// follows a source.
    pub(crate) is_guarded: bool,
    /// Whether the requests must be checked against newer ACL users.
    pub(crate) has_changed_user: bool,
    /// Whether the running commands are those of FOLLOW APPLY.
    pub(crate) is_in_batch: bool,
    /// See [`Options::is_relayed`].
    pub(crate) is_relayed: bool,
    /// The slot of the keys that the request names.
    pub(crate) slot: Option<Slot>,
    /// The slots that a command on all keys was asked to cover.
    pub(crate) asked: Option<&'a SlotSet>,
    /// Whether the client uses the cluster port, and so expects a command on all keys to cover one shard.
    pub(crate) speaks_cluster: bool,
}

impl ShardScope<'_> {
    #[inline]
    pub(crate) fn new(tables: &Tables, shortage: Option<&'static str>, is_relayed: bool) -> Self {
        let is_sharded = tables.metadata.sharded().is_some();
        let is_guarded = is_sharded || shortage.is_some() || tables.metadata.following().is_on();
        Self {
            is_sharded,
            shortage,
            is_guarded,
            has_changed_user: false,
            is_in_batch: false,
            is_relayed,
            slot: None,
            asked: None,
            speaks_cluster: false,
        }
    }
}

impl Mode {
    /// Adds `lift` to the high half of a leader's floor.
    #[inline]
    pub(super) fn lifted(self, lift: u64) -> Self {
        let Self::Leader { floor } = self else { return self };
        Self::Leader {
            floor: Version::from_bits(floor.to_bits().saturating_add(u128::from(lift) << 64)),
        }
    }
}

/// Returns what keeps a shard's versions above those of the sources and shards from which it has taken keys. The lift
/// of a shard state includes that of the following state.
#[inline]
pub(super) fn lift_of(tables: &Tables) -> u64 {
    tables.metadata.shard_state().map_or_else(|| tables.metadata.following().lift(), |own| own.lift)
}

//! The conditions under which the requests of a [`Tx`](super::Tx) run.

use crate::{
    command::usage::KeyUsage,
    messages::{Audience, Events},
    store::strong::{InFlight, Tables},
    tx::{headroom::Headroom, waiters::Waiters},
};
use base::{limits::RequestLimits, proto::Args, record::Version, running::Running, time::Clock};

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
    /// The [`Wait::state`](crate::tx::Wait::state) of a blocked command that is being run again.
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
    /// Whether a follower repeats reads that its leader has run, and so can't pass them on.
    pub is_repeated: bool,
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
            is_repeated: false,
            propagates: false,
        }
    }

    #[inline]
    pub(crate) const fn leads(&self) -> bool {
        matches!(self.mode, Mode::Leader { .. })
    }

    /// Returns the size of the largest result that `max-memory` lets a command build, if that is less than the limit on
    /// changes.
    pub(crate) fn memory_for_result(&self) -> Option<usize> {
        let size = usize::try_from(self.headroom.as_ref()?.written_max()).ok()?;
        (size < self.limits.changes_size_max).then_some(size)
    }

    /// Shows the driver the number of the command that runs next.
    #[inline(always)]
    pub(in crate::tx) fn show_command(&self, number: Option<usize>) {
        if let Some(running) = self.running {
            running.set_command(number);
        }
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
    /// On a weaker database, as long as the request touches no key of the tables.
    Leaderless,
}

/// What a command can learn about the node on which it runs.
pub trait NodeInfo: std::fmt::Debug {
    /// Whether no member of any shard is known to lack `Protocol::NEW_COMMANDS`.
    fn all_are_upgraded(&self, tables: &Tables) -> bool;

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

impl Mode {
    /// Whether a request can read nothing in the tables.
    #[inline]
    pub(super) const fn is_keyless(self) -> bool {
        matches!(self, Self::Keyless | Self::Leaderless)
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_floor_of_a_leader_is_lifted() {
        let leader = |bits| Mode::Leader { floor: Version::from_bits(bits) };
        assert_eq!(leader(7).lifted(2), leader((2 << 64) + 7));
        assert_eq!(leader(u128::MAX - 1).lifted(1), leader(u128::MAX));
        assert_eq!(Mode::Follower.lifted(2), Mode::Follower);
    }

    #[test]
    fn max_memory_limits_a_result_only_below_the_limit_on_changes() {
        let limit_at = |memory_max| {
            let headroom = &mut Headroom {
                shortage: None,
                memory: 0,
                memory_max,
                memory_left: memory_max,
                excess: 0,
                evicts: false,
                disk_free: 0,
                disk_left: 0,
            };
            Options { headroom: Some(headroom), ..Options::new(Mode::Copy, 0) }.memory_for_result()
        };
        assert_eq!([1000, Headroom::UNLIMITED].map(limit_at), [Some(2000), None]);
        assert_eq!(Options::new(Mode::Copy, 0).memory_for_result(), None);
    }
}

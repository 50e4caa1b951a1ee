//! What a node records about itself: counters, latencies, the slow log, MONITOR, and the problems that it has logged.
//! The folder `admin` writes reports from them.

use crate::peers::Peers;
use base::{limits::Timing, time::Instant};
use data::store::strong::Tables;
use lag::Lag;
use load::Measured;
use strong::Engine;

use leaderless::Replica;

pub(crate) mod bulletin;
pub(crate) mod cross_slot;
pub(crate) mod delays;
pub(crate) mod disk_times;
pub(crate) mod events;
pub(crate) mod executions;
pub(crate) mod expiry;
pub(crate) mod histogram;
pub(crate) mod history;
pub(crate) mod hot_keys;
pub(crate) mod lag;
pub(crate) mod latency;
pub(crate) mod lines;
pub(crate) mod load;
mod log_scale;
pub(crate) mod long_turns;
pub(crate) mod monitor;
pub(crate) mod note;
pub(crate) mod observer;
pub(crate) mod overview;
pub(crate) mod problems;
pub(crate) mod slow_log;
pub(crate) mod stats;
pub(crate) mod top_keys;
pub(crate) mod traffic;

/// The statistics and observations that a node keeps about itself.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Monitoring {
    pub(crate) observer: observer::Observer,
    pub(crate) stats: stats::Stats,
}

impl Monitoring {
    pub(crate) fn on_measured(
        &mut self,
        now: Instant,
        measured: Measured,
        replica: &Replica,
        strong: &Engine,
    ) {
        self.observer.hot_keys.on_measured(now, measured.processor_us.unwrap_or_default());
        self.stats.load.measured = Some(measured);
        self.stats.traffic.look(now, self.observer.calls());
        self.stats.lags.resize_with(replica.streams().count(), Lag::default);
        for (lag, stream) in self.stats.lags.iter_mut().zip(replica.streams()) {
            lag.look(now, stream, strong);
        }
    }

    /// Tracks since when this node has had no leader that could take its requests. Time without a majority does not
    /// count, because no election can succeed then.
    pub(crate) fn watch_leader(&mut self, now: Instant, strong: &Engine, peers: &Peers) {
        let since = &mut self.stats.leaderless_since;
        *since = (!strong.log().is_serving())
            .then(|| since.filter(|_| peers.have_quorum()).unwrap_or(now));
    }

    /// Whether this node has had no leader for so long that requests have stopped waiting for one.
    pub(crate) fn is_leader_overdue(&self, now: Instant, timing: &Timing) -> bool {
        self.stats.leaderless_since.is_some_and(|since| since + timing.request <= now)
    }

    /// Restarts the time without a leader because a member has been busy until now, unless the election was already
    /// overdue.
    pub(crate) fn postpone(&mut self, now: Instant, timing: &Timing) {
        let was_in_time = |since: &&mut Instant| self.observer.turn_at() < **since + timing.request;
        self.stats.leaderless_since.iter_mut().filter(was_in_time).for_each(|since| *since = now);
    }

    /// Tells the indexes that this node builds again from those that a client has just created, which all members build
    /// at the same time.
    #[inline]
    pub(crate) fn watch_indexes(&mut self, strong: &Engine, tables: &Tables) {
        let observer = &mut self.observer;
        observer.has_reloaded = observer.is_catching_up
            || !strong.log().is_whole()
            || (observer.has_reloaded && tables.indexes.is_behind());
    }

    /// Tracks whether this node has received everything that was written while it was away. From then on the streams of
    /// the peers keep its replica complete.
    ///
    /// A node that comes back votes at once, and its reads of single keys at the levels strong and quorum are correct.
    /// But KEYS, SCAN, DBSIZE and the level eventual may read the local replica, so the node is not ready until that is
    /// complete.
    pub(crate) fn watch_replica(
        &mut self,
        is_lost: bool,
        votes: bool,
        peers: &Peers,
        replica: &Replica,
        strong: &Engine,
    ) {
        let is_shown = || {
            peers.iter().all(|peer| peer.stream(replica).has_full_pass() || !peer.votes_in_reach())
        };
        let is_complete =
            || votes && peers.have_quorum() && is_shown() && strong.log().has_caught_up();
        self.observer.is_catching_up = is_lost || (self.observer.is_catching_up && !is_complete());
    }
}

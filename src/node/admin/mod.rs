//! Monitoring for operators: INFO, STATUS, metrics and HTTP pages, the slow log, latencies, memory and MONITOR.

use crate::peers::Peers;
use base::{limits::Timing, time::Instant};
use lag::Lag;
use load::Measured;
use strong::Engine;

mod can_stop;
pub(crate) mod cross_slot;
mod diagnosis;
pub(crate) mod expiry;
pub(crate) mod histogram;
pub(crate) mod info;
mod keyspace;
mod lag;
mod latency;
mod lines;
pub(crate) mod load;
mod memory;
mod metrics;
pub(crate) mod monitor;
pub(crate) mod observer;
mod pages;
pub(crate) mod problems;
mod shards;
pub(crate) mod slow_log;
pub(crate) mod stats;
mod status;
pub(crate) mod traffic;
pub(crate) mod view;

/// The statistics and observations that a node keeps about itself.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Admin {
    pub(crate) observer: observer::Observer,
    pub(crate) stats: stats::Stats,
}

impl Admin {
    pub(crate) fn on_measured(
        &mut self,
        now: Instant,
        measured: Measured,
        peers: &Peers,
        strong: &Engine,
    ) {
        self.stats.load.measured = Some(measured);
        self.stats.traffic.look(now, self.observer.calls());
        self.stats.lags.resize_with(peers.iter().count(), Lag::default);
        for (lag, peer) in self.stats.lags.iter_mut().zip(peers.iter()) {
            lag.look(now, peer, strong);
        }
    }

    /// Tracks since when this node has had no leader that could take its requests. Time without a majority does not
    /// count, because no election can succeed then.
    pub(crate) fn watch_leader(&mut self, now: Instant, strong: &Engine, peers: &Peers) {
        let since = &mut self.stats.leaderless_since;
        *since =
            (!strong.is_serving()).then(|| since.filter(|_| peers.have_quorum()).unwrap_or(now));
    }

    /// Restarts the time without a leader because a member has been busy until now, unless the election was already
    /// overdue.
    pub(crate) fn postpone(&mut self, now: Instant, timing: &Timing) {
        let was_in_time = |since: &&mut Instant| self.observer.turn_at() < **since + timing.request;
        self.stats.leaderless_since.iter_mut().filter(was_in_time).for_each(|since| *since = now);
    }

    /// Tracks whether this node has received everything that was written while it was away. From then on the streams of
    /// the peers keep its replica complete.
    ///
    /// A node that comes back votes at once, and its reads of single keys at the levels strong and quorum are correct.
    /// But KEYS, SCAN, DBSIZE and the level eventual may read the local replica, so the node is not ready until that is
    /// complete.
    pub(crate) fn watch_copy(
        &mut self,
        is_lost: bool,
        votes: bool,
        peers: &Peers,
        strong: &Engine,
    ) {
        let is_shown =
            || peers.iter().all(|peer| peer.stream.has_full_pass || !peer.votes_in_reach());
        let is_complete = || votes && peers.have_quorum() && is_shown() && strong.has_caught_up();
        self.observer.is_catching_up = is_lost || (self.observer.is_catching_up && !is_complete());
    }
}

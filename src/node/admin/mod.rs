//! What operators ask for: INFO, STATUS, metrics and pages, the slow log, latencies, memory and MONITOR.

mod catch_up;
pub(crate) mod count;
pub(crate) mod expiry;
pub(crate) mod histogram;
pub(crate) mod info;
mod keyspace;
mod lag;
pub(crate) mod latency;
pub(crate) mod lines;
pub(crate) mod load;
pub(crate) mod memory;
mod metrics;
pub(crate) mod monitor;
pub(crate) mod observer;
mod pages;
pub(crate) mod problems;
mod settings;
pub(crate) mod slow_log;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod traffic;

/// What the node counts and notes about itself.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Admin {
    pub(crate) observer: observer::Observer,
    pub(crate) stats: stats::Stats,
}

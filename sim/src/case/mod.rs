//! A case: everything that happens in one run, as plain data.
//!
//! A case is drawn from a seed, and a simulator runs it. The simulator decides only details, such as the latency of a
//! message, and derives them from the same seed. A case does not depend on a simulator, so either simulator can run it.

use base::limits::{Limits, Timing};
pub use command::Command;
pub use config::{Chop, Config, Disks, FIRST_PORT};
pub use draw::Options;
pub use faults::{FATAL_KEY, Fault, FaultClass, FaultKind, Peers, Remedy, Room, Way, When};
pub use features::{Feature, Features};
pub use fields::{FIELD_DB, FIELD_TTL_MAX_MS, Target};
pub use following::{
    ChainStep, Following, Managed, Side, SourceFault, SourceFaultKind, Standby, Tool, ToolFault,
    ToolFaultKind,
};
pub use messages::{Channel, ClientKind, Form, Mode, PUBSUB_DB, PubSubConnection, PubSubOp, Topic};
pub use ops::{Abort, Condition, Op, Part};
pub use oversized::{Burst, Costly, Excess, Grouping, LargeWrite, Oversized, Resource};
pub use queues::{Leaving, QUEUE_DB, Queue, QueueConnection, QueueOp};
pub use restored::BackupRecord;
use serde::{Deserialize, Serialize};
pub use sessions::{Port, Production, Roles, Session, Task};
pub use shards::{MoveStep, OlderDisks, Severity, Shards};
pub use spill::{Spill, SpillEnding, SpillingNode};
use std::ops::Range;
pub use text::{Overview, Parameters};
pub use workload::{Dialect, Step, Then, Torn, Workload, value_of};

pub mod backlog;
mod bounds;
mod command;
mod config;
mod draw;
mod faults;
mod features;
mod fields;
mod file;
mod following;
mod members;
mod messages;
mod ops;
mod oversized;
mod queues;
mod restored;
pub mod search;
mod sessions;
mod shards;
mod smaller;
mod sound;
mod spill;
mod text;
mod workload;

/// The version of the format and meaning of cases. What a seed draws may change without a new
/// version.
pub const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    pub version: u32,
    /// What the case shows, if it is a regression case.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// The seed from which the case was drawn, and from which the simulator derives details.
    pub seed: u64,
    pub config: Config,
    pub workload: Workload,
    /// Producers and consumers, in order of time. Event simulator only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<QueueConnection>,
    /// Subscribers, publishers and clients that cache keys, in order of time. Event simulator only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pubsub: Vec<PubSubConnection>,
    /// For each Redis replica, the millisecond at which it begins to follow the cluster. Event simulator only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub redis_replicas: Vec<u64>,
    /// Whether the nodes write dumps, as under the name `redis-server`. Event simulator only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_dumps: bool,
    /// Whether the Redis replicas sometimes ask for a one-time dump, as `redis-cli --rdb` does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asks_for_dumps: bool,
    /// The seed for the members' eviction policies, if the run ends with some. Event simulator only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policies: Option<u64>,
    /// The seed for the settings and failures of an archive in S3, if there is one. Event simulator only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<u64>,
    /// In order of time. Event simulator only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sessions: Vec<Session>,
    /// The roles of the nodes, if a client chooses by them. Event simulator only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<Roles>,
    /// Large writes into little room, at the end of the run. Event simulator only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oversized: Option<Oversized>,
    /// The nodes that spill. Event simulator only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spill: Option<Spill>,
    /// The clusters and the clients of a case with shards, which has no `workload`, `queues` or `pubsub`.
    /// Event simulator only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<Shards>,
    /// Makes the clusters of `shards` a source and a target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub following: Option<Following>,
    pub faults: Vec<Fault>,
}

/// Whether the clocks differ by so much that a node may use another's time, even without an outvoted jump.
fn exceeds_tolerance(case: &Case) -> bool {
    let Timing { skew_tolerated, skew_max, .. } = case.config.timing;
    skew_tolerated < skew_max
        && case.clocks_apart_us(case.quiet_at_ms() * 1000) > skew_tolerated.0 * 1000
}

impl Case {
    /// Returns the number of nodes in each cluster. Without shards, all nodes are in one cluster.
    pub fn cluster_size(&self) -> usize {
        self.shards.as_ref().map_or(self.config.nodes, |shards| shards.size)
    }

    /// Returns the nodes that are in one cluster with `node`, including itself.
    pub fn cluster_of(&self, node: usize) -> Range<usize> {
        let first = node - node % self.cluster_size();
        first..first + self.cluster_size()
    }

    /// Whether this node belongs to the target of a case with following.
    pub fn is_of_target(&self, node: usize) -> bool {
        self.following.as_ref().is_some_and(|following| node >= following.source_nodes)
    }

    pub fn side_of(&self, node: usize) -> Side {
        if self.is_of_target(node) { Side::Target } else { Side::Source }
    }

    pub fn nodes_of(&self, side: Side) -> Range<usize> {
        let sources = self.following.as_ref().map_or(self.config.nodes, |it| it.source_nodes);
        match side {
            Side::Source => 0..sources,
            Side::Target => sources..self.config.nodes,
        }
    }

    /// The largest difference between the readings of any two clocks until `end_us`, even if they are read at different
    /// times. Clocks have a resolution of one millisecond, which adds to it.
    pub fn skew_us(&self, end_us: u64) -> u64 {
        self.clocks_apart_us(end_us) + self.outvoted_drift_us() + 2000
    }

    /// How far the time of a node can be off while its wall clock is outvoted. The node then advances the last agreed
    /// time by its monotonic clock. That time is from a heartbeat before the jump, so it is at most `silence` old. If
    /// the other clocks are not close to it, the node takes one of theirs, which it knows to within a round trip.
    fn outvoted_drift_us(&self) -> u64 {
        if !self.is_outvoted() {
            return 0;
        }
        let is_estimated = !self.faults.is_empty() && exceeds_tolerance(self);
        let trip_us = if is_estimated { 2000 * self.config.slowest_ms() } else { 0 };
        let Some(leases) = &self.config.leases else { return trip_us };
        let drift_us = |fault: &Fault| match fault.kind {
            FaultKind::ClockJump { node, .. } => {
                let for_ms = fault.for_ms + self.config.timing.silence.0;
                leases.drift_ppm(node).unsigned_abs() * for_ms / 1000
            }
            _ => 0,
        };
        trip_us + self.faults.iter().map(drift_us).sum::<u64>()
    }

    /// The largest difference between any two clocks until `end_us`.
    pub fn clocks_apart_us(&self, end_us: u64) -> u64 {
        let (mut least_us, mut most_us) = (i64::MAX, i64::MIN);
        for node in 0..self.config.nodes {
            let jumps = self.faults.iter().filter_map(|fault| match fault.kind {
                FaultKind::ClockJump { node: at, .. } if at == node && self.is_outvoted() => None,
                FaultKind::ClockJump { node: at, by_ms } if at == node => Some(by_ms),
                _ => None,
            });
            let drift_us = self.config.clock_rates_ppm[node] * (end_us / 1_000_000) as i64;
            let offset_us = self.config.clock_offsets_ms[node] * 1000;
            for jump_ms in jumps.chain([0]) {
                let at_us = offset_us + jump_ms * 1000;
                least_us = least_us.min(at_us + drift_us.min(0));
                most_us = most_us.max(at_us + drift_us.max(0));
            }
        }
        // Each change of all clocks adds to the other changes that are in effect.
        let set_us = self.faults.iter().map(|fault| match fault.kind {
            FaultKind::ClocksSet { by_ms } => by_ms.unsigned_abs() * 1000,
            _ => 0,
        });
        most_us.saturating_sub(least_us).max(0) as u64 + set_us.sum::<u64>()
    }

    /// Returns whether the only faults are jumps of one node's clock that are so large that the other nodes' clocks
    /// outvote it. Such jumps have no effect, apart from [`Self::outvoted_drift_us`].
    fn is_outvoted(&self) -> bool {
        /// By this time all nodes have compared their clocks.
        const COMPARED_MS: u64 = 1500;
        let timing = &self.config.timing;
        let far_ms = |fault: &Fault| match fault.at_ms() {
            Some(at_ms) if at_ms >= COMPARED_MS.max(self.config.start_ms) => {
                (4 * timing.skew_tolerated.0).min(2 * timing.skew_max.0)
            }
            Some(_) | None => 2 * timing.skew_max.0,
        };
        let first = self.faults.first().map(|fault| fault.kind.nodes());
        let alone = |fault: &Fault| match fault.kind {
            FaultKind::ClockJump { by_ms, .. } => {
                by_ms.unsigned_abs() > far_ms(fault) && Some(fault.kind.nodes()) == first
            }
            _ => false,
        };
        !self.changes_members() && self.config.nodes > 2 && self.faults.iter().all(alone)
    }

    /// The nodes whose clocks are set back during the run, so that they show some time twice.
    pub fn clocks_set_back(&self) -> Vec<usize> {
        if exceeds_tolerance(self) {
            return (0..self.config.nodes).collect();
        }
        let has_effect = !self.is_outvoted() || self.outvoted_drift_us() > 0;
        let nodes = self.faults.iter().flat_map(|fault| match fault.kind {
            FaultKind::ClockJump { .. } if has_effect => fault.kind.nodes(),
            FaultKind::ClocksSet { .. } => (0..self.config.nodes).collect(),
            _ => Vec::new(),
        });
        nodes.collect()
    }

    /// Removes what the turmoil simulator does not support.
    pub fn for_turmoil(mut self) -> Self {
        self.faults.retain(|fault| fault.kind.class().in_turmoil() && fault.at_ms().is_some());
        self.config.turn_us = 0;
        self.config.founders = None;
        self.config.restored.clear();
        self.queues.clear();
        self.pubsub.clear();
        self.redis_replicas.clear();
        self.has_dumps = false;
        self.asks_for_dumps = false;
        self.policies = None;
        self.archive = None;
        self.oversized = None;
        self.spill = None;
        self.sessions.clear();
        self.roles = None;
        self.workload.steps.retain(|step| !step.is_backup());
        self
    }

    /// Returns the time within which all replicas must be identical after the last fault and write. It is the time that
    /// the cluster needs to detect differences, plus the time that the network needs to carry all written data again.
    pub fn settle_ms(&self) -> u64 {
        let ops = self.workload.steps.iter().flat_map(|step| &step.ops);
        let size = |op: &Op| op.written().map_or(0, str::len) * op.keys().len() + 100;
        let queued = self.queues.iter().flat_map(|connection| &connection.ops);
        let values = ops.map(|op| size(op) as u64).chain(queued.map(QueueOp::size));
        let values = values.chain(self.pubsub_ops().map(PubSubOp::size));
        let values = values.chain(self.search_ops().map(search::SearchOp::size));
        let mut size = values.sum::<u64>() + backlog::size_in(&self.sessions);
        let (mut window, mut trip_ms) =
            (self.config.window_bytes as u64, 2 * self.config.slowest_ms());
        let limits = &self.config.limits;
        if limits.entry_piece < Limits::DEFAULT.entry_piece {
            // Unlike a whole entry, the pieces of an entry wait for room in `entries_window`.
            window = window.min(limits.entries_window);
            size = self.config.logged_size(size as usize) as u64;
            trip_ms += 2 * self.config.disks.batch_us.1 / 1000;
        }
        // Each full window takes a round trip.
        let sending_ms = size * trip_ms / window;
        // While the clocks were ahead, a node may have removed an expired record that the others still keep.
        let is_set_back = !self.clocks_set_back().is_empty();
        let kept_ms = if is_set_back { self.config.timing.skew_max.0 } else { 0 };
        self.config.settle_ms() + sending_ms + kept_ms
    }

    /// Returns the time that a node which loads snapshots needs for two checkpoints of the queues. Each slice of a
    /// checkpoint takes a turn and a disk batch, and contains at least one element.
    pub fn saving_ms(&self) -> u64 {
        const ELEMENT_SIZE: u64 = 40;
        let size: u64 =
            self.queues.iter().flat_map(|connection| &connection.ops).map(QueueOp::size).sum();
        let slices = size / (self.config.limits.checkpoint_slice as u64).max(ELEMENT_SIZE);
        2 * slices * (self.config.turn_us + self.config.disks.batch_us.1) / 1000
    }

    /// Returns the time by which all faults with a fixed time have ended and all requests are due.
    pub fn quiet_at_ms(&self) -> u64 {
        let faults = self.faults.iter().filter_map(|fault| Some(fault.at_ms()? + fault.for_ms));
        let steps = self.workload.steps.iter().map(|step| step.at_ms);
        let connections = self.queues.iter().map(|connection| connection.at_ms);
        let pubsub = self.pubsub.iter().map(PubSubConnection::last_ms);
        faults.chain(steps).chain(connections).chain(pubsub).max().unwrap_or(0)
    }

    /// Returns the requests of all Pub/Sub and caching clients.
    pub fn pubsub_ops(&self) -> impl Iterator<Item = PubSubOp> {
        self.pubsub.iter().flat_map(|connection| &connection.ops).map(|(_, op)| *op)
    }

    /// Returns the requests of all sessions that search.
    pub fn search_ops(&self) -> impl Iterator<Item = search::SearchOp> {
        let pipelines = self.sessions.iter().flat_map(|session| match &session.task {
            Task::Search(pipelines) => &pipelines[..],
            _ => &[],
        });
        pipelines.flatten().copied()
    }

    /// Whether some fault makes a shard evict keys that have an expiry.
    pub fn evicts(&self) -> bool {
        let mut kinds = self.faults.iter().map(|fault| fault.kind);
        kinds.any(|kind| matches!(kind, FaultKind::MemoryLimit { room: Room::ByEviction, .. }))
    }

    pub fn classes(&self) -> Vec<FaultClass> {
        let mut classes: Vec<FaultClass> =
            self.faults.iter().map(|fault| fault.kind.class()).collect();
        if self.config.chop.is_some() {
            classes.extend([FaultClass::CutRead, FaultClass::CutWrite]);
        }
        if self.workload.steps.iter().any(|step| step.torn.is_some()) {
            classes.push(FaultClass::TornRequest);
        }
        let outlasts_clients = |fault: &Fault| {
            matches!(fault.kind, FaultKind::Pause { .. }) && fault.for_ms > self.config.timeout_ms()
        };
        let has_late_writes = match &self.shards {
            Some(shards) => shards.has_late_writes,
            None => self.faults.iter().any(outlasts_clients),
        };
        classes.extend(has_late_writes.then_some(FaultClass::LateWrite));
        classes.sort_unstable();
        classes.dedup();
        classes
    }
}

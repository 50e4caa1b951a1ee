//! Sound clusters, in which no request fails without a fault, and the runs in which clients of the other nodes must not
//! notice a fault.

use super::{Case, Fault, FaultClass, FaultKind, Op, Step, config::Config};
use base::{
    limits::{Limits, Timing},
    time::Millis,
};

/// Maximum message latency in a sound cluster. The next constant is the maximum time of a disk batch.
pub(super) const SLOWEST_MS: u64 = 50;
pub(super) const BATCH_US: u64 = 5000;
pub(super) const WINDOW_MIN: usize = 64 << 10;
pub(super) const PIECE_MIN: usize = 200;
/// A page of records must have room for more than one: otherwise a new leader needs a round trip
/// for each record, and requests time out.
pub(super) const PAGE_MIN: usize = 200;

/// The faults that make one node unavailable for a while, or take its leadership.
const STOPS: [FaultClass; 4] =
    [FaultClass::Failover, FaultClass::Kill, FaultClass::Pause, FaultClass::Stop];

impl Config {
    /// The time that a starting node may need until it is connected to all others and votes.
    pub fn join_ms(&self) -> u64 {
        12 * self.slowest_ms() + 6 * self.disks.batch_us.1 / 1000 + 400
    }

    /// Returns the time within which the members tell a process that it is not a member, in whatever order their hello
    /// messages cross.
    pub fn fencing_ms(&self) -> u64 {
        let Timing { heartbeat, redial_max, .. } = self.timing;
        3 * (heartbeat.0 + redial_max.0 + self.join_ms())
    }

    /// Returns how long a restarted node serves before the next node stops.
    pub(super) fn rest_ms(&self) -> u64 {
        self.join_ms() + 2 * self.timing.silence.0 + self.lease_ms()
    }

    /// Returns a request timeout that outlasts the stop of a node, even if the other nodes have to detect the stop
    /// themselves.
    fn outlast_ms(&self) -> u64 {
        3 * self.timing.silence.0 + 2 * self.lease_ms() + 12 * self.slowest_ms() + 500
    }

    /// Returns a request timeout that also outlasts the comparison of links that precedes a hand-over.
    pub(super) fn hand_over_ms(&self) -> u64 {
        self.outlast_ms() + self.timing.silence.0
    }

    pub(super) fn let_requests_outlast_stops(&mut self) {
        let timeout = Millis(self.outlast_ms());
        (self.timing.request, self.timing.progress) = (timeout, timeout);
    }

    /// Whether no request fails without a fault.
    pub(super) fn is_sound(&self) -> bool {
        let Limits {
            output_pause, outbox_size_max, link_output, log_gathered_max, offer_size, ..
        } = self.limits;
        let Timing { request, progress, .. } = self.timing;
        let roomy =
            self.chop.is_none_or(|chop| chop.read_max >= PIECE_MIN && chop.write_max >= PIECE_MIN);
        self.nodes >= 3
            && self.core.len() == self.nodes
            && self.restored.is_empty()
            && self.slowest_ms() <= SLOWEST_MS
            && self.disks.batch_us.1 <= BATCH_US
            && self.window_bytes >= WINDOW_MIN
            && roomy
            && (output_pause >= 4096 && link_output >= 1000 && offer_size >= PAGE_MIN)
            && (outbox_size_max >= 1 << 20 && log_gathered_max >= 64 << 20)
            && self.limits.requests_max == Limits::DEFAULT.requests_max
            && self.limits.checkpoint_pace_min == Limits::DEFAULT.checkpoint_pace_min
            && self.limits.entries_kept == Limits::DEFAULT.entries_kept
            && request.min(progress).0 >= self.outlast_ms()
    }
}

impl Case {
    /// Returns whether the only faults are stops, kills and pauses of one node at a time, each after the previous node
    /// serves again. In that case no request on the strong database may fail at another node. The same holds if
    /// the only fault is one broken link.
    pub fn keeps_serving(&self) -> bool {
        let torn = self.classes().contains(&FaultClass::TornRequest);
        (self.has_only_one_by_one(&STOPS) || self.has_only_a_broken_link())
            && !self.faults.is_empty()
            && !torn
    }

    /// Whether the only fault separates two nodes of a sound cluster, whose requests outlast a hand-over to a third.
    fn has_only_a_broken_link(&self) -> bool {
        let (config, Timing { request, progress, silence, .. }) =
            (&self.config, self.config.timing);
        // A leader gives up a hand-over if the successor needs too long for the writes under way, which may be two
        // values of each client.
        let unsent = 2 * config.clients as u64 * self.largest_value();
        let sending_ms = unsent / config.limits.entries_window * 2 * config.slowest_ms();
        self.faults.len() == 1
            && sending_ms < silence.0
            && self.has_only_one_by_one(&[FaultClass::Partition])
            && request.min(progress).0 >= config.hand_over_ms()
    }

    /// Whether the only fault is one disk that is slow or hangs, or one slow disk and then the kill of another node. No
    /// request may fail then at a node that runs, however long the slow disk takes to catch up.
    pub fn has_only_a_lagging_disk(&self) -> bool {
        let (config, Timing { heartbeat, silence, .. }) = (&self.config, self.config.timing);
        let [disk, others @ ..] = &self.faults[..] else { return false };
        let FaultKind::SlowDisk { node: slow, by_ms } = disk.kind else { return false };
        let has_majority = match others {
            [] => true,
            // An election that needs the slow disk must not time out.
            [kill @ Fault { kind: FaultKind::Kill { node }, .. }] => {
                *node != slow && kill.at_ms() > disk.at_ms() && 3 * by_ms <= silence.0
            }
            _ => false,
        };
        // A follower whose disk hangs gets one window per heartbeat, and sees no progress until it has a whole write.
        has_majority
            && config.slowest_ms() <= 1
            && 5 * heartbeat.0 <= silence.0
            && self.largest_value() <= 3 * config.limits.entries_window
            && disk.at_ms() >= Some(2 * config.join_ms())
            && config.is_sound()
            && self.has_only_single_writes()
    }

    /// Whether one fixed cluster without leases gets only SET and GET, with one SET in a pipeline at most.
    fn has_only_single_writes(&self) -> bool {
        let is_single = |step: &Step| {
            let is_get = |op: &Op| matches!(op, Op::Get { .. });
            let sets = usize::from(matches!(step.ops.first(), Some(Op::Set { .. })));
            step.torn.is_none() && step.ops.iter().skip(sets).all(is_get)
        };
        (self.shards.is_none() && !self.changes_members())
            && self.config.leases.is_none()
            && (self.queues.is_empty() && self.pubsub.is_empty() && self.sessions.is_empty())
            && self.workload.steps.iter().all(is_single)
    }

    /// Returns the time from which no producer or consumer may get an error from a node that is itself available. There
    /// is such a time in the runs that `keeps_serving` describes, even if they also have link resets or no fault at
    /// all, and in those that `slowed_from_ms` describes.
    pub fn served_from_ms(&self) -> Option<u64> {
        let classes = [&STOPS[..], &[FaultClass::Reset]].concat();
        let is_served = self.has_only_one_by_one(&classes);
        is_served.then(|| 2 * self.config.join_ms()).or_else(|| self.slowed_from_ms())
    }

    /// Returns when the first fault starts, if the faults only slow down a sound cluster. From then on no request may
    /// fail.
    pub fn slowed_from_ms(&self) -> Option<u64> {
        let Timing { heartbeat, silence, request, progress, .. } = self.config.timing;
        let only_slows = |fault: &Fault| match fault.kind {
            // The first `Busy` frame of a long turn may come two heartbeats after the last message.
            FaultKind::Busy { .. } | FaultKind::BusyAgain { .. } => 4 * heartbeat.0 <= silence.0,
            FaultKind::NarrowLinks { bytes_per_ms, .. } => {
                self.queues.is_empty()
                    && self.pubsub.is_empty()
                    && bytes_per_ms >= self.bytes_per_ms_min()
            }
            FaultKind::SlowDisk { .. } => true,
            _ => false,
        };
        let first_ms = self.faults.iter().map(Fault::at_ms).min()??;
        let is_slowed = self.faults.iter().all(only_slows)
            && first_ms >= 2 * self.config.join_ms()
            && progress.0 >= request.0 + self.stall_ms()
            && self.config.is_sound()
            && !self.changes_members()
            && !self.classes().contains(&FaultClass::TornRequest);
        is_slowed.then_some(first_ms)
    }

    /// Returns the lowest bandwidth at which a link still carries several messages within the link timeout. Only whole
    /// messages, and parts of 64 KiB, show a follower that its leader is alive.
    pub(super) fn bytes_per_ms_min(&self) -> u64 {
        let message = self.config.limits.entries_window + self.largest_value();
        (3 * message).div_ceil(self.config.timing.silence.0)
    }

    pub(super) fn largest_value(&self) -> u64 {
        let ops = self.workload.steps.iter().flat_map(|step| &step.ops);
        ops.filter_map(Op::written).map(str::len).max().unwrap_or(0) as u64
    }

    /// Returns how long slow disks and narrow links may keep a sound cluster from making visible progress.
    pub(super) fn stall_ms(&self) -> u64 {
        let stall_ms = |fault: &Fault| match fault.kind {
            FaultKind::NarrowLinks { bytes_per_ms, .. } => {
                self.config.window_bytes as u64 / bytes_per_ms.max(1)
            }
            FaultKind::SlowDisk { by_ms, .. } => 2 * by_ms,
            _ => 0,
        };
        self.faults.iter().map(stall_ms).sum()
    }

    /// Returns how much is added to a client's timeout in a run whose faults only slow the cluster down, and in which
    /// no request may fail.
    pub fn slowed_by_ms(&self) -> u64 {
        let ends = self.faults.iter().filter_map(|fault| Some(fault.at_ms()? + fault.for_ms));
        let last_ms = ends.max().unwrap_or(0);
        let added_ms = |first_ms| last_ms - first_ms + self.stall_ms() + self.backlog_ms();
        let lags = self.has_only_a_lagging_disk();
        let from_ms = if lags { self.faults[0].at_ms() } else { self.slowed_from_ms() };
        from_ms.map_or(0, added_ms)
    }

    /// Returns how long the writes to database 0 may take to commit if they are all waiting when the faults end.
    fn backlog_ms(&self) -> u64 {
        let databases = &self.workload.databases;
        let is_logged =
            |step: &&Step| step.db.or_else(|| databases.get(step.client).copied()) == Some(0);
        let ops = self.workload.steps.iter().filter(is_logged).flat_map(|step| &step.ops);
        self.window_delay_ms(ops.filter_map(Op::written).map(str::len))
    }

    /// Returns how long payloads of these sizes may wait for the window. A leader sends one window of entries per round
    /// trip.
    pub fn window_delay_ms(&self, sizes: impl IntoIterator<Item = usize>) -> u64 {
        let config = &self.config;
        let backlog: usize = sizes.into_iter().map(|size| config.logged_size(size)).sum();
        let round_trip_ms = 2 * config.slowest_ms() + config.disks.batch_us.1.div_ceil(1000);
        backlog as u64 / config.limits.entries_window.max(1) * round_trip_ms
    }

    /// Returns whether the cluster is sound and has only faults of `classes`, one at a time and with time to recover
    /// after each.
    fn has_only_one_by_one(&self, classes: &[FaultClass]) -> bool {
        let mut free_ms = 2 * self.config.join_ms();
        let one_by_one = self.faults.iter().all(|fault| {
            let fits = classes.contains(&fault.kind.class());
            let rested = fault.at_ms().filter(|at_ms| fits && *at_ms >= free_ms);
            let Some(at_ms) = rested else { return false };
            free_ms = at_ms + fault.for_ms + self.config.rest_ms();
            true
        });
        !self.changes_members() && one_by_one && self.config.is_sound()
    }
}

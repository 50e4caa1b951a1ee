//! Large and slow work: busy nodes, overload, requests that are logged in pieces, and a request that stops its leader.
//!
//! In some cases slowness is the only fault, and then no request may fail. Other cases get these faults on top of
//! their own, and are otherwise left as they were drawn.

use base::{probe::Hook, time::Millis};

use super::{rolling, schedule::Schedule};
use crate::{
    case::{
        Case, Config, Dialect, FATAL_KEY, Fault, FaultClass, FaultKind, Op, QueueOp, Step, When,
        sound::BATCH_US, value_of,
    },
    chance::Chance,
};

/// Maximum duration of a busy node's turn.
const BUSY_MAX_MS: u64 = 12_000;
const BUSY_HOOKS: [Hook; 6] = [
    Hook::Committed,
    Hook::Elected,
    Hook::Forwarded,
    Hook::ForwardTaken,
    Hook::SnapshotBegun,
    Hook::VoteSent,
];
/// Shape of a burst: the number of clients, the number of writes that each pipelines, and the size of each value.
const BURST: (usize, u64, usize) = (4, 15, 1500);
/// Maximum number of pieces that a value is split into. Each piece takes about as long to simulate as a request.
const PIECES_MAX: usize = 40;

/// For some seeds, makes the cluster sound (no request fails without a fault) and replaces all faults by ones that only
/// slow it down. Returns whether it did.
pub(super) fn replace_faults(seed: u64, config: &mut Config, faults: &mut Vec<Fault>) -> bool {
    let mut chance = Chance::new(seed, "slowness", 0);
    if config.nodes < 3 || !chance.percent(15) {
        return false;
    }
    config.disks.batch_us = chance.pick(&[(50, 200), (500, BATCH_US)]);
    rolling::make_sound(config, &mut chance);
    let timing = &mut config.timing;
    timing.heartbeat = timing.heartbeat.min(Millis(timing.silence.0 / 4));
    config.start_ms = config.start_ms.max(2 * config.join_ms());
    let mut schedule = Schedule::new(chance, config);
    let request_ms = config.timing.request.0;
    let (at_ms, for_ms) = (config.start_ms + 100, (3 * request_ms).min(BUSY_MAX_MS));
    match schedule.chance.below(5) {
        0 => schedule
            .strike_many(at_ms, for_ms, |node| FaultKind::NarrowLinks { node, bytes_per_ms: 1 }),
        1 => {
            let by_ms = schedule.chance.pick(&[300, 1000, 2500]);
            schedule.strike_many(at_ms, for_ms, |node| FaultKind::SlowDisk { node, by_ms });
        }
        _ => (0..schedule.chance.between(1, 3)).for_each(|_| schedule.add_busy_nodes()),
    }
    *faults = schedule.finish();
    let ends = faults.iter().filter_map(|fault| Some(fault.at_ms()? + fault.for_ms));
    config.span_ms = ends.max().unwrap_or(config.span_ms) + 500;
    true
}

impl Schedule<'_> {
    /// Adds the same fault at all nodes, or at all but one.
    fn strike_many(&mut self, at_ms: u64, for_ms: u64, kind: impl Fn(usize) -> FaultKind) {
        let spared = self.chance.below(2) as usize;
        for node in self.shuffled().into_iter().skip(spared) {
            self.add(When::At(at_ms), for_ms, kind(node));
        }
    }

    /// Makes one, two or all nodes busy at about the same time.
    fn add_busy_nodes(&mut self) {
        let at_ms = self.chance.between(self.config.start_ms, self.config.start_ms + 3000);
        let count = self.chance.pick(&[1, 1, 2, self.config.nodes]);
        for node in self.shuffled().into_iter().take(count) {
            let (soon_ms, for_ms) = (at_ms + self.chance.below(200), self.busy_ms());
            self.add(When::At(soon_ms), for_ms, FaultKind::Busy { node });
        }
    }

    fn busy_ms(&mut self) -> u64 {
        let timing = self.config.timing;
        let most_ms = self.chance.pick(&[2 * timing.silence.0, 5 * timing.request.0]);
        self.chance.between(timing.heartbeat.0, most_ms).min(BUSY_MAX_MS)
    }
}

impl Case {
    /// Completes a case whose faults [`replace_faults`] has drawn.
    pub(super) fn adapt_to_slowness(&mut self) {
        self.workload.steps.iter_mut().for_each(|step| step.torn = None);
        if self.faults.iter().all(|fault| fault.kind.class() == FaultClass::Busy) {
            return;
        }
        self.shorten_values();
        self.queues.clear();
        self.pubsub.clear();
        let mut chance = Chance::new(self.seed, "slowness", 1);
        let limits = &mut self.config.limits;
        (limits.entries_window, limits.entry_piece) = (2000, 300);
        limits.checkpoint_slice = limits.checkpoint_slice.max(300);
        let (clients, writes, size) = BURST;
        for _ in 0..clients {
            let client = self.config.clients;
            let set = |number| Op::Set {
                key: format!("burst{client}.{}", number % 3),
                value: value_of(client, number, size),
            };
            let node = chance.below(self.config.nodes as u64) as usize;
            let at_ms = self.config.start_ms + 100 + chance.below(300);
            self.add_client(
                node,
                chance.pick(&[0, 0, 1]),
                vec![(at_ms, (0..writes).map(set).collect())],
            );
        }
        let least = self.bytes_per_ms_min();
        for fault in &mut self.faults {
            if let FaultKind::NarrowLinks { bytes_per_ms, .. } = &mut fault.kind {
                *bytes_per_ms = least;
            }
        }
        self.config.timing.progress = Millis(self.config.timing.request.0 + self.stall_ms());
    }

    /// For some seeds, adds busy nodes and narrow links to the other faults.
    pub(super) fn add_slowness(&mut self) {
        let mut schedule = Schedule::new(Chance::new(self.seed, "slowness", 2), &self.config);
        if schedule.chance.percent(20) {
            schedule.add_busy_nodes();
            let (node, for_ms) = (schedule.node(), schedule.busy_ms());
            let when = schedule.on(node, &BUSY_HOOKS, &[1, 1, 2, 5]);
            schedule.add(when, for_ms, FaultKind::Busy { node });
        }
        if self.config.nodes > 1 && schedule.chance.percent(10) {
            let at_ms = schedule.chance.between(self.config.start_ms, self.config.span_ms);
            let (node, bytes_per_ms) = (schedule.node(), schedule.chance.pick(&[20, 100, 1000]));
            let for_ms = schedule.chance.between(200, 4000);
            schedule.add(When::At(at_ms), for_ms, FaultKind::NarrowLinks { node, bytes_per_ms });
        }
        let is_patient = schedule.chance.percent(30);
        self.faults.extend(schedule.finish());
        self.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
        if is_patient {
            self.config.timing.progress.0 *= 3;
        }
    }

    /// For some seeds, adds a client whose write stops the leader, and which later reads the same key.
    pub(super) fn add_fatal_request(&mut self) {
        let mut chance = Chance::new(self.seed, "fatal request", 0);
        if !self.config.repairs() || !chance.percent(12) {
            return;
        }
        let node = chance.below(self.config.nodes as u64) as usize;
        let at_ms = chance.between(self.config.start_ms, self.config.span_ms);
        let for_ms = chance.between(1, 5) * self.config.timing.silence.0;
        let freezes = chance.percent(50);
        let kind =
            FaultKind::FatalRequest { node, freezes, panics: !freezes && chance.percent(50) };
        self.faults.push(Fault { when: When::At(at_ms), for_ms, kind });
        self.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
        let (key, value) = (FATAL_KEY.to_owned(), value_of(self.config.clients, 0, 0));
        let (set, get) = (Op::Set { key: key.clone(), value }, Op::Get { key });
        self.add_client(node, 0, vec![(at_ms + 1, vec![set]), (at_ms + for_ms, vec![get])]);
    }

    /// For some seeds, makes the pieces of log entries so small that ordinary requests are split into several.
    pub(super) fn shrink_pieces(&mut self) {
        let mut chance = Chance::new(self.seed, "pieces", 0);
        if !chance.percent(35) {
            return;
        }
        let asks = self.queues.iter().flat_map(|connection| &connection.ops);
        let largest = asks.map(QueueOp::size).fold(self.largest_value(), u64::max) as usize;
        let is_sound = self.config.is_sound();
        let limits = &mut self.config.limits;
        let piece = chance.pick(&[12, 30, 100]).max(largest / PIECES_MAX);
        limits.entry_piece = limits.entry_piece.min(piece);
        // With a small window a follower often has only the first pieces of a request.
        if !is_sound && self.config.slowest_ms() <= 50 && chance.percent(50) {
            let limits = &mut self.config.limits;
            limits.entries_window = limits.entries_window.min(4 * piece as u64 + 100);
        }
    }

    /// Adds a client of database `db` at `node`. Each item of `pipelines` is a time and the requests to send at that
    /// time.
    pub(super) fn add_client(&mut self, node: usize, db: u8, pipelines: Vec<(u64, Vec<Op>)>) {
        let (client, workload) = (self.config.clients, &mut self.workload);
        self.config.clients += 1;
        workload.dialects.push(Dialect::Resp);
        workload.databases.push(db);
        let step =
            |(at_ms, ops)| Step { at_ms, client, node, fresh: false, ops, db: None, torn: None };
        workload.steps.extend(pipelines.into_iter().map(step));
        workload.steps.sort_by_key(|step| step.at_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_slowness_is_the_only_fault_of_some_cases() {
        let slowed = (0..600).map(Case::draw).filter(|case| case.slowed_from_ms().is_some());
        let classes: Vec<FaultClass> = slowed.flat_map(|case| case.classes()).collect();
        for class in [FaultClass::Busy, FaultClass::NarrowLinks, FaultClass::SlowDisk] {
            assert!(classes.contains(&class), "{class:?}");
        }
    }
}

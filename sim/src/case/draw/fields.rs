//! Draws the clients that use expiring hash fields and function libraries.

use base::limits::Limits;

use super::queues::{is_wide, moment_ms};
use crate::{
    case::{
        Case, Condition, Config, Dialect, FIELD_DB, FIELD_TTL_MAX_MS, Feature, Features, Op, Step,
        sound::WINDOW_MIN, value_of,
    },
    chance::Chance,
};

const CLIENTS: usize = 3;
const LIBRARIES: [&str; 2] = ["library/first", "library/second"];
/// A value of this size makes its hash large.
const LARGE_SIZE: usize = 70;
/// More fields than a leader removes in one turn, so that the log also has states with expired fields.
const MANY: usize = 450;
/// Minimum size of the pieces of log entries in a case that writes `MANY` fields at once.
const PIECE_MIN: usize = 1000;
/// Minimum outbox size for requests to a strong database, and for those with `MANY` fields.
const OUTBOX_MIN: (usize, usize) = (4 << 10, 1 << 20);

/// Adds the clients. The rest of the case stays as it was drawn.
pub(super) fn add(case: &mut Case, features: Features) {
    if !features.has_any(&[Feature::Fields, Feature::Functions]) {
        return;
    }
    let mut chance = Chance::new(case.seed, "fields", 0);
    let mut style = Style {
        hashes: chance.pick(&[1, 1, 2]),
        large_percent: chance.pick(&[0, 20, 100]),
        group: if has_room_for_many(&case.config) { chance.pick(&[3, MANY]) } else { 3 },
        steps: Vec::new(),
        chance,
        case,
    };
    let libraries_percent = match [Feature::Fields, Feature::Functions].map(|it| features.has(it)) {
        [_, false] => 0,
        [true, true] => style.chance.pick(&[30, 70]),
        [false, true] => 100,
    };
    for _ in 0..style.chance.pick(&[4, 8, 16]) {
        let at_ms = moment_ms(&mut style.chance, &case.config, &case.faults);
        match style.chance.percent(libraries_percent) {
            true => style.change_library(at_ms),
            false => style.change_field(at_ms),
        }
    }
    if style.chance.percent(50) {
        style.abandon_hash();
    }
    let (steps, workload) = (style.steps, &mut case.workload);
    workload.steps.extend(steps);
    workload.steps.sort_by_key(|step| step.at_ms);
    workload.dialects.extend([Dialect::Resp; CLIENTS]);
    workload.databases.extend([FIELD_DB; CLIENTS]);
    case.config.clients += CLIENTS;
    let outbox = &mut case.config.limits.outbox_size_max;
    *outbox = OUTBOX_MIN.0.max(*outbox);
}

fn has_room_for_many(config: &Config) -> bool {
    let limits = &config.limits;
    is_wide(config)
        && config.window_bytes >= WINDOW_MIN
        && limits.entry_piece.min(limits.checkpoint_slice) >= PIECE_MIN
        && limits.outbox_size_max >= OUTBOX_MIN.1
}

/// Parameters that all requests for fields and libraries share, and the steps that are drawn so far.
struct Style<'a> {
    hashes: u64,
    /// Percentage of values that make their hash large.
    large_percent: u64,
    /// Number of the fields that are written together.
    group: usize,
    steps: Vec<Step>,
    chance: Chance,
    case: &'a Case,
}

impl Style<'_> {
    /// Adds a step for any of the clients, at any node.
    fn add(&mut self, at_ms: u64, ops: Vec<Op>) {
        let config = &self.case.config;
        let client = config.clients + self.chance.below(CLIENTS as u64) as usize;
        let node = self.chance.below(config.nodes as u64) as usize;
        let at_ms = at_ms.max(config.start_ms);
        self.steps.push(Step { at_ms, client, node, fresh: false, ops, db: None, torn: None });
    }

    fn value(&self, size: usize) -> String {
        value_of(self.case.config.clients, self.steps.len() as u64, size)
    }

    /// Replaces or deletes a library, and calls its function soon afterwards and at any other time.
    fn change_library(&mut self, at_ms: u64) {
        let key = self.chance.pick(&LIBRARIES).to_owned();
        let (config, call) = (&self.case.config, Op::Get { key: key.clone() });
        let change = match self.chance.percent(80) {
            true => Op::Set { key, value: self.value(0) },
            false => Op::Del { key },
        };
        self.add(at_ms, vec![change]);
        let soon_ms = at_ms + self.chance.below(10 * config.slowest_ms() + 1);
        let other_ms = moment_ms(&mut self.chance, config, &self.case.faults);
        self.add(soon_ms, vec![call.clone()]);
        self.add(other_ms, vec![call]);
    }

    /// Writes a field, usually with an expiry. Further requests for it come at about the time when it expires, while
    /// the clocks of the nodes disagree on whether it has.
    fn change_field(&mut self, at_ms: u64) {
        let (hash, for_ms) = (self.chance.below(self.hashes), self.ttl_ms());
        let name = self.chance.pick(&["a", "b", "c", "group", "sum"]);
        let count = if name == "group" { format!("*{}", self.group) } else { String::new() };
        let key = format!("hash{hash}/{name}{count}");
        let is_large = name != "group" && self.chance.percent(self.large_percent);
        let value = self.value(if is_large { LARGE_SIZE } else { 0 });
        let written = value.clone();
        let first = match self.chance.below(10) {
            _ if name == "sum" => Op::Add { key: key.clone(), by: 1 },
            0 | 1 => Op::Set { key: key.clone(), value },
            2 => {
                let condition =
                    if self.chance.percent(50) { Condition::Absent } else { Condition::Present };
                Op::SetIf { key: key.clone(), value, condition, get: false }
            }
            _ => Op::SetFor { key: key.clone(), value, for_ms },
        };
        let is_lasting = !matches!(first, Op::SetFor { .. });
        let mut ops = vec![first];
        if is_lasting && self.chance.percent(50) {
            ops.push(Op::Expire { key: key.clone(), for_ms, get: self.chance.percent(50) });
        }
        self.add(at_ms, ops);
        let trips_ms = 4 * self.case.config.slowest_ms();
        let apart_ms = (self.case.clocks_apart_us(0) / 1000).min(FIELD_TTL_MAX_MS);
        for _ in 0..self.chance.pick(&[0, 2, 4, 6]) {
            let from_ms = (at_ms + for_ms).saturating_sub(apart_ms + trips_ms).max(at_ms);
            let then_ms = self.chance.between(from_ms, at_ms + for_ms + trips_ms);
            let op = self.further(key.clone(), name, written.clone());
            self.add(then_ms, vec![op]);
        }
        if apart_ms > 0 && self.chance.percent(50) {
            let early_ms = self.chance.below(apart_ms.min(for_ms));
            self.read_by_both_clocks(at_ms + for_ms - early_ms, &key);
        }
    }

    /// Reads a field at the node whose clock is furthest ahead, and then at the one whose clock is furthest behind.
    fn read_by_both_clocks(&mut self, at_ms: u64, key: &str) {
        let config = &self.case.config;
        let offset = |node: &usize| config.clock_offsets_ms[*node];
        let nodes = [(0..config.nodes).max_by_key(offset), (0..config.nodes).min_by_key(offset)];
        let client = config.clients + self.chance.below(CLIENTS as u64) as usize;
        self.steps.extend(nodes.into_iter().flatten().map(|node| {
            let ops = vec![Op::Get { key: key.to_owned() }];
            Step { at_ms, client, node, fresh: false, ops, db: None, torn: None }
        }));
    }

    /// Writes expiring fields to a hash that no request names again. Usually the hash also has a field that stays.
    fn abandon_hash(&mut self) {
        let at_ms = moment_ms(&mut self.chance, &self.case.config, &self.case.faults);
        if self.chance.percent(70) {
            let size = if self.chance.percent(self.large_percent) { LARGE_SIZE } else { 0 };
            self.add(at_ms, vec![Op::Set { key: "idle/a".to_owned(), value: self.value(size) }]);
        }
        let (key, for_ms) = (format!("idle/group*{}", self.group), self.ttl_ms());
        self.add(at_ms, vec![Op::SetFor { key, value: self.value(0), for_ms }]);
    }

    /// Draws a request for the field `name`, to which `value` was written.
    fn further(&mut self, key: String, name: &str, value: String) -> Op {
        let for_ms = self.ttl_ms();
        // A script is charged for the expired fields that its commands remove. `MANY` of them exceed a lowered limit.
        let fits_script = self.group < MANY
            || self.case.config.limits.script_steps_max >= Limits::DEFAULT.script_steps_max;
        match (self.chance.below(20), name) {
            (0..3, _) => Op::Ttl { key },
            (3, _) => Op::Persist { key },
            (4, _) => Op::Expire { key, for_ms, get: self.chance.percent(50) },
            (5, _) if self.chance.percent(50) => Op::Del { key },
            (5, _) => Op::GetDel { key },
            (6..10, "sum") => Op::Add { key, by: 1 },
            (6..8, "a" | "b" | "c") if fits_script => {
                Op::Extend { key, value, for_ms, by_hash: false }
            }
            (8, "a" | "b" | "c") if fits_script => Op::Release { key, value, by_hash: false },
            _ => Op::Get { key },
        }
    }

    fn ttl_ms(&mut self) -> u64 {
        self.chance.pick(&[1, 30, 300, 300, FIELD_TTL_MAX_MS])
    }
}

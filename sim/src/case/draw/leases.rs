//! Draws cases with read leases, and clocks that drift as far as leases allow.

use super::shards::plain_config;
use crate::{
    case::{Case, Config, Dialect, Fault, FaultKind, Op, Step, Way, When, config::Leases},
    chance::Chance,
};
use base::{limits::Timing, time::Millis};

/// Together with the drift that any case may have, this stays within the 10% that leases allow.
const DRIFT_PPM: i64 = 98_000;

/// The scenario has one round for each of its nodes. A round begins with a fault that lasts `AWAY_MS`.
const NODES: usize = 3;
const START_MS: u64 = 1500;
const ROUND_MS: u64 = 2500;
const AWAY_MS: u64 = 1800;
const END_MS: u64 = START_MS + NODES as u64 * ROUND_MS;

/// Whether a seed with leases and fixed members has the scenario [`deposed_leaders`].
pub(super) const fn has_scenario(seed: u64) -> bool {
    seed % 4 == 1
}

pub(super) fn add(case: &mut Case) {
    let (mut chance, config) = (Chance::new(case.seed, "leases", 0), &mut case.config);
    let longest = chance.pick(&[200, 500, Timing::LEASE_MAX.0, Timing::LEASE_MAX.0]);
    let durations = if chance.percent(50) { [longest; 3] } else { [longest, longest / 4, 0] };
    let (drift, pauses_within_turns) = (chance.pick(&[0, DRIFT_PPM]), chance.percent(50));
    // Shards rely on monotonic clocks that drift far less than leases allow.
    let drift = if case.shards.is_some() { 0 } else { drift };
    if drift > 0 {
        // A node would take such a drift between its two clocks for a jump of the wall clock.
        config.timing.skew_tolerated = config.timing.skew_max;
    }
    config.leases = Some(Leases {
        durations_ms: (0..config.nodes).map(|_| chance.pick(&durations)).collect(),
        drifts_ppm: (0..config.nodes).map(|_| chance.pick(&[-drift, 0, drift])).collect(),
        pauses_within_turns,
        for_followers: chance.percent(70),
    });
    // A request that outlasts a failover without leases is to outlast one with them.
    for timeout in [&mut config.timing.request, &mut config.timing.progress] {
        *timeout = Millis(timeout.0 + 2 * longest);
    }
    drop_unjudged_queues(case);
}

/// Removes the queue clients of a case whose clocks drift far or whose nodes pause within turns. The oracle for
/// blocking commands measures their timeouts in real time.
pub(super) fn drop_unjudged_queues(case: &mut Case) {
    let Some(leases) = &case.config.leases else { return };
    if leases.pauses_within_turns || leases.drifts_ppm.iter().any(|drift| *drift != 0) {
        case.queues.clear();
    }
}

/// Returns a scenario in which each node in turn is paused or cut off, so that the others elect a leader while it may
/// hold a lease. Each node's clients write a key of their own, and read those of the other nodes.
pub(super) fn deposed_leaders(seed: u64) -> Case {
    let mut chance = Chance::new(seed, "deposed leaders", 0);
    let mut config = Config { clients: 3 * NODES, span_ms: END_MS, ..plain_config(NODES) };
    // A long timeout keeps a leader that is cut off from stepping down before its lease has run out.
    config.timing.silence = Millis(chance.pick(&[450, 1000]));
    let (mut steps, mut faults) = (Vec::new(), Vec::new());
    let first = chance.below(NODES as u64) as usize;
    for node in 0..NODES {
        let away_ms = START_MS + ((first + node) % NODES) as u64 * ROUND_MS;
        faults.extend(depose(&mut chance, node, away_ms));
        let mut send = |role: usize, at_ms, op| {
            let client = role * NODES + node;
            steps.push(Step {
                at_ms,
                client,
                node,
                fresh: false,
                ops: vec![op],
                db: None,
                torn: None,
            });
        };
        let get = |other: usize| Op::Get { key: format!("key{}", (node + other) % NODES) };
        for at_ms in (1000..END_MS - 100).step_by(150) {
            let set = Op::Set { key: format!("key{node}"), value: format!("v{node}.{at_ms}") };
            send(0, at_ms + chance.below(100), set);
            send(1, at_ms + chance.below(100), get(1 + chance.below(2) as usize));
        }
        // The other reader waits from the start of a pause. This one reads after a new leader has had time to write.
        send(2, 1000, get(1));
        send(2, away_ms + AWAY_MS - 50, get(1));
    }
    steps.sort_by_key(|step| step.at_ms);
    faults.sort_by_key(Fault::at_ms);
    let mut case = Case::without_clients(seed, config, faults);
    case.workload.steps = steps;
    case.workload.dialects = vec![Dialect::Resp; 3 * NODES];
    case.workload.databases = vec![0; 3 * NODES];
    case
}

/// Returns faults that pause a node, or cut it off while the others see its connections close or restart.
fn depose(chance: &mut Chance, node: usize, at_ms: u64) -> Vec<Fault> {
    let fault = |for_ms, kind| Fault { when: When::At(at_ms), for_ms, kind };
    if chance.percent(40) {
        return vec![fault(AWAY_MS, FaultKind::Pause { node })];
    }
    let restarts = chance.percent(50);
    let others = (0..NODES).filter(|other| *other != node).map(|other| {
        let closed = FaultKind::HalfOpen { node: other, other: node };
        fault(1, if restarts { FaultKind::Kill { node: other } } else { closed })
    });
    [fault(AWAY_MS, FaultKind::Isolation { node, way: Way::Both })]
        .into_iter()
        .chain(others)
        .collect()
}

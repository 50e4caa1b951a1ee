//! Long absences of members, in a cluster that keeps only a few tombstones for absent members.
//!
//! The other members then remove tombstones without the absent one, which catches up when it returns. Crashes are
//! triggered by hooks in both procedures.

use base::{probe::Hook, time::Millis};

use super::schedule::Schedule;
use crate::{
    case::{Config, Dialect, Fault, FaultKind, Op, Step, When, Workload, value_of},
    chance::Chance,
};

/// Percentage of the eligible seeds that get long absences.
const PERCENT: u64 = 25;

const HOOKS: [Hook; 7] = [
    Hook::CaughtUp,
    Hook::DeletedRemoved,
    Hook::FellBehind,
    Hook::HorizonRaised,
    Hook::RoundJoined,
    Hook::RoundPrepared,
    Hook::UnmergedSaved,
];

/// Lowers the tombstone limit and adds the faults, if the seed has long absences. Returns whether it has them.
pub(super) fn add(seed: u64, config: &mut Config, faults: &mut Vec<Fault>) -> bool {
    let mut chance = Chance::new(seed, "absences", 0);
    if config.nodes < 2 || !chance.percent(PERCENT) {
        return false;
    }
    if !config.repairs() {
        // Some differences between replicas are only fixed by a periodic repair pass.
        config.timing.repair = Millis(5 * config.timing.silence.0);
    }
    config.limits.tombstones_size_max = chance.pick(&[0, 0, 100, 300]);
    let mut schedule = Schedule::new(chance, config);
    match schedule.chance.below(10) {
        0..3 if config.nodes >= 3 => lose_the_coordinator(&mut schedule),
        3 if config.nodes >= 3 => leave_writes_with_one(&mut schedule),
        _ => leave_at_random(&mut schedule),
    }
    faults.extend(schedule.finish());
    faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
    true
}

/// Cuts off the last node while it has an unsent write of the quorum database. When that node returns, the coordinator
/// is gone and has not announced the outcome of its round.
fn lose_the_coordinator(schedule: &mut Schedule<'_>) {
    let (last, silence_ms) = (schedule.config.nodes - 1, schedule.config.timing.silence.0);
    let when = schedule.on(last, &[Hook::QuorumAssigned], &[1, 2, 3]);
    let for_ms = schedule.chance.between(4, 6) * silence_ms;
    schedule.add(when, for_ms, FaultKind::Absence { node: last, runs: true });
    let (hooked, hook) =
        schedule.chance.pick(&[(0, Hook::HorizonRaised), (1, Hook::RoundPrepared)]);
    let when = schedule.on(hooked, &[hook], &[1]);
    if schedule.chance.percent(50) {
        return schedule.add(when, 2 * for_ms, FaultKind::Absence { node: 0, runs: true });
    }
    // The last node passes on its write and leaves again. The coordinator is back before the next round.
    schedule.add(when, for_ms + 2 * silence_ms, FaultKind::Absence { node: 0, runs: true });
    let when = schedule.on(1, &[Hook::CopyTaken], &[1]);
    schedule.add(when, 2 * for_ms, FaultKind::Absence { node: last, runs: true });
}

/// Lets the last node reach only some of the others before it leaves, so that those must pass on its writes.
fn leave_writes_with_one(schedule: &mut Schedule<'_>) {
    let (last, timing) = (schedule.config.nodes - 1, schedule.config.timing);
    let (apart_ms, other) = (4 * timing.silence.0, schedule.chance.below(2) as usize);
    schedule.add(
        When::At(schedule.at_ms),
        2 * apart_ms,
        FaultKind::Partition { a: other, b: last },
    );
    let absence = FaultKind::Absence { node: last, runs: false };
    schedule.add(When::At(schedule.at_ms + apart_ms), apart_ms, absence);
}

fn leave_at_random(schedule: &mut Schedule<'_>) {
    let (config, silence_ms) = (schedule.config, schedule.config.timing.silence.0);
    for _ in 0..schedule.chance.between(1, 3) {
        let (node, runs) = (schedule.node(), schedule.chance.percent(60));
        let at_ms = schedule.chance.between(config.start_ms, config.span_ms);
        let for_ms = (schedule.chance.between(4, 10) * silence_ms).min(20_000);
        schedule.add(When::At(at_ms), for_ms, FaultKind::Absence { node, runs });
    }
    for _ in 0..schedule.chance.below(4) {
        let (hooked, other) = (schedule.node(), schedule.node());
        let node = schedule.chance.pick(&[hooked, hooked, other]);
        let when = schedule.on(hooked, &HOOKS, &[1, 1, 2]);
        let kinds = [
            FaultKind::Absence { node, runs: true },
            FaultKind::Kill { node },
            FaultKind::PowerLoss { node },
        ];
        let (kind, for_ms) = (schedule.chance.pick(&kinds), schedule.chance.between(20, 3000));
        schedule.add(when, for_ms, kind);
    }
}

/// Adds clients that write and delete a few keys, mostly while a member is absent.
pub(super) fn add_clients(
    seed: u64,
    config: &mut Config,
    workload: &mut Workload,
    faults: &[Fault],
) {
    let mut chance = Chance::new(seed, "absences", 1);
    let is_apart = |kind| matches!(kind, FaultKind::Absence { .. } | FaultKind::Partition { .. });
    let absences = faults.iter().filter(|fault| is_apart(fault.kind));
    let timed = absences.filter_map(|fault| Some((fault.at_ms()?, fault.for_ms)));
    let mut timed: Vec<(u64, u64)> = timed.collect();
    // This interval covers the absences that are triggered by a hook and have no fixed time.
    timed.push((config.start_ms, 8 * config.timing.silence.0));
    let (keys, margin_ms) = (chance.pick(&[3, 8, 20]), config.timing.silence.0);
    for db in [1, 1, 2, 2] {
        let client = config.clients;
        config.clients += 1;
        workload.databases.push(db);
        workload.dialects.push(Dialect::Resp);
        for number in 0..chance.between(8, 20) {
            let (begin_ms, for_ms) = chance.pick(&timed);
            let from_ms = begin_ms.saturating_sub(margin_ms).max(config.start_ms);
            let at_ms = chance.between(from_ms, begin_ms + for_ms + margin_ms);
            let mut key = || format!("away{}", chance.below(keys));
            let set = Op::Set { key: key(), value: value_of(client, number, 0) };
            let mut ops = vec![set, Op::Del { key: key() }, Op::Get { key: key() }];
            ops.retain(|_| chance.percent(70));
            let node = chance.below(config.nodes as u64) as usize;
            let step = Step { at_ms, client, node, fresh: false, ops, db: None, torn: None };
            workload.steps.extend(Some(step).filter(|step| !step.ops.is_empty()));
        }
    }
    workload.steps.sort_by_key(|step| step.at_ms);
}

//! Damage in the logs of most members at once, or in any of their files.

use crate::{
    case::{Case, Fault, FaultKind, When},
    chance::Chance,
};

const PERCENT: u64 = 6;
/// In this many of those cases no client uses the quorum database, whose keys make the cluster wait for an operator.
const WITHOUT_QUORUM_PERCENT: u64 = 70;
/// If the files of all members are damaged, this many cases have frequent checkpoints of many frames.
const SMALL_FRAMES_PERCENT: u64 = 60;

pub(super) fn add(case: &mut Case) {
    let (mut chance, config) = (Chance::new(case.seed, "damaged logs", 0), &case.config);
    let is_suitable = config.nodes > 1
        && config.repairs()
        && config.core.len() == config.nodes
        && config.restored.is_empty()
        && !case.changes_members();
    if !is_suitable || !chance.percent(PERCENT) {
        return;
    }
    let when = When::At(chance.between(config.start_ms.midpoint(config.span_ms), config.span_ms));
    let kind = FaultKind::DamagedLogs { is_fatal: chance.percent(30) };
    case.faults.push(Fault { when, for_ms: chance.between(1, 300), kind });
    case.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
    if chance.percent(WITHOUT_QUORUM_PERCENT) {
        let workload = &mut case.workload;
        let of_steps = workload.steps.iter_mut().filter_map(|step| step.db.as_mut());
        workload.databases.iter_mut().chain(of_steps).filter(|db| **db == 1).for_each(|db| *db = 2);
    }
}

pub(super) fn add_to_any_files(case: &mut Case) {
    let (mut chance, config) = (Chance::new(case.seed, "damaged files", 0), &case.config);
    let is_suitable = config.nodes > 1
        && config.repairs()
        && config.core.len() == config.nodes
        && config.restored.is_empty()
        && !case.faults.iter().any(|fault| matches!(fault.kind, FaultKind::DamagedLogs { .. }));
    if !is_suitable || !chance.percent(2 * PERCENT) {
        return;
    }
    let any = chance.below(config.nodes as u64) as usize;
    let only = (case.changes_members() || chance.percent(30)).then(|| chance.pick(&[0, any]));
    let when = When::At(chance.between(config.start_ms.midpoint(config.span_ms), config.span_ms));
    let kind = FaultKind::DamagedFiles { only, has_small_disks: chance.percent(30) };
    case.faults.push(Fault { when, for_ms: chance.between(1, 300), kind });
    case.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
    if only.is_none() && chance.percent(SMALL_FRAMES_PERCENT) {
        let config = &mut case.config;
        (config.disks.has_small_frames, config.limits.checkpoint_log_min) = (true, 1000);
    }
}

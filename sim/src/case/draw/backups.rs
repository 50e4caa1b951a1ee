//! Clients that back up the running cluster while others write, and while nodes lag or are down.

use crate::{
    case::{Config, Dialect, Fault, Op, Step, Workload},
    chance::Chance,
};

/// Percentage of backups that start during a fault, if any fault has a fixed time.
const TROUBLED_PERCENT: u64 = 60;

/// Adds a backup client.
pub(super) fn add(seed: u64, config: &mut Config, workload: &mut Workload, faults: &[Fault]) {
    let mut chance = Chance::new(seed, "backups", 0);
    let timed: Vec<(u64, u64)> =
        faults.iter().filter_map(|fault| Some((fault.at_ms()?, fault.for_ms))).collect();
    for _ in 0..chance.between(1, 4) {
        let troubled = chance.percent(TROUBLED_PERCENT) && !timed.is_empty();
        let at_ms = if troubled {
            let (at_ms, for_ms) = chance.pick(&timed);
            at_ms + chance.below(for_ms + 1)
        } else {
            chance.between(config.start_ms, config.span_ms)
        };
        let databases = chance.pick(&[&[0][..], &[1], &[0, 1], &[2], &[0, 1, 2]]).to_vec();
        // The simulated copy of the weaker databases takes every host for a member.
        let databases = if config.founders.is_some() { vec![0] } else { databases };
        let (client, node) = (config.clients, chance.below(config.nodes as u64) as usize);
        let ops = vec![Op::Backup { databases }];
        workload.steps.push(Step { at_ms, client, node, fresh: false, ops, db: None, torn: None });
    }
    workload.databases.push(0);
    workload.dialects.push(Dialect::Resp);
    config.clients += 1;
    workload.steps.sort_by_key(|step| step.at_ms);
}

//! A script that keeps the leader busy until `script-timeout`, SCRIPT KILL or a forced failover.

use crate::{
    case::{Case, Fault, FaultKind, Remedy, When},
    chance::Chance,
};

const PERCENT: u64 = 22;
const SCRIPT_MAX_MS: u64 = 8000;

pub(super) fn add(case: &mut Case) {
    let (mut chance, config) = (Chance::new(case.seed, "runaway script", 0), &case.config);
    if !config.repairs() || !chance.percent(PERCENT) {
        return;
    }
    let when = When::At(chance.between(config.start_ms, config.span_ms));
    let for_ms = (chance.between(1, 6) * config.timing.silence.0).min(SCRIPT_MAX_MS);
    let remedy =
        chance.pick(&[None, Some(Remedy::Failover), Some(Remedy::Kill), Some(Remedy::Kill)]);
    // The operator applies a remedy at another member.
    let remedy = remedy.filter(|_| config.nodes > 1);
    case.faults.push(Fault { when, for_ms, kind: FaultKind::RunawayScript { node: 0, remedy } });
    case.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
}

//! A steady series of long turns at one node, as slow reads cause, while another node or the same one is cut off.

use crate::{
    case::{Case, Config, Fault, FaultKind, Way, When},
    chance::Chance,
};

/// The series lasts for this many failure-detection timeouts.
const TIMEOUTS: u64 = 9;
const SERIES_MAX_MS: u64 = 12_000;

pub(super) fn add(case: &mut Case) {
    let (mut chance, config) = (Chance::new(case.seed, "slow reads", 0), &case.config);
    let for_ms = duration_ms(config);
    // If the faults only slow the cluster down, the series must cause no error and no election.
    let slowed_from_ms = case.slowed_from_ms();
    if config.nodes < 2
        || for_ms > SERIES_MAX_MS
        || !chance.percent(if slowed_from_ms.is_some() { 30 } else { 8 })
    {
        return;
    }
    let [node, other] = [(); 2].map(|()| chance.below(config.nodes as u64) as usize);
    let first_ms =
        slowed_from_ms.unwrap_or_else(|| chance.between(config.start_ms, config.span_ms));
    if slowed_from_ms.is_none() {
        // The first member leads most often.
        let kind = FaultKind::Isolation { node: chance.pick(&[0, other]), way: Way::Both };
        case.faults.push(Fault { when: When::At(first_ms), for_ms, kind });
    }
    case.faults.extend(series(&mut chance, config, &When::At(first_ms), node));
    case.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
}

pub(super) const fn duration_ms(config: &Config) -> u64 {
    TIMEOUTS * config.timing.silence.0
}

/// Draws the turns of a series that starts at `first`.
pub(super) fn series(
    chance: &mut Chance,
    config: &Config,
    first: &When,
    node: usize,
) -> Vec<Fault> {
    let (heartbeat_ms, silence_ms) = (config.timing.heartbeat.0, config.timing.silence.0);
    let for_ms = heartbeat_ms + chance.between(silence_ms / 8, silence_ms);
    let period_ms = for_ms + chance.between(1, heartbeat_ms);
    let turn = |after_ms| {
        let kind =
            if after_ms == 0 { FaultKind::Busy { node } } else { FaultKind::BusyAgain { node } };
        Fault { when: first.later_by(after_ms), for_ms, kind }
    };
    (0..duration_ms(config)).step_by(period_ms as usize).map(turn).collect()
}

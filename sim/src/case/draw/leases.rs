//! Adds read leases to a case, and clocks that drift as far as leases allow.

use crate::{
    case::{Case, config::Leases},
    chance::Chance,
};
use base::{limits::Timing, time::Millis};

/// Together with the drift that any case may have, this stays within the 10% that leases allow.
const DRIFT_PPM: i64 = 98_000;

pub(super) fn add(mut case: Case) -> Case {
    let (mut chance, config) = (Chance::new(case.seed, "leases", 0), &mut case.config);
    let longest = chance.pick(&[200, 500, Timing::LEASE_MAX.0, Timing::LEASE_MAX.0]);
    let durations = if chance.percent(50) { [longest; 3] } else { [longest, longest / 4, 0] };
    let drift = chance.pick(&[0, DRIFT_PPM]);
    config.leases = Some(Leases {
        durations_ms: (0..config.nodes).map(|_| chance.pick(&durations)).collect(),
        drifts_ppm: (0..config.nodes).map(|_| chance.pick(&[-drift, 0, drift])).collect(),
        pauses_within_turns: chance.percent(50),
    });
    // A request that outlasts a failover without leases is to outlast one with them.
    for timeout in [&mut config.timing.request, &mut config.timing.progress] {
        *timeout = Millis(timeout.0 + 2 * longest);
    }
    case
}

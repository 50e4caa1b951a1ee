//! The link between two members breaks, and nothing else. Each still reaches a majority, so no request may fail.

use base::time::Millis;

use crate::{
    case::{Case, FaultKind},
    chance::Chance,
};

/// For some seeds, replaces the stops of a case that allows no errors.
pub(super) fn add(case: &mut Case) {
    let mut chance = Chance::new(case.seed, "broken link", 0);
    if !case.keeps_serving() || !chance.percent(40) {
        return;
    }
    let timeout = Millis(case.config.hand_over_ms());
    (case.config.timing.request, case.config.timing.progress) = (timeout, timeout);
    case.faults.truncate(1);
    // The first member leads most often.
    case.faults[0].kind =
        FaultKind::Partition { a: 0, b: chance.between(1, case.config.nodes as u64 - 1) as usize };
    case.faults[0].for_ms = 2 * timeout.0;
}

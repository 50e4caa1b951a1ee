//! The number of requests of a case.
//!
//! Most bugs need a few requests at the right moment, and more small cases fit into the same time. A limit of 60
//! requests found planted bugs sooner than no limit, and sooner than a limit of 20. Some cases are large nevertheless.

use super::{outages, rolling, scenario::Scenario};
use crate::chance::Chance;

/// Percentage of cases that are large. The next constant is their maximum number of requests.
const LARGE_PERCENT: u64 = 2;
const LARGE: usize = 1000;

pub(super) fn requests_max(seed: u64) -> usize {
    let mut chance = Chance::new(seed, "size", 0);
    if chance.percent(LARGE_PERCENT) {
        return LARGE;
    }
    let sizes: &[usize] = if rolling::is_drawn(seed) {
        &[60, 60, 100]
    } else if outages::is_drawn(seed) {
        &[20, 40, 60]
    } else if Scenario::draw(seed).is_some() {
        &[30, 50, 50, 60, 80]
    } else {
        &[10, 20, 30, 50]
    };
    chance.pick(sizes)
}

//! Draws the times at which Redis replicas begin to follow the cluster.

use super::queues::{is_wide, moment_ms};
use crate::{
    case::{Config, Fault},
    chance::Chance,
};

/// Percentage of seeds with replicas, among those that can have any.
const PERCENT: u64 = 30;
/// A node sends a replica a fraction of `output_pause` per turn. With less than this, a snapshot takes too long.
const OUTPUT_PAUSE_MIN: usize = 1024;

pub(super) fn draw(seed: u64, config: &Config, faults: &[Fault]) -> Vec<u64> {
    let mut chance = Chance::new(seed, "redis replicas", 0);
    let fits = is_wide(config) && config.limits.output_pause >= OUTPUT_PAUSE_MIN;
    let count = if fits && chance.percent(PERCENT) { chance.between(1, 3) } else { 0 };
    (0..count).map(|_| moment_ms(&mut chance, config, faults)).collect()
}

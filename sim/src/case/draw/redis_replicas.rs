//! Draws the times at which Redis replicas begin to follow the cluster, and whether the nodes write dumps.

use super::queues::{is_wide, moment_ms};
use crate::{
    case::{Case, Config},
    chance::Chance,
};

/// A node sends a replica a fraction of `output_pause` per turn. With less than this, a snapshot takes too long.
const OUTPUT_PAUSE_MIN: usize = 1024;
/// A snapshot also takes too long if fewer reads and writes than this are whole.
const WHOLE_PERCENT_MIN: u64 = 85;
const DUMPS_PERCENT: u64 = 60;
const ASKS_FOR_DUMPS_PERCENT: u64 = 50;

pub(super) fn add(case: &mut Case) {
    let (mut chance, config) = (Chance::new(case.seed, "redis replicas", 0), &mut case.config);
    let chop = config.chop.filter(|chop| chop.whole_percent < WHOLE_PERCENT_MIN);
    if !is_wide(&Config { chop, ..config.clone() }) {
        return;
    }
    config.limits.output_pause = config.limits.output_pause.max(OUTPUT_PAUSE_MIN);
    // A shard is followed on its cluster port.
    config.has_cluster_ports |= case.shards.is_some();
    for _ in 0..chance.between(1, 3) {
        case.redis_replicas.push(moment_ms(&mut chance, config, &case.faults));
    }
    case.has_dumps = chance.percent(DUMPS_PERCENT);
    case.asks_for_dumps = chance.percent(ASKS_FOR_DUMPS_PERCENT);
}

//! Faults in which an operator starts a node with the wrong data directory: that of another cluster, an old disk
//! snapshot, or a clone.

use super::brief;
use crate::{
    case::{Config, Fault, FaultKind, When},
    chance::Chance,
};

/// Percentage of seeds with such a fault.
const PERCENT: u64 = 15;
/// Percentage of those seeds in which all other faults are removed. The snapshot and clone faults need an undisturbed
/// cluster.
const ALONE_PERCENT: u64 = 50;
/// Maximum number of other faults that a brief case keeps.
const BRIEF_OTHERS_MAX: usize = 3;

/// Adds one wrong-directory fault, if the seed has one.
pub(super) fn add(seed: u64, config: &Config, faults: &mut Vec<Fault>) {
    let mut chance = Chance::new(seed, "directories", 1);
    if config.nodes < 2 || !config.repairs() || !chance.percent(PERCENT) {
        return;
    }
    let most = if brief::is_drawn(seed) { BRIEF_OTHERS_MAX } else { usize::MAX };
    faults.truncate(if chance.percent(ALONE_PERCENT) { 0 } else { most });
    let node = chance.below(config.nodes as u64) as usize;
    let at_ms = chance.between(config.start_ms, config.start_ms.max(config.span_ms * 2 / 3));
    let (fencing_ms, stop_ms) = (config.fencing_ms(), chance.between(50, 500));
    let mut add = |at_ms, for_ms, kind| faults.push(Fault { when: When::At(at_ms), for_ms, kind });
    match chance.below(3) {
        0 => {
            let kind = FaultKind::ForeignDirectory { node, unnamed: chance.percent(30) };
            add(at_ms, chance.between(fencing_ms / 2, 2 * fencing_ms), kind);
        }
        1 => {
            add(
                at_ms,
                2 * fencing_ms + stop_ms,
                FaultKind::Clone { node, elsewhere: chance.percent(70) },
            );
            // Stopping the original gives the clone a chance to take its place.
            add(at_ms + fencing_ms, fencing_ms, FaultKind::Stop { node });
        }
        _ => {
            let lasts_ms = stop_ms + config.join_ms() + chance.below(config.span_ms);
            if chance.percent(50) {
                add(at_ms, stop_ms, FaultKind::Stop { node });
            }
            add(at_ms + stop_ms - 1, lasts_ms, FaultKind::SetBack { node });
        }
    }
    faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
}

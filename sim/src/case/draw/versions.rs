//! Clusters in the middle of an upgrade. The restarts that the faults of a case cause advance it.

use crate::{case::Case, chance::Chance};

/// More incarnations than a node has in any run.
const NEVER_UPGRADED: u64 = 1000;

/// Makes some nodes speak only the oldest supported protocol, until their first restart or throughout.
pub(super) fn add(case: &mut Case) {
    let mut chance = Chance::new(case.seed, "versions", 0);
    let counts = (0..case.config.nodes).map(|_| chance.pick(&[0, 1, 1, NEVER_UPGRADED]));
    case.config.old_incarnations = counts.collect();
}

//! Clusters in the middle of an upgrade. The restarts that the faults of a case cause advance it.

use crate::{
    case::{Case, Feature, Features},
    chance::Chance,
};

/// More incarnations than a node has in any run.
const NEVER_UPGRADED: u64 = 1000;

/// Makes some nodes speak only the oldest supported protocol, until their first restart or throughout.
pub(super) fn add(case: &mut Case, features: Features) {
    let mut chance = Chance::new(case.seed, "versions", 0);
    let counts = (0..case.config.nodes).map(|_| chance.pick(&[0, 1, 1, NEVER_UPGRADED]));
    case.config.old_incarnations = counts.collect();
    // A target with the old protocol can't keep its copy while it gets a new one.
    if let Some(following) = &mut case.following {
        // Nor can such a source refuse a late request to lift its fence, which only a failed cut-over sends.
        following.cut_overs_ms.clear();
        case.config.old_incarnations[following.source_nodes..].fill(0);
    }
    // A cluster with users or documents in its log refuses a new member that has the old protocol.
    if let Some(founders) = case.config.founders
        && features.has_any(&[Feature::Queues, Feature::Search, Feature::Users])
    {
        case.config.old_incarnations[founders..].fill(0);
    }
    // In a shard, a new member is a later incarnation on the host of the member that it replaces.
    if let Some(shards) = &case.shards
        && shards.replacements > 0
        && features.has_any(&[Feature::Scripts, Feature::Search, Feature::Users])
    {
        for count in &mut case.config.old_incarnations {
            *count = (*count).min(1);
        }
    }
}

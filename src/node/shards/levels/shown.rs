//! The digests of moving slots that the members of a shard have sent to their leader.

use super::bench::Bench;
use base::{
    probe::{Flaw, flawed},
    record::NodeId,
};
use std::collections::BTreeMap;

/// The last digest that each member has sent in this attempt.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Shown(BTreeMap<NodeId, u128>);

impl Shown {
    pub(super) fn note(&mut self, bench: &Bench<'_>, member: NodeId, digest: u128) {
        self.0.extend(bench.members.ids().find(|id| *id == member).map(|id| (id, digest)));
    }

    pub(super) fn own(&self, bench: &Bench<'_>) -> Option<u128> {
        self.0.get(&bench.members.me()).copied()
    }

    pub(super) fn are_all(&self, bench: &Bench<'_>, digest: u128) -> bool {
        let has = |member| self.0.get(&member) == Some(&digest);
        bench.members.ids().all(has) || flawed(Flaw::MovesWithoutAll)
    }
}

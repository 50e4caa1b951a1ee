//! What the other members have reported about their memory (`docs/internals/memory.md`).

use std::collections::BTreeMap;

use base::{
    members::Votes,
    probe::{Mutant, planted},
    record::NodeId,
};

use super::budget::MemoryReport;

#[derive(Clone, Debug, Default)]
pub(crate) struct MemberMemory {
    reports: BTreeMap<NodeId, MemoryReport>,
    /// The bytes that the peers in reach have free.
    free: BTreeMap<NodeId, u64>,
}

impl MemberMemory {
    pub(crate) fn on_reported(&mut self, from: NodeId, report: MemoryReport, free: u64) {
        if !planted(Mutant::IgnoresSmallestMember) {
            self.reports.insert(from, report);
            self.free.insert(from, free);
        }
    }

    /// Forgets the former members. Of a member that is out of reach only the limit still counts.
    pub(crate) fn follow_peers(&mut self, members: impl Fn(NodeId) -> bool, in_reach: Votes) {
        self.reports.retain(|peer, _| members(*peer));
        self.free.retain(|peer, _| in_reach.contains(*peer));
        for (_, report) in self.reports.iter_mut().filter(|(peer, _)| !in_reach.contains(**peer)) {
            *report = MemoryReport::unmeasured(report.limit);
        }
    }

    /// Returns the reports of the peers that must have room for what this node accepts.
    pub(super) fn reports(&self) -> impl Iterator<Item = MemoryReport> {
        self.reports.values().copied()
    }

    /// Returns the bytes that those of them which are in reach have free.
    pub(super) fn free(&self) -> impl Iterator<Item = u64> {
        self.free.values().copied()
    }
}

//! The memory of the other members, and which members are too small for the data (`docs/internals/memory.md`).
//!
//! A member is *too small* if a majority has higher limits, and the data exceed its share. Each node judges itself and
//! its peers by that rule. This file only decides; `handlers/member_memory` exchanges the reports and disconnects.

use std::collections::BTreeMap;

use base::{
    members::{Quorums, Votes},
    probe::{Mutant, planted},
    record::NodeId,
    time::{Instant, Millis},
};

use super::report::MemoryReport;
use crate::wire::Frame;

/// A member that the cluster goes by stays until the data exceed its share by the share divided by this. That is more
/// than writes can add above the limit, and less than the reserve of the process.
const STAYING_PART: u64 = 10;
/// Like [`STAYING_PART`], for a member that joins, returns or has a lower limit than before. It admits a machine with
/// slightly less memory to a full cache.
const ENTERING_PART: u64 = 32;
/// How long a peer's [`Usage`] counts. A member that has disconnected renews it with each attempt to dial.
const USAGE_VALID: Millis = Millis(10_000);

/// The size of a member's data. The order puts the most recent data last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataSize {
    /// The last entry that the member has applied.
    pub(crate) index: u64,
    pub(crate) bytes: u64,
}

/// The contents of a [`Frame::MemoryUsage`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The limit of the sender's process, or 0 for none.
    pub(crate) limit: u64,
    pub(crate) data: DataSize,
    pub(crate) is_too_small: bool,
    pub(crate) is_receiver_too_small: bool,
}

impl Usage {
    #[must_use]
    pub const fn of_frame(frame: Frame<'_>) -> Option<Self> {
        let Frame::MemoryUsage { limit, index, bytes, is_too_small, is_receiver_too_small } = frame
        else {
            return None;
        };
        Some(Self { limit, data: DataSize { index, bytes }, is_too_small, is_receiver_too_small })
    }

    pub(crate) const fn frame(self) -> Frame<'static> {
        let Self { limit, data: DataSize { index, bytes }, is_too_small, is_receiver_too_small } =
            self;
        Frame::MemoryUsage { limit, index, bytes, is_too_small, is_receiver_too_small }
    }
}

/// Returns the bytes of data that a process with this limit is planned to hold.
pub(crate) fn share_of(limit: u64) -> u64 {
    if limit == 0 { u64::MAX } else { MemoryReport::unmeasured(limit).data_max() }
}

/// Whether `bytes` of data are too many for a process with this limit.
pub(crate) fn exceeds(bytes: u64, limit: u64, is_entering: bool) -> bool {
    let (share, part) = (share_of(limit), if is_entering { ENTERING_PART } else { STAYING_PART });
    let tolerance = if planted(Mutant::DropsFullMember) { 0 } else { share / part };
    bytes > share.saturating_add(tolerance)
}

/// What a node knows about itself when it judges the members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Own {
    pub(crate) id: NodeId,
    pub(crate) limit: u64,
    pub(crate) data: DataSize,
    /// The bytes of the entries that are not applied yet, such as the first pieces of a large one.
    pub(crate) unapplied: u64,
    pub(crate) quorums: Quorums,
    /// Whether some member runs a release that always goes by the smallest limit.
    pub(crate) has_earlier_release: bool,
}

/// Whether a member is too small.
#[derive(Clone, Copy, Debug, Default)]
struct Verdict {
    is_too_small: bool,
    /// The member's limit at the time.
    limit: u64,
}

impl Verdict {
    const fn is_entering_with(self, limit: u64) -> bool {
        self.is_too_small || limit < self.limit
    }
}

#[derive(Clone, Copy, Debug)]
struct PeerMemory {
    report: MemoryReport,
    /// The bytes that the peer has free, while it is in reach.
    free: Option<u64>,
    verdict: Verdict,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct MemberMemory {
    /// The peers that have a limit.
    peers: BTreeMap<NodeId, PeerMemory>,
    /// What the peers have lately reported, and when.
    usages: BTreeMap<NodeId, (Usage, Instant)>,
    own: Verdict,
    /// The bytes of the cluster's data and of this node's with its unapplied entries, at the last judgement.
    cluster_bytes: u64,
    own_bytes: u64,
    /// Whether this node's data outgrow its memory on their way to the cluster's, which fit.
    pub(crate) needs_snapshot: bool,
    /// Whether a verdict has changed since the node has last acted on them.
    pub(crate) has_changed: bool,
    /// Until when this node, which is too small, may stay connected to hand over the leadership.
    pub(crate) leads_until: Option<Instant>,
}

/// Reports.
impl MemberMemory {
    pub(crate) fn on_reported(&mut self, from: NodeId, report: MemoryReport, free: u64) {
        let verdict = self.peers.get(&from).map(|peer| peer.verdict).unwrap_or_default();
        self.peers.insert(from, PeerMemory { report, free: Some(free), verdict });
    }

    pub(crate) fn on_usage(&mut self, now: Instant, from: NodeId, usage: Usage) {
        self.usages.insert(from, (usage, now));
        let report = MemoryReport::unmeasured(usage.limit);
        if usage.limit == 0 {
            self.peers.remove(&from);
        } else if let Some(peer) = self.peers.get_mut(&from) {
            peer.report = if peer.report.limit == usage.limit { peer.report } else { report };
        } else {
            self.peers.insert(from, PeerMemory { report, free: None, verdict: Verdict::default() });
        }
    }

    /// Forgets the former members. Of a member that is out of reach only the limit still counts.
    pub(crate) fn follow_peers(&mut self, members: impl Fn(NodeId) -> bool, in_reach: Votes) {
        self.peers.retain(|id, _| members(*id));
        self.usages.retain(|id, _| members(*id));
        for (_, peer) in self.peers.iter_mut().filter(|(id, _)| !in_reach.contains(**id)) {
            (peer.report, peer.free) = (MemoryReport::unmeasured(peer.report.limit), None);
        }
    }

    pub(crate) fn expire_usages(&mut self, now: Instant) {
        self.usages.retain(|_, (_, at)| now < *at + USAGE_VALID);
    }

    pub(crate) fn has_limits(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Returns the reports of the peers that must have room for what this node accepts.
    pub(super) fn reports(&self) -> impl Iterator<Item = MemoryReport> {
        self.counted().map(|peer| peer.report)
    }

    /// Returns the one of them that holds least, and the bytes of data that it holds.
    pub(super) fn smallest(&self) -> Option<(NodeId, u64)> {
        let counted = self.peers.iter().filter(|(_, peer)| !peer.verdict.is_too_small);
        counted.map(|(id, peer)| (*id, peer.report.data_max())).min_by_key(|(_, size)| *size)
    }

    /// Returns the bytes that those of them which are in reach have free.
    pub(super) fn free(&self) -> impl Iterator<Item = u64> {
        self.counted().filter_map(|peer| peer.free)
    }

    fn counted(&self) -> impl Iterator<Item = &PeerMemory> {
        let peers = self.peers.values().filter(|_| !planted(Mutant::IgnoresSmallestMember));
        peers.filter(|peer| !peer.verdict.is_too_small || planted(Mutant::GoesByTooSmallMember))
    }
}

/// Verdicts.
impl MemberMemory {
    /// Decides which members are too small (P5).
    pub(crate) fn judge(&mut self, own: Own) {
        let newest = self.usages.values().map(|(usage, _)| usage.data).max().unwrap_or_default();
        let bytes = if newest.index > own.data.index { newest.bytes } else { own.data.bytes };
        // The index says nothing about databases 1 and 2, of which a node that was away has an outdated copy.
        self.cluster_bytes = if newest.index == own.data.index { newest.bytes } else { bytes };

        let mut too_small = Votes::default();
        for (id, PeerMemory { report, verdict, .. }) in &self.peers {
            let is_over = exceeds(bytes, report.limit, verdict.is_entering_with(report.limit));
            if (is_over || self.says_too_small(*id)) && self.is_outvoted(report.limit, own) {
                too_small.add(*id);
            }
        }
        for (id, peer) in &mut self.peers {
            let verdict =
                Verdict { is_too_small: too_small.contains(*id), limit: peer.report.limit };
            self.has_changed |= verdict.is_too_small != peer.verdict.is_too_small;
            peer.verdict = verdict;
        }
        self.judge_self(own);
    }

    fn judge_self(&mut self, own: Own) {
        // At a start the setting and the system's limit arrive one after the other, which is no change of the limit.
        let is_entering = (self.own.is_entering_with(own.limit) && !self.usages.is_empty())
            || self.usages.values().any(|(usage, _)| usage.is_receiver_too_small);
        let is_over = exceeds(self.cluster_bytes, own.limit, is_entering);
        let is_too_small = is_over && self.is_outvoted(own.limit, own);
        self.has_changed |= is_too_small != self.own.is_too_small;
        self.own = Verdict { is_too_small, limit: own.limit };
        // An entry is still in memory when its changes have become data.
        let bytes = own.data.bytes + 2 * own.unapplied;
        let has_grown = bytes > std::mem::replace(&mut self.own_bytes, bytes);
        self.needs_snapshot |= has_grown && !is_over && exceeds(bytes, own.limit, false);
    }

    /// Whether a quorum has larger shares than a process with this limit, by more than [`ENTERING_PART`] allows. A
    /// member that has reported no limit is taken to have none.
    fn is_outvoted(&self, limit: u64, own: Own) -> bool {
        let limits = self.peers.iter().map(|(id, peer)| (*id, peer.report.limit));
        let limits = limits.chain([(own.id, own.limit)]);
        let no_larger = limits.filter(|(_, other)| !exceeds(share_of(*other), limit, true));
        let larger = own.quorums.voters().without(no_larger.map(|(id, _)| id).collect());
        !own.has_earlier_release
            && (own.quorums.is_met(larger) || planted(Mutant::GoesByLargestMember))
    }

    fn says_too_small(&self, peer: NodeId) -> bool {
        self.usages.get(&peer).is_some_and(|(usage, _)| usage.is_too_small)
    }

    /// Whether this node is too small.
    #[inline]
    pub(crate) const fn is_too_small(&self) -> bool {
        self.own.is_too_small
    }

    pub(crate) fn is_peer_too_small(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.verdict.is_too_small)
    }

    /// Whether this node opens no link with a peer, because one of the two is too small.
    pub(crate) fn keeps_apart_from(&self, peer: NodeId) -> bool {
        (self.is_too_small() || self.is_peer_too_small(peer) || self.says_too_small(peer))
            && !planted(Mutant::TooSmallMemberStays)
    }

    /// Returns the limit of a peer that is too small, unless it seems to be down as well.
    pub(crate) fn limit_if_too_small(&self, peer: NodeId) -> Option<u64> {
        let (usage, _) = self.usages.get(&peer).filter(|_| self.is_peer_too_small(peer))?;
        Some(usage.limit)
    }

    pub(crate) const fn cluster_bytes(&self) -> u64 {
        self.cluster_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Lets n0 judge members with these limits, given in MiB like the data. Returns those that are too small.
    fn judge(members: &mut MemberMemory, limits: &[u64], data: u64) -> Vec<u16> {
        let (count, data) = (limits.len() as u16, DataSize { index: 1, bytes: data * MIB });
        for (id, limit) in (0..).zip(limits).skip(1) {
            let usage = Usage { limit: limit * MIB, data, ..Usage::default() };
            members.on_usage(Instant::ZERO, NodeId(id), usage);
        }
        let (limit, quorums) = (limits[0] * MIB, Quorums::any(limits.len() / 2 + 1, count));
        members.judge(Own {
            id: NodeId(0),
            limit,
            data,
            unapplied: 0,
            quorums,
            has_earlier_release: false,
        });
        let is_too_small = |id: &u16| match id {
            0 => members.is_too_small(),
            _ => members.is_peer_too_small(NodeId(*id)),
        };
        (0..count).filter(is_too_small).collect()
    }

    #[test]
    fn only_a_minority_can_be_too_small() {
        for (limits, wanted) in [
            (&[64][..], &[][..]),
            (&[64, 1024], &[]),
            (&[64, 1024, 1024], &[0]),
            (&[0, 0, 64], &[2]),
            (&[64, 64, 1024], &[]),
            (&[128, 64, 1024], &[1]),
            (&[64, 65, 66], &[]),
            (&[64, 64, 1024, 1024], &[]),
            (&[64, 128, 1024, 1024, 1024], &[0, 1]),
        ] {
            assert_eq!(judge(&mut MemberMemory::default(), limits, 500), wanted, "{limits:?}");
        }
    }

    #[test]
    fn a_member_stays_longer_than_it_returns_or_may_shrink() {
        // 512 MiB hold 378 MiB of data.
        for (small, limits) in [(0, [512, 1024, 1024]), (1, [1024, 512, 1024])] {
            let members = &mut MemberMemory::default();
            let counts = [416, 417, 391, 390, 416].map(|data| judge(members, &limits, data).len());
            assert_eq!(counts, [0, 1, 1, 0, 0]);
            judge(members, &[1024; 3], 391);
            assert_eq!(judge(members, &limits, 391), [small]);
        }
    }
}

//! Disaster recovery start: how a cluster continues when too many members at once may have lost what they acknowledged
//! (`docs/internals/recovery.md#disaster-recovery-start`).
//!
//! To recover, a member needs a voting majority or, in a cluster of two, the other member. If too many are recovering
//! at once, that never happens: the cluster is safe, but stuck. In that case *all* N members merge their disks while
//! none of them votes. The strong databases then continue from the most up-to-date log (L12). Acknowledged writes that
//! are on no disk are lost, and deletions that are on no disk are undone, so this needs consent. Choosing `everysec`
//! counts as consent to losing unsynced writes in a power failure. Damage needs none if the members have merged their
//! logs, and have found every acknowledged write ([`Logs`]). Any other loss needs an operator's approval.
//!
//! The first member coordinates three steps:
//!
//! 1. All members pause their recovery. Each confirms that it does not vote, and drops the answers that it has
//!    collected. From then on no member can start voting, because the first to do so would need an answer from a voter.
//! 2. All members merge: each fetches the newest record of every key from all the others. Each then logs that its data
//!    is valid only for this start, and reports when that is durable.
//! 3. When all have reported, the first member votes. The others learn of this in the same way as of a bootstrap.
//!
//! A link that breaks before the decision ends the attempt. A member that goes down after the decision returns as a
//! recovering member: either it finds enough voting members, or all members are in the same state as before. If the
//! start relies on merged logs and has no leader yet, the others then give up their votes (L27).

use std::collections::BTreeMap;

use crate::{
    advice::Missing,
    bootstrap,
    peers::{NotVoting, Peer, Peers},
};
use base::{
    members::Votes,
    probe::{Hook, reached},
    record::NodeId,
};
use log::Batch;
use net::wire::Frame;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Disaster {
    participation: Option<Participation>,
    /// The attempt that this node coordinates. Only the first member has one.
    round: Option<Round>,
    /// See [`crate::Startup::was_killed`]. Holds until this node votes.
    pub(crate) was_killed: bool,
}

/// How far the members are with merging their damaged Raft logs, which precedes an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Logs {
    #[default]
    Unmerged,
    Merging,
    /// Acknowledged writes may be missing.
    Incomplete(Missing),
    Complete,
}

/// What a disaster recovery start can have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DisasterKind {
    /// The start is the cluster's bootstrap, from restored data.
    Bootstrap,
    /// The members were only damaged, and have found every acknowledged write.
    Lossless,
    /// This node was only killed, and no member has reported anything worse than an unclean stop.
    AfterKill,
    Lossy,
}

/// This node's state as a participant in an attempt.
#[derive(Clone, Debug, Hash)]
struct Participation {
    nonce: u64,
    /// The encoded directory ids of all members.
    directory_ids: Vec<u8>,
    phase: Phase,
    kind: DisasterKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Phase {
    /// This node does not vote, and waits until all other members have confirmed the same.
    Paused,
    /// This node fetches the records that it lacks from the other members.
    Merging,
    /// This node waits until the batch with the merged data is durable.
    Logging(Batch),
    /// The merged data is durable. This node votes as soon as it learns that any member does.
    Ready,
}

/// The coordinator's state of an attempt.
#[derive(Clone, Debug, Hash)]
struct Round {
    nonce: u64,
    /// The directory ids of the members that have paused their recovery.
    paused: BTreeMap<NodeId, u64>,
    /// Whether all members have paused, and were asked to merge.
    is_merging: bool,
    merged: Votes,
}

/// The coordinator.
impl Disaster {
    pub(crate) const fn is_coordinating(&self) -> bool {
        self.round.is_some()
    }

    /// Asks all other members to pause. `directory_id` is this node's.
    pub(crate) fn begin_round(&mut self, peers: &mut Peers, nonce: u64, directory_id: u64) {
        let paused = [(peers.me(), directory_id)].into();
        self.round = Some(Round { nonce, paused, is_merging: false, merged: Votes::default() });
        peers.request_all(&Frame::DisasterStart { nonce, directory_ids: &[] });
        self.pause(nonce);
    }

    pub(crate) fn abort_round(&mut self) {
        self.round = None;
    }

    /// Records that a member has paused or, if `has_merged` is set, has merged durably.
    pub(crate) fn on_progress(
        &mut self,
        from: NodeId,
        nonce: u64,
        directory_id: u64,
        has_merged: bool,
    ) {
        let Some(round) = self.round.as_mut().filter(|round| round.nonce == nonce) else { return };
        if has_merged {
            round.merged.add(from);
        } else {
            round.paused.insert(from, directory_id);
        }
    }

    /// Asks all members to merge once all have paused. Returns whether all have merged, which decides the start. `own`
    /// is why this node does not vote.
    pub(crate) fn advance_round(&mut self, peers: &mut Peers, own: NotVoting) -> bool {
        let Some(round) = &mut self.round else { return false };
        if round.is_merging || round.paused.len() < peers.members.len() {
            return round.merged.count() >= peers.members.len();
        }
        round.is_merging = true;
        let id_of = |member| round.paused.get(&NodeId(member)).copied().unwrap_or_default();
        let directory_ids =
            bootstrap::encode((0..peers.members.configuration().next_id).map(id_of));
        let nonce = round.nonce;
        peers.request_all(&Frame::DisasterStart { nonce, directory_ids: &directory_ids });
        self.merge(peers, own, directory_ids);
        false
    }
}

/// A participant.
impl Disaster {
    pub(crate) fn phase(&self) -> Option<Phase> {
        self.participation.as_ref().map(|part| part.phase)
    }

    pub(crate) fn is_paused_for(&self, nonce: u64) -> bool {
        self.participation
            .as_ref()
            .is_some_and(|part| part.phase == Phase::Paused && part.nonce == nonce)
    }

    pub(crate) fn kind(&self) -> Option<DisasterKind> {
        self.participation.as_ref().map(|part| part.kind)
    }

    /// Whether this node was only killed, and no member has reported anything worse than an unclean stop. `own` is why
    /// this node does not vote.
    pub(crate) fn follows_kill(&self, peers: &Peers, own: Option<NotVoting>) -> bool {
        self.was_killed && peers.reasons(own).all(|(_, why)| why == NotVoting::UnsyncedTail)
    }

    pub(crate) fn directory_ids(&self) -> &[u8] {
        self.participation.as_ref().map_or(&[], |part| &part.directory_ids)
    }

    /// Joins an attempt. The caller must discard the answers to this node's ordinary recovery.
    pub(crate) fn pause(&mut self, nonce: u64) {
        self.participation = Some(Participation {
            nonce,
            directory_ids: Vec::new(),
            phase: Phase::Paused,
            kind: DisasterKind::Lossy,
        });
    }

    pub(crate) fn merge(&mut self, peers: &Peers, own: NotVoting, directory_ids: Vec<u8>) {
        reached(Hook::DisasterStartBegun);
        // Damaged members have no consent, so the coordinator must have found the logs complete. A single node has no
        // other log to complete its own from.
        let is_lossless = peers.members.len() > 1
            && peers.reasons(Some(own)).count() == peers.members.len()
            && peers
                .reasons(Some(own))
                .all(|(_, why)| matches!(why, NotVoting::Damaged | NotVoting::Intact));
        let follows_kill = self.follows_kill(peers, Some(own));
        if is_restore(peers, Some(own)) {
            tracing::info!("the cluster forms from restored data: merging what all nodes have");
        } else if is_lossless {
            tracing::info!("the members have repaired their logs from each other");
        } else if follows_kill {
            // The log shows the target, which is otherwise the name of this module.
            tracing::info!(
                target: "quorate_cluster",
                "no member was shut down cleanly: continuing from the newest log"
            );
        } else {
            let count = peers.members.len();
            tracing::warn!(
                "disaster recovery start: none of {count} nodes votes; merging what their disks have"
            );
        }
        if let Some(part) = &mut self.participation {
            part.directory_ids = directory_ids;
            part.phase = Phase::Merging;
            part.kind = match (is_lossless, follows_kill) {
                (true, _) => DisasterKind::Lossless,
                (false, true) => DisasterKind::AfterKill,
                (false, false) => DisasterKind::Lossy,
            };
        }
    }

    /// Records that the merged data is logged up to `batch`.
    pub(crate) const fn on_merged(&mut self, batch: Batch, is_bootstrap: bool) {
        if let Some(part) = &mut self.participation {
            part.phase = Phase::Logging(batch);
            if is_bootstrap {
                part.kind = DisasterKind::Bootstrap;
            }
        }
    }

    /// Tells the coordinator when the merged data is durable. `directory_id` is this node's.
    pub(crate) fn on_durable(&mut self, peers: &mut Peers, durable: Batch, directory_id: u64) {
        let Some(part) = &mut self.participation else { return };
        if !matches!(part.phase, Phase::Logging(batch) if batch <= durable) {
            return;
        }
        part.phase = Phase::Ready;
        let (nonce, coordinator) = (part.nonce, coordinator(peers));
        if coordinator == peers.me() {
            self.on_progress(coordinator, nonce, directory_id, true);
        } else {
            peers.respond(
                coordinator,
                Frame::DisasterStarting { nonce, directory_id, merged: true },
            );
        }
    }
}

/// Returns the first member.
pub(crate) fn coordinator(peers: &Peers) -> NodeId {
    peers.members.ids().next().unwrap_or_else(|| peers.me())
}

/// Whether, according to the members' reports, there has been no bootstrap and some member has data from a backup.
/// `own` is why this node does not vote, and the caller must know that it does not.
///
/// All disks are then merged as in a disaster recovery start, because every member must have all the data before any of
/// them votes. This can't lose anything, so it needs no consent. A member that goes down during the merge returns as a
/// restored member.
pub(crate) fn is_restore(peers: &Peers, own: Option<NotVoting>) -> bool {
    peers.reasons(own).all(|(_, why)| matches!(why, NotVoting::Empty | NotVoting::Restored))
        && peers.reasons(own).any(|(_, why)| why == NotVoting::Restored)
        && peers.iter().all(|peer| !peer.claims_vote && !peer.votes)
}

/// Returns how many voters have not reported a loss, how many there are, and how many of them a recovery needs. During
/// a membership change that is for the new voters if too few of them have kept their data, and otherwise for the old.
pub(crate) fn intact_voters(peers: &Peers, votes: bool) -> (usize, usize, usize) {
    let lost = peers.those(Peer::is_waiting).with(Votes::from_iter((!votes).then(|| peers.me())));
    let (intact, all, _) = peers.quorums.tally(peers.quorums.voters().without(lost));
    (intact, all, needed_of(all))
}

/// Returns how many of `count` voters a recovery needs. Of two, either has everything that is committed (L11).
pub(crate) const fn needed_of(count: usize) -> usize {
    if count == 2 { 1 } else { count / 2 + 1 }
}

/// Returns the voters, this node included, whose data keeps an attempt from starting without an operator's consent.
pub(crate) fn blockers(
    peers: &Peers,
    own: Option<NotVoting>,
    are_logs_complete: bool,
) -> Vec<(NodeId, NotVoting)> {
    let has_consent =
        peers.reasons(own).any(|(_, why)| why == NotVoting::Requested) || is_restore(peers, own);
    let all_are_empty = peers.reasons(own).all(|(_, why)| why == NotVoting::Empty);
    let blocks = |why| match why {
        NotVoting::Damaged => peers.members.len() > 1 && !are_logs_complete,
        NotVoting::Empty => all_are_empty || !has_consent,
        NotVoting::Restored => !has_consent,
        NotVoting::UnsyncedTail | NotVoting::Requested | NotVoting::Intact => false,
    };
    peers
        .reasons(own)
        .filter(|(member, why)| peers.quorums.voters().contains(*member) && blocks(*why))
        .collect()
}

//! Disaster recovery start: how a cluster continues when too many members at once may have lost what they acknowledged
//! (`docs/protocol.md#disaster-recovery-start`).
//!
//! To recover, a member needs a voting majority or, in a cluster of two, the other member. If too many are recovering
//! at once, that never happens: the cluster is safe, but stuck. In that case *all* N members merge their disks while
//! none of them votes. The strong databases then continue from the most up-to-date log (L12). Acknowledged writes that
//! are on no disk are lost, and deletions that are on no disk are undone, so this needs consent. Choosing `everysec`
//! counts as consent to losing unsynced writes in a power failure. Any other loss needs an operator's approval.
//!
//! A link that breaks before the decision ends the attempt. A member that goes down after the decision returns as a
//! recovering member: either it finds enough voting members, or all members are in the same state as before.

use std::collections::BTreeMap;

use crate::{
    ctx::Ctx,
    loss::NotVoting,
    peers::{Peer, Peers},
    recovery::Recovery,
    wire::{self, Frame},
};
use base::{
    members::Votes,
    probe::{Hook, reached},
    record::NodeId,
};
use log::Batch;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Disaster {
    /// Whether this node is asking all its peers if it has lost data, which it does before it votes.
    pub(super) asks_peers: bool,
    /// Why this node does not vote, or `None` if it does.
    pub(super) own: Option<NotVoting>,
    part: Option<Part>,
    /// The progress of the attempt that this node coordinates. Only the first member has one.
    round: Option<Round>,
}

/// This node's state as a participant in an attempt.
#[derive(Clone, Debug, Hash)]
struct Part {
    nonce: u64,
    /// The encoded directory ids of all members.
    directory_ids: Vec<u8>,
    stage: Stage,
    /// Whether the cluster is forming for the first time, from restored data.
    first: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// This node does not vote, and waits until all other members have confirmed the same.
    Standing,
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
    directory_ids: BTreeMap<NodeId, u64>,
    /// Whether all members have paused their recovery and were asked to merge.
    merging: bool,
    merged: Votes,
}

impl Disaster {
    pub(super) const fn is_under_way(&self) -> bool {
        self.part.is_some()
    }

    /// Resets the state when this node starts voting. Returns whether that completes a disaster recovery start, in
    /// which data may have been lost.
    pub(super) fn end(&mut self) -> bool {
        let disaster = self.part.as_ref().is_some_and(|part| !part.first);
        *self = Self::default();
        disaster
    }

    fn is_at(&self, stage: Stage) -> bool {
        self.part.as_ref().is_some_and(|part| part.stage == stage)
    }
}

impl Recovery {
    /// Returns the first member, which coordinates disaster recovery starts as well as the cluster's bootstrap.
    fn first(&self) -> NodeId {
        self.members.ids().next().unwrap_or(self.me)
    }

    pub(crate) const fn set_not_voting(&mut self, why: NotVoting) {
        self.disaster.own = Some(why);
    }

    /// Called when the cluster has formed without this node's restored data. From then on this node counts as empty.
    pub(crate) fn on_formed_without(&mut self, ctx: &mut Ctx<'_>) {
        if self.disaster.own == Some(NotVoting::Restored) {
            self.disaster.own = Some(NotVoting::Empty);
            ctx.ask_all(&Frame::Waiting { why: NotVoting::Empty as u8 });
        }
    }

    pub(crate) const fn set_asking_peers(&mut self) {
        self.disaster.asks_peers = true;
    }

    pub(super) fn tell_waiting(&self, ctx: &mut Ctx<'_>, peer: NodeId) {
        if let Some(why) = self.disaster.own {
            ctx.ask(peer, &Frame::Waiting { why: why as u8 });
        }
    }

    /// On the first member, starts a disaster recovery start if its conditions are met, or advances the current one:
    ///
    /// 1. All other members are asked to pause their recovery. Each confirms that it does not vote, and drops the
    ///    answers that it has collected for an ordinary recovery. From then on no member can start voting, because the
    ///    first to do so would need an answer from a voting member.
    /// 2. All members merge: each fetches the newest record of every key from all the others. Each then logs that its
    ///    data is valid only for this start, and reports when that is durable.
    /// 3. When all have reported, the cluster has formed again, and the first member votes. The others learn of this in
    ///    the same way as of a bootstrap.
    ///
    /// Returns the directory ids of all members once the start is decided.
    pub(crate) fn lead_disaster_start(
        &mut self,
        ctx: &mut Ctx<'_>,
        directory_id: u64,
    ) -> Option<Vec<u8>> {
        if self.me != self.first() || self.disaster.own.is_none() {
            return None;
        }
        let silent = |peer: &Peer| peer.live && !peer.votes && !peer.formed && peer.waits.is_some();
        let count = ctx.peers.iter().filter(|peer| silent(peer)).count();
        let enough = self.members.len();
        if count + 1 < enough || !self.blockers(ctx.peers).is_empty() {
            self.disaster.round = None;
            return None;
        }
        let Some(round) = &mut self.disaster.round else {
            let nonce = ctx.rng.bits();
            let (directory_ids, merged) = ([(self.me, directory_id)].into(), Votes::default());
            self.disaster.round = Some(Round { nonce, directory_ids, merging: false, merged });
            ctx.ask_all(&Frame::DisasterStart { nonce, directory_ids: &[] });
            self.join_start(ctx, nonce);
            return self.lead_disaster_start(ctx, directory_id);
        };
        if !round.merging && round.directory_ids.len() >= enough {
            let mut directory_ids = Vec::new();
            for member in (0..self.members.map().next_id).map(NodeId) {
                let directory_id = round.directory_ids.get(&member).copied().unwrap_or_default();
                wire::push_directory_id(&mut directory_ids, directory_id);
            }
            round.merging = true;
            let ask = Frame::DisasterStart { nonce: round.nonce, directory_ids: &directory_ids };
            ctx.ask_all(&ask);
            self.merge(ctx, directory_ids);
        } else if round.merged.count() >= enough {
            return self.disaster.part.as_ref().map(|part| part.directory_ids.clone());
        }
        None
    }

    /// Handles the first member's request to take part or, if it contains directory ids, to merge. `directory_id` is
    /// this node's own.
    pub(crate) fn on_disaster_start(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        (nonce, directory_ids): (u64, &[u8]),
        directory_id: u64,
    ) {
        if from != self.first() || self.disaster.own.is_none() {
            return;
        }
        if directory_ids.is_empty() {
            self.join_start(ctx, nonce);
            ctx.say(from, &Frame::DisasterStarting { nonce, directory_id, merged: false });
            return;
        }
        let ours =
            wire::directory_ids(directory_ids).nth(self.me.index()).flatten() == Some(directory_id);
        let stands = self.disaster.is_at(Stage::Standing);
        let same = self.disaster.part.as_ref().is_some_and(|part| part.nonce == nonce);
        if ours && stands && same {
            self.merge(ctx, directory_ids.to_vec());
        }
    }

    pub(crate) fn on_disaster_starting(
        &mut self,
        from: NodeId,
        nonce: u64,
        directory_id: u64,
        merged: bool,
    ) {
        let Some(round) = self.disaster.round.as_mut().filter(|round| round.nonce == nonce) else {
            return;
        };
        if merged {
            round.merged.add(from);
        } else {
            round.directory_ids.insert(from, directory_id);
        }
    }

    /// Ends the attempt that this node coordinates when a link is lost, because the peer may return with different
    /// data.
    pub(super) fn on_disaster_lost(&mut self) {
        self.disaster.round = None;
    }

    /// Whether this node is merging, that is, waiting for repair passes from all other members.
    pub(crate) fn is_merging(&self) -> bool {
        self.disaster.is_at(Stage::Merging)
    }

    pub(crate) fn disaster_directory_ids(&self) -> &[u8] {
        self.disaster.part.as_ref().map_or(&[], |part| &part.directory_ids)
    }

    /// Called when the merge is complete. `batch` contains the merged data and, unless the cluster is forming for the
    /// `first` time, the entry which says that this node's data is valid only for this start.
    pub(crate) fn on_merged(&mut self, batch: Batch, first: bool) {
        if let Some(part) = &mut self.disaster.part {
            (part.stage, part.first) = (Stage::Logging(batch), first);
        }
    }

    /// Returns whether this node is merging for the cluster's first formation. If so, it counts as restored from then
    /// on, because it has data that another member may lack if the attempt is interrupted.
    pub(crate) fn merges_restored(&mut self, peers: &Peers) -> bool {
        let merges = self.disaster.is_under_way() && !self.disaster.is_at(Stage::Standing);
        let restored = merges && self.forms_restored(peers);
        if restored {
            self.disaster.own = Some(NotVoting::Restored);
        }
        restored
    }

    /// Whether, according to the members' reports, no cluster has formed yet and some member has data from a backup.
    ///
    /// All disks are then merged as in a disaster recovery start, because every member must have all the data before
    /// any of them votes. This can't lose anything, so it needs no consent. A member that goes down during the merge
    /// returns as a restored member.
    pub(super) fn forms_restored(&self, peers: &Peers) -> bool {
        let reasons = self.reasons(peers);
        let unformed =
            reasons.iter().all(|(_, why)| matches!(why, NotVoting::Empty | NotVoting::Restored));
        let nobody = !self.votes() && peers.iter().all(|peer| !peer.formed && !peer.votes);
        unformed && nobody && reasons.iter().any(|(_, why)| *why == NotVoting::Restored)
    }

    pub(crate) fn on_disaster_durable(
        &mut self,
        ctx: &mut Ctx<'_>,
        durable: Batch,
        directory_id: u64,
    ) {
        let Some(part) = &mut self.disaster.part else { return };
        if !matches!(part.stage, Stage::Logging(batch) if batch <= durable) {
            return;
        }
        part.stage = Stage::Ready;
        let nonce = part.nonce;
        if self.me == self.first() {
            self.on_disaster_starting(self.first(), nonce, directory_id, true);
        } else {
            ctx.say(self.first(), &Frame::DisasterStarting { nonce, directory_id, merged: true });
        }
    }

    /// Whether this node votes as soon as it hears that the cluster has started.
    pub(crate) fn is_ready(&self) -> bool {
        self.disaster.is_at(Stage::Ready)
    }

    /// Joins an attempt, and discards the answers that this node has collected for an ordinary recovery.
    fn join_start(&mut self, ctx: &mut Ctx<'_>, nonce: u64) {
        let (directory_ids, stage) = (Vec::new(), Stage::Standing);
        self.disaster.part = Some(Part { nonce, directory_ids, stage, first: false });
        self.begin_again(ctx);
    }

    fn merge(&mut self, ctx: &Ctx<'_>, directory_ids: Vec<u8>) {
        reached(Hook::DisasterStartBegun);
        let count = self.members.len();
        if self.forms_restored(ctx.peers) {
            tracing::info!("the cluster forms from restored data: merging what all nodes have");
        } else {
            tracing::warn!(
                "disaster recovery start: none of {count} nodes votes; merging what their disks have"
            );
        }
        if let Some(part) = &mut self.disaster.part {
            (part.directory_ids, part.stage) = (directory_ids, Stage::Merging);
        }
    }
}

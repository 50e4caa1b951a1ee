//! Disaster recovery start: how a cluster continues when too many members at once may lack what
//! they acknowledged (`docs/protocol.md#disaster-recovery-start`).
//!
//! A member needs a majority that votes to recover, or in a pair the other one. If too many recover at once there
//! never are enough: the cluster is safe, but stuck. Then *all* N members merge their disks, and none of them
//! votes. The strong databases then go on from the most up-to-date log (L12). Acknowledged writes that no disk has are
//! lost, and deletions that no disk has are undone, so this needs consent. Whoever chose `everysec` has given it for
//! what a power failure takes from behind the last sync; all else needs an operator's word.
//!
//! A link that breaks ends the attempt, up to the decision. A member that goes away after it comes
//! back as one that recovers: it finds enough that vote, or all are as before.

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
    /// This node asks all others whether it has lost anything, before it votes.
    pub(super) asks_peers: bool,
    /// Why this node does not vote; none if it does.
    pub(super) own: Option<NotVoting>,
    part: Option<Part>,
    /// In the first member: how far the others are.
    round: Option<Round>,
}

/// An attempt in which this node takes part.
#[derive(Clone, Debug, Hash)]
struct Part {
    nonce: u64,
    /// Of all members' data.
    directory_ids: Vec<u8>,
    stage: Stage,
    /// The cluster forms for the first time, with restored data.
    first: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// Does not vote, and waits until all others have said the same.
    Standing,
    /// Gets from the others what it lacks.
    Merging,
    /// What was merged must become durable.
    Logging(Batch),
    /// It is durable. This node votes as soon as it hears that any member does.
    Ready,
}

/// An attempt, in the member that leads it.
#[derive(Clone, Debug, Hash)]
struct Round {
    nonce: u64,
    /// Of the data of the members that stand still.
    directory_ids: BTreeMap<NodeId, u64>,
    /// All stand still, and were asked to merge.
    merging: bool,
    merged: Votes,
}

impl Disaster {
    pub(super) const fn is_under_way(&self) -> bool {
        self.part.is_some()
    }

    /// This node votes from now on. Returns whether after a disaster recovery start that may have
    /// lost something.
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
    /// The member that leads a disaster recovery start, as it leads the formation.
    fn first(&self) -> NodeId {
        self.members.ids().next().unwrap_or(self.me)
    }

    pub(crate) const fn set_not_voting(&mut self, why: NotVoting) {
        self.disaster.own = Some(why);
    }

    /// The cluster has formed without this node's data, which counts as no data from now on.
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

    /// Begins a disaster recovery start in the first member, if now is the time, and continues one:
    ///
    /// 1. All others are asked to stand still. Each confirms that it does not vote, and drops the
    ///    answers that it has for an ordinary recovery. From then on no member can begin to vote:
    ///    the first one would need the answer of one that does.
    /// 2. All merge. Each gets from all others what it lacks, the newest record of each key. Then each records
    ///    that its data counts for this start alone, and says so when that is durable.
    /// 3. When all have, the cluster has formed again, and the first member votes. The others learn
    ///    that as they learn of a formation.
    ///
    /// Returns the directory ids of all members' data once it is decided.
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

    /// The first member asks this node to take part. `directory_id` is that of this node's data.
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

    /// The link to a peer is gone: it may come back with other data.
    pub(super) fn on_disaster_lost(&mut self) {
        self.disaster.round = None;
    }

    /// Whether this node waits for the repair passes of all others, by which it merges.
    pub(crate) fn is_merging(&self) -> bool {
        self.disaster.is_at(Stage::Merging)
    }

    pub(crate) fn disaster_directory_ids(&self) -> &[u8] {
        self.disaster.part.as_ref().map_or(&[], |part| &part.directory_ids)
    }

    /// `batch` has what was merged, and that this node's data counts for this start alone, unless
    /// it is the `first` formation.
    pub(crate) fn on_merged(&mut self, batch: Batch, first: bool) {
        if let Some(part) = &mut self.disaster.part {
            (part.stage, part.first) = (Stage::Logging(batch), first);
        }
    }

    /// Whether this node merges for a first formation. Then it has data that another member may
    /// lack if this attempt is interrupted.
    pub(crate) fn merges_restored(&mut self, peers: &Peers) -> bool {
        let merges = self.disaster.is_under_way() && !self.disaster.is_at(Stage::Standing);
        let restored = merges && self.forms_restored(peers);
        if restored {
            self.disaster.own = Some(NotVoting::Restored);
        }
        restored
    }

    /// Whether no cluster has formed yet, as far as members have said, and one has the data of a
    /// backup.
    ///
    /// Then all disks are merged in the same way: what the others lack must be on all of them
    /// before anybody votes. Nothing can be lost by that, so it needs nobody's consent, and a
    /// member that goes away in the middle comes back as a restored one.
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

    /// Takes part from now on. No answer that this node has got before will make it vote.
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

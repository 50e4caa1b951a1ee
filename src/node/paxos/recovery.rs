//! Recovery of a node that may lack something it acknowledged (`docs/protocol.md#recovery`).
//!
//! Such a node does not vote (I17). It takes the highest promise of each slot and the newest record
//! of each key from N-q+1 others that vote: whatever a majority has accepted, one of these has. A
//! record that only its own disk has is no evidence of anything, and is removed: it may be older
//! than a tombstone that was removed. Then everything it has is a copy, until the leader of a slot
//! says otherwise ([`crate::paxos::survey`]).
//!
//! Each member that is asked first records that the node's earlier incarnations are over, and tells
//! everybody. Their acknowledgements count for nothing that is not committed yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{
    ctx::Ctx,
    paxos::{Paxos, candidate::own_versions, election::fetch},
    wire::{self, Frame},
};
use base::{
    members::Votes,
    probe::{Hook, Mutant, planted, reached},
    record::{Ballot, Db, NodeId, Record, Version},
    slot::{Slot, SlotSet},
};

/// Slots described in one message.
const STATE_SLOTS: u32 = 1024;
/// Slots in progress at a time.
const WINDOW: usize = 32;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Recovery {
    /// Tells the answers to this attempt from those to earlier ones.
    nonce: u64,
    /// In a disaster recovery start nobody votes, and what any disk has counts, this node's
    /// included.
    disaster: bool,
    /// Enough others have answered.
    begun: bool,
    /// By member: its promise and digest of each slot, as far as they have arrived.
    states: BTreeMap<NodeId, Vec<(Ballot, u128)>>,
    /// The members whose answers count, once there are enough.
    sources: Vec<NodeId>,
    /// Slots not begun yet.
    slots: VecDeque<u32>,
    under_way: BTreeMap<u32, SlotRecovery>,
}

#[derive(Clone, Debug, Default, Hash)]
struct SlotRecovery {
    /// Who has not listed all its versions.
    listing: BTreeSet<NodeId>,
    /// The newest version of each key, and who has it; none if this node does.
    newest: BTreeMap<Box<[u8]>, (Version, Option<NodeId>)>,
    /// Records that were requested and have not arrived.
    missing: usize,
    /// The same, by member.
    awaited: BTreeMap<NodeId, usize>,
}

impl Recovery {
    pub(super) fn of_all(nonce: u64) -> Self {
        Self { nonce, disaster: true, ..Self::default() }
    }

    const fn question(&self) -> Frame<'static> {
        let nonce = self.nonce;
        if self.disaster { Frame::Gather { nonce } } else { Frame::Recover { nonce } }
    }
}

impl Paxos {
    pub(crate) fn begin_recovery(&mut self, ctx: &mut Ctx<'_>) {
        reached(Hook::RecoveryBegun);
        let recovery = Recovery { nonce: ctx.rng.bits(), ..Recovery::default() };
        self.ask_states(ctx, recovery);
    }

    pub(super) fn ask_states(&mut self, ctx: &mut Ctx<'_>, recovery: Recovery) {
        ctx.ask_all(&recovery.question());
        self.recovery = Some(recovery);
    }

    /// There is a new map, under which other members may have to answer (M8).
    pub(super) fn restart_recovery(&mut self, ctx: &mut Ctx<'_>) {
        match self.recovery.as_ref().map(|recovery| recovery.disaster) {
            Some(true) => self.merge_disks(ctx),
            None if !self.take_recovered() => {}
            Some(false) | None => self.begin_recovery(ctx),
        }
    }

    pub(crate) const fn is_recovering(&self) -> bool {
        self.recovery.is_some() || self.recovered || self.disaster.is_under_way()
    }

    pub(super) fn ask_state(&mut self, ctx: &mut Ctx<'_>, peer: NodeId) {
        let question = self.recovery.as_ref().map(Recovery::question);
        // Databases 1 and 2 may still wait for a member that has recorded this node's loss.
        let question = question.or_else(|| self.recovered.then_some(Frame::Recover { nonce: 0 }));
        question.into_iter().for_each(|question| ctx.ask(peer, &question));
    }

    /// A member welcomes this node on a link on which it will be shown everything. A member that
    /// does not vote may have lost data. Then its earlier incarnations are declared over before it
    /// is shown anything, so that nothing that arrives too late for them is counted together with
    /// their acknowledgements.
    pub(crate) fn on_welcome(&mut self, ctx: &mut Ctx<'_>, from: NodeId, incarnation: u64) {
        if self.votes() && ctx.peers.get_mut(from).is_some_and(|peer| !peer.formed) {
            self.learn_loss(ctx, from, incarnation);
        }
    }

    /// Whether a member has durably recorded that acknowledgements of this node's earlier
    /// incarnations don't count.
    pub(crate) const fn has_recorded_loss(&self, member: NodeId) -> bool {
        self.loss_recorded_by.contains(member)
    }

    /// Members that have lost data since this was last asked, and whose present incarnation this
    /// node has not met.
    pub(crate) fn take_new_losses(&mut self) -> Votes {
        std::mem::take(&mut self.new_losses)
    }

    /// The link to a member is gone. If its answers count, recovery begins again with others.
    pub(super) fn on_source_lost(&mut self, ctx: &mut Ctx<'_>, peer: NodeId) {
        let Some(recovery) = &mut self.recovery else { return };
        recovery.states.remove(&peer);
        if !recovery.sources.contains(&peer) {
            return;
        }
        if recovery.disaster { self.merge_disks(ctx) } else { self.begin_recovery(ctx) }
    }

    /// A node that may have lost something asks for this node's state. First its earlier
    /// incarnations are declared over.
    pub(crate) fn on_recover(&mut self, ctx: &mut Ctx<'_>, from: NodeId, nonce: u64) {
        let incarnation = ctx.peers.get_mut(from).map_or(0, |peer| peer.cursor.incarnation);
        if !self.votes() {
            return;
        }
        self.learn_loss(ctx, from, incarnation);
        self.tell_state(ctx, from, nonce);
    }

    /// The same question in a disaster recovery start. Only nodes that don't vote answer it.
    pub(crate) fn on_gather(&self, ctx: &mut Ctx<'_>, from: NodeId, nonce: u64) {
        if !self.votes() {
            self.tell_state(ctx, from, nonce);
        }
    }

    fn tell_state(&self, ctx: &mut Ctx<'_>, from: NodeId, nonce: u64) {
        let wait = ctx.replica.group_commit.wait_for_all();
        let highest_before = self.disaster.highest_before();
        for first in (0..self.slots).step_by(STATE_SLOTS as usize) {
            let end = self.slots.min(first + STATE_SLOTS);
            let promised = |slot| highest_before.unwrap_or_else(|| self.acceptor.promised(slot));
            let ballots = (first..end).flat_map(|slot| promised(slot).to_bits().to_le_bytes());
            let (ballots, digests) = (&ballots.collect::<Vec<u8>>(), &ctx.digests(first..end));
            ctx.answer_when_durable(from, wait, &Frame::State { nonce, first, ballots, digests });
        }
    }

    /// Incarnations of a member before `incarnation` are over, and may have lost what they
    /// acknowledged. All peers are told, before anything that this node says later.
    pub(crate) fn learn_loss(&mut self, ctx: &mut Ctx<'_>, member: NodeId, incarnation: u64) {
        if member == self.me || planted(Mutant::NoIncarnationCheck) {
            return;
        }
        let known = self.known_losses.get(&member).copied().unwrap_or_default();
        if incarnation <= known || self.members.map().get(member).is_none() {
            return;
        }
        self.known_losses.insert(member, incarnation);
        reached(Hook::RecoveryLearnt);
        ctx.replica.group_commit.log_known(member, incarnation);
        self.leader.retract(member);
        self.follower_reads.retract(member);
        self.surveys.on_loss();
        self.sync.on_loss();
        self.tombstones.on_loss();
        for campaign in &mut self.campaigns {
            campaign.on_loss(member);
        }
        if let Some(peer) = ctx.peers.get_mut(member)
            && peer.peer_incarnation < incarnation
        {
            peer.votes = false;
            self.new_losses.add(member);
            // It may have been the only one that knew of this node (M8).
            self.on_source_lost(ctx, member);
        }
        for peer in ctx.peers.iter_mut() {
            peer.say(&Frame::Known { member, incarnation });
        }
        self.on_reach_changed(ctx);
    }

    /// A peer has introduced itself. It is told which incarnations are over before anything else.
    pub(crate) fn tell_known_losses(&self, ctx: &mut Ctx<'_>, to: NodeId) {
        let Some(peer) = ctx.peers.get_mut(to) else { return };
        for (&member, &incarnation) in &self.known_losses {
            peer.say(&Frame::Known { member, incarnation });
        }
    }

    /// Changes whenever another loss becomes known.
    pub(crate) fn losses(&self) -> u64 {
        self.known_losses.values().fold(0, |sum, incarnation| sum.wrapping_add(*incarnation))
    }

    /// Whether this incarnation of a member is known to be over, with a possible loss.
    pub(crate) fn has_known_loss(&self, member: NodeId, incarnation: u64) -> bool {
        self.known_losses.get(&member).is_some_and(|known| incarnation < *known)
    }

    /// Part of a member's promises and digests.
    pub(crate) fn on_state(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        (nonce, first): (u64, u32),
        ballots: &[u8],
        digests: &[u8],
    ) -> Option<()> {
        let disaster = self.recovery.as_ref().is_some_and(|recovery| recovery.disaster);
        if !disaster {
            // The member recorded the loss durably before it sent this.
            self.loss_recorded_by.add(from);
        }
        let Some(recovery) = self.recovery.as_mut().filter(|recovery| recovery.nonce == nonce)
        else {
            return Some(());
        };
        let state = recovery.states.entry(from).or_default();
        let (ballots, []) = ballots.as_chunks::<8>() else { return None };
        let (digests, []) = digests.as_chunks::<16>() else { return None };
        let fits = state.len() + ballots.len() <= self.slots as usize;
        if first as usize != state.len() || ballots.len() != digests.len() || !fits {
            return None;
        }
        let ballots = ballots.iter().map(|ballot| Ballot::from_bits(u64::from_le_bytes(*ballot)));
        state.extend(ballots.zip(digests.iter().map(|digest| u128::from_le_bytes(*digest))));
        self.maybe_recover_slots(ctx);
        Some(())
    }

    pub(super) fn maybe_recover_slots(&mut self, ctx: &mut Ctx<'_>) {
        let Some(recovery) = self.recovery.as_mut().filter(|recovery| !recovery.begun) else {
            return;
        };
        let whole = recovery.states.iter().filter(|(_, state)| state.len() == self.slots as usize);
        let sources: Vec<NodeId> = whole.map(|(member, _)| *member).collect();
        let quorums = self.quorums.off_by(1, planted(Mutant::RecoversFromFew));
        let covers = !recovery.disaster && quorums.is_covered(sources.iter().copied().collect());
        if covers || (recovery.disaster && sources.len() + 1 == self.members.len()) {
            recovery.begun = true;
            recovery.sources = sources;
            recovery.slots = (0..self.slots).collect();
            self.recover_slots(ctx);
        }
    }

    /// Begins as many slots as may be in progress.
    fn recover_slots(&mut self, ctx: &mut Ctx<'_>) {
        loop {
            let Some(recovery) = &mut self.recovery else { return };
            if recovery.under_way.len() >= WINDOW {
                return;
            }
            let Some(slot) = recovery.slots.pop_front() else { break };
            let (ours, mut work) = (ctx.digest(slot), SlotRecovery::default());
            // This node's own records count only if one of the sources has exactly the same.
            let (mut seen, mut ours_counts) = (vec![ours], false);
            for source in &recovery.sources {
                let told = recovery.states.get(source).and_then(|state| state.get(slot as usize));
                let (promised, digest) = told.copied().unwrap_or_default();
                if !planted(Mutant::RecoveryDropsPromise) {
                    self.acceptor.raise(slot, promised);
                }
                ours_counts |= digest == ours;
                if !seen.contains(&digest) {
                    seen.push(digest);
                    work.listing.insert(*source);
                }
            }
            if ours_counts || recovery.disaster || planted(Mutant::RecoveryKeepsDisk) {
                for (key, version) in own_versions(&ctx.replica.store, slot) {
                    work.newest.insert(key, (version, None));
                }
            }
            for source in &work.listing {
                ctx.ask(*source, &Frame::Pull { ballot: Ballot::NONE, slot, cursor: (0, 0) });
            }
            let listed = work.listing.is_empty();
            recovery.under_way.insert(slot, work);
            if listed {
                self.fetch_slot(ctx, slot);
            }
        }
        self.maybe_recovered(ctx);
    }

    /// Part of a source's versions in a slot.
    pub(super) fn on_recovery_versions(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        slot: u32,
        next: Option<(u64, u64)>,
        entries: Vec<(Version, &[u8])>,
    ) {
        let Some(recovery) = &mut self.recovery else { return };
        let Some(work) = recovery.under_way.get_mut(&slot) else { return };
        if !work.listing.contains(&from) {
            return;
        }
        for (version, key) in entries {
            let newest = work.newest.entry(key.into()).or_insert((Version::NONE, None));
            if version > newest.0 {
                *newest = (version, Some(from));
            }
        }
        if let Some(cursor) = next {
            ctx.ask(from, &Frame::Pull { ballot: Ballot::NONE, slot, cursor });
            return;
        }
        work.listing.remove(&from);
        if work.listing.is_empty() {
            self.fetch_slot(ctx, slot);
            self.recover_slots(ctx);
        }
    }

    /// All sources have listed their versions of a slot: removes what none of them has, and
    /// requests what is missing.
    fn fetch_slot(&mut self, ctx: &mut Ctx<'_>, slot: u32) {
        let Some(recovery) = &mut self.recovery else { return };
        let Some(work) = recovery.under_way.get_mut(&slot) else { return };
        for (key, version) in own_versions(&ctx.replica.store, slot) {
            match work.newest.get_mut(&key) {
                // The same version is the same record (I1), which need not be sent.
                Some((newest, holder)) if *newest == version => *holder = None,
                Some((newest, _)) if *newest > version => {}
                Some(_) | None => {
                    reached(Hook::RecoveryRemoved);
                    ctx.replica.remove(Db::STRONG, &key, version);
                }
            }
        }
        let mut wanted: BTreeMap<NodeId, Vec<Box<[u8]>>> = BTreeMap::new();
        for (key, (_, holder)) in &work.newest {
            if let Some(holder) = holder {
                wanted.entry(*holder).or_default().push(key.clone());
            }
        }
        work.missing = wanted.values().map(Vec::len).sum();
        for (from, keys) in wanted {
            work.awaited.insert(from, keys.len());
            fetch(ctx, from, (Ballot::NONE, slot), &keys);
        }
        if work.missing == 0 {
            recovery.under_way.remove(&slot);
        }
    }

    pub(super) fn on_recovery_records(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        slot: u32,
        records: &[u8],
    ) -> Option<()> {
        let Some(recovery) = &mut self.recovery else { return Some(()) };
        let Some(work) = recovery.under_way.get_mut(&slot) else { return Some(()) };
        let mut came = 0;
        for bytes in wire::records(records) {
            let bytes = bytes?;
            came += 1;
            if bytes.is_empty() {
                // It was a tombstone that has been removed since.
                continue;
            }
            let record = Record::decode(bytes).ok().filter(|record| record.db == Db::STRONG)?;
            if Slot::of(record.key, self.slots) != Slot(slot) {
                return None;
            }
            // What was accepted there had been promised.
            self.acceptor.raise(slot, record.version.ballot());
            ctx.replica.accept(&record);
        }
        let awaited = work.awaited.get_mut(&from)?;
        *awaited = awaited.checked_sub(came)?;
        work.missing = work.missing.checked_sub(came)?;
        if work.missing == 0 {
            let work = recovery.under_way.remove(&slot).unwrap_or_default();
            drop_outdated(ctx, &work);
            self.recover_slots(ctx);
        }
        Some(())
    }

    /// Once all slots are done, marks everything as copied and logs that.
    fn maybe_recovered(&mut self, ctx: &mut Ctx<'_>) {
        let done = self.recovery.as_ref().is_some_and(|recovery| {
            recovery.begun && recovery.slots.is_empty() && recovery.under_way.is_empty()
        });
        let Some(recovery) = self.recovery.take_if(|_| done) else { return };
        if recovery.disaster {
            return self.finish_merge(ctx);
        }
        reached(Hook::Recovered);
        let all = SlotSet::full(self.slots);
        self.acceptor.set_copied(&all, true);
        ctx.replica.group_commit.log_copied(&all, true);
        let mut entries = Vec::new();
        self.acceptor.log(&mut entries);
        ctx.replica.group_commit.log_entries(&entries);
        self.recovered = true;
    }

    pub(crate) const fn is_recovered(&self) -> bool {
        self.recovered
    }

    /// Whether recovery is complete, but not logged yet. True once.
    pub(crate) fn take_recovered(&mut self) -> bool {
        std::mem::take(&mut self.recovered)
    }
}

/// Removes records of which a source has listed a newer version that did not arrive. That one is
/// gone for good, and this node's is older.
fn drop_outdated(ctx: &mut Ctx<'_>, work: &SlotRecovery) {
    let shown = work.newest.iter().filter(|(_, (_, holder))| holder.is_some());
    for (key, (newest, _)) in shown {
        let held = ctx.replica.store.get(Db::STRONG, key).map(|record| record.version);
        if let Some(version) = held.filter(|version| version < newest) {
            reached(Hook::RecoveryRemoved);
            ctx.replica.remove(Db::STRONG, key, version);
        }
    }
}

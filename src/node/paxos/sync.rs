//! Which slots are synced under a map that changes the members (M5 and M6 of `docs/reconfiguration.md`).
//!
//! With each survey a leader asks again for promises of the ballots that it has. That deposes nobody. The request
//! leaves before the stream, so a member that answers both has promised before it compared.

use std::collections::BTreeMap;

use crate::{ctx::Ctx, paxos::Paxos, wire::Frame};
use base::{
    members::{Map, Member, Votes},
    record::{Ballot, NodeId},
    slot::SlotSet,
};
use log::Batch;

#[derive(Clone, Debug, Hash)]
pub(crate) struct SlotSync {
    /// By this node. That stays true whoever leads them later.
    pub(crate) synced: SlotSet,
    /// The learners that stay.
    joining: Votes,
    /// The id of the last request for promises.
    id: u64,
    /// This node's own copy counts when this is durable.
    own: Option<Batch>,
    /// By slot of the survey in progress.
    answers: BTreeMap<u32, Answers>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Answers {
    ballot: Ballot,
    equal: Votes,
    promised: Votes,
}

impl SlotSync {
    pub(super) fn new(map: &Map, slots: u32) -> Self {
        let joining = map.those(Member::joins).collect();
        Self { synced: SlotSet::new(slots), joining, id: 0, own: None, answers: BTreeMap::new() }
    }

    pub(super) fn on_equal(&mut self, from: NodeId, slot: u32) {
        if let Some(answers) = self.answers.get_mut(&slot) {
            answers.equal.add(from);
        }
    }

    /// Returns the slots that were refused.
    pub(super) fn on_promise(
        &mut self,
        from: NodeId,
        (id, ballot): (u64, Ballot),
        granted: &SlotSet,
    ) -> Vec<u32> {
        let mut refused = Vec::new();
        let asked = self.answers.iter_mut().take_while(|_| id == self.id);
        for (slot, answers) in asked.filter(|(_, answers)| answers.ballot == ballot) {
            if granted.contains(*slot) {
                answers.promised.add(from);
            } else {
                refused.push(*slot);
            }
        }
        refused
    }

    /// A member may have lost what it has shown (M8).
    pub(super) fn on_loss(&mut self) {
        self.answers.clear();
    }
}

impl Paxos {
    /// A survey begins.
    pub(super) fn begin_sync(&mut self, ctx: &mut Ctx<'_>) {
        self.count_synced(ctx);
        self.sync.answers.clear();
        if !self.members.map().is_changing() || !ctx.peers.voting().includes(self.sync.joining) {
            return;
        }
        self.last_campaign += 1;
        let (id, own) = (self.last_campaign, Votes::from_iter([self.me]));
        (self.sync.id, self.sync.own) = (id, ctx.replica.group_commit.wait_for_all());
        for (ballot, mut slots) in self.led_by_ballot() {
            slots.subtract(&self.sync.synced);
            if slots.is_empty() {
                continue;
            }
            let decided = slots.iter().filter(|slot| self.leader.undecided(*slot, 1).is_empty());
            self.sync
                .answers
                .extend(decided.map(|slot| (slot, Answers { ballot, equal: own, promised: own })));
            ctx.ask_all(&Frame::Prepare { id, ballot, slots: &slots.to_vec() });
            self.survey_soon(ctx.now.mono);
        }
    }

    pub(crate) fn count_synced(&mut self, ctx: &Ctx<'_>) {
        let (SlotSync { synced, joining, own, answers, .. }, quorums) =
            (&mut self.sync, self.quorums);
        if own.is_some_and(|batch| !ctx.replica.group_commit.is_durable(batch)) {
            return;
        }
        for (slot, Answers { equal, promised, .. }) in answers {
            if quorums.is_met(equal.among(*promised)) && equal.includes(*joining) {
                synced.insert(*slot);
            }
        }
    }
}

//! Who leads which slot, as far as this node has heard, and when it stands for election.
//!
//! Each leader tells every peer on its own link which slots it leads, so a claim ends with that
//! link. Of two claims the higher ballot counts. For a slot that nobody claims, members stand in an
//! order of preference (rendezvous hashing, Thaler and Ravishankar 1996), each a little later than
//! the one before, so that usually only one does.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    ctx::Ctx,
    paxos::Paxos,
    peers::{Peers, inbound::Hangup},
    wire,
};
use base::{
    record::{Ballot, NodeId},
    slot::SlotSet,
    time::{Instant, Millis},
};

/// By how much each member stands later than the one before it, and the most that chance adds.
pub(crate) const RANK_DELAY: Millis = Millis(20);

#[derive(Clone, Debug, Hash)]
pub(crate) struct Leadership {
    me: NodeId,
    /// The members that may lead, and whether this node is one.
    candidates: Vec<NodeId>,
    pub(super) is_candidate: bool,
    /// By slot, then by rank.
    order: Vec<NodeId>,
    /// By member.
    claims: BTreeMap<NodeId, Vec<(Ballot, SlotSet)>>,
    /// By slot.
    leaders: Vec<Option<NodeId>>,
    leaderless: SlotSet,
    /// By slot: this node does not stand before, and later according to its rank.
    not_before: Vec<Instant>,
    /// By slot: until then a candidate that has made itself known is left alone.
    candidate_until: Vec<Instant>,
    /// When this node next stands for a slot.
    due_at: Option<Instant>,
}

impl Leadership {
    pub(crate) fn new(
        me: NodeId,
        candidates: Vec<NodeId>,
        slots: u32,
        seed: u64,
        from: Instant,
    ) -> Self {
        let order = (0..slots).flat_map(|slot| order_of(slot, &candidates, seed)).collect();
        Self {
            me,
            is_candidate: candidates.contains(&me),
            candidates,
            order,
            claims: BTreeMap::new(),
            leaders: vec![None; slots as usize],
            leaderless: SlotSet::full(slots),
            not_before: vec![from; slots as usize],
            candidate_until: vec![Instant::ZERO; slots as usize],
            due_at: None,
        }
    }

    pub(crate) fn set_candidates(&mut self, candidates: Vec<NodeId>, seed: u64) {
        if candidates != self.candidates {
            self.order = (0..self.leaders.len() as u32)
                .flat_map(|slot| order_of(slot, &candidates, seed))
                .collect();
            (self.is_candidate, self.candidates) = (candidates.contains(&self.me), candidates);
        }
    }

    pub(crate) fn leader(&self, slot: u32) -> Option<NodeId> {
        self.leaders.get(slot as usize).copied().flatten()
    }

    pub(crate) const fn leaderless(&self) -> &SlotSet {
        &self.leaderless
    }

    /// The member that leads a slot when all are up.
    pub(crate) fn preferred(&self, slot: u32) -> NodeId {
        self.order.get(slot as usize * self.candidates.len()).copied().unwrap_or(self.me)
    }

    /// The first of these members in the slot's order of preference.
    pub(crate) fn first_of(&self, slot: u32, among: &[NodeId]) -> Option<NodeId> {
        let first = slot as usize * self.candidates.len();
        let order = self.order.get(first..first + self.candidates.len()).unwrap_or_default();
        order.iter().copied().find(|node| among.contains(node))
    }

    /// Replaces all claims of a member.
    pub(crate) fn claim(&mut self, now: Instant, node: NodeId, claims: Vec<(Ballot, SlotSet)>) {
        self.claims.insert(node, claims);
        self.claims.retain(|_, claims| !claims.is_empty());
        self.repropose(now);
    }

    /// Adds one slot to the claims of a member, at the cost of that slot alone.
    pub(crate) fn add_claim(&mut self, now: Instant, node: NodeId, ballot: Ballot, slot: u32) {
        let claims = self.claims.entry(node).or_default();
        match claims.iter_mut().find(|(known, _)| *known == ballot) {
            Some((_, slots)) => {
                slots.insert(slot);
            }
            None => {
                let slots = self.leaders.len() as u32;
                claims.push((ballot, SlotSet::of(slots, [slot])));
            }
        }
        let all = self
            .claims
            .iter()
            .flat_map(|(node, claims)| claims.iter().map(move |claim| (*node, claim)));
        let of_slot = all.filter(|(_, (_, slots))| slots.contains(slot));
        let best = of_slot.max_by_key(|(_, (ballot, _))| *ballot);
        self.set_leader(now, slot, best.map(|(node, _)| node));
    }

    /// A candidate is active in these slots: it gets time before this node stands for them.
    pub(crate) fn leave_to_candidate(
        &mut self,
        slots: impl IntoIterator<Item = u32>,
        until: Instant,
    ) {
        for slot in slots {
            self.postpone([slot], until);
            if let Some(given) = self.candidate_until.get_mut(slot as usize) {
                *given = until;
            }
        }
    }

    /// Nobody is left time in these slots any longer.
    pub(crate) fn stop_waiting(&mut self, slots: impl Iterator<Item = u32>, now: Instant) {
        for slot in slots {
            for times in [&mut self.not_before, &mut self.candidate_until] {
                times[slot as usize] = times[slot as usize].min(now);
            }
        }
    }

    pub(crate) fn has_candidate(&self, slot: u32, now: Instant) -> bool {
        self.candidate_until.get(slot as usize).is_some_and(|until| *until > now)
    }

    /// This node does not stand for these slots before `until`.
    pub(crate) fn postpone(&mut self, slots: impl IntoIterator<Item = u32>, until: Instant) {
        for slot in slots {
            if let Some(from) = self.not_before.get_mut(slot as usize) {
                *from = until.max(*from);
            }
        }
    }

    pub(crate) const fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Computes when to stand next, leaving out `busy` slots. Members that are not `connected` are
    /// skipped in the order of preference.
    pub(crate) fn reschedule(
        &mut self,
        jitter: Millis,
        busy: impl Fn(u32) -> bool,
        connected: impl Fn(NodeId) -> bool,
    ) {
        let open = self.leaderless.iter().filter(|slot| !busy(*slot));
        self.due_at = open.map(|slot| self.due(slot, jitter, &connected)).min();
    }

    /// The slots to stand for now.
    pub(crate) fn due_slots(
        &self,
        now: Instant,
        jitter: Millis,
        busy: impl Fn(u32) -> bool,
        connected: impl Fn(NodeId) -> bool,
    ) -> SlotSet {
        let due = |slot: &u32| !busy(*slot) && self.due(*slot, jitter, &connected) <= now;
        SlotSet::of(self.leaders.len() as u32, self.leaderless.iter().filter(due))
    }

    fn due(&self, slot: u32, jitter: Millis, connected: &impl Fn(NodeId) -> bool) -> Instant {
        let first = slot as usize * self.candidates.len();
        let order = self.order.get(first..first + self.candidates.len()).unwrap_or_default();
        let before = order.iter().take_while(|node| **node != self.me);
        let rank = before.filter(|node| connected(**node)).count() as u64;
        let from = self.not_before.get(slot as usize).copied().unwrap_or_default();
        from + Millis(rank * RANK_DELAY.0 + jitter.0)
    }

    /// Finds the leader of every slot among all claims.
    fn repropose(&mut self, now: Instant) {
        let mut best: Vec<(Ballot, Option<NodeId>)> =
            vec![(Ballot::NONE, None); self.leaders.len()];
        for (node, claims) in &self.claims {
            for (ballot, slots) in claims {
                for slot in slots.iter() {
                    if let Some(best) = best.get_mut(slot as usize).filter(|b| b.0 < *ballot) {
                        *best = (*ballot, Some(*node));
                    }
                }
            }
        }
        for (slot, (_, leader)) in best.into_iter().enumerate() {
            self.set_leader(now, slot as u32, leader);
        }
    }

    fn set_leader(&mut self, now: Instant, slot: u32, leader: Option<NodeId>) {
        let Some(place) = self.leaders.get_mut(slot as usize) else { return };
        if place.is_some()
            && leader.is_none()
            && let Some(from) = self.not_before.get_mut(slot as usize)
        {
            *from = now.max(*from);
        }
        *place = leader;
        if leader.is_some() {
            self.leaderless.remove(slot);
        } else {
            self.leaderless.insert(slot);
        }
    }
}

/// Whether a member can be given slots: it votes, is in reach, and its clock is not wrong.
pub(super) fn can_lead(peers: &Peers, member: NodeId) -> bool {
    let mut all = peers.iter();
    all.any(|peer| peer.id == member && peer.is_candidate && peer.votes_in_reach())
        && !peers.clock.is_wrong_at(member)
}

/// The order in which members are to lead a slot; the same on all nodes.
fn order_of(slot: u32, candidates: &[NodeId], seed: u64) -> Vec<NodeId> {
    let weight = |node: &NodeId| {
        let [a, b, c, d] = slot.to_le_bytes();
        let [e, f] = node.0.to_le_bytes();
        xxh3_64_with_seed(&[a, b, c, d, e, f], seed)
    };
    let mut nodes = candidates.to_vec();
    nodes.sort_by_key(weight);
    nodes
}

impl Paxos {
    /// A leader that has missed an election would otherwise find out only by a request that fails.
    pub(super) fn step_down_where_deposed(&mut self, ctx: &mut Ctx<'_>) {
        let deposed = self.led().iter().filter(|slot| self.leader_of(*slot) != Some(self.me));
        self.step_down(ctx, &SlotSet::of(self.slots, deposed));
    }

    pub(crate) fn on_lead(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        entries: &[u8],
    ) -> Result<(), Hangup> {
        let mut claims = Vec::new();
        for entry in wire::leads(entries) {
            let (ballot, slots) = entry.ok_or(Hangup::Unexpected)?;
            self.highest = self.highest.max(ballot);
            claims.push((ballot, self.set(slots)?));
        }
        self.leadership.claim(ctx.now.mono, from, claims);
        self.step_down_where_deposed(ctx);
        self.try_parked(ctx);
        self.reschedule(ctx);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(slots: &[u32]) -> SlotSet {
        SlotSet::of(8, slots.iter().copied())
    }

    #[test]
    fn the_higher_ballot_counts_and_a_claim_ends_with_its_link() {
        let at = Instant::from_micros;
        let mut leadership = Leadership::new(NodeId(0), (0..3).map(NodeId).collect(), 8, 1, at(0));
        let (low, high) = (Ballot::new(1, NodeId(1)), Ballot::new(2, NodeId(2)));
        leadership.claim(at(1), NodeId(1), vec![(low, set(&[0, 1]))]);
        leadership.claim(at(2), NodeId(2), vec![(high, set(&[1, 2]))]);
        assert_eq!(
            [0, 1, 2, 3].map(|slot| leadership.leader(slot).map(|node| node.0)),
            [Some(1), Some(2), Some(2), None]
        );
        leadership.add_claim(at(2), NodeId(0), low, 3);
        leadership.add_claim(at(2), NodeId(0), low, 2);
        assert_eq!(
            [2, 3].map(|slot| leadership.leader(slot).map(|node| node.0)),
            [Some(2), Some(0)]
        );
        leadership.claim(at(3), NodeId(0), Vec::new());
        leadership.claim(at(3), NodeId(2), Vec::new());
        assert_eq!([1, 2].map(|slot| leadership.leader(slot).map(|node| node.0)), [Some(1), None]);
        assert_eq!(leadership.leaderless().len(), 6);
    }

    #[test]
    fn members_stand_one_after_the_other_and_absent_ones_are_passed_over() {
        let mut leadership =
            Leadership::new(NodeId(0), (0..3).map(NodeId).collect(), 8, 1, Instant::ZERO);
        let rank = (0..8).map(|slot| {
            order_of(slot, &(0..3).map(NodeId).collect::<Vec<_>>(), 1).iter().position(|n| n.0 == 0)
        });
        let ranks: Vec<u64> = rank.map(|rank| rank.expect("a member") as u64).collect();
        let all = |_| true;
        for slot in 0..8 {
            let due = leadership.due(slot, Millis(3), &all);
            assert_eq!(due, Instant::ZERO + Millis(3 + ranks[slot as usize] * RANK_DELAY.0));
            assert_eq!(leadership.due(slot, Millis(0), &|_| false), Instant::ZERO);
        }
        leadership.reschedule(Millis(0), |_| false, all);
        assert_eq!(
            leadership.due_at(),
            Some(Instant::ZERO + Millis(RANK_DELAY.0 * ranks.iter().min().expect("8")))
        );
        leadership.postpone(0..7, Instant::ZERO + Millis(500));
        let due = leadership.due_slots(Instant::ZERO + Millis(100), Millis(0), |_| false, all);
        assert_eq!(due, set(&[7]));
        assert!(
            leadership.due_slots(Instant::ZERO + Millis(900), Millis(0), |_| true, all).is_empty()
        );
        assert!((0..8).all(|slot| !leadership.has_candidate(slot, Instant::ZERO)), "nobody stands");
        let until = Instant::ZERO + Millis(600);
        leadership.leave_to_candidate([7], until);
        let shown = |at| [6, 7].map(|slot| leadership.has_candidate(slot, at));
        assert_eq!((shown(Instant::ZERO), shown(until)), ([false, true], [false, false]));
        let due =
            leadership.due_slots(Instant::ZERO + Millis(550), Millis(0), |_| false, |_| false);
        assert!(due.contains(6) && !due.contains(7), "others give it time too");
    }

    #[test]
    fn slots_are_spread_evenly() {
        let leadership =
            Leadership::new(NodeId(0), (0..3).map(NodeId).collect(), 16_384, 7, Instant::ZERO);
        let mut counts = [0_i32; 3];
        (0..16_384).for_each(|slot| counts[leadership.preferred(slot).index()] += 1);
        assert!(counts.iter().all(|count| (count - 5461).abs() < 300), "{counts:?}");
    }
}

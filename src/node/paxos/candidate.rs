//! The candidate: how this node becomes the leader of slots without one
//! (`docs/protocol.md#elections`).
//!
//! ```text
//!   pre-vote   would a majority promise?             no: retry later, no leader is disturbed
//!   promise    to this node itself, durably
//!   prepare    ask all members for their promises    q promises of a slot: compare its digests
//!   pull       keys and versions, if digests differ  versions differ: the key is undecided
//!   fetch      records newer than this node's
//!   win        slot by slot
//! ```
//!
//! One campaign covers many slots with one ballot above all their promises: one message, one log
//! entry, one sync. What is requested from a member at a time is bounded.

use std::collections::{BTreeMap, BTreeSet};

use crate::paxos::undecided::Undecided;
use base::{
    members::{Quorums, Votes},
    record::{Ballot, Db, NodeId, Record, Version},
    slot::{Slot, SlotSet},
    time::Instant,
};
use data::store::{PageCursor, Store};
use log::Batch;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Campaign {
    pub(crate) id: u64,
    pub(crate) ballot: Ballot,
    /// Not won yet.
    pub(crate) slots: SlotSet,
    pub(crate) stage: Stage,
    /// The campaign is given up then.
    pub(crate) until: Instant,
    /// Who would promise which slots.
    pre_votes: Vec<(NodeId, SlotSet)>,
    /// Who refused which slots.
    refused: Vec<(NodeId, SlotSet)>,
    /// By slot that at least one member has promised.
    slot_promises: BTreeMap<u32, SlotPromises>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    PreVoting,
    /// This node's own promise must become durable, with this batch.
    Promising(Batch),
    Preparing,
}

/// The promises of one slot.
#[derive(Clone, Debug, Default, Hash)]
struct SlotPromises {
    promises: Vec<Promise>,
    /// Keys of which another member has a newer record than this node.
    newer: BTreeMap<Box<[u8]>, Newer>,
    fetching: bool,
}

#[derive(Clone, Debug, Hash)]
struct Promise {
    from: NodeId,
    /// The member's records are copies, and no evidence that anything was accepted.
    copied: bool,
    listing: Listing,
}

/// What a member that promised has in the slot.
#[derive(Clone, Debug, Hash)]
enum Listing {
    /// The same digest as this node.
    Same,
    /// Some of its keys and versions.
    Partial(BTreeMap<Box<[u8]>, Version>),
    /// All of its keys and versions.
    Whole(BTreeMap<Box<[u8]>, Version>),
}

#[derive(Clone, Debug, Hash)]
struct Newer {
    version: Version,
    from: NodeId,
    record: Option<Box<[u8]>>,
}

/// What the election in a slot needs next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Next {
    /// Newer records, from these members.
    Fetch(Vec<(NodeId, Vec<Box<[u8]>>)>),
    /// Answers that have not arrived.
    Wait,
    /// Nothing: the slot is won, with these undecided keys.
    Won(Undecided),
}

impl Campaign {
    /// Whether it has asked for promises in any of these slots.
    pub(crate) fn has_prepared(&self, slots: &SlotSet) -> bool {
        let mut shared = self.slots.clone();
        shared.intersect_with(slots);
        self.stage != Stage::PreVoting && !shared.is_empty()
    }

    /// Begins with the pre-vote, in which this node has its own vote.
    pub(crate) fn new(id: u64, me: NodeId, slots: SlotSet, until: Instant) -> Self {
        Self {
            id,
            ballot: Ballot::NONE,
            pre_votes: vec![(me, slots.clone())],
            refused: Vec::new(),
            slots,
            stage: Stage::PreVoting,
            until,
            slot_promises: BTreeMap::new(),
        }
    }

    pub(crate) fn on_pre_voted(&mut self, from: NodeId, mut slots: SlotSet) {
        slots.intersect_with(&self.slots);
        if self.pre_votes.iter().all(|(known, _)| *known != from) {
            self.pre_votes.push((from, slots));
        }
    }

    /// The slots that a majority would promise.
    pub(crate) fn pre_voted_slots(&self, quorums: Quorums) -> SlotSet {
        let mut backed = self.slots.clone();
        for slot in self.slots.iter() {
            if !quorums.is_met(with_slot(&self.pre_votes, slot)) {
                backed.remove(slot);
            }
        }
        backed
    }

    /// How many members have answered the pre-vote, this one included.
    pub(crate) const fn pre_vote_answers(&self) -> usize {
        self.pre_votes.len()
    }

    /// Begins phase 1. This node's own promise is durable with `batch`.
    pub(crate) fn start_election(&mut self, slots: SlotSet, ballot: Ballot, batch: Batch) {
        (self.slots, self.ballot) = (slots, ballot);
        self.stage = Stage::Promising(batch);
    }

    /// A member has promised the `granted` slots and refused the others. Returns the slots that
    /// can't be won any more if only `reached` members are in reach.
    pub(crate) fn on_refused(
        &mut self,
        from: NodeId,
        granted: &SlotSet,
        quorums: Quorums,
        reached: Votes,
    ) -> SlotSet {
        let mut refused = self.slots.clone();
        refused.subtract(granted);
        self.refused.retain(|(known, _)| *known != from);
        let mut lost = refused.clone();
        self.refused.push((from, refused));
        for slot in self.slots.iter() {
            if quorums.is_met(reached.without(with_slot(&self.refused, slot))) {
                lost.remove(slot);
            }
        }
        lost
    }

    /// A slot is won, or lost to a higher ballot.
    pub(crate) fn lose(&mut self, slot: u32) {
        self.slots.remove(slot);
        self.slot_promises.remove(&slot);
    }

    /// A member promises a slot. Returns whether its keys and versions must be pulled. Promises
    /// beyond a majority are not used.
    pub(crate) fn on_promise(
        &mut self,
        slot: u32,
        from: NodeId,
        copied: bool,
        same: bool,
        quorums: Quorums,
    ) -> bool {
        let poll = self.slot_promises.entry(slot).or_default();
        let promised = poll.promised();
        // The first one is this node's own, which may be a learner's.
        let counts = poll.promises.is_empty() || quorums.voters().without(promised).contains(from);
        if !counts || quorums.is_met(promised) {
            return false;
        }
        let listing = if same { Listing::Same } else { Listing::Partial(BTreeMap::new()) };
        poll.promises.push(Promise { from, copied, listing });
        !same
    }

    /// The link to a member is gone. If it had not listed everything its promise does not count,
    /// and another member's can take its place.
    pub(crate) fn on_lost(&mut self, from: NodeId) {
        for poll in self.slot_promises.values_mut() {
            poll.promises.retain(|promise| {
                promise.from != from || !matches!(promise.listing, Listing::Partial(_))
            });
            poll.newer.retain(|_, newer| newer.from != from || newer.record.is_some());
            poll.fetching = false;
        }
    }

    /// Promises of a member's earlier incarnations no longer count.
    pub(crate) fn on_loss(&mut self, member: NodeId) {
        for poll in self.slot_promises.values_mut() {
            poll.promises.retain(|promise| promise.from != member);
        }
    }

    /// Part of a member's keys and versions in a slot; `last` if there are no more.
    pub(crate) fn on_versions<'k>(
        &mut self,
        slot: u32,
        from: NodeId,
        entries: impl Iterator<Item = (Version, &'k [u8])>,
        last: bool,
    ) {
        let Some(poll) = self.slot_promises.get_mut(&slot) else { return };
        let Some(promise) = poll.promises.iter_mut().find(|promise| promise.from == from) else {
            return;
        };
        let Listing::Partial(listed) = &mut promise.listing else { return };
        listed.extend(entries.map(|(version, key)| (Box::from(key), version)));
        if last {
            promise.listing = Listing::Whole(std::mem::take(listed));
        }
    }

    pub(crate) fn on_record(&mut self, slot: u32, from: NodeId, record: &Record<'_>, bytes: &[u8]) {
        let Some(poll) = self.slot_promises.get_mut(&slot) else { return };
        if let Some(newer) = poll.newer.get_mut(record.key)
            && newer.from == from
            && newer.version == record.version
        {
            newer.record = Some(bytes.into());
        }
    }

    /// `store` is this node's own table. Nothing is written in the slot meanwhile, because this
    /// node's promise refuses all other leaders.
    pub(crate) fn next(&mut self, slot: u32, quorums: Quorums, store: &Store) -> Next {
        let Some(poll) = self.slot_promises.get_mut(&slot) else { return Next::Wait };
        let partial = |promise: &Promise| matches!(promise.listing, Listing::Partial(_));
        if !quorums.is_met(poll.promised()) || poll.promises.iter().any(partial) {
            return Next::Wait;
        }
        let copied = poll.promises.iter().any(|promise| promise.copied);
        let same = poll.promises.iter().all(|promise| matches!(promise.listing, Listing::Same));
        if same && !copied {
            return Next::Won(Undecided::default());
        }
        let own = own_versions(store, slot);
        if !poll.fetching {
            poll.fetching = true;
            let wanted = poll.newest_elsewhere(&own);
            if !wanted.is_empty() {
                return Next::Fetch(wanted);
            }
        }
        if poll.newer.values().any(|newer| newer.record.is_none()) {
            return Next::Wait;
        }
        Next::Won(poll.undecided(&own, copied))
    }
}

/// The members that have named a slot.
fn with_slot(answers: &[(NodeId, SlotSet)], slot: u32) -> Votes {
    answers.iter().filter(|(_, slots)| slots.contains(slot)).map(|(from, _)| *from).collect()
}

impl SlotPromises {
    fn promised(&self) -> Votes {
        self.promises.iter().map(|promise| promise.from).collect()
    }

    /// Finds the records newer than this node's, and who has them.
    fn newest_elsewhere(
        &mut self,
        own: &BTreeMap<Box<[u8]>, Version>,
    ) -> Vec<(NodeId, Vec<Box<[u8]>>)> {
        for promise in &self.promises {
            let Listing::Whole(listed) = &promise.listing else { continue };
            for (key, version) in listed {
                let ours = own.get(key).copied().unwrap_or(Version::NONE);
                let known = self.newer.get(key).map_or(ours, |newer| newer.version);
                if *version > known {
                    let newer = Newer { version: *version, from: promise.from, record: None };
                    self.newer.insert(key.clone(), newer);
                }
            }
        }
        let mut wanted: BTreeMap<NodeId, Vec<Box<[u8]>>> = BTreeMap::new();
        for (key, newer) in self.newer.iter().filter(|(_, newer)| newer.record.is_none()) {
            wanted.entry(newer.from).or_default().push(key.clone());
        }
        wanted.into_iter().collect()
    }

    /// The keys of which the promises don't all show the same version, or all keys if one has only
    /// copies.
    fn undecided(&mut self, own: &BTreeMap<Box<[u8]>, Version>, copied: bool) -> Undecided {
        let lists = self.promises.iter().map(|promise| match &promise.listing {
            Listing::Whole(listed) => listed,
            Listing::Partial(_) | Listing::Same => own,
        });
        let lists: Vec<_> = lists.collect();
        let keys: BTreeSet<&Box<[u8]>> = lists.iter().flat_map(|list| list.keys()).collect();
        let mut undecided = BTreeMap::new();
        for key in keys {
            let mut versions = lists.iter().map(|list| list.get(key));
            let first = versions.next().flatten();
            if copied || versions.any(|version| version != first) {
                let newest = self.newer.get_mut(key).and_then(|newer| newer.record.take());
                undecided.insert(key.clone(), newest);
            }
        }
        Undecided::new(undecided, copied)
    }
}

/// This node's versions of the keys of a slot.
pub(super) fn own_versions(store: &Store, slot: u32) -> BTreeMap<Box<[u8]>, Version> {
    let mut versions = BTreeMap::new();
    store.page(Db::STRONG, Slot(slot), PageCursor::default(), |record| {
        versions.insert(record.key.into(), record.version);
        true
    });
    versions
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUORUM: Quorums = Quorums::any(2, 3);
    const ME: NodeId = NodeId(0);
    const PEER: NodeId = NodeId(1);

    fn record(key: &'static [u8], ballot: u64, seq: u64) -> Record<'static> {
        let version = Version::accepted(Ballot::new(ballot, ME), seq);
        Record { db: Db::STRONG, key, version, expires_at_ms: None, value: Some(b"v") }
    }

    fn campaign(store: &Store) -> Campaign {
        let slots = SlotSet::full(store.slots());
        let mut campaign = Campaign::new(1, ME, slots.clone(), Instant::ZERO);
        campaign.on_pre_voted(PEER, slots);
        campaign.start_election(campaign.pre_voted_slots(QUORUM), Ballot::new(9, ME), Batch(1));
        campaign
    }

    #[test]
    fn it_stands_only_where_a_majority_would_promise() {
        let mut campaign = Campaign::new(1, ME, SlotSet::full(3), Instant::ZERO);
        let backed = SlotSet::of(3, [1]);
        campaign.on_pre_voted(PEER, backed.clone());
        campaign.on_pre_voted(PEER, SlotSet::full(3));
        assert_eq!(campaign.pre_voted_slots(QUORUM), backed);
        assert!(campaign.pre_voted_slots(Quorums::any(3, 3)).is_empty());
    }

    #[test]
    fn a_pre_vote_is_no_request_for_promises() {
        let [first, second] = [0, 1].map(|slot| SlotSet::of(3, [slot]));
        let mut campaign = Campaign::new(1, ME, SlotSet::full(3), Instant::ZERO);
        campaign.on_pre_voted(PEER, first.clone());
        assert!(!campaign.has_prepared(&first), "only a pre-vote");
        campaign.start_election(campaign.pre_voted_slots(QUORUM), Ballot::new(9, ME), Batch(1));
        assert!(campaign.has_prepared(&first) && campaign.has_prepared(&SlotSet::full(3)));
        assert!(!campaign.has_prepared(&second));
    }

    #[test]
    fn equal_tables_are_won_at_once() {
        let store = Store::new(1, 0, 0);
        let mut campaign = campaign(&store);
        assert!(!campaign.on_promise(0, ME, false, true, QUORUM));
        assert_eq!(campaign.next(0, QUORUM, &store), Next::Wait);
        assert!(!campaign.on_promise(0, PEER, false, true, QUORUM));
        assert_eq!(campaign.next(0, QUORUM, &store), Next::Won(Undecided::default()));
    }

    #[test]
    fn a_key_with_different_versions_is_undecided_with_its_newest_record() {
        let mut store = Store::new(1, 0, 0);
        for own in [record(b"same", 1, 1), record(b"mine", 2, 2), record(b"old", 1, 3)] {
            store.merge(&own);
        }
        let mut campaign = campaign(&store);
        campaign.on_promise(0, ME, false, true, QUORUM);
        assert!(campaign.on_promise(0, PEER, false, false, QUORUM));
        let theirs = [record(b"same", 1, 1), record(b"old", 2, 1), record(b"theirs", 2, 7)];
        let entries = |from: usize, to: usize| {
            theirs[from..to].iter().map(|record| (record.version, record.key))
        };
        campaign.on_versions(0, PEER, entries(0, 1), false);
        assert_eq!(campaign.next(0, QUORUM, &store), Next::Wait);
        campaign.on_versions(0, PEER, entries(1, 3), true);
        let keys: Vec<Box<[u8]>> = vec![b"old"[..].into(), b"theirs"[..].into()];
        assert_eq!(campaign.next(0, QUORUM, &store), Next::Fetch(vec![(PEER, keys)]));
        for record in &theirs {
            assert_eq!(campaign.next(0, QUORUM, &store), Next::Wait);
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            campaign.on_record(0, PEER, record, &bytes);
        }
        let Next::Won(undecided) = campaign.next(0, QUORUM, &store) else { panic!("all is here") };
        assert!(!undecided.contains(b"same", true) && !undecided.contains(b"none", false));
        assert!(undecided.contains(b"mine", true) && undecided.newest(b"mine").is_none());
        assert!(undecided.newest(b"old").is_some() && undecided.newest(b"theirs").is_some());
    }

    #[test]
    fn copies_are_no_evidence() {
        let mut store = Store::new(1, 0, 0);
        store.merge(&record(b"same", 1, 1));
        let mut campaign = campaign(&store);
        campaign.on_promise(0, ME, false, true, QUORUM);
        campaign.on_promise(0, PEER, true, true, QUORUM);
        let Next::Won(undecided) = campaign.next(0, QUORUM, &store) else { panic!("all is here") };
        assert!(undecided.contains(b"same", true) && undecided.contains(b"none", false));
    }

    #[test]
    fn the_promise_of_a_member_that_leaves_early_is_replaced() {
        let store = Store::new(1, 0, 0);
        let mut campaign = campaign(&store);
        campaign.on_promise(0, ME, false, true, QUORUM);
        campaign.on_promise(0, PEER, false, false, QUORUM);
        campaign.on_lost(PEER);
        campaign.on_promise(0, NodeId(2), false, true, QUORUM);
        assert_eq!(campaign.next(0, QUORUM, &store), Next::Won(Undecided::default()));
    }
}

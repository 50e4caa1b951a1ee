//! The acceptor: one promise per slot, for all its keys (`docs/protocol.md#acceptor`).
//!
//! It is Lamport's acceptor ("Paxos Made Simple", 2001). A promise never goes down (I13), and is
//! kept even for a slot without records. There is no input or output here: callers log and send.

use std::collections::BTreeMap;

use prefetch_index::prefetch_index;

use base::{
    probe::{Mutant, planted},
    record::Ballot,
    slot::{Slot, SlotSet},
};
use log::Entry;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Acceptor {
    promised: Vec<Ballot>,
    /// Slots whose records were copied in a recovery: nothing in them counts as accepted.
    copied: SlotSet,
    /// False until the cluster has formed, and while this node may lack something that it
    /// acknowledged (I17).
    pub(super) votes: bool,
}

/// The answer to a request for promises.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Prepared {
    /// The slots in which the ballot is promised now.
    pub(crate) granted: SlotSet,
    /// Those of them whose promise was lower before.
    pub(crate) raised: SlotSet,
    /// The highest promise that prevented another one; none if all slots were granted.
    pub(crate) highest: Ballot,
}

/// The verdict on something that a leader sends under its ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Verdict {
    /// This replica does not vote.
    Ignored,
    /// A higher ballot is promised.
    Refused(Ballot),
    /// Accepted. If this raised the promise, that must be logged.
    Taken { raised: bool },
}

impl Acceptor {
    /// The promise of this slot will be needed soon.
    pub(crate) fn prefetch(&self, slot: Slot) {
        prefetch_index(&self.promised, slot.index());
    }

    pub(crate) fn new(slots: u32) -> Self {
        Self {
            promised: vec![Ballot::NONE; slots as usize],
            copied: SlotSet::new(slots),
            votes: false,
        }
    }

    pub(crate) fn promised(&self, slot: u32) -> Ballot {
        self.promised.get(slot as usize).copied().unwrap_or(Ballot::NONE)
    }

    pub(crate) const fn copied(&self) -> &SlotSet {
        &self.copied
    }

    pub(crate) fn set_copied(&mut self, slots: &SlotSet, copied: bool) {
        if copied { self.copied.union_with(slots) } else { self.copied.subtract(slots) }
    }

    /// Raises promises to at least `ballot`: an earlier incarnation or another replica knew them.
    pub(crate) fn recall(&mut self, ballot: Ballot, slots: &SlotSet) {
        for slot in slots.iter() {
            self.raise(slot, ballot);
        }
    }

    /// Raises a promise to at least `ballot`. Returns whether it was lower.
    pub(super) fn raise(&mut self, slot: u32, ballot: Ballot) -> bool {
        let Some(promised) = self.promised.get_mut(slot as usize) else { return false };
        let raised = ballot > *promised;
        *promised = ballot.max(*promised);
        raised
    }

    /// Phase 1: a candidate asks for promises.
    pub(crate) fn prepare(&mut self, ballot: Ballot, asked: &SlotSet) -> Prepared {
        let (mut granted, mut raised) = (asked.clone(), asked.clone());
        let mut highest = Ballot::NONE;
        for slot in asked.iter() {
            let promised = self.promised(slot);
            if ballot < promised {
                granted.remove(slot);
                highest = highest.max(promised);
            }
            if ballot <= promised || !self.raise(slot, ballot) {
                raised.remove(slot);
            }
        }
        Prepared { granted, raised, highest }
    }

    /// Whether nothing that a leader of `ballot` sends for `slot` is accepted.
    pub(crate) fn refuses(&self, slot: u32, ballot: Ballot) -> bool {
        self.votes && ballot < self.promised(slot) && !planted(Mutant::AcceptIgnoresPromised)
    }

    /// Phase 2: a leader of `ballot` sends something for `slot`.
    pub(crate) fn judge(&mut self, slot: u32, ballot: Ballot) -> Verdict {
        if !self.votes {
            return Verdict::Ignored;
        }
        let promised = self.promised(slot);
        if self.refuses(slot, ballot) {
            return Verdict::Refused(promised);
        }
        Verdict::Taken { raised: self.raise(slot, ballot) }
    }

    /// For ReadIndex: whether no higher ballot than the leader's is promised.
    pub(crate) fn confirms(&self, slot: u32, ballot: Ballot) -> bool {
        self.votes && ballot >= self.promised(slot)
    }

    /// All promises and copied slots, for a checkpoint.
    pub(crate) fn log(&self, out: &mut Vec<u8>) {
        let slots = self.promised.len() as u32;
        let mut groups: BTreeMap<Ballot, SlotSet> = BTreeMap::new();
        for (slot, ballot) in self.promised.iter().enumerate() {
            if *ballot != Ballot::NONE {
                let group = groups.entry(*ballot).or_insert_with(|| SlotSet::new(slots));
                group.insert(slot as u32);
            }
        }
        for (ballot, slots) in groups {
            Entry::Promise { ballot, slots: &slots.to_vec() }.encode(out);
        }
        Entry::Copied { slots: &self.copied.to_vec(), set: true }.encode(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::NodeId;

    fn set(slots: &[u32]) -> SlotSet {
        SlotSet::of(4, slots.iter().copied())
    }

    #[test]
    fn promises_only_go_up() {
        let (low, high) = (Ballot::new(1, NodeId(2)), Ballot::new(2, NodeId(0)));
        let mut acceptor = Acceptor::new(4);
        acceptor.votes = true;
        let first = acceptor.prepare(high, &set(&[1, 2]));
        assert_eq!((first.granted.len(), first.raised.len(), first.highest), (2, 2, Ballot::NONE));
        let second = acceptor.prepare(low, &set(&[0, 1]));
        assert_eq!((second.granted, second.raised, second.highest), (set(&[0]), set(&[0]), high));
        let again = acceptor.prepare(high, &set(&[1, 2]));
        assert_eq!((again.granted.len(), again.raised.len()), (2, 0));
        assert_eq!(acceptor.judge(1, low), Verdict::Refused(high));
        assert_eq!(acceptor.judge(0, high), Verdict::Taken { raised: true });
        assert_eq!(acceptor.judge(0, high), Verdict::Taken { raised: false });
        assert!(!acceptor.confirms(0, low) && acceptor.confirms(3, low));
        acceptor.recall(low, &set(&[0, 3]));
        assert_eq!((acceptor.promised(0), acceptor.promised(3)), (high, low));
    }

    #[test]
    fn a_replica_that_does_not_vote_takes_and_confirms_nothing() {
        let ballot = Ballot::new(1, NodeId(0));
        let mut acceptor = Acceptor::new(4);
        assert_eq!(acceptor.judge(0, ballot), Verdict::Ignored);
        assert!(!acceptor.confirms(0, ballot));
        assert_eq!(acceptor.promised(0), Ballot::NONE);
    }
}

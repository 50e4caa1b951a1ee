//! Checks the safety properties of Raft against every state that any member has had so far.

use std::collections::BTreeMap;

use base::{members::Configuration, record::NodeId};
use raft::{Entry, Index, Payload, Position, Raft, Term};

/// The result of a check. An error says which property is violated.
pub(crate) type Checked = Result<(), String>;

pub(crate) fn require(holds: bool, otherwise: &str) -> Checked {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Checker {
    /// The committed entries, each with the term of the member that first knew it to be committed.
    committed: Vec<(Entry, Term)>,
    /// The leader of each term, and its incarnation.
    leaders: BTreeMap<Term, (NodeId, u64)>,
}

impl Checker {
    pub(crate) const fn commit(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    pub(crate) fn elections(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// Returns the newest committed configuration, or `None` if only the initial one exists.
    pub(crate) fn configuration(&self) -> Option<&Configuration> {
        self.committed.iter().rev().find_map(|(entry, _)| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Data(_) | Payload::Piece(_) | Payload::Start(_) | Payload::Name { .. } => None,
        })
    }

    /// Checks that a term has only one leader, and that this leader has every entry that was committed in earlier
    /// terms.
    pub(crate) fn on_leading(&mut self, leader: (NodeId, u64), raft: &Raft) -> Checked {
        if let Some(known) = self.leaders.insert(raft.term(), leader) {
            return require(known == leader, "two leaders in one term");
        }
        let earlier = self.committed.iter().take_while(|(_, term)| *term < raft.term()).count();
        require(self.prefix_in(raft) >= earlier, "a leader lacks a committed entry")
    }

    /// Records a committed entry, and checks that all members commit the same entry at that index.
    pub(crate) fn on_committed(&mut self, index: Index, entry: &Entry, term: Term) -> Checked {
        if index == self.commit().next() {
            self.committed.push((entry.clone(), term));
        }
        let known = self.committed.get(index.0 as usize - 1);
        require(known.is_some_and(|(known, _)| known == entry), "a committed entry was replaced")
    }

    /// Checks that a snapshot covers only committed entries.
    pub(crate) fn on_snapshot(&self, last: Position) -> Checked {
        let known = self.committed.get((last.index.0 as usize).wrapping_sub(1));
        require(
            known.map_or(Term(0), |(known, _)| known.term) == last.term,
            "a snapshot is not committed",
        )
    }

    /// Forgets the committed entries that none of these logs contains. A disaster may lose only those.
    pub(crate) fn forget_lost_entries(&mut self, logs: &[Raft]) {
        let kept = logs.iter().map(|raft| self.prefix_in(raft)).max();
        self.committed.truncate(kept.unwrap_or(0));
    }

    pub(crate) fn forget_terms_from(&mut self, term: Term) {
        self.leaders.split_off(&term);
    }

    /// Returns the length of the prefix of the committed entries that a member has, in its log or in its snapshot.
    pub(crate) fn prefix_in(&self, raft: &Raft) -> usize {
        let has = |index, entry| {
            raft.entry(index).map_or_else(|| index <= raft.commit(), |own| own == entry)
        };
        (1..)
            .zip(&self.committed)
            .take_while(|(index, (entry, _))| has(Index(*index), entry))
            .count()
    }
}

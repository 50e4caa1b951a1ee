//! The votes of one election or pre-vote.

use crate::{entry::Mark, local::Local, message::Vote, voters::Tally};
use base::{
    members::Votes,
    probe::{Flaw, flawed},
    record::NodeId,
};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Candidate {
    granted: Tally,
    /// Of those: who has no more up-to-date log, and who has lost at most its unsynced end.
    up_to_date: Votes,
    nearly_whole: Votes,
    /// One of them accepts a disaster recovery start.
    is_accepted: bool,
}

/// How an election is won.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Win {
    /// By all voters, too many of which are marked (L12).
    Disaster,
    Quorum,
}

impl Candidate {
    /// With its own vote.
    pub(crate) fn new(local: &Local) -> Self {
        let (mut candidate, mark) = (Self::default(), local.promise.mark);
        candidate.on_vote(
            local.me,
            Vote { is_pre_vote: false, is_granted: true, is_up_to_date: true, mark },
        );
        candidate
    }

    pub(crate) fn on_vote(&mut self, from: NodeId, vote: Vote) {
        if !vote.is_granted {
            return;
        }
        self.granted.add(from, vote.mark);
        if vote.is_up_to_date || flawed(Flaw::DisasterTakesAnyLog) {
            self.up_to_date.add(from);
        }
        if vote.mark <= Mark::Tail {
            self.nearly_whole.add(from);
        }
        self.is_accepted |= vote.mark == Mark::Accepted;
    }

    pub(crate) fn outcome(&self, local: &Local) -> Option<Win> {
        if local.voters.is_quorum(self.granted) {
            // Then an unmarked member can lead.
            return (!local.is_marked()).then_some(Win::Quorum);
        }
        let nearly_whole = Tally { unmarked: self.nearly_whole, marked: self.up_to_date };
        let is_allowed = self.is_accepted || local.voters.is_quorum(nearly_whole);
        (is_allowed && self.up_to_date.includes(local.voters.all())).then_some(Win::Disaster)
    }
}

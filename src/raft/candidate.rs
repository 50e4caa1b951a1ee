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
    /// Of those: who has no more up-to-date log, who has lost at most its unsynced end, and who accepts a disaster
    /// recovery start.
    up_to_date: Votes,
    nearly_whole: Votes,
    accepting: Votes,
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
        let mut candidate = Self::default();
        candidate.count_own(local);
        candidate
    }

    /// Its own vote, with the mark that it has now.
    pub(crate) fn count_own(&mut self, local: &Local) {
        let mark = local.promise.mark;
        self.on_vote(
            local.me,
            Vote { is_pre_vote: false, is_granted: true, is_up_to_date: true, mark },
        );
    }

    /// Only a member's last answer counts. A pre-vote can go on for long, and a member may find a leader meanwhile.
    pub(crate) fn on_vote(&mut self, from: NodeId, vote: Vote) {
        self.granted.retract(from);
        for votes in [&mut self.up_to_date, &mut self.nearly_whole, &mut self.accepting] {
            votes.retract(from);
        }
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
        if vote.mark == Mark::Accepted {
            self.accepting.add(from);
        }
    }

    pub(crate) fn outcome(&self, local: &Local) -> Option<Win> {
        if local.voters.is_quorum(self.granted) {
            // Then an unmarked member can lead.
            return (!local.is_marked()).then_some(Win::Quorum);
        }
        let nearly_whole = Tally { unmarked: self.nearly_whole, marked: self.up_to_date };
        let is_allowed = self.accepting.count() > 0 || local.voters.is_quorum(nearly_whole);
        (is_allowed && self.up_to_date.includes(local.voters.all())).then_some(Win::Disaster)
    }
}

//! The votes of one election or pre-vote.

use crate::{entry::DataLoss, local::Local, message::Vote, voters::Tally};
use base::{
    members::Votes,
    probe::{Mutant, planted},
    record::NodeId,
};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Candidate {
    granted: Tally,
    /// Three subsets of `granted`: the voters whose log is not ahead of the candidate's, those that may have lost
    /// anything, and those that accept a disaster recovery start.
    up_to_date: Votes,
    lost: Votes,
    accepts_loss: Votes,
}

/// How an election is won.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Win {
    /// By the votes of all voters, too many of which are recovering to form an ordinary quorum (L12).
    Disaster,
    Quorum,
}

impl Candidate {
    /// Starts a count that contains this member's own vote.
    pub(crate) fn new(local: &Local) -> Self {
        let mut candidate = Self::default();
        candidate.count_own(local);
        candidate
    }

    /// Counts this member's own vote, with its current `DataLoss`.
    pub(crate) fn count_own(&mut self, local: &Local) {
        let data_loss = local.promise.data_loss;
        self.on_vote(
            local.me,
            Vote { is_pre_vote: false, is_granted: true, is_up_to_date: true, data_loss },
        );
    }

    /// Records a vote. Only a member's latest answer counts, because a pre-vote can take long, and the member may find
    /// a leader meanwhile.
    pub(crate) fn on_vote(&mut self, from: NodeId, vote: Vote) {
        self.granted.retract(from);
        for votes in [&mut self.up_to_date, &mut self.lost, &mut self.accepts_loss] {
            votes.retract(from);
        }
        if !vote.is_granted {
            return;
        }
        self.granted.add(from, vote.data_loss);
        if vote.is_up_to_date || planted(Mutant::DisasterTakesAnyLog) {
            self.up_to_date.add(from);
        }
        if vote.data_loss == DataLoss::Lost {
            self.lost.add(from);
        }
        if vote.data_loss == DataLoss::Accepted {
            self.accepts_loss.add(from);
        }
    }

    pub(crate) fn outcome(&self, local: &Local) -> Option<Win> {
        if local.voters.is_quorum(self.granted) {
            // With an ordinary quorum, a member that is not recovering can lead, so a recovering one must not.
            return (!local.is_recovering()).then_some(Win::Quorum);
        }
        let is_allowed = self.accepts_loss.count() > 0 || self.lost.count() == 0;
        (is_allowed && self.up_to_date.includes(local.voters.all())).then_some(Win::Disaster)
    }
}

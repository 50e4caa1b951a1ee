//! A follower's requests for a read index, which the code calls questions (L5).
//!
//! A read may run when the log is committed up to an index that a leader gave after the read arrived. All reads of a
//! turn share one request. An answer also covers the earlier requests.

use std::collections::VecDeque;

use crate::{
    entry::{Index, Term},
    log::Log,
};
use base::probe::{Mutant, planted};

/// The maximum number of answers that are kept while the log is behind. Further answers replace the last one.
const ANSWERS_MAX: usize = 64;

/// The sequence number of a read index request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Question(pub u64);

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ReadRequests {
    /// The last request that was sent. `readable <= answered <= asked` always holds.
    asked: Question,
    answered: Question,
    readable: Question,
    is_wanted: bool,
    /// Answered requests whose read index is not committed on this member yet.
    answers: VecDeque<(Question, Index)>,
    /// The last entry of this term that this member has committed. The leader's answer may be lower (L16), and so may a
    /// snapshot that has replaced the log since.
    highest_commit: Index,
}

impl ReadRequests {
    /// Registers a new read. Returns the request whose answer the read must wait for.
    pub(crate) const fn want(&mut self) -> Question {
        self.is_wanted = true;
        Question(self.asked.0 + 1)
    }

    /// Schedules a new request if one is unanswered, because it or its answer may have been lost.
    pub(crate) fn repeat(&mut self) {
        self.is_wanted |= self.answered < self.asked;
    }

    /// Drops the answers that still wait for their commit, so that the next leader is asked. Its log may end before
    /// their index (L16).
    pub(crate) fn on_new_term(&mut self) {
        if planted(Mutant::ReadIndexOutlivesTerm) {
            return;
        }
        self.answers.clear();
        (self.answered, self.highest_commit) = (self.readable, Index(0));
    }

    /// Returns the request to send now, if any.
    pub(crate) fn poll(&mut self) -> Option<Question> {
        std::mem::take(&mut self.is_wanted).then(|| {
            self.asked.0 += 1;
            self.asked
        })
    }

    pub(crate) fn on_answer(&mut self, question: Question, index: Index) {
        if self.answered < question && question <= self.asked {
            self.answered = question;
            self.answers.truncate(ANSWERS_MAX - 1);
            self.answers.push_back((question, index.max(self.highest_commit)));
        }
    }

    /// Entries of earlier terms don't raise the read index. The leader's answer covers those that it has, and after a
    /// disaster recovery start its log may never reach the index of the others.
    pub(crate) fn on_commit(&mut self, log: &Log, term: Term) {
        let commit = log.commit();
        if commit > self.highest_commit
            && (log.position(commit).is_some_and(|at| at.term == term)
                || planted(Mutant::AwaitsDroppedCommit))
            && !planted(Mutant::SnapshotHidesCommit)
        {
            self.highest_commit = commit;
        }
        while let Some((question, _)) = self.answers.pop_front_if(|(_, index)| *index <= commit) {
            self.readable = question;
        }
    }

    pub(crate) const fn readable(&self) -> Question {
        self.readable
    }
}

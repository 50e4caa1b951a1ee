//! The read indexes that a follower waits for (L5).
//!
//! A read may run when the log is committed up to an index that a leader gave after the read arrived. All reads of a
//! turn share one question. An answer also answers the earlier questions, and stays valid when the leader changes.

use std::collections::VecDeque;

use crate::entry::Index;

/// Answers that are kept while the log is behind. Later ones replace the last.
const ANSWERS_MAX: usize = 64;

/// The number of a question.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Question(pub u64);

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Questions {
    /// `readable <= answered <= asked`
    asked: Question,
    answered: Question,
    readable: Question,
    is_wanted: bool,
    /// Answers whose index is not committed here yet.
    answers: VecDeque<(Question, Index)>,
}

impl Questions {
    /// A read has arrived. Returns the question that it waits for.
    pub(crate) const fn want(&mut self) -> Question {
        self.is_wanted = true;
        Question(self.asked.0 + 1)
    }

    /// A question or its answer may have been lost.
    pub(crate) fn repeat(&mut self) {
        self.is_wanted |= self.answered < self.asked;
    }

    /// The question to send now.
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
            self.answers.push_back((question, index));
        }
    }

    pub(crate) fn on_commit(&mut self, commit: Index) {
        while let Some((question, _)) = self.answers.pop_front_if(|(_, index)| *index <= commit) {
            self.readable = question;
        }
    }

    pub(crate) const fn readable(&self) -> Question {
        self.readable
    }
}

//! Tracks the queries that members have not answered yet, and the tasks that each query is for.

use std::collections::BTreeMap;

use super::inflight::Number;
use base::{members::Votes, record::NodeId};

/// The open queries. Their number is bounded by the number of turns that pass until a peer answers or its link times
/// out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Questions {
    open: BTreeMap<u64, Question>,
    last_id: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Question {
    /// The task for each entry of the answer.
    tasks: Vec<Number>,
    /// Members that have not answered yet.
    missing: Votes,
}

impl Questions {
    /// Registers a query to `members`, and returns its id.
    pub(crate) fn ask(&mut self, members: Votes, tasks: Vec<Number>) -> u64 {
        self.last_id += 1;
        if members.count() > 0 {
            self.open.insert(self.last_id, Question { tasks, missing: members });
        }
        self.last_id
    }

    /// Records a member's answer. Returns the tasks of the query, or `None` if no answer was expected from that member.
    pub(crate) fn on_answer(&mut self, from: NodeId, id: u64) -> Option<Vec<Number>> {
        let question = self.open.get_mut(&id).filter(|open| open.missing.contains(from))?;
        question.missing.retract(from);
        if question.missing.count() > 0 {
            return Some(question.tasks.clone());
        }
        self.open.remove(&id).map(|question| question.tasks)
    }

    pub(crate) fn on_lost(&mut self, peer: NodeId) {
        self.open.retain(|_, question| {
            question.missing.retract(peer);
            question.missing.count() > 0
        });
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_ends_with_the_last_answer() {
        let mut questions = Questions::default();
        let mut both = Votes::default();
        both.add(NodeId(1));
        both.add(NodeId(2));
        let first = questions.ask(both, vec![7, 8]);
        let second = questions.ask(both, vec![9]);
        assert_eq!(questions.on_answer(NodeId(1), first), Some(vec![7, 8]));
        assert_eq!(questions.on_answer(NodeId(1), first), None, "answered already");
        assert_eq!(questions.on_answer(NodeId(0), first), None, "never asked");
        assert_eq!(questions.on_answer(NodeId(2), first), Some(vec![7, 8]));
        assert_eq!(questions.on_answer(NodeId(2), second), Some(vec![9]));
        questions.on_lost(NodeId(1));
        assert_eq!(questions.len(), 0);
        questions.ask(Votes::default(), vec![1]);
        assert_eq!(questions.len(), 0, "nobody was asked");
    }
}

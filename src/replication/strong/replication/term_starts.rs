//! Sends a leader's [`raft::TermStarts`] to its followers, once in each term and on each link (L20).

use crate::{message::Message, post::Post};
use base::{members::Votes, record::NodeId};
use raft::{Raft, Term};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct TermStartSends {
    /// The members that were sent the list of `term` on their current link.
    sent: Votes,
    term: Term,
}

impl TermStartSends {
    pub(crate) const fn on_connected(&mut self, member: NodeId) {
        self.sent.retract(member);
    }

    /// Must be called before Raft's messages are sent.
    #[inline]
    pub(crate) fn maybe_send(&mut self, raft: &Raft, connected: Votes, post: &mut Post) {
        let Some(term) = raft.leads() else { return };
        if self.term != term {
            (self.term, self.sent) = (term, Votes::default());
        }
        let due = connected.without(self.sent);
        if due != Votes::default() {
            self.send(raft, due, post);
        }
    }

    #[cold]
    fn send(&mut self, raft: &Raft, due: Votes, post: &mut Post) {
        let starts = raft.term_starts(raft.last().index);
        let message = Message::TermStarts { term: self.term, starts: &[] };
        for (member, ..) in raft.followers().filter(|(member, ..)| due.contains(*member)) {
            self.sent.add(member);
            post.send_with(member, &message, |out| starts.encode(out));
        }
    }
}

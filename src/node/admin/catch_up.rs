//! Whether a node that has come back has got what was written while it was away.
//!
//! It votes at once, and its reads of single keys in databases 0 and 1 are right. But KEYS, SCAN, DBSIZE and
//! database 2 read its own copy, so it is not ready before that is complete.

use crate::Node;

impl Node {
    /// At the end of a turn. Once the copy is complete, the streams of the peers keep it so.
    pub(crate) fn run_catch_up(&mut self) {
        if self.formation.is_lost() {
            self.observer.is_catching_up = true;
        } else if self.observer.is_catching_up {
            let is_shown =
                self.peers.iter().all(|peer| peer.has_full_pass || !peer.votes_in_reach());
            self.observer.is_catching_up = !(self.votes()
                && self.peers.have_quorum()
                && is_shown
                && self.strong.has_caught_up());
        }
    }

    /// A node without a majority has another problem.
    pub(super) fn catch_up_problem(&self) -> Option<&'static str> {
        let admission = &self.accounts.admission;
        if admission.holds() || admission.refuses() {
            return Some(
                "this node fetches the users from the other members, and serves no client before; wait",
            );
        }
        (self.observer.is_catching_up && self.votes() && self.peers.have_quorum()).then_some(
            "this node fetches what was written while it was away; KEYS, SCAN, DBSIZE and database 2 may miss \
             keys here; wait",
        )
    }
}

//! Whether a node has a leader, and has got what was written while it was away.
//!
//! One that comes back votes at once, and its reads of single keys at the levels strong and quorum are right. But
//! KEYS, SCAN, DBSIZE and the level eventual may read its own copy, so it is not ready before that is complete.

use crate::Node;
use base::time::Now;

impl Node {
    /// At the end of a turn. Once the copy is complete, the streams of the peers keep it so.
    pub(crate) fn run_catch_up(&mut self, now: Now) {
        let since = &mut self.admin.stats.leaderless_since;
        *since = (!self.strong.is_serving()).then(|| since.unwrap_or(now.mono));
        if self.voting.formation.is_lost() {
            self.admin.observer.is_catching_up = true;
        } else if self.admin.observer.is_catching_up {
            let is_shown =
                self.peers.iter().all(|peer| peer.has_full_pass || !peer.votes_in_reach());
            self.admin.observer.is_catching_up = !(self.votes()
                && self.peers.have_quorum()
                && is_shown
                && self.strong.has_caught_up());
        }
    }

    /// Requests wait for an election, so one that ends before their deadline is no problem. A node that has never had a
    /// leader is not ready from its start. One without a majority has another problem.
    pub(super) fn leader_problem(&self, now: Now) -> Option<String> {
        let (since, is_founded) =
            (self.admin.stats.leaderless_since?, self.strong.founding().is_done());
        let is_late = since + self.setup.timing.request <= now.mono || !is_founded;
        if !is_late || !self.votes() || !self.peers.have_quorum() {
            return None;
        }
        let why = match self.strong.raft.leader() {
            None => "this node hears no leader; check the network between the members".to_owned(),
            Some(_) if !is_founded => {
                "the leader begins the log, with the keys of an earlier release if there are any; wait".to_owned()
            }
            Some(id) if id == self.members.me() => {
                "this node is elected, but no majority stores its entries; check disks and network".to_owned()
            }
            Some(id) => format!("this node can't reach the leader {id}; check the network"),
        };
        Some(format!("the strong databases refuse requests here: {why}"))
    }

    /// A node without a majority has another problem.
    pub(super) fn catch_up_problem(&self) -> Option<&'static str> {
        let admission = &self.clients.accounts.admission;
        if admission.holds() || admission.refuses() {
            return Some(
                "this node fetches the users from the other members, and serves no client before; wait",
            );
        }
        (self.admin.observer.is_catching_up && self.votes() && self.peers.have_quorum()).then_some(
            "this node fetches what was written while it was away; KEYS, SCAN, DBSIZE and database 2 may miss \
             keys here; wait",
        )
    }
}

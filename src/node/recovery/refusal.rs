//! The NOREPLICAS reply, which explains why a request was not executed.

use crate::{peers::Peers, recovery::Recovery};
use data::command::op::Answer;

/// The reason why requests are not executed. A refused request has written nothing.
#[derive(Clone, Debug)]
pub(crate) struct Refusal(String);

impl Refusal {
    pub(crate) const fn new(why: String) -> Self {
        Self(why)
    }

    /// Returns the error reply. `is_read` selects the wording for a read or for a write.
    pub(crate) fn reply(&self, is_read: bool) -> Answer<'static> {
        let outcome = if is_read { "not read" } else { "not written" };
        Answer::Error(format!("NOREPLICAS {}; {outcome}", self.0).into())
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl Recovery {
    /// Returns the reason why this node can't serve requests. `else_why` is used if this node votes and reaches a
    /// majority.
    pub(crate) fn refusal(&self, peers: &Peers, else_why: &str) -> Refusal {
        let why = if !self.votes() && !self.members.own().is_voter {
            "this node is joining the cluster".to_owned()
        } else if let Some(obstacle) = self.obstacle(peers) {
            obstacle
        } else if self.forms_restored(peers) {
            self.unformed(peers, "merging the restored backups")
        } else if self.is_recovering() {
            "this node is fetching the writes that it lost from its peers".to_owned()
        } else if self.disaster.asks_peers {
            "this node is asking its peers whether it has lost writes".to_owned()
        } else if !self.votes() {
            self.unformed(peers, "waiting until all nodes are connected to each other")
        } else if peers.have_quorum() {
            else_why.to_owned()
        } else {
            let (reached, count, needed) = self.quorums.tally(peers.voting());
            format!("only {reached} of {count} nodes reachable, {needed} needed")
        };
        Refusal::new(why)
    }

    /// Returns a message that names the members that must connect before the cluster can form, or that gives `else_why`
    /// if all are connected.
    fn unformed(&self, peers: &Peers, else_why: &str) -> String {
        let missing = peers.iter().filter(|peer| !peer.live);
        let missing: Vec<&str> = missing.map(|peer| self.members.name(peer.id)).collect();
        if missing.is_empty() {
            return format!("the cluster has not formed yet: {else_why}");
        }
        format!("the cluster has not formed yet: waiting for {}", missing.join(", "))
    }
}

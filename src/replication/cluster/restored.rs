//! Keeps a restored directory apart from a cluster that was bootstrapped without it.
//!
//! A restore makes a new cluster. If a node still has its old directory, its newer records would replace those of the
//! backup, directly or by way of an empty node that has copied them. So until the new cluster is bootstrapped, a
//! restored node refuses links with nodes that know of another bootstrap, and reports their names. A disaster recovery
//! start needs all members, so it can't merge the two either.
//!
//! If a majority still votes, the cluster is running, and the backup has only replaced one lost disk. Then the node
//! recovers like an empty one.

use crate::advice::{Advice, Remedy};
use base::{
    members::{Members, Quorums, Votes},
    record::NodeId,
};
use net::{
    Side,
    wire::{self, Frame, Greeting, Hello},
};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct BackupGuard {
    /// Whether this node was restored from a backup, and knows of no cluster that has formed with it.
    is_on: bool,
    /// The id of the restored directory.
    directory_id: u64,
    /// The members that had the data of a formed cluster when they were last heard from.
    refused: Votes,
    /// The members that were voting in that cluster.
    voting: Votes,
}

impl BackupGuard {
    pub(crate) const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Turns the guard on. Called when startup finds a restored directory with no trace of a bootstrap.
    pub(crate) const fn begin(&mut self, directory_id: u64) {
        (self.is_on, self.directory_id) = (true, directory_id);
    }

    /// Turns the guard off, as when the cluster has formed with this node's directory.
    pub(crate) fn lift(&mut self) {
        *self = Self::default();
    }

    /// Names the members that keep the restored cluster from forming, and says what to do.
    pub(crate) fn advice(&self, members: &Members) -> Option<Advice> {
        let refused = members.peers().filter(|id| self.refused.contains(*id));
        let names = refused.map(|id| members.name(id)).collect::<Vec<_>>().join(", ");
        let own = &members.own().name;
        (!names.is_empty()).then(|| {
            let complete = format!(
                "stop all nodes, move the files in the data directory of {names} aside, and start all again"
            );
            let give_up = format!("restart only {own}, with an empty directory");
            Advice::new(format!("{own} was restored from a backup, but data from before the restore are on {names}"))
                .then(". To complete the restore, ", Remedy::by_hand(complete))
                .then(". To give up the restore, ", Remedy::by_hand(give_up))
        })
    }

    /// Returns why this restored node refuses a member's hello, or `None` if it accepts it.
    pub(crate) fn objection(
        &mut self,
        members: &Members,
        caller: &str,
        hello: &Hello<'_>,
        greeting: &Greeting,
    ) -> Option<String> {
        // The earlier cluster may have had other founders, and so other node ids.
        let has_our_ids = hello.cluster == members.cluster_id();
        let is_caller = |id: &NodeId| {
            if has_our_ids { *id == hello.from } else { members.name(*id) == caller }
        };
        let from = members.peers().find(is_caller)?;
        let theirs = &greeting.provenance;
        self.voting.retract(from);
        if hello.formed && has_our_ids {
            self.voting.add(from);
        }
        if Quorums::of(members.configuration()).is_met(self.voting) {
            tracing::warn!(
                "this node was restored from a backup, but a majority of its cluster runs with data of its \
                 own: this node takes those. To go back to the backup, stop all nodes and restore it again, \
                 with empty directories on the others"
            );
            self.lift();
        } else if self.is_among(members.me(), theirs.directory_ids.iter().copied()) {
            // This node restarted just as the bootstrap was completing.
            self.lift();
        } else if theirs.identity.is_some()
            || !theirs.directory_ids.is_empty()
            || greeting.configuration.is_some()
        {
            self.refused.add(from);
        } else if !hello.formed {
            self.refused.retract(from);
            return None;
        } else {
            // An earlier release reports its bootstrap only after the hello.
            return None;
        }
        self.advice(members).map(|advice| advice.to_string())
    }

    /// Returns false if this frame would make a restored node learn of another bootstrap.
    pub(crate) fn admit(&mut self, me: NodeId, side: Side, frame: &Frame<'_>) -> bool {
        match (side, frame) {
            (Side::Accepted { from: Some(from), .. }, Frame::Formation { directory_ids }) => {
                if self.is_among(me, wire::directory_ids(directory_ids).flatten()) {
                    self.lift();
                    return true;
                }
                self.refused.add(from);
                false
            }
            (_, Frame::Welcome(welcome)) if welcome.formed => false,
            (_, Frame::Cluster { .. } | Frame::Configuration { .. }) => false,
            _ => true,
        }
    }

    fn is_among(&self, me: NodeId, mut directory_ids: impl Iterator<Item = u64>) -> bool {
        directory_ids.nth(me.index()) == Some(self.directory_id)
    }
}

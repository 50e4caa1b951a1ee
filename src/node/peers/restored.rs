//! Keeps a restored directory apart from a cluster that has formed without it.
//!
//! A restore makes a new cluster. If a node still has its old directory, its newer records would replace
//! those of the backup, directly or by way of an empty node that has copied them. So until the new cluster
//! has formed, a restored node has no link to a node that knows of another formation, and names these nodes.
//! A disaster recovery start needs all members, so it can't merge the two either.
//!
//! If a majority still votes, the cluster runs, and the backup has only replaced one lost disk. Then the
//! node recovers like an empty one.

use crate::{
    LinkId, Node,
    links::Side,
    loss::NotVoting,
    peers::inbound::Hangup,
    wire::{self, Frame, Greeting, Hello},
};
use base::{
    members::{Members, Votes},
    record::NodeId,
    time::Now,
};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct BackupGuard {
    /// This node has a backup, and knows of no cluster that has formed with it.
    is_on: bool,
    /// The members that had the data of a formed cluster when they were last heard.
    refused: Votes,
    /// Those that voted in it.
    voting: Votes,
}

impl BackupGuard {
    pub(crate) const fn is_on(&self) -> bool {
        self.is_on
    }

    /// The cluster has formed with this node's directory.
    pub(crate) fn lift(&mut self) {
        *self = Self::default();
    }

    /// Which members keep the restored cluster from forming, and what to do.
    pub(crate) fn advice(&self, members: &Members) -> Option<String> {
        let refused = members.peers().filter(|id| self.refused.contains(*id));
        let names = refused.map(|id| members.name(id)).collect::<Vec<_>>().join(", ");
        let own = &members.own().name;
        (!names.is_empty()).then(|| {
            format!(
                "{own} was restored from a backup, but data from before the restore are on {names}. To \
                 complete the restore, stop all nodes, move the files in the data directory of {names} aside, \
                 and start all again. To give up the restore, restart only {own}, with an empty directory"
            )
        })
    }
}

impl Node {
    /// A start has found a restored directory.
    pub(crate) fn guard_backup(&mut self) {
        self.peers.backup_guard.is_on = !self.voting.formation.has_formed()
            && self.cluster_identity().is_none()
            && self.members.map().is_first();
    }

    /// Once all members have merged, this node waits for the news that the cluster has formed.
    fn guards_backup(&self) -> bool {
        self.peers.backup_guard.is_on
            && !self.voting.recovery.is_ready()
            && !self.voting.formation.has_formed()
    }

    fn is_among(&self, mut directory_ids: impl Iterator<Item = u64>) -> bool {
        directory_ids.nth(self.members.me().index()) == Some(self.voting.formation.directory_id())
    }

    /// Why a restored node refuses a member's hello, if it does.
    pub(super) fn backup_objection(
        &mut self,
        caller: &str,
        hello: &Hello<'_>,
        greeting: &Greeting,
    ) -> Option<String> {
        if !self.guards_backup() {
            return None;
        }
        // The cluster before may have had other founders, and so other ids.
        let has_our_ids = hello.cluster == self.members.cluster_id();
        let is_caller = |id: &NodeId| {
            if has_our_ids { *id == hello.from } else { self.members.name(*id) == caller }
        };
        let from = self.members.peers().find(is_caller)?;
        let (theirs, voting) = (&greeting.provenance, &mut self.peers.backup_guard.voting);
        voting.retract(from);
        if hello.formed && has_our_ids {
            voting.add(from);
        }
        if self.peers.quorums.is_met(*voting) {
            tracing::warn!(
                "this node was restored from a backup, but a majority of its cluster runs with data of its \
                 own: this node takes those. To go back to the backup, stop all nodes and restore it again, \
                 with empty directories on the others"
            );
            self.peers.backup_guard.lift();
        } else if self.is_among(theirs.directory_ids.iter().copied()) {
            // This node has restarted in the last moment of the formation.
            self.peers.backup_guard.lift();
        } else if theirs.identity.is_some()
            || !theirs.directory_ids.is_empty()
            || greeting.map.is_some()
        {
            self.peers.backup_guard.refused.add(from);
        } else if !hello.formed {
            self.peers.backup_guard.refused.retract(from);
            return None;
        } else {
            // An earlier release tells its formation only after the hello.
            return None;
        }
        self.peers.backup_guard.advice(&self.members)
    }

    /// Ends a link on which a restored node would learn of another formation. The next hello of that
    /// peer gets the reason.
    pub(crate) fn admit_beside_backup(
        &mut self,
        side: Side,
        frame: &Frame<'_>,
    ) -> Result<(), Hangup> {
        if !self.guards_backup() {
            return Ok(());
        }
        match (side, frame) {
            (Side::Accepted { from: Some(from), .. }, Frame::Formation { directory_ids }) => {
                if self.is_among(wire::directory_ids(directory_ids).flatten()) {
                    self.peers.backup_guard.lift();
                    return Ok(());
                }
                self.peers.backup_guard.refused.add(from);
                Err(Hangup::NotRestored)
            }
            (_, Frame::Welcome(welcome)) if welcome.formed => Err(Hangup::NotRestored),
            (_, Frame::Cluster { .. } | Frame::Map { .. }) => Err(Hangup::NotRestored),
            _ => Ok(()),
        }
    }

    /// This node has learned of a formation, and will copy that cluster's data. Restored peers must
    /// judge it by a new hello before it passes any on.
    pub(crate) fn part_from_restored(&mut self, now: Now) {
        let restored = self.peers.iter().filter(|peer| peer.waits == Some(NotVoting::Restored));
        let links: Vec<LinkId> = restored.filter_map(|peer| peer.link()).collect();
        links.into_iter().for_each(|link| self.close(now, link));
    }
}

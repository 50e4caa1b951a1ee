//! Decides whether a node may write to its archive (`docs/internals/history.md#who-may-write`).
//!
//! An archive with data belongs to the clusters that have put it there, and to those that take their place at one of
//! their addresses. Any other cluster may be a drill with the settings of production, and only reads. Nothing is asked
//! of the owner, so the answer is the same whether or not it runs.

use std::{path::Path, thread};

use base::members::{ClusterIdentity, MemberAddress};
use node::Node;
use os::Admission;
use tool::Failure;
use tracing::warn;

use super::{ARCHIVE_PAUSE, Archive, cluster::Cluster};

/// The clusters that had data in an archive when the node started, the oldest first.
#[derive(Debug)]
pub(super) struct Owners(Vec<Owner>);

#[derive(Debug)]
struct Owner {
    /// The identity that its nodes report.
    identity: ClusterIdentity,
    members: Vec<MemberAddress>,
    description: String,
}

impl Owners {
    /// Waits until the archive can be reached; the thread that writes there reports why it can't. Damaged parts have no
    /// owner, because a cluster must be able to replace what it has lost there.
    pub(super) fn read(path: &Path) -> Self {
        loop {
            let exists = s3::Address::is_s3(path) || path.is_dir();
            let (owners, damage) = match Archive::open(path).and_then(Self::of) {
                Ok(found) => found,
                Err(Failure::Refused(why)) if exists => (Self(Vec::new()), vec![why]),
                Err(_) => {
                    thread::sleep(ARCHIVE_PAUSE);
                    continue;
                }
            };
            damage.iter().for_each(|why| warn!("a part of the archive can't be read: {why}"));
            return owners;
        }
    }

    /// Also returns what is damaged.
    fn of(archive: Archive) -> Result<(Self, Vec<String>), Failure> {
        let owners = archive.clusters.iter().filter(|it| !it.is_blank()).map(Owner::of).collect();
        archive.check_store()?;
        Ok((Self(owners), archive.unreadable))
    }

    pub(super) fn oldest(&self) -> Option<ClusterIdentity> {
        self.0.first().map(|owner| owner.identity)
    }

    pub(super) fn admit(&self, node: &Node) -> Admission {
        let Some(newest) = self.0.last() else { return Admission::Granted };
        let shards = node.shard_state().into_iter().flat_map(|state| &state.assignment.shards);
        let mut addresses = node.members().addresses().chain(shards.flat_map(|it| &it.members));
        if addresses.any(|address| self.0.iter().any(|owner| owner.members.contains(address))) {
            return Admission::Granted;
        }
        match node.cluster_identity() {
            None => Admission::Undecided,
            // The cluster has moved with its disks.
            Some(own) if self.0.iter().any(|owner| owner.identity == own) => Admission::Granted,
            Some(_) => Admission::Refused(format!(
                "nothing is archived, because the archive belongs to the cluster {}, and this one has none of its \
                 addresses. That is right for a drill, and for a shard that is yet to be added. Otherwise restart \
                 the nodes in turn with another --archive",
                newest.description
            )),
        }
    }
}

impl Owner {
    fn of(cluster: &Cluster) -> Self {
        Self {
            identity: cluster.copies[0].identity,
            members: cluster.members(),
            description: cluster.to_string(),
        }
    }
}

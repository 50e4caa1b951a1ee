//! Decides which of the clusters in an archive is meant (`docs/internals/restore.md#which-cluster`).
//!
//! A restored cluster replaces those that it was restored from, unless they have run on beside it. Between unrelated
//! clusters nothing is guessed: neither the newest nor the largest has to be the right one.

use base::{members::ClusterIdentity, shards::ShardId};
use tool::{Failure, output::warn};

use super::{Archive, cluster::Cluster};
use crate::{
    backup::source::{Group, Histories},
    points,
};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Wanted {
    /// The value of `--cluster`.
    pub(crate) cluster: Option<ClusterIdentity>,
    /// The time of the wanted state, in Unix milliseconds. `None` for the newest.
    pub(crate) time_ms: Option<u64>,
    /// The running cluster that gets the data.
    pub(crate) target: Option<ClusterIdentity>,
}

impl Archive {
    /// Returns the copies of each shard of the wanted cluster.
    pub(crate) fn groups(&self, wanted: Wanted) -> Result<Histories, Failure> {
        let chosen = self.choose(wanted)?;
        let replaced =
            Vec::from_iter(self.relatives(&chosen).iter().map(|cluster| cluster.identity));
        let group = |cluster: &Cluster| Group {
            shard: None,
            is_first: cluster.shard() == ShardId::FIRST,
            sources: cluster.ranked().iter().map(|copy| copy.source.clone()).collect(),
        };
        Ok(Histories { groups: chosen.into_iter().map(group).collect(), replaced })
    }

    /// Returns the shards of the wanted cluster by their ids, including removed ones. There is at least one.
    pub(super) fn choose(&self, wanted: Wanted) -> Result<Vec<&Cluster>, Failure> {
        for name in &self.unformed {
            warn(format_args!(
                "{name} is left out: its log is missing, or ends before a cluster has formed"
            ));
        }
        let all = self.candidates(wanted);
        let mut current = all.clone();
        current.retain(|old| !all.iter().any(|new| replaces(new, old)));
        if let Some(identity) = wanted.cluster {
            let named = self
                .find(identity)
                .ok_or_else(|| self.refusal(&format!("has no cluster {identity}")))?;
            current = narrow(&current, named);
        } else if current.len() > 1 {
            current = without_blank(current);
        }
        current.sort_by_key(|cluster| cluster.shard());
        let fit =
            |pair: &[&Cluster]| pair[0].belongs_with(pair[1]) && pair[0].shard() != pair[1].shard();
        if self.clusters.is_empty() {
            Err(Failure::Refused(format!(
                "{} is neither a data directory nor an archive, and is not a backup: it has no cluster's log",
                self.name
            )))
        } else if current.is_empty() {
            Err(self.refusal("has no history of the cluster at that time"))
        } else if current.windows(2).all(fit) {
            Ok(current)
        } else {
            Err(self.refusal("has the histories of several clusters"))
        }
    }

    /// Returns the clusters that may have the wanted state.
    fn candidates(&self, wanted: Wanted) -> Vec<&Cluster> {
        let mut all = Vec::from_iter(&self.clusters);
        if all.len() == 1 {
            return all;
        }
        // The record of a `restore --to` may be only in the log.
        for cluster in all.iter().rev() {
            if cluster.parents().is_empty() && !all.iter().any(|other| is_child(other, cluster)) {
                cluster.read_newest();
            }
        }
        let unfinished = self.clusters.iter().find(|it| {
            wanted.target.is_some_and(|target| it.reports(target)) && it.is_being_restored()
        });
        all.retain(|cluster| {
            let is_later = wanted.time_ms.is_some_and(|time_ms| time_ms <= cluster.since_ms());
            (cluster.parents().is_empty() || !(is_later || cluster.is_unused()))
                && unfinished.is_none_or(|target| !target.belongs_with(cluster))
        });
        all
    }

    fn find(&self, identity: ClusterIdentity) -> Option<&Cluster> {
        self.clusters.iter().find(|cluster| cluster.identity == identity)
    }

    /// Whether a restored cluster has taken the place of this one.
    pub(super) fn is_replaced(&self, old: &Cluster) -> bool {
        self.clusters.iter().any(|new| replaces(new, old))
    }

    /// Returns the chosen clusters and all that restores connect with them, the chosen ones last.
    pub(super) fn relatives<'a>(&'a self, chosen: &[&'a Cluster]) -> Vec<&'a Cluster> {
        let mut all = chosen.to_vec();
        while let Some(next) = self.clusters.iter().find(|next| {
            all.iter().all(|known| known.identity != next.identity)
                && all.iter().any(|known| is_child(known, next) || is_child(next, known))
        }) {
            all.insert(0, next);
        }
        all
    }

    fn refusal(&self, why: &str) -> Failure {
        let mut text = format!("{} {why}:", self.name);
        for cluster in &self.clusters {
            let shard = cluster
                .shard_state()
                .map(|state| format!(", shard {}", state.me))
                .unwrap_or_default();
            let seen = points::time(cluster.last_seen_ms().max(cluster.identity.formed_ms()));
            text += &format!("\n  {cluster}{shard}, last seen at {seen}");
            text.extend(cluster.copies.iter().map(|copy| format!("\n    {}", copy.source.name())));
        }
        Failure::Refused(
            text + "\nChoose one with `quorate restore --cluster ID`, name its subfolder, or move the others away",
        )
    }
}

fn is_child(child: &Cluster, parent: &Cluster) -> bool {
    child.parents().contains(&parent.identity)
}

fn replaces(new: &Cluster, old: &Cluster) -> bool {
    is_child(new, old) && old.last_seen_ms() <= new.since_ms()
}

/// Returns the named cluster, or else those in its place, with their other shards.
fn narrow<'a>(current: &[&'a Cluster], named: &Cluster) -> Vec<&'a Cluster> {
    let mut found =
        Vec::from_iter(current.iter().copied().find(|it| it.identity == named.identity));
    if found.is_empty() {
        found.extend(current.iter().filter(|it| is_child(it, named) || is_child(named, it)));
    }
    let is_other_shard = |other: &&Cluster| {
        found.iter().all(|it| it.belongs_with(other) && it.shard() != other.shard())
    };
    let others = Vec::from_iter(
        current.iter().copied().filter(|it| !found.is_empty() && is_other_shard(it)),
    );
    [found, others].concat()
}

/// Leaves out the clusters that empty nodes have formed and nobody has written to, unless there are only such.
fn without_blank(all: Vec<&Cluster>) -> Vec<&Cluster> {
    let used =
        Vec::from_iter(all.iter().copied().filter(|it| !it.parents().is_empty() || !it.is_blank()));
    if used.is_empty() {
        return all;
    }
    let (kept, blank): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|it| used.iter().any(|used| used.belongs_with(it)));
    blank.iter().for_each(|cluster| {
        warn(format_args!("the cluster {cluster}, has no data and is left out"))
    });
    kept
}

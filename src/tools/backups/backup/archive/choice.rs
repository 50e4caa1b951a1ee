//! Decides which of the clusters in an archive is meant (`docs/reference/archive.md#which-cluster`).
//!
//! A restored cluster replaces those that it was restored from, unless they have run on beside it. A short-lived
//! cluster that an older one has outlived was a drill, and one at other addresses may be. Between other unrelated
//! clusters nothing is guessed: neither the newest nor the largest has to be the right one.

use base::{members::ClusterIdentity, shards::ShardId};
use tool::{Failure, output::warn};

use super::{Archive, cluster::Cluster, copy::LogCopy};
use crate::{
    backup::source::{Group, Histories},
    points,
};

/// A cluster that has run for longer is never taken for a drill. It may be a real recovery, whose predecessor has
/// returned with old data.
const DRILL_MAX_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Wanted {
    /// The value of `--cluster`.
    pub(crate) cluster: Option<ClusterIdentity>,
    /// The time of the wanted state, in Unix milliseconds. `None` for the newest.
    pub(crate) time_ms: Option<u64>,
    /// The running cluster that gets the data.
    pub(crate) target: Option<ClusterIdentity>,
    /// Whether the target gets all of the newest state, for which its own history would be of no use.
    pub(crate) fills_target: bool,
    /// Whether a cluster that was restored at other addresses replaces its parents, because the caller compares the
    /// addresses itself.
    pub(crate) accepts_moves: bool,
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
        let mut all = self.candidates(wanted);
        if wanted.cluster.is_none() {
            all = without_drills(&all);
        }
        let mut current = all.clone();
        current
            .retain(|old| !all.iter().any(|new| replaces(new, old) && self.is_in_place(new, old)));
        if wanted.cluster.is_none() {
            current = without_moved(current, &all, wanted);
            current = without_target(current, wanted);
        }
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
            let continues =
                |other: &&Cluster| is_child(other, cluster) && other.shares_address(cluster);
            if cluster.parents().is_empty() && !all.iter().any(continues) {
                cluster.read_newest();
            }
        }
        let unfinished = self.clusters.iter().find(|it| {
            wanted.target.is_some_and(|target| it.reports(target)) && it.is_being_restored()
        });
        all.retain(|cluster| {
            let is_later = wanted.time_ms.is_some_and(|time_ms| time_ms <= cluster.since_ms());
            (cluster.parents().is_empty()
                || !(is_later || cluster.is_unused() || self.awaits_copy(cluster)))
                && unfinished.is_none_or(|target| !target.belongs_with(cluster))
        });
        all
    }

    /// Whether a cluster has started empty in place of a standby, and has not received anything.
    fn awaits_copy(&self, cluster: &Cluster) -> bool {
        let parent = cluster.parents().last().and_then(|parent| self.find(*parent));
        cluster.is_blank() && parent.is_some_and(|parent| parent.followed().is_some())
    }

    /// Whether `new` runs where a shard of `old` did, or continues a cluster of which `old` was only a drill.
    fn is_in_place(&self, new: &Cluster, old: &Cluster) -> bool {
        let source = new.parents().last().and_then(|parent| self.find(*parent));
        new.shares_address(old)
            || source.is_some_and(|source| is_child(old, source) && new.shares_address(source))
            || self.clusters.iter().any(|it| it.shares_address(new) && it.belongs_with(old))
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

    pub(super) fn refusal(&self, why: &str) -> Failure {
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
        let has_moved = |old: &Cluster| {
            let mut all = self.clusters.iter();
            all.any(|new| is_child(new, old) && !self.is_in_place(new, old))
        };
        if self.clusters.iter().any(has_moved) {
            text += "\nA cluster that was restored at other addresses may be only a drill";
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

/// Leaves out the clusters that began after another one, and ended before its last write. A drill gets into the archive
/// if it has the addresses of production, because a node can't tell that from a real recovery. Shards are never left
/// out, since one that was removed or restored alone looks the same.
fn without_drills<'a>(all: &[&'a Cluster]) -> Vec<&'a Cluster> {
    let is_drill = |new: &&Cluster| {
        let formed_ms = new.identity.formed_ms();
        let end_ms = || new.last_seen_ms().max(new.since_ms());
        all.iter().any(|old| old.identity.formed_ms() < formed_ms && old.last_entry_ms() > end_ms())
            && end_ms() < formed_ms + DRILL_MAX_MS
            && new.shard_state().is_none()
    };
    let (drills, kept): (Vec<_>, Vec<_>) = all.iter().copied().partition(is_drill);
    for drill in drills {
        warn(format_args!(
            "the cluster {drill}, is left out as a drill, because an older cluster took writes after it had ended. If \
             it has the right data, use --cluster {}",
            drill.identity
        ));
    }
    kept
}

/// Leaves out the clusters that were restored at other addresses after they had stopped. Only S3 shows that: in a
/// directory, an idle cluster looks the same.
fn without_moved<'a>(
    current: Vec<&'a Cluster>,
    all: &[&Cluster],
    wanted: Wanted,
) -> Vec<&'a Cluster> {
    let (moved, kept): (Vec<_>, Vec<_>) = current.into_iter().partition(|old| {
        (wanted.accepts_moves || old.complete_until_ms().is_some())
            && all.iter().any(|new| replaces(new, old))
    });
    for old in moved.iter().filter(|_| !wanted.accepts_moves) {
        warn(format_args!(
            "the cluster {old}, is left out, because it had stopped and was restored at other addresses. If that was \
             only a drill, use --cluster {}",
            old.identity
        ));
    }
    kept
}

/// Leaves out the target if it has started empty at the addresses of an earlier cluster, and has been written to since.
fn without_target(mut all: Vec<&Cluster>, wanted: Wanted) -> Vec<&Cluster> {
    let identity = wanted.target.filter(|_| wanted.fills_target);
    let target = all.iter().copied().find(|it| identity.is_some_and(|target| it.reports(target)));
    let Some(target) = target.filter(|it| it.parents().is_empty()) else { return all };
    let is_lost = |old: &&Cluster| {
        old.shares_address(target)
            && old.last_seen_ms() <= target.since_ms()
            && !old.belongs_with(target)
            && !old.is_blank()
    };
    if all.iter().any(is_lost) && target.copies.iter().all(LogCopy::begins_empty) {
        warn(format_args!(
            "the target {target}, has started empty, so its own history is left out"
        ));
        all.retain(|cluster| !cluster.belongs_with(target));
    }
    all
}

/// Returns the named cluster, or else those in its place, with their other shards.
fn narrow<'a>(current: &[&'a Cluster], named: &Cluster) -> Vec<&'a Cluster> {
    let mut found =
        Vec::from_iter(current.iter().copied().find(|it| it.identity == named.identity));
    if found.is_empty() {
        found.extend(current.iter().filter(|it| is_child(it, named)));
    }
    if found.is_empty() {
        found.extend(current.iter().filter(|it| is_child(named, it)));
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

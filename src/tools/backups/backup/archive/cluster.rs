//! The copies that one cluster, or one shard, has left in an archive.
//!
//! The copy that reaches furthest is read. If it is damaged, only one that reaches as far can take its place.

use std::{cell::OnceCell, cmp::Reverse, fmt};

use base::{
    members::{ClusterIdentity, MemberAddress},
    record::hlc_ms,
    shards::{ShardId, ShardState},
};
use node::backup::{Point, Replay, Stamp};
use tool::{
    Failure,
    output::{escape_controls, warn},
};

use super::copy::{LogCopy, Parents, Replayed, named};
use crate::{backup::directory::Item, points};

/// The copies in an archive that keeps up end within this time of each other, also those of different shards.
pub(super) const LAG_MAX_MS: u64 = 5000;
/// These bits of an identity are a hash, and not a part of its time.
const VARIED_BITS: u64 = 0xf_ffff;
const ENDS_EARLIER: &str = "it ends earlier; to accept that, restore this folder alone";

pub(super) struct Cluster {
    pub(super) identity: ClusterIdentity,
    /// Never empty.
    pub(super) copies: Vec<LogCopy>,
    newest: OnceCell<Newest>,
}

/// What only a replay of the newest files shows.
struct Newest {
    parents: Parents,
    replayed: Replayed,
}

/// The receiver of a replay.
pub(super) trait Sink {
    fn take(&mut self, item: Item<'_>) -> Result<(), Failure>;
}

impl Sink for () {
    fn take(&mut self, _: Item<'_>) -> Result<(), Failure> {
        Ok(())
    }
}

impl Cluster {
    /// Clusters whose directories were created in the same milliseconds have the same identity. If it `is_shared` in
    /// this way, its last digits are varied by the addresses of the initial members.
    pub(super) fn new(copies: Vec<LogCopy>, is_shared: bool) -> Self {
        let variation = if is_shared { copies[0].home.cluster & VARIED_BITS } else { 0 };
        let identity = ClusterIdentity::from_bits(copies[0].identity.to_bits() ^ variation);
        Self {
            identity: identity.expect("the highest bit is unchanged"),
            copies,
            newest: OnceCell::new(),
        }
    }

    /// Whether the cluster's nodes report this identity.
    pub(super) fn reports(&self, identity: ClusterIdentity) -> bool {
        self.copies[0].identity == identity
    }

    /// Returns the copies, beginning with the one that reaches furthest.
    pub(super) fn ranked(&self) -> Vec<&LogCopy> {
        let mut copies = Vec::from_iter(&self.copies);
        // A cluster that was set back to older disks uses positions again.
        let rank =
            |copy: &LogCopy| (!copy.source.is_set_aside(), copy.end().ok().map(Stamp::position));
        copies.sort_by_key(|copy| Reverse(rank(copy)));
        copies
    }

    pub(super) fn last_entry_ms(&self) -> u64 {
        self.copies.iter().filter_map(|copy| copy.end().ok()?.time_ms).max().unwrap_or(0)
    }

    /// Returns when the cluster is last known to have run, in Unix milliseconds.
    pub(super) fn last_seen_ms(&self) -> u64 {
        self.complete_until_ms().unwrap_or_else(|| self.last_entry_ms())
    }

    /// Returns a time up to which the archive is known to have all writes.
    pub(super) fn complete_until_ms(&self) -> Option<u64> {
        self.copies.iter().filter_map(|copy| Some(copy.source.uploaded()?.time_ms)).max()
    }

    pub(super) fn is_blank(&self) -> bool {
        self.copies.iter().all(LogCopy::is_blank)
    }

    /// Whether the archive ends before the cluster has served.
    pub(super) fn is_unused(&self) -> bool {
        self.is_blank() && self.copies.iter().all(|copy| copy.end().is_ok_and(|end| end.index == 0))
    }

    /// Returns the addresses of the last members.
    pub(super) fn members(&self) -> Vec<MemberAddress> {
        let all = self.copies.iter().filter_map(|copy| copy.home.last_configuration());
        let last = all.max_by_key(|configuration| configuration.epoch);
        last.iter().flat_map(|last| &last.members).map(|member| member.address.clone()).collect()
    }

    /// Whether both have had a member at the same address.
    pub(super) fn shares_address(&self, other: &Self) -> bool {
        let addresses = |cluster: &Self| {
            let all = cluster.copies.iter().filter_map(|copy| copy.home.last_configuration());
            Vec::from_iter(all.flat_map(|it| it.members).map(|member| member.address))
        };
        let theirs = addresses(other);
        addresses(self).iter().any(|own| theirs.contains(own))
    }

    /// Says which copies a directory lacks, if those members can have acknowledged writes without the others.
    pub(super) fn missing_majority(&self) -> Option<String> {
        let all = self.copies.iter().filter_map(|copy| copy.home.last_configuration());
        let last = all.max_by_key(|configuration| configuration.epoch)?;
        let has_copy = |id| self.copies.iter().any(|copy| copy.home.node == id);
        let missing = last.members.iter().filter(|it| it.is_voter && !has_copy(it.id));
        let missing = Vec::from_iter(missing.map(|member| escape_controls(&member.address)));
        (self.complete_until_ms().is_none() && missing.len() > last.voters().count() / 2).then(|| {
            format!(
                "the archive lacks the copies of {}, which may have later writes. If they have archives of their own, \
                 copy all subfolders into one directory",
                missing.join(" and ")
            )
        })
    }

    /// Returns the source that the cluster followed when its archive ended.
    pub(super) fn followed(&self) -> Option<String> {
        self.read_newest().strong.following().source().map(escape_controls)
    }

    /// Returns the lineage record. After [`Self::read_newest`], that includes one that no checkpoint has yet.
    fn record(&self) -> &Parents {
        let all = self
            .copies
            .iter()
            .map(|copy| &copy.parents)
            .chain(self.newest.get().map(|it| &it.parents));
        all.max_by_key(|parents| parents.version).expect("there is a copy")
    }

    /// Whether a `restore --to` into this cluster has begun and not ended.
    pub(super) fn is_being_restored(&self) -> bool {
        self.record().clusters.iter().any(|listed| self.reports(*listed))
    }

    /// Returns the clusters that this one was restored from.
    pub(super) fn parents(&self) -> &[ClusterIdentity] {
        if self.is_being_restored() { &[] } else { &self.record().clusters }
    }

    /// Returns when the cluster took the place of its parents, in Unix milliseconds.
    pub(super) fn since_ms(&self) -> u64 {
        self.identity.formed_ms().max(hlc_ms(self.record().version.hlc()))
    }

    pub(super) fn read_newest(&self) -> &Replayed {
        let read = || {
            let (mut parents, mut first) = (Parents::default(), None);
            for copy in self.ranked() {
                let replayed = copy.replay(&mut |item| {
                    if let Item::Entry(entry) = item {
                        parents.take(entry);
                    }
                });
                if replayed.error.is_none() && !replayed.strong.is_stuck() {
                    return Newest { parents, replayed };
                }
                first = first.or(Some(replayed));
            }
            Newest { parents, replayed: first.expect("there is a copy") }
        };
        &self.newest.get_or_init(read).replayed
    }

    /// Returns the last shard state.
    pub(super) fn shard_state(&self) -> Option<&ShardState> {
        if self.copies.iter().any(|copy| copy.may_have_shards) {
            self.read_newest().strong.shard_state()
        } else {
            None
        }
    }

    pub(super) fn shard(&self) -> ShardId {
        self.shard_state().map_or(ShardId::FIRST, |state| state.me)
    }

    /// Whether both are the same cluster, or shards of one.
    pub(super) fn belongs_with(&self, other: &Self) -> bool {
        let id = |cluster: &Self| cluster.shard_state().map(|state| state.assignment.cluster);
        self.identity == other.identity || id(self).is_some_and(|own| Some(own) == id(other))
    }

    /// Replays the strong databases before a point, or else everything. Each copy that is tried gets a new sink.
    pub(super) fn replay<S: Sink>(
        &self,
        before: Option<Point>,
        new_sink: &mut dyn FnMut() -> Result<S, Failure>,
    ) -> Result<(S, Replay), Failure> {
        let (mut errors, mut damaged_end) = (Vec::new(), None);
        let is_compared = before.is_none() && self.copies.len() > 1;
        if is_compared && let Some(why) = self.copies.iter().find_map(|copy| copy.end().err()) {
            return Err(Failure::Refused(format!(
                "{why}\nThat copy may have the latest writes. To use the others, move it out of the archive"
            )));
        }
        for copy in self.ranked() {
            if damaged_end.is_some() && copy.end().ok().map(Stamp::position) < damaged_end {
                errors.push(named(&copy.source, ENDS_EARLIER));
                continue;
            }
            let (mut sink, mut taken) = (new_sink()?, Ok(()));
            let mut visit = |item: Item<'_>| {
                if taken.is_ok() {
                    taken = sink.take(item);
                }
            };
            let replayed = match before {
                Some(point) => copy.replay_before(point, &mut visit),
                None => match copy.replay(&mut visit) {
                    // A follower's log is copied before the snapshot that it has just received.
                    Replayed { strong, .. } if strong.is_stuck() && !strong.has_gap() => {
                        Err(named(&copy.source, "the checkpoint that its log continues is missing"))
                    }
                    Replayed { error: Some(why), .. } => {
                        damaged_end = damaged_end.max(copy.end().ok().map(Stamp::position));
                        Err(why)
                    }
                    Replayed { strong, .. } if is_compared && self.is_outdated(&strong) => {
                        Err(named(&copy.source, ENDS_EARLIER))
                    }
                    Replayed { strong, .. } => Ok(strong),
                },
            };
            taken?;
            match replayed {
                Ok(strong) => {
                    errors.iter().for_each(|why| warn(format_args!("{why}; another copy is used")));
                    return Ok((sink, strong));
                }
                Err(why) => errors.push(why),
            }
        }
        Err(Failure::Refused(errors.join("\n")))
    }

    /// Whether some copy has committed entries that are much later than this state.
    fn is_outdated(&self, strong: &Replay) -> bool {
        let last = strong.stamp();
        let limit_ms = last.time_ms.unwrap_or_else(|| self.since_ms()) + LAG_MAX_MS;
        let mut ends = self.copies.iter().filter_map(|copy| copy.end().ok());
        ends.any(|end| end.position() > last.position() && end.time_ms > Some(limit_ms))
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = Vec::from_iter(self.members().iter().map(escape_controls)).join(",");
        write!(
            f,
            "{} of {members}, formed at {}",
            self.identity,
            points::time(self.identity.formed_ms())
        )?;
        match self.parents().last() {
            Some(parent) => write!(f, ", restored from {parent}"),
            None => Ok(()),
        }
    }
}

//! The features of the product that a case may use.
//!
//! Each seed draws its own subset: a run in which few things happen often finds more than one in which everything
//! happens a little (Groce et al., "Swarm testing", 2012).

use std::{fmt, str::FromStr};

use base::limits::Timing;

use crate::chance::Chance;

/// With shards or following, every feature is drawn at least this often. Those seeds are few, and must meet all
/// features too.
const PERCENT_WITH_SHARDS: u64 = 40;
/// Of the seeds that draw following by themselves, this many have a standby.
const STANDBY_PERCENT: u64 = 50;

/// Declares the features, each with its name on the command line and the percentage of seeds that draw it.
macro_rules! features {
    ($($(#[doc = $doc:literal])+ $feature:ident => $name:literal, $percent:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature { $($(#[doc = $doc])+ $feature,)* }

        impl Feature {
            pub const ALL: &[Self] = &[$(Self::$feature,)*];

            pub const fn name(self) -> &'static str {
                match self { $(Self::$feature => $name,)* }
            }

            pub const fn percent(self) -> u64 {
                match self { $(Self::$feature => $percent,)* }
            }

            /// Returns what a case with this feature has, which is the variant's documentation.
            pub const fn what(self) -> &'static str {
                match self { $(Self::$feature => concat!($($doc),+).trim_ascii_start(),)* }
            }
        }
    };
}

features! {
    /// The write commands of all data types.
    AllCommands => "all-commands", 25;
    /// An archive in S3 (`docs/internals/history.md#simulation`), whose requests fail or are late.
    Archive => "archive", 12;
    /// A backup of the running cluster.
    Backups => "backups", 15;
    /// Redis Cluster ports, and clients of them.
    ClusterPort => "cluster-port", 25;
    /// Eviction. Implies `shards`.
    Eviction => "eviction", 0;
    /// Hash fields that expire.
    Fields => "fields", 25;
    /// A second cluster that follows the first with `quorate import`, and takes over.
    Following => "following", 1;
    /// Libraries that are replaced while their functions are called.
    Functions => "functions", 20;
    /// Point-in-time recovery, which cannot be turned off.
    History => "history", 100;
    /// Keyspace notifications. Implies `shards`.
    KeyspaceEvents => "keyspace-events", 0;
    /// Read leases, mostly for followers too, and without shards clocks that drift by 10 %.
    Leases => "leases", 15;
    /// Membership changes, and rescues from a lost majority.
    Members => "members", 8;
    /// Nodes that speak the oldest supported protocol, some until a restart upgrades them.
    MixedVersions => "mixed-versions", 20;
    /// Writes that exceed the free memory or disk space, and requests that exceed their meter.
    Oversized => "oversized", 15;
    /// Nodes with a `leader-priority` and a zone.
    Priorities => "priorities", 10;
    /// Pub/Sub and client-side caching.
    PubSub => "pubsub", 30;
    /// Producers and blocked consumers.
    Queues => "queues", 30;
    /// Reads after READONLY and READWRITE.
    ReadOnly => "readonly", 20;
    /// Redis replicas that follow a node by PSYNC, and often dumps for Redis at every node.
    RedisReplicas => "replicas", 30;
    /// Nodes that start from a backup, or from an old data directory.
    Restore => "restore", 16;
    /// A client that chooses its node by role. In most cases only the leader is a master.
    Roles => "roles", 20;
    /// SCAN, KEYS and DBSIZE during writes.
    Scans => "scans", 12;
    /// Scripts in place of transactions, and scripts that fail.
    Scripts => "scripts", 40;
    /// JSON documents, indexes, searches and a Bloom filter.
    Search => "search", 15;
    /// Sentinel ports, and clients that ask them for the master.
    SentinelPort => "sentinel-port", 20;
    /// Two to four shards, between which slots move. In half of the cases one shard just joins and leaves.
    Shards => "shards", 3;
    /// Nodes that spill all, some or none of their values, to scratch files that may be slow or full. Often a backlog
    /// of large collections follows, or a member that forgets `max-spill`.
    Spill => "spill", 20;
    /// A standby that is promoted, or sometimes two. Half of the seeds that draw `following` have that.
    Standby => "standby", 0;
    /// STRONGDATABASES, which opens the numbers 1 and 2 by hand.
    StrongDatabases => "strong-databases", 12;
    /// Changes of ACL users and of the ACL file.
    Users => "users", 15;
    /// WAIT after writes.
    Wait => "wait", 15;
}

impl FromStr for Feature {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let named = Self::ALL.iter().copied().find(|feature| feature.name() == name);
        named.ok_or_else(|| format!("the features are {}", Features::of(Self::ALL)))
    }
}

/// A set of features.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features(u32);

impl Features {
    /// The features that only the clients of shards use.
    pub const NEED_SHARDS: &[Feature] =
        &[Feature::Eviction, Feature::KeyspaceEvents, Feature::Shards];

    pub fn of(features: &[Feature]) -> Self {
        Self::default().and(features)
    }

    /// Draws the features of a seed. They include all of `with`, and none of `without`.
    pub(super) fn draw(seed: u64, with: Self, without: Self) -> Self {
        let is_drawn = |feature: Feature, percent_min: u64| {
            let mut chance = Chance::new(seed, feature.name(), u64::MAX);
            !without.has(feature) && chance.percent(feature.percent().max(percent_min))
        };
        let has_shards = with.has_any(Self::NEED_SHARDS) || is_drawn(Feature::Shards, 0);
        let mut features = with;
        features.add_if(Feature::Shards, has_shards);
        // Following has several clusters too, so a seed that may not have shards does not draw it.
        let may_follow = !has_shards && !without.has(Feature::Shards);
        features.add_if(Feature::Following, may_follow && is_drawn(Feature::Following, 0));
        let may_have_standby = features.has(Feature::Following) && !with.has(Feature::Following);
        features.add_if(
            Feature::Standby,
            may_have_standby && is_drawn(Feature::Standby, STANDBY_PERCENT),
        );
        features.add_if(Feature::Following, features.has(Feature::Standby));
        let decided = Self::of(&[Feature::Following, Feature::Standby]);
        let follows = features.has(Feature::Following);
        let percent_min = if has_shards || follows { PERCENT_WITH_SHARDS } else { 0 };
        for &feature in Feature::ALL.iter().filter(|it| !decided.has(**it)) {
            features.add_if(feature, is_drawn(feature, percent_min));
        }
        features
    }

    /// Returns the union of this set and `features`.
    #[must_use]
    pub fn and(mut self, features: &[Feature]) -> Self {
        features.iter().for_each(|feature| self.add(*feature));
        self
    }

    pub const fn add(&mut self, feature: Feature) {
        self.0 |= 1 << feature as u32;
    }

    pub const fn add_if(&mut self, feature: Feature, condition: bool) {
        if condition {
            self.add(feature);
        }
    }

    pub const fn has(self, feature: Feature) -> bool {
        self.0 & 1 << feature as u32 != 0
    }

    pub fn has_any(self, features: &[Feature]) -> bool {
        features.iter().any(|feature| self.has(*feature))
    }

    /// Returns the most that these features add to the timeouts of requests, after the faults are drawn.
    pub(super) const fn added_timeout_ms(self) -> u64 {
        if self.has(Feature::Leases) { 2 * Timing::LEASE_MAX.0 } else { 0 }
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| self.has(*feature))
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.iter().map(Feature::name)).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forcing_a_feature_leaves_the_others_as_they_were_drawn() {
        let (none, leases) = (Features::default(), Features::of(&[Feature::Leases]));
        for seed in 0..200 {
            let without = Features::draw(seed, none, leases);
            assert!(!without.has(Feature::Leases));
            assert_eq!(Features::draw(seed, leases, none), without.and(&[Feature::Leases]));
        }
    }
}

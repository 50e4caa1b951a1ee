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
    ($($feature:ident => $name:literal, $percent:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature { $($feature,)* }

        impl Feature {
            pub const ALL: &[Self] = &[$(Self::$feature,)*];

            pub const fn name(self) -> &'static str {
                match self { $(Self::$feature => $name,)* }
            }

            pub const fn percent(self) -> u64 {
                match self { $(Self::$feature => $percent,)* }
            }
        }
    };
}

features! {
    AllCommands => "all-commands", 25;
    Archive => "archive", 12;
    Backups => "backups", 15;
    ClusterPort => "cluster-port", 25;
    Eviction => "eviction", 0;
    Fields => "fields", 25;
    Following => "following", 1;
    Functions => "functions", 20;
    History => "history", 100;
    KeyspaceEvents => "keyspace-events", 0;
    Leases => "leases", 15;
    Members => "members", 8;
    MixedVersions => "mixed-versions", 20;
    Oversized => "oversized", 15;
    Priorities => "priorities", 10;
    PubSub => "pubsub", 30;
    Queues => "queues", 30;
    ReadOnly => "readonly", 20;
    RedisReplicas => "replicas", 30;
    Restore => "restore", 16;
    Scans => "scans", 12;
    Scripts => "scripts", 40;
    Search => "search", 15;
    SentinelPort => "sentinel-port", 20;
    Shards => "shards", 3;
    Standby => "standby", 0;
    StrongDatabases => "strong-databases", 12;
    Users => "users", 15;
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

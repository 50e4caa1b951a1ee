//! Draws the case of a seed.
//!
//! A seed first draws its [`Features`]. They decide whether it has shards, membership changes or one fixed cluster,
//! each with a subset of the faults. The other features are then added to whichever of these it has.

use super::{Case, Config, Fault, Feature, Features, VERSION, Workload};
use crate::chance::Chance;
use cluster::Draft;

mod absences;
mod backups;
mod brief;
mod broken_link;
mod chain;
mod cluster;
mod config;
mod damaged_logs;
mod directories;
mod fields;
mod following;
mod lagging_disk;
mod late_writes;
mod leases;
mod long_work;
mod managed;
mod members;
mod messages;
mod mixed;
mod near;
mod outages;
mod oversized;
mod plan;
mod queues;
mod redis_replicas;
mod rolling;
mod runaway;
mod scans;
mod scenario;
mod schedule;
mod scripts;
mod search;
mod sessions;
mod shards;
mod sizes;
mod slow_reads;
mod spill;
mod standby;
mod style;
mod unrelated;
mod users;
mod versions;
mod waits;
mod workload;

/// Percentage of the seeds that end with members of different eviction policies.
const POLICIES_PERCENT: u64 = 15;

/// Overrides what the seeds would draw, for all cases of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The number of nodes. If shards are forced on, the number in each shard.
    pub nodes: Option<usize>,
    /// The number of requests, unless the seed has fewer.
    pub operations: Option<usize>,
    /// The features that every seed draws.
    pub with: Features,
    /// The features that no seed draws.
    pub without: Features,
}

impl Options {
    /// The features that change the whole case, and that the turmoil simulator lacks.
    pub const NOT_IN_TURMOIL: &[Feature] = &[
        Feature::Following,
        Feature::Leases,
        Feature::Members,
        Feature::Priorities,
        Feature::Shards,
    ];

    pub fn with(features: &[Feature]) -> Self {
        Self { with: Features::of(features), ..Self::default() }
    }

    fn features(self, seed: u64) -> Features {
        let is_sized = self.nodes.is_some() || self.operations.is_some();
        let mut without = self.without;
        if is_sized && !self.with.has_any(Features::NEED_SHARDS) {
            without = without.and(&[Feature::Members, Feature::Shards]);
        }
        Features::draw(seed, self.with, without)
    }
}

impl Case {
    /// Draws the case of `seed`.
    pub fn draw_with(seed: u64, options: Options) -> Self {
        let (features, Options { nodes, operations, .. }) = (options.features(seed), options);
        let is_sized = nodes.is_some() || operations.is_some();
        let is_plain = options.with.is_empty() && !features.has_any(Options::NOT_IN_TURMOIL);
        if is_plain && !is_sized && lagging_disk::is_drawn(seed) {
            return lagging_disk::draw(seed);
        }
        let asks_for_more =
            options.with.iter().any(|it| ![Feature::Following, Feature::Standby].contains(&it));
        if features.has(Feature::Standby) && !asks_for_more && !is_sized && chain::is_drawn(seed) {
            return chain::draw(seed);
        }
        let mut case = if features.has(Feature::Following) {
            following::draw(seed, features, nodes)
        } else if features.has(Feature::Shards) {
            shards::draw(seed, features, nodes)
        } else if features.has(Feature::Members) {
            members::draw(seed).finish(features, operations)
        } else if features.has(Feature::Leases) && !is_sized && leases::has_scenario(seed) {
            leases::deposed_leaders(seed)
        } else {
            Draft::with_fixed_members(seed, features, nodes).finish(features, operations)
        };
        if features.has(Feature::Standby) {
            standby::add(&mut case, features);
        } else {
            managed::maybe_add(&mut case);
        }
        if operations.is_none() {
            sessions::add(&mut case, features);
        }
        if operations.is_none() && features.has(Feature::Search) {
            search::add(&mut case, features);
        }
        if operations.is_none() && features.has(Feature::RedisReplicas) {
            redis_replicas::add(&mut case);
        }
        if operations.is_none() && features.has(Feature::Archive) {
            case.archive = Some(seed);
        }
        if features.has(Feature::MixedVersions) {
            versions::add(&mut case);
        }
        if operations.is_none() && features.has(Feature::Oversized) {
            oversized::add(&mut case);
        }
        if features.has(Feature::Leases) {
            leases::add(&mut case);
        }
        if features.has(Feature::Priorities) {
            let mut chance = Chance::new(seed, "priorities", 0);
            case.config.priorities =
                (0..case.config.nodes).map(|_| chance.pick(&[-1, 0, 1, 2])).collect();
        }
        if features.has(Feature::Users) {
            users::add_file(&mut case);
        }
        let may_differ = Chance::new(seed, "policies", 0).percent(POLICIES_PERCENT);
        case.policies = (may_differ && operations.is_none()).then_some(seed);
        sessions::limit_heartbeat(&mut case);
        sessions::limit_roles(&mut case);
        if features.has(Feature::Spill) {
            spill::add(&mut case, operations.is_some());
        }
        case
    }

    /// Draws a case that both simulators can run.
    pub fn draw(seed: u64) -> Self {
        let without = Features::of(Options::NOT_IN_TURMOIL);
        Self::draw_with(seed, Options { without, ..Options::default() })
    }

    /// Draws a case with shards of `nodes` nodes each. With `None` the seed chooses their size.
    pub fn draw_shards(seed: u64, nodes: Option<usize>) -> Self {
        Self::draw_with(seed, Options { nodes, ..Options::with(&[Feature::Shards]) })
    }

    /// Returns a case with `clusters` clusters of `size` nodes, and without clients or faults.
    pub fn idle_shards(clusters: usize, size: usize) -> Self {
        shards::idle(clusters, size)
    }

    /// Returns a case without clients or shards.
    const fn without_clients(seed: u64, config: Config, faults: Vec<Fault>) -> Self {
        Self {
            version: VERSION,
            why: String::new(),
            seed,
            config,
            workload: Workload { steps: Vec::new(), dialects: Vec::new(), databases: Vec::new() },
            queues: Vec::new(),
            pubsub: Vec::new(),
            redis_replicas: Vec::new(),
            has_dumps: false,
            asks_for_dumps: false,
            policies: None,
            archive: None,
            sessions: Vec::new(),
            roles: None,
            oversized: None,
            spill: None,
            shards: None,
            following: None,
            faults,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::{Dialect, FaultClass, FaultKind, Op, Then, Torn};

    #[test]
    fn a_seed_draws_one_case_and_seeds_differ() {
        assert_eq!(Case::draw(5), Case::draw(5));
        assert_ne!(Case::draw(5), Case::draw(6));
    }

    #[test]
    fn cases_keep_to_their_bounds() {
        for (seed, nodes) in
            (0..300).flat_map(|seed| [None, Some(1), Some(2)].map(|nodes| (seed, nodes)))
        {
            let without = Features::of(Options::NOT_IN_TURMOIL);
            let case = Case::draw_with(seed, Options { nodes, without, ..Options::default() });
            let config = &case.config;
            assert!((1..=7).contains(&config.nodes) && (2..=64).contains(&config.slots));
            let spread =
                config.clock_offsets_ms.iter().max().zip(config.clock_offsets_ms.iter().min());
            let spread = spread.map_or(0, |(max, min)| max - min) as u64;
            assert!(spread < config.timing.skew_max.0, "no clock may be refused");
            for step in &case.workload.steps {
                assert!(step.node < config.nodes && step.client < config.clients);
                assert!(!step.ops.is_empty());
                let closes = step.torn.is_some_and(|torn| torn.then == Then::Close);
                assert!(!closes || case.workload.dialects[step.client] == Dialect::Resp);
            }
            for fault in &case.faults {
                assert!(fault.kind.nodes().iter().all(|node| *node < config.nodes));
            }
            assert!(case.quiet_at_ms() < 60_000);
        }
    }

    #[test]
    fn extremes_are_drawn() {
        let cases: Vec<Case> = (0..900).map(Case::draw).collect();
        for nodes in 1..=7 {
            assert!(cases.iter().any(|case| case.config.nodes == nodes), "{nodes} nodes");
        }
        let largest = |case: &Case| {
            let ops = case.workload.steps.iter().flat_map(|step| &step.ops);
            ops.filter_map(Op::value).map(str::len).max().unwrap_or(0)
        };
        let large = cases.iter().filter(|case| largest(case) > 40_000).count();
        assert!((15..=180).contains(&large), "{large} of 900 cases have large values");
    }

    #[test]
    fn a_size_is_kept_to() {
        for seed in 0..50 {
            let size = Options { nodes: Some(3), operations: Some(60), ..Options::default() };
            let case = Case::draw_with(seed, size);
            let whole = Case::draw_with(seed, Options { operations: None, ..size });
            assert_eq!(case.config.nodes, 3);
            let drawn =
                whole.workload.steps.iter().filter(|step| step.client < case.config.clients);
            let drawn: usize = drawn.map(|step| step.ops.len()).sum();
            assert_eq!(case.workload.len(), drawn.min(60));
        }
    }

    #[test]
    fn where_processes_end_replicas_are_compared() {
        let ends = |fault: &Fault| {
            fault.kind.is_crash() || matches!(fault.kind, FaultKind::Misdirected { .. })
        };
        let (mut ended, mut never) = (0, 0);
        for case in (0..1500).map(Case::draw) {
            let repairs = case.config.repairs();
            let whole = !case.faults.iter().any(ends);
            assert!(repairs || whole, "{case}");
            ended += u32::from(!whole);
            never += u32::from(!repairs);
        }
        assert!(ended > 100 && never > 100, "{ended} with an end, {never} without comparisons");
    }

    #[test]
    fn torn_bytes_have_two_parts() {
        for (permille, size, first) in [(0, 2, 1), (1000, 2, 1), (0, 9, 1), (1000, 9, 8)] {
            assert_eq!(Torn { permille, then: Then::Reset }.cut(size), first);
        }
    }

    #[test]
    fn every_class_of_faults_is_drawn() {
        let cases = (0..3000).map(|seed| Case::draw_with(seed, Options::default()));
        let mut classes: Vec<FaultClass> = cases.flat_map(|case| case.classes()).collect();
        classes.sort_unstable();
        classes.dedup();
        assert_eq!(classes, FaultClass::ALL);
    }
}

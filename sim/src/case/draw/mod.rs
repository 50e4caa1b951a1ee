//! Draws the case of a seed.

use super::{Case, Config, VERSION, When, Workload, restored};

mod absences;
mod backups;
mod brief;
mod config;
mod directories;
mod fields;
mod leases;
mod long_work;
mod members;
mod messages;
mod mixed;
mod near;
mod outages;
mod plan;
mod queues;
mod redis_replicas;
mod rolling;
mod scans;
mod scenario;
mod schedule;
mod scripts;
mod shards;
mod sizes;
mod style;
mod unrelated;
mod users;
mod waits;
mod workload;

use super::{Fault, FaultKind};
use crate::chance::Chance;

/// Overrides the sizes that the seeds would draw, for all cases of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub nodes: Option<usize>,
    /// The number of requests, unless the seed has fewer.
    pub operations: Option<usize>,
}

impl Case {
    pub fn draw(seed: u64) -> Self {
        Self::draw_sized(seed, Size::default())
    }

    /// Draws the case with shards of a seed. `size` is the number of nodes in each shard, or `None` to let the seed
    /// choose it.
    pub fn draw_shards(seed: u64, size: Option<usize>) -> Self {
        shards::draw(seed, size)
    }

    /// Draws the case with read leases of a seed.
    pub fn draw_leases(seed: u64) -> Self {
        leases::draw(seed)
    }

    /// Returns a case with `clusters` clusters of `size` nodes, and without clients or faults.
    pub fn idle_shards(clusters: usize, size: usize) -> Self {
        shards::idle(clusters, size)
    }

    /// Draws the case of `seed`, with the overrides in `size`.
    pub fn draw_sized(seed: u64, size: Size) -> Self {
        let faults = plan::Plan::draw(seed);
        let mut config = Config::draw(seed, &faults, size.nodes);
        if faults.rolling {
            rolling::adapt(seed, &mut config);
        }
        // In a rolling restart that clients must not notice, no node starts from a backup.
        let sound = faults.rolling && rolling::has_only_stops(seed);
        // A scenario may need more nodes than `size` allows.
        let least = if size.nodes.is_some() && !faults.suits_any_case() { 2 } else { 1 };
        let suits_any_case = faults.suits_any_case();
        let may_be_absent = suits_any_case && !brief::is_drawn(seed);
        let mut faults =
            faults.faults(seed, &Config { nodes: config.nodes.max(least), ..config.clone() });
        faults.retain(|fault| concerns_only(fault, config.nodes));
        let is_slowed = may_be_absent && long_work::replace_faults(seed, &mut config, &mut faults);
        let (sound, may_be_absent) = (sound || is_slowed, may_be_absent && !is_slowed);
        let has_absences = may_be_absent && absences::add(seed, &mut config, &mut faults);
        let mut workload = Workload::draw(seed, &config, &faults);
        scans::add(seed, &mut config, &mut workload);
        waits::add(seed, &config, &mut workload);
        users::add(seed, &config, &mut workload);
        scripts::add(seed, &mut config, &mut workload);
        unrelated::add(seed, &mut workload);
        if has_absences {
            absences::add_clients(seed, &mut config, &mut workload, &faults);
        }
        if !sound {
            directories::add(seed, &config, &mut faults);
            restored::add(seed, &mut config, &faults);
            backups::add(seed, &mut config, &mut workload, &faults);
        }
        if suits_any_case && !sound {
            hang_disks(seed, &mut faults);
        }
        if let Some(operations) = size.operations {
            workload.thin_out(operations);
        }
        let mut queues = queues::draw(seed, &config, &faults);
        queues.retain(|_| size.operations.is_none());
        queues::revoke(seed, &config, &mut queues);
        if may_be_absent && !queues.is_empty() {
            queues::aim(seed, &config, &mut faults);
        }
        let mut pubsub = messages::draw(seed, &config, &faults);
        pubsub.retain(|_| size.operations.is_none());
        let mut case =
            Self { workload, queues, pubsub, ..Self::without_clients(seed, config, faults) };
        // These calls add requests, so they are skipped if the number of requests is given.
        if size.operations.is_none() && is_slowed {
            case.adapt_to_slowness();
        } else if size.operations.is_none() && suits_any_case {
            case.add_fatal_request();
        }
        if suits_any_case && !is_slowed {
            case.add_slowness();
        }
        if size.operations.is_none() && !sound {
            case.redis_replicas = redis_replicas::draw(seed, &case.config, &case.faults);
        }
        case.shrink_pieces();
        if size.operations.is_none() {
            fields::add(&mut case);
        }
        case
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
            shards: None,
            faults,
        }
    }
}

/// Whether a fault names only the first `nodes` nodes.
fn concerns_only(fault: &Fault, nodes: usize) -> bool {
    let hooked = match fault.when {
        When::OnNth { node, .. } => Some(node),
        When::At(_) | When::OnStep { .. } => None,
    };
    fault.kind.nodes().into_iter().chain(hooked).all(|node| node < nodes)
}

/// Makes some of the slowest disks hang for so long that their nodes detect it.
fn hang_disks(seed: u64, faults: &mut [Fault]) {
    let mut chance = Chance::new(seed, "hanging disks", 0);
    for fault in faults {
        if let FaultKind::SlowDisk { by_ms: by_ms @ 3000, .. } = &mut fault.kind
            && chance.percent(50)
        {
            *by_ms = 10_000;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::{Dialect, FaultClass, Op, Then, Torn};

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
            let case = Case::draw_sized(seed, Size { nodes, operations: None });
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
            let size = Size { nodes: Some(3), operations: Some(60) };
            let case = Case::draw_sized(seed, size);
            let whole = Case::draw_sized(seed, Size { operations: None, ..size });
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
        let mut classes: Vec<FaultClass> = (0..400).flat_map(|s| Case::draw(s).classes()).collect();
        classes.extend((0..100).flat_map(|seed| Case::draw_members(seed).classes()));
        classes.extend((0..100).flat_map(|seed| Case::draw_shards(seed, None).classes()));
        classes.sort_unstable();
        classes.dedup();
        assert_eq!(classes, FaultClass::ALL);
    }
}

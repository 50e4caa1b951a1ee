//! Draws a case with one cluster: first its environment and faults, and then the clients of its features.

use super::{
    absences, backups, brief, broken_link, damaged_logs, directories, fields, late_writes,
    long_work, messages, plan::Plan, queues, rolling, runaway, scans, scenario::Scenario, scripts,
    slow_reads, unrelated, users, waits,
};
use crate::{
    case::{Case, Config, Fault, FaultKind, Feature, Features, When, Workload, restored},
    chance::Chance,
};

/// A case that has its environment, its faults and its basic requests.
pub(super) struct Draft {
    pub(super) case: Case,
    /// The seed of the case's [`Plan`], from which its further clients are drawn too.
    pub(super) seed: u64,
    pub(super) faults: Faults,
}

/// Whether more faults may be added to a draft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Faults {
    /// The faults make up a scenario, which others would spoil.
    Complete,
    /// The faults only slow the cluster down, so no request may fail.
    OnlySlow,
    Open,
}

impl Draft {
    /// Draws a cluster whose members stay the same. `nodes` overrides their number.
    pub(super) fn with_fixed_members(seed: u64, features: Features, nodes: Option<usize>) -> Self {
        let plan = Plan::draw(seed);
        let mut config = Config::draw(seed, &plan, nodes);
        if plan.rolling {
            rolling::adapt(seed, &mut config);
        }
        let is_open = plan.suits_any_case();
        // A scenario may need more nodes than `nodes` allows.
        let least = if nodes.is_some() && !is_open { 2 } else { 1 };
        let mut faults =
            plan.faults(seed, &Config { nodes: config.nodes.max(least), ..config.clone() });
        faults.retain(|fault| concerns_only(fault, config.nodes));
        let is_long = is_open && !brief::is_drawn(seed);
        let is_slowed = is_long && long_work::replace_faults(seed, &mut config, &mut faults);
        let has_absences = is_long && !is_slowed && absences::add(seed, &mut config, &mut faults);
        let mut workload = Workload::draw(seed, &config, &faults);
        if has_absences {
            absences::add_clients(seed, &mut config, &mut workload, &faults);
        }
        let allows_errors = !(is_slowed || (plan.rolling && rolling::has_only_stops(seed)));
        if allows_errors {
            directories::add(seed, &config, &mut faults);
        }
        if allows_errors && features.has(Feature::Restore) {
            restored::add(seed, &mut config, &faults);
        }
        let case = Case { workload, ..Case::without_clients(seed, config, faults) };
        let faults = match (is_slowed, is_open) {
            (true, _) => Faults::OnlySlow,
            (false, true) => Faults::Open,
            (false, false) => Faults::Complete,
        };
        Self { case, seed, faults }
    }

    /// Adds the clients of `features`. With `operations`, the case has only that many requests, all in its workload.
    pub(super) fn finish(mut self, features: Features, operations: Option<usize>) -> Case {
        self.extend_workload(features);
        match operations {
            Some(operations) => self.case.workload.thin_out(operations),
            None => self.add_other_clients(features),
        }
        let mut case = self.case;
        if self.faults == Faults::Open {
            hang_disks(self.seed, &mut case.faults);
            case.add_slowness();
        }
        case.shrink_pieces();
        if operations.is_none() {
            fields::add(&mut case, features);
        }
        case
    }

    fn extend_workload(&mut self, features: Features) {
        let (seed, Case { config, workload, faults, .. }) = (self.seed, &mut self.case);
        if features.has(Feature::Scans) {
            scans::add(seed, config, workload);
        }
        if features.has(Feature::Scripts) {
            scripts::add(seed, config, workload);
        }
        if features.has(Feature::Wait) || Scenario::draw(seed).is_some_and(Scenario::waits) {
            waits::add(seed, config, workload);
        }
        if features.has(Feature::Users) {
            users::add(seed, config, workload);
        }
        unrelated::add(seed, workload);
        if features.has(Feature::Backups) {
            backups::add(seed, config, workload, faults);
        }
    }

    fn add_other_clients(&mut self, features: Features) {
        let (seed, case) = (self.seed, &mut self.case);
        if features.has(Feature::Queues) {
            case.queues = queues::draw(seed, &case.config, &case.faults);
            queues::revoke(seed, &case.config, &mut case.queues);
            if self.faults == Faults::Open && !brief::is_drawn(seed) {
                queues::aim(seed, &case.config, &mut case.faults);
            }
        }
        if features.has(Feature::PubSub) {
            case.pubsub = messages::draw(seed, &case.config, &case.faults);
        }
        match self.faults {
            Faults::Complete => broken_link::add(case),
            Faults::OnlySlow => case.adapt_to_slowness(),
            Faults::Open => case.add_fatal_request(),
        }
        if self.faults != Faults::Complete {
            slow_reads::add(case);
        }
        if self.faults == Faults::Open {
            late_writes::add(case, features);
            runaway::add(case);
            damaged_logs::add(case);
            damaged_logs::add_to_any_files(case);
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

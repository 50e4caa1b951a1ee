//! Finds the smallest case that still fails in the same way.
//!
//! The shrinker removes clients, faults, requests and details of the cluster, and keeps each change if the same oracle
//! still fails on the same key. That works because the random numbers share no state: removing one thing changes
//! nothing else.

use crate::{
    case::{Case, Following, Shards, Step},
    oracle::Failure,
    runner::{Simulator, run_case},
};

/// The maximum number of runs for shrinking one case.
const RUNS_MAX: u32 = 3000;
/// The same for a case with shards, whose runs take longer.
const SHARD_RUNS_MAX: u32 = 200;

/// Returns the smallest case found that fails like `failure`, and the number of runs.
pub fn shrink(case: &Case, simulator: Simulator, failure: &Failure) -> (Case, u32) {
    // The clients of shards react to the run, so after any change the bug may show on another key.
    let is_same = |other: Failure| {
        other.is_like(failure) || (case.shards.is_some() && other.oracle == failure.oracle)
    };
    shrink_by(case, |case| run_case(case, simulator, false).failure.is_some_and(is_same))
}

/// Returns the smallest case found for which `fails` is still true, and the number of calls to `fails`.
pub fn shrink_by(case: &Case, fails: impl Fn(&Case) -> bool) -> (Case, u32) {
    let runs_max = if case.shards.is_some() { SHARD_RUNS_MAX } else { RUNS_MAX };
    let mut shrinker = Shrinker { best: case.clone(), fails, runs: 0, runs_max };
    loop {
        let before = shrinker.best.clone();
        shrinker.drop_queue_clients();
        shrinker.drop_pubsub_clients();
        shrinker.consider(Case { archive: None, ..shrinker.best.clone() });
        shrinker.consider(Case { asks_for_dumps: false, ..shrinker.best.clone() });
        shrinker.consider(Case { policies: None, ..shrinker.best.clone() });
        shrinker.consider(Case { has_dumps: false, ..shrinker.best.clone() });
        shrinker.consider(Case { redis_replicas: Vec::new(), ..shrinker.best.clone() });
        shrinker.drop_sessions();
        shrinker.consider(Case { roles: None, ..shrinker.best.clone() });
        shrinker.consider(Case { oversized: None, ..shrinker.best.clone() });
        shrinker.drop_spilling();
        shrinker.drop_clients();
        shrinker.drop_faults();
        shrinker.reduce_following();
        shrinker.reduce_shards();
        shrinker.drop_steps();
        shrinker.drop_ops();
        shrinker.merge_clients();
        shrinker.simplify();
        shrinker.drop_nodes();
        if shrinker.best == before || shrinker.runs >= runs_max {
            return (shrinker.best, shrinker.runs);
        }
    }
}

struct Shrinker<F> {
    best: Case,
    fails: F,
    runs: u32,
    runs_max: u32,
}

impl<F: Fn(&Case) -> bool> Shrinker<F> {
    /// Makes `case` the best case if it fails in the same way. Returns whether it did.
    fn consider(&mut self, case: Case) -> bool {
        if self.runs >= self.runs_max || case == self.best {
            return false;
        }
        self.runs += 1;
        let same = (self.fails)(&case);
        if same {
            self.best = case;
        }
        same
    }

    /// Tries to remove all producers and consumers of queues, then single ones, then single requests.
    fn drop_queue_clients(&mut self) {
        self.consider(Case { queues: Vec::new(), ..self.best.clone() });
        for connection in (0..self.best.queues.len()).rev() {
            let mut case = self.best.clone();
            case.queues.remove(connection);
            if self.consider(case) {
                continue;
            }
            for op in (0..self.best.queues[connection].ops.len()).rev() {
                let mut case = self.best.clone();
                case.queues[connection].ops.remove(op);
                self.consider(case);
            }
            let mut case = self.best.clone();
            case.queues[connection].leaves = None;
            self.consider(case);
        }
    }

    /// Tries to remove all subscribers, publishers and caching clients, then single ones, then single requests.
    fn drop_pubsub_clients(&mut self) {
        self.consider(Case { pubsub: Vec::new(), ..self.best.clone() });
        for connection in (0..self.best.pubsub.len()).rev() {
            let mut case = self.best.clone();
            case.pubsub.remove(connection);
            if self.consider(case) {
                continue;
            }
            for op in (0..self.best.pubsub[connection].ops.len()).rev() {
                let mut case = self.best.clone();
                case.pubsub[connection].ops.remove(op);
                self.consider(case);
            }
            let mut case = self.best.clone();
            case.pubsub[connection].leaves_ms = None;
            self.consider(case);
        }
    }

    /// Tries to remove all sessions, and then single ones.
    fn drop_sessions(&mut self) {
        self.consider(Case { sessions: Vec::new(), ..self.best.clone() });
        for session in (0..self.best.sessions.len()).rev() {
            let mut case = self.best.clone();
            case.sessions.remove(session);
            self.consider(case);
        }
    }

    /// Tries to turn spilling off, then to remove its ending, and then to turn it off at single nodes.
    fn drop_spilling(&mut self) {
        self.consider(Case { spill: None, ..self.best.clone() });
        let mut case = self.best.clone();
        case.spill.iter_mut().for_each(|spill| spill.ending = None);
        self.consider(case);
        for node in 0..self.best.config.nodes {
            let mut case = self.best.clone();
            if let Some(setup) = case.spill.as_mut().and_then(|spill| spill.nodes.get_mut(node)) {
                *setup = None;
                self.consider(case);
            }
        }
    }

    /// Removes clients with all their requests.
    fn drop_clients(&mut self) {
        let mut client = self.best.config.clients;
        while client > 0 {
            client -= 1;
            if let Some(case) = self.best.without_client(client) {
                self.consider(case);
            }
        }
    }

    /// Tries to merge two clients into one that sends the requests of both.
    fn merge_clients(&mut self) {
        let mut gone = self.best.config.clients;
        while gone > 1 {
            gone -= 1;
            let pairs = (0..gone).flat_map(|kept| [(kept, kept), (kept, gone)]);
            for (kept, model) in pairs {
                let merged = self.best.with_clients_merged(kept, gone, model);
                if merged.is_some_and(|case| self.consider(case)) {
                    break;
                }
            }
        }
    }

    fn drop_faults(&mut self) {
        let mut index = 0;
        while index < self.best.faults.len() {
            let mut case = self.best.clone();
            case.faults.remove(index);
            if self.consider(case) {
                continue;
            }
            // The fault is needed, but a shorter one may be enough.
            let mut case = self.best.clone();
            case.faults[index].for_ms /= 2;
            if case.faults[index].for_ms < 20 || !self.consider(case) {
                index += 1;
            }
        }
    }

    /// Removes the faults of the tool and its source, the early cut-overs, the steps of a chain,
    /// the slot moves and the large values.
    fn reduce_following(&mut self) {
        let Some(Following { faults, cut_overs_ms, chain, managed, .. }) =
            self.best.following.clone()
        else {
            return;
        };
        let mut consider = |reduce: &dyn Fn(&mut Following)| {
            let mut case = self.best.clone();
            case.following.iter_mut().for_each(reduce);
            self.consider(case);
        };
        (0..faults.len()).rev().for_each(|at| consider(&|it| _ = it.faults.remove(at)));
        (0..cut_overs_ms.len()).rev().for_each(|at| consider(&|it| _ = it.cut_overs_ms.remove(at)));
        for at in (0..chain.map_or(0, |steps| steps.len())).rev() {
            consider(&|it| it.chain.iter_mut().for_each(|steps| _ = steps.remove(at)));
        }
        for at in (0..managed.map_or(0, |managed| managed.faults.len())).rev() {
            consider(&|it| it.managed.iter_mut().for_each(|it| _ = it.faults.remove(at)));
        }
        consider(&|it| it.reshards_at_ms = None);
        consider(&|it| it.value_size = 1);
        consider(&|it| it.standby.iter_mut().for_each(|it| it.switches_back = false));
        consider(&|it| it.standby.iter_mut().for_each(|it| it.changes_users = false));
    }

    /// Lowers the numbers of the clients, commands and clusters of a case with shards.
    fn reduce_shards(&mut self) {
        let reductions: [fn(&mut Shards); 16] = [
            |shards| shards.commands = shards.commands.div_ceil(2),
            |shards| shards.commands = shards.commands.max(2) - 1,
            |shards| shards.replacements = shards.replacements.saturating_sub(1),
            |shards| shards.has_scripts = false,
            |shards| shards.has_functions = false,
            |shards| shards.has_fields = false,
            |shards| shards.has_pubsub = false,
            |shards| shards.has_keyspace_events = false,
            |shards| shards.has_cluster_ports = false,
            |shards| shards.has_waits = false,
            |shards| shards.older_disks = None,
            |shards| shards.flushes = 0,
            |shards| shards.waiters = 0,
            |shards| shards.workers /= 2,
            |shards| shards.depth = 1,
            |shards| shards.databases.truncate(1),
        ];
        for reduce in reductions {
            while let Some(mut shards) = self.best.shards.clone() {
                reduce(&mut shards);
                if !self.consider(Case { shards: Some(shards), ..self.best.clone() }) {
                    break;
                }
            }
        }
        while self.best.without_last_cluster().is_some_and(|case| self.consider(case)) {}
    }

    /// Removes sequences of steps, long ones first.
    fn drop_steps(&mut self) {
        let mut size = self.best.workload.steps.len().div_ceil(2);
        while size > 0 {
            let mut from = 0;
            while from < self.best.workload.steps.len() {
                let mut case = self.best.clone();
                let to = (from + size).min(case.workload.steps.len());
                case.workload.steps.drain(from..to);
                if !self.consider(case) {
                    from += size;
                }
            }
            size /= 2;
        }
    }

    fn drop_ops(&mut self) {
        for step in 0..self.best.workload.steps.len() {
            let mut op = 0;
            while op < self.best.workload.steps[step].ops.len() {
                let mut case = self.best.clone();
                let ops = &mut case.workload.steps[step].ops;
                ops.remove(op);
                if ops.is_empty() || !self.consider(case) {
                    op += 1;
                }
            }
        }
    }

    fn simplify(&mut self) {
        let simpler: [fn(&mut Case); 13] = [
            |case| case.config.turn_us = 0,
            |case| case.config.restored.clear(),
            |case| case.config.restored.truncate(if case.config.upgraded { usize::MAX } else { 1 }),
            |case| case.config.chop = None,
            |case| case.config.slow_link = None,
            |case| case.config.core = (0..case.config.nodes).collect(),
            |case| case.config.latency_ms = (0, if case.shards.is_some() { 1 } else { 10 }),
            |case| case.config.clock_origins_ms.clear(),
            // With equal clocks, a target would get the identity of its source.
            |case| {
                case.config.clock_offsets_ms =
                    (0..case.config.nodes).map(|id| case.is_of_target(id).into()).collect()
            },
            |case| case.config.clock_rates_ppm.fill(0),
            |case| case.workload.steps.iter_mut().for_each(|step: &mut Step| step.fresh = false),
            |case| case.workload.steps.iter_mut().for_each(|step: &mut Step| step.torn = None),
            Case::shorten_values,
        ];
        for change in simpler {
            let mut case = self.best.clone();
            change(&mut case);
            self.consider(case);
        }
    }

    /// Removes nodes that nothing refers to.
    fn drop_nodes(&mut self) {
        for node in (0..self.best.config.nodes).rev() {
            if let Some(case) = self.best.without_node(node) {
                self.consider(case);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::{Dialect, FIELD_DB, FaultClass, Op};

    /// Returns a case with clients of both protocols, several SETs and a DEL.
    fn case() -> Case {
        let wanted = |case: &Case| {
            let both = [Dialect::Resp, Dialect::Text].map(|d| case.workload.dialects.contains(&d));
            both == [true, true]
                && case.config.clients > 3
                && !case.workload.databases.contains(&FIELD_DB)
                && deletes(case)
                && sets(case).count() > 1
        };
        (0..).map(Case::draw).find(wanted).expect("there is one")
    }

    fn deletes(case: &Case) -> bool {
        let mut ops = case.workload.steps.iter().flat_map(|step| &step.ops);
        ops.any(|op| matches!(op, Op::Del { .. }))
    }

    /// The client of each SET.
    fn sets(case: &Case) -> impl Iterator<Item = usize> {
        let is_set = |op: &&Op| matches!(op, Op::Set { .. });
        let of_step = move |step: &Step| vec![step.client; step.ops.iter().filter(is_set).count()];
        case.workload.steps.iter().flat_map(of_step)
    }

    #[test]
    fn requests_are_moved_to_one_client() {
        let (small, _) = shrink_by(&case(), |case| deletes(case) && sets(case).count() > 0);
        assert_eq!((small.config.clients, small.workload.len()), (1, 2));
        assert_eq!((small.workload.dialects.len(), small.workload.databases.len()), (1, 1));
        assert!(small.faults.is_empty() && small.config.nodes <= 2, "a node for each request");
    }

    #[test]
    fn clients_that_must_differ_are_kept() {
        let dialects = |case: &Case| {
            let mut found: Vec<bool> =
                sets(case).map(|client| case.workload.dialects[client] == Dialect::Text).collect();
            found.sort_unstable();
            found.dedup();
            found.len()
        };
        let (small, _) = shrink_by(&case(), |case| dialects(case) == 2);
        assert_eq!((small.config.clients, small.workload.len()), (2, 2));
    }

    #[test]
    fn a_case_with_shards_keeps_only_what_the_failure_needs() {
        let needs = |case: &Case| {
            case.classes().contains(&FaultClass::Wipe)
                && case.shards.as_ref().is_some_and(|shards| shards.has_pubsub)
        };
        let case = (0..).map(|seed| Case::draw_shards(seed, Some(3))).find(needs);
        let (small, _) = shrink_by(&case.expect("there is one"), needs);
        let shards = small.shards.as_ref().expect("it has shards");
        assert!(needs(&small) && !shards.has_scripts);
        assert_eq!((small.faults.len(), shards.workers, shards.commands), (1, 0, 1));
    }

    #[test]
    fn a_case_that_passes_is_not_changed() {
        let case = case();
        assert_eq!(shrink_by(&case, |_| false).0, case);
    }
}

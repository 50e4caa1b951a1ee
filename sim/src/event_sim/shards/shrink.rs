//! Finds a smaller case that fails with the same oracle.
//!
//! Clients, operator and faults react to the run, so a case has no list of their actions. It has only their numbers and
//! kinds, and these are lowered one at a time. With fewer faults or commands the beginning of a run stays the same. Any
//! other change gives a different run, so it is kept only where the bug is easy to hit.

use super::{
    run::run,
    setup::{Case, Mood},
};
use base::limits::Limits;

/// Maximum number of runs for shrinking one case.
const RUNS_MAX: u32 = 200;

/// The shrinking steps. Each removes something from a case, and may be applied repeatedly.
const STEPS: [fn(&mut Case); 19] = [
    |case| case.strikes /= 2,
    |case| case.strikes = case.strikes.saturating_sub(1),
    |case| case.commands = case.commands.div_ceil(2),
    |case| case.commands = case.commands.max(2) - 1,
    |case| case.replacements = case.replacements.saturating_sub(1),
    |case| case.shortages = case.shortages.saturating_sub(1),
    |case| case.skew = None,
    |case| case.has_scripts = false,
    |case| case.has_listeners = false,
    |case| case.setup.has_cluster_ports = false,
    |case| case.setup.limits.entry_piece = Limits::DEFAULT.entry_piece,
    |case| case.flushes = 0,
    |case| case.waiters = 0,
    |case| case.workers /= 2,
    |case| case.depth = 1,
    |case| case.databases.truncate(1),
    |case| case.setup.clusters = case.setup.clusters.max(3) - 1,
    |case| (case.pace.late, case.pace.torn) = (0, 0),
    |case| case.mood = if case.strikes == 0 { Mood::Quiet } else { case.mood },
];

/// The smallest case found in which this oracle fails, and the number of runs.
pub(super) fn shrink(case: &Case, oracle: &str) -> (Case, u32) {
    shrink_by(case, |case| run(case, false).failure.is_some_and(|it| it.oracle == oracle))
}

fn shrink_by(case: &Case, fails: impl Fn(&Case) -> bool) -> (Case, u32) {
    let (mut best, mut runs) = (case.clone(), 0);
    loop {
        let before = best.clone();
        for step in STEPS {
            while runs < RUNS_MAX {
                let mut next = best.clone();
                step(&mut next);
                runs += u32::from(next != best);
                if next == best || !fails(&next) {
                    break;
                }
                best = next;
            }
        }
        if best == before {
            return (best, runs);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_failure_needs_is_kept() {
        let needs = |case: &Case| case.skew.is_some() && case.strikes >= 3 && case.workers > 0;
        let case = (0..).map(|seed| Case::draw(seed, None)).find(needs).expect("there is one");
        let (small, _) = shrink_by(&case, needs);
        assert!(needs(&small) && !small.has_scripts);
        assert_eq!(
            (small.strikes, small.workers, small.commands, small.setup.clusters),
            (3, 1, 1, 2)
        );
        assert_eq!(shrink_by(&case, |_| false).0, case);
    }
}

//! Clients that use WAIT after their writes.

use crate::{
    case::{Config, Op, Workload},
    chance::Chance,
};

/// Percentage of the steps with a SET that end with WAIT.
const STEPS_PERCENT: u64 = 50;

/// Adds WAIT to some steps.
pub(super) fn add(seed: u64, config: &Config, workload: &mut Workload) {
    let mut chance = Chance::new(seed, "waits", 0);
    if config.nodes < 2 {
        return;
    }
    for step in &mut workload.steps {
        let writes = step.ops.iter().any(|op| matches!(op, Op::Set { .. }));
        if writes && chance.percent(STEPS_PERCENT) {
            let replicas = chance.between(1, config.nodes as u64 - 1);
            let for_ms = chance.pick(&[1, 20, 100, config.timing.request.0]);
            step.ops.push(Op::Wait { replicas, for_ms });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::case::{Case, Op};

    #[test]
    fn a_wait_follows_a_write_of_the_same_step() {
        let steps = (0..300).flat_map(|seed| Case::draw(seed).workload.steps);
        let waits = |op: &Op| matches!(op, Op::Wait { .. });
        let pipelines = steps.filter(|step| step.ops.iter().any(waits));
        let pipelines: Vec<_> = pipelines.map(|step| step.ops).collect();
        assert!(pipelines.len() > 100, "{}", pipelines.len());
        for ops in pipelines {
            assert!(ops.last().is_some_and(waits));
            assert!(ops.iter().any(|op| matches!(op, Op::Set { .. })));
        }
    }
}

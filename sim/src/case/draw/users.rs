//! Operators who change ACL users while nodes are down or cut off.

use crate::{
    case::{Case, Config, Op, Task, Workload},
    chance::Chance,
};

/// Percentage of steps that start with ACL SETUSER.
const STEPS_PERCENT: u64 = 10;
/// Percentage of the suitable cases that have an ACL file.
const FILE_PERCENT: u64 = 40;

/// Adds changes of users to some steps.
pub(super) fn add(seed: u64, config: &Config, workload: &mut Workload) {
    let mut chance = Chance::new(seed, "users", 0);
    if config.nodes < 2 {
        return;
    }
    for (number, step) in workload.steps.iter_mut().enumerate() {
        if chance.percent(STEPS_PERCENT) {
            let user = format!("user{}", chance.below(3));
            step.ops.insert(0, Op::SetUser { user, keys: format!("of{number}") });
        }
    }
}

/// Gives the nodes of some cases an ACL file, whose copies change at different times. A change deletes all other
/// users, so no client may rely on one.
pub(super) fn add_file(case: &mut Case) {
    let mut chance = Chance::new(case.seed, "acl file", 0);
    let is_suitable =
        case.shards.is_none() && case.queues.is_empty() && case.config.old_incarnations.is_empty();
    if !is_suitable || !chance.percent(FILE_PERCENT) {
        return;
    }
    case.sessions.retain(|session| !matches!(session.task, Task::Revoke { .. }));
    let (changes, config) = (chance.between(1, 4), &mut case.config);
    for _ in 0..config.nodes {
        let times = (0..changes).map(|_| chance.below(config.span_ms + 1)).collect();
        config.acl_file_changes_ms.push(times);
    }
}

#[cfg(test)]
mod tests {
    use crate::case::{Case, Op};

    #[test]
    fn some_cases_change_users() {
        let changes = |case: &Case| {
            let ops = case.workload.steps.iter().flat_map(|step| &step.ops);
            ops.filter(|op| matches!(op, Op::SetUser { .. })).count()
        };
        let cases = (0..300).filter(|seed| changes(&Case::draw(*seed)) > 1).count();
        assert!((10..60).contains(&cases), "{cases}");
    }
}

//! Operators who change ACL users while nodes are down or cut off.

use crate::{
    case::{Case, Config, Op, Task, Workload, search::SearchOp},
    chance::Chance,
};

/// Percentage of steps that start with ACL SETUSER.
const STEPS_PERCENT: u64 = 10;
/// Percentage of the cases that have an ACL file.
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
/// users, so the file stays as it is if a client relies on one.
pub(super) fn add_file(case: &mut Case) {
    let mut chance = Chance::new(case.seed, "acl file", 0);
    if !chance.percent(FILE_PERCENT) {
        return;
    }
    let has_consumer_users =
        case.queues.iter().any(|queue| queue.leaves.is_some_and(|(_, how)| how.is_revocation()));
    let is_constant = has_consumer_users || (case.shards.is_some() && chance.percent(50));
    let (changes, config) = (if is_constant { 0 } else { chance.between(1, 4) }, &mut case.config);
    case.sessions.retain(|session| is_constant || !creates_user(&session.task));
    if let Some(standby) = case.following.as_mut().and_then(|it| it.standby.as_mut()) {
        standby.changes_users &= is_constant;
    }
    for _ in 0..config.nodes {
        let times = (0..changes).map(|_| chance.below(config.span_ms + 1)).collect();
        config.acl_file_changes_ms.push(times);
    }
}

fn creates_user(task: &Task) -> bool {
    if let Task::Search(pipelines) = task {
        return pipelines.iter().flatten().any(|op| matches!(op, SearchOp::LimitedQuery(..)));
    }
    matches!(task, Task::Revoke { .. })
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

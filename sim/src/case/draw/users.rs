//! Operators who change ACL users while nodes are down or cut off.

use crate::{
    case::{Config, Op, Workload},
    chance::Chance,
};

/// Percentage of steps that start with ACL SETUSER.
const STEPS_PERCENT: u64 = 10;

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

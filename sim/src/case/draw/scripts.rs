//! Clients that send scripts instead of transactions, and scripts that fail after they have written.

use crate::{
    case::{Abort, Config, Op, Workload},
    chance::Chance,
};

const ABORTS: [Abort; 4] =
    [Abort::EndlessLoop, Abort::Error, Abort::ReadOnly, Abort::UndeclaredKey];

pub(super) fn add(seed: u64, config: &mut Config, workload: &mut Workload) {
    let mut chance = Chance::new(seed, "scripts", 0);
    // With the lower limit, only one or two scripts fit into a turn.
    config.limits.script_steps_max = chance.pick(&[3000, 30_000]);
    let (scripts_percent, aborts_percent) = (chance.pick(&[30, 70, 100]), chance.pick(&[0, 5, 15]));
    let strong = workload.steps.iter_mut().filter(|step| workload.databases[step.client] == 0);
    for op in strong.flat_map(|step| &mut step.ops) {
        match op {
            Op::Transact { watched, script, .. } if chance.percent(scripts_percent) => {
                (*watched, *script) = (false, true);
            }
            Op::Set { key, value } if value.len() < 1000 && chance.percent(aborts_percent) => {
                let abort = Some(chance.pick(&ABORTS));
                *op = Op::Discard { key: key.clone(), value: value.clone(), abort };
            }
            _ => {}
        }
    }
}

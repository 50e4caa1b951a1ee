//! A client that times out at a frozen node, closes its connection, and writes the same key at another node. It reads
//! the key when the frozen node has woken.

use crate::{
    case::{Case, Fault, FaultKind, Features, Op, When, value_of},
    chance::Chance,
};

const FREEZE_MAX_MS: u64 = 12_000;

pub(super) fn add(case: &mut Case, features: Features) {
    let (mut chance, config) = (Chance::new(case.seed, "late writes", 0), &case.config);
    let timeout_ms = config.timeout_ms() + features.added_timeout_ms();
    let (join_ms, client) = (config.join_ms(), config.clients);
    let for_ms = timeout_ms + join_ms;
    if config.nodes < 2 || for_ms > FREEZE_MAX_MS || !chance.percent(8) {
        return;
    }
    let node = chance.below(config.nodes as u64) as usize;
    let other = (node + 1) % config.nodes;
    let at_ms = chance.between(config.start_ms, config.span_ms);
    case.faults.push(Fault { when: When::At(at_ms), for_ms, kind: FaultKind::Pause { node } });
    case.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
    let key = || "late".to_owned();
    let set = |number| vec![Op::Set { key: key(), value: value_of(client, number, 0) }];
    let steps = vec![
        (at_ms + 1, set(0)),
        (at_ms + timeout_ms, set(1)),
        (at_ms + for_ms + join_ms, vec![Op::Get { key: key() }]),
    ];
    case.add_client(other, chance.pick(&[0, 0, 1, 2]), steps);
    if let Some(first) = case.workload.steps.iter_mut().find(|step| step.client == client) {
        first.node = node;
    }
}

//! Clients that list all keys of a node while others write. One client scans the keys page by page, and another adds
//! keys meanwhile, so that tables grow.

use super::{outages, scenario::Scenario};
use crate::{
    case::{Config, Dialect, Op, Step, Workload, value_of},
    chance::Chance,
};

/// Percentage of the scanning client's requests that are KEYS. The next constant is that of DBSIZE, and the rest are
/// SCAN.
const KEYS_PERCENT: u64 = 8;
const SIZES_PERCENT: u64 = 8;
/// Minimum size in bytes of a page of records that nodes exchange.
const PAGE_MIN: usize = 1000;
/// How long the scans may continue after the other requests have ended.
const LATER_MS: u64 = 4000;

/// Adds the scanning client and the writing client.
pub(super) fn add(seed: u64, config: &mut Config, workload: &mut Workload) {
    let mut chance = Chance::new(seed, "scans", 0);
    if Scenario::draw(seed).is_some() || outages::is_drawn(seed) {
        return;
    }
    // These clients may put many keys into one slot, which a candidate has to read before it becomes leader.
    config.limits.offer_size = config.limits.offer_size.max(PAGE_MIN);
    let db = chance.pick(&workload.databases);
    let (reader, writer) = (config.clients, config.clients + 1);
    let last_ms = config.start_ms.max(config.span_ms * 2 / 3);
    let begin_ms = chance.between(config.start_ms, last_ms);
    let mut at_ms = begin_ms;
    for round in 0..chance.between(1, 3) {
        at_ms = scan(seed, reader, round, config, at_ms, &mut workload.steps);
    }
    write(seed, writer, config, (begin_ms, at_ms), &mut workload.steps);
    for _ in [reader, writer] {
        workload.databases.push(db);
        workload.dialects.push(chance.pick(&[Dialect::Resp, Dialect::Text]));
    }
    config.clients += 2;
    workload.steps.sort_by_key(|step| step.at_ms);
}

fn step(at_ms: u64, client: usize, node: usize, ops: Vec<Op>) -> Step {
    Step { at_ms, client, node, fresh: false, ops, db: None, torn: None }
}

/// Adds a series of listing requests, at one node or at changing ones. Returns the time at which the series ends.
fn scan(
    seed: u64,
    client: usize,
    round: u64,
    config: &Config,
    mut at_ms: u64,
    steps: &mut Vec<Step>,
) -> u64 {
    let mut chance = Chance::new(seed, "scan", round);
    let mut node = chance.below(config.nodes as u64) as usize;
    let moves_percent = chance.pick(&[0, 20, 100]);
    let prefix = chance.pick(&["", "", "", "hot", "cold", "{set"]);
    let count = chance.pick(&[1, 3, 10, 30]);
    // Requests are a round trip apart, so that the client keeps up.
    let gap_ms = 2 * config.latency_ms.1 + chance.pick(&[2, 10, 50]);
    for _ in 0..chance.between(5, 30) {
        // With slow messages the whole series would take minutes.
        if at_ms > config.span_ms + LATER_MS {
            break;
        }
        let prefix = prefix.to_owned();
        let dice = chance.below(100);
        let op = if dice < KEYS_PERCENT {
            Op::Keys { prefix }
        } else if dice < KEYS_PERCENT + SIZES_PERCENT {
            Op::DbSize
        } else {
            Op::Scan { cursor: 0, count, prefix }
        };
        steps.push(step(at_ms, client, node, vec![op]));
        at_ms += gap_ms;
        if chance.percent(moves_percent) {
            node = chance.below(config.nodes as u64) as usize;
            // A new connection takes another round trip.
            at_ms += gap_ms;
        }
    }
    at_ms
}

/// Adds writes of new keys, either in one slot or in all slots. Some keys are deleted again.
fn write(
    seed: u64,
    client: usize,
    config: &Config,
    (from_ms, to_ms): (u64, u64),
    steps: &mut Vec<Step>,
) {
    let mut chance = Chance::new(seed, "scanned", 0);
    let in_one_slot = chance.percent(50);
    let key = |number: u64| match in_one_slot {
        true => format!("{{set}}{number}"),
        false => format!("{{set{number}}}"),
    };
    let del_percent = chance.pick(&[0, 0, 15]);
    let depths = chance.pick(&[&[1][..], &[1, 4], &[1, 1, 8]]);
    let home = chance.below(config.nodes as u64) as usize;
    let mut number = 0;
    for _ in 0..chance.between(5, 20) {
        let at_ms = chance.between(from_ms, to_ms);
        let node =
            if chance.percent(50) { home } else { chance.below(config.nodes as u64) as usize };
        let ops = (0..chance.pick(depths)).map(|_| {
            number += 1;
            match chance.percent(del_percent) {
                true => Op::Del { key: key(chance.below(number)) },
                false => Op::Set { key: key(number), value: value_of(client, number, 0) },
            }
        });
        let ops = ops.collect();
        steps.push(step(at_ms, client, node, ops));
    }
}

//! The disk of one of three nodes falls behind. A majority lives and makes progress, so no request may fail.
//!
//! Either the disk hangs just before its node forwards a large write. Or it is slow, and another node is killed, so
//! that the next commit waits for longer than `progress-timeout` until the disk has caught up.

use base::time::Millis;

use super::shards::plain_config;
use crate::{
    case::{Case, Config, Fault, FaultKind, Op, When, value_of},
    chance::Chance,
};

const NODES: usize = 3;
const START_MS: u64 = 1500;
const KILL_MS: u64 = 2500;
const END_MS: u64 = 6500;
const TIMEOUT: Millis = Millis(2000);
const WINDOW: usize = 2000;
/// In each round, the client of each node writes and reads a key. The last two rounds follow the kill.
const ROUNDS: u64 = 12;
const ROUND_MS: u64 = 100;
/// The clients take turns within a round, and each has this much time to begin.
const TURN_MS: u64 = 30;

pub(super) const fn is_drawn(seed: u64) -> bool {
    seed % 100 == 77
}

pub(super) fn draw(seed: u64) -> Case {
    let mut chance = Chance::new(seed, "lagging disk", 0);
    let span_ms = START_MS + ROUNDS * ROUND_MS;
    let mut config = Config { start_ms: START_MS, span_ms, ..plain_config(NODES) };
    (config.timing.request, config.timing.progress) = (TIMEOUT, TIMEOUT);
    (config.limits.entries_window, config.limits.entry_piece) = (WINDOW as u64, WINDOW / 2);
    let (slow, hangs) = (chance.below(NODES as u64) as usize, chance.percent(50));
    let fault = |at_ms, kind| Fault { when: When::At(at_ms), for_ms: END_MS - at_ms, kind };
    let by_ms = if hangs { END_MS - START_MS } else { chance.between(100, 150) };
    let mut faults = vec![fault(START_MS, FaultKind::SlowDisk { node: slow, by_ms })];
    if !hangs {
        let node = (slow + chance.between(1, 2) as usize) % NODES;
        faults.push(fault(KILL_MS, FaultKind::Kill { node }));
    }
    // Only the larger values are logged in pieces, which count as progress by themselves.
    let size = if hangs { 3 * WINDOW } else { WINDOW };
    let mut case = Case::without_clients(seed, config, faults);
    for client in 0..NODES {
        let first_ms = START_MS + client as u64 * TURN_MS;
        let pipelines = (0..ROUNDS).map(|round| {
            let key = format!("key{}", chance.below(3));
            let set = Op::Set { key: key.clone(), value: value_of(client, round, size) };
            (first_ms + round * ROUND_MS + chance.between(1, TURN_MS), vec![set, Op::Get { key }])
        });
        // The node with the slow disk writes first, while it does not know yet that it is behind.
        case.add_client((slow + client) % NODES, 0, pipelines.collect());
    }
    case
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_may_fail_only_if_the_majority_needs_a_disk_that_hangs() {
        for mut case in (0..20).map(draw) {
            assert!(case.has_only_a_lagging_disk(), "{case}");
            let node = case.faults[0].kind.nodes()[0];
            case.faults[0].kind = FaultKind::SlowDisk { node, by_ms: END_MS };
            assert_eq!(case.has_only_a_lagging_disk(), case.faults.len() == 1, "{case}");
        }
    }
}

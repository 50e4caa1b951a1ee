//! Clients whose writes are as large as the memory limit or the free disk space.

use base::limits::Limits;

use crate::{
    case::{Burst, Case, Costly, Excess, Grouping, LargeWrite, Oversized, Resource},
    chance::Chance,
};

/// The size of the pieces of log entries in a case with a crowd. It is scaled down with the margin, because a link can
/// hold four beyond its window. What a node expects a write to need does not include the overhead of smaller ones.
const PIECE: usize = 1000;
/// The window of entries in such a case. It is scaled down with the margin, which must hold one for each follower.
const WINDOW_MAX: u64 = 2000;

/// Adds such clients to any case.
pub(super) fn add(case: &mut Case) {
    let mut chance = Chance::new(case.seed, "oversized", 0);
    let (resource, room) =
        (chance.pick(&[Resource::Disk, Resource::Memory]), chance.between(4000, 16_000));
    let mut bursts: Vec<Burst> =
        (0..chance.between(1, 4)).map(|_| burst(&mut chance, case.config.nodes, room)).collect();
    let failover_after_ms =
        chance.percent(25).then(|| chance.below(4 * case.config.latency_ms.1 + 2));
    if resource == Resource::Disk && chance.percent(50) {
        bursts.truncate(chance.pick(&[0, 0, usize::MAX]));
        bursts.extend(bursts_that_fit_alone(&mut chance, case.config.nodes, room));
    }

    let costly = (0..chance.below(3)).map(|_| costly(&mut chance, case.config.nodes)).collect();
    let oversized =
        Oversized { resource, room, bursts, failover_after_ms, costly, small_member: None };
    let mut chance = Chance::new(case.seed, "crowd", 0);
    let is_crowd = chance.percent(25);
    case.oversized = Some(if is_crowd { crowd(&mut chance, case, oversized) } else { oversized });
}

/// Scales down what the margin of a process must hold.
pub(super) fn fit_small_process(limits: &mut Limits) {
    limits.entry_piece = PIECE;
    limits.entries_window = limits.entries_window.min(WINDOW_MAX);
    // As with the real limits, what is read from the disk for a member must fit the window.
    limits.log_read_size = limits.log_read_size.min(limits.entries_window as usize / 2);
}

/// Returns many clients that each fit the memory of a process, but not together.
fn crowd(chance: &mut Chance, case: &mut Case, oversized: Oversized) -> Oversized {
    use LargeWrite::{Copy, Overwrite, Read, Set};
    fit_small_process(&mut case.config.limits);
    let (room, nodes) = (chance.between(60_000, 100_000), case.config.nodes as u64);
    let (first_node, is_spread) = (chance.below(nodes), chance.percent(50));
    let kinds: &[LargeWrite] =
        chance.pick(&[&[Overwrite][..], &[Read], &[Copy, Overwrite, Read, Set]]);
    let burst = |_| {
        let write = chance.pick(kinds);
        let node = if is_spread { chance.below(nodes) } else { first_node } as usize;
        let (size, count, grouping) = match write {
            Read => (room / 200, 30, Grouping::Pipeline),
            Copy => (room / 50, 4, chance.pick(&[Grouping::Script, Grouping::Transaction])),
            _ => (room / chance.pick(&[10, 12, 30]), 2, Grouping::Pipeline),
        };
        Burst { node, db: 9, write, grouping, size, count }
    };
    let bursts = (0..24).map(burst).collect();
    let small_member = (chance.percent(35) && nodes >= 3).then(|| chance.below(nodes) as usize);
    Oversized { resource: Resource::Process, room, bursts, small_member, ..oversized }
}

/// Returns writes to the weaker databases at every node. A disk has room for those of one node, but not for all.
fn bursts_that_fit_alone(chance: &mut Chance, nodes: usize, room: u64) -> Vec<Burst> {
    let grouping = chance.pick(&[Grouping::Pipeline, Grouping::Transaction]);
    let count = chance.pick(&[1, 1, 1, 4, 20]);
    let (write, size) = (LargeWrite::Set, room * 5 / 12 / count);
    (0..nodes)
        .map(|node| Burst { node, db: chance.pick(&[1, 2, 2]), write, grouping, size, count })
        .collect()
}

fn costly(chance: &mut Chance, nodes: usize) -> Costly {
    let excess = chance.pick(&[Excess::Draws, Excess::Padding, Excess::Pattern, Excess::Repeats]);
    Costly { node: chance.below(nodes as u64) as usize, excess, is_script: chance.percent(50) }
}

fn burst(chance: &mut Chance, nodes: usize, room: u64) -> Burst {
    use LargeWrite::{BitOp, Copy, Set, SetBit, SetRange, UnionStore};
    let (node, db) = (chance.below(nodes as u64) as usize, chance.pick(&[1, 2, 9, 9, 9, 9, 9, 9]));
    if db <= 2 {
        // Each node decides alone in these databases, so writes that fit one by one can exceed `max-memory` together.
        let grouping = chance.pick(&[Grouping::Pipeline, Grouping::Transaction]);
        return Burst { node, db, write: Set, grouping, size: 3 * room, count: 1 };
    }
    let write = chance.pick(&[BitOp, Copy, Set, SetBit, SetRange, UnionStore]);
    let grouping = chance.pick(&[Grouping::Pipeline, Grouping::Script, Grouping::Transaction]);
    let (size, count) =
        chance.pick(&[(room / 16, 40), (room / 3, 9), (room / 3, 1), (room, 2), (3 * room, 1)]);
    Burst { node, db, write, grouping, size, count }
}

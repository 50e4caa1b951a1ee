//! Completes the upgrade of a cluster from the last release, with or without shards, and checks the database numbers 1
//! and 2. A node of the last release is simulated by one that never opens them, so the keys that it writes to a level
//! stand for keys under the old numbers.

use base::{protocol::Protocol, record::Db};
use data::command::op::Answer;

use super::{
    requesting::{POLL_INTERVAL, insist, run_for},
    setup::MS,
};
use crate::{
    case::Task,
    chance::Chance,
    event_sim::World,
    oracle::{Failure, Kind},
};

const ORACLE: &str = "numbers";
const LEVELS: [Db; 2] = [Db::QUORUM, Db::EVENTUAL];
/// Long enough for a leader to ask twice whether the members have keys at the levels.
const CLOSED_FOR: u64 = 2500 * MS;

/// Runs this phase on `nodes`, which are all members of all shards, if the cluster comes from the last release or from
/// a backup.
pub(in crate::event_sim) fn finish(world: &mut World<'_>, nodes: &[usize]) -> Result<(), Failure> {
    let case = world.case;
    if !case.config.has_old_nodes() && case.config.restored.is_empty() {
        return Ok(());
    }
    let is_old = |id: &usize| {
        case.config.protocol(*id, world.hosts[*id].incarnation) < Protocol::FIXED_NUMBERS
    };
    let old = Vec::from_iter(nodes.iter().copied().filter(is_old));
    let is_opened_by_hand = case.sessions.iter().any(|it| it.task == Task::SwitchDatabases);
    let old_founder = old.first().copied().filter(|id| *id < case.cluster_size());
    let writer = old_founder.filter(|_| !is_opened_by_hand);

    // Empty levels open nothing while a node of the last release can write to them.
    flush_levels(world, nodes)?;
    if writer.is_some() {
        check_closed(world, nodes, "while the last release runs")?;
    }

    // In half of the runs, that node stores a key just before the upgrade.
    let mut chance = Chance::new(case.seed, "upgrade", 0);
    let level = chance.pick(&LEVELS).number();
    let writer = writer.filter(|_| chance.percent(50));
    if let Some(writer) = writer {
        insist(world, (writer, level), "SET upgraded yes")?;
    }

    // Upgrade one node after another. The simulator tells the release of a node by the number of its incarnation.
    for id in old {
        world.end_incarnation(id, true);
        world.hosts[id].incarnation = case.config.old_incarnations[id];
        world.start(id);
        insist(world, (id, 0), "GET upgraded")?;
    }

    // The key keeps the numbers closed until it is deleted.
    if let Some(writer) = writer {
        check_closed(world, nodes, "although a level has a key")?;
        if insist(world, (writer, level), "GET upgraded")? == Answer::Nil {
            return Err(Failure::new(
                Kind::Safety,
                ORACLE,
                "the upgrade has lost a key at a level",
            ));
        }
        flush_levels(world, nodes)?;
    }
    await_open(world, nodes)
}

/// Flushes both levels at each node, because a flush covers only the writes that its node knows of.
fn flush_levels(world: &mut World<'_>, nodes: &[usize]) -> Result<(), Failure> {
    for (id, level) in nodes.iter().flat_map(|id| LEVELS.map(|level| (*id, level))) {
        insist(world, (id, level.number()), "FLUSHDB")?;
    }
    Ok(())
}

fn is_open(world: &World<'_>, id: usize) -> bool {
    world.node(id).is_some_and(|node| node.claims().are_numbers_open())
}

/// Checks that the numbers stay closed at all nodes, and that their status says so.
fn check_closed(world: &mut World<'_>, nodes: &[usize], when: &str) -> Result<(), Failure> {
    run_for(world, CLOSED_FOR)?;
    for &id in nodes {
        let Some(node) = world.node(id).filter(|node| node.votes()) else { continue };
        let detail = if is_open(world, id) {
            format!("n{id} has opened the numbers 1 and 2 {when}")
        } else if !node.problem_names(world.now(id)).contains(&"old_database_numbers") {
            format!("the status of n{id} does not say that the numbers 1 and 2 are closed")
        } else {
            continue;
        };
        return Err(Failure::new(Kind::Safety, ORACLE, &detail));
    }
    Ok(())
}

fn await_open(world: &mut World<'_>, nodes: &[usize]) -> Result<(), Failure> {
    let end = world.now_us() + world.case.settle_ms() * MS;
    while let Some(id) = nodes.iter().find(|id| !is_open(world, **id)) {
        if world.now_us() >= end {
            let detail =
                format!("n{id} keeps the numbers 1 and 2 closed, although the levels are empty");
            return Err(Failure::new(Kind::Liveness, ORACLE, &detail));
        }
        run_for(world, POLL_INTERVAL)?;
    }
    Ok(())
}

//! One of three members votes with an older copy of its disk, while the only other member with the last writes is down.
//! When that returns, all must report that the logs have diverged, and none may serve the lost value (L20). The
//! operator then follows `docs/operate/failures.md#diverged-logs`.

use data::command::op::Answer;

use super::{POLL_INTERVAL, TIMEOUT, UncommittedIds, ask, insist, run_for, shard::owner};
use crate::{
    chance::Chance,
    event_sim::{
        World,
        shards::setup::{MS, Setup},
    },
    oracle::{Failure, Kind},
};

const ORACLE: &str = "diverged";
const WRITES_MAX: u64 = 8;
/// The time within which a member has stored that its last entry is committed.
const COMMIT_STORED: u64 = 1200 * MS;

/// Has these nodes find and repair the damage on their disks. A member that finds it later, while another is kept down,
/// can't know what those two had acknowledged, and rightly waits.
pub(in crate::event_sim::shards) fn repair_disks(
    world: &mut World<'_>,
    nodes: &[usize],
) -> Result<(), Failure> {
    for &node in nodes {
        let drive = &mut world.hosts[node].drive;
        drive.medium.misdirect(None);
        if !drive.is_harmed() {
            continue;
        }
        world.restart_if_damaged(node);
        let end = world.now_us() + TIMEOUT;
        while !world.is_intact(node) {
            if world.now_us() >= end {
                let detail = format!("n{node} does not repair its disk");
                return Err(Failure::new(Kind::Liveness, "service", &detail));
            }
            run_for(world, POLL_INTERVAL)?;
        }
    }
    Ok(())
}

pub(in crate::event_sim::shards) fn diverge(
    world: &mut World<'_>,
    setup: &Setup,
    uncommitted: &UncommittedIds,
) -> Result<(), Failure> {
    let chance = &mut Chance::new(setup.seed, "older disks", 2);
    let tag = chance.below(setup.used_slots as u64) as usize;
    let (key, (first, _)) = (format!("{}older", setup.tags[tag]), owner(world, setup.slot_of(tag)));
    let ahead = chance.below(3) as usize;
    let all @ [holder, copied, absent] = [0, 1, 2].map(|role| first + (role + ahead) % 3);
    world.log(format_args!("n{copied} will vote with an older disk, while n{holder} is down"));
    let has_only_tried = uncommitted.has_only_tried(world, first);
    world.raft_log(first).is_off = true;
    world.acl_files.is_rolled_back |= first == 0;
    world.go_down(absent, true);
    let copy = world.hosts[copied].drive.copy();
    write(world, [holder, copied], &format!("SET {key} earlier"), chance)?;
    [holder, copied].into_iter().for_each(|node| world.go_down(node, true));
    world.hosts[copied].drive.replace(copy);
    [copied, absent].into_iter().for_each(|node| world.come_up(node));
    write(world, [absent, copied], &format!("SET {key} later"), chance)?;
    world.come_up(holder);
    all.into_iter().try_for_each(|node| wait_for_report(world, node))?;
    let mut values = Vec::new();
    for node in all {
        let answer = ask(world, (node, 0), &format!("GET {key}"))?;
        values.extend(answer.filter(|answer| !matches!(answer, Answer::Error(_))));
    }
    if values.len() == all.len() || values.iter().any(|value| *value != values[0]) {
        return Err(Failure::of_key(
            ORACLE,
            0,
            key.as_bytes(),
            format!("members serve {values:?}"),
        ));
    }

    let (chosen, value) = chance.pick(&[(holder, "earlier"), (absent, "later")]);
    continue_from(world, chosen);
    if has_only_tried {
        go_on_alone(world, chosen, &key)?;
    }
    for node in all {
        let answer = insist(world, (node, 0), &format!("GET {key}"))?;
        if !matches!(&answer, Answer::Bulk(text) if **text == *value.as_bytes()) {
            let detail = format!("n{chosen} had the value {value}, but n{node} serves {answer:?}");
            return Err(Failure::of_key(ORACLE, 0, key.as_bytes(), detail));
        }
    }
    Ok(())
}

/// Has two members commit a write several times, in up to three terms.
fn write(
    world: &mut World<'_>,
    nodes: [usize; 2],
    request: &str,
    chance: &mut Chance,
) -> Result<(), Failure> {
    for term in 0..chance.pick(&[1, 2, 2, 3]) {
        if term > 0 {
            nodes.into_iter().for_each(|node| world.go_down(node, true));
            nodes.into_iter().for_each(|node| world.come_up(node));
        }
        for _ in 0..chance.between(1, WRITES_MAX) {
            insist(world, (nodes[0], 0), request)?;
        }
    }
    run_for(world, COMMIT_STORED)
}

fn wait_for_report(world: &mut World<'_>, node: usize) -> Result<(), Failure> {
    let end = world.now_us() + TIMEOUT;
    loop {
        let status = match ask(world, (node, 0), "STATUS")? {
            Some(Answer::Bulk(text)) => String::from_utf8_lossy(&text).into_owned(),
            other => format!("{other:?}"),
        };
        if status.contains("the logs have diverged") {
            return Ok(());
        } else if world.now_us() >= end {
            let detail = format!("n{node} does not report it: {status}");
            return Err(Failure::new(Kind::Safety, ORACLE, &detail));
        }
        run_for(world, 20 * POLL_INTERVAL)?;
    }
}

/// Gives the other members empty disks, and starts the chosen one with `--cold-start`.
fn continue_from(world: &mut World<'_>, chosen: usize) {
    world.log(format_args!("the cluster continues from n{chosen}"));
    let nodes = world.case.cluster_of(chosen);
    nodes.clone().for_each(|node| world.go_down(node, true));
    nodes.clone().filter(|node| *node != chosen).for_each(|node| world.hosts[node].drive.wipe());
    world.hosts[chosen].cold_start = true;
    nodes.for_each(|node| world.come_up(node));
}

/// Sends SHARDS RECOVER while the cluster asks for it. A directory shows that it has had a shard state, but not
/// whether that was committed. So after a loss even a first SHARDS ADD that has failed closes the cluster (S13).
fn go_on_alone(world: &mut World<'_>, node: usize, key: &str) -> Result<(), Failure> {
    let (request, end) = (format!("GET {key}"), world.now_us() + TIMEOUT);
    while world.now_us() < end {
        match (ask(world, (node, 0), &request)?, world.leader_of(node)) {
            (Some(Answer::Error(why)), Some(leader)) if why.contains("SHARDS RECOVER") => {
                ask(world, (leader, 0), "SHARDS RECOVER")?;
            }
            (Some(Answer::Error(_)) | None, _) => {}
            _ => break,
        }
        run_for(world, 20 * POLL_INTERVAL)?;
    }
    Ok(())
}

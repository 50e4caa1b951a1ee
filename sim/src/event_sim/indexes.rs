//! The oracle `indexes`: a client creates an index that needs more memory than the nodes have.
//!
//! No node may exceed its limit by more than one step of indexing. When the limit is lifted, every node must build the
//! index by itself. In some cases only the leader has a limit. It must then hand over, have its searches answered, and
//! build the index once it has just enough memory. This runs after the other checks, which don't know the index.

use data::{command::parameters::Settings, store::strong::LocalIndex};
use node::Node;

use super::{
    World,
    net::{Owner, Segment},
};
use crate::{
    chance::Chance,
    dialect::bursts::encode_requests,
    oracle::{Failure, Kind},
};

const ORACLE: &str = "indexes";
/// The time between two looks at the indexes.
const LOOK_MS: u64 = 100;
const NAME: &str = "wide";
/// The index has this many fields, and each has all tags of one document. That takes about 200 KB.
const FIELDS: usize = 30;
const TAGS: usize = 100;
/// The bytes that are left for it, of which its definition takes half.
const ROOM: u64 = 36_000;
/// The [`Settings::memory_excess`] meanwhile.
const EXCESS: u64 = 1024;
/// The bytes that indexing may add between two checks of the memory.
const OVERSHOOT: u64 = 24_000;
/// Number of round trips for which the nodes are watched, at least and at most.
const ROUND_TRIPS: u64 = 10;
const ROUND_TRIPS_MAX: u64 = 400;

/// Does nothing in a case without searches.
pub(super) fn create_oversized_index(world: &mut World<'_>) -> Result<(), Failure> {
    if world.case.search_ops().next().is_none() {
        return Ok(());
    }
    let mut chance = Chance::new(world.case.seed, "oversized index", 0);
    let (count, evicts) = (world.hosts.len(), chance.percent(30));
    let leader = members(world).into_iter().find(|(_, node)| node.raft().leads().is_some());
    let lone = leader.map(|(id, _)| id).filter(|_| !evicts && chance.percent(50));
    let limited = (0..count).filter(|id| lone.is_none_or(|lone| lone == *id));
    let limits = Vec::from_iter(limited.map(|id| (id, world.used_in_cluster_of(id) + ROOM)));
    for &(id, bytes) in &limits {
        if let Some(node) = world.hosts[id].node.as_mut() {
            node.set_settings(Settings { memory_excess: EXCESS, ..*node.settings() });
        }
        world.set_max_memory(id, bytes, evicts);
    }
    let caller = world.call_any(chance.below(count as u64) as usize, Owner::Nobody);
    let requests = [requests(&mut chance), vec!["PING".to_owned()]].concat();
    let Some((_, end, _)) = caller else { return lift_limits(world) };
    world.net.transmit(end, Segment::Bytes(encode_requests(&requests)));
    let (step_ms, mut replies) = (2 * world.case.config.slowest_ms() + 5, Vec::new());
    for round in 0..ROUND_TRIPS_MAX {
        // Slow links need longer. An index that came later would count against the next check.
        replies.extend(world.net.read(end, usize::MAX));
        if round >= ROUND_TRIPS && replies.ends_with(b"+PONG\r\n") && !has_lagging_member(world) {
            break;
        }
        world.advance(step_ms)?;
        for &(id, limit) in &limits {
            let used = world.node(id).map_or(0, |node| node.databases().resident_bytes().0);
            if used > limit + EXCESS.max(limit / 8) + OVERSHOOT {
                let detail =
                    format!("n{id} has {used} bytes with its indexes, and a limit of {limit}");
                return Err(Failure::new(Kind::Safety, ORACLE, &detail));
            }
        }
    }
    if let Some(id) = lone {
        check_lone_failure(world, id)?;
    }
    lift_limits(world)
}

/// Checks what follows if the index has failed at the node `id`, while another member that votes has it.
fn check_lone_failure(world: &mut World<'_>, id: usize) -> Result<(), Failure> {
    wait_for(world, "indexes are still being built", |world| {
        Ok(members(world).into_iter().all(|(_, node)| !node.tables().indexes.is_behind()))
    })?;
    let has_failed = |world: &World<'_>| index_at(world, id).is_some_and(LocalIndex::is_missing);
    let has_index = |world: &World<'_>, other: usize| {
        world.node(other).is_some_and(|node| node.votes() && node.tables().indexes.are_built())
            && index_at(world, other).is_some()
    };
    let is_elsewhere = members(world)
        .into_iter()
        .any(|(other, _)| world.case.cluster_of(id).contains(&other) && has_index(world, other));
    if !has_failed(world) || !is_elsewhere {
        return Ok(());
    }
    wait_for(world, &format!("n{id} leads without the index, although another can"), |world| {
        let Some(raft) = world.node(id).map(Node::raft) else { return Ok(true) };
        Ok(raft.leads().is_none() || !raft.followers().any(|(member, ..)| raft.is_fit(member)))
    })?;
    wait_for(world, &format!("n{id} refuses searches, although another has the index"), |world| {
        let leads = world.node(id).is_none_or(|node| node.raft().leads().is_some());
        Ok(leads || search_at(world, id)?.is_none_or(|reply| !reply.starts_with(b"-OOM")))
    })?;
    let needed = world.used_in_cluster_of(id);
    world.set_max_memory(id, needed + OVERSHOOT, false);
    wait_for(world, &format!("n{id} does not build the index, although it just fits"), |world| {
        Ok(!has_failed(world))
    })
}

fn index_at<'a>(world: &'a World<'_>, id: usize) -> Option<&'a LocalIndex> {
    world.node(id)?.tables().indexes.get(NAME.as_bytes())
}

/// Returns the beginning of the reply to a search, or `None` if the node takes no clients.
fn search_at(world: &mut World<'_>, id: usize) -> Result<Option<Vec<u8>>, Failure> {
    let Some((_, end, _)) = world.call_any(id, Owner::Nobody) else { return Ok(None) };
    world.net.transmit(end, Segment::Bytes(encode_requests(&[format!("FT.SEARCH {NAME} *")])));
    let mut reply = Vec::new();
    wait_for(world, &format!("n{id} does not answer a search"), |world| {
        reply.extend(world.net.read(end, usize::MAX));
        Ok(reply.contains(&b'\n'))
    })?;
    Ok(Some(reply))
}

/// Lets time pass until something `holds`. Fails with `detail` if that takes too long.
fn wait_for(
    world: &mut World<'_>,
    detail: &str,
    mut holds: impl FnMut(&mut World<'_>) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let until_us = world.net.now_us + world.case.settle_ms() * 1000;
    while !holds(world)? {
        if world.net.now_us > until_us {
            return Err(Failure::new(Kind::Liveness, ORACLE, detail));
        }
        world.advance(LOOK_MS)?;
    }
    Ok(())
}

/// Returns the running members of all shards.
fn members<'a>(world: &'a World<'_>) -> Vec<(usize, &'a Node)> {
    if world.case.shards.is_none() {
        return world.members().collect();
    }
    (0..world.hosts.len()).filter_map(|id| Some((id, world.node(id)?))).collect()
}

fn has_lagging_member(world: &World<'_>) -> bool {
    members(world).into_iter().any(|(id, node)| {
        let mut others = world.case.cluster_of(id).filter_map(|other| world.node(other));
        others.any(|other| other.tables().version() > node.tables().version())
    })
}

/// Removes the limits on memory, and waits until all indexes are built.
fn lift_limits(world: &mut World<'_>) -> Result<(), Failure> {
    (0..world.hosts.len()).for_each(|id| world.set_max_memory(id, 0, false));
    let until_us = world.net.now_us + world.case.settle_ms() * 1000;
    let is_unready = |index: &LocalIndex| index.is_behind() || index.has_failed();
    loop {
        let unready = members(world).into_iter().find_map(|(id, node)| {
            Some((id, node.tables().indexes.all.iter().find(|index| is_unready(index))?))
        });
        let Some((id, index)) = unready else { return Ok(()) };
        if world.net.now_us > until_us {
            let state = &index.state;
            let detail = format!("n{id} does not build an index, although it has room: {state:?}");
            return Err(Failure::new(Kind::Liveness, ORACLE, &detail));
        }
        world.advance(LOOK_MS)?;
    }
}

/// Returns the requests that make the index too large: by its creation, by FT.ALTER, or by the document.
fn requests(chance: &mut Chance) -> Vec<String> {
    let tags = Vec::from_iter((0..TAGS).map(|tag| format!("t{tag}"))).join(",");
    let fields = Vec::from_iter((0..FIELDS).map(|at| format!("tags AS f{at} TAG"))).join(" ");
    let write = format!("HSET {NAME}:1 tags {tags}");
    let create = |fields: &str| format!("FT.CREATE {NAME} PREFIX 1 {NAME}: SCHEMA {fields}");
    let search = format!("FT.SEARCH {NAME} *");
    match chance.below(4) {
        0 => vec![write, create(&fields), search],
        1 => {
            vec![write, create("n NUMERIC"), format!("FT.ALTER {NAME} SCHEMA ADD {fields}"), search]
        }
        2 => vec![create(&fields), write, search],
        _ => vec![write, "MULTI".to_owned(), create(&fields), search, "EXEC".to_owned()],
    }
}

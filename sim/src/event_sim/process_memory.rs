//! A crowd of clients whose requests and replies need several times the memory of a node's process. The oracle is in
//! `World::bounds`: after every turn it compares the bytes that the node holds with that limit.

use node::Measured;

use super::{
    World,
    net::{Owner, Segment},
    small_member,
};
use crate::{
    case::{Burst, LargeWrite, Oversized},
    dialect::bursts,
    oracle::{Failure, Kind},
};

/// Number of round trips for which the crowd is watched.
const ROUND_TRIPS: u64 = 20;

/// Limits the memory of every process, and lets the crowd in.
pub(super) fn crowd_processes(world: &mut World<'_>, oversized: &Oversized) -> Result<(), Failure> {
    let nodes = (0..world.hosts.len()).filter_map(|id| world.node(id));
    let held = nodes.map(|node| node.memory_held()).max().unwrap_or(0);
    let limit = oversized.room + 2 * held;
    if let Some(choice) = oversized.small_member.filter(|_| small_member::is_possible(world)) {
        return small_member::run(world, choice, limit);
    }
    let allowed_bytes = Some(limit);
    for id in 0..world.hosts.len() {
        let (now, host) = (world.now(id), &mut world.hosts[id]);
        let is_still = host.is_still();
        if let Some(node) = host.node.as_mut().filter(|_| !is_still) {
            node.handle_measured(now, Measured { allowed_bytes, ..Measured::default() });
            world.turn(id);
        }
    }
    let step_ms = 2 * world.case.config.slowest_ms() + 5;
    let (mut rests, mut readers) = (Vec::new(), Vec::new());
    for (tag, burst) in oversized.bursts.iter().enumerate() {
        let Some((_, end, _)) = world.call_any(burst.node, Owner::Nobody) else { continue };
        let burst = &Burst { size: burst.size * limit / oversized.room, ..*burst };
        // These share a key, or the data would fill the process before the buffers can.
        let shares_key = matches!(burst.write, LargeWrite::Overwrite | LargeWrite::Read);
        let tag = if shares_key { oversized.bursts.len() } else { tag };
        // Every client is in the middle of its first large request when the others begin.
        let mut bytes = bursts::encode(burst, tag);
        rests.push((end, bytes.split_off(bytes.len().min(burst.size as usize))));
        world.net.transmit(end, Segment::Bytes(bytes));
        readers.extend((burst.write != LargeWrite::Read).then_some(end));
    }
    world.advance(step_ms)?;
    for (end, rest) in rests.into_iter().filter(|(_, rest)| !rest.is_empty()) {
        world.net.transmit(end, Segment::Bytes(rest));
    }
    for round in 0..ROUND_TRIPS {
        if round == 2 && oversized.failover_after_ms.is_some() {
            world.kill_leaders();
        }
        if round % 4 == 1 {
            let nodes = world.hosts.iter_mut().flat_map(|host| &mut host.node);
            nodes.for_each(|node| node.suggest_checkpoint());
        }
        world.advance(step_ms)?;
        readers.iter().for_each(|end| _ = world.net.read(*end, usize::MAX));
    }
    let broken = world.broken.as_ref();
    broken.map_or(Ok(()), |detail| Err(Failure::new(Kind::Safety, "process memory", detail)))
}

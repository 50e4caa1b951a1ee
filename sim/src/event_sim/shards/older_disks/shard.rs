//! All members of a shard go back to copies of their disks, which were taken while slots moved (S11).
//!
//! The keys of the other shards must stay as they are. After `--cold-start` even the shard itself must not serve an old
//! value of them, if its copies list their owner. In the end each slot must be served again, for which an operator may
//! have to send SHARDS RECOVER.

use std::{collections::BTreeSet, ops::Range};

use base::shards::{Phase, ShardId, ShardState};
use data::command::op::Answer;
use memory_disk::MemoryDisk;
use node::Node;

use super::{POLL_INTERVAL, TIMEOUT, ask, keys::Keys, run_for};
use crate::{
    chance::Chance,
    event_sim::{
        World,
        shards::{
            connection::Connection,
            setup::{MS, Setup},
        },
    },
    oracle::{Failure, Kind},
};

/// Choices for how long the shard can't reach the others after its start.
const CUT_OFF: [u64; 4] = [0, 0, 300 * MS, 1500 * MS];
/// How long the operator lets the shards compare their slots, and then waits between two commands.
const PATIENCE: u64 = 1500 * MS;
/// Percentage of the runs in which the rollback hits the removal of a shard, within so many hops.
const REMOVAL_PERCENT: u64 = 40;
const REMOVAL_HOPS_MAX: u64 = 60;

/// The id of a cluster, and that of a shard in it.
type Id = (u64, ShardId);

/// The ids that shards have logged and never committed, each with the shard's first node. A disk may still have such an
/// id after its node has undone the entry.
#[derive(Debug, Default)]
pub(in crate::event_sim::shards) struct UncommittedIds(BTreeSet<(usize, Id)>);

impl UncommittedIds {
    /// Must be called whenever the cluster of `node` has logged or committed a shard state.
    pub(in crate::event_sim::shards) fn observe(&mut self, world: &World<'_>, node: usize) {
        let nodes = world.case.cluster_of(node);
        self.0.extend(logged_ids(world, node).into_iter().map(|id| (nodes.start, id)));
        for committed in nodes.clone().filter_map(|node| shard_state(world, node)) {
            self.0.remove(&(nodes.start, (committed.assignment.cluster, committed.me)));
        }
    }

    /// Whether the cluster that begins with the node `first` has logged a shard state, but has never had one committed.
    pub(super) fn has_only_tried(&self, world: &World<'_>, first: usize) -> bool {
        self.0.iter().any(|(node, _)| *node == first) && logged_ids(world, first).is_empty()
    }
}

/// The disks of all members of a shard at one moment.
#[derive(Debug)]
pub(in crate::event_sim::shards) struct Copies {
    nodes: Range<usize>,
    disks: Vec<MemoryDisk>,
    /// The ids that the members had logged for their shard.
    ids: Vec<Id>,
    /// The shards that all members have committed to their target assignment.
    listed: Vec<ShardId>,
}

impl Copies {
    /// Copies the disks of the cluster of `node`, unless one of them lacks data.
    pub(in crate::event_sim::shards) fn take(
        world: &World<'_>,
        node: usize,
        uncommitted: &UncommittedIds,
    ) -> Option<Self> {
        let nodes = world.is_intact(node).then_some(world.case.cluster_of(node))?;
        let disks = world.hosts[nodes.clone()].iter().map(|host| host.drive.copy()).collect();
        let is_listed = |id: &ShardId| {
            let lists = |own: &ShardState| {
                own.assignment.get(*id).is_some_and(|shard| shard.phase != Phase::Joining)
            };
            nodes.clone().all(|node| shard_state(world, node).is_some_and(lists))
        };
        let shards = shard_state(world, node).into_iter().flat_map(|own| &own.assignment.shards);
        let listed = shards.map(|shard| shard.id).filter(is_listed).collect();
        let mut ids = logged_ids(world, node);
        ids.extend(
            uncommitted.0.iter().filter(|(first, _)| *first == nodes.start).map(|(_, id)| *id),
        );
        Some(Self { ids, nodes, disks, listed })
    }

    /// Whether the shard has got another id since, or its cluster has. No other shard would recognise these disks.
    pub(in crate::event_sim::shards) fn have_other_id(&self, world: &World<'_>) -> bool {
        let present = logged_ids(world, self.nodes.start);
        self.ids.iter().any(|id| !present.contains(id))
    }

    /// Starts the shard from the copies.
    pub(in crate::event_sim::shards) fn roll_back(
        self,
        world: &mut World<'_>,
        setup: &Setup,
        is_cold: bool,
    ) -> Result<(), Failure> {
        let (chance, mut keys) = (&mut Chance::new(setup.seed, "older disks", 1), Keys::new(setup));
        let nodes = listed_nodes(world);
        keys.verify(world, &nodes, chance)?;
        let owners = Vec::from_iter(keys.all.iter().map(|key| owner(world, key.slot)));
        let leaving = maybe_remove_shard(world, setup, chance)?;
        for (key, (first, id)) in keys.all.iter_mut().zip(owners) {
            if first == self.nodes.start || Some(id) == leaving {
                (key.acknowledged, key.unreliable) = (None, (0..world.hosts.len()).collect());
            } else if !is_cold || !self.listed.contains(&id) {
                key.unreliable.extend(self.nodes.clone());
            }
        }
        let others = Vec::from_iter((0..world.hosts.len()).filter(|id| !self.nodes.contains(id)));
        let links = self.nodes.clone().flat_map(|a| others.iter().map(move |b| (a, *b)));
        let links = Vec::from_iter(links.flat_map(|(a, b)| [(a, b), (b, a)]));
        links.iter().for_each(|(from, to)| world.net.block(*from, *to));
        let rolled_back = self.nodes.clone();
        self.restart(world, is_cold);
        let cut_off_until = world.now_us() + chance.pick(&CUT_OFF);
        while world.now_us() < cut_off_until {
            keys.run(world, &nodes, chance)?;
            run_for(world, POLL_INTERVAL)?;
        }
        links.iter().for_each(|(from, to)| world.net.unblock(*from, *to));
        settle(world, &mut keys, (&nodes, rolled_back), chance)?;
        let nodes = listed_nodes(world);
        keys.verify(world, &nodes, chance)
    }

    fn restart(self, world: &mut World<'_>, is_cold: bool) {
        world.log(format_args!("{:?} start from older disks, cold: {is_cold}", self.nodes));
        self.nodes.clone().for_each(|node| world.go_down(node, true));
        world.raft_log(self.nodes.start).forget_all();
        world.acl_files.is_rolled_back |= self.nodes.start == 0;
        for (node, disk) in self.nodes.clone().zip(self.disks) {
            world.hosts[node].drive.replace(disk);
            world.hosts[node].cold_start = is_cold;
        }
        self.nodes.for_each(|node| world.come_up(node));
    }
}

fn shard_state<'w>(world: &'w World<'_>, node: usize) -> Option<&'w ShardState> {
    world.node(node).and_then(Node::shard_state)
}

fn logged_ids(world: &World<'_>, node: usize) -> Vec<Id> {
    let logged = world
        .case
        .cluster_of(node)
        .filter_map(|id| world.node(id)?.tables().metadata.shard_state());
    logged.map(|own| (own.assignment.cluster, own.me)).collect()
}

/// Returns the nodes of the shards that the first one lists.
pub(super) fn listed_nodes(world: &World<'_>) -> Vec<usize> {
    let is_listed = |node: &usize| match (shard_state(world, 0), shard_state(world, *node)) {
        (Some(first), Some(own)) => first.assignment.get(own.me).is_some(),
        _ => world.case.cluster_of(0).contains(node),
    };
    (0..world.hosts.len()).filter(is_listed).collect()
}

/// Returns the first node and the id of the shard that serves a slot.
pub(super) fn owner(world: &World<'_>, slot: u32) -> (usize, ShardId) {
    let serves = |node| Some((node, shard_state(world, node).filter(|own| own.serves(slot))?.me));
    listed_nodes(world).into_iter().find_map(serves).unwrap_or((0, ShardId::FIRST))
}

/// Sometimes begins to remove a shard, and returns it.
fn maybe_remove_shard(
    world: &mut World<'_>,
    setup: &Setup,
    chance: &mut Chance,
) -> Result<Option<ShardId>, Failure> {
    let last = shard_state(world, 0).and_then(|first| Some(first.assignment.shards.last()?.id));
    let leaving = last.filter(|id| *id != ShardId::FIRST && chance.percent(REMOVAL_PERCENT));
    if let Some(id) = leaving {
        Connection::open(world, 0, 0).send(world, &format!("SHARDS REMOVE {id}"));
        run_for(world, chance.below(REMOVAL_HOPS_MAX * setup.hop))?;
    }
    Ok(leaving)
}

/// Runs until each slot is where the assignment wants it, with requests to `nodes`.
fn settle(
    world: &mut World<'_>,
    keys: &mut Keys,
    (nodes, rolled_back): (&[usize], Range<usize>),
    chance: &mut Chance,
) -> Result<(), Failure> {
    let (end, mut acts_at) = (world.now_us() + TIMEOUT, world.now_us() + PATIENCE);
    let mut seen = vec![None; world.hosts.len()];
    loop {
        log_changes(world, &mut seen);
        let why = unsettled(world);
        keys.run(world, if why.is_some() { nodes } else { &[] }, chance)?;
        let why = why.or_else(|| keys.unanswered());
        // A node has no committed shard state until its shard has a leader, for which DBSIZE waits.
        if why.is_none() && all_serve(world)? && unsettled(world).is_none() {
            return Ok(());
        } else if world.now_us() >= end {
            let detail = why.unwrap_or_else(|| "some shard does not serve".to_owned());
            return Err(Failure::new(Kind::Liveness, "older disks", &detail));
        }
        run_for(world, POLL_INTERVAL)?;
        if world.now_us() >= acts_at {
            // The shard may not have heard from the real owners yet, and then serves old values until it does.
            keys.all.iter_mut().for_each(|key| key.unreliable.extend(rolled_back.clone()));
            recover(world)?;
            acts_at = world.now_us() + PATIENCE;
        }
    }
}

fn all_serve(world: &mut World<'_>) -> Result<bool, Failure> {
    Ok(matches!(ask(world, (0, 0), "DBSIZE")?, Some(Answer::Integer(_))))
}

/// Logs the shard states of the first node of each cluster that differ from those last `seen`.
fn log_changes(world: &World<'_>, seen: &mut [Option<ShardState>]) {
    for (node, seen) in seen.iter_mut().enumerate().step_by(world.case.cluster_size()) {
        if let Some(own) = shard_state(world, node).filter(|own| Some(*own) != seen.as_ref()) {
            world.log(format_args!("n{node} has {own:?}"));
            *seen = Some(own.clone());
        }
    }
}

/// Sends SHARDS RECOVER to each leader, and resumes the moves if they are stopped.
fn recover(world: &mut World<'_>) -> Result<(), Failure> {
    let firsts = (0..world.hosts.len()).step_by(world.case.cluster_size());
    for leader in Vec::from_iter(firsts.filter_map(|first| world.leader_of(first))) {
        ask(world, (leader, 0), "SHARDS RECOVER")?;
    }
    if shard_state(world, 0).is_some_and(|first| first.assignment.is_stopped) {
        Connection::open(world, 0, 0).send(world, "SHARDS BALANCE 0");
    }
    Ok(())
}

/// Describes a slot that is served by no shard, by several or by the wrong one, or a node that lags.
fn unsettled(world: &World<'_>) -> Option<String> {
    let all = || (0..world.hosts.len()).filter_map(|node| Some((node, shard_state(world, node)?)));
    let Some(ShardState { assignment, .. }) = shard_state(world, 0) else {
        let (node, _) = all().find(|(_, own)| own.assignment.get(own.me).is_some())?;
        return Some(format!("n{node} is of a shard, of which the first cluster knows nothing"));
    };
    for shard in &assignment.shards {
        let members = all().filter(|(_, own)| own.me == shard.id && own.assignment == *assignment);
        if shard.phase != Phase::Active || members.count() < world.case.cluster_size() {
            return Some(format!("shard {} does not follow {assignment:?}", shard.id));
        }
    }
    all().find_map(|(node, own @ ShardState { me, holding, .. })| {
        let share = assignment.targets.slots_of(*me);
        let is_ahead = own.assignment.number > assignment.number;
        let has_share = own.served() == share && holding.levels.served(*me) == share;
        (is_ahead || !has_share).then(|| format!("n{node} has {own:?}"))
    })
}

//! The client that replaces members of shards, one at a time and mostly while slots move. A new member runs on the host
//! of the old one, at another address.

use base::{
    members::{Configuration, MemberAddress, Members},
    record::NodeId,
};
use node::Node;

use super::{
    connection::Connection,
    faults::Faults,
    setup::{MS, Setup},
};
use crate::{case::Severity, chance::Chance, event_sim::World, node_config::address};

/// Interval at which the progress of a replacement is checked.
const POLL_INTERVAL: u64 = 10 * MS;
/// Interval at which a command is repeated.
const RETRY_INTERVAL: u64 = 300 * MS;
/// Time after which a removed member is shut down, if it has not stopped by itself.
const STOP_TIMEOUT: u64 = 1000 * MS;
/// Percentage of the steps of a move that start a replacement.
const STEPS_PERCENT: u64 = 5;
/// The difference between the port of a member and that of its successor.
const PORT_STEP: u16 = 2000;

#[derive(Debug)]
pub(super) struct Replacements<'a> {
    setup: &'a Setup,
    chance: Chance,
    current: Option<Replacement>,
    /// The member that was replaced last.
    last: Option<usize>,
    polls_at: u64,
    /// Number of completed replacements.
    pub(super) done: u64,
}

#[derive(Debug)]
struct Replacement {
    node: usize,
    id: NodeId,
    successor: MemberAddress,
    /// Whether the member dies and loses its disk before it is replaced.
    is_dead: bool,
    stage: Stage,
    /// The connection of the last command. `retries_at` is when the command is repeated.
    connection: Option<Connection>,
    retries_at: u64,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Removing,
    /// Since this time the other members use a configuration without the old member.
    Removed(u64),
    /// Waiting until the configuration lists the successor.
    Adding,
    Joining,
}

impl<'a> Replacements<'a> {
    pub(super) const fn new(setup: &'a Setup) -> Self {
        let chance = Chance::new(setup.seed, "shard members", 0);
        Self { setup, chance, current: None, last: None, polls_at: 0, done: 0 }
    }

    pub(super) const fn next_turn(&self) -> u64 {
        if self.current.is_some() { self.polls_at } else { u64::MAX }
    }

    pub(super) fn unfinished(&self) -> Option<String> {
        self.current.as_ref().map(|it| format!("n{} is not replaced: {:?}", it.node, it.stage))
    }

    /// Called when `leader` has taken a step of a move. Sometimes starts a replacement.
    pub(super) fn on_progress(
        &mut self,
        world: &mut World<'_>,
        faults: &mut Faults,
        leader: usize,
    ) {
        let may_begin = self.current.is_none() && self.done < self.setup.shards.replacements;
        if !may_begin || !self.chance.percent(STEPS_PERCENT) {
            return;
        }
        // Often choose the next member of the same shard, so that eventually none of the shard's original addresses is
        // left.
        let (beside, ahead) = match self.last.filter(|_| self.chance.percent(70)) {
            Some(last) => (last, 1),
            None => (leader, self.chance.pick(&[0, 0, 1, 2])),
        };
        let cluster = world.case.cluster_of(beside);
        let node = cluster.start + (beside + ahead) % cluster.len();
        let Some(own) = world.node(node).map(|node| node.members().own()) else { return };
        let (id, successor) = (own.id, address(own.address.port() + PORT_STEP));
        if !faults.begin_replacement(world, node) {
            return;
        }
        let is_dead = self.setup.shards.severity == Severity::Severe && self.chance.percent(40);
        world.log(format_args!("n{node} is to be replaced{}", if is_dead { ", dead" } else { "" }));
        if is_dead {
            world.scrap(node);
            world.hosts[node].lose();
        }
        let stage = if is_dead { Stage::Adding } else { Stage::Removing };
        self.current = Some(Replacement {
            node,
            id,
            successor,
            is_dead,
            stage,
            connection: None,
            retries_at: 0,
        });
    }

    pub(super) fn run(&mut self, world: &mut World<'_>, faults: &mut Faults) {
        let now = world.now_us();
        let Some(current) = self.current.as_mut().filter(|_| self.polls_at <= now) else { return };
        self.polls_at = now + POLL_INTERVAL;
        let (node, id, successor) = (current.node, current.id, current.successor.clone());
        let others = Vec::from_iter(world.case.cluster_of(node).filter(|at| *at != node));
        let configurations =
            others.iter().filter_map(|at| world.node(*at)).map(Node::configuration);
        let Some(configuration) =
            configurations.max_by_key(|configuration| configuration.epoch).cloned()
        else {
            return;
        };
        let asked = self.chance.pick(&others);
        match current.stage {
            Stage::Removing if configuration.get(id).is_none() => {
                current.stage = Stage::Removed(now)
            }
            Stage::Removing => current.ask(world, asked, &format!("MEMBERS REMOVE {}", id.0)),
            Stage::Removed(since) if world.node(node).is_none() || since + STOP_TIMEOUT <= now => {
                world.scrap(node);
                current.stage = Stage::Adding;
                current.retries_at = 0;
            }
            Stage::Adding
                if let Some(members) = Members::joining(configuration.clone(), &successor) =>
            {
                world.log(format_args!("n{node} joins at {successor}"));
                world.install(node, members);
                current.stage = Stage::Joining;
            }
            Stage::Adding if current.is_dead => {
                current.ask(world, asked, &format!("MEMBERS REPLACE {} {successor} DEAD", id.0));
            }
            Stage::Adding => current.ask(world, asked, &format!("MEMBERS ADD {successor}")),
            Stage::Joining if is_complete(world, node, &configuration) => {
                world.log(format_args!("n{node} is replaced"));
                faults.end_replacement(now);
                self.current = None;
                self.last = Some(node);
                self.done += 1;
            }
            Stage::Joining | Stage::Removed(_) => {}
        }
    }
}

impl Replacement {
    fn ask(&mut self, world: &mut World<'_>, node: usize, command: &str) {
        if world.now_us() < self.retries_at {
            return;
        }
        if let Some(mut connection) = self.connection.take() {
            let answers = connection.poll(world);
            world.log(format_args!("the last membership command was answered {answers:?}"));
            connection.leave(world);
        }
        world.log(format_args!("the operator on n{node} sends {command}"));
        let connection = Connection::open(world, node, 0);
        connection.send(world, command);
        self.connection = Some(connection);
        self.retries_at = world.now_us() + RETRY_INTERVAL;
    }
}

/// Returns whether all members of this node's cluster vote and use the configuration `configuration`, and no change is
/// in progress in it.
fn is_complete(world: &World<'_>, node: usize, configuration: &Configuration) -> bool {
    let follows = |at: &Node| at.votes() && at.configuration().epoch == configuration.epoch;
    !configuration.is_changing()
        && world.case.cluster_of(node).all(|at| world.node(at).is_some_and(follows))
}

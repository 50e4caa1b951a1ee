//! `Steward` replaces members of shards, one at a time and mostly while slots move. A new member has a different
//! address than the old one.

use super::{
    connection::Line,
    faults::Faults,
    net::Net,
    setup::{Case, MS, Mood},
};
use crate::chance::Chance;
use base::{
    members::{Map, MemberAddress},
    record::NodeId,
};
use node::Node;

/// Interval at which the progress of a change is checked. The next constant is the interval at which its command is
/// repeated.
const LOOK: u64 = 10 * MS;
const REPEAT: u64 = 300 * MS;
/// Time after which a removed member is shut down, if it has not stopped by itself.
const PATIENCE: u64 = 1000 * MS;
/// Percentage of the steps of a move that start a replacement.
const AIM: u64 = 5;

#[derive(Clone, Debug)]
enum Stage {
    Removing,
    /// Since this time the other members use a configuration without the old member.
    Removed(u64),
    /// Waiting until the configuration lists the successor at this address.
    Listing(MemberAddress),
    Joining,
}

#[derive(Debug)]
struct Change {
    node: usize,
    id: NodeId,
    /// Whether the member dies and loses its disk before it is replaced.
    is_dead: bool,
    stage: Stage,
    /// The connection of the last command. `asks_at` is when the command is repeated.
    line: Option<Line>,
    asks_at: u64,
}

#[derive(Debug)]
pub(super) struct Steward<'a> {
    case: &'a Case,
    chance: Chance,
    change: Option<Change>,
    /// The member that was replaced last.
    last: Option<usize>,
    looks_at: u64,
    /// Number of completed replacements.
    pub(super) done: u64,
}

impl<'a> Steward<'a> {
    pub(super) const fn new(case: &'a Case) -> Self {
        let chance = Chance::new(case.seed, "shard steward", 0);
        Self { case, chance, change: None, last: None, looks_at: 0, done: 0 }
    }

    pub(super) const fn next_turn(&self) -> u64 {
        if self.change.is_some() { self.looks_at } else { u64::MAX }
    }

    pub(super) fn unfinished(&self) -> Option<String> {
        self.change.as_ref().map(|it| format!("n{} is not replaced: {:?}", it.node, it.stage))
    }

    /// Called when `leader` has taken a step of a move. Sometimes starts a replacement.
    pub(super) fn on_sighting(&mut self, net: &mut Net, faults: &mut Faults<'_>, leader: usize) {
        if self.change.is_some() || self.done >= self.case.replacements || !self.chance.percent(AIM)
        {
            return;
        }
        // Often choose the next member of the same shard, so that eventually none of the shard's original addresses is
        // left.
        let (beside, ahead) = match self.last.filter(|_| self.chance.percent(70)) {
            Some(last) => (last, 1),
            None => (leader, self.chance.pick(&[0, 0, 1, 2])),
        };
        let fellows = net.cluster.fellows(beside);
        let node = fellows.start + (beside + ahead) % fellows.len();
        let Some(id) = net.cluster.node(node).map(|at| at.members().me()) else { return };
        if !faults.begin_change(net, node) {
            return;
        }
        let is_dead = self.case.mood == Mood::Rough && self.chance.percent(40);
        net.tell(format_args!("n{node} is to be replaced{}", if is_dead { ", dead" } else { "" }));
        let mut stage = Stage::Removing;
        if is_dead && faults.vacate(net, node, true) {
            stage = Stage::Listing(net.cluster.make_way(node));
        }
        self.change = Some(Change { node, id, is_dead, stage, line: None, asks_at: 0 });
    }

    pub(super) fn run(&mut self, net: &mut Net, faults: &mut Faults<'_>) {
        let now = net.now();
        let Some(change) = self.change.as_mut().filter(|_| self.looks_at <= now) else { return };
        self.looks_at = now + LOOK;
        let (node, id) = (change.node, change.id);
        let others = Vec::from_iter(net.cluster.fellows(node).filter(|at| *at != node));
        let maps = others.iter().filter_map(|at| net.cluster.node(*at)).map(Node::map);
        let Some(map) = maps.max_by_key(|map| map.epoch).cloned() else { return };
        let asked = self.chance.pick(&others);
        match change.stage.clone() {
            Stage::Removing if map.get(id).is_none() => change.stage = Stage::Removed(now),
            Stage::Removing => change.ask(net, asked, &format!("MEMBERS REMOVE {}", id.0)),
            Stage::Removed(since) => {
                // The operating system still delivers what a process wrote before its exit.
                let has_stopped = net.cluster.node(node).is_none_or(Node::is_drained)
                    && since + 20 * self.case.pace.hop <= now;
                if (has_stopped || since + PATIENCE <= now) && faults.vacate(net, node, false) {
                    (change.stage, change.asks_at) =
                        (Stage::Listing(net.cluster.make_way(node)), 0);
                }
            }
            Stage::Listing(address) if map.at(&address).is_some() => {
                net.tell(format_args!("n{node} joins at {address}"));
                net.cluster.join(node, map, &address);
                net.cluster.wake(node);
                faults.on_joined();
                change.stage = Stage::Joining;
            }
            Stage::Listing(address) if change.is_dead => {
                change.ask(net, asked, &format!("MEMBERS REPLACE {} {address} DEAD", id.0));
            }
            Stage::Listing(address) => change.ask(net, asked, &format!("MEMBERS ADD {address}")),
            Stage::Joining if is_complete(net, node, &map) => {
                net.tell(format_args!("n{node} is replaced"));
                faults.end_change(now);
                (self.change, self.last, self.done) = (None, Some(node), self.done + 1);
            }
            Stage::Joining => {}
        }
    }
}

impl Change {
    fn ask(&mut self, net: &mut Net, node: usize, command: &str) {
        if net.now() < self.asks_at {
            return;
        }
        if let Some(mut line) = self.line.take() {
            let answers = line.poll(net);
            net.tell(format_args!("the steward has got {answers:?}"));
            line.leave(net);
        }
        net.tell(format_args!("the steward on n{node} sends {command}"));
        let line = Line::open(net, node, 0);
        line.send(net, command);
        (self.line, self.asks_at) = (Some(line), net.now() + REPEAT);
    }
}

/// Returns whether all members of this node's cluster vote and use the configuration `map`, and no change is in
/// progress in it.
fn is_complete(net: &Net, node: usize, map: &Map) -> bool {
    let follows = |at: &Node| at.votes() && at.map().epoch == map.epoch;
    !map.is_changing()
        && net.cluster.fellows(node).all(|at| net.cluster.node(at).is_some_and(follows))
}

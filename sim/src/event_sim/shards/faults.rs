//! Injects faults: at random times, and at the steps of a move, where they hit one or both of the leaders involved.

use super::{
    net::Net,
    observer::{Moment, Sighting},
    setup::{Case, Fault, MS, Mood},
};
use crate::{
    chance::Chance,
    oracle::{Failure, Kind},
};
use harness::cluster::{Cluster, Wire};
use node::Node;
use raft::Mark;
use std::collections::BTreeMap;

/// Maximum number of simultaneous faults.
const ACTIVE_MAX: usize = 4;
/// Choices for the duration of a fault, in milliseconds. Links time out after 450 ms, and requests after 1800 ms.
const SPANS: [u64; 10] = [3, 10, 30, 100, 100, 300, 500, 600, 900, 2400];
/// Duration of a fault in cases where only leaders fail. It is long enough for a new leader to be elected and to answer
/// the pending requests.
const LEADER_SPAN: u64 = 1200 * MS;
/// Choices for how long a node is busy, in milliseconds.
const BUSY_SPANS: [u64; 4] = [150, 600, 2400, 5000];
/// Time that a node needs after a fault to catch up and to find all leaders.
const RECOVERY: u64 = 1000 * MS;
/// Time after a fault by which the connection attempts that it dropped have timed out, and new ones have succeeded.
const AFTERMATH: u64 = 2500 * MS;

#[derive(Debug)]
pub(super) struct Faults<'a> {
    case: &'a Case,
    chance: Chance,
    active: Vec<Active>,
    /// When the next fault at a random time is due.
    next_at: u64,
    /// In cases where only leaders fail, no fault starts before this time.
    rests_until: u64,
    /// For each node, the time up to which the requests that it receives may fail.
    pub(super) excused_until: Vec<u64>,
    /// The member that `Steward` is replacing, and whether it is shut down while its successor does not run yet.
    replaced: Option<(usize, bool)>,
    /// When the last fault or membership change ended.
    ended_at: Option<u64>,
    /// Number of disks lost so far.
    pub(super) losses: u64,
    /// Number of power failures of each node.
    pub(super) power_losses: Vec<u64>,
    pub(super) struck: BTreeMap<Fault, u64>,
    pub(super) aimed: BTreeMap<Moment, u64>,
    /// Set if a busy leader lost its leadership, in a case where only leaders fail.
    pub(super) failure: Option<Failure>,
}

/// A fault in progress, and what must be undone when it ends.
#[derive(Debug)]
struct Active {
    kind: Fault,
    node: usize,
    until: u64,
    /// The stalled directions between nodes, as (from, to).
    stalls: Vec<(usize, usize)>,
    held: Vec<Wire>,
    frozen: Option<Node>,
    /// The nodes to restart when the fault ends.
    down: Vec<usize>,
    /// When the process of a node that stops gracefully exits.
    exits_at: Option<u64>,
    /// When a busy node sends its next frame.
    frame_at: Option<u64>,
}

impl<'a> Faults<'a> {
    pub(super) fn new(case: &'a Case) -> Self {
        let excused = if case.mood == Mood::Rough { u64::MAX } else { 0 };
        Self {
            case,
            chance: Chance::new(case.seed, "shard faults", 0),
            active: Vec::new(),
            next_at: 0,
            rests_until: 0,
            excused_until: vec![excused; case.setup.nodes * case.setup.clusters],
            replaced: None,
            ended_at: None,
            losses: 0,
            power_losses: vec![0; case.setup.nodes * case.setup.clusters],
            struck: BTreeMap::new(),
            aimed: BTreeMap::new(),
            failure: None,
        }
    }

    pub(super) fn next_turn(&self) -> u64 {
        let ends = self.active.iter().map(|active| active.until);
        ends.fold(self.next_at.min(self.next_frame()), u64::min)
    }

    /// When the next frame of a busy node is due.
    pub(super) fn next_frame(&self) -> u64 {
        self.active.iter().filter_map(|active| active.frame_at).min().unwrap_or(u64::MAX)
    }

    pub(super) const fn is_over(&self) -> bool {
        self.active.is_empty()
    }

    /// Returns the time from which no fault or membership change has an effect, as far as is known yet. Returns
    /// `u64::MAX` while one is in progress.
    pub(super) fn calm_from(&self) -> u64 {
        let is_calm = self.is_over() && self.replaced.is_none();
        if is_calm { self.ended_at.map_or(0, |at| at + AFTERMATH) } else { u64::MAX }
    }

    /// Restarts a cluster with empty disks, unless a fault prevents that. Returns whether it did.
    pub(super) fn renew(&mut self, net: &mut Net, cluster: usize) -> bool {
        let nodes = net.cluster.fellows(cluster * self.case.setup.nodes);
        let is_in_use = |node: usize| self.is_taken(node) || self.is_replaced(node);
        if net.now() < self.rests_until || nodes.clone().any(is_in_use) {
            return false;
        }
        net.tell(format_args!("the nodes {nodes:?} start with empty disks"));
        nodes.clone().for_each(|node| net.cluster.crash(node));
        for node in nodes {
            self.excuse(node, net.now() + RECOVERY);
            net.cluster.found(node);
            net.cluster.wake(node);
        }
        true
    }

    /// Starts the replacement of member `node`, if its shard is healthy enough. Returns whether it did.
    pub(super) fn begin_change(&mut self, net: &Net, node: usize) -> bool {
        let may = net.now() >= self.rests_until && self.is_sound(net, node);
        if may {
            (self.replaced, self.excused_until[node]) = (Some((node, false)), u64::MAX);
        }
        may
    }

    /// Shuts down the member that is being replaced, unless a fault prevents that. Returns whether it did.
    pub(super) fn vacate(&mut self, net: &mut Net, node: usize, is_dead: bool) -> bool {
        if self.is_taken(node) {
            return false;
        }
        net.cluster.crash(node);
        (self.replaced, self.losses) = (Some((node, true)), self.losses + u64::from(is_dead));
        true
    }

    /// Records that the successor of the replaced member is running.
    pub(super) fn on_joined(&mut self) {
        self.replaced = self.replaced.map(|(node, _)| (node, false));
    }

    pub(super) fn end_change(&mut self, now: u64) {
        self.ended_at = Some(now);
        if let Some((node, _)) = self.replaced.take().filter(|_| self.case.mood != Mood::Rough) {
            self.excused_until[node] = now + RECOVERY;
        }
    }

    fn is_replaced(&self, node: usize) -> bool {
        self.replaced.is_some_and(|(replaced, _)| replaced == node)
    }

    /// May inject a fault at the step of a move that `sighting` reports. Returns whether it did.
    pub(super) fn on_sighting(&mut self, net: &mut Net, sighting: &Sighting) -> bool {
        let Sighting { moment, leader, other, .. } = *sighting;
        if !self.may_strike(net.now()) || !self.chance.percent(self.case.aim) {
            return false;
        }
        let other = other.and_then(|node| net.cluster.leader_beside(node));
        let mut victims = match (other, self.chance.below(4)) {
            (Some(other), 0) => vec![(leader, other), (other, leader)],
            (Some(other), 1) => vec![(other, leader)],
            _ => vec![(leader, other.unwrap_or(0))],
        };
        // All members take part in a move of databases 1 and 2, so the fault may hit any of them.
        if moment.is_of_levels() && self.case.mood == Mood::Rough && self.chance.percent(50) {
            let fellows = Vec::from_iter(net.cluster.fellows(victims[0].0));
            victims[0].0 = self.chance.pick(&fellows);
        }
        let count = victims.into_iter().filter(|victim| self.strike(net, *victim)).count();
        *self.aimed.entry(moment).or_default() += count as u64;
        count > 0
    }

    /// May inject a fault at a random node, if one is due. Returns whether it did.
    pub(super) fn strike_blindly(&mut self, net: &mut Net) -> bool {
        if net.now() < self.next_at {
            return false;
        }
        self.next_at = net.now() + 1 + self.chance.below(self.case.gap);
        let [node, other] = [(); 2].map(|()| self.chance.below(net.cluster.len() as u64) as usize);
        let wants_leader = self.case.mood == Mood::Leaders || self.chance.percent(50);
        let victim = if wants_leader { net.cluster.leader_beside(node) } else { Some(node) };
        self.may_strike(net.now()) && victim.is_some_and(|victim| self.strike(net, (victim, other)))
    }

    fn may_strike(&self, now: u64) -> bool {
        let has_room =
            self.active.len() < ACTIVE_MAX && self.struck.values().sum::<u64>() < self.case.strikes;
        has_room && now >= self.rests_until && !self.case.faults.is_empty()
    }

    /// Returns whether a fault or a member replacement is going to restart or resume this node's process.
    fn is_taken(&self, node: usize) -> bool {
        self.replaced == Some((node, true))
            || self
                .active
                .iter()
                .any(|it| it.down.contains(&node) || (it.frozen.is_some() && it.node == node))
    }

    /// Returns whether all members of this node's cluster are up, have lost no data, and are not being replaced.
    fn is_sound(&self, net: &Net, node: usize) -> bool {
        net.cluster.fellows(node).all(|member| {
            let counts = |at: &Node| {
                at.votes() && at.raft().promise().mark == Mark::None && at.raft_applied().is_some()
            };
            !self.is_taken(member)
                && !self.is_replaced(member)
                && net.cluster.node(member).is_some_and(counts)
        })
    }

    fn excuse(&mut self, node: usize, until: u64) {
        self.excused_until[node] = self.excused_until[node].max(until);
    }

    /// Injects a random fault at `node`. `other` is a node of the shard that it may be cut off from. Returns false if
    /// the fault is not possible at the moment.
    fn strike(&mut self, net: &mut Net, (node, other): (usize, usize)) -> bool {
        let (kind, is_gentle) =
            (self.chance.pick(&self.case.faults), self.case.mood == Mood::Leaders);
        let needs_others = is_gentle || matches!(kind, Fault::PowerLoss | Fault::Wipe);
        if self.is_taken(node) || (needs_others && !self.is_sound(net, node)) {
            return false;
        }
        // A node that starts while another one is busy can't connect to it, and so gets none of its `Busy` frames.
        let meets_busy = self.active.iter().any(|it| [it.kind, kind].contains(&Fault::Busy));
        if is_gentle && (meets_busy || (kind == Fault::Busy && self.replaced.is_some())) {
            return false;
        }
        let span = match kind {
            Fault::Busy => self.chance.pick(&BUSY_SPANS) * MS,
            _ if is_gentle => LEADER_SPAN,
            _ => self.chance.pick(&SPANS) * MS,
        };
        let until = net.now() + span;
        net.tell(format_args!("fault {kind:?} at n{node} for {} ms", span / MS));
        *self.struck.entry(kind).or_default() += 1;
        self.losses += u64::from(kind == Fault::Wipe);
        self.power_losses[node] += u64::from(kind == Fault::PowerLoss);
        if is_gentle {
            self.rests_until = until + RECOVERY;
            self.excuse(node, self.rests_until);
        }
        let (stalls, held, down) = (stalls(net, kind, (node, other)), Vec::new(), Vec::new());
        let (frozen, exits_at) = (None, None);
        let frame_at = (kind == Fault::Busy).then(|| net.now() + self.heartbeat());
        let mut active =
            Active { kind, node, until, stalls, held, frozen, down, exits_at, frame_at };
        self.begin(net, &mut active);
        self.active.push(active);
        self.set_links(net);
        true
    }

    fn begin(&mut self, net: &mut Net, active: &mut Active) {
        let (node, cluster) = (active.node, &mut net.cluster);
        match active.kind {
            Fault::Cut | Fault::Lag => {
                let own = cluster.wires().filter(|(_, from, to)| *from == node || *to == node);
                active.held =
                    own.map(|(wire, ..)| wire).filter(|_| self.chance.percent(40)).collect();
                if active.kind == Fault::Cut {
                    active.held.drain(..).for_each(|wire| cluster.cut_wire(wire));
                }
            }
            Fault::Doom => {
                // Nodes of other shards that lose their link to this node reconnect, and ask for the outcome of their
                // requests.
                let foreign = |to: usize| !cluster.fellows(node).contains(&to);
                let own = cluster.wires().filter(|(_, from, to)| *from == node && foreign(*to));
                let cut =
                    Vec::from_iter(own.map(|(wire, ..)| wire).filter(|_| self.chance.percent(50)));
                active.down.push(node);
                active.stalls.iter().for_each(|(from, to)| cluster.stall(*from, *to));
                cut.into_iter().for_each(|wire| cluster.cut_wire(wire));
            }
            Fault::Busy | Fault::Freeze => active.frozen = cluster.freeze(node),
            Fault::Kill | Fault::Outage | Fault::PowerLoss | Fault::Wipe => {
                let spared = node + self.chance.between(1, 2) as usize;
                let along = cluster.fellows(node).filter(|at| *at != spared && !self.is_taken(*at));
                active.down =
                    if active.kind == Fault::Outage { along.collect() } else { vec![node] };
                active.down.iter().for_each(|down| cluster.crash(*down));
                if active.kind == Fault::PowerLoss {
                    cluster.lose_power(node);
                }
            }
            Fault::SlowDisk => cluster.stall_disk(node, true),
            Fault::Stop => {
                active.down.push(node);
                cluster.shut_down(node);
                cluster.wake(node);
            }
            Fault::Depose | Fault::Isolate | Fault::Mute | Fault::Split | Fault::Strand => {}
        }
    }

    /// Advances the active faults, and ends those whose time is up. Returns whether any ended.
    pub(super) fn run(&mut self, net: &mut Net) -> bool {
        let now = net.now();
        for active in self.active.iter_mut().filter(|active| active.kind == Fault::Stop) {
            // The operating system still delivers what a process wrote before its exit.
            if net.cluster.node(active.node).is_some_and(Node::is_drained)
                && *active.exits_at.get_or_insert(now + 20 * self.case.pace.hop) <= now
            {
                net.cluster.crash(active.node);
            }
        }
        self.send_busy_frames(net);
        let ended = Vec::from_iter(self.active.extract_if(.., |active| active.until <= now));
        let has_ended = !ended.is_empty();
        for Active { kind, node, frozen, down, .. } in ended {
            net.tell(format_args!("fault {kind:?} at n{node} ends"));
            match kind {
                Fault::Busy => self.end_long_turn(net, node, frozen),
                Fault::Doom | Fault::Stop => net.cluster.crash(node),
                Fault::Freeze => net.cluster.thaw(node, frozen),
                Fault::SlowDisk => net.cluster.stall_disk(node, false),
                _ => {}
            }
            for node in down {
                let start = if kind == Fault::Wipe { Cluster::start } else { Cluster::restart };
                start(&mut net.cluster, node);
                net.cluster.wake(node);
            }
        }
        if has_ended {
            self.ended_at = Some(now);
            self.set_links(net);
        }
        has_ended
    }

    const fn heartbeat(&self) -> u64 {
        self.case.setup.timing.heartbeat.0 * MS
    }

    fn send_busy_frames(&mut self, net: &mut Net) {
        let (now, heartbeat) = (net.now(), self.heartbeat());
        for active in &mut self.active {
            if let Some(busy) = &active.frozen
                && active.frame_at.is_some_and(|at| at <= now)
            {
                active.frame_at = Some(now + heartbeat);
                net.cluster.send_busy(active.node, &busy.busy_frame());
            }
        }
    }

    fn end_long_turn(&mut self, net: &mut Net, node: usize, busy: Option<Node>) {
        net.cluster.thaw(node, busy);
        let term_of = |at: usize| net.cluster.node(at).map(|it| it.raft().term());
        let highest = net.cluster.fellows(node).filter_map(term_of).max();
        if self.case.mood == Mood::Leaders && highest > term_of(node) {
            let detail = format!("there was an election while n{node} was busy");
            self.failure.get_or_insert_with(|| Failure::new(Kind::Liveness, "slowness", &detail));
        }
        if let Some((at, now)) = net.cluster.drive(node) {
            at.handle_long_turn(now);
        }
    }

    fn set_links(&self, net: &mut Net) {
        net.cluster.heal();
        let stalls = self.active.iter().flat_map(|active| &active.stalls);
        stalls.for_each(|(from, to)| net.cluster.stall(*from, *to));
        net.held = self.active.iter().flat_map(|active| active.held.iter().copied()).collect();
    }
}

/// Returns the directions between nodes that a fault stalls, as (from, to).
fn stalls(net: &Net, kind: Fault, (node, other): (usize, usize)) -> Vec<(usize, usize)> {
    let (own, others) = (net.cluster.fellows(node), net.cluster.fellows(other));
    let is_cut_off = |from: usize, to: usize| match kind {
        Fault::Depose | Fault::Doom => from == node && own.contains(&to),
        Fault::Isolate | Fault::Mute => from == node,
        Fault::Split => own.contains(&from) && others.contains(&to) && own != others,
        Fault::Strand => from == node && !own.contains(&to),
        _ => false,
    };
    let all = 0..net.cluster.len();
    let pairs = all.clone().flat_map(|from| all.clone().map(move |to| (from, to)));
    let stalls = |(from, to): &(usize, usize)| {
        from != to && (is_cut_off(*from, *to) || (kind != Fault::Mute && is_cut_off(*to, *from)))
    };
    pairs.filter(stalls).collect()
}

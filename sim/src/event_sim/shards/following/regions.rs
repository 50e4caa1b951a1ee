//! The three clusters of a [chain](super::chain), as its operator sees them: through requests and the real commands.
//! Each method runs the simulation until it has its answer. A command runs in the region that it changes.

use std::{collections::BTreeSet, mem, ops::Range};

use data::command::op::Answer;

use super::{
    feeders::Feeders,
    machine::{Machine, feeder_host},
    programs::{self, Program},
    run::{POLL_INTERVAL, ROUND_MAX, TIMEOUT},
};
use crate::{
    case::{Following, Shards, Tool},
    event_sim::{
        World,
        net::Event,
        shards::{connection::Connection, faults::Faults, setup::MS},
    },
    oracle::{Failure, Kind},
};

/// After this time without a reply, the next node is asked.
const REPLY_TIMEOUT: u64 = 700 * MS;
/// The time in which a client or a tool reacts to a message.
const REACTION: u64 = MS / 4;

pub(super) struct Regions<'a> {
    pub(super) world: World<'a>,
    following: &'a Following,
    faults: Faults,
    pub(super) feeders: Feeders<'a>,
    /// The machines of `quorate promote` and `quorate demote`.
    tools: [Machine<'a>; 2],
    /// The pairs of clusters that can't reach each other, the lower one first.
    cuts: BTreeSet<(usize, usize)>,
    /// The last time at which a node or a command had a fault.
    disturbed_at: u64,
}

/// How a command has ended.
pub(super) struct Ending {
    /// What it has printed as JSON, if it has succeeded.
    pub(super) report: Option<serde_json::Value>,
    /// Whether there was a fault while it ran.
    pub(super) was_disturbed: bool,
}

impl<'a> Regions<'a> {
    pub(super) fn new(world: World<'a>, shards: &Shards, following: &'a Following) -> Self {
        let mut faults = Faults::new(shards.severity, world.hosts.len());
        faults.is_enabled = true;
        let tools = [Tool::CutOver, Tool::Demote].map(|it| Machine::new(&world, following, it));
        let (feeders, cuts) = (Feeders::new(following), BTreeSet::new());
        Self { world, following, faults, feeders, tools, cuts, disturbed_at: 0 }
    }

    pub(super) fn nodes(&self, cluster: usize) -> Range<usize> {
        self.world.case.cluster_of(cluster * self.world.case.cluster_size())
    }

    /// Returns the cluster that has a node at `address`.
    pub(super) fn cluster_at(&self, address: &str) -> Option<usize> {
        let node = (0..self.world.hosts.len()).find(|id| programs::main_address(*id) == address);
        node.map(|id| id / self.world.case.cluster_size())
    }

    pub(super) fn is_cut_off(&self, one: usize, other: usize) -> bool {
        self.cuts.contains(&(one.min(other), one.max(other)))
    }

    pub(super) fn set_cut_off(&mut self, one: usize, other: usize, is_cut_off: bool) {
        let pair = (one.min(other), one.max(other));
        if if is_cut_off { self.cuts.insert(pair) } else { self.cuts.remove(&pair) } {
            for (from, to) in [(one, other), (other, one)] {
                for node in self.nodes(from) {
                    self.set_blocked(feeder_host(&self.world, node), to, is_cut_off);
                }
            }
        }
    }

    /// Lets all clusters reach each other, and waits for the end of the faults.
    pub(super) fn end_faults(&mut self) -> Result<(), Failure> {
        for (one, other) in self.cuts.clone() {
            self.set_cut_off(one, other, false);
        }
        (self.world.quiet, self.faults.is_enabled) = (true, false);
        self.feeders.end_all_faults(&mut self.world);
        self.tools.iter_mut().for_each(|tool| tool.end_all_faults(&mut self.world));
        self.run_until("a fault does not end", |regions| regions.world.faults_on == 0)
    }

    /// Replaces a cluster by an empty one, unless a node has a fault. Returns whether it did.
    pub(super) fn maybe_wipe(&mut self, cluster: usize) -> bool {
        let first = self.nodes(cluster).start;
        self.world.faults_on == 0 && self.faults.renew(&mut self.world, first)
    }

    /// Repeats a request, at the leader if there is one, until it succeeds or is refused for the cluster's standing.
    pub(super) fn ask(
        &mut self,
        cluster: usize,
        request: &str,
    ) -> Result<Answer<'static>, Failure> {
        let (first, end) = (self.nodes(cluster).start, self.world.now_us() + TIMEOUT);
        while self.world.now_us() < end {
            let node = self.world.leader_of(first).unwrap_or(first);
            let deadline = self.world.now_us() + REPLY_TIMEOUT;
            let mut connection = Connection::open(&mut self.world, node, 0);
            connection.send(&mut self.world, request);
            let mut answer = None;
            while answer.is_none() && self.world.now_us() < deadline {
                self.advance(ROUND_MAX)?;
                answer = connection.poll(&mut self.world).pop();
            }
            connection.reset(&mut self.world);
            let is_final = |error: &str| error.starts_with("READONLY") || error.contains("copy");
            match answer {
                Some(Answer::Error(error)) if !is_final(&error) => self.advance(POLL_INTERVAL)?,
                Some(answer) => return Ok(answer),
                None => {}
            }
        }
        let detail = format!("cluster {cluster} does not answer {request}");
        Err(Failure::new(Kind::Liveness, "service", &detail).after(TIMEOUT / MS))
    }

    pub(super) fn promote(&mut self, cluster: usize, flags: &[&str]) -> Result<Ending, Failure> {
        self.run(0, cluster, programs::promote(self.following, self.addresses(cluster), flags))
    }

    pub(super) fn demote(&mut self, cluster: usize, source: usize) -> Result<Ending, Failure> {
        let (nodes, standby_of) = (self.addresses(cluster), self.addresses(source));
        self.run(1, cluster, programs::demote(self.following, nodes, standby_of))
    }

    pub(super) fn run_until(
        &mut self,
        otherwise: &str,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), Failure> {
        let end = self.world.now_us() + TIMEOUT;
        while !is_done(self) {
            if self.world.now_us() >= end {
                return Err(Failure::new(Kind::Liveness, "one-open", otherwise).after(TIMEOUT / MS));
            }
            self.advance(POLL_INTERVAL)?;
        }
        Ok(())
    }

    pub(super) fn advance(&mut self, span: u64) -> Result<(), Failure> {
        let end = self.world.now_us() + span;
        while self.world.now_us() < end {
            let (now, turns) = (self.world.now_us(), self.tools.iter().map(Machine::next_turn));
            let turn = turns.fold(self.feeders.next_turn(&self.world), u64::min);
            let mut until = turn.clamp(now + REACTION, now + ROUND_MAX);
            while let Some(event) = self.world.next_event(until)? {
                match event {
                    Event::Begin(index) => _ = self.faults.begin(&mut self.world, index),
                    Event::End(index) => self.faults.end(&mut self.world, index)?,
                    Event::Arrive(end, ..) | Event::Room(end)
                        if self.world.net.place(end) >= self.world.client_host() =>
                    {
                        until = until.min(self.world.now_us() + REACTION);
                        self.world.handle(event);
                    }
                    _ => self.world.handle(event),
                }
                self.feeders.update(&mut self.world);
            }
            self.feeders.run(&mut self.world)?;
            self.tools.iter_mut().try_for_each(|tool| tool.run(&mut self.world))?;
            if self.world.faults_on > 0 || self.tools.iter().any(Machine::has_fault) {
                self.disturbed_at = self.world.now_us();
            }
            self.world.check_hosts()?;
        }
        Ok(())
    }

    /// Runs a command, until it has ended and its late requests have arrived.
    fn run(&mut self, tool: usize, cluster: usize, program: Program) -> Result<Ending, Failure> {
        self.run_until("a command can't start", |it| it.tools[tool].may_start(&it.world))?;
        let (host, begun) = (self.tools[tool].host, self.world.now_us());
        let clusters = 0..self.world.hosts.len() / self.world.case.cluster_size();
        let far = Vec::from_iter(clusters.filter(|other| self.is_cut_off(cluster, *other)));
        far.iter().for_each(|other| self.set_blocked(host, *other, true));
        self.tools[tool].maybe_start(&self.world, || program);
        self.run_until("a command does not end", |regions| {
            !regions.tools[tool].is_running() && !regions.tools[tool].has_fault()
        })?;
        far.iter().for_each(|other| self.set_blocked(host, *other, false));
        let machine = &mut self.tools[tool];
        let report = mem::take(&mut machine.has_succeeded).then_some(machine.report.take());
        // A cluster needs a moment to elect a leader after a fault.
        Ok(Ending { report, was_disturbed: self.disturbed_at + 2 * REPLY_TIMEOUT >= begun })
    }

    fn addresses(&self, cluster: usize) -> String {
        programs::addresses_of_cluster(self.world.case, self.nodes(cluster).start)
    }

    fn set_blocked(&mut self, host: usize, cluster: usize, is_blocked: bool) {
        for (from, to) in self.nodes(cluster).flat_map(|node| [(host, node), (node, host)]) {
            if is_blocked {
                self.world.net.block(from, to);
            } else {
                self.world.net.unblock(from, to);
            }
        }
    }
}

//! One run with following: the clusters form, the tool copies and follows during the faults, and after them the copy
//! must become young and a cut-over must succeed. With a standby, feeders and an operator take the place of the tool.

use std::ops::Range;

use base::shards::Phase;

use super::{
    copies::{self, Copies},
    machine::Machine,
    managed::ManagedRedis,
    operator::Operator,
    programs,
    writers::{Writer, hurry_some},
};
use crate::{
    case::{Case, FATAL_KEY, FaultKind, Feature, Following, Port, Shards, Side, Tool},
    chance::Chance,
    event_sim::{
        World,
        net::Event,
        shards::{
            connection::Connection,
            faults::Faults,
            members::Replacements,
            setup::{MS, Setup},
        },
    },
    node_config::port_of,
    oracle::{Failure, Kind},
    report::Report,
};

/// Timeout for each stage of a run. The tool may wait 60 s for a machine that has lost power.
pub(super) const TIMEOUT: u64 = 100_000 * MS;
/// Interval at which a run checks whether a stage is complete, and at which the operator acts.
pub(super) const POLL_INTERVAL: u64 = 50 * MS;
/// Maximum duration of a round.
pub(super) const ROUND_MAX: u64 = 10 * MS;
/// Time for requests that were held back to arrive and take effect.
const LATE_SPAN: u64 = 500 * MS;
/// This many cut-overs get the `--max-pause` of a case with a managed Redis, which may be too short.
const HASTY_CUT_OVERS: u64 = 3;

struct Run<'a> {
    setup: &'a Setup,
    following: &'a Following,
    world: World<'a>,
    faults: Faults,
    replacements: Replacements<'a>,
    writers: Vec<Writer<'a>>,
    copies: Copies,
    follower: Machine<'a>,
    /// Whether a service manager keeps `--follow` running.
    is_following: bool,
    cut_over: Machine<'a>,
    /// The times of the cut-overs that have not begun, the next one last.
    cut_overs_ms: Vec<u64>,
    /// Present from when the target is to be a standby.
    operator: Option<Operator<'a>>,
    /// Takes the place of the source's clusters and their writers, once the tool runs.
    managed: Option<ManagedRedis<'a>>,
}

/// Runs a case with its parts `shards` and `following`. With `events` the trace keeps its events.
pub fn run(case: &Case, shards: &Shards, following: &Following, events: bool) -> Report {
    let (setup, world) = (&Setup::new(case, shards), World::new(case, events, None));
    let mut run = Run {
        setup,
        following,
        faults: Faults::new(shards.severity, case.config.nodes),
        replacements: Replacements::new(setup),
        writers: Vec::new(),
        copies: Copies::default(),
        follower: Machine::new(&world, following, Tool::Follow),
        is_following: false,
        cut_over: Machine::new(&world, following, Tool::CutOver),
        cut_overs_ms: following.cut_overs_ms.iter().rev().copied().collect(),
        operator: None,
        managed: None,
        world,
    };
    let ended = run.begin().and_then(|()| run.work()).and_then(|()| run.end());
    run.report(ended.err())
}

impl Run<'_> {
    /// Forms the clusters and their shards, and lets each writer create its keys.
    fn begin(&mut self) -> Result<(), Failure> {
        let (Setup { seed, shards, .. }, following) = (self.setup, self.following);
        let nodes = self.world.hosts.len();
        self.wait_for("service", |run| {
            let late = (0..nodes).find(|id| !run.world.is_intact(*id))?;
            Some(format!("the cluster of n{late} does not form"))
        })?;
        let mut sharded =
            Vec::from_iter(following.begins_sharded.then_some(0..following.source_nodes));
        sharded.push(following.source_nodes..nodes);
        sharded.retain(|side| side.len() > shards.size);
        sharded.iter().for_each(|side| self.add_shard(side.start));
        self.wait_for("convergence", |run| {
            let side = sharded.iter().find(|side| !run.is_balanced((*side).clone()))?;
            Some(format!("the nodes {side:?} do not share their slots"))
        })?;
        let writers = if following.managed.is_some() { 0 } else { shards.workers };
        self.writers.extend((0..writers).map(|at| Writer::new(*seed, shards, following, at)));
        self.wait_for("service", |run| {
            let writer = run.writers.iter().find(|writer| writer.acknowledged.is_empty())?;
            Some(format!("the keys of {} are not written", writer.tag))
        })
    }

    /// Asks the cluster of the node `first` to add the next cluster as a shard.
    fn add_shard(&mut self, first: usize) {
        let port = port_of(Port::Main, first + self.setup.shards.size);
        self.command(first, &format!("SHARDS ADD localhost:{port}"));
    }

    fn command(&mut self, node: usize, command: &str) {
        self.world.log(format_args!("n{node} gets {command}"));
        Connection::open(&mut self.world, node, 0).send(&mut self.world, command);
    }

    fn is_balanced(&self, mut nodes: Range<usize>) -> bool {
        nodes.all(|id| {
            self.world.node(id).and_then(|node| node.shard_state()).is_some_and(|own| {
                let share = own.assignment.targets.slots_of(own.me);
                own.assignment.those(Phase::Active).count() > 1
                    && own.served() == share
                    && own.holding.levels.served(own.me) == share
            })
        })
    }

    fn work(&mut self) -> Result<(), Failure> {
        let operator = |standby| Operator::new(&self.world, self.setup, self.following, standby);
        self.operator = self.following.standby.map(operator);
        self.managed = self.following.managed.as_ref().map(|it| ManagedRedis::new(&self.world, it));
        (self.is_following, self.faults.is_enabled) = (self.operator.is_none(), true);
        let mut chance = Chance::new(self.setup.seed, "following operator", 0);
        let mut reshards_at_ms = self.following.reshards_at_ms;
        let end_ms = self.world.case.quiet_at_ms().max(self.world.case.config.span_ms);
        while self.world.now_us() <= end_ms * MS {
            self.advance(POLL_INTERVAL)?;
            // The oracles for a promoted cluster expect its slots to stay.
            if self.promoted().is_some() {
                reshards_at_ms = None;
            }
            if reshards_at_ms.take_if(|at_ms| *at_ms * MS <= self.world.now_us()).is_some() {
                if self.following.begins_sharded {
                    self.command(0, "SHARDS REMOVE 1");
                } else {
                    self.add_shard(0);
                }
            }
            if chance.percent(30) {
                let node = chance.below(self.world.hosts.len() as u64) as usize;
                self.replacements.on_progress(&mut self.world, &mut self.faults, node);
            }
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), Failure> {
        self.world.log(format_args!("no more faults begin"));
        (self.world.quiet, self.faults.is_enabled) = (true, false);
        self.world.sessions.cancel_planned();
        self.cut_overs_ms.clear();
        self.wait_for("workload", |Run { world, follower, cut_over, .. }| {
            let has_fault = world.faults_on > 0 || follower.has_fault() || cut_over.has_fault();
            (has_fault || !world.sessions.are_done())
                .then(|| "a fault or a session lasts".to_owned())
        })?;
        self.wait_for("completion", |run| run.replacements.unfinished())?;
        if self.operator.is_some() {
            self.change_roles()?;
            self.settle_roles()?;
        } else if self.managed.is_some() {
            self.cut_over_by_events()?;
        } else {
            self.cut_over_finally()?;
        }
        self.search_copy()?;
        self.wait_for("replica", |run| {
            Some(run.world.compare_redis_replicas().err()?.to_string())
        })?;
        self.follower.kill(&mut self.world);
        self.operator.iter_mut().for_each(|it| it.feeders.kill(&mut self.world));
        self.world.open = Vec::from_iter(0..self.world.hosts.len());
        self.world.check_histories()?;
        self.world.write_oversized()
    }

    /// Lets the operator of a standby begin once the copy is young, unless that has happened, and waits for each task.
    fn change_roles(&mut self) -> Result<(), Failure> {
        if self.promoted().is_some() {
            self.copies.checked.insert("runs with a promotion during the faults");
        } else if self.following.cut_overs_ms.is_empty() {
            self.await_young_copy(Side::Target)?;
        }
        self.operator.iter_mut().for_each(|it| it.begins_at = 0);
        while let Some(&task) = self.operator.as_ref().and_then(|it| it.tasks.front()) {
            self.wait_for("promotion", |run| {
                let operator = run.operator.as_ref().filter(|it| it.tasks.contains(&task))?;
                Some(format!("{task:?} does not succeed; {}", operator.last_words()))
            })?;
        }
        self.world.features.add(Feature::Standby);
        Ok(())
    }

    /// Lets the late requests arrive, and restarts the nodes that have the setting `standby-of`. The promoted side must
    /// still take writes, and the other one must become its copy.
    fn settle_roles(&mut self) -> Result<(), Failure> {
        let open = self.promoted().expect("the operator has finished");
        self.operator.iter_mut().for_each(|it| it.end_all_faults(&mut self.world));
        self.advance(LATE_SPAN)?;
        self.wait_for("promotion", |run| {
            let node = run.operator.as_ref()?.feeders.lingering()?;
            Some(format!("a feeder of n{node} outlives its task"))
        })?;
        self.world.log(format_args!("the target restarts"));
        for id in self.world.case.nodes_of(Side::Target) {
            if self.world.node(id).is_some() {
                self.world.end_incarnation(id, true);
                self.world.start(id);
            }
        }
        let restarted_at = self.world.now_us();
        self.wait_for("promotion", |run| {
            let is_stuck =
                |it: &&Writer<'_>| it.step_before(restarted_at) == it.step_before(u64::MAX);
            Some(format!("the writer of {} is not served", run.writers.iter().find(is_stuck)?.tag))
        })?;
        self.writers.iter_mut().for_each(|writer| writer.has_stopped = true);
        self.operator.iter_mut().for_each(|it| it.changes_users = false);
        self.await_young_copy(open.other())?;
        self.wait_for("promotion", |run| copies::unequal(&run.world, open))
    }

    /// Searches the side that has taken over. It must have the documents and indexes that the source has acknowledged,
    /// unless the source was lost or is a managed Redis.
    fn search_copy(&mut self) -> Result<(), Failure> {
        if self.following.standby.is_some_and(|standby| standby.loses_source)
            || self.managed.is_some()
        {
            return Ok(());
        }
        let first = self.world.case.nodes_of(self.promoted().unwrap_or(Side::Target)).start;
        let nodes = Vec::from_iter(self.world.case.cluster_of(first));
        self.wait_for("service", |Run { world, .. }| {
            world.sessions.search_finally(&mut world.net, &nodes)
        })
    }

    fn promoted(&self) -> Option<Side> {
        self.operator.as_ref()?.roles.promoted
    }

    fn await_young_copy(&mut self, side: Side) -> Result<(), Failure> {
        let end = self.world.now_us() + TIMEOUT;
        self.wait_for("age", |run| {
            if run.managed.iter().any(|it| it.hides_age_until(end)) {
                return None;
            }
            let node = copies::stale_node(&run.world, side)?;
            let of_tool = || format!("the tool {}", run.follower.last_words);
            let words = run.operator.as_ref().map_or_else(of_tool, Operator::last_words);
            Some(format!("the copy of n{node} stays old; {words}"))
        })
    }

    /// Repeats the cut-over until one succeeds, and then lets each writer meet the fence.
    fn cut_over_finally(&mut self) -> Result<(), Failure> {
        if self.cut_over.has_succeeded {
            self.copies.checked.insert("runs with a cut-over during the faults");
        } else {
            self.await_young_copy(Side::Target)?;
        }
        self.wait_for("cut-over", |run| {
            if !run.cut_over.has_succeeded {
                run.maybe_cut_over();
            }
            let is_done = run.cut_over.has_succeeded && !run.cut_over.is_running();
            (!is_done).then(|| format!("the last cut-over {}", run.cut_over.last_words))
        })?;
        for writer in &mut self.writers {
            writer.refused = 0;
            writer.hurry(0);
        }
        self.wait_for("cut-over", |run| {
            match run.writers.iter().find(|writer| writer.refused == 0) {
                Some(writer) => Some(format!("the writer of {} meets no fence", writer.tag)),
                None => copies::unequal(&run.world, Side::Target),
            }
        })
    }

    /// Repeats the cut-over from a managed Redis until one has opened the target, and lets late requests arrive. A
    /// command that fails after the opening can't be repeated.
    fn cut_over_by_events(&mut self) -> Result<(), Failure> {
        let has_opened = |run: &Self| run.managed.iter().any(|it| it.mirror.has_opened());
        if has_opened(self) {
            self.copies.checked.insert("runs with a cut-over during the faults");
        } else if self.managed.iter().any(|it| it.mirror.has_all_events) {
            self.await_young_copy(Side::Target)?;
        }
        self.wait_for("cut-over", |run| {
            if !has_opened(run) {
                run.maybe_cut_over();
            }
            let is_done = has_opened(run) && !run.cut_over.is_running();
            (!is_done).then(|| format!("the last cut-over {}", run.cut_over.last_words))
        })?;
        self.follower.end_all_faults(&mut self.world);
        self.cut_over.end_all_faults(&mut self.world);
        self.advance(LATE_SPAN)?;
        if self.managed.iter().any(ManagedRedis::has_straggled) {
            self.copies.checked.insert("runs with a write during the opening");
        }
        if !self.cut_over.has_succeeded {
            return Ok(());
        }
        self.copies.checked.insert("runs with a successful cut-over by events");
        self.wait_for("cut-over", |run| {
            let node = run.managed.as_ref()?.mirror.closed_node(&run.world)?;
            Some(format!("the cluster of n{node} still follows"))
        })
    }

    /// Starts a cut-over, unless one runs or has only just ended. Returns whether it did.
    fn maybe_cut_over(&mut self) -> bool {
        let hasty =
            self.following.managed.as_ref().filter(|_| self.cut_over.starts < HASTY_CUT_OVERS);
        let max_pause_ms = hasty.and_then(|managed| managed.max_pause_ms);
        let program =
            || programs::import(self.world.case, self.following, Tool::CutOver, max_pause_ms);
        let has_started = self.cut_over.maybe_start(&self.world, program);
        if has_started {
            hurry_some(&mut self.writers, &self.world, self.setup);
            self.managed.iter_mut().for_each(|it| it.on_cut_over(self.world.now_us()));
        }
        has_started
    }

    /// Runs until `unfinished` returns `None`. If that does not happen within `TIMEOUT`, `oracle` fails.
    fn wait_for(
        &mut self,
        oracle: &'static str,
        mut unfinished: impl FnMut(&mut Self) -> Option<String>,
    ) -> Result<(), Failure> {
        let end = self.world.now_us() + TIMEOUT;
        while let Some(detail) = unfinished(self) {
            if self.world.now_us() >= end {
                return Err(Failure::new(Kind::Liveness, oracle, &detail).after(TIMEOUT / MS));
            }
            self.advance(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Runs rounds for the time `span`. Each handles events until shortly after one has come for a client.
    fn advance(&mut self, span: u64) -> Result<(), Failure> {
        let (end, reaction) = (self.world.now_us() + span, self.setup.hop / 4);
        while self.world.now_us() < end {
            let turns = self.writers.iter().map(|writer| writer.turn);
            let turns = turns.chain(self.operator.iter().map(|it| it.next_turn(&self.world)));
            let turn =
                turns.fold(self.follower.next_turn().min(self.cut_over.next_turn()), u64::min);
            let mut until =
                turn.min(self.world.now_us() + ROUND_MAX).max(self.world.now_us() + reaction);
            while let Some(event) = self.world.next_event(until)? {
                if self.handle(event)? {
                    until = until.min(self.world.now_us() + reaction);
                }
                self.copies.observe(&self.world, &self.writers)?;
                if let Some(operator) = &mut self.operator {
                    operator.roles.observe(&self.world);
                    operator.feeders.update(&mut self.world);
                }
            }
            self.run_clients()?;
            self.world.check_hosts()?;
            self.world.false_claim.take().map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// Handles one event. Returns whether clients should react to it.
    fn handle(&mut self, event: Event) -> Result<bool, Failure> {
        let world = &mut self.world;
        match event {
            Event::Begin(index) => {
                if self.faults.begin(world, index)
                    && let FaultKind::FatalRequest { node, .. } = world.fault_kinds[index]
                {
                    self.command(node, &format!("SET {FATAL_KEY} 1"));
                }
            }
            Event::End(index) if self.faults.extend(world, index)? => {}
            Event::End(index) => self.faults.end(world, index)?,
            Event::Arrive(end, ..) | Event::Room(end)
                if world.net.place(end) >= world.client_host() =>
            {
                world.handle(event);
                return Ok(true);
            }
            _ => world.handle(event),
        }
        Ok(false)
    }

    fn run_clients(&mut self) -> Result<(), Failure> {
        if self.is_following {
            let program = || programs::import(self.world.case, self.following, Tool::Follow, None);
            self.follower.maybe_start(&self.world, program);
            let is_due =
                self.cut_overs_ms.last().is_some_and(|at_ms| at_ms * MS <= self.world.now_us());
            if is_due && self.maybe_cut_over() {
                self.cut_overs_ms.pop();
            }
        }
        self.replacements.run(&mut self.world, &mut self.faults);
        self.writers.iter_mut().for_each(|writer| writer.run(&mut self.world));
        if let Some(operator) = &mut self.operator {
            return operator.run(&mut self.world, &mut self.writers, &mut self.copies);
        }
        if let Some(managed) = &mut self.managed {
            managed.run(&mut self.world, &self.cut_over)?;
        }
        self.follower.run(&mut self.world)?;
        self.copies.may_overwrite = self.follower.has_seen_oom;
        self.cut_over.run(&mut self.world)?;
        if self.cut_over.has_succeeded { self.copies.check_cut_over(&self.writers) } else { Ok(()) }
    }

    fn report(mut self, failure: Option<Failure>) -> Report {
        let mut report = self.world.report(failure);
        report.coverage.answered = self.writers.iter().map(|it| it.acknowledged.len() as u64).sum();
        let counts = [
            ("faults of the tool", self.follower.injected + self.cut_over.injected),
            ("members replaced", self.replacements.done),
            ("starts of --cut-over", self.cut_over.starts),
            ("starts of --follow", self.follower.starts),
        ];
        let counts = counts.into_iter().chain(self.copies.checked.iter().map(|what| (*what, 1)));
        let of_managed = self.managed.iter().flat_map(|it| &it.mirror.checked);
        let counts = counts.chain(of_managed.map(|what| (*what, 1)));
        let counts = counts.chain(self.operator.iter().flat_map(Operator::counts));
        report.coverage.seen.extend(counts.map(|(what, count)| (what.to_owned(), count)));
        report
    }
}

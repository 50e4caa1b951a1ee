//! One run with shards: the first cluster bootstraps, the operator changes the shards while faults occur, and finally
//! all shards must converge and serve requests.
//!
//! A run consists of rounds. In each, the event simulator runs until something happens that a client may react to, and
//! then the clients poll their connections and send what is due.

use base::{record::Db, shards::TargetAssignment};
use data::messages::Events;
use node::Node;

use super::{
    capacity::Capacity,
    clients::{Clients, Context},
    connection::Connection,
    faults::Faults,
    functions::FunctionClient,
    late_writes::LateWrites,
    levels::LevelClient,
    members::Replacements,
    model::Action,
    observer::{Observer, Progress},
    older_disks::{self, Copies, UncommittedIds},
    operator::Operator,
    pubsub::{ENABLE_KEYSPACE_EVENTS, PubSub},
    redirects::SlotMapCheck,
    requests::Request,
    scans::{self, ScanClient},
    setup::{MS, Setup},
    users::UserClient,
    waits::WaitClient,
};
use crate::{
    case::{Case, FATAL_KEY, FaultKind, Feature, MoveStep, OlderDisks, Shards},
    event_sim::{World, net::Event},
    oracle::{Failure, Kind},
    report::Report,
};

/// Maximum duration of the main phase. After it the operator sends no command, and no fault starts.
const SPAN_MAX: u64 = 8000 * MS;
/// Timeout for each stage at the end of a run. The shards may wait 10 s for a cluster that is to join.
const TIMEOUT: u64 = 15_000 * MS;
/// Interval at which the end of a run checks whether a stage is complete.
const POLL_INTERVAL: u64 = 50 * MS;
/// Maximum duration of a round outside the main phase.
const ROUND_MAX: u64 = 10 * MS;
/// How long the client for users and scripts runs at the end.
const USERS_SPAN: u64 = 600 * MS;

struct Run<'a> {
    setup: &'a Setup,
    world: World<'a>,
    observer: Observer,
    faults: Faults,
    capacity: Capacity,
    operator: Operator<'a>,
    replacements: Replacements<'a>,
    clients: Clients<'a>,
    scans: ScanClient,
    levels: [LevelClient<'a>; 2],
    late_writes: LateWrites,
    users: UserClient<'a>,
    functions: FunctionClient<'a>,
    pubsub: PubSub<'a>,
    waits: WaitClient<'a>,
    /// Number of steps that leaders have taken.
    steps: u64,
    /// The disks that a shard goes back to at the end.
    copies: Option<Copies>,
    uncommitted_ids: UncommittedIds,
    /// What has started from older disks, once that phase is over.
    rolled_back: Option<OlderDisks>,
    /// The nodes of clusters that are or were shards.
    open: Vec<usize>,
    /// How often a node may have lost data, as of the last round.
    losses: u64,
}

/// Runs a case, whose part about shards is `shards`. With `events` the trace keeps its events, not only their hash.
pub fn run(case: &Case, shards: &Shards, events: bool) -> Report {
    let setup = &Setup::new(case, shards);
    let mut run = Run {
        setup,
        world: World::new(case, events, None),
        observer: Observer::new(case),
        faults: Faults::new(shards.severity, case.config.nodes),
        capacity: Capacity::new(setup, scans::slots(setup.slots)),
        operator: Operator::new(setup),
        replacements: Replacements::new(setup),
        clients: Clients::new(setup),
        scans: ScanClient::new(case.seed),
        levels: [Db::QUORUM, Db::EVENTUAL].map(|db| LevelClient::new(setup, db)),
        late_writes: LateWrites::default(),
        users: UserClient::new(setup),
        functions: FunctionClient::new(setup),
        pubsub: PubSub::new(setup),
        waits: WaitClient::new(setup),
        steps: 0,
        copies: None,
        uncommitted_ids: UncommittedIds::default(),
        rolled_back: None,
        open: Vec::from_iter(0..shards.size),
        losses: 0,
    };
    let ended = run.begin().and_then(|()| run.work()).and_then(|()| run.end());
    run.report(ended)
}

/// Borrows the [`Context`] of a run, and leaves its other fields free.
macro_rules! context {
    ($run:ident) => {
        Context {
            open: &$run.open,
            excused_until: &$run.faults.excused_until,
            stable_from: $run.faults.stable_from(),
            losses: $run.losses,
            capacity: &$run.capacity,
            observer: &$run.observer,
        }
    };
}

impl Run<'_> {
    /// Waits until the first cluster has bootstrapped, and writes the keys that are listed later.
    fn begin(&mut self) -> Result<(), Failure> {
        self.wait_for_all("the first cluster does not form", |node| node.raft_applied().is_some())?;
        self.finish_scan()?;
        self.maybe_copy_disks(0);
        if self.setup.shards.has_keyspace_events {
            Connection::open(&mut self.world, 0, 0).send(&mut self.world, ENABLE_KEYSPACE_EVENTS);
            self.wait_for_all("keyspace events stay off", |node| {
                node.settings().events != Events::NONE
            })?;
        }
        Ok(())
    }

    fn work(&mut self) -> Result<(), Failure> {
        let end = self.world.now_us() + SPAN_MAX;
        self.faults.is_enabled = true;
        while self.world.now_us() < end && (self.operator.left > 0 || !self.is_at_rest()) {
            let turns = [
                self.clients.next_turn(),
                self.scans.turn,
                self.levels[0].turn,
                self.levels[1].turn,
                self.users.next_turn(),
                self.functions.next_turn(),
                self.pubsub.turn,
                self.waits.turn,
                self.operator.turn,
                self.replacements.next_turn(),
            ];
            for progress in self.advance(turns.into_iter().fold(end, u64::min))? {
                self.on_progress(&progress);
            }
            if let Some(cluster) =
                self.operator.removed_cluster(self.world.now_us(), &self.observer)
                && self.faults.renew(&mut self.world, cluster * self.setup.shards.size)
            {
                (self.observer.shards[cluster], self.copies) = (None, None);
                self.list_open();
            }
            let (world, context) = (&mut self.world, context!(self));
            self.operator.run(world, &self.observer, &self.open);
            self.clients.receive(world, context)?;
            self.operator.check_report(world, &self.open)?;
            self.clients.send(world, context);
            self.scans.run(world, context)?;
            self.levels.iter_mut().try_for_each(|client| client.run(world, context))?;
            self.users.run(world, context)?;
            self.functions.run(world, context)?;
            self.pubsub.run(world, context)?;
            self.waits.run(world, context)?;
        }
        self.faults.is_enabled = false;
        Ok(())
    }

    /// Triggers faults, and makes clients send more, when a leader has taken a step.
    fn on_progress(&mut self, progress: &Progress) {
        let (Progress { step, leader, slot, .. }, now) = (*progress, self.world.now_us());
        if step.is_of_levels() || step == MoveStep::PlanCommitted {
            self.levels.iter_mut().for_each(|client| client.speed_up(now));
        }
        if !step.is_of_levels() {
            self.functions.speed_up(now);
            self.world.sessions.repeat_search(&mut self.world.net);
            let tag = (0..self.setup.used_slots).find(|tag| slot == Some(self.setup.slot_of(*tag)));
            if tag.is_some() || slot.is_none() {
                self.clients.speed_up(now, tag);
            }
            self.scans.speed_up(now);
            self.pubsub.speed_up(now);
        }
        self.replacements.on_progress(&mut self.world, &mut self.faults, leader);
        self.faults.on_progress(&mut self.world, progress);
        self.list_open();
        self.steps += 1;
        self.maybe_copy_disks(leader);
    }

    /// Copies the disks of a shard if that is due. Copies from before a change of members would name other addresses.
    fn maybe_copy_disks(&mut self, node: usize) {
        self.uncommitted_ids.observe(&self.world, node);
        if self.replacements.unfinished().is_some() {
            self.copies = None;
        } else if let Some(OlderDisks::OfShard { after_steps, .. }) = self.setup.shards.older_disks
            && after_steps <= self.steps
            && self.copies.is_none()
        {
            self.copies = Copies::take(&self.world, node, &self.uncommitted_ids);
        }
    }

    /// Runs the phase with older disks, if the case has one. Oversized writes leave the nodes without room for it.
    fn use_older_disks(&mut self) -> Result<(), Failure> {
        let (world, case) = (&mut self.world, self.setup.shards.older_disks);
        match (case.filter(|_| world.case.oversized.is_none()), self.copies.take()) {
            (Some(OlderDisks::OfShard { is_cold, .. }), Some(copies))
                if !copies.have_other_id(world) =>
            {
                copies.roll_back(world, self.setup, is_cold)?;
            }
            // With `everysec` the member knows that it may have lost writes.
            (Some(OlderDisks::OfMember), _) if !world.case.config.disks.everysec => {
                older_disks::repair_disks(world, &self.open)?;
                older_disks::diverge(world, self.setup, &self.uncommitted_ids)?;
            }
            _ => return Ok(()),
        }
        self.rolled_back = case;
        Ok(())
    }

    fn is_at_rest(&self) -> bool {
        self.observer.assignment().is_some_and(|assignment| assignment.is_stopped)
            || self.observer.is_balanced()
    }

    fn list_open(&mut self) {
        let is_open = |node: &usize| self.observer.shards[node / self.setup.shards.size].is_some();
        self.open = (0..self.world.hosts.len()).filter(is_open).collect();
        self.world.open.clone_from(&self.open);
    }

    /// Runs the final phase. Returns how many milliseconds the shards needed to converge after the last fault.
    fn end(&mut self) -> Result<u64, Failure> {
        self.world.log(format_args!("no more faults begin"));
        self.world.quiet = true;
        self.world.sessions.cancel_planned();
        self.wait_for("workload", |Run { world, .. }| {
            let lasts = world.faults_on > 0 || !world.sessions.are_done();
            lasts.then(|| "a fault or a session lasts".to_owned())
        })?;
        let quiet_at = self.world.now_us();
        self.wait_for("completion", |run| run.replacements.unfinished())?;
        self.wait_for("service", |run| {
            run.clients.feed(&mut run.world, 0);
            run.clients.unanswered()
        })?;
        self.settle()?;
        let settled_ms = (self.world.now_us() - quiet_at) / MS;
        self.world.log(format_args!("all nodes must serve"));
        for node in self.open.clone() {
            self.wait_for("service", Self::serving(node))?;
        }
        // Members differ in a value until the slowest clock of their shard says that it has expired.
        self.wait_for_longer("service", self.clock_lag(), |run| {
            run.levels.iter_mut().filter_map(LevelClient::finish).last()
        })?;
        self.wait_for("listeners", |run| run.pubsub.finish(&mut run.world))?;
        self.wait_for("keyspace", |run| run.pubsub.keyspace.finish(&mut run.world))?;
        self.scans.read_next();
        self.finish_scan()?;
        // A late command of the operator may have changed the assignment again.
        self.settle()?;
        for node in self.open.clone().into_iter().filter(|_| self.setup.shards.has_cluster_ports) {
            self.wait_for("moved", Self::redirecting(node))?;
        }
        self.run_users()?;
        for node in self.users.members() {
            self.wait_for("users", |run| run.users.audit(&mut run.world, context!(run), node))?;
        }
        self.wait_for("functions", |run| run.functions.unequal(&run.world, &run.observer))?;
        self.wait_for("service", |Run { world, open, .. }| {
            world.sessions.search_finally(&mut world.net, open)
        })?;
        self.wait_for("roles", |run| run.world.sessions.mistaken_role())?;
        let nodes = (0..self.world.hosts.len()).filter_map(|node| self.world.node(node));
        nodes.for_each(|node| node.tables().check());
        self.wait_for("replica", |run| {
            Some(run.world.compare_redis_replicas().err()?.to_string())
        })?;
        self.late_writes.check_stores(&self.world)?;
        let goals = self.world.archive_goals();
        self.wait_for("archive", |run| {
            Some(run.world.compare_archives(&goals).err()?.to_string())
        })?;
        self.world.check_histories()?;
        super::upgrade::finish(&mut self.world, &self.open)?;
        crate::event_sim::capacity::create_oversized_index(&mut self.world)?;
        self.world.write_oversized()?;
        self.use_older_disks()?;
        Ok(settled_ms)
    }

    /// Returns the largest difference between the wall clocks of one shard, once the faults have ended.
    fn clock_lag(&self) -> u64 {
        let shards = self.world.case.config.clock_offsets_ms.chunks(self.setup.shards.size);
        let lag = |offsets: &[i64]| Some(offsets.iter().max()?.abs_diff(*offsets.iter().min()?));
        shards.filter_map(lag).max().unwrap_or(0) * MS
    }

    fn settle(&mut self) -> Result<(), Failure> {
        self.wait_for("convergence", |run| {
            if run.observer.assignment().is_some_and(|assignment| assignment.is_stopped) {
                Connection::open(&mut run.world, 0, 0).send(&mut run.world, "SHARDS BALANCE 0");
            }
            run.observer.unsettled(&run.world)
        })?;
        self.list_open();
        Ok(())
    }

    /// Returns a stage for `wait_for` in which `node` must write a key of each slot in use. Node 0 must also read all
    /// keys.
    fn serving(node: usize) -> impl FnMut(&mut Self) -> Option<String> {
        let mut failed_before = None;
        move |run| {
            let (clients, tags) = (&mut run.clients, 0..run.setup.used_slots);
            if let Some(open) = clients.unanswered() {
                return Some(open);
            } else if failed_before.replace(clients.failed) == Some(clients.failed) {
                return None;
            }
            for db in &run.setup.shards.databases {
                let writes = tags.clone().map(|tag| Request::plain(tag, Action::Increment));
                let reads = if node == 0 { clients.readings() } else { Vec::new() };
                clients.ask(&mut run.world, node, *db, writes.chain(reads).collect());
            }
            Some(format!("n{node} fails requests"))
        }
    }

    /// Returns a stage for `wait_for` in which the cluster port of `node` must redirect clients to the leader of each
    /// slot's owner.
    fn redirecting(node: usize) -> impl FnMut(&mut Self) -> Option<String> {
        let (mut check, mut why) = (None::<SlotMapCheck>, format!("n{node} does not answer"));
        move |run| {
            let (world, setup) = (&mut run.world, run.setup);
            if let Some(result) = check.as_mut().and_then(|it| it.poll(world, setup, &run.observer))
            {
                why = result.err()?;
                check = None;
            }
            check.get_or_insert_with(|| SlotMapCheck::begin(world, setup, node));
            Some(why.clone())
        }
    }

    /// Runs the client for users and scripts for a while after all faults have stopped having an effect, because only
    /// then must each change be visible at once.
    fn run_users(&mut self) -> Result<(), Failure> {
        if !self.setup.shards.has_scripts
            || !self.observer.assignment().is_some_and(TargetAssignment::has_several)
        {
            return Ok(());
        }
        let begin = self.faults.stable_from().max(self.world.now_us());
        while self.world.now_us() < begin + USERS_SPAN {
            if self.world.now_us() >= begin {
                self.users.run(&mut self.world, context!(self))?;
            }
            self.drain(self.users.next_turn().clamp(begin, begin + USERS_SPAN))?;
        }
        Ok(())
    }

    /// Runs until the scanning client has completed its next task.
    fn finish_scan(&mut self) -> Result<(), Failure> {
        let (done, end) = (self.scans.done, self.world.now_us() + TIMEOUT);
        while self.scans.done == done {
            if self.world.now_us() >= end {
                return Err(Failure::new(
                    Kind::Liveness,
                    "service",
                    "the listed keys are not served",
                ));
            }
            self.drain(self.scans.turn)?;
            self.scans.run(&mut self.world, context!(self))?;
        }
        Ok(())
    }

    /// Runs until `holds` is true for all nodes that clients may use.
    fn wait_for_all(&mut self, why: &str, holds: fn(&Node) -> bool) -> Result<(), Failure> {
        self.wait_for("service", |run| {
            let all_hold = run.open.iter().all(|id| run.world.node(*id).is_some_and(holds));
            (!all_hold).then(|| why.to_owned())
        })
    }

    /// Runs until `unfinished` returns `None`. If that does not happen within `TIMEOUT`, `oracle` fails.
    fn wait_for(
        &mut self,
        oracle: &'static str,
        unfinished: impl FnMut(&mut Self) -> Option<String>,
    ) -> Result<(), Failure> {
        self.wait_for_longer(oracle, 0, unfinished)
    }

    fn wait_for_longer(
        &mut self,
        oracle: &'static str,
        extra: u64,
        mut unfinished: impl FnMut(&mut Self) -> Option<String>,
    ) -> Result<(), Failure> {
        let end = self.world.now_us() + TIMEOUT + extra;
        while let Some(detail) = unfinished(self) {
            if self.world.now_us() >= end {
                return Err(
                    Failure::new(Kind::Liveness, oracle, &detail).after((TIMEOUT + extra) / MS)
                );
            }
            let next = self.world.now_us() + POLL_INTERVAL;
            while self.world.now_us() < next {
                self.drain(next)?;
            }
        }
        Ok(())
    }

    /// Runs one round in which no command of the operator and no ordinary request starts.
    fn drain(&mut self, limit: u64) -> Result<(), Failure> {
        self.advance(limit.min(self.world.now_us() + ROUND_MAX))?;
        let (world, context) = (&mut self.world, context!(self));
        self.levels.iter_mut().try_for_each(|client| client.drain(world, context))?;
        self.pubsub.receive(world, context)?;
        self.functions.receive(world, context)?;
        self.clients.receive(world, context)
    }

    /// Handles events until the time `limit`, until a leader takes a step, or until shortly after a fault or something
    /// for a client has come. Returns the steps that leaders have taken.
    fn advance(&mut self, limit: u64) -> Result<Vec<Progress>, Failure> {
        let reaction = self.setup.hop / 4;
        let (mut until, mut taken) = (limit.max(self.world.now_us() + reaction), Vec::new());
        while taken.is_empty()
            && let Some(event) = self.world.next_event(until)?
        {
            if self.handle(event)? {
                until = until.min(self.world.now_us() + reaction);
            }
            taken = self.observer.observe(&self.world)?;
        }
        taken.iter().for_each(|progress| self.world.log(format_args!("{progress:?}")));
        self.replacements.run(&mut self.world, &mut self.faults);
        self.late_writes.run(&mut self.world)?;
        self.losses = self.world.losses();
        self.world.check_hosts()?;
        self.world.false_claim.take().map_or(Ok(()), Err)?;
        self.capacity.check_slots(&self.observer)?;
        Ok(taken)
    }

    /// Handles one event. Returns whether clients should react to it.
    fn handle(&mut self, event: Event) -> Result<bool, Failure> {
        let (now, world) = (self.world.now_us(), &mut self.world);
        match event {
            Event::Begin(index) if self.faults.begin(world, index) => {
                self.capacity.on_fault_begun(world, &self.observer, world.fault_kinds[index]);
                self.clients.speed_up(now, None);
                self.send_requests_of(index);
            }
            Event::Begin(_) => {}
            Event::End(index) if self.faults.extend(world, index)? => return Ok(false),
            Event::End(index) => {
                self.late_writes.before_fault_ends(world, index);
                self.faults.end(world, index)?;
                self.capacity.on_fault_ended(now, world.fault_kinds[index]);
                self.clients.speed_up(now, None);
            }
            Event::Arrive(end, ..) if world.net.place(end) == world.client_host() => {
                world.handle(event)
            }
            _ => {
                world.handle(event);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends the requests that belong to a fault which has just begun.
    fn send_requests_of(&mut self, fault: usize) {
        let world = &mut self.world;
        match world.fault_kinds[fault] {
            FaultKind::FatalRequest { node, .. } if world.has_joined(node) => {
                Connection::open(world, node, 0).send(world, &format!("SET {FATAL_KEY} 1"));
            }
            FaultKind::Pause { node }
                if self.setup.shards.has_late_writes && world.has_joined(node) =>
            {
                self.late_writes.on_frozen(world, fault, node);
            }
            _ => {}
        }
    }

    fn report(mut self, ended: Result<u64, Failure>) -> Report {
        self.clients.abandon(self.world.now_us());
        // Check the history even after a failure: a safety violation may be the reason why the run did not finish.
        let checked = self.clients.history.check(self.setup);
        self.world.histories = checked.clone().unwrap_or_default();
        let settled_ms = checked.and(ended);
        let (features, keyspace) = (&mut self.world.features, &self.pubsub.keyspace);
        features.add_if(Feature::ClusterPort, self.clients.redirected > 0);
        features.add_if(Feature::Eviction, keyspace.evictions > 0);
        features.add_if(Feature::KeyspaceEvents, keyspace.events > 0);
        let mut report = self.world.report(settled_ms.clone().err());
        report.settled_ms = settled_ms.ok();
        report.coverage.answered = self.clients.answered;
        let is_of_member = self.rolled_back.map(|it| it == OlderDisks::OfMember);
        let counts = [
            ("agreements at the eventual level", self.levels[1].agreed),
            ("calls of functions", self.functions.checked),
            ("checks of users and scripts", self.users.checked),
            ("events of evictions", self.pubsub.keyspace.evictions),
            ("failed or lost requests", self.clients.failed),
            ("invalidations", self.pubsub.caches.invalidations),
            ("keyspace events", self.pubsub.keyspace.events),
            ("listings of keys", self.scans.done),
            ("members replaced", self.replacements.done),
            ("messages", self.pubsub.subscribers.messages),
            ("moves of slots", self.observer.moves),
            ("redirects", self.clients.redirected),
            ("replies at the quorum level", self.levels[0].answered),
            ("replies at the eventual level", self.levels[1].answered),
            ("replies to WAIT", self.waits.checked),
            ("rollbacks of a member", u64::from(is_of_member == Some(true))),
            ("rollbacks of a shard", u64::from(is_of_member == Some(false))),
            ("searches", self.world.sessions.tasks.searches.checked),
            ("subscriptions in transactions", self.pubsub.subscribers.transactions),
            ("subscriptions ended", self.pubsub.subscribers.unsubscriptions),
        ];
        report.coverage.seen.extend(counts.map(|(what, count)| (what.to_owned(), count)));
        for step in MoveStep::ALL {
            let count = self.faults.triggered.get(&step).copied().unwrap_or(0);
            report.coverage.seen.insert(format!("faults at {step:?}"), count);
        }
        report
    }
}

//! The event simulator: runs a case on an event queue, in one thread and without real time.
//!
//! The node and [`node::turn::finish_turn`] are the real ones, and so is the log, on a disk in
//! memory. Unlike turmoil it has partitions that hold bytes back, resets that lose data in flight,
//! half-open connections, paused processes, clocks that drift and jump, and faults that begin when
//! a node reaches a hook.
//!
//! A case has one cluster, whose clients follow the steps of the case, or several [`shards`], whose clients react to
//! the run. Both share the hosts, the network, the disks and the faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use crate::{
    case::{Case, FaultClass, FaultKind, Feature, Features, Roles},
    history::Entry,
    node_config::{FIRST_CLUSTER_PORT, SHARED_PORT},
    oracle::{
        Away, DisasterLoss, Failure, Histories, Kind, Taken,
        audit::{DirectoryIds, RepairPasses},
        majority_evidence::MajorityEvidence,
        raft_log::RaftLog,
        redis_replica::Writes,
        scan::Watches,
        slowness::Terms,
        version_monotonicity::VersionMonotonicity,
    },
    recording::Recording,
    report::{Coverage, Report},
    trace::{EventKind, Trace},
};
use base::{
    probe::{Hook, claims::take_heard, take_reached},
    protocol::Protocol,
};
use data::store::strong::Standing;

use client_state::SimClient;
use host_state::{Host, Phase};
use impostor_state::Impostor;
use members::Membership;
use memory_disk::MemoryDisk;
use net::{Call, Caller, EndId, Event, Net, Owner, PROBES};
use node::{Addresses, Node};
use sessions::{NodeView, Sessions, View};

mod absence_state;
mod absences;
mod acl_files;
mod advice;
mod archives;
mod backlog;
mod backup;
mod backup_state;
mod bad_pages;
mod busy;
mod capacity;
mod claims;
mod client;
mod client_state;
mod costly;
mod damage;
mod damaged_files;
mod damaged_logs;
mod disk;
mod disk_view;
mod drive;
mod dumps;
mod ending;
mod fatal;
mod fatal_state;
mod hangs;
mod host;
mod host_state;
mod impostor;
mod impostor_state;
mod indexes;
mod last_steps;
mod long_turns;
mod members;
mod nemesis;
mod net;
mod object_store;
mod policies;
mod process_memory;
mod pubsub;
mod pubsub_state;
mod queue_state;
mod queues;
mod recovery_state;
mod redis_replica;
mod refusals;
mod restored;
mod runaway;
mod scratch;
mod scrubbing;
mod sessions;
pub mod shards;
mod small_member;
mod stop;
mod user_state;
mod users;
mod vectors;

/// The interval at which replicas are compared in the final phase.
const COMPARE_MS: u64 = 100;
/// A workload that is still running this long after its last step counts as hung. The time that a backup needs to ask
/// every node is added.
const HANG_MS: u64 = 60_000;
/// So is the time of this many messages, because a session sends a dozen requests in turn, each on a new connection.
const SESSION_MESSAGES_MAX: u64 = 100;
/// Maximum number of events in a row without simulated time advancing.
const SPIN_MAX: u64 = 1_000_000;

/// The node's accounting of its buffers is checked once in this many turns.
const COUNTED_EVERY: u64 = 4;
/// The state of a run.
struct World<'c> {
    case: &'c Case,
    net: Net,
    hosts: Vec<Host>,
    membership: Membership,
    impostor: Option<Impostor>,
    /// How often impostors reached each hook.
    impostor_hooks: Vec<u64>,
    /// Snapshots of the disks that will be rolled back, by index of the fault, each with `Drive::lacks_frames`.
    snapshots: BTreeMap<usize, (MemoryDisk, bool)>,
    sim_clients: Vec<SimClient>,
    history: Vec<Entry>,
    queues: queue_state::Queues,
    pubsub: pubsub_state::PubSubState,
    backups: Vec<Taken>,
    archives: Option<archives::Archives>,
    redis_replicas: Vec<redis_replica::RedisReplica>,
    /// The evidence for checking the Redis replicas, if the case has any, for each cluster.
    logged_writes: Vec<Writes>,
    sessions: Sessions<'c>,
    /// The nodes that clients may use. With shards, those of the clusters that are or were shards.
    open: Vec<usize>,
    /// The commands that nodes have run in incarnations that have ended.
    commands: BTreeSet<&'static str>,
    /// The features that the run has exercised, of those that no command stands for.
    features: Features,
    histories: Histories,
    trace: Trace,
    version_monotonicity: VersionMonotonicity,
    /// One oracle for each cluster.
    raft_logs: Vec<RaftLog>,
    /// Claims of nodes about majorities.
    majority_evidence: MajorityEvidence,
    absences: absence_state::Absences,
    fatal: fatal_state::Fatal,
    terms: Terms,
    /// The cached result of [`Case::slowed_by_ms`].
    slowed_by_ms: u64,
    /// The data directories that nodes have voted with.
    directory_ids: DirectoryIds,

    repair_passes: RepairPasses,
    /// The first wrong claim of a node.
    false_claim: Option<Failure>,
    refusals: refusals::Refusals,
    acl_files: acl_files::AclFiles,
    users_at_start: Option<user_state::UsersAtStart>,
    /// The keys that replicas hold while clients list them, for checking SCAN and KEYS.
    watches: Watches,
    /// How often each node reached each hook.
    passed: Vec<Vec<u64>>,
    fired: [u64; FaultClass::ALL.len()],
    faults_on: usize,
    /// The kind of each fault of the case. Relative nodes are replaced by real ones when their fault is triggered.
    fault_kinds: Vec<FaultKind>,
    /// The connection ends that are stalled, by index of the fault.
    stalled: BTreeMap<usize, Vec<EndId>>,
    /// Number of events in a row for which no time has passed.
    spins: u64,
    /// For each node, the number of active faults that keep it down.
    down: Vec<u32>,
    /// The periods in which nodes did not serve because they were stopped, killed or paused.
    away: Vec<Away>,
    /// Whether the final phase has begun, in which no more faults start.
    quiet: bool,
    refused_select: bool,
    /// The first limit that a node exceeded.
    broken: Option<String>,
    /// The first WAIT that counted too many replicas.
    overcounted: Option<Failure>,
    /// The first unexpected disk failure, or incorrect report by a starting node.
    disk_failure: Option<String>,
    /// Whether some node has lost data that had been durable or acknowledged.
    lost: bool,
    /// What the strong and quorum databases may have lost in a disaster recovery start.
    disaster_loss: DisasterLoss,
    damage: recovery_state::Damage,
    operator: recovery_state::Operator,
}

/// Runs a case without shards. With `events` the trace keeps its events, not only their hash.
pub fn run(case: &Case, events: bool) -> Report {
    World::new(case, events, None).run()
}

/// Runs a case and records it. The recording is kept also if a node panics.
pub fn run_recorded(case: &Case, recording: &mut Option<Box<Recording>>) -> Report {
    let mut world = World::new(case, true, recording.take());
    let seen = catch_unwind(AssertUnwindSafe(|| world.run()));
    let mut kept = world.net.recording.take();
    if let Some(kept) = &mut kept {
        kept.end_us = kept.end_us.max(world.net.now_us);
        kept.history = std::mem::take(&mut world.history);
    }
    *recording = kept;
    seen.unwrap_or_else(|panic| resume_unwind(panic))
}

impl<'c> World<'c> {
    fn new(case: &'c Case, events: bool, recording: Option<Box<Recording>>) -> Self {
        // Discard hooks and claims that an earlier run on this thread may have left.
        let _ = (take_reached(), take_heard());
        let config = &case.config;
        let sim_client = |id: usize| {
            let steps = case.workload.steps.iter().filter(|step| step.client == id).cloned();
            SimClient::new(steps.collect())
        };
        let clusters = 0..config.nodes / case.cluster_size();
        let mut world = Self {
            case,
            net: Net::new(case),
            hosts: (0..config.nodes).map(|id| Host::new(case, id)).collect(),
            sim_clients: (0..config.clients + PROBES * config.nodes).map(sim_client).collect(),
            membership: Membership::new(case),
            impostor: None,
            impostor_hooks: vec![0; Hook::ALL.len()],
            snapshots: BTreeMap::new(),
            history: case.before(),
            queues: queue_state::Queues::default(),
            pubsub: pubsub_state::PubSubState::default(),
            backups: Vec::new(),
            archives: case.archive.map(archives::Archives::new),
            redis_replicas: Vec::new(),
            logged_writes: clusters.clone().map(|_| Writes::default()).collect(),
            sessions: Sessions::new(case),
            open: case.cluster_of(0).collect(),
            commands: BTreeSet::new(),
            features: Features::default(),
            trace: if events { Trace::default() } else { Trace::hash_only() },
            version_monotonicity: VersionMonotonicity::new(config.nodes),
            raft_logs: clusters.map(|_| RaftLog::new(case.following.is_some())).collect(),
            absences: absence_state::Absences::default(),
            fatal: fatal_state::Fatal::new(case),
            terms: Terms::default(),
            slowed_by_ms: case.slowed_by_ms(),
            majority_evidence: MajorityEvidence::default(),
            directory_ids: DirectoryIds::default(),
            repair_passes: RepairPasses::default(),
            false_claim: None,
            refusals: refusals::Refusals::default(),
            acl_files: acl_files::AclFiles::new(&case.config),
            users_at_start: None,
            watches: Watches::default(),
            passed: vec![vec![0; Hook::ALL.len()]; config.nodes],
            fired: [0; FaultClass::ALL.len()],
            faults_on: 0,
            fault_kinds: case.faults.iter().map(|fault| fault.kind).collect(),
            stalled: BTreeMap::new(),
            spins: 0,
            down: vec![0; config.nodes],
            away: Vec::new(),
            quiet: false,
            refused_select: false,
            histories: Histories::default(),
            broken: None,
            overcounted: None,
            disk_failure: None,
            lost: false,
            disaster_loss: DisasterLoss::default(),
            damage: recovery_state::Damage::default(),
            operator: recovery_state::Operator::new(case.seed),
        };
        world.net.recording = recording;
        world.begin();
        world
    }

    /// Starts the nodes, and schedules the faults and the clients.
    fn begin(&mut self) {
        let (case, config) = (self.case, &self.case.config);
        self.restore_backups();
        (0..config.nodes).for_each(|node| self.start(node));
        for (index, fault) in case.faults.iter().enumerate() {
            if let Some(at_ms) = fault.at_ms() {
                self.net.schedule(at_ms * 1000, Event::Begin(index));
            }
        }
        (0..config.clients).for_each(|client| self.net.schedule(0, Event::Wake(client)));
        case.queues.iter().for_each(|connection| _ = self.plan_queue_client(connection));
        case.pubsub.iter().for_each(|connection| _ = self.plan_pubsub_client(connection));
        case.archive.iter().for_each(|_| self.net.schedule(0, Event::Archive));
        case.redis_replicas.iter().for_each(|at_ms| self.plan_redis_replica(*at_ms));
        self.sessions.plan_all(&mut self.net);
    }

    /// Restores the backups of the case before any node starts.
    fn restore_backups(&mut self) {
        let media = self.hosts.iter_mut().map(|host| &mut host.drive.medium);
        restored::restore(self.case, &mut Vec::from_iter(media));
        if !self.case.config.restored.is_empty() {
            self.hosts.iter_mut().for_each(|host| host.drive.forgotten = restored::INCARNATION);
        }
    }

    /// Runs the case and checks the result.
    fn run(&mut self) -> Report {
        let outcome = self.run_workload();
        let failure = match &outcome {
            Ok(_) => self
                .check(true)
                .and_then(|()| self.end_queues())
                .and_then(|()| self.end_pubsub())
                .and_then(|()| self.end_fields())
                .and_then(|()| self.end_searches())
                .and_then(|()| self.end_roles())
                .and_then(|()| self.end_redis_replicas())
                .and_then(|()| self.end_archives())
                .and_then(|()| self.check_histories())
                .and_then(|()| self.run_last_steps())
                .err(),
            // Prefer reporting a safety violation, which explains more than a timeout.
            Err(late) if late.kind == Kind::Liveness => Some(
                self.check(false)
                    .and_then(|()| self.check_queues())
                    .and_then(|()| self.check_pubsub())
                    .err()
                    .unwrap_or_else(|| late.clone()),
            ),
            Err(failure) => Some(failure.clone()),
        };
        let pause = self.longest_pause_ms();
        let mut report = self.report(failure.or_else(|| pause.clone().err()));
        report.settled_ms = outcome.ok();
        report.coverage.pause = (pause.unwrap_or(0), self.case.seed);
        report
    }

    fn report(&mut self, failure: Option<Failure>) -> Report {
        let is_looked_at = failure.is_some() || self.net.recording.is_some();
        self.fired[FaultClass::CutRead as usize] = self.net.cut_reads;
        self.fired[FaultClass::CutWrite as usize] = self.net.cut_writes;
        let mut hooks = self.impostor_hooks.clone();
        for passed in &self.passed {
            hooks.iter_mut().zip(passed).for_each(|(sum, count)| *sum += count);
        }
        let answered = self.history.iter().filter(|entry| entry.end_us.is_some()).count() as u64;
        let (behind, copied) = (hooks[Hook::Behind as usize], hooks[Hook::CopyTaken as usize]);
        let running = self.hosts.iter().filter_map(|host| host.node.as_ref());
        running.for_each(|node| self.commands.extend(node.claims().commands()));
        self.sessions.tasks.used.iter().for_each(|feature| self.features.add(feature));
        self.features.add_if(Feature::Search, self.sessions.tasks.searches.checked > 0);
        self.features.add_if(Feature::Leases, self.case.config.lease_ms() > 0);
        self.features.add_if(Feature::Priorities, !self.case.config.priorities.is_empty());
        self.features.add_if(Feature::MixedVersions, self.case.config.has_old_nodes());
        self.features.add_if(Feature::Restore, !self.case.config.restored.is_empty());
        Report {
            replicas: if is_looked_at { self.replicas() } else { Vec::new() },
            trace: std::mem::take(&mut self.trace),
            simulated_ms: self.net.now_us / 1000,
            settled_ms: None,
            fired: self.fired,
            coverage: Coverage {
                behind,
                copied,
                answered,
                histories: self.histories,
                hooks,
                commands: std::mem::take(&mut self.commands),
                features: self.features,
                ..Coverage::default()
            },
            history: std::mem::take(&mut self.history),
            queued: std::mem::take(&mut self.queues.requests),
            pubsub: std::mem::take(&mut self.pubsub.history),
            failure,
        }
    }

    /// Runs the workload and the faults, then the final phase. Returns how many milliseconds the nodes that stay up
    /// needed to agree.
    fn run_workload(&mut self) -> Result<u64, Failure> {
        let (quiet_at_ms, config) = (self.case.quiet_at_ms(), &self.case.config);
        // A backup asks one node after another, and each may wait for a leader first.
        let backup_ms = config.nodes as u64 * config.timeout_ms();
        let until_ms =
            quiet_at_ms + HANG_MS + backup_ms + SESSION_MESSAGES_MAX * config.slowest_ms();
        while !(self.faults_on == 0
            && self.net.now_us / 1000 >= quiet_at_ms
            && self.sessions.are_done()
            && self.sim_clients.iter().all(SimClient::is_done))
        {
            if self.net.now_us / 1000 > until_ms && self.faults_on == 0 {
                return Err(Failure::new(Kind::Harness, "workload", "clients don't end"));
            }
            self.advance(COMPARE_MS)?;
        }
        self.end()
    }

    fn advance(&mut self, span_ms: u64) -> Result<(), Failure> {
        let until_us = self.net.now_us + span_ms * 1000;
        while let Some(event) = self.next_event(until_us)? {
            self.handle(event);
        }
        Ok(())
    }

    /// Returns the next event that can be handled by `until_us`, and advances the clock to it, or to `until_us` if
    /// there is none.
    fn next_event(&mut self, until_us: u64) -> Result<Option<Event>, Failure> {
        loop {
            let before_us = self.net.now_us;
            let Some(event) = self.net.pop(until_us) else { return Ok(None) };
            self.spins = if before_us == self.net.now_us { self.spins + 1 } else { 0 };
            if self.spins > SPIN_MAX {
                let detail = "events without end and without time passing";
                return Err(Failure::new(Kind::Liveness, "spin", detail));
            }
            if let Some(event) = self.unless_busy(event) {
                return Ok(Some(event));
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Accept(node, incarnation, end) => self.accept_link(node, incarnation, end),
            Event::Arrive(end, number, segment) => {
                if self.net.arrive(end, number, segment)
                    && self.unless_busy(Event::Pump(end)).is_some()
                {
                    self.pump(end);
                }
            }
            Event::Archive => self.upload_archives(),
            Event::Begin(index) => self.begin_fault(index),
            Event::Busy(end, frame) => self.receive_busy_frame(end, frame),
            Event::Closed(node, incarnation) => self.closed(node, incarnation),
            Event::Disk(node, incarnation) => self.disk_worked(node, incarnation),
            Event::End(index) => self.end_fault(index),
            Event::Command(index) => self.run_command(index),
            Event::Free(node) => self.handle_waiting(node),
            Event::GiveUp(client, token) => self.time_out(client, token),
            Event::Image(node, incarnation) => self.checkpoint_worked(node, incarnation),
            Event::Impostor(fault, input) => self.impostor_input(fault, input),
            Event::Interrupt(node, interrupt) => self.interrupt(node, interrupt),
            Event::Keepalive(node, fault) => self.send_busy_frames(node, fault),
            Event::PubSub(connection) => self.wake_pubsub_client(connection),
            Event::Pump(end) => self.pump(end),
            Event::RedisReplica(replica) => self.wake_redis_replica(replica),
            Event::Refused(call) => match call.from {
                Caller::Client { client, session } => self.refused(client, session),
                Caller::BackupClient { client, session } => {
                    self.backup_connected(client, session, call.to, None);
                }
                Caller::Node { node, incarnation, attempt, peer } => {
                    self.dial_failed(node, incarnation, attempt, peer);
                }
            },
            Event::Respawn(node, incarnation) => self.respawn(node, incarnation),
            Event::Rest(client, token) => self.send_rest(client, token),
            Event::Room(end) => match self.net.ends[end].owner {
                Owner::Client { client, session } => self.room_for_client(client, session, end),
                Owner::BackupClient { client, session, node } => {
                    self.write_backup_request(client, session, node)
                }
                Owner::Node { node, link } => self.room_for_node(node, link, end),
                Owner::Impostor { link } => self.pump_impostor(link, end),
                Owner::PubSubClient { connection } => self.write_pubsub_client(connection),
                Owner::QueueClient { connection } => self.write_queue_client(connection),
                Owner::RedisReplica { replica } => self.write_redis_replica(replica),
                Owner::Nobody => {}
            },
            Event::Session(id) => self.wake_session(id),
            Event::Silence(client, session, wait) => self.backup_timed_out(client, session, wait),
            Event::FatalStop(node, fault) => self.stop_fatal_leader(node, fault),
            Event::Syn(call) => self.accept(call),
            Event::SynAck(call, end) => self.answer(call, end),
            Event::Timer(node, due_us) => self.timer(node, due_us),
            Event::Queue(connection, event) => self.on_queue_event(connection, event),
            Event::Wake(client) => self.wake_client(client),
        }
    }

    fn wake_session(&mut self, id: usize) {
        if self.sessions.is_waiting(id, &self.net) {
            return self.sessions.schedule_poll(id, &mut self.net);
        }
        let shard_state = |id| self.node(id).filter(|_| !self.case.is_of_target(id))?.shard_state();
        let assignments = (0..self.hosts.len()).filter_map(shard_state).map(|own| &own.assignment);
        let newest = assignments.max_by_key(|assignment| assignment.number);
        let view = |(id, host): (usize, &Host)| NodeView {
            is_in_listed_shard: shard_state(id).zip(newest).is_some_and(|(own, newest)| {
                own.assignment.shards.len() > 1 && newest.get(own.me).is_some()
            }),
            listens: host.node.is_some() && host.phase == Phase::Serving && self.open.contains(&id),
            incarnation: host.incarnation,
            lacks_switch: !host.has_lost()
                && host.node.as_ref().is_some_and(|node| !node.claims().has_switched_databases()),
            // In this simulator a node keeps its first lease through restarts.
            has_follower_leases: self.case.config.has_follower_leases(id, 0),
            has_led: self.passed[id][Hook::Elected as usize] > 0,
            leads: host.node.as_ref().is_some_and(|node| node.raft().leads().is_some()),
            has_applied_term: host.node.as_ref().is_some_and(|it| it.claims().has_applied_term()),
            led: host.node.as_ref().and_then(|node| {
                node.claims().serving_leader().filter(|_| node.standing() == Standing::Open)
            }),
        };
        let nodes = self.hosts.iter().enumerate().map(view).collect();
        let has_lost = self.disaster_loss.last_start_us().is_some();
        let has_old_node = self.hosts.iter().enumerate().any(|(id, host)| {
            self.case.config.protocol(id, host.incarnation.max(1)) < Protocol::NEW_COMMANDS
        });
        let (now_us, has_fault) = (self.net.now_us, self.faults_on > 0);
        let view = View { now_us, nodes, has_lost, has_fault, has_old_node };
        let judged = self.sessions.wake(id, &mut self.net, &mut self.trace, &view);
        self.note_claim(judged);
    }

    fn pump(&mut self, end: usize) {
        match self.net.ends[end].owner {
            Owner::Client { client, session } => self.pump_client(client, session, end),
            Owner::BackupClient { client, session, node } => {
                self.read_backup_reply(client, session, node)
            }
            Owner::Node { node, link } => self.pump_node(node, link, end),
            Owner::Impostor { link } => self.pump_impostor(link, end),
            Owner::PubSubClient { connection } => self.read_pubsub_client(connection),
            Owner::QueueClient { connection } => self.read_queue_client(connection),
            Owner::RedisReplica { replica } => self.read_redis_replica(replica),
            Owner::Nobody => {}
        }
    }

    /// Handles a connection attempt that has reached its target host.
    fn accept(&mut self, call: Call) {
        let (from, to) = (self.place(call.from), call.to);
        if self.net.dark[to] || self.net.is_blocked(from, to) || self.net.is_blocked(to, from) {
            return;
        }
        let at_us = self.net.now_us + self.call_us();
        if self.impostor_accepts(call, at_us) {
            return;
        }
        if !self.hosts[to].listens() || self.is_refused(call) {
            return self.net.schedule(at_us, Event::Refused(call));
        }
        // The operating system accepts, even if the process is busy.
        let (here, there) = self.net.connect(from, to);
        self.net.schedule(at_us, Event::SynAck(call, here));
        let incarnation = self.hosts[to].incarnation;
        if self.unless_busy(Event::Accept(to, incarnation, there)).is_some() {
            self.accept_link(to, incarnation, there);
        }
    }

    /// Returns how long a connection attempt or its answer travels: as long as a message of average latency.
    const fn call_us(&self) -> u64 {
        100 + self.case.config.latency_ms.1 * 500
    }

    /// Whether a fault makes a connection between two nodes fail: the target is unreachable for peers, or has an
    /// outdated secret and so does not appear to be a member.
    fn is_refused(&self, call: Call) -> bool {
        let Caller::Node { node, .. } = call.from else { return false };
        let to = &self.hosts[call.to];
        to.shields > 0 || (self.hosts[node].old_secrets == 0 && to.old_secrets > 0)
    }

    /// Passes a connection that the operating system has accepted to the node, if the same process is still serving.
    fn accept_link(&mut self, node: usize, incarnation: u64, end: usize) {
        let host = &self.hosts[node];
        if !host.listens() || host.incarnation != incarnation {
            return self.net.close(end);
        }
        let mut addresses = Addresses::UNKNOWN;
        let port = self.net.ends[end].port;
        // A former leader with a Sentinel port closes the clients of its main port, which only the cases with true
        // roles allow for. The others use the shared ports instead.
        let Case { roles, config, .. } = self.case;
        let is_shared = roles.map_or(config.has_sentinel_ports, |it| it == Roles::AllMasters)
            && port < FIRST_CLUSTER_PORT;
        addresses.to.set_port(if is_shared { SHARED_PORT } else { port });
        self.open(node, end, node::Origin::Accepted(addresses));
        self.pump(end);
    }

    /// Handles the arrival of the answer to a successful connection attempt.
    fn answer(&mut self, call: Call, end: usize) {
        match call.from {
            Caller::Client { client, session } => self.connected(client, session, end),
            Caller::BackupClient { client, session } => {
                self.backup_connected(client, session, call.to, Some(end));
            }
            Caller::Node { node, incarnation, attempt, peer } => {
                if self.is_current(node, incarnation, attempt, peer) {
                    let peer = base::record::NodeId(peer as u16);
                    self.open(node, end, node::Origin::Dialed(peer));
                } else {
                    self.net.close(end);
                }
            }
        }
        self.pump(end);
    }

    const fn place(&self, caller: Caller) -> usize {
        match caller {
            Caller::Client { client, .. } | Caller::BackupClient { client, .. } => {
                self.case.config.nodes + client
            }
            Caller::Node { node, .. } => node,
        }
    }

    fn record(&mut self, host: usize, kind: EventKind, link: u32, bytes: &[u8]) {
        self.trace.record(self.net.now_us, host, kind, link, bytes);
    }

    /// Updates the recording, if there is one.
    fn with_recording(&mut self, put: impl FnOnce(&mut Recording, u64)) {
        if let Some(recording) = &mut self.net.recording {
            put(recording, self.net.now_us);
        }
    }

    /// Whether a check during the run has failed.
    fn is_alarmed(&self) -> bool {
        self.broken.is_some()
            || self.overcounted.is_some()
            || self.false_claim.is_some()
            || self.disk_failure.is_some()
            || self.version_monotonicity.check().is_err()
    }

    /// Checks that a node's buffers are within their limits and are accounted correctly.
    fn bounds(&mut self, id: usize, node: &Node) {
        let limits = &self.case.config.limits;
        let (outbox, clients) = (node.outbox_size(), node.client_buffers());
        if outbox > limits.outbox_size_max || clients > limits.buffers_total {
            let detail = format!("n{id} holds {outbox} B for a peer, {clients} B for clients");
            self.broken.get_or_insert(detail);
        }
        if let limit @ 1.. = node.settings().process_limit
            && let held = node.memory_held()
            && held > limit
        {
            let (data, old) = (node.tables().hot_memory(), node.tables().overhead());
            let (requests, entries) = (node.under_way().1, node.raft().size_after(raft::Index(0)));
            let detail = format!(
                "n{id} holds {held} B in a process of {limit} B, with {data} of data, {old} of old values, {clients} \
                 for clients, {requests} of requests and {entries} of entries"
            );
            self.broken.get_or_insert(detail);
        }
        // A wrong count stays wrong, so it is enough to check it now and then.
        let all_turns = &mut self.hosts[id].all_turns;
        *all_turns += 1;
        let asked = all_turns.is_multiple_of(COUNTED_EVERY);
        let miscounted = if asked { node.miscounted() } else { 0 };
        if miscounted > 0 {
            let detail =
                format!("what n{id} counts of buffers and operations is {miscounted} B off");
            self.broken.get_or_insert(detail);
        }
    }
}

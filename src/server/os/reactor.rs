//! The reactor: the event loop of one node.
//!
//! Each turn has these steps: sleep until something is ready; read the clocks; hand the node disk completions,
//! failures and events; accept connections; read each ready link once; read the monotonic clock again, for read leases;
//! run timers; call [`finish_turn`]; free closed links. Each client gets a bounded share of a turn, and the rest is
//! done in the next turn without sleeping. A single request may still take a long time. Meanwhile the
//! [keepalive thread](keepalive) tells other nodes that this one is alive.
//!
//! SIGTERM, SIGINT or a [`Stopper`] close the listeners and shut the node down. Turns continue until the node has sent
//! what its clients and peers are waiting for; then the log is closed. A second SIGTERM or SIGINT stops the node at
//! once. A disk failure ends the reactor with its error, because memory may then hold data that is not durable.

use std::io;
use std::thread;
use std::time::Duration;

use mio::{Events, Poll, Token};
use tracing::{debug, info, warn};

use super::{
    config::{Fsync, watcher::Watcher},
    disk::{
        DiskThreads,
        directory::Directory,
        dump_thread::{DumpFiles, DumpThread},
        no_disk::NoDisk,
    },
    feeder::{Feed, Feeder},
    inbox::Inbox,
    network::{
        encryption::Encryption,
        keepalive::{self, Keepalive, Template},
        listener::{ACCEPTS_MAX, Accepted, Listeners, refuse},
        seeds::Seeds,
        sockets::{LinkEvent, Read, Sockets},
    },
    own_node::OwnNode,
    process::{
        clock::{self, Clock},
        freeze::Freezes,
        memory,
        open_files::clients_max,
        resident::ResidentMemory,
        service::{Configuration, Service},
        stop::{StopSignals, Stopper},
    },
    startup::{
        access::AccessOptions,
        archived::ArchiveGuard,
        early_clients::{EarlyClients, EarlyLinks},
        loading::Loading,
        recovery::{self, BlankNode, DataOptions, NodeError, Recovered, Recovering},
    },
    tls::TlsOptions,
    tokens::{LISTENERS, RESERVED, SIGNALS, WAKER},
};
use base::{
    limits::{Limits, Timing},
    members::{MemberAddress, Members},
    protocol::Protocol,
    record::Version,
    slot::SLOTS,
    time::{Instant, Millis, Now},
};
use data::{command::parameters::Settings, messages::Events as KeyspaceEvents, rdb::Receiver};
use node::{
    Dumped, Measured, Node, NodeConfig, Origin, Proof,
    turn::{Transport as _, finish_turn},
};

/// Maximum number of events per poll. The buffer for them takes 16 KiB.
const EVENTS_MAX: usize = 1024;
/// Number of bytes that a turn reads before the remaining clients wait for the next turn. This keeps the batch small
/// enough for the loop to write it to the log itself, and lets the first replies leave early.
const TURN_SIZE: usize = 512 * 1024;
/// Like `TURN_SIZE`, but limits the growth of the reply buffers. Replies should be sent while they are still in the
/// processor's cache.
const TURN_REPLIES_SIZE: usize = 128 * 1024;
/// A turn scans all ready links, so even a full turn reads at least one in this many of them.
const READ_ONE_IN: usize = 32;
/// A turn that takes longer than this is logged, because nobody is served meanwhile.
const SLOW_TURN: Millis = Millis(50);
/// Maximum number of reply bytes that are held back until it is known whether the client reads them: the replies to
/// four million writes.
const HELD_MAX: usize = 32 * 1024 * 1024;
/// How often memory, processor time and disk space are measured, which takes 30 microseconds.
const MEASURE_EVERY: Millis = Millis(250);
/// How long after a measurement is due an idle loop wakes up to take it.
const MEASURE_DELAY: Millis = Millis(750);
/// A size of the log that is never reached, so that a node without a disk spends no time on checkpoints.
const ENDLESS_LOG: u64 = 1 << 56;
/// How long a turn of [`Reactor::load`] sleeps at most, before it looks whether the loader has ended.
const LOAD_PAUSE: Duration = Duration::from_millis(5);

/// A node with its sockets, disk, clocks and signals.
pub struct Reactor {
    /// Dropped first, so that after a panic the peers learn of the running request before their links close (L14).
    keepalive: Keepalive,
    poll: Poll,
    clock: Clock,
    node: Node,
    sockets: Sockets,
    inbox: Inbox,
    /// `None` if the node keeps nothing. It then writes to `no_disk`.
    disk: Option<DiskThreads>,
    no_disk: NoDisk,
    dumps: Option<DumpThread>,
    archive_guard: Option<ArchiveGuard>,
    heartbeat: Millis,
    /// How long the last turn took, if that was longer than a heartbeat.
    long_turn: Option<Millis>,
    freezes: Freezes,
    recovered: Recovered,
    /// None once the reactor stops.
    listeners: Option<Listeners>,
    links_max: usize,
    signals: Option<StopSignals>,
    service: Option<Service>,
    watcher: Watcher,
    seeds: Option<Seeds>,
    feeder: Option<Feeder>,
    /// Whether SIGTERM or SIGINT has been received before.
    signalled: bool,
    stopper: Stopper,
    phase: Phase,
    measure_at: Instant,
    memory: ResidentMemory,
    /// See [`Measured::startup_bytes`].
    startup_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Stopping; clients or peers still wait for something.
    Draining,
    /// Stopped by a second signal.
    Forced,
    /// Serves only the thread of [`Reactor::load`].
    Loading,
    Serving,
}

impl Reactor {
    /// Starts a node of `members` on `listeners`, with at most `links_max` links at a time. Its data is
    /// recovered when this returns; `report` is called with the progress once a second.
    pub fn new(
        mut listeners: Listeners,
        members: Members,
        links_max: usize,
        timing: Timing,
        access: AccessOptions,
        options: &DataOptions,
        report: &mut dyn FnMut(Recovering),
    ) -> Result<Self, NodeError> {
        let (mut poll, clock) = (Poll::new()?, Clock::start());
        let (now, stopper) = (clock.now(), Stopper::new(poll.registry(), WAKER)?);
        listeners.register(poll.registry(), LISTENERS)?;
        let watcher = Watcher::start(access.files(), &members, &stopper)?;
        let mut sockets = new_sockets(&poll, &members, &stopper, &access)?;
        let config = node_config(&members, links_max, timing, &access, options)?;
        let (limits, password_seed) = (config.limits, clock::password_seed()?);
        let renew = || access.new_node(config.clone(), now, password_seed);
        let mut node = renew();
        let (loading, (startup_bytes, _)) =
            (Loading::begin(clock, &members), memory::resident_bytes());
        let early_clients = EarlyClients {
            poll: &mut poll,
            sockets: &mut sockets,
            listeners: &mut listeners,
            loading: &loading,
            // Nothing releases held replies before the node runs.
            limits: Limits { held_max: 0, ..limits },
            links_max,
            access: &access,
            links: EarlyLinks::default(),
        };
        let blank = BlankNode { node: &mut node, renew: &renew };
        let (disk, recovered) =
            open_data(blank, (options, &members), early_clients, (clock, &stopper), report)?;
        node.set_settings(Settings { process_max: options.process_max, ..*node.settings() });
        options.archive.iter().for_each(|root| node.name_archive(&root.to_string_lossy()));
        sockets.set_members(node.members());
        let keepalive = Keepalive::start(clock, timing, &stopper)?;
        sockets.set_keepalive(keepalive.commands());
        Ok(Self {
            poll,
            clock,
            node,
            sockets,
            inbox: Inbox::default(),
            disk,
            no_disk: NoDisk::default(),
            dumps: None,
            archive_guard: options.archive_reader.clone().map(ArchiveGuard::new),
            keepalive,
            heartbeat: timing.heartbeat,
            long_turn: None,
            freezes: Freezes::new(timing.request),
            recovered,
            listeners: Some(listeners),
            links_max,
            signals: None,
            service: None,
            watcher,
            seeds: None,
            feeder: None,
            signalled: false,
            stopper,
            phase: Phase::Serving,
            measure_at: now.mono,
            memory: ResidentMemory::start((!options.keeps_nothing).then_some(&options.path))?,
            startup_bytes,
        })
    }

    /// Makes SIGTERM and SIGINT stop this reactor instead of killing the process. Each reactor of a process must
    /// do this. SIGHUP reloads the configuration; without one it stops the reactor too.
    pub fn catch_signals(
        &mut self,
        configuration: Option<Box<dyn Configuration>>,
    ) -> io::Result<()> {
        self.signals =
            Some(StopSignals::catch(self.poll.registry(), SIGNALS, configuration.is_some())?);
        if let Some(mut configuration) = configuration {
            configuration.apply(&mut self.node);
            self.service = Some(Service::begin(configuration));
        }
        Ok(())
    }

    /// Changes the settings of a node that has no [`Configuration`].
    pub fn change_settings(&mut self, change: impl FnOnce(&mut Settings)) {
        let mut settings = *self.node.settings();
        change(&mut settings);
        self.node.set_settings(settings);
    }

    /// Starts asking these seed nodes for their addresses whenever a member is unreachable.
    pub fn start_seed_queries(
        &mut self,
        seeds: &[MemberAddress],
        tls: Option<TlsOptions>,
    ) -> io::Result<()> {
        self.seeds = Seeds::start(seeds, self.node.members(), tls, &self.stopper)?;
        Ok(())
    }

    /// Runs `feed` in a thread whenever this node leads a standby. `is_configured` is whether `standby-of` is set.
    pub fn set_feed(&mut self, feed: Feed, is_configured: bool) {
        self.feeder = Some(Feeder::new(feed));
        if is_configured {
            self.node.configure_standby();
        }
    }

    /// See [`Node::declare_events`].
    pub fn declare_events(&mut self, events: KeyspaceEvents) {
        self.node.declare_events(self.clock.now(), events);
    }

    /// Runs `loader` in a thread, and serves only its connections until it has ended. Call this before `run`.
    pub fn load<T: Send>(
        &mut self,
        loader: impl FnOnce(OwnNode) -> T + Send,
    ) -> Result<T, NodeError> {
        let (own, mut events) = (OwnNode::new(&self.stopper), Events::with_capacity(EVENTS_MAX));
        self.phase = Phase::Loading;
        let loaded = thread::scope(|scope| {
            let thread = thread::Builder::new().spawn_scoped(scope, || loader(own.clone()))?;
            let mut served = Ok(());
            while served.is_ok() && !thread.is_finished() {
                self.accept_own(self.clock.now(), own.take_unaccepted());
                served = self.sleep_and_turn(self.sleep_time().min(LOAD_PAUSE), &mut events);
            }
            own.end();
            let loaded = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            served.map(|()| loaded)
        });
        self.phase = Phase::Serving;
        loaded
    }

    /// See [`Node::enable_dumps`].
    pub fn enable_dumps(
        &mut self,
        files: Box<dyn DumpFiles>,
        dumped: Dumped,
        receiver: Receiver,
    ) -> io::Result<()> {
        let data = self.disk.as_ref().map(|disk| disk.directory.clone());
        self.dumps = Some(DumpThread::start(files, data, &self.stopper)?);
        self.node.enable_dumps(self.clock.now(), dumped, receiver);
        Ok(())
    }

    /// Returns the version of the last change that the node has applied.
    pub const fn version(&self) -> Version {
        self.node.tables().version()
    }

    pub fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }

    pub const fn recovered(&self) -> &Recovered {
        &self.recovered
    }

    /// Serves until the reactor is stopped and clients and peers have received what they are waiting for.
    pub fn run(mut self) -> Result<(), NodeError> {
        // A large recovery may have enabled huge pages.
        memory::avoid_huge_pages();
        self.node.set_clock(Some(clock::for_commands()));
        self.node.set_running(Some(self.keepalive.running()));
        self.keepalive.watch_this_thread();
        self.node.set_request_watcher(keepalive::watch_request);

        let mut events = Events::with_capacity(EVENTS_MAX);
        // A new node may have output already, for which there is no event.
        self.turn(self.clock.now(), &events)?;
        while !self.has_ended() {
            self.sleep_and_turn(self.sleep_time(), &mut events)?;
        }
        if let Some(guard) = &mut self.archive_guard {
            guard.await_decision(&self.node);
        }
        self.update_archive(self.clock.now());
        self.dumps.into_iter().for_each(DumpThread::close);
        self.disk.map_or(Ok(()), |disk| disk.close(self.node.has_damaged_files()))?;
        if let Some(why) = self.node.failure_of_last_dump() {
            return Err(NodeError::Dump(why.to_owned()));
        }
        if self.phase == Phase::Forced {
            warn!("stopped immediately by a second signal: some replies may not have been sent");
        } else {
            info!("stopped");
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        let is_delayed = || self.node.has_damaged_files() && self.node.writes_checkpoint();
        match self.phase {
            _ if self.stopper.is_killed() => true,
            Phase::Draining => self.node.is_drained() && !is_delayed(),
            Phase::Forced => true,
            Phase::Loading | Phase::Serving => false,
        }
    }

    fn sleep_and_turn(&mut self, timeout: Duration, events: &mut Events) -> Result<(), NodeError> {
        match self.poll.poll(events, Some(timeout)) {
            Ok(()) if self.stopper.is_killed() => Ok(()),
            Ok(()) => self.turn(self.clock.now(), events),
            // A signal is delivered as an event. After SIGCONT, no turn may run without the events that have come
            // meanwhile.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn turn(&mut self, now: Now, events: &Events) -> Result<(), NodeError> {
        self.begin_turn(now);
        self.poll_disk(now)?;
        self.measure(now);
        self.memory.maybe_report(&mut self.node, now);
        self.report_failures(now);
        self.poll_seeds(now);
        self.poll_files(now);
        for event in events {
            match event.token() {
                WAKER if self.stopper.is_stop_requested() => self.stop(now),
                WAKER => {}
                SIGNALS => self.take_signals(now),
                Token(token) if token > usize::MAX - RESERVED => {
                    if let Some(listeners) = &mut self.listeners {
                        listeners.on_event(LISTENERS.0 - token);
                    }
                }
                _ => {
                    let change = self.sockets.on_event(event);
                    self.handle_link_event(now, change);
                    match self.sockets.hang_up_in(event) {
                        Some(link) if self.freezes.is_waking() => {
                            self.node.handle_late_hang_up(link)
                        }
                        Some(link) => self.node.handle_hang_up(link),
                        None => {}
                    }
                }
            }
        }
        self.sockets.begin_turn(now.mono);
        if self.freezes.begin_turn(now.mono) {
            self.catch_up(events);
        }
        self.accept(now);
        self.read_ready(now);
        self.node.handle_inputs_received(self.clock.mono());
        if self.node.poll_timeout().is_some_and(|due| due <= now.mono) {
            self.node.handle_timeout(now);
        }
        if self.node.wants_to_stop() {
            self.stop(now);
        }
        if self.node.wants_rewrite()
            && let Some(service) = &mut self.service
        {
            let outcome = service.configuration.rewrite(&self.node);
            self.node.handle_rewritten(&outcome);
        }
        if let Some(listeners) = &mut self.listeners {
            listeners.set_tcp_keepalive(self.node.settings().tcp_keepalive_seconds);
        }
        match &mut self.disk {
            Some(disk) => finish_turn(&mut self.node, now, &mut self.sockets, disk),
            None => finish_turn(&mut self.node, now, &mut self.sockets, &mut self.no_disk),
        }
        self.dumps.iter_mut().for_each(|dumps| dumps.feed(&mut self.node));
        self.sockets.reap();
        self.update_feeder(now);
        if let Some(task) = self.node.poll_acl_task() {
            self.watcher.begin(task);
        }
        self.end_turn(now);
        Ok(())
    }

    /// Runs in each turn after a freeze or a very long request, until the connections that came meanwhile have been
    /// accepted, and their events have been seen.
    #[cold]
    fn catch_up(&mut self, events: &Events) {
        if self.freezes.was_frozen() {
            self.node.handle_freeze();
        }
        let has_backlog = self.listeners.as_ref().and_then(Listeners::due_at).is_some();
        if !has_backlog && events.iter().count() < EVENTS_MAX {
            self.freezes.on_caught_up();
        }
    }

    /// Publishes the turn to the keepalive thread, and tells the node which nodes have been busy, before any timer
    /// runs.
    fn begin_turn(&mut self, now: Now) {
        self.node.begin_turn(now);
        self.keepalive.begin_turn(now.mono);
        self.keepalive
            .set_frame(Template { frame: self.node.busy_frame(), busy_max: self.node.busy_max() });
        if let Some(took) = self.long_turn.take() {
            self.sockets.postpone(took);
            self.node.handle_long_turn(now);
        }
        self.keepalive.take_frames(|route, busy| self.node.handle_busy(now, route, busy));
    }

    fn end_turn(&mut self, began: Now) {
        self.keepalive.end_turn();
        let now = self.clock.mono();
        let took = now.since(began.mono);
        self.freezes.end_turn(now, took, memory::processor_us);
        if took > self.heartbeat {
            self.long_turn = Some(took);
        }
        if took > SLOW_TURN {
            debug!("a turn of the event loop took {} ms", took.0);
        }
    }

    /// Hands the node system measurements every [`MEASURE_EVERY`], and when the disk fills up.
    fn measure(&mut self, now: Now) {
        let settings = self.node.settings();
        let has_changed = self.disk.as_ref().is_some_and(|disk| {
            disk.set_keep_history(settings.keep_history, settings.history_size_max);
            disk.free_space.has_changed()
        });
        if now.mono >= self.measure_at || has_changed {
            let (resident_bytes, peak_bytes) = memory::resident_bytes();
            let (system_bytes, allowed_bytes) = self.memory.limits(now.mono);
            let mut measured = Measured {
                resident_bytes,
                peak_bytes,
                startup_bytes: self.startup_bytes,
                system_bytes,
                allowed_bytes,
                processor_us: memory::processor_us(),
                system: (std::env::consts::OS, std::env::consts::ARCH),
                process_id: std::process::id(),
                certificate_ends: self.sockets.certificate_ends(),
                ..Measured::default()
            };
            if let Some(disk) = &mut self.disk {
                disk.measure(&mut measured, self.node.disk_room_wanted());
            }
            self.archive_guard.iter().for_each(|guard| guard.measure(&mut measured));
            self.freezes.on_measured(measured.processor_us);
            self.node.handle_measured(now, measured);
            self.sockets.process_limit = self.node.settings().process_limit;
            self.measure_at = now.mono + MEASURE_EVERY;
            self.watcher.set_members(self.node.members());
            self.update_archive(now);
            if let Some(service) = &mut self.service {
                service.tick(now.mono, self.node.settings());
            }
        }
    }

    fn update_archive(&mut self, now: Now) {
        if let Some(disk) = &mut self.disk
            && self.archive_guard.as_mut().is_none_or(|guard| guard.admits(&self.node))
        {
            disk.allow_archiving(&mut self.node, now);
        }
    }

    fn update_feeder(&mut self, now: Now) {
        let (Some(feeder), Some(_)) = (&mut self.feeder, &self.listeners) else {
            self.feeder = None;
            return;
        };
        let streams = feeder.update(&mut self.node, &self.stopper);
        self.accept_own(now, streams);
    }

    /// Accepts the connections of a thread of this process.
    fn accept_own(&mut self, now: Now, streams: Vec<mio::net::TcpStream>) {
        let Some(listeners) = &self.listeners else { return };
        for stream in streams {
            match self.sockets.open(Accepted::local(stream, listeners.port())) {
                Ok((link, addresses)) => {
                    self.keepalive.set_client(link, None);
                    self.node.handle_open(now, link, Origin::Accepted(addresses));
                    self.node.handle_proved(link, &Proof::Feeder);
                }
                Err(error) => debug!("can't accept a connection of this process: {error}"),
            }
        }
    }

    fn poll_disk(&mut self, now: Now) -> Result<(), NodeError> {
        if let Some(disk) = &mut self.disk
            && disk.report(&mut self.node, now)?
        {
            // The checkpoint has changed the history and the free space.
            self.measure_at = now.mono;
        }
        if std::mem::take(&mut self.no_disk.has_saved) {
            self.node.handle_saved(now);
        }
        if let Some(dumps) = &mut self.dumps {
            dumps.report(&mut self.node, now)?;
        }
        Ok(())
    }

    fn poll_files(&mut self, now: Now) {
        if let Some(tls) = self.watcher.apply(&mut self.node, now) {
            self.sockets.set_tls(*tls);
        }
    }

    fn poll_seeds(&mut self, now: Now) {
        let Some(seeds) = &self.seeds else { return };
        seeds.set_wanted(self.node.misses_members());
        while let Some(((member, address), configuration)) = seeds.poll() {
            self.node.handle_configuration(now, configuration);
            self.node.handle_address(now, member, &address);
        }
    }

    /// Hands the node the failures of writes and dials of the last turn.
    fn report_failures(&mut self, now: Now) {
        while let Some((route, cause)) = self.sockets.pop_refusal() {
            self.node.handle_refused(route, cause);
        }
        while let Some(link) = self.sockets.pop_dead() {
            self.node.handle_close(now, link);
        }
        while let Some(peer) = self.sockets.pop_failed_dial() {
            self.node.handle_dial_failed(now, peer);
        }
    }

    fn handle_link_event(&mut self, now: Now, change: LinkEvent) {
        match change {
            LinkEvent::DialFailed(peer) => self.node.handle_dial_failed(now, peer),
            LinkEvent::Gone(link) => self.node.handle_close(now, link),
            LinkEvent::None => {}
            LinkEvent::Opened(link, peer) => self.node.handle_open(now, link, Origin::Dialed(peer)),
            LinkEvent::Writable(link) => self.node.handle_writable(link),
        }
    }

    fn accept(&mut self, now: Now) {
        let Some(listeners) = &mut self.listeners else { return };
        if listeners.due_at().is_none() || self.phase == Phase::Loading {
            return;
        }
        for _ in 0..ACCEPTS_MAX {
            let Some(accepted) = listeners.accept(now.mono) else { return };
            let open = self.sockets.len() + self.keepalive.connections();
            if open >= self.links_max && !self.sockets.close_oldest_lingering() {
                refuse(&accepted.stream);
                continue;
            }
            match self.sockets.open(accepted) {
                Ok((link, addresses)) => {
                    self.keepalive.set_client(link, (!addresses.is_unix).then_some(addresses.from));
                    self.node.handle_open(now, link, Origin::Accepted(addresses));
                }
                // The client is gone already, or the event queue is full. Dropping the socket closes it.
                Err(error) => debug!("can't accept a connection: {error}"),
            }
        }
    }

    /// Reads once from each ready link that the node wants to read. Links that are skipped come first in the next turn.
    fn read_ready(&mut self, now: Now) {
        let Self { node, sockets, inbox, .. } = self;
        let (mut size, mut first_left) = (0, None);
        let buffers_max = node.client_buffers() + TURN_REPLIES_SIZE;
        for at in 0..sockets.all_ready().len() {
            let link = sockets.all_ready()[at];
            let is_full = size >= TURN_SIZE || node.client_buffers() >= buffers_max;
            if is_full && at > sockets.all_ready().len() / READ_ONE_IN && node.can_wait(link) {
                first_left.get_or_insert(at);
                continue;
            }
            if !node.wants_read(link) {
                continue;
            }
            match sockets.read_at_most(link, node.read_size_max(link)) {
                Read::Bytes(bytes) => {
                    size += bytes.len();
                    inbox.push(node, now, link, bytes);
                }
                Read::Encrypted(proof) => {
                    if let Some(proof) = proof {
                        node.handle_proved(link, &proof);
                    }
                    node.handle_writable(link);
                }
                Read::End => node.handle_eof(now, link),
                Read::Gone => node.handle_close(now, link),
                Read::Nothing => {}
            }
        }
        inbox.flush(node, now);
        sockets.begin_ready_at(first_left.unwrap_or(0));
        sockets.update_ready();
    }

    fn take_signals(&mut self, now: Now) {
        let signalled = self.signals.as_mut().map(StopSignals::take).unwrap_or_default();
        if signalled.stop && self.signalled {
            self.phase = Phase::Forced;
        } else if signalled.sighup
            && !signalled.stop
            && let Some(service) = &mut self.service
        {
            service.configuration.reload(&mut self.node);
            self.watcher.reload(service.configuration.password_file());
            self.poll_files(now);
        } else if signalled.stop || signalled.sighup {
            self.signalled |= signalled.stop;
            self.stop(now);
        }
    }

    fn stop(&mut self, now: Now) {
        if self.phase == Phase::Serving {
            info!("stopping");
            if let Some(service) = &self.service {
                service.on_stop();
            }
            self.phase = Phase::Draining;
            // Close the listeners, so that new clients are refused at once and can try another node.
            self.listeners = None;
            self.disk.iter().for_each(|disk| disk.check_files(&mut self.node, now));
            self.node.handle_shutdown(now);
        }
    }

    fn sleep_time(&self) -> Duration {
        let unread = self.sockets.all_ready().iter().any(|link| self.node.wants_read(*link));
        if unread
            || self.sockets.has_failures()
            || self.long_turn.is_some()
            || self.no_disk.has_saved
            || self.freezes.is_waking()
        {
            return Duration::ZERO;
        }
        let listeners = self.listeners.as_ref().filter(|_| self.phase != Phase::Loading);
        let accept_at = listeners.and_then(Listeners::due_at);
        let due =
            [self.node.poll_timeout(), accept_at, self.sockets.due_at()].into_iter().flatten();
        let uploads = self.disk.as_ref().is_some_and(|disk| disk.upload.is_some());
        let delay = if uploads { Millis(0) } else { MEASURE_DELAY };
        let due = due.fold(self.measure_at + delay, Instant::min);
        let left = due.as_micros().saturating_sub(self.clock.mono().as_micros());
        // The system sleeps in whole milliseconds. Round up, or the loop would spin through the last one.
        Duration::from_millis(left.div_ceil(1000))
    }
}

fn new_sockets(
    poll: &Poll,
    members: &Members,
    stopper: &Stopper,
    access: &AccessOptions,
) -> Result<Sockets, NodeError> {
    let tls = Encryption::of(access.tls.as_ref(), members)?;
    let mut sockets = Sockets::new(poll.registry().try_clone()?, members, stopper, tls);
    sockets.http_port = access.access.http_port;
    sockets.ignores_certificate_names = access.ignores_certificate_names;
    Ok(sockets)
}

/// Recovers the node while `clients` are told to wait, and then hands them over.
fn open_data(
    BlankNode { node, renew }: BlankNode<'_>,
    (options, members): (&DataOptions, &Members),
    clients: EarlyClients<'_>,
    (clock, stopper): (Clock, &Stopper),
    report: &mut dyn FnMut(Recovering),
) -> Result<(Option<DiskThreads>, Recovered), NodeError> {
    let (now, loading, access) = (clock.now(), clients.loading, clients.access);
    if options.keeps_nothing {
        return Ok((None, recovery::start_empty(options, now, node)?));
    }
    let recover = || {
        let mut on_progress = loading.track_progress(report);
        let blank = BlankNode { node, renew };
        recovery::open(options, members, now, blank, &loading.waiting, &mut on_progress)
    };
    let (opened, early) = clients.serve_while(stopper, recover)?;
    let opened = opened?;
    access.enforce_login(node, clock.now())?;
    early.hand_over(node, clock.now());
    let disk = start_disk(&opened.directory, opened.appender, options, stopper, clock)?;
    Ok((Some(disk), opened.recovered))
}

/// Starts the threads for the log, the checkpoints and the archive.
fn start_disk(
    directory: &Directory,
    appender: log::Appender<Directory>,
    options: &DataOptions,
    stopper: &Stopper,
    clock: Clock,
) -> Result<DiskThreads, NodeError> {
    let mut disk = DiskThreads::start(directory, appender, options.fsync, stopper)?;
    if let Some(root) = &options.archive {
        disk.start_archive(root, options.archive_interval, clock)?;
    }
    Ok(disk)
}

fn node_config(
    members: &Members,
    links_max: usize,
    timing: Timing,
    access: &AccessOptions,
    options: &DataOptions,
) -> Result<NodeConfig, NodeError> {
    let mut limits = Limits {
        clients_max: clients_max(links_max, members),
        held_max: HELD_MAX,
        ..Limits::DEFAULT
    };
    if options.keeps_nothing {
        limits.checkpoint_log_min = ENDLESS_LOG;
    }
    Ok(NodeConfig {
        members: members.clone(),
        incarnation: 0,
        protocol: Protocol::NEWEST,
        slots: SLOTS,
        limits,
        timing,
        access: access.of_node(),
        synced: options.fsync == Fsync::Always,
        seed: clock::seed()?,
    })
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, net::TcpStream};

    use super::*;

    #[test]
    fn stops_when_told_and_lets_go_of_port_and_clients() {
        let listeners = Listeners::bind(0, &[]).expect("some port is free");
        let port = listeners.port();
        let data = tempfile::tempdir().expect("a place for tests");
        let path = data.path().to_owned();
        let options = DataOptions {
            path,
            keeps_nothing: false,
            fsync: Fsync::Always,
            archive: None,
            archive_interval: Millis(0),
            archive_reader: None,
            repair: false,
            disaster_start: false,
            process_max: 0,
            spill: crate::SpillSettings::default(),
        };
        let members = Members::single(port);
        let (timing, access) = (Timing::DEFAULT, AccessOptions::default());
        let reactor = Reactor::new(listeners, members, 100, timing, access, &options, &mut |_| {});
        let reactor = reactor.expect("it starts");
        let stopper = reactor.stopper();
        let thread = thread::spawn(move || {
            let client = TcpStream::connect(("127.0.0.1", port));
            stopper.stop();
            stopper.stop();
            client
        });
        reactor.run().expect("it ends well");
        let mut client = thread.join().expect("it doesn't panic").expect("it listens");
        // The client sees EOF or a reset, depending on whether the connection was accepted before the stop.
        assert_eq!(client.read(&mut [0]).unwrap_or(0), 0);
        TcpStream::connect(("127.0.0.1", port)).expect_err("nobody listens any more");
    }
}

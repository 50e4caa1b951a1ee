//! The host of one tool. It starts the real `quorate import`, connects its sockets to the simulated network, and
//! injects its faults.

use std::{collections::BTreeMap, io::ErrorKind, mem, time::Duration};

use client::{ConnectOptions, loader::Resume};
use migration::{CutOverOptions, Import, SentinelAccess};

use super::process::{BUFFER_SIZE, Buffers, Process};
use crate::{
    case::{Following, Port, Tool, ToolFault, ToolFaultKind},
    chance::Chance,
    event_sim::{
        World,
        net::{EndId, Event, Segment},
        shards::setup::MS,
        stop::Phase,
    },
    node_config::{address, port_of},
    oracle::Failure,
    trace::EventKind,
};

/// The time from the end of a process until the next one may start.
const RESTART: u64 = 300 * MS;
/// Interval at which an unanswered connection attempt is repeated.
const REDIAL: u64 = 200 * MS;
/// The default of `--max-pause`.
const MAX_PAUSE: Duration = Duration::from_millis(900);
/// The word that triggers a fault is among this many bytes at the start of a request.
const HEAD_SIZE: usize = 1000;

pub(super) struct Machine<'a> {
    tool: Tool,
    following: &'a Following,
    host: usize,
    process: Option<Process>,
    /// The state of each socket of the process in the network.
    links: BTreeMap<usize, Link>,
    may_start_at: u64,
    planned: Vec<&'a ToolFault>,
    active: Vec<ActiveFault>,
    pub(super) starts: u64,
    pub(super) injected: u64,
    /// Whether a process has ended with success.
    pub(super) has_succeeded: bool,
    /// Whether the target has refused a request for lack of room.
    pub(super) has_seen_oom: bool,
    /// The last failure or warning of the tool.
    pub(super) last_words: String,
}

#[derive(Clone, Copy)]
enum Link {
    /// The attempt is answered at this time, if the node's host can be reached.
    Dialing(u64),
    Open(EndId),
}

struct ActiveFault {
    kind: ToolFaultKind,
    until: u64,
    stalled: Vec<EndId>,
}

impl<'a> Machine<'a> {
    pub(super) fn new(world: &World<'_>, following: &'a Following, tool: Tool) -> Self {
        Self {
            tool,
            following,
            host: world.client_host() + 1 + tool as usize,
            process: None,
            links: BTreeMap::new(),
            may_start_at: 0,
            planned: following.faults.iter().filter(|fault| fault.tool == tool).collect(),
            active: Vec::new(),
            starts: 0,
            injected: 0,
            has_succeeded: false,
            has_seen_oom: false,
            last_words: String::new(),
        }
    }

    pub(super) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(super) const fn has_fault(&self) -> bool {
        !self.active.is_empty()
    }

    /// Starts the tool, unless it runs or has only just ended. Returns whether it did.
    pub(super) fn maybe_start(&mut self, world: &World<'_>) -> bool {
        if self.is_running() || world.now_us() < self.may_start_at || self.has(ToolFaultKind::Kill)
        {
            return false;
        }
        let Following { source_nodes, followed, timeout_ms, .. } = *self.following;
        let is_cluster = source_nodes > world.case.cluster_size()
            || world.case.shards.as_ref().is_some_and(|it| it.has_cluster_ports);
        let port = port_of(if is_cluster { Port::Cluster } else { Port::Main }, followed);
        let source = format!("redis://{}", address(port));
        let nodes = world.case.cluster_of(source_nodes);
        let to = Vec::from_iter(nodes.map(|node| address(port_of(Port::Main, node)).to_string()))
            .join(",");
        let (tool, timeout) = (self.tool, timeout_ms.map(Duration::from_millis));
        world.log(format_args!("{tool:?} starts"));
        self.starts += 1;
        let chance = Chance::new(world.case.seed, "tool", (tool as u64) << 32 | self.starts);
        self.process = Some(Process::spawn(chance, move || import(tool, source, to, timeout)));
        true
    }

    /// Returns when something is due, unless a message arrives earlier.
    pub(super) fn next_turn(&self) -> u64 {
        let process = self.process.iter().filter(|_| !self.has(ToolFaultKind::Freeze));
        let dials = self.links.values().filter_map(|link| match link {
            Link::Dialing(at) => Some(*at),
            Link::Open(_) => None,
        });
        process.map(Process::due_us).chain(dials).min().unwrap_or(u64::MAX)
    }

    /// Lets the process handle what has arrived or is due. Fails if it panics.
    pub(super) fn run(&mut self, world: &mut World<'_>) -> Result<(), Failure> {
        self.end_faults(world);
        let mut due = Vec::new();
        if let Some(process) = self.process.take() {
            for (id, buffers) in &mut process.state().sockets {
                self.receive(world, *id, buffers);
            }
            if !self.has(ToolFaultKind::Freeze) {
                process.run(world.now_us());
            }
            let mut state = process.state();
            due = self.take_due_faults(world, &state.sockets);
            state.sockets.retain(|id, buffers| self.send(world, *id, buffers));
            let (output, outcome) = (mem::take(&mut state.output), state.outcome.take());
            output.lines().for_each(|line| self.print(world, line));
            state.panic.take().map_or(Ok(()), Err)?;
            drop(state);
            self.process = Some(process);
            if let Some(outcome) = outcome {
                self.has_succeeded |= outcome.is_ok();
                self.print(world, &format!("ends with {outcome:?}"));
                self.kill(world);
            }
        }
        due.into_iter().for_each(|fault| self.begin_fault(world, fault));
        Ok(())
    }

    pub(super) fn kill(&mut self, world: &mut World<'_>) {
        self.ends().into_iter().for_each(|end| world.net.close(end));
        self.links.clear();
        self.process = None;
        self.may_start_at = world.now_us() + RESTART;
    }

    fn print(&mut self, world: &World<'_>, line: &str) {
        world.log(format_args!("{:?}: {line}", self.tool));
        if line.starts_with("ends") || line.contains("warning") {
            line.clone_into(&mut self.last_words);
        }
    }

    fn ends(&self) -> Vec<EndId> {
        let end = |link: &Link| if let Link::Open(end) = link { Some(*end) } else { None };
        self.links.values().filter_map(end).collect()
    }

    fn receive(&mut self, world: &mut World<'_>, id: usize, buffers: &mut Buffers) {
        let end = match self.links.get(&id) {
            Some(Link::Dialing(at)) if *at <= world.now_us() => {
                return self.dial(world, id, buffers);
            }
            Some(Link::Dialing(_)) | None => return,
            Some(Link::Open(end)) => *end,
        };
        if !world.net.ends[end].inbox.is_empty() && buffers.received.len() < BUFFER_SIZE {
            let bytes = world.net.read(end, usize::MAX);
            world.record(self.host, EventKind::Reply, end as u32, &bytes);
            self.has_seen_oom |=
                world.case.is_of_target(world.net.caller(end)) && contains(&bytes, "OOM");
            buffers.received.extend(bytes);
        }
        // TCP repeats what a machine has missed without power, and then learns that the connection is gone.
        let (net, node) = (&world.net, world.net.caller(end));
        let is_repeated =
            net.has_unacknowledged(end) && !net.dark[node] && !net.is_blocked(self.host, node);
        let is_reset = is_repeated && net.is_dead(end) && buffers.received.is_empty();
        let end = &net.ends[end];
        buffers.has_ended = end.fin && end.inbox.is_empty();
        if end.closed || is_reset {
            buffers.error = Some(ErrorKind::ConnectionReset);
        }
    }

    /// Completes a connection attempt. The ports of a replaced member lead to its successor, as a host name would.
    fn dial(&mut self, world: &mut World<'_>, id: usize, buffers: &mut Buffers) {
        let has_port = |node: &usize| {
            [Port::Main, Port::Cluster].iter().any(|it| port_of(*it, *node) == buffers.port)
        };
        let node = (0..world.hosts.len())
            .find(has_port)
            .or_else(|| world.membership.host_at(&address(buffers.port)));
        match node {
            Some(node) if world.net.dark[node] || world.net.is_blocked(self.host, node) => {
                self.links.insert(id, Link::Dialing(world.now_us() + REDIAL));
            }
            Some(node)
                if world.node(node).is_some() && world.hosts[node].phase == Phase::Serving =>
            {
                let (end, accepted) = world.net.connect(self.host, node);
                world.net.ends[accepted].port = buffers.port;
                let accept = Event::Accept(node, world.hosts[node].incarnation, accepted);
                world.net.schedule(world.now_us(), accept);
                self.links.insert(id, Link::Open(end));
                buffers.is_connected = true;
            }
            Some(_) | None => {
                self.links.remove(&id);
                buffers.error = Some(ErrorKind::ConnectionRefused);
            }
        }
    }

    /// Sends what the process has written to a socket. Returns whether the socket is still needed.
    fn send(&mut self, world: &mut World<'_>, id: usize, buffers: &mut Buffers) -> bool {
        match self.links.get(&id) {
            None if buffers.error.is_none() => {
                self.links.insert(id, Link::Dialing(world.now_us() + 2 * world.call_us()));
            }
            Some(&Link::Open(end)) if !buffers.unsent.is_empty() => {
                world.net.ends[end].short = false;
                let taken = world.net.send(end, &buffers.unsent);
                world.record(self.host, EventKind::Request, end as u32, &buffers.unsent[..taken]);
                buffers.unsent.drain(..taken);
            }
            Some(_) | None => {}
        }
        let is_done = buffers.is_dropped && (buffers.unsent.is_empty() || buffers.error.is_some());
        if is_done && let Some(Link::Open(end)) = self.links.remove(&id) {
            world.net.close(end);
        }
        !is_done
    }

    fn has(&self, kind: ToolFaultKind) -> bool {
        self.active.iter().any(|fault| fault.kind == kind)
    }

    fn take_due_faults(
        &mut self,
        world: &World<'_>,
        sockets: &BTreeMap<usize, Buffers>,
    ) -> Vec<&'a ToolFault> {
        let is_sent = |word: &str| {
            sockets.values().any(|it| contains(&it.unsent[..it.unsent.len().min(HEAD_SIZE)], word))
        };
        let is_due = |fault: &mut &ToolFault| {
            !world.quiet
                && fault.at_ms * MS <= world.now_us()
                && fault.word.as_deref().is_none_or(is_sent)
        };
        self.planned.extract_if(.., is_due).collect()
    }

    fn begin_fault(&mut self, world: &mut World<'_>, fault: &ToolFault) {
        world.log(format_args!("fault {fault}"));
        self.injected += 1;
        let mut stalled = Vec::new();
        match fault.kind {
            ToolFaultKind::CutOff { node } => {
                for node in world.case.cluster_of(node) {
                    world.net.block(self.host, node);
                    world.net.block(node, self.host);
                }
            }
            ToolFaultKind::Freeze => {}
            ToolFaultKind::Kill => self.kill(world),
            ToolFaultKind::KillWithLateRequests => {
                stalled.extend(self.ends().into_iter().map(|end| world.net.ends[end].other));
                stalled.iter().for_each(|end| world.net.stall(*end));
                self.kill(world);
            }
            ToolFaultKind::Reset => {
                for end in self.ends() {
                    world.net.transmit(end, Segment::Reset);
                    world.net.vanish(end, true);
                }
            }
        }
        let until = world.now_us() + fault.for_ms * MS;
        self.active.push(ActiveFault { kind: fault.kind, until, stalled });
    }

    fn end_faults(&mut self, world: &mut World<'_>) {
        let now = world.now_us();
        for fault in self.active.extract_if(.., |fault| fault.until <= now) {
            fault.stalled.into_iter().for_each(|end| world.net.unstall(end));
            if let ToolFaultKind::CutOff { node } = fault.kind {
                for node in world.case.cluster_of(node) {
                    world.net.unblock(self.host, node);
                    world.net.unblock(node, self.host);
                }
            }
        }
    }
}

fn contains(bytes: &[u8], word: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(word)
}

/// Runs `quorate import SOURCE --to TO`, with `--follow` or `--cut-over`.
fn import(tool: Tool, source: String, to: String, timeout: Option<Duration>) -> Result<(), String> {
    let login = &|| Ok(ConnectOptions::default().with_timeout(timeout));
    let cut_over = CutOverOptions { max_pause: MAX_PAUSE, stop_all_databases: false };
    let import = Import {
        source: source.into(),
        to: Some(to),
        db: Vec::new(),
        replace_all: false,
        dry_run: false,
        follow: tool == Tool::Follow,
        skip_unsupported: false,
        cut_over: (tool == Tool::CutOver).then_some(cut_over),
        copy_users: false,
        allow_stale: false,
        one_node: false,
        skip_functions: false,
        left_out: None,
        sentinel: SentinelAccess { primary: None, password_file: None },
        resume: Resume { resume: false, resume_file: None },
        strict: false,
        json: false,
        login,
        source_login: login,
    };
    import.run().map_err(|failure| failure.to_string())
}

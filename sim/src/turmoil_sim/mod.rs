//! The turmoil simulator: runs a case on the simulated sockets of the turmoil crate. It supports fewer faults than the
//! event simulator.
//!
//! turmoil 0.7.2 has some peculiarities:
//! - A connection that was cut by a partition stays silent forever, so nodes have to notice and reconnect.
//! - A connection attempt across a partition is refused at once, and leaks a socket. So nodes retry rarely.
//! - `fail_rate` undoes one-way partitions, so it is not used.
//! - A crash closes all connections gracefully. For a power loss, the host is therefore cut off first, and connected
//!   again after its restart.
//! - Each write is one segment and one read; `sockets` splits both writes and reads.
//! - A panic in a spawned task is swallowed. So each host is one task, whose panic ends the run.

use std::{
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    time::{Duration, SystemTime},
};

use base::record::Db;

use crate::{
    case::{Case, FaultClass},
    chance::Chance,
    history::Entry,
    node_config::EPOCH_MS,
    oracle::{
        self, DisasterLoss, Failure, Kind, Observed, Replica,
        convergence::{LEADERLESS, difference},
        unmerged,
    },
    report::{Coverage, Report},
    trace::Trace,
};

use client::Client;
use shared::{Shared, client_name, node_name};

mod client;
mod host;
mod nemesis;
mod shared;
mod sockets;

/// The interval at which replicas are compared at the end of a run.
const COMPARE_MS: u64 = 100;
/// A workload that is still running this long after its last step counts as hung.
const HANG_MS: u64 = 30_000;
pub fn run(case: &Case) -> Report {
    let case = Rc::new(case.clone());
    let nodes = case.config.nodes;
    let trace = Rc::new(RefCell::new(Trace::default()));
    let history = Rc::new(RefCell::new(Vec::new()));
    let torn = Rc::new(Cell::new(0));
    let shared = Rc::new(Shared {
        case: Rc::clone(&case),
        trace: Rc::clone(&trace),
        nodes: RefCell::new(vec![None; nodes]),
        starts: vec![Cell::new(0); nodes],
        disks: (0..nodes).map(|_| Rc::default()).collect(),
        fired: RefCell::new([0; _]),
    });
    let mut sim = build(&case);
    for node in 0..nodes {
        let shared = Rc::clone(&shared);
        sim.host(node_name(node), move || host::run(Rc::clone(&shared), node));
    }
    for id in 0..case.config.clients {
        let (history, trace, torn) = (Rc::clone(&history), Rc::clone(&trace), Rc::clone(&torn));
        let client = Client { id, case: Rc::clone(&case), history, trace, torn };
        sim.client(client_name(id), async move {
            client.run().await;
            Ok(())
        });
    }
    if let Some((a, b, slow_ms)) = case.config.slow_link {
        sim.set_link_latency(node_name(a), node_name(b), Duration::from_millis(slow_ms));
    }
    let mut run = Run { sim, shared, nemesis: nemesis::Nemesis::new(&case) };
    let outcome = run.play();
    let simulated_ms = run.now_ms();
    let mut coverage = run.coverage(&history.borrow());
    let observed = run.observe(history.borrow().clone(), outcome.is_ok());
    // Drop the hosts here, while the simulation still exists.
    drop(run.sim);
    let (settled_ms, failure) = match outcome {
        Ok(settled_ms) => {
            let checked = run.shared.check(&observed);
            coverage.histories = checked.as_ref().copied().unwrap_or_default();
            (Some(settled_ms), checked.err())
        }
        // Prefer reporting a safety violation, which explains more than a timeout.
        Err(late) if late.kind == Kind::Liveness => {
            (None, Some(run.shared.check(&observed).err().unwrap_or(late)))
        }
        Err(failure) => (None, Some(failure)),
    };
    let mut fired = *run.shared.fired.borrow();
    fired[FaultClass::TornRequest as usize] = torn.get();
    let trace = trace.borrow().clone();
    Report {
        trace,
        simulated_ms,
        settled_ms,
        fired,
        coverage,
        replicas: observed.replicas,
        history: observed.history,
        queued: Vec::new(),
        pubsub: Default::default(),
        failure,
    }
}

fn build(case: &Case) -> turmoil::Sim<'static> {
    let config = &case.config;
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(Chance::new(case.seed, "turmoil", 0).bits())
        .epoch(SystemTime::UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
        .simulation_duration(Duration::from_secs(24 * 3600))
        .tick_duration(Duration::from_millis(config.tick_ms))
        .min_message_latency(Duration::from_millis(config.latency_ms.0))
        .max_message_latency(Duration::from_millis(config.latency_ms.1))
        .tcp_capacity(config.window);
    if config.shuffle {
        builder.enable_random_order();
    }
    builder.build()
}

struct Run {
    sim: turmoil::Sim<'static>,
    shared: Rc<Shared>,
    nemesis: nemesis::Nemesis,
}

impl Run {
    /// Runs the workload and the faults, then waits until all replicas are identical. Returns how many milliseconds
    /// that wait took.
    fn play(&mut self) -> Result<u64, Failure> {
        let case = Rc::clone(&self.shared.case);
        let quiet_at_ms = case.quiet_at_ms();
        loop {
            let now_ms = self.now_ms();
            self.nemesis.advance(&mut self.sim, &self.shared, now_ms);
            let clients_done = self.step()?;
            if clients_done && self.nemesis.is_over() {
                break;
            }
            if now_ms > quiet_at_ms + HANG_MS {
                return Err(Failure::new(Kind::Harness, "workload", "clients don't end"));
            }
        }
        let quiet_ms = self.now_ms();
        let mut agreed = false;
        let mut compare_at = quiet_ms + 2 * case.config.latency_ms.1;
        loop {
            self.step()?;
            let now_ms = self.now_ms();
            if now_ms < compare_at {
                continue;
            }
            compare_at = now_ms + COMPARE_MS;
            let is_led = self
                .shared
                .nodes
                .borrow()
                .iter()
                .flatten()
                .any(|node| node.borrow().raft().leads().is_some());
            let dbs: &[Db] = if is_led { &Db::ALL } else { &LEADERLESS };
            let difference = difference(&self.replicas(), dbs);
            let has_time = now_ms < quiet_ms + case.config.settle_ms();
            match difference {
                // Followers apply the last committed entries only when a leader tells them to.
                None if !is_led && has_time => agreed = false,
                // The replicas must agree twice in a row, since messages may still have been in flight.
                None if agreed => return Ok(now_ms - quiet_ms),
                None => agreed = true,
                Some(_) if has_time => agreed = false,
                Some(difference) => return Err(difference.after(now_ms - quiet_ms)),
            }
        }
    }

    fn step(&mut self) -> Result<bool, Failure> {
        self.sim.step().map_err(|error| match error.to_string() {
            error if error == host::SPINS => Failure::new(Kind::Liveness, "spin", &error),
            error => Failure::new(Kind::Safety, "panic", &error),
        })
    }

    fn now_ms(&self) -> u64 {
        self.sim.elapsed().as_millis() as u64
    }

    fn replicas(&self) -> Vec<(usize, Replica)> {
        let nodes = self.shared.nodes.borrow();
        let up = nodes.iter().enumerate().filter_map(|(id, node)| Some((id, node.as_ref()?)));
        up.map(|(id, node)| (id, Replica::of(node.borrow().databases()))).collect()
    }

    fn observe(&self, history: Vec<Entry>, settled: bool) -> Observed {
        let nodes = self.shared.nodes.borrow();
        let votes = |node: &usize| nodes[*node].as_ref().is_some_and(|node| node.borrow().votes());
        let has_horizon = nodes.iter().flatten().any(|node| node.borrow().claims().horizon().0 > 0);
        let saved =
            self.shared.disks.iter().flat_map(|disk| unmerged::writes(disk.borrow().unmerged()));
        let expiring = unmerged::expiring(&history).filter(|_| has_horizon);
        Observed {
            no_data_lost: true,
            unmerged: saved.chain(expiring).collect(),
            settled,
            history,
            stops: None,
            replicas: self.replicas(),
            voting: (0..nodes.len()).filter(votes).collect(),
            quorum: nodes.len() / 2 + 1,
            lost: DisasterLoss::default(),
            skew_us: self.shared.case.skew_us(self.now_ms() * 1000),
            // Clocks do not jump in this simulator.
            clocks_set_back: Vec::new(),
            now_us: self.now_ms() * 1000,
            grace_us: self.shared.case.config.timing.skew_max.0 * 1000,
            ..Observed::default()
        }
    }

    /// Collects the coverage counters from the history and from each node's `INFO Replication`.
    fn coverage(&self, history: &[Entry]) -> Coverage {
        let answered = history.iter().filter(|entry| entry.end_us.is_some()).count() as u64;
        let mut coverage = Coverage { answered, ..Coverage::default() };
        for node in self.shared.nodes.borrow().iter().flatten() {
            let info = host::ask(&mut node.borrow_mut(), self.now_ms(), b"INFO Replication\r\n");
            for field in info.split(['\r', '\n', ',']) {
                let number =
                    |name| field.strip_prefix(name).and_then(|text| text.parse::<u64>().ok());
                coverage.behind += number("peers_went_behind:").unwrap_or(0);
                coverage.copied += number("copied=").unwrap_or(0);
            }
        }
        coverage
    }
}

impl Shared {
    fn check(&self, observed: &Observed) -> Result<oracle::Histories, Failure> {
        for (number, node) in self.nodes.borrow().iter().enumerate() {
            let Some(node) = node else { continue };
            let node = node.borrow();
            let checked = catch_unwind(AssertUnwindSafe(|| node.databases().check()));
            if checked.is_err() {
                let detail = format!("the store of n{number} breaks an invariant of its own");
                return Err(Failure::new(Kind::Safety, "store", &detail));
            }
        }
        oracle::check(observed)
    }
}

//! `quorate demo`: a cluster of three nodes in one process.
//!
//! Each node has its own thread, reactor and data directory, and reaches the others through sockets as from
//! another process. All ports are bound before any node starts. A signal stops all three, and so does the failure
//! of one. SHUTDOWN stops only its node, so that a failover can be tried.

use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt as _,
    panic,
    path::{Path, PathBuf},
    thread,
};

use base::limits::Timing;
use clap::Args;
use node::{ClusterOptions, SentinelOptions};
use os::{
    AccessOptions, DataOptions, PRIVATE_FOLDER, Reactor, Stopper,
    config::{Config, Fsync, Place},
    links_max,
};
use tracing::info_span;

use super::{failure::Failure, output::say, sentinel_flags::DEFAULT_NAME, serve::listen};

/// The smallest cluster that survives the loss of a node.
const NODES: u16 = 3;

const EXAMPLES: &str = "\
Examples:
  quorate demo                                  use ports 9000-9002; Ctrl-C stops all three nodes
  quorate demo --port 7000 --data ./demo-data   use ports 7000-7002 and keep the data

In another terminal: nc localhost 9000, quorate cli -p 9000, or quorate top.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Demo {
    /// Start the first node on this port; the others take the next two
    #[arg(long, default_value_t = 9000, value_parser = clap::value_parser!(u16).range(1..=65533))]
    port: u16,

    /// Answer as Redis Sentinel does on this port and the next two; for one that is taken, the system picks another
    #[arg(long, value_name = "PORT", default_value_t = 26379)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=65533))]
    sentinel_port: u16,

    /// The same for the ports of clients in cluster mode
    #[arg(long, value_name = "PORT", default_value_t = 19000)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=65533))]
    cluster_port: u16,

    /// Keep the nodes' data in this directory [default: a temporary one, removed at the end]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl Demo {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let ports: Vec<u16> = (self.port..self.port + NODES).collect();
        let peers: Vec<String> = ports.iter().map(|port| format!("localhost:{port}")).collect();
        let mut bound = Vec::new();
        for port in ports {
            let config = Config::new(Place { port, peers: &peers, ..Place::default() })?;
            bound.push((listen(&config)?, config));
        }
        let links_max = links_max(u64::from(NODES));
        let mut temporary = None;
        let data = match &self.data {
            Some(data) => data.clone(),
            None => {
                let created = tempfile::Builder::new()
                    .prefix("quorate-demo-")
                    .permissions(Permissions::from_mode(PRIVATE_FOLDER))
                    .tempdir()?;
                temporary.insert(created).path().to_owned()
            }
        };
        let mut reactors = Vec::new();
        let (mut sentinels, mut clusters) = ([0; NODES as usize], [0; NODES as usize]);
        for (at, (mut listeners, config)) in (0..).zip(bound) {
            let mut add =
                |first: u16| listeners.add_port(first + at).or_else(|_| listeners.add_port(0));
            let (second, third) = (add(self.sentinel_port)?, add(self.cluster_port)?);
            (sentinels[usize::from(at)], clusters[usize::from(at)]) = (second, third);
            let sentinel =
                Some(SentinelOptions { port: second, name: DEFAULT_NAME.into(), advertise: None });
            let cluster = Some(ClusterOptions { port: third, advertise: None });
            let port = listeners.port();
            let members = config.into_members(port);
            let name = members.name(members.me()).to_owned();
            let path = data.join(format!("quorate-{port}"));
            let options = DataOptions {
                path,
                fsync: Fsync::Always,
                repair: false,
                disaster_start: false,
                all_are_strong: false,
            };
            let (timing, access) =
                (Timing::DEFAULT, AccessOptions { sentinel, cluster, ..AccessOptions::default() });
            let mut reactor =
                Reactor::new(listeners, members, links_max, timing, access, &options, &mut |_| {})?;
            reactor.catch_signals(None)?;
            reactors.push((name, reactor));
        }
        say(format_args!(
            "{}",
            what_to_try(self.port, [sentinels, clusters], self.data.as_deref())
        ));
        run_all(reactors)
    }
}

/// Runs each reactor on its own thread until all have ended.
fn run_all(reactors: Vec<(String, Reactor)>) -> Result<(), Failure> {
    let stoppers: Vec<Stopper> = reactors.iter().map(|(_, reactor)| reactor.stopper()).collect();
    let mut threads = Vec::new();
    for (name, reactor) in reactors {
        let mut stop_all = StopAll(stoppers.clone());
        let node = move || {
            let _names_the_node_in_logs = info_span!("node", %name).entered();
            reactor.run().inspect(|()| stop_all.spare())
        };
        threads.push(thread::Builder::new().spawn(node)?);
    }
    let mut outcome = Ok(());
    for thread in threads {
        match thread.join() {
            Ok(Ok(())) => {}
            Ok(Err(error)) => outcome = Err(Failure::Node(error)),
            Err(panicked) => panic::resume_unwind(panicked),
        }
    }
    outcome
}

/// Stops all nodes when it is dropped: once one has failed or panicked, the demo is over.
struct StopAll(Vec<Stopper>);

impl StopAll {
    fn spare(&mut self) {
        self.0.clear();
    }
}

impl Drop for StopAll {
    fn drop(&mut self) {
        self.0.iter().for_each(Stopper::stop);
    }
}

fn what_to_try(first: u16, further: [[u16; 3]; 2], kept: Option<&Path>) -> String {
    let [sentinels, clusters] =
        further.map(|[one, two, three]| format!("{one}, {two} and {three}"));
    let [second, third] = [first + 1, first + 2];
    let data = match kept {
        Some(path) => format!("in {}", path.display()),
        None => "in a temporary directory, which is removed at the end".to_owned(),
    };
    format!(
        "Three nodes run on ports {first}, {second} and {third}. Each keeps a copy of all keys,\n\
         {data}.\n\
         \n\
         In another terminal, write at one node and read at another:\n\
         \n\
         \x20   nc localhost {first}     then type: SET name john\n\
         \x20   nc localhost {second}     then type: GET name\n\
         \x20   nc localhost {third}     then type: DEL name\n\
         \n\
         Clients in Sentinel mode ask for {DEFAULT_NAME} on ports {sentinels}.\n\
         Clients in cluster mode use ports {clusters}.\n\
         A write is acknowledged once a majority has it. Ctrl-C stops all three nodes.\n"
    )
}

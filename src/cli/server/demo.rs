//! `quorate demo`: runs a cluster of three nodes, or three for each shard, in one process.
//!
//! Each node has its own thread, reactor and data directory, and reaches the others through sockets, as if they were
//! separate processes. All ports are bound before any node starts. A signal stops all nodes, and so does the failure of
//! one. SHUTDOWN stops only the node that receives it, so that a failover can be tried.

use std::{
    fs::Permissions, os::unix::fs::PermissionsExt as _, panic, path::PathBuf, sync::mpsc, thread,
};

use base::limits::Timing;
use clap::Args;
use node::{ClusterOptions, SentinelOptions};
use os::{
    AccessOptions, DataOptions, Listeners, PRIVATE_DIR_MODE, Reactor, Stopper,
    config::{AddressOptions, Config, Fsync},
    links_max,
};
use tracing::info_span;

use crate::cli::{
    admin::shards::ShardsClient,
    client::{ConnectOptions, Target},
    failure::Failure,
    output::print,
    settings::flags::sentinel::DEFAULT_NAME,
};

/// The smallest cluster that survives the loss of a node.
const NODES: u16 = 3;
/// The number of shards is limited, because each node needs three threads and a share of the open files.
const SHARDS_MAX: i64 = 8;
/// Number of attempts to add the shards. A request waits for the first election, but on a busy machine it may time out
/// first.
const ATTEMPTS: usize = 10;

const EXAMPLES: &str = "\
Examples:
  quorate demo                                  use ports 9000-9002; Ctrl-C stops all three nodes
  quorate demo --port 7000 --data ./demo-data   use ports 7000-7002 and keep the data
  quorate demo --shards 2                       spread the keys over two shards, on ports 9000-9005

In another terminal: nc localhost 9000, quorate cli -p 9000, or quorate top.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Demo {
    /// Start the first node on this port; the others take the next ones
    #[arg(long, default_value_t = 9000, value_parser = clap::value_parser!(u16).range(1..=65533))]
    port: u16,

    /// Act as Redis Sentinels on this port and the next ones; if one is taken, the system picks another
    #[arg(long, value_name = "PORT", default_value_t = 26379)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=65533))]
    sentinel_port: u16,

    /// Serve cluster clients on this port and the next ones; if one is taken, the system picks another
    #[arg(long, value_name = "PORT", default_value_t = 19000)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=65533))]
    cluster_port: u16,

    /// Spread the keys over this many shards, with three nodes each
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=SHARDS_MAX))]
    shards: u16,

    /// Keep the nodes' data in this directory [default: a temporary one, removed at the end]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl Demo {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (bound, links_max) = (self.bind()?, links_max(u64::from(NODES * self.shards)));
        let mut temporary = None;
        let data = match &self.data {
            Some(data) => data.clone(),
            None => {
                let created = tempfile::Builder::new()
                    .prefix("quorate-demo-")
                    .permissions(Permissions::from_mode(PRIVATE_DIR_MODE))
                    .tempdir()?;
                temporary.insert(created).path().to_owned()
            }
        };
        let mut reactors = Vec::new();
        let (mut sentinels, mut clusters) = (Vec::new(), Vec::new());
        for (at, (mut listeners, config)) in (0..).zip(bound) {
            let mut add = |first: u16| {
                listeners.add_port(first.saturating_add(at)).or_else(|_| listeners.add_port(0))
            };
            let (second, third) = (add(self.sentinel_port)?, add(self.cluster_port)?);
            sentinels.push(second);
            clusters.push(third);
            let sentinel = Some(SentinelOptions::new(second, DEFAULT_NAME));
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
                strong_databases: node::StrongDatabases::Auto,
            };
            let (timing, access) =
                (Timing::DEFAULT, AccessOptions { sentinel, cluster, ..AccessOptions::default() });
            let mut reactor =
                Reactor::new(listeners, members, links_max, timing, access, &options, &mut |_| {})?;
            reactor.catch_signals(None)?;
            reactors.push((name, reactor));
        }
        let text = self.welcome_text(&sentinels, &clusters);
        let stop_all = StopAll(reactors.iter().map(|(_, reactor)| reactor.stopper()).collect());
        let (first, shards, (sender, failed)) = (self.port, self.shards, mpsc::channel());
        // This thread is not joined, because a signal may stop the nodes before it is done.
        thread::Builder::new().spawn(move || {
            let mut stop_all = stop_all;
            match add_shards(first, shards) {
                Ok(()) => {
                    print(format_args!("{text}"));
                    stop_all.disarm();
                }
                Err(failure) => drop(sender.send(failure)),
            }
        })?;
        run_all(reactors)?;
        failed.try_recv().map_or(Ok(()), Err)
    }

    fn bind(&self) -> Result<Vec<(Listeners, Config)>, Failure> {
        let count = NODES * self.shards;
        let too_high = || Failure::Refused(format!("{count} nodes need a lower --port"));
        let ports =
            Vec::from_iter(self.port..=self.port.checked_add(count - 1).ok_or_else(too_high)?);
        let mut bound = Vec::new();
        for shard in ports.chunks(NODES.into()) {
            let peers: Vec<String> = shard.iter().map(|port| format!("localhost:{port}")).collect();
            for &port in shard {
                let config = Config::new(AddressOptions {
                    port,
                    peers: &peers,
                    ..AddressOptions::default()
                })?;
                bound.push((Listeners::bind(port, config.listen())?, config));
            }
        }
        Ok(bound)
    }

    /// Returns the welcome text with commands to try.
    fn welcome_text(&self, sentinels: &[u16], clusters: &[u16]) -> String {
        let [sentinels, clusters] = [sentinels, clusters]
            .map(|ports| format!("{}, {} and {}", ports[0], ports[1], ports[2]));
        let (shards, first, last) = (self.shards, self.port, self.port + (NODES * self.shards - 1));
        let second = first + 1;
        let data = match &self.data {
            Some(path) => format!("in {}", path.display()),
            None => "in a temporary directory, which is removed at the end".to_owned(),
        };
        let (nodes, more, all) = if shards == 1 {
            let nodes = format!(
                "Three nodes run on ports {first}, {second} and {last}. Each keeps a copy of all keys,\n"
            );
            (nodes, String::new(), "three ")
        } else {
            let nodes = format!(
                "{shards} shards of three nodes run on ports {first} to {last}. Each node serves all keys,\n\
                 and keeps those of its shard "
            );
            (
                nodes,
                format!("    quorate shards {first}   shows the slots and keys of each shard\n"),
                "",
            )
        };
        format!(
            "{nodes}{data}.\n\
             \n\
             In another terminal, write at one node and read at another:\n\
             \n\
             \x20   nc localhost {first}     then type: SET name john\n\
             \x20   nc localhost {second}     then type: GET name\n\
             \x20   nc localhost {last}     then type: DEL name\n\
             {more}\n\
             Clients in Sentinel mode ask for {DEFAULT_NAME} on ports {sentinels}.\n\
             Clients in cluster mode use ports {clusters}.\n\
             A write is acknowledged once a majority has it. Ctrl-C stops all {all}nodes.\n"
        )
    }
}

/// Adds the other clusters as shards to the first one, unless they are shards already, and waits until the slots have
/// moved. `first` is the port of the first node.
fn add_shards(first: u16, shards: u16) -> Result<(), Failure> {
    let name = |shard: u16| format!("localhost:{}", first + shard * NODES);
    let attempt = || {
        let mut client = ShardsClient::new(Target::parse(&name(0))?, ConnectOptions::default())?;
        (1..shards).try_for_each(|shard| client.add(&name(shard), true))?;
        client.finish(true)
    };
    let mut outcome = if shards > 1 { attempt() } else { Ok(()) };
    for _ in 1..ATTEMPTS {
        if matches!(outcome, Err(Failure::Remote(_))) {
            outcome = attempt();
        }
    }
    outcome
}

/// Runs each reactor on its own thread until all have ended.
fn run_all(reactors: Vec<(String, Reactor)>) -> Result<(), Failure> {
    let stoppers: Vec<Stopper> = reactors.iter().map(|(_, reactor)| reactor.stopper()).collect();
    let mut threads = Vec::new();
    for (name, reactor) in reactors {
        let mut stop_all = StopAll(stoppers.clone());
        let node = move || {
            let _names_the_node_in_logs = info_span!("node", %name).entered();
            reactor.run().inspect(|()| stop_all.disarm())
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

/// Stops all nodes when it is dropped, unless `disarm` was called. This ends the demo when a node fails or panics.
struct StopAll(Vec<Stopper>);

impl StopAll {
    fn disarm(&mut self) {
        self.0.clear();
    }
}

impl Drop for StopAll {
    fn drop(&mut self) {
        self.0.iter().for_each(Stopper::stop);
    }
}

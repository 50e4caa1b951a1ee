//! `quorate demo`: runs a cluster of three nodes, or three for each shard, in one process.
//!
//! Each node has its own thread, reactor and data directory, and reaches the others through sockets, as if they were
//! separate processes. All ports are bound before any node starts. A signal stops all nodes, and so does the failure of
//! one. SHUTDOWN and the commands on the standard input stop and start single nodes, so that a failover can be tried.

mod input;
mod nodes;

use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    thread,
};

use clap::Args;
use client::{ConnectOptions, Target};
use os::{Listeners, PRIVATE_DIR_MODE, links_max};
use tool::{Failure, output::print};

use crate::cli::{admin::shards::ShardsClient, settings::flags::sentinel::DEFAULT_NAME};
use nodes::{Event, NodeSettings, Nodes};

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
    /// Port of the first node
    ///
    /// The other nodes take the next ports.
    #[arg(long, default_value_t = 9000, value_parser = clap::value_parser!(u16).range(1..=65533))]
    port: u16,

    /// First port for Redis Sentinel clients
    ///
    /// The nodes act as Redis Sentinels on this port and the next ones. If one is taken, the system picks another.
    #[arg(long, value_name = "PORT", default_value_t = 26379)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=65533))]
    sentinel_port: u16,

    /// First port for Redis Cluster clients
    ///
    /// The nodes serve cluster clients on this port and the next ones. If one is taken, the system picks another.
    #[arg(long, value_name = "PORT", default_value_t = 19000)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=65533))]
    cluster_port: u16,

    /// Spread the keys over this many shards
    ///
    /// Each shard has three nodes.
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=SHARDS_MAX))]
    shards: u16,

    /// Keep the nodes' data in this directory
    ///
    /// Without this flag, the demo uses a temporary directory and removes it at the end.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl Demo {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let is_signalled = os::catch_stop_signals()?;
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
        let mut nodes = Nodes::new();
        let outcome = self
            .start(&data, &mut nodes)
            .and_then(|()| nodes.serve(&is_signalled, &self.commands_text()));
        let stopped = nodes.stop_all();
        outcome.and(stopped)
    }

    /// Starts all nodes, and a thread that adds the shards and then prints the welcome text.
    fn start(&self, data: &Path, nodes: &mut Nodes) -> Result<(), Failure> {
        let (mut bound, mut sentinels, mut clusters) = (Vec::new(), Vec::new(), Vec::new());
        for (mut settings, mut listeners) in self.bind(data)? {
            for port in [&mut settings.sentinel_port, &mut settings.cluster_port] {
                *port = listeners.add_port(*port).or_else(|_| listeners.add_port(0))?;
            }
            sentinels.push(settings.sentinel_port);
            clusters.push(settings.cluster_port);
            bound.push((settings, listeners));
        }
        bound.into_iter().try_for_each(|(settings, listeners)| nodes.add(settings, listeners))?;
        let text = self.welcome_text(&sentinels, &clusters);
        let (first, shards, events) = (self.port, self.shards, nodes.sender());
        // This thread is not joined, because a signal may stop the nodes before it is done.
        thread::Builder::new().spawn(move || {
            let outcome = add_shards(first, shards).inspect(|()| print(format_args!("{text}")));
            _ = events.send(Event::Ready(outcome));
        })?;
        Ok(())
    }

    /// Binds the main port of each node.
    fn bind(&self, data: &Path) -> Result<Vec<(NodeSettings, Listeners)>, Failure> {
        let count = NODES * self.shards;
        let too_high = || Failure::Refused(format!("{count} nodes need a lower --port"));
        let ports =
            Vec::from_iter(self.port..=self.port.checked_add(count - 1).ok_or_else(too_high)?);
        let (mut bound, links_max) = (Vec::new(), links_max(count.into()));
        for shard in ports.chunks(NODES.into()) {
            for &port in shard {
                let settings = NodeSettings {
                    port,
                    sentinel_port: self.sentinel_port.saturating_add(port - self.port),
                    cluster_port: self.cluster_port.saturating_add(port - self.port),
                    peers: shard.iter().map(|port| format!("localhost:{port}")).collect(),
                    path: data.join(format!("quorate-{port}")),
                    links_max,
                };
                let listeners = settings.bind()?;
                bound.push((settings, listeners));
            }
        }
        Ok(bound)
    }

    /// Returns the list of the commands that the demo reads.
    fn commands_text(&self) -> String {
        let port = self.port;
        format!(
            "To try a failover, type here:\n\
             \n\
             \x20   stop {port:<5}    stops that node in order\n\
             \x20   kill {port:<5}    stops it without warning, like a crash\n\
             \x20   start {port:<5}   starts it again, with its data\n\
             \x20   status        shows which nodes run, and which one leads\n\
             \x20   quit          ends the demo\n"
        )
    }

    /// Returns the welcome text with commands to try.
    fn welcome_text(&self, sentinels: &[u16], clusters: &[u16]) -> String {
        let [sentinels, clusters] = [sentinels, clusters]
            .map(|ports| format!("{}, {} and {}", ports[0], ports[1], ports[2]));
        let (shards, first, last) = (self.shards, self.port, self.port + (NODES * self.shards - 1));
        let (second, commands) = (first + 1, self.commands_text());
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
             {commands}\n\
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

//! `quorate demo`: runs a cluster of three nodes, or three for each shard, in one process.
//!
//! Each node has its own thread, reactor and data directory, and reaches the others through sockets, as if they were
//! separate processes. All ports are bound before any node starts. A signal stops all nodes, and so does the failure of
//! one. SHUTDOWN and the commands on the standard input stop, start and freeze single nodes, so that a failover can be
//! tried. No node can outlive the demo, because all are threads of its process.

mod input;
mod nodes;

use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use clap::Args;
use client::{ConnectOptions, Retry, Target, replies::Status};
use os::{Listeners, PRIVATE_DIR_MODE, links_max};
use serde::Serialize;
use serde_json::json;
use tool::{Failure, output::print};

use crate::cli::{admin::shards::ShardsClient, settings::flags::sentinel::DEFAULT_NAME};
use nodes::{Event, NodeSettings, Nodes, listed, status_of};

/// The smallest cluster that survives the loss of a node.
const NODES: u16 = 3;
/// The number of shards is limited, because each node needs three threads and a share of the open files.
const SHARDS_MAX: i64 = 8;
/// Number of attempts to add the shards. A request waits for the first election, but on a busy machine it may time out
/// first.
const ATTEMPTS: usize = 10;
/// How long new nodes may take to elect their leaders, and how often the demo asks them meanwhile.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(60);
const FORMATION_CHECK: Duration = Duration::from_millis(20);

const EXAMPLES: &str = "\
Examples:
  quorate demo                                  use ports 9000-9002; Ctrl-C stops all three nodes
  quorate demo --port 7000 --data ./demo-data   use ports 7000-7002 and keep the data
  quorate demo --shards 2                       spread the keys over two shards, on ports 9000-9005
  quorate demo --port 0                         use free ports, as for tests

In another terminal: nc localhost 9000, quorate cli -p 9000, or quorate top.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Demo {
    /// Port of the first node
    ///
    /// The other nodes take the next ports. With 0 the system picks all ports, also those for Sentinel and cluster
    /// clients, and the demo prints them as a line of JSON once the nodes serve.
    #[arg(long, default_value_t = 9000, value_parser = clap::value_parser!(u16).range(0..=65533))]
    port: u16,

    /// First port for Redis Sentinel clients
    ///
    /// The nodes act as Redis Sentinels on this port and the next ones. If one is taken, the system picks another.
    #[arg(long, value_name = "PORT", default_value_t = 26379, default_value_if("port", "0", "0"))]
    #[arg(value_parser = clap::value_parser!(u16).range(0..=65533))]
    sentinel_port: u16,

    /// First port for Redis Cluster clients
    ///
    /// The nodes serve cluster clients on this port and the next ones. If one is taken, the system picks another.
    #[arg(long, value_name = "PORT", default_value_t = 19000, default_value_if("port", "0", "0"))]
    #[arg(value_parser = clap::value_parser!(u16).range(0..=65533))]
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
        if self.port == 0 && self.data.is_some() {
            return Err(Failure::refused(
                "with --port 0 the next start would have other ports, and could not use the data; \
                 choose a port, or leave out --data",
            ));
        }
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
            .and_then(|ports| nodes.serve(&is_signalled, &commands_text(ports.main[0])));
        let stopped = nodes.stop_all();
        outcome.and(stopped)
    }

    /// Starts all nodes, and a thread that sets the cluster up and then prints the welcome text.
    fn start(&self, data: &Path, nodes: &mut Nodes) -> Result<Ports, Failure> {
        let (ports, listeners) = self.bind()?;
        let (mut is_new, links_max) = (true, links_max((NODES * self.shards).into()));
        for (index, listeners) in listeners.into_iter().enumerate() {
            let port = ports.main[index];
            let shard = ports.shards().filter(|shard| shard.contains(&port)).flatten();
            let settings = NodeSettings {
                port,
                sentinel_port: ports.sentinel[index],
                cluster_port: ports.cluster[index],
                peers: shard.map(|port| format!("localhost:{port}")).collect(),
                path: data.join(format!("quorate-{port}")),
                links_max,
            };
            is_new &= !settings.path.exists();
            nodes.add(settings, listeners)?;
        }

        // This thread is not joined, because a signal may stop the nodes before it is done.
        let (text, all, events) = (self.welcome_text(&ports), ports.clone(), nodes.sender());
        thread::Builder::new().spawn(move || {
            let formed = if is_new { await_formation(&all) } else { Ok(()) };
            let outcome = formed.and_then(|()| add_shards(&all));
            _ = events.send(Event::Ready(outcome.inspect(|()| print(format_args!("{text}")))));
        })?;
        Ok(ports)
    }

    /// Binds the three ports of each node.
    fn bind(&self) -> Result<(Ports, Vec<Listeners>), Failure> {
        let count = NODES * self.shards;
        if self.port.checked_add(count - 1).is_none() {
            return Err(Failure::Refused(format!("{count} nodes need a lower --port")));
        }
        let nth = |first: u16, index| if first == 0 { 0 } else { first.saturating_add(index) };

        // The main ports come first, because the other kinds give way if their ports are taken.
        let bound = (0..count).map(|index| Listeners::bind(nth(self.port, index), &[]));
        let mut all = bound.collect::<Result<Vec<_>, _>>()?;
        let mut ports = Ports::default();
        for (index, listeners) in (0..).zip(&mut all) {
            ports.main.push(listeners.port());
            let mut add =
                |first| listeners.add_port(nth(first, index)).or_else(|_| listeners.add_port(0));
            ports.sentinel.push(add(self.sentinel_port)?);
            ports.cluster.push(add(self.cluster_port)?);
        }
        Ok((ports, all))
    }

    /// Returns the welcome text with commands to try. If the system has picked the ports, its last line lists them as
    /// JSON.
    fn welcome_text(&self, ports: &Ports) -> String {
        let [sentinels, clusters] =
            [&ports.sentinel, &ports.cluster].map(|ports| listed(&ports[..NODES.into()]));
        let (shards, main) = (self.shards, listed(&ports.main));
        let (first, second, last) =
            (ports.main[0], ports.main[1], ports.main[ports.main.len() - 1]);
        let data = match &self.data {
            Some(path) => format!("in {}", path.display()),
            None => "in a temporary directory, which is removed at the end".to_owned(),
        };
        let (nodes, more, all) = if shards == 1 {
            let nodes =
                format!("Three nodes run on ports {main}. Each keeps a copy of all keys,\n");
            (nodes, String::new(), "three ")
        } else {
            let main = if self.port == 0 { main } else { format!("{first} to {last}") };
            let nodes = format!(
                "{shards} shards of three nodes run on ports {main}. Each node serves all keys,\n\
                 and keeps those of its shard "
            );
            (
                nodes,
                format!("    quorate shards {first}   shows the slots and keys of each shard\n"),
                "",
            )
        };
        let commands = commands_text(first);
        let json = if self.port == 0 { format!("{}\n", json!(ports)) } else { String::new() };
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
             A write is acknowledged once a majority has it. Ctrl-C stops all {all}nodes.\n\
             {json}"
        )
    }
}

/// The ports of all nodes, shard by shard. A node has the same index in each list.
#[derive(Clone, Debug, Default, Serialize)]
struct Ports {
    #[serde(rename = "ports")]
    main: Vec<u16>,
    #[serde(rename = "sentinel_ports")]
    sentinel: Vec<u16>,
    #[serde(rename = "cluster_ports")]
    cluster: Vec<u16>,
}

impl Ports {
    /// Returns the main ports of each shard.
    fn shards(&self) -> impl Iterator<Item = &[u16]> {
        self.main.chunks(NODES.into())
    }
}

/// Returns the list of the commands that the demo reads, with `port` as the example.
fn commands_text(port: u16) -> String {
    format!(
        "To try a failover, type here:\n\
         \n\
         \x20   stop {port:<5}     stops that node in order\n\
         \x20   kill {port:<5}     stops it without warning, like a crash\n\
         \x20   start {port:<5}    starts it again, with its data\n\
         \x20   freeze {port:<5}   makes it hang, with its connections open\n\
         \x20   resume {port:<5}   lets it go on\n\
         \x20   status         shows which nodes run, and which one leads\n\
         \x20   quit           ends the demo\n"
    )
}

/// Waits until every node knows its leader. A new cluster forms only while all its nodes run, so a command that stopped
/// one of them earlier would leave the other two without a majority.
fn await_formation(ports: &Ports) -> Result<(), Failure> {
    let mut retry = Retry::within(FORMATION_TIMEOUT, FORMATION_CHECK);
    let is_formed = |status: Status| status.majority.reached && status.leader.is_some();
    for &port in &ports.main {
        while !status_of(port).is_some_and(is_formed) {
            if !retry.pause() {
                return Err(Failure::Remote(format!("node {port} has found no leader")));
            }
        }
    }
    Ok(())
}

/// Adds the other clusters as shards to the first one, unless they are shards already, and waits until the slots have
/// moved.
fn add_shards(ports: &Ports) -> Result<(), Failure> {
    let names = Vec::from_iter(ports.shards().map(|shard| format!("localhost:{}", shard[0])));
    let attempt = || {
        let mut client = ShardsClient::new(Target::parse(&names[0])?, ConnectOptions::default())?;
        names[1..].iter().try_for_each(|name| client.add(name, true))?;
        client.finish(true)
    };
    let mut outcome = if names.len() > 1 { attempt() } else { Ok(()) };
    for _ in 1..ATTEMPTS {
        if matches!(outcome, Err(Failure::Remote(_))) {
            outcome = attempt();
        }
    }
    outcome
}

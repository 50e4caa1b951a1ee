//! `quorate top`: shows the statistics of all nodes of a cluster, and keeps them updated.
//!
//! One node is enough to find the others. All are polled concurrently, so that a node that hangs does not delay the
//! statistics of the others.

mod sample;
mod screen;
mod view;

use std::{
    collections::BTreeMap,
    io,
    ops::RangeInclusive,
    thread,
    time::{Duration, Instant},
};

use clap::Args;

use crate::cli::{
    client::{ConnectOptions, Connection, Login, Target, Targets},
    durations,
    failure::Failure,
    output::print_bytes,
};
pub(crate) use sample::Sample;
use screen::Screen;
use view::NodeView;

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The default of `--interval`, its default with `--once`, and its range.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_ONCE: Duration = Duration::from_secs(1);
const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(3600);

const EXAMPLES: &str = "\
Examples:
  quorate top                     show the cluster of localhost:9000 until you press q
  quorate top localhost:9001 -i 5 find the cluster through another node; update every 5 seconds
  quorate top --once              print the statistics once, after a second
  quorate top --json              print one JSON object per line, for programs

The columns fit the terminal; a wider one shows more of them. ops/s and syncs count since the last
update. Latencies cover the last 10 to 20 seconds, from reading a request to having its reply. lag
is how far a node is behind the leader's log and the writes of other nodes; \"repair\" means that it
is catching up through a snapshot or a repair pass. term rises with each election. memory is the
resident size of the process. - means unknown.

q, Ctrl-C or Ctrl-D ends it.
The default --timeout is 1 second. Exit code 1: no node answers.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Top {
    /// Show the cluster of these nodes
    ///
    /// One is enough to find the others.
    #[arg(value_name = "HOST:PORT,...", default_value = "localhost:9000")]
    nodes: Vec<String>,

    /// Update at this interval [default: 2s, or 1s with --once]
    #[arg(short, long, value_name = "SECONDS", value_parser = durations::seconds)]
    interval: Option<Duration>,

    /// Print the statistics once
    #[arg(long)]
    once: bool,

    /// Print JSON, one object per line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    login: Login,
}

struct Node {
    target: Target,
    options: ConnectOptions,
    connection: Option<Connection>,
    now: Result<Sample, String>,
    before: Option<Sample>,
}

type Nodes = BTreeMap<String, Node>;

impl Top {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let interval = self.interval.unwrap_or(if self.once { INTERVAL_ONCE } else { INTERVAL });
        if !INTERVALS.contains(&interval) {
            let text = "the interval must be 0.05 to 3600 seconds, like --interval 500ms";
            return Err(Failure::Refused(text.to_owned()));
        }
        let targets = Targets::parse_with(&self.nodes, None)?;
        // Use the same credentials for the nodes that are discovered later.
        let options = self.login.options()?.for_targets(&targets)?;
        let mut nodes = Nodes::new();
        for target in targets.iter() {
            nodes
                .insert(target.to_string(), Node::new(target.clone(), options.for_target(target)?));
        }
        poll(&mut nodes);
        let mut screen = None;
        loop {
            let begun = Instant::now();
            let found = discover(&mut nodes, &options);
            check_any(&nodes)?;
            // Rates need two samples, and the nodes just found have none.
            if found {
                poll(&mut nodes);
            }
            // Switch screens only after a node has answered, so that errors appear on the normal screen.
            if screen.is_none() && !self.once && !self.json {
                screen = Screen::open()?;
                if screen.is_some() {
                    self.show(&nodes, screen.as_ref());
                }
            }
            let rest = interval.saturating_sub(begun.elapsed());
            match &screen {
                Some(screen) if screen.wait(rest) => return Ok(()),
                Some(_) => {}
                None => thread::sleep(rest),
            }
            poll(&mut nodes);
            if !self.show(&nodes, screen.as_ref()) || self.once {
                return check_any(&nodes);
            }
        }
    }

    /// Prints the statistics of all nodes. Returns false if the output is closed.
    fn show(&self, nodes: &Nodes, screen: Option<&Screen>) -> bool {
        let mut view: Vec<NodeView<'_>> =
            nodes.iter().map(|(name, node)| node.view(name)).collect();
        view.sort_by_key(NodeView::shard);
        let width = screen::size().map_or(usize::MAX - 1, |size| size.ws_col.into());
        match screen {
            Some(screen) => screen.show(&format!("{}\nPress q to quit.", view::text(&view, width))),
            None if self.json => print_bytes(format!("{}\n", view::json(&view)).as_bytes()),
            None => print_bytes(view::text(&view, width).as_bytes()),
        }
    }
}

/// Fails if no node answers.
fn check_any(nodes: &Nodes) -> Result<(), Failure> {
    let errors =
        nodes.iter().map(|(name, node)| Some(format!("{name}: {}", node.now.as_ref().err()?)));
    match errors.collect::<Option<Vec<_>>>() {
        Some(errors) => Err(Failure::Remote(format!("no node answers: {}", errors.join("; ")))),
        None => Ok(()),
    }
}

/// Takes a new sample from all nodes concurrently.
fn poll(nodes: &mut Nodes) {
    thread::scope(|scope| {
        nodes.values_mut().for_each(|node| {
            scope.spawn(|| node.poll());
        });
    });
}

/// Renames the nodes to their names in the cluster, and adds the other nodes that they report. Returns true if any were
/// added.
fn discover(nodes: &mut Nodes, options: &ConnectOptions) -> bool {
    *nodes = std::mem::take(nodes)
        .into_iter()
        .map(|(name, node)| {
            let own = node.now.as_ref().ok().and_then(Sample::name).map(str::to_owned);
            (own.unwrap_or(name), node)
        })
        .collect();
    let samples = nodes.values().filter_map(|node| node.now.as_ref().ok());
    let named = samples.clone().flat_map(Sample::members).map(|member| &member.name);
    let named: Vec<String> =
        named.chain(samples.flat_map(|sample| &sample.nodes_of_shards)).cloned().collect();
    let before = nodes.len();
    for name in named {
        if let Ok(target) = Target::parse(&name) {
            nodes.entry(name).or_insert_with(|| Node::new(target, options.clone()));
        }
    }
    nodes.len() > before
}

impl Node {
    fn new(target: Target, options: ConnectOptions) -> Self {
        let now = Err("not polled yet".to_owned());
        Self { target, options, connection: None, now, before: None }
    }

    fn poll(&mut self) {
        let sample = self.sample();
        if sample.is_err() {
            self.connection = None;
        }
        let sample = sample.map_err(|error| error.to_string());
        if let Ok(before) = std::mem::replace(&mut self.now, sample) {
            self.before = Some(before);
        }
    }

    fn sample(&mut self) -> io::Result<Sample> {
        let connection = match self.connection.take() {
            Some(connection) => self.connection.insert(connection),
            None => {
                self.connection.insert(Connection::connect(&self.target, &self.options, TIMEOUT)?)
            }
        };
        Sample::take_with_shards(connection)
    }

    fn view<'a>(&'a self, name: &'a str) -> NodeView<'a> {
        let now = self.now.as_ref().map_err(String::as_str);
        NodeView { name, now, before: self.before.as_ref() }
    }
}

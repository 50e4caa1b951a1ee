//! `quorate top`: shows the statistics of all nodes of a cluster, or its busiest keys, commands or clients, and keeps
//! them updated.
//!
//! One node is enough to find the others. All are polled concurrently, so that a node that hangs does not delay the
//! statistics of the others.

mod activity;
mod ranking;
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
use client::{ConnectOptions, Connection, Target};
use tool::{Failure, output::print_bytes};

use crate::cli::{durations, login::Login};
use activity::{Activity, Meter, View};
use ranking::{Ranking, Sort};
use sample::Sample;
use screen::{Input, Screen};
use view::NodeView;

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The default of `--interval`, its default with `--once`, and its range.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_ONCE: Duration = Duration::from_secs(1);
const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(3600);

const KEYS_HELP: &str = "Views: n nodes, k keys, m commands, c clients; s sorts. Press q to quit.";

const EXAMPLES: &str = "\
Examples:
  quorate top                     show the cluster of localhost:9000 until you press q
  quorate top 9001 -i 5           find the cluster through another node; update every 5 seconds
  quorate top --once              print the statistics once, after a second
  quorate top --json              print one JSON object per line, for programs
  quorate top --view keys --once  print the keys with the most requests

The columns fit the terminal; a wider one shows more of them. ops/s and syncs count since the last
update. Latencies cover the last 10 to 20 seconds, from reading a request to having its reply. lag
is how far a node is behind the leader's log and the writes of other nodes; \"repair\" means that it
is catching up through a snapshot or a repair pass. term rises with each election. memory is the
resident size of the process. With max-spill, \"on disk\" is the data that are not in memory, and
waiting is the time spent on them. - means unknown. The problems below the table are those of
`quorate status`, and the nodes that do not answer this tool.

The other views add up all nodes. ms/s is execution time, and * marks the order. Keys are sampled
only while they are shown. To find big keys that nobody uses, run redis-cli --bigkeys.

n, k, m and c switch the view, and s the order. q, Ctrl-C or Ctrl-D ends it.
The default --timeout is 1 second. Exit code 1: no node answers.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Top {
    /// Show the cluster of these nodes [default: localhost:9000]
    ///
    /// One is enough to find the others.
    #[arg(value_name = "HOST:PORT,...")]
    nodes: Vec<String>,

    /// Update at this interval [default: 2s, or 1s with --once]
    #[arg(short, long, value_name = "SECONDS", value_parser = durations::seconds)]
    interval: Option<Duration>,

    /// Show nodes, or the busiest keys, commands or clients
    #[arg(long, value_name = "VIEW", value_enum, default_value_t = View::Nodes)]
    #[arg(hide_possible_values = true)]
    view: View,

    /// Sort by requests, bytes or time [default: requests; time for commands]
    #[arg(long, value_name = "FIGURE", value_enum, hide_possible_values = true)]
    sort: Option<Sort>,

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
    meter: Meter,
    /// The rates for the current view, or why the node has refused them.
    rates: Result<Activity, String>,
}

type Nodes = BTreeMap<String, Node>;

impl Top {
    pub(crate) fn run(mut self) -> Result<(), Failure> {
        let interval = self.interval.unwrap_or(if self.once { INTERVAL_ONCE } else { INTERVAL });
        if !INTERVALS.contains(&interval) {
            let text = "the interval must be 0.05 to 3600 seconds, like --interval 500ms";
            return Err(Failure::Refused(text.to_owned()));
        }
        if self.sort.is_some_and(|sort| !Sort::of(self.view).contains(&sort)) {
            let text = "--sort needs --view keys, commands (requests or time) or clients (requests or bytes)";
            return Err(Failure::Refused(text.to_owned()));
        }
        // Use the same credentials for the nodes that are discovered later.
        let (targets, options) = self.login.nodes(&self.nodes)?;
        let mut nodes = Nodes::new();
        for target in targets.iter() {
            nodes
                .insert(target.to_string(), Node::new(target.clone(), options.for_target(target)?));
        }
        let outcome = self.watch(&mut nodes, &options, interval);
        for_each(&mut nodes, |_, node| node.end_view());
        outcome
    }

    fn watch(
        &mut self,
        nodes: &mut Nodes,
        options: &ConnectOptions,
        interval: Duration,
    ) -> Result<(), Failure> {
        let poll = |nodes: &mut Nodes, view| {
            for_each(nodes, |name, node| node.poll(name, view, interval));
        };
        poll(nodes, self.view);
        let mut screen = None;
        loop {
            let mut due = Instant::now() + interval;
            let found = discover(nodes, options);
            check_any(nodes)?;
            // Rates need two samples, and the nodes just found have none.
            if found {
                poll(nodes, self.view);
                due = Instant::now() + interval;
            }
            // Switch screens only after a node has answered, so that errors appear on the normal screen.
            if screen.is_none() && !self.once && !self.json {
                screen = Screen::open()?;
                if screen.is_some() {
                    self.show(nodes, screen.as_ref());
                }
            }
            while let Some(input) = wait(screen.as_ref(), due) {
                let Input::Key(key) = input else { return Ok(()) };
                if self.on_key(key) {
                    for_each(nodes, |_, node| node.end_view());
                    poll(nodes, self.view);
                    due = Instant::now() + interval.min(INTERVAL_ONCE);
                }
                self.show(nodes, screen.as_ref());
            }
            poll(nodes, self.view);
            if !self.show(nodes, screen.as_ref()) || self.once {
                return check_any(nodes);
            }
        }
    }

    /// Changes the view or the order. Returns true if the view has changed.
    fn on_key(&mut self, key: u8) -> bool {
        let view = match key {
            b'c' => View::Clients,
            b'k' => View::Keys,
            b'm' => View::Commands,
            b'n' => View::Nodes,
            b's' => {
                let from_current = Sort::of(self.view).iter().copied();
                self.sort = from_current.skip_while(|sort| Some(*sort) != self.sort()).nth(1);
                return false;
            }
            _ => return false,
        };
        if view == self.view {
            return false;
        }
        (self.view, self.sort) = (view, None);
        true
    }

    /// Returns the order of the rows, or `None` for the view of the nodes.
    fn sort(&self) -> Option<Sort> {
        self.sort.or_else(|| Sort::of(self.view).first().copied())
    }

    /// Prints the current view. Returns false if the output is closed.
    fn show(&self, nodes: &Nodes, screen: Option<&Screen>) -> bool {
        let width = screen::size().map_or(usize::MAX - 1, |size| size.ws_col.into());
        let text = if let Some(sort) = self.sort() {
            let rates = nodes.iter().map(|(name, node)| (name.as_str(), node.rates()));
            let ranking = Ranking::new((self.view, sort), rates);
            if self.json { format!("{}\n", ranking.json()) } else { ranking.text(width) }
        } else {
            let mut view: Vec<NodeView<'_>> =
                nodes.iter().map(|(name, node)| node.view(name)).collect();
            view.sort_by_key(NodeView::shard);
            if self.json { format!("{}\n", view::json(&view)) } else { view::text(&view, width) }
        };
        match screen {
            Some(screen) => screen.show(&text, KEYS_HELP),
            None => print_bytes(text.as_bytes()),
        }
    }
}

/// Waits until `due`. Returns early with what the user does on the screen.
fn wait(screen: Option<&Screen>, due: Instant) -> Option<Input> {
    let rest = due.saturating_duration_since(Instant::now());
    if screen.is_none() {
        thread::sleep(rest);
    }
    screen?.wait(rest)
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

/// Does `work` for all nodes concurrently.
fn for_each(nodes: &mut Nodes, work: impl Fn(&str, &mut Node) + Sync) {
    let work = &work;
    thread::scope(|scope| {
        for (name, node) in nodes {
            scope.spawn(move || work(name, node));
        }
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
    let named = Vec::from_iter(samples.flat_map(Sample::nodes).map(str::to_owned));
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
        let (meter, rates) = (Meter::default(), Ok(Activity::new()));
        Self { target, options, connection: None, now, before: None, meter, rates }
    }

    fn poll(&mut self, name: &str, view: View, interval: Duration) {
        let sample = self.sample(name, view, interval);
        if sample.is_err() {
            (self.connection, self.meter) = (None, Meter::default());
        }
        let sample = sample.map_err(|error| error.to_string());
        if let Ok(before) = std::mem::replace(&mut self.now, sample) {
            self.before = Some(before);
        }
    }

    fn sample(&mut self, name: &str, view: View, interval: Duration) -> io::Result<Sample> {
        let connection = match self.connection.take() {
            Some(connection) => self.connection.insert(connection),
            None => {
                self.connection.insert(Connection::connect(&self.target, &self.options, TIMEOUT)?)
            }
        };
        let sample = Sample::take(connection, self.now.as_ref().ok())?;
        let name = sample.name().unwrap_or(name);
        self.rates = self.meter.measure((name, connection), view, interval)?;
        Ok(sample)
    }

    /// Ends the measurement for the current view.
    fn end_view(&mut self) {
        let meter = std::mem::take(&mut self.meter);
        if self.connection.as_mut().is_some_and(|connection| meter.finish(connection).is_err()) {
            self.connection = None;
        }
    }

    fn rates(&self) -> Result<&Activity, &str> {
        self.now.as_ref().and(self.rates.as_ref()).map_err(String::as_str)
    }

    fn view<'a>(&'a self, name: &'a str) -> NodeView<'a> {
        let now = self.now.as_ref().map_err(String::as_str);
        NodeView { name, now, before: self.before.as_ref() }
    }
}

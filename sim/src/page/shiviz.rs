//! Renders a run as text for ShiViz (Beschastnikh et al., "Debugging distributed systems", 2016): a line for each
//! event, with the vector clock of its host. Messages order the events of different hosts. Pings and their answers are
//! left out.
//!
//! The first line is the regular expression that parses the event lines. The second line would give the delimiter
//! between several runs, and is empty.

use std::{collections::BTreeMap, fmt::Write as _};

use super::{RecordedRun, data};
use crate::{
    describe,
    recording::{Fate, Message, Moment},
};

/// The regular expression with which ShiViz parses a line.
pub const PARSER: &str = r"(?<host>\S+) (?<clock>\{.*?\}) (?<at>\S+ ms) (?<event>.*)";

/// An event at one host.
enum Event<'a> {
    /// A local event, without a message: its host and its description.
    Own(usize, String),
    Receive(usize, &'a Message),
    Send(usize, &'a Message),
}

type Clock = BTreeMap<usize, u64>;

/// Returns the contents of the ShiViz log file.
pub fn shiviz(run: &RecordedRun<'_>) -> String {
    let nodes = run.case.config.nodes;
    let mut text = format!("{PARSER}\n\n");
    let mut clocks: BTreeMap<usize, Clock> = BTreeMap::new();
    let mut sent: BTreeMap<usize, Clock> = BTreeMap::new();
    for (at, event) in events(run) {
        let (host, words) = match &event {
            Event::Own(host, words) => (*host, words.clone()),
            Event::Receive(_, message) => {
                (message.to, format!("receives {}", about(message, message.from, nodes, "from")))
            }
            Event::Send(_, message) => {
                (message.from, format!("sends {}", about(message, message.to, nodes, "to")))
            }
        };
        let clock = clocks.entry(host).or_default();
        *clock.entry(host).or_default() += 1;
        match event {
            Event::Own(..) => {}
            Event::Receive(number, _) => {
                for (other, count) in sent.remove(&number).unwrap_or_default() {
                    let known = clock.entry(other).or_default();
                    *known = count.max(*known);
                }
            }
            Event::Send(number, _) => {
                sent.insert(number, clock.clone());
            }
        }
        let entries: Vec<String> = clock
            .iter()
            .map(|(host, count)| format!("\"{}\":{count}", name(*host, nodes)))
            .collect();
        let (clock, ms, us) = (entries.join(","), at.at_us / 1000, at.at_us % 1000);
        let words: String = words.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        let _ = writeln!(text, "{} {{{clock}}} {ms}.{us:03} ms {words}", name(host, nodes));
    }
    text
}

/// Returns all events in chronological order.
fn events<'a>(run: &RecordedRun<'a>) -> Vec<(Moment, Event<'a>)> {
    let (recording, history) = (run.recording, &run.report.history);
    let nodes = run.case.config.nodes;
    let mut events = Vec::new();
    for (number, message) in recording.messages.iter().enumerate() {
        if ["Ping", "Pong"].contains(&&message.kind[..]) {
            continue;
        }
        events.push((message.sent, Event::Send(number, message)));
        if let Fate::Delivered(at) = message.fate {
            events.push((at, Event::Receive(number, message)));
        }
    }
    let mut own = |at: Option<Moment>, host: usize, words: String| {
        events.extend(at.map(|at| (at, Event::Own(host, words))));
    };
    for incarnation in &recording.incarnations {
        own(
            Some(incarnation.from),
            incarnation.node,
            format!("begins incarnation {}", incarnation.number),
        );
        own(incarnation.to, incarnation.node, format!("ends incarnation {}", incarnation.number));
    }
    for fault in &recording.faults {
        let (words, hosts) = data::describe_fault(&run.case.faults[fault.index], nodes);
        for host in hosts {
            own(Some(fault.from), host, format!("fault begins: {words}"));
            own(fault.to, host, format!("fault ends: {words}"));
        }
    }
    for mark in &recording.marks {
        own(Some(mark.at), mark.node, data::mark(&mark.what).1);
    }
    for (at, entry, answer) in &recording.client_events {
        let Some(entry) = history.get(*entry) else { continue };
        let (request, reply) = (describe::request(&entry.op), describe::outcome(&entry.outcome));
        let words =
            if *answer { format!("gets {reply} for {request}") } else { format!("asks {request}") };
        own(Some(*at), nodes + entry.client, words);
    }
    events.sort_by_key(|(at, _)| *at);
    events
}

fn about(message: &Message, other: usize, nodes: usize, way: &str) -> String {
    let keys: Vec<_> = message.keys.iter().map(|(_, key)| String::from_utf8_lossy(key)).collect();
    let keys = if keys.is_empty() { String::new() } else { format!(" of {}", keys.join(", ")) };
    format!("{}{keys} {way} {}", message.kind, name(other, nodes))
}

fn name(host: usize, nodes: usize) -> String {
    if host < nodes { format!("n{host}") } else { format!("c{}", host - nodes) }
}

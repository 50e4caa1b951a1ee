//! The connection of a session, which sends commands and collects their replies.

use base::proto::append_header;
use data::{command::op::Answer, tx::parse_reply};

use super::step::View;
use crate::{
    case::{Case, Port},
    event_sim::net::{EndId, Event, Net, Segment},
    node_config::port_of,
    trace::{EventKind, Trace},
};

pub(super) struct Connection {
    pub(super) end: EndId,
    received: Vec<u8>,
    /// Number of commands that were sent and are not answered yet.
    awaited: usize,
    pub(super) until_us: u64,
}

impl Connection {
    pub(super) fn open(
        case: &Case,
        (node, port): (usize, Port),
        net: &mut Net,
        view: &View,
    ) -> Self {
        let config = &case.config;
        let (end, accepted) = net.connect(config.nodes + config.clients, node);
        net.ends[accepted].port = port_of(port, node);
        net.schedule(net.now_us, Event::Accept(node, view.nodes[node].incarnation, accepted));
        let until_us = net.now_us + 2 * config.timeout_ms() * 1000;
        Self { end, received: Vec::new(), awaited: 0, until_us }
    }

    pub(super) fn send(&mut self, net: &mut Net, trace: &mut Trace, commands: &[String]) {
        let mut bytes = Vec::new();
        for command in commands {
            append_header(b'*', command.split(' ').count() as u64, &mut bytes);
            for word in command.split(' ') {
                let word = from_hex(word).unwrap_or_else(|| word.into());
                append_header(b'$', word.len() as u64, &mut bytes);
                bytes.extend(word.iter().chain(b"\r\n"));
            }
        }
        self.awaited = commands.len();
        trace.record(net.now_us, net.place(self.end), EventKind::Request, self.end as u32, &bytes);
        net.transmit(self.end, Segment::Bytes(bytes));
    }

    /// Returns the replies, once all have arrived.
    pub(super) fn receive(
        &mut self,
        net: &mut Net,
        trace: &mut Trace,
    ) -> Option<Vec<Answer<'static>>> {
        if net.ends[self.end].inbox.is_empty() {
            return None;
        }
        let bytes = net.read(self.end, usize::MAX);
        trace.record(net.now_us, net.place(self.end), EventKind::Reply, self.end as u32, &bytes);
        self.received.extend(bytes);
        let mut rest = &self.received[..];
        let answers = (0..self.awaited).map(|_| parse_reply(&mut rest)).collect::<Option<_>>()?;
        self.received.clear();
        Some(answers)
    }
}

fn from_hex(word: &str) -> Option<Vec<u8>> {
    let digits = word.strip_prefix("0x")?;
    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    (0..digits.len()).step_by(2).map(byte).collect()
}

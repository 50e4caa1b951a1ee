//! One RESP3 connection, which receives pushes between its replies.

use crate::event_sim::shards::net::Net;

/// The database of the subscribers and caching clients. No other client flushes it.
const DB: u8 = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Error(String),
    List(Vec<Self>),
    Null,
    Push(Vec<Self>),
    /// A string or a number.
    Text(String),
}

#[derive(Debug)]
pub(super) struct Ear {
    pub(super) node: usize,
    client: usize,
    /// The received bytes of an incomplete value.
    input: Vec<u8>,
    /// Number of outstanding replies to HELLO and SELECT.
    greetings: usize,
}

impl Value {
    pub(super) fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }

    /// Returns the value as a counter. Null, which means that the counter does not exist, is 0.
    pub(super) fn count(&self) -> Option<u64> {
        if *self == Self::Null { Some(0) } else { self.text().parse().ok() }
    }

    fn parse(bytes: &mut &[u8]) -> Option<Self> {
        let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
        let (sigil, line) = (bytes[0], String::from_utf8_lossy(&bytes[1..end]).into_owned());
        *bytes = &bytes[end + 2..];
        let mut items = |count| (0..count).map(|_| Self::parse(bytes)).collect::<Option<Vec<_>>>();
        Some(match (sigil, line.parse::<usize>()) {
            (b'-', _) => Self::Error(line),
            (b'*', Ok(count)) => Self::List(items(count)?),
            (b'%', Ok(count)) => Self::List(items(2 * count)?),
            (b'>', Ok(count)) => Self::Push(items(count)?),
            (b'$', Ok(size)) => {
                let (text, rest) = bytes.split_at_checked(size + 2)?;
                *bytes = rest;
                Self::Text(String::from_utf8_lossy(&text[..size]).into_owned())
            }
            (b'$' | b'*' | b'_', _) => Self::Null,
            _ => Self::Text(line),
        })
    }
}

impl Ear {
    pub(super) fn open(net: &mut Net, node: usize) -> Self {
        let ear = Self { node, client: net.cluster.connect(node), input: Vec::new(), greetings: 2 };
        ear.send(net, &format!("HELLO 3;SELECT {DB}"));
        ear
    }

    /// Sends commands that are separated by semicolons. Their arguments are separated by spaces.
    pub(super) fn send(&self, net: &mut Net, commands: &str) {
        let mut bytes = String::new();
        for command in commands.split(';') {
            bytes += &format!("*{}\r\n", command.split(' ').count());
            command.split(' ').for_each(|word| bytes += &format!("${}\r\n{word}\r\n", word.len()));
        }
        net.cluster.send(self.client, bytes.as_bytes());
    }

    /// Returns the replies and pushes that have arrived since the last call.
    pub(super) fn poll(&mut self, net: &mut Net) -> Vec<Value> {
        let mut values = Vec::new();
        if net.cluster.peek_received(self.client) == 0 {
            return values;
        }
        let bytes = net.cluster.take_received(self.client);
        net.add_to_hash(&bytes);
        self.input.extend(bytes);
        let (mut rest, mut taken) = (&self.input[..], 0);
        while let Some(value) = Value::parse(&mut rest) {
            taken = self.input.len() - rest.len();
            match self.greetings.checked_sub(1) {
                Some(left) => self.greetings = left,
                None => values.push(value),
            }
        }
        self.input.drain(..taken);
        values
    }

    pub(super) fn leave(&self, net: &mut Net) {
        net.cluster.half_close(self.client);
    }

    pub(super) fn is_closed(&self, net: &Net) -> bool {
        net.cluster.is_closed(self.client)
    }
}

//! One connection of a client, in RESP.

use super::net::Net;
use data::{command::op::Answer, tx::parse_reply};
use harness::cluster::FIRST_CLUSTER_PORT;

#[derive(Debug)]
pub(super) struct Line {
    pub(super) node: usize,
    client: usize,
    /// The received bytes of an incomplete reply.
    input: Vec<u8>,
    /// Whether the reply to SELECT is still outstanding.
    is_selecting: bool,
    /// Whether the client has shut down its sending side.
    pub(super) has_left: bool,
    /// The time until which the client does not read, if any.
    deaf_until: Option<u64>,
}

impl Line {
    pub(super) fn open(net: &mut Net, node: usize, db: u8) -> Self {
        let client = net.cluster.connect(node);
        Self::select(net, (node, client), db)
    }

    /// Opens a connection to the node's cluster port.
    pub(super) fn open_direct(net: &mut Net, node: usize, db: u8) -> Self {
        let client = net.cluster.connect_to_port(node, FIRST_CLUSTER_PORT + node);
        Self::select(net, (node, client), db)
    }

    fn select(net: &mut Net, (node, client): (usize, usize), db: u8) -> Self {
        let line = Self {
            node,
            client,
            input: Vec::new(),
            is_selecting: true,
            has_left: false,
            deaf_until: None,
        };
        line.send(net, &format!("SELECT {db}"));
        line
    }

    /// Sends a command, whose arguments are separated by spaces.
    pub(super) fn send(&self, net: &mut Net, command: &str) {
        let mut bytes = format!("*{}\r\n", command.split(' ').count());
        command.split(' ').for_each(|word| bytes += &format!("${}\r\n{word}\r\n", word.len()));
        net.cluster.send(self.client, bytes.as_bytes());
    }

    pub(super) fn leave(&mut self, net: &mut Net) {
        net.cluster.half_close(self.client);
        self.has_left = true;
    }

    /// Resets the connection. Data in flight is lost.
    pub(super) fn reset(&self, net: &mut Net) {
        net.cluster.cut_client(self.client);
    }

    pub(super) fn stop_reading(&mut self, net: &mut Net, until: u64) {
        net.cluster.set_room(self.client, 0);
        self.deaf_until = Some(until);
    }

    /// Returns the replies that have arrived since the last call.
    pub(super) fn poll(&mut self, net: &mut Net) -> Vec<Answer<'static>> {
        // Resume reading only while the node runs: a frozen node would not notice that it can write again.
        let reads_again =
            |until: &mut u64| *until <= net.now() && net.cluster.node(self.node).is_some();
        if self.deaf_until.take_if(reads_again).is_some() {
            net.cluster.set_room(self.client, usize::MAX);
        }
        let mut answers = Vec::new();
        if net.cluster.peek_received(self.client) == 0 {
            return answers;
        }
        let bytes = net.cluster.take_received(self.client);
        net.add_to_hash(&bytes);
        self.input.extend(bytes);
        let (mut rest, mut taken) = (&self.input[..], 0);
        while let Some(answer) = parse_reply(&mut rest) {
            taken = self.input.len() - rest.len();
            if !std::mem::take(&mut self.is_selecting) {
                answers.push(answer);
            }
        }
        self.input.drain(..taken);
        answers
    }

    pub(super) fn is_closed(&self, net: &Net) -> bool {
        net.cluster.is_closed(self.client)
    }
}

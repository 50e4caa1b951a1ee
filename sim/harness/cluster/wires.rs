//! What a node's turn sees of the network in memory.

use super::{Cluster, End};
use base::record::NodeId;
use node::{LinkId, Node, turn::Transport};

/// One node's view of the network during its turn.
pub(super) struct Wires<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) node: usize,
    pub(super) dials: Vec<NodeId>,
}

impl Cluster {
    /// Puts bytes on the first or the second link from one node to another, as if that node had sent them.
    pub fn forge(&mut self, (from, to): (usize, usize), link: usize, bytes: &[u8]) {
        let is_of = |end: End, node| matches!(end, End::Node(at, _) if at == node);
        let mut pipes =
            self.pipes.iter_mut().filter(|(end, pipe)| is_of(**end, from) && is_of(pipe.to, to));
        pipes.nth(link).into_iter().for_each(|(_, pipe)| pipe.bytes.extend(bytes));
    }

    /// A node gets no turn until it is given back, as in long work. Its links stay open.
    pub fn freeze(&mut self, node: usize) -> Option<Node> {
        self.hosts[node].node.take()
    }

    pub fn thaw(&mut self, node: usize, frozen: Option<Node>) {
        self.hosts[node].node = frozen;
    }

    /// From now on a client takes only so many more bytes.
    pub fn set_room(&mut self, client: usize, room: usize) {
        let mut pipes = self.pipes.iter_mut().filter(|(_, pipe)| pipe.to == End::Client(client));
        let Some((&End::Node(node, link), pipe)) = pipes.next() else { return };
        pipe.room = room;
        self.hosts[node].node.iter_mut().for_each(|at| at.handle_writable(link));
        self.turn(node);
    }
}

impl Transport for Wires<'_> {
    fn dial(&mut self, peer: NodeId) {
        self.dials.push(peer);
    }

    fn send(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        match self.cluster.pipes.get_mut(&End::Node(self.node, link)) {
            Some(pipe) => {
                let count = bytes.len().min(pipe.room);
                pipe.bytes.extend(&bytes[..count]);
                pipe.room -= count;
                count
            }
            None => 0,
        }
    }

    fn close(&mut self, link: LinkId) {
        let end = End::Node(self.node, link);
        let Some(pipe) = self.cluster.pipes.get_mut(&end) else { return };
        pipe.closed = true;
        let to = pipe.to;
        // What the other side still sends goes nowhere.
        self.cluster.pipes.remove(&to);
    }
}

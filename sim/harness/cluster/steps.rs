//! Single-stepping, for a driver that chooses what happens next and when time passes.

use super::{Cluster, End, Host, Pipe};
use base::time::Instant;
use node::{Node, turn::Storage};

/// One direction of one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wire(End);

/// Something that can happen now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Up to `size` bytes arrive, or the end of the link if `size` is 0. `from` or `to` is `None` for a client.
    Deliver { wire: Wire, from: Option<usize>, to: Option<usize>, size: usize },
    /// The disk of this node completes a batch or a checkpoint.
    Disk(usize),
    /// A timer of this node fires.
    Timer(usize),
}

impl End {
    const fn node(self) -> Option<usize> {
        if let Self::Node(node, _) = self { Some(node) } else { None }
    }
}

impl Cluster {
    pub const fn time(&self) -> Instant {
        self.mono
    }

    /// Advances the time without running anything.
    pub fn skip_to(&mut self, time: Instant) {
        self.mono = self.mono.max(time);
    }

    /// When the next timer of any node is due.
    pub fn next_timer(&self) -> Option<Instant> {
        let due = |host: &Host| host.node.as_deref()?.poll_timeout();
        self.hosts.iter().filter_map(due).min()
    }

    /// Returns each direction of each link between nodes, with its sender and its receiver.
    pub fn wires(&self) -> impl Iterator<Item = (Wire, usize, usize)> {
        self.pipes.iter().filter_map(|(end, pipe)| Some((Wire(*end), end.node()?, pipe.to.node()?)))
    }

    /// Breaks a client's connection. Bytes in flight are lost.
    pub fn cut_client(&mut self, client: usize) {
        self.cut_link(End::Client(client));
    }

    /// Appends all currently possible steps to `steps`.
    pub fn list_steps(&self, steps: &mut Vec<Step>) {
        for (end, pipe) in self.pipes.iter().filter(|(end, pipe)| self.can_deliver(**end, pipe)) {
            let (from, to, size) = (end.node(), pipe.to.node(), pipe.bytes.len());
            steps.push(Step::Deliver { wire: Wire(*end), from, to, size });
        }
        for (number, host) in self.hosts.iter().enumerate() {
            let Some(node) = &host.node else { continue };
            let can_save = host.disk.is_saving() && !host.disk.stalls_checkpoints;
            if !host.disk.stalled && (!host.disk.is_idle() || can_save) {
                steps.push(Step::Disk(number));
            }
            if node.poll_timeout().is_some_and(|due| due <= host.clocks.read(self.mono).mono) {
                steps.push(Step::Timer(number));
            }
        }
    }

    fn can_deliver(&self, from: End, pipe: &Pipe) -> bool {
        match pipe.to {
            _ if pipe.bytes.is_empty() && !pipe.finished && !pipe.closed => false,
            End::Client(_) => true,
            End::Node(to, link) => {
                let reads = |node: &Node| pipe.bytes.is_empty() || node.wants_read(link);
                from.node().is_none_or(|from| !self.stalled.contains(&(from, to)))
                    && self.hosts[to].node.as_deref().is_some_and(reads)
            }
        }
    }

    /// Takes a step, unless it has become impossible. At most `piece` bytes arrive at a node.
    pub fn take_step(&mut self, step: Step, piece: usize) {
        match step {
            Step::Deliver { wire: Wire(end), .. } => {
                let usual = std::mem::replace(&mut self.setup.piece, piece);
                self.deliver_one(end);
                self.setup.piece = usual;
            }
            Step::Disk(node) => _ = self.run_disk(node),
            Step::Timer(node) => self.wake(node),
        }
    }

    /// Tells a node which of its links have ended, as a real driver does after a very long turn.
    pub fn report_late_hang_ups(&mut self, node: usize) {
        let Some(at) = &mut self.hosts[node].node else { return };
        for (from, pipe) in &self.pipes {
            if let End::Node(to, link) = pipe.to
                && to == node
                && (pipe.finished || pipe.closed)
                && from.node().is_none_or(|from| !self.stalled.contains(&(from, to)))
            {
                at.handle_late_hang_up(link);
            }
        }
    }

    /// Gives a node a turn, as a real driver does after the start or a signal.
    pub fn wake(&mut self, node: usize) {
        if let Some((at, now)) = self.drive(node) {
            at.handle_timeout(now);
            self.turn(node);
        }
    }
}

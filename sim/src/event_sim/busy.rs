//! Turns that take time.
//!
//! Input that arrives during a turn waits. When the turn is over, all of it is handled in one turn,
//! as in the reactor.

use base::probe::{claims::take_heard, take_reached};

use super::{
    World,
    net::{Caller, Event, Owner},
};

/// The current turn of a node.
#[derive(Debug, Default)]
pub(super) struct Work {
    /// When it is over.
    until_us: u64,
    /// Input that arrived since it began.
    waiting: Vec<Event>,
    /// The node is handling several inputs in one turn, and has handled at least one.
    gathers: bool,
    gathered: bool,
}

impl Work {
    /// After an input: returns whether the turn ends now.
    pub(super) const fn may_end(&mut self) -> bool {
        self.gathered = self.gathers;
        !self.gathers
    }

    /// Whether no turn is open.
    pub(super) const fn is_over(&self) -> bool {
        !self.gathers
    }

    /// A turn has been run, and lasts until then.
    pub(super) const fn lasts_until(&mut self, until_us: u64) {
        self.until_us = until_us;
    }
}

impl World<'_> {
    /// Returns the event if it can be handled now. Input of a busy node waits.
    pub(super) fn unless_busy(&mut self, event: Event) -> Option<Event> {
        let Some(id) = self.taker(&event) else { return Some(event) };
        let (now_us, host) = (self.net.now_us, &mut self.hosts[id]);
        // A paused node gets input of its links when it continues, except for links that it does
        // not have yet, and for frames of busy nodes.
        let is_kept = matches!(
            event,
            Event::Accept(..) | Event::Busy(..) | Event::Refused(_) | Event::SynAck(..)
        );
        // Input that arrives when the turn ends is handled after the input that waits.
        let busy = now_us < host.work.until_us || !host.work.waiting.is_empty();
        let waits = if host.paused { is_kept } else { busy };
        if !waits {
            return Some(event);
        }
        host.work.waiting.push(event);
        if host.work.waiting.len() == 1 && !host.paused {
            self.net.schedule(self.hosts[id].work.until_us, Event::Free(id));
        }
        None
    }

    /// A turn is over: the node handles all waiting input.
    pub(super) fn handle_waiting(&mut self, id: usize) {
        let (now_us, host) = (self.net.now_us, &mut self.hosts[id]);
        if host.paused || host.work.waiting.is_empty() {
            return;
        }
        if now_us < host.work.until_us {
            // A signal caused another turn.
            return self.net.schedule(host.work.until_us, Event::Free(id));
        }
        host.work.gathers = true;
        for event in std::mem::take(&mut host.work.waiting) {
            self.handle(event);
        }
        let work = &mut self.hosts[id].work;
        work.gathers = false;
        if std::mem::take(&mut work.gathered) {
            self.turn(id);
        }
    }

    /// A node has ended, or continues after a pause: it is not busy.
    pub(super) fn stop_being_busy(&mut self, id: usize) {
        let work = &mut self.hosts[id].work;
        work.until_us = 0;
        if work.gathers {
            // Probes of a turn that never ends.
            let _ = (take_reached(), take_heard());
        }
        if !work.waiting.is_empty() {
            self.net.schedule(self.net.now_us, Event::Free(id));
        }
    }

    /// The node that handles an event, if it is input of one.
    fn taker(&self, event: &Event) -> Option<usize> {
        let node = |caller: &Caller| match caller {
            Caller::Client { .. } | Caller::BackupClient { .. } => None,
            Caller::Node { node, .. } => Some(*node),
        };
        match event {
            Event::Accept(node, ..)
            | Event::Disk(node, _)
            | Event::Image(node, _)
            | Event::Timer(node, _) => Some(*node),
            Event::Busy(end, _) | Event::Pump(end) | Event::Room(end) => {
                match self.net.ends[*end].owner {
                    Owner::Node { node, .. } => Some(node),
                    Owner::Client { .. }
                    | Owner::BackupClient { .. }
                    | Owner::Impostor { .. }
                    | Owner::Party { .. }
                    | Owner::QueueClient { .. }
                    | Owner::Nobody => None,
                }
            }
            Event::Refused(call) | Event::SynAck(call, _) => node(&call.from),
            Event::Arrive(..)
            | Event::Begin(_)
            | Event::Closed(..)
            | Event::End(_)
            | Event::Errand(_)
            | Event::Free(_)
            | Event::GiveUp(..)
            | Event::Impostor(..)
            | Event::Keepalive(..)
            | Event::Party(_)
            | Event::Respawn(..)
            | Event::Rest(..)
            | Event::Silence(..)
            | Event::Succumb(..)
            | Event::Syn(_)
            | Event::Visit(..)
            | Event::Wake(_) => None,
        }
    }
}

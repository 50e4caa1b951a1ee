//! Turns that last longer than a heartbeat, and the `Busy` frames that a driver sends meanwhile.
//!
//! A node in a long turn handles no input, like a paused one. Its frames travel alongside each link for which a node
//! has requested a keepalive connection, subject to the latency and the partitions of that link.

use node::{Busy, RequestId};

use super::{
    World,
    host::LongTurn,
    net::{EndId, Event, Owner},
    stop::Phase,
};
use crate::trace::EventKind;

impl World<'_> {
    /// Starts a long turn. Returns false if the node can't begin a turn now.
    pub(super) fn begin_long_turn(
        &mut self,
        id: usize,
        fault: usize,
        request: Option<RequestId>,
    ) -> bool {
        let host = &mut self.hosts[id];
        let Some(node) = host.node.as_ref().filter(|_| !host.is_still()) else { return false };
        let frame = Busy { request, ..node.busy_frame() };
        host.long_turn = Some(LongTurn { fault, frame, is_paused: false, is_over: false });
        self.stand_still(id);
        self.plan_busy_frames(id, fault);
        true
    }

    /// Whether this fault still keeps the node in a long turn.
    pub(super) fn is_kept_busy(&self, id: usize, fault: usize) -> bool {
        self.hosts[id].long_turn.as_ref().is_some_and(|turn| turn.fault == fault)
    }

    /// Handles the end of the fault that causes a long turn. The turn ends too, unless the process is paused.
    pub(super) fn end_long_turn(&mut self, id: usize, fault: usize) {
        let turn = self.hosts[id].long_turn.as_mut();
        if let Some(turn) = turn.filter(|turn| turn.fault == fault) {
            turn.is_over = true;
            self.continue_if_free(id);
        }
    }

    /// Pauses or resumes the keepalive thread, because the whole process is paused or resumed.
    pub(super) fn set_keepalive_paused(&mut self, id: usize, is_paused: bool) {
        self.hosts[id].long_turn.iter_mut().for_each(|turn| turn.is_paused = is_paused);
    }

    /// Resumes a suspended node, unless it is in a long turn that has not ended yet.
    pub(super) fn continue_if_free(&mut self, id: usize) {
        let (now, host) = (self.now(id), &mut self.hosts[id]);
        if let Some(turn) = host.long_turn.take_if(|turn| turn.is_over && !turn.is_paused) {
            host.node.iter_mut().for_each(|node| node.handle_long_turn(now));
            self.fatal.on_turn_completed(turn.fault);
        }
        if self.hosts[id].long_turn.is_none() {
            self.wake_node(id);
        }
    }

    fn plan_busy_frames(&mut self, id: usize, fault: usize) {
        let at_us = self.net.now_us + self.case.config.timing.heartbeat.0 * 1000;
        self.net.schedule(at_us, Event::Keepalive(id, fault));
    }

    /// Sends the `Busy` frames that are due at each heartbeat of a long turn.
    pub(super) fn send_busy_frames(&mut self, id: usize, fault: usize) {
        let turn = self.hosts[id].long_turn.as_ref();
        let Some(turn) = turn.filter(|turn| turn.fault == fault) else { return };
        let frame = turn.frame;
        for end in if turn.is_paused { Vec::new() } else { self.hosts[id].ends() } {
            let other = self.net.ends[end].other;
            if [end, other].into_iter().any(|end| self.net.ends[end].keepalive.is_some()) {
                let at_us = self.net.now_us + self.net.latency_us(end);
                self.net.schedule(at_us, Event::Busy(other, Box::new(frame)));
            }
        }
        self.plan_busy_frames(id, fault);
    }

    /// Delivers a `Busy` frame that has arrived alongside the link with this end. A partition delays the frame.
    pub(super) fn receive_busy_frame(&mut self, end: EndId, frame: Box<Busy>) {
        let Owner::Node { node: id, link } = self.net.ends[end].owner else { return };
        let host = &self.hosts[id];
        let is_open = host.holds(node::LinkId(link), end) && !self.net.ends[end].closed;
        if !is_open || host.phase == Phase::Closing {
            return;
        }
        if self.net.is_blocked(self.net.caller(end), id) {
            let at_us = self.net.now_us + self.case.config.timing.heartbeat.0 * 1000;
            return self.net.schedule(at_us, Event::Busy(end, frame));
        }
        let (now, route) = (self.now(id), self.net.ends[end].keepalive);
        if let Some(node) = self.hosts[id].node.as_mut() {
            self.fatal.on_frame(node, &frame);
            node.handle_busy(now, route, &frame);
        }
        self.record(id, EventKind::Busy, link, &[]);
        self.turn(id);
    }
}

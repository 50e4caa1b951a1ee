//! A graceful shutdown after SIGTERM, in the same phases as in the reactor:
//!
//! 1. The node winds its workers down, stops accepting connections, transfers leadership, and answers outstanding
//!    requests.
//! 2. When that is done, takes too long, or a second SIGTERM arrives, it handles no input and closes its log.
//! 3. The process ends, and its connections with it.

use super::{World, host_state::Phase, net::Event};
use crate::oracle::{Failure, Kind};
use crate::{
    oracle::{Away, Stops},
    trace::EventKind,
};

impl World<'_> {
    /// Sends SIGTERM to a node, and keeps it down until the fault ends.
    pub(super) fn stop(&mut self, id: usize) {
        self.down[id] += 1;
        self.note_away(id);
        self.signal(id);
    }

    pub(super) fn note_away(&mut self, id: usize) {
        self.away.push(Away { node: id, from_us: self.net.now_us, until_us: None });
    }

    /// Records that a node has restarted or resumed. It is expected to serve once it has had time to connect.
    pub(super) fn back(&mut self, id: usize) {
        let until_us = self.net.now_us + self.case.config.join_ms() * 1000;
        let open = self.away.iter_mut().filter(|away| away.node == id && away.until_us.is_none());
        open.for_each(|away| away.until_us = Some(until_us));
    }

    /// Returns the data for the oracle that checks that the cluster keeps serving while nodes stop.
    pub(super) fn stops(&self) -> Stops {
        let (away, config) = (self.away.clone(), &self.case.config);
        let timeout_us = (config.timeout_ms() + self.slowed_by_ms) * 1000;
        let from_ms = self.case.faults.iter().filter_map(|fault| fault.at_ms()).min();
        Stops { from_us: from_ms.unwrap_or(0) * 1000, away, clients: config.clients, timeout_us }
    }

    pub(super) fn signal(&mut self, id: usize) {
        let now = self.now(id);
        let host = &mut self.hosts[id];
        let Some(node) = host.node.as_mut() else { return };
        match host.phase {
            // A paused process receives the signal when it resumes.
            _ if host.paused => host.signalled = true,
            Phase::Closing => {}
            // A second signal ends the draining at once.
            Phase::Draining => self.begin_to_close(id),
            Phase::Serving => {
                host.phase = Phase::Draining;
                node.handle_shutdown(now);
                self.turn(id);
            }
        }
    }

    /// Continues the shutdown, if any, of a node that resumes after a pause. Returns whether it still handles input.
    pub(super) fn wake_to_stop(&mut self, id: usize) -> bool {
        let host = &mut self.hosts[id];
        if host.phase == Phase::Closing {
            self.net.schedule(self.net.now_us, Event::Closed(id, host.incarnation));
            return false;
        }
        if std::mem::take(&mut host.signalled) {
            self.signal(id);
        }
        self.hosts[id].phase != Phase::Closing
    }

    /// Starts closing the log, after a turn, if a stopping node has finished its work.
    pub(super) fn maybe_close(&mut self, id: usize) {
        let host = &self.hosts[id];
        let drained = host.node.as_ref().is_some_and(|node| node.is_drained());
        if drained && host.phase == Phase::Draining {
            self.begin_to_close(id);
        }
    }

    fn begin_to_close(&mut self, id: usize) {
        if self.node(id).is_some_and(|node| node.raft().leads().is_some())
            && self.case.keeps_serving()
        {
            let detail = format!(
                "n{id} still leads at the end of its stop, so clients wait for an election"
            );
            self.note_claim(Err(Failure::new(Kind::Liveness, "handover", &detail)));
        }
        self.hosts[id].phase = Phase::Closing;
        let at_us = self.net.now_us + self.disk_time(id);
        self.net.schedule(at_us, Event::Closed(id, self.hosts[id].incarnation));
    }

    /// Finishes closing the log and ends the process. If that took longer than the fault lasted, the supervisor
    /// restarts the process.
    pub(super) fn closed(&mut self, id: usize, incarnation: u64) {
        let host = &mut self.hosts[id];
        let closes =
            host.node.is_some() && host.incarnation == incarnation && host.phase == Phase::Closing;
        if !closes || host.paused {
            return;
        }
        match host.drive.close(self.net.now_us) {
            Ok(()) => {
                host.phase = Phase::Serving;
                self.record(id, EventKind::DiskDone, 2, &[]);
                self.end_incarnation(id, true);
                self.try_again(id);
            }
            Err(error) => self.disk_failed(id, &error),
        }
    }
}

//! Checks that a node whose disk hangs reports the problem.

use log::Batch;
use node::Node;

use crate::oracle::{Failure, Kind};

/// A node must have noticed a write that hangs for this long. This exceeds the node's own limit, since the node checks
/// its disk only when a timer is due.
const NOTICED_US: u64 = 8_000_000;
/// The reactor makes a node check its disk once a second. Here only its heartbeats may, and it needs up to this many.
const NOTICED_HEARTBEATS: u64 = 5;
/// At most this much of the time between two turns is counted, because the node may have been paused.
const STEP_MAX_US: u64 = 500_000;

/// Tracks how long a node has been waiting for its disk to write the same batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hang {
    /// The incarnation, and the batch that its disk is writing.
    write: Option<(u64, Batch)>,
    waited_us: u64,
    turn_us: u64,
}

impl Hang {
    /// Checks, after a turn, that the node reports a write that has hung for too long. `write` is the incarnation and
    /// the batch that its disk is writing.
    pub(super) fn check(
        &mut self,
        (now_us, heartbeat_us): (u64, u64),
        write: Option<(u64, Batch)>,
        node: &Node,
    ) -> Result<(), Failure> {
        let step_us = (now_us - self.turn_us).min(STEP_MAX_US);
        let is_same = write.is_some() && write == self.write;
        let waited_us = if is_same { self.waited_us + step_us } else { 0 };
        *self = Self { write, waited_us, turn_us: now_us };
        let noticed_us = NOTICED_US.max(NOTICED_HEARTBEATS * heartbeat_us);
        // A node without peers has no timers in the simulator, whereas the reactor wakes it once a second.
        if waited_us < noticed_us || node.members().len() == 1 || node.claims().has_stalled_disk() {
            return Ok(());
        }
        let detail =
            format!("the disk of {} hangs, and the node reports no problem", node.members().me());
        Err(Failure::new(Kind::Liveness, "health", &detail))
    }
}

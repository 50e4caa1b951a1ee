//! What hosts, clients and the nemesis share.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use harness::MemoryLog;
use node::Node;

use crate::{
    case::{Case, FaultClass},
    trace::{EventKind, Trace},
};

/// The port on which every node listens.
pub(super) const PORT: u16 = 9000;
/// The state that hosts, clients and the simulation share. It outlives crashes of hosts.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) case: Rc<Case>,
    pub(super) trace: Rc<RefCell<Trace>>,
    pub(super) nodes: RefCell<Vec<Option<Rc<RefCell<Node>>>>>,
    /// The number of starts of each node.
    pub(super) starts: Vec<Cell<u64>>,
    pub(super) disks: Vec<Rc<RefCell<MemoryLog>>>,
    pub(super) fired: RefCell<[u64; FaultClass::ALL.len()]>,
}

impl Shared {
    pub(super) fn record(&self, now_ms: u64, kind: EventKind, fault: usize) {
        self.trace.borrow_mut().record(now_ms * 1000, 0, kind, fault as u32, &[]);
    }

    pub(super) fn fire(&self, class: FaultClass) {
        self.fired.borrow_mut()[class as usize] += 1;
    }
}
pub(super) fn node_name(node: usize) -> String {
    format!("n{node}")
}
pub(super) fn client_name(client: usize) -> String {
    format!("c{client}")
}

/// Returns the simulated time, or 0 outside a simulation.
pub(super) fn now_us() -> u64 {
    turmoil::sim_elapsed().map_or(0, |elapsed| elapsed.as_micros() as u64)
}

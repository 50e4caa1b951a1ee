//! Where a node listens, and which member it is.

use base::members::Members;

const FIRST_PORT: usize = 9000;
pub const FIRST_CLUSTER_PORT: usize = 19000;
/// The difference between the port of a node and that of its replacement.
const PORT_STEP: u16 = 1000;

#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub(super) port: u16,
    /// The membership that the node received when it joined. Later configurations are in its log.
    pub(super) joined: Option<Members>,
}

impl Endpoint {
    pub(super) const fn of_founder(node: usize) -> Self {
        Self { port: (FIRST_PORT + node) as u16, joined: None }
    }

    pub(super) const fn successor(&self) -> Self {
        Self { port: self.port + PORT_STEP, joined: None }
    }

    pub(super) fn name(&self) -> String {
        format!("localhost:{}", self.port)
    }
}

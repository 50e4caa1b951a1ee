//! What a node was started with, and whether it was told to stop. All its parts may read this.

use crate::Access;
use base::{
    limits::{Limits, Timing},
    time::Instant,
};

/// What stays the same while a node runs.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Setup {
    pub(crate) slots: u32,
    pub(crate) limits: Limits,
    pub(crate) timing: Timing,
    pub(crate) access: Access,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Stopping {
    /// Set when the node stops: when it stops waiting for clients and peers.
    pub(crate) draining: Option<Instant>,
    /// That time is over.
    pub(crate) overdue: bool,
    /// A client has sent SHUTDOWN, or this node is removed.
    pub(crate) stops: bool,
}

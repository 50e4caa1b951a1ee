//! A node's startup settings and its shutdown state. All its components may read them.

use crate::Access;
use base::{
    limits::{Limits, Timing},
    time::Instant,
};

/// The settings that don't change while a node runs.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Setup {
    pub(crate) slots: u32,
    pub(crate) limits: Limits,
    pub(crate) timing: Timing,
    pub(crate) access: Access,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Stopping {
    /// During a shutdown: when the node stops waiting for clients and peers. Otherwise `None`.
    pub(crate) draining: Option<Instant>,
    /// Whether the `draining` deadline has passed.
    pub(crate) overdue: bool,
    /// Whether the node wants to stop, because a client has sent SHUTDOWN or the node was removed.
    pub(crate) stops: bool,
}

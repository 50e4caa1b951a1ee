//! What a driver provides for long requests: a clock, and a callback that is told which request is running.

use super::request_id::RequestId;
use base::time::Clock;

/// A callback that is called before a leader runs the requests of another node, and with `None` afterwards.
pub type RequestWatcher = fn(Option<RequestId>);

/// The driver's clock and callback. They are not part of the node's state, so they are not hashed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Hooks {
    pub(crate) clock: Option<Clock>,
    pub(crate) watcher: Option<RequestWatcher>,
}

impl std::hash::Hash for Hooks {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

//! The thread that feeds a standby, beside the reactor of its leader (`docs/reference/standby.md`).
//!
//! Its connections to the node are shut down in the turn in which its task ends, so a thread that is slow to notice
//! that can't change the cluster any more.

use std::{sync::Arc, thread};

use crate::{own_node::OwnNode, process::stop::Stopper};
use node::{FeederFailures, FeederTask, Node};

/// The work of the thread. It returns once [`OwnNode::has_ended`].
pub type Feed = Arc<dyn Fn(OwnNode) + Send + Sync>;

/// The reactor's side.
pub(crate) struct Feeder {
    feed: Feed,
    running: Option<Running>,
}

struct Running {
    task: FeederTask,
    node: OwnNode,
}

impl Feeder {
    pub(crate) fn new(feed: Feed) -> Self {
        Self { feed, running: None }
    }

    /// Starts or ends the thread as the node requires. Returns the connections that the thread has opened.
    pub(crate) fn update(
        &mut self,
        node: &mut Node,
        reactor: &Stopper,
    ) -> Vec<mio::net::TcpStream> {
        let task = node.feeder_task();
        if task.as_ref() != self.running.as_ref().map(|running| &running.task) {
            node.set_feeder_failures(FeederFailures::default());
            self.running = task.map(|task| self.start(task, reactor));
        }
        let Some(running) = &self.running else { return Vec::new() };
        node.set_feeder_failures(running.node.failures());
        running.node.take_unaccepted()
    }

    fn start(&self, task: FeederTask, reactor: &Stopper) -> Running {
        let node = OwnNode::new(reactor);
        let running = Running { task, node: node.clone() };
        let feed = Arc::clone(&self.feed);
        let thread = thread::Builder::new().name("standby".to_owned());
        if let Err(error) = thread.spawn(move || feed(node)) {
            running.node.set_failure(Some(format!("can't start a thread: {error}")));
        }
        running
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.node.end();
    }
}

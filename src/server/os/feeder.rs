//! The thread that feeds a standby, beside the reactor of its leader (`docs/reference/standby.md`).
//!
//! The thread reaches its node through socket pairs, which need neither TLS nor a login. They are shut down in the
//! turn in which its task ends, so a thread that is slow to notice that can't change the cluster any more.

use std::{
    io,
    net::{Shutdown, TcpStream},
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    thread,
};

use crate::process::stop::Stopper;
use node::{FeederTask, Node};

/// The work of the thread. It returns once [`OwnNode::has_ended`].
pub type Feed = Arc<dyn Fn(OwnNode) + Send + Sync>;

/// The thread's access to its node.
#[derive(Clone, Debug)]
pub struct OwnNode {
    shared: Arc<Mutex<Shared>>,
    reactor: Stopper,
}

#[derive(Debug, Default)]
struct Shared {
    has_ended: bool,
    /// The node's ends of the connections that it has yet to accept.
    unaccepted: Vec<mio::net::TcpStream>,
    /// The thread's ends of all connections.
    dialed: Vec<Weak<TcpStream>>,
    failure: Option<String>,
}

impl OwnNode {
    /// Opens a connection. Like one to a Unix socket it is a `TcpStream`, which reads and writes in the same way.
    pub fn connect(&self) -> io::Result<Arc<TcpStream>> {
        let (own, other) = UnixStream::pair()?;
        other.set_nonblocking(true)?;
        let own = Arc::new(TcpStream::from(OwnedFd::from(own)));
        let mut shared = self.lock();
        if shared.has_ended {
            return Err(io::Error::other("this node no longer feeds the standby"));
        }
        shared.dialed.retain(|stream| stream.strong_count() > 0);
        shared.dialed.push(Arc::downgrade(&own));
        shared.unaccepted.push(OwnedFd::from(other).into());
        self.reactor.wake();
        Ok(own)
    }

    pub fn has_ended(&self) -> bool {
        self.lock().has_ended
    }

    /// Sets the failure that the node's status shows. Returns whether that is news.
    pub fn set_failure(&self, failure: Option<String>) -> bool {
        let mut shared = self.lock();
        std::mem::replace(&mut shared.failure, failure) != shared.failure
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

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
            node.set_feeder_failure(None);
            self.running = task.map(|task| self.start(task, reactor));
        }
        let Some(running) = &self.running else { return Vec::new() };
        let mut shared = running.node.lock();
        node.set_feeder_failure(shared.failure.clone());
        std::mem::take(&mut shared.unaccepted)
    }

    fn start(&self, task: FeederTask, reactor: &Stopper) -> Running {
        let node = OwnNode { shared: Arc::default(), reactor: reactor.clone() };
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
        let mut shared = self.node.lock();
        shared.has_ended = true;
        for stream in shared.dialed.iter().filter_map(Weak::upgrade) {
            // This fails only if the node has closed the connection already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

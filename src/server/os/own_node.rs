//! Connects a thread with the node of its own process, through socket pairs, which need neither TLS nor a login.

use std::{
    io,
    net::{Shutdown, TcpStream},
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use crate::process::stop::Stopper;
use node::FeederFailures;

/// A thread's access to its node.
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
    failures: FeederFailures,
}

impl OwnNode {
    pub(crate) fn new(reactor: &Stopper) -> Self {
        Self { shared: Arc::default(), reactor: reactor.clone() }
    }

    /// Opens a connection. Like one to a Unix socket it is a `TcpStream`, which reads and writes in the same way.
    pub fn connect(&self) -> io::Result<Arc<TcpStream>> {
        let (own, other) = UnixStream::pair()?;
        other.set_nonblocking(true)?;
        let own = Arc::new(TcpStream::from(OwnedFd::from(own)));
        let mut shared = self.lock();
        if shared.has_ended {
            return Err(io::Error::other("the task of this thread has ended"));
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
        std::mem::replace(&mut shared.failures.work, failure) != shared.failures.work
    }

    /// Sets why the other cluster refuses this one's login, for the node's status.
    pub fn set_login_refusal(&self, refusal: Option<String>) {
        self.lock().failures.login = refusal;
    }

    pub(crate) fn failures(&self) -> FeederFailures {
        self.lock().failures.clone()
    }

    /// Returns the connections that the thread has opened since the last call.
    pub(crate) fn take_unaccepted(&self) -> Vec<mio::net::TcpStream> {
        std::mem::take(&mut self.lock().unaccepted)
    }

    /// Shuts down all connections, and refuses further ones.
    pub(crate) fn end(&self) {
        let mut shared = self.lock();
        shared.has_ended = true;
        for stream in shared.dialed.iter().filter_map(Weak::upgrade) {
            // This fails only if the node has closed the connection already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

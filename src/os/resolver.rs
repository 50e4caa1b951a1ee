//! Looks up host names, on threads of their own: if no name server answers, a lookup takes half a minute.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::mpsc::{self, Receiver, Sender},
    thread,
};

use super::stop::Stopper;
use base::record::NodeId;

/// Addresses of one name that are used: some names have hundreds, and then they are not those of one node.
const ADDRESSES_MAX: usize = 16;

/// What a lookup has found.
pub(super) type Found = io::Result<Vec<SocketAddr>>;

/// Lookups for the event loop, which is woken when one has ended.
pub(super) struct Resolver {
    waker: Stopper,
    sender: Sender<(NodeId, Found)>,
    found: Receiver<(NodeId, Found)>,
    under_way: usize,
}

impl Resolver {
    pub(super) fn new(waker: &Stopper) -> Self {
        let (sender, found) = mpsc::channel();
        Self { waker: waker.clone(), sender, found, under_way: 0 }
    }

    /// Begins to look up the host of a member. Its caller begins no other lookup for that member before this
    /// one has ended, so there are never more threads than members.
    pub(super) fn look_up(&mut self, member: NodeId, host: &str, port: u16) {
        let (host, sender, waker) = (host.to_owned(), self.sender.clone(), self.waker.clone());
        let run = move || {
            // The loop may have ended already.
            if sender.send((member, addresses_of(&host, port))).is_ok() {
                waker.wake();
            }
        };
        self.under_way += 1;
        if let Err(error) = thread::Builder::new().name("resolver".to_owned()).spawn(run) {
            // Found in the next turn.
            let _ = self.sender.send((member, Err(error)));
            self.waker.wake();
        }
    }

    /// A lookup that has ended.
    pub(super) fn poll(&mut self) -> Option<(NodeId, Found)> {
        if self.under_way == 0 {
            return None;
        }
        let found = self.found.try_recv().ok()?;
        self.under_way -= 1;
        Some(found)
    }
}

/// The addresses of a host, as the system finds them: in files, by DNS, or otherwise.
///
/// # Errors
/// If it has none at which another machine could be reached.
pub(super) fn addresses_of(host: &str, port: u16) -> Found {
    // Some name servers answer 0.0.0.0 for names that they block.
    let found = (host, port).to_socket_addrs()?.filter(|address| !address.ip().is_unspecified());
    let found: Vec<SocketAddr> = found.take(ADDRESSES_MAX).collect();
    if found.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    }
    Ok(found)
}

//! Serves the ports of a process that does not know yet which member it is, and so has no node.

use mio::Poll;

use super::{
    access::AccessOptions,
    early_clients::{EarlyClients, EarlyLinks},
    loading::Loading,
    recovery::NodeError,
    waiting::Waiting,
};
use crate::{
    network::{encryption::Encryption, listener::Listeners, sockets::Sockets},
    process::{clock::Clock, open_files::links_max, stop::Stopper},
    tokens::{LISTENERS, WAKER},
};
use base::{limits::Limits, members::Members};

/// Replies to clients, probes and other nodes while `wait` runs, and then closes their connections.
pub fn idle_while<T>(
    listeners: &mut Listeners,
    founders: &Members,
    access: &AccessOptions,
    wait: impl FnOnce(&Waiting) -> T,
) -> Result<T, NodeError> {
    let (mut poll, loading) = (Poll::new()?, Loading::begin(Clock::start(), founders));
    let stopper = Stopper::new(poll.registry(), WAKER)?;
    listeners.register(poll.registry(), LISTENERS)?;
    let tls = Encryption::of(access.tls.as_ref(), founders)?;
    let mut sockets = Sockets::new(poll.registry().try_clone()?, founders, &stopper, tls);
    sockets.http_port = access.access.http_port;
    let clients = EarlyClients {
        poll: &mut poll,
        sockets: &mut sockets,
        listeners,
        loading: &loading,
        limits: Limits { held_max: 0, ..Limits::DEFAULT },
        links_max: links_max(1),
        access,
        links: EarlyLinks::default(),
    };
    let (outcome, _) = clients.serve_while(&stopper, || wait(&loading.waiting))?;
    listeners.deregister(poll.registry())?;
    Ok(outcome)
}

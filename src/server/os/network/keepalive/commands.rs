//! The commands that the reactor and its sockets send to the keepalive thread.

use std::{
    net::SocketAddr,
    sync::{Arc, Weak, mpsc::SyncSender},
};

use mio::{Waker, net::TcpStream};
use tracing::error;

use crate::tls::NodeTls;
use base::{members::MemberAddress, record::NodeId, time::Millis};
use node::{Busy, Interrupt};

pub(crate) enum Command {
    /// Take over an accepted connection whose opening frame has been read, with its encryption if it has any.
    Adopt(TcpStream, Option<Box<rustls::Connection>>),
    Dial(Dial),
    /// Send this on the connection that was dialed to a member.
    Interrupt(NodeId, Interrupt),
    SetFrame(Template),
    /// Dial with these certificates from now on, and close the connections of nodes that they refuse.
    SetTls(NodeTls),
    Stop,
}

/// What the thread sends during long turns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Template {
    pub(crate) frame: Busy,
    /// The length of a turn after which no more frames are sent.
    pub(crate) busy_max: Millis,
}

/// A connection that the thread keeps open for as long as a link of the reactor is open.
pub(crate) struct Dial {
    pub(crate) route: NodeId,
    /// The address that the link has reached.
    pub(crate) address: SocketAddr,
    /// The name that the other side's certificate must have.
    pub(crate) name: MemberAddress,
    /// Tells whether the link is still open: its socket holds the only strong reference.
    pub(crate) link: Weak<()>,
}

/// Sends commands to the thread, and wakes it.
#[derive(Clone)]
pub(crate) struct CommandSender {
    sender: SyncSender<Command>,
    waker: Arc<Waker>,
}

impl CommandSender {
    pub(super) fn new(sender: SyncSender<Command>, waker: Waker) -> Self {
        Self { sender, waker: Arc::new(waker) }
    }

    /// Sends a command and wakes the thread. The command is dropped if the thread has ended.
    pub(crate) fn send(&self, command: Command) {
        if self.sender.send(command).is_ok()
            && let Err(error) = self.waker.wake()
        {
            error!("can't wake the keepalive thread: {error}");
        }
    }
}

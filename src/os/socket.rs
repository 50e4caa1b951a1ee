//! One socket and its readiness. Events are edge-triggered: each comes once, so it is remembered here until a
//! read or a write shows that it is over.
//!
//! Invariants: `unread` is false once `ended` is true. The socket is registered for WRITABLE from its connect
//! or a short write until a write succeeds in full.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;

use mio::{Interest, Registry, Token, event::Event, net::TcpStream};

use crate::tls::Link;
use base::record::NodeId;

/// How many buffers of unread bytes are dropped in one turn.
const DISCARDS_MAX: usize = 16;

/// A read stops at TCP's urgent mark as if there were no more bytes. Only Linux has an event for the mark.
#[cfg(target_os = "linux")]
pub(super) const READS: Interest = Interest::READABLE.add(Interest::PRIORITY);
#[cfg(not(target_os = "linux"))]
pub(super) const READS: Interest = Interest::READABLE;
pub(super) const BOTH: Interest = READS.add(Interest::WRITABLE);

pub(super) struct Socket {
    pub(super) stream: TcpStream,
    pub(super) state: State,
    pub(super) layer: Layer,
    pub(super) keepalive: Keepalive,
    /// The system may hold bytes or an end of stream that we have not read.
    pub(super) unread: bool,
    /// There is an urgent mark among the unread bytes.
    marked: bool,
    /// An end of stream or an error follows the unread bytes.
    pub(super) hung_up: bool,
    /// The end of the stream has been read.
    ended: bool,
    /// The last write was short, and the node waits until the socket takes more.
    short: bool,
    /// Registered for WRITABLE too.
    wants_room: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Its place in the slab is freed at the end of the turn.
    Closed,
    /// A write failed.
    Dead,
    Dialing(NodeId),
    Open,
    /// Our direction is shut down; input is dropped.
    LingeringClose,
}

/// What is between the socket and the node.
pub(super) enum Layer {
    Plain,
    Tls(Box<Link>),
    /// Accepted; the first byte will tell.
    Unknown,
}

/// What a socket has to do with the keepalive thread.
pub(super) enum Keepalive {
    /// The socket is a keepalive connection. The thread gets it when its link is freed.
    Accepted,
    /// The thread keeps a connection to the same node until this is dropped.
    Dialed {
        _lease: Arc<()>,
    },
    None,
}

/// The result of one read.
#[derive(Debug)]
pub(super) enum Got {
    Bytes(usize),
    /// The end of the stream, once.
    End,
    Failed(io::Error),
    Nothing,
}

impl Socket {
    pub(super) const fn new(stream: TcpStream, state: State, interest: Interest) -> Self {
        let wants_room = interest.is_writable();
        let layer = if matches!(state, State::Open) { Layer::Unknown } else { Layer::Plain };
        Self {
            stream,
            state,
            layer,
            keepalive: Keepalive::None,
            unread: false,
            marked: false,
            hung_up: false,
            ended: false,
            short: false,
            wants_room,
        }
    }

    /// Notes what an event says about reading. True if there is something unread that was not there before.
    pub(super) fn on_readable(&mut self, event: &Event) -> bool {
        let hung_up = is_gone(event) || event.is_read_closed();
        self.marked |= is_marked(event);
        if self.ended || !(hung_up || event.is_readable()) {
            return false;
        }
        self.hung_up |= hung_up;
        !std::mem::replace(&mut self.unread, true)
    }

    /// Notes what an event says about writing. True if the node waits for it.
    pub(super) fn on_writable(&mut self, event: &Event) -> bool {
        let told = self.short && (event.is_writable() || is_gone(event));
        self.short &= !told;
        told
    }

    /// Whether the socket is closed both ways. While there may be unread bytes, only a read finds that out.
    pub(super) fn is_over(&self, event: &Event) -> bool {
        self.ended && is_gone(event)
    }

    /// The result of a connect; `None` while it is under way. The steps are those of mio's documentation of
    /// `connect`.
    pub(super) fn connected(&self) -> Option<io::Result<()>> {
        match self.stream.take_error() {
            Ok(None) => {}
            Ok(Some(error)) | Err(error) => return Some(Err(error)),
        }
        let ends = self.stream.peer_addr().and_then(|there| Ok((self.stream.local_addr()?, there)));
        match ends {
            // If nobody listens on the port and the system picks that same port for our end, TCP connects
            // the socket to itself. That would keep the member from ever listening there.
            Ok((here, there)) if here == there => {
                Some(Err(io::Error::other("nobody listens there")))
            }
            Ok(_) => Some(Ok(())),
            Err(error) if error.kind() == io::ErrorKind::NotConnected => None,
            Err(error) => Some(Err(error)),
        }
    }

    pub(super) fn read(&mut self, scratch: &mut [u8]) -> Got {
        match retry(|| self.stream.read(scratch)) {
            Ok(0) => {
                self.unread = false;
                self.ended = true;
                Got::End
            }
            Ok(count) => {
                // A short read has emptied the socket, and new bytes cause a new event. But an end of stream
                // or bytes behind an urgent mark may be there already, and their event has come.
                self.unread = count == scratch.len() || self.hung_up || self.marked;
                Got::Bytes(count)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                (self.unread, self.marked) = (false, false);
                Got::Nothing
            }
            Err(error) => Got::Failed(error),
        }
    }

    /// Writes until the socket is full, and returns how many bytes it took. Registers for WRITABLE only while a
    /// write was short, and with a system call only when that changes.
    pub(super) fn send(
        &mut self,
        bytes: &[u8],
        registry: &Registry,
        token: Token,
    ) -> (usize, io::Result<()>) {
        if let Layer::Tls(link) = &mut self.layer {
            let taken = match link.send(bytes, &mut self.stream) {
                Ok(taken) => taken,
                Err(error) => return (0, Err(error)),
            };
            self.short = taken < bytes.len();
            return (taken, self.want_room(self.short, registry, token));
        }
        let mut taken = 0;
        while taken < bytes.len() {
            match retry(|| self.stream.write(&bytes[taken..])) {
                Ok(0) => return (taken, Err(io::ErrorKind::WriteZero.into())),
                Ok(count) => taken += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return (taken, Err(error)),
            }
        }
        self.short = taken < bytes.len();
        (taken, self.want_room(self.short, registry, token))
    }

    /// Registers for WRITABLE, or not any more.
    pub(super) fn want_room(
        &mut self,
        wants_room: bool,
        registry: &Registry,
        token: Token,
    ) -> io::Result<()> {
        if self.wants_room == wants_room {
            return Ok(());
        }
        self.wants_room = wants_room;
        let interest = if wants_room { BOTH } else { READS };
        registry.reregister(&mut self.stream, token, interest)
    }

    /// Sends what is encrypted already. False while the socket does not take all of it; a read finds out if it
    /// has failed.
    pub(super) fn flush(&mut self) -> bool {
        match &mut self.layer {
            Layer::Plain | Layer::Unknown => true,
            Layer::Tls(link) => matches!(link.flush(&mut self.stream), Ok(true)),
        }
    }

    /// Tells the other side, if the link has TLS, that nothing more will come.
    pub(super) fn say_end(&mut self) {
        if let Layer::Tls(link) = &mut self.layer {
            link.end();
            self.flush();
        }
    }

    /// The other side has ended its direction, though perhaps not that of the socket.
    pub(super) const fn end(&mut self) {
        (self.unread, self.ended) = (false, true);
    }

    /// Drops some unread bytes and returns how many; None at the end of the stream.
    pub(super) fn drop_unread(&mut self, scratch: &mut [u8]) -> Option<usize> {
        let mut size = 0;
        for _ in 0..DISCARDS_MAX {
            if !self.unread {
                break;
            }
            match self.read(scratch) {
                Got::Bytes(count) => size += count,
                Got::End | Got::Failed(_) => return None,
                Got::Nothing => {}
            }
        }
        Some(size)
    }

    /// Drops unread bytes before a close: with unread bytes the system sends a reset, which can destroy our last
    /// reply. Bounded, so a sender that never pauses gets the reset.
    pub(super) fn discard_unread(&mut self, scratch: &mut [u8]) {
        if self.ended {
            return;
        }
        for _ in 0..DISCARDS_MAX {
            match retry(|| self.stream.read(scratch)) {
                Ok(count) if count == scratch.len() => {}
                Ok(_) | Err(_) => return,
            }
        }
    }
}

fn is_gone(event: &Event) -> bool {
    event.is_error() || event.is_write_closed()
}

#[cfg(target_os = "linux")]
fn is_marked(event: &Event) -> bool {
    event.is_priority()
}

#[cfg(not(target_os = "linux"))]
const fn is_marked(_: &Event) -> bool {
    false
}

/// Repeats a system call that a signal interrupted.
fn retry(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}

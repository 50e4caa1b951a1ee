//! One socket and its readiness. Events are edge-triggered, so readiness is remembered here until a read or a write
//! shows that it has ended.
//!
//! Invariants: `unread` is false once `ended` is true. The socket is registered for WRITABLE from its connect or a
//! short write until a write succeeds in full.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use mio::{Interest, Registry, Token, event::Event, net::TcpStream};
use socket2::SockRef;

use super::send_queue::SendQueue;
use crate::{
    system::{READS, may_have_urgent_data},
    tls::Link,
};
use base::record::NodeId;

/// Maximum number of buffers of unread bytes that are discarded in one turn.
const DISCARDS_MAX: usize = 16;

/// The interest for reading and writing.
pub(super) const BOTH: Interest = READS.add(Interest::WRITABLE);

pub(super) struct Socket {
    /// A TCP connection, or a connection to the Unix socket, which has no addresses and none of TCP's options.
    pub(super) stream: TcpStream,
    pub(super) queue: SendQueue,
    pub(super) state: State,
    pub(super) layer: Layer,
    pub(super) keepalive: Keepalive,
    /// Whether the system may hold bytes or an end of stream that we have not read.
    pub(super) unread: bool,
    /// Whether TCP's urgent mark may be among the unread bytes. A read stops there as if there were no more.
    may_have_urgent_mark: bool,
    /// Whether an end of stream or an error follows the unread bytes.
    pub(super) hung_up: bool,
    /// Whether the end of the stream has been read.
    ended: bool,
    /// Whether the last write was short, so that the node is waiting for the socket to accept more.
    short: bool,
    /// Whether the socket is also registered for WRITABLE.
    wants_writable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The socket is closed. Its slab entry is freed at the end of the turn.
    Closed,
    /// A write failed.
    Dead,
    Dialing(NodeId),
    Open,
    /// Our direction is shut down; input is dropped.
    LingeringClose,
}

/// Whether the socket's bytes pass through TLS.
pub(super) enum Layer {
    Plain,
    Tls(Box<Link>),
    /// The connection was just accepted. Its first byte will show whether it uses TLS.
    Unknown,
}

/// How a socket is related to the keepalive thread.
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
pub(super) enum ReadOutcome {
    Bytes(usize),
    /// The end of the stream. Reported only once.
    End,
    Failed(io::Error),
    Nothing,
}

impl Socket {
    pub(super) const fn new(stream: TcpStream, state: State, interest: Interest) -> Self {
        let wants_writable = interest.is_writable();
        let layer = if matches!(state, State::Open) { Layer::Unknown } else { Layer::Plain };
        Self {
            stream,
            queue: SendQueue::new(matches!(state, State::Dialing(_))),
            state,
            layer,
            keepalive: Keepalive::None,
            unread: false,
            may_have_urgent_mark: false,
            hung_up: false,
            ended: false,
            short: false,
            wants_writable,
        }
    }

    /// Records the read readiness from an event. Returns true if the socket has just become readable.
    pub(super) fn on_readable(&mut self, event: &Event) -> bool {
        let hung_up = is_gone(event) || event.is_read_closed();
        self.may_have_urgent_mark |= may_have_urgent_data(event);
        if self.ended || !(hung_up || event.is_readable()) {
            return false;
        }
        self.hung_up |= hung_up;
        !std::mem::replace(&mut self.unread, true)
    }

    /// Records the write readiness from an event. Returns true if the node was waiting to write.
    pub(super) fn on_writable(&mut self, event: &Event) -> bool {
        let was_waiting = self.short && (event.is_writable() || is_gone(event));
        self.short &= !was_waiting;
        was_waiting
    }

    /// Whether the socket is closed both ways. While there may be unread bytes, only a read finds that out.
    pub(super) fn is_closed(&self, event: &Event) -> bool {
        self.ended && is_gone(event)
    }

    /// Returns the result of a connect, or `None` while it is in progress. Follows the steps in mio's documentation of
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

    pub(super) fn read(&mut self, scratch: &mut [u8]) -> ReadOutcome {
        match retry(|| self.stream.read(scratch)) {
            Ok(0) => {
                self.unread = false;
                self.ended = true;
                ReadOutcome::End
            }
            Ok(count) => {
                // A short read has emptied the socket, and new bytes cause a new event. But an end of stream, or bytes
                // after an urgent mark, may already be there, and their event will not come again.
                self.unread = count == scratch.len() || self.hung_up || self.may_have_urgent_mark;
                ReadOutcome::Bytes(count)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.unread = false;
                self.may_have_urgent_mark = false;
                ReadOutcome::Nothing
            }
            Err(error) => ReadOutcome::Failed(error),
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
            let taken = match link.send(bytes, &mut self.queue.writer(&mut self.stream)) {
                Ok(taken) => taken,
                Err(error) => return (0, Err(error)),
            };
            self.short = taken < bytes.len();
            return (taken, self.set_write_interest(self.short, registry, token));
        }
        let mut taken = 0;
        while taken < bytes.len() {
            match retry(|| self.queue.writer(&mut self.stream).write(&bytes[taken..])) {
                Ok(0) => return (taken, Err(io::ErrorKind::WriteZero.into())),
                Ok(count) => taken += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return (taken, Err(error)),
            }
        }
        self.short = taken < bytes.len();
        (taken, self.set_write_interest(self.short, registry, token))
    }

    /// Registers or unregisters the socket for WRITABLE.
    pub(super) fn set_write_interest(
        &mut self,
        wants_writable: bool,
        registry: &Registry,
        token: Token,
    ) -> io::Result<()> {
        if self.wants_writable == wants_writable {
            return Ok(());
        }
        self.wants_writable = wants_writable;
        let interest = if wants_writable { BOTH } else { READS };
        registry.reregister(&mut self.stream, token, interest)
    }

    /// Sends the data that is already encrypted. Returns false if the socket does not accept all of it. If the socket
    /// has failed, a read detects that.
    pub(super) fn flush(&mut self) -> bool {
        match &mut self.layer {
            Layer::Plain | Layer::Unknown => true,
            Layer::Tls(link) => {
                matches!(link.flush(&mut self.queue.writer(&mut self.stream)), Ok(true))
            }
        }
    }

    /// Tells the other side, if the link has TLS, that nothing more will come.
    pub(super) fn send_close_notify(&mut self) {
        if let Layer::Tls(link) = &mut self.layer {
            link.end();
            self.flush();
        }
    }

    /// Makes the close a reset if memory is scarce and the other side has stopped reading. It can't get all replies in
    /// any case.
    pub(super) fn maybe_drop_unsent(&self) {
        if self.short && self.queue.is_scarce() {
            // If this fails, the kernel frees the bytes after its own timeout.
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }

    /// Records that the other side has ended its stream, even though it may not have shut down the socket.
    pub(super) const fn end(&mut self) {
        self.unread = false;
        self.ended = true;
    }

    /// Discards some unread bytes and returns how many, or `None` at the end of the stream.
    pub(super) fn drop_unread(&mut self, scratch: &mut [u8]) -> Option<usize> {
        let mut size = 0;
        for _ in 0..DISCARDS_MAX {
            if !self.unread {
                break;
            }
            match self.read(scratch) {
                ReadOutcome::Bytes(count) => size += count,
                ReadOutcome::End | ReadOutcome::Failed(_) => return None,
                ReadOutcome::Nothing => {}
            }
        }
        Some(size)
    }

    /// Discards unread bytes before a close. Otherwise the system sends a reset, which can destroy our last reply. The
    /// amount is bounded, so a sender that never pauses still gets the reset.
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

/// Repeats a system call that a signal interrupted.
fn retry(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}

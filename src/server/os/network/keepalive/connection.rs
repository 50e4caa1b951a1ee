//! The wire protocol of one keepalive connection.
//!
//! The dialer starts with [`PEER_BYTE`] and [`Frame::Keepalive`], which the other side's reactor reads. The dialer then
//! sends nothing until the other side's keepalive thread has responded with the same frame, so no byte is lost when the
//! reactor passes the socket on. After that each side sends [`Frame::Busy`] while it is busy, and may
//! interrupt the other side.

use std::{
    io::{self, ErrorKind, Read as _, Write as _},
    net::SocketAddr,
};

use mio::net::TcpStream;
use socket2::SockRef;

use crate::network::listener::set_tcp_keepalive;
use base::record::NodeId;
use data::command::{Spec, parameters::TCP_KEEPALIVE_SECONDS};
use node::{
    Busy, Interrupt, RequestId, Task,
    wire::{Frame, FrameStep, PEER_BYTE},
};

/// The longest frame that is accepted. A Task frame has about half as many bytes at most.
const FRAME_SIZE_MAX: usize = 256;
/// The size of one read. rustls must have room for all these bytes once they are decrypted.
const READ_SIZE: usize = 4096;
/// Maximum number of reads after one event. A connection that has even more to read is being flooded, and is closed.
const READS_MAX: usize = 64;

pub(super) struct Connection {
    pub(super) stream: TcpStream,
    pub(super) tls: Option<Box<rustls::Connection>>,
    /// Whether the other side's keepalive thread has taken over the connection.
    pub(super) is_open: bool,
    /// The beginning of a frame whose rest has not arrived.
    input: Vec<u8>,
    /// The bytes that a socket without TLS has not accepted yet: at most one frame.
    output: Vec<u8>,
    /// The task that belongs to the next Busy frame.
    task: Option<Task>,
}

pub(super) enum Received {
    Busy(Busy),
    Interrupt(Interrupt),
}

impl Connection {
    /// Starts connecting. The opening bytes are sent on the socket's first event.
    pub(super) fn dial(to: SocketAddr, tls: Option<Box<rustls::Connection>>) -> io::Result<Self> {
        let stream = TcpStream::connect(to)?;
        // TCP connects a socket to itself if nobody listens on the port, and the system picks that port for this end.
        if stream.local_addr()? == to {
            return Err(io::Error::other("nobody listens there"));
        }
        stream.set_nodelay(true)?;
        Self::open(stream, tls, false)
    }

    /// Takes over an accepted connection. The response is sent on the socket's first event.
    pub(super) fn adopt(
        stream: TcpStream,
        tls: Option<Box<rustls::Connection>>,
    ) -> io::Result<Self> {
        Self::open(stream, tls, true)
    }

    fn open(
        stream: TcpStream,
        tls: Option<Box<rustls::Connection>>,
        is_accepted: bool,
    ) -> io::Result<Self> {
        // The connection may be idle for months. Only the system can notice that the other machine is gone.
        set_tcp_keepalive(&SockRef::from(&stream), TCP_KEEPALIVE_SECONDS)?;
        let mut connection = Self {
            stream,
            tls,
            is_open: is_accepted,
            input: Vec::new(),
            output: Vec::new(),
            task: None,
        };
        let mut opening = if is_accepted { Vec::new() } else { vec![PEER_BYTE] };
        Frame::Keepalive.encode(&mut opening);
        connection.queue(&opening)?;
        Ok(connection)
    }

    /// Sends an encoded frame, unless the other side is not ready or the previous frame is still unsent.
    pub(super) fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        if self.is_open && !self.has_output() {
            self.queue(frame)?;
        }
        self.flush()
    }

    /// Reads and writes as much as the socket allows, and calls `handle` for each frame received. An error ends the
    /// connection.
    pub(super) fn on_event(&mut self, mut handle: impl FnMut(Received)) -> io::Result<()> {
        let mut bytes = [0; READ_SIZE];
        for _ in 0..READS_MAX {
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(size) => self.receive(&bytes[..size])?,
                Err(error) if must_wait(&error) => return self.flush(),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            self.take_frames(&mut handle)?;
        }
        Err(io::Error::other("the peer sends too much"))
    }

    fn receive(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            self.input.extend_from_slice(bytes);
            return Ok(());
        };
        while !bytes.is_empty() {
            if tls.read_tls(&mut bytes)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            let state = tls.process_new_packets().map_err(io::Error::other)?;
            let start = self.input.len();
            self.input.resize(start + state.plaintext_bytes_to_read(), 0);
            tls.reader().read_exact(&mut self.input[start..])?;
        }
        Ok(())
    }

    fn take_frames(&mut self, handle: &mut impl FnMut(Received)) -> io::Result<()> {
        let unexpected = || io::Error::other("the peer sent an unexpected frame");
        let mut taken = 0;
        loop {
            let (frame, consumed) = match Frame::next(&self.input[taken..], FRAME_SIZE_MAX) {
                FrameStep::Complete { frame, consumed } => (frame, consumed),
                FrameStep::Incomplete { .. } => break,
                FrameStep::Broken(_) => return Err(unexpected()),
            };
            match (self.is_open, frame) {
                (false, Frame::Keepalive) => self.is_open = true,
                (false, _) => return Err(unexpected()),
                (true, Frame::Task { turn, script, resigned, command, client }) => {
                    self.task = Some(Task {
                        turn,
                        has_resigned: resigned,
                        script: (script != 0).then_some(script),
                        command: Spec::named(command).map(|spec| spec.name),
                        client: str::from_utf8(client).ok().and_then(|text| text.parse().ok()),
                    });
                }
                (true, frame) => handle(decode(frame, self.task.take()).ok_or_else(unexpected)?),
            }
            taken += consumed;
        }
        self.input.drain(..taken);
        Ok(())
    }

    /// Queues bytes for sending. With TLS, rustls buffers them until its handshake is complete.
    fn queue(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => tls.writer().write_all(bytes),
            None => self.output.write_all(bytes),
        }
    }

    fn has_output(&self) -> bool {
        self.tls.as_ref().map_or(!self.output.is_empty(), |tls| tls.wants_write())
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.has_output() {
            let written = match &mut self.tls {
                Some(tls) => tls.write_tls(&mut self.stream),
                None => self.stream.write(&self.output).inspect(|size| {
                    self.output.drain(..*size);
                }),
            };
            match written {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if must_wait(&error) => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Whether the operation must wait for an event. Some systems return `NotConnected` while a socket is still connecting.
fn must_wait(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected)
}

pub(super) fn encode(busy: &Busy) -> Vec<u8> {
    let Busy { cluster, member, incarnation, origin_id, request, task } = *busy;
    let (forwarder, origin, number) = request.map_or((NodeId(0), 0, 0), RequestId::to_fields);
    let mut bytes = Vec::new();
    if let Some(Task { turn, has_resigned: resigned, script, command, client }) = task {
        let client = client.map(|address| address.to_string()).unwrap_or_default();
        let (command, client) = (command.unwrap_or_default().as_bytes(), client.as_bytes());
        Frame::Task { turn, script: script.unwrap_or(0), resigned, command, client }
            .encode(&mut bytes);
    }
    Frame::Busy { cluster, member, incarnation, origin_id, forwarder, origin, number }
        .encode(&mut bytes);
    bytes
}

pub(super) fn encode_interrupt(interrupt: Interrupt) -> Vec<u8> {
    let frame = match interrupt {
        Interrupt::KillScript { incarnation, script } => Frame::KillScript { incarnation, script },
        Interrupt::Resign { incarnation, turn } => Frame::Resign { incarnation, turn },
    };
    let mut bytes = Vec::new();
    frame.encode(&mut bytes);
    bytes
}

fn decode(frame: Frame<'_>, task: Option<Task>) -> Option<Received> {
    Some(match frame {
        Frame::Busy { cluster, member, incarnation, origin_id, forwarder, origin, number } => {
            let request =
                (number != 0).then_some(RequestId::from_fields(forwarder, origin, number));
            Received::Busy(Busy { cluster, member, incarnation, origin_id, request, task })
        }
        Frame::KillScript { incarnation, script } => {
            Received::Interrupt(Interrupt::KillScript { incarnation, script })
        }
        Frame::Resign { incarnation, turn } => {
            Received::Interrupt(Interrupt::Resign { incarnation, turn })
        }
        _ => return None,
    })
}

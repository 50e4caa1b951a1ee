//! The sockets of a node: turmoil's streams behind the same interface as the reactor's sockets.
//!
//! All calls use the host's waker and never block. Some cases cut reads and writes to a few bytes and then pause the
//! link, so that frames and requests are spread over several turns.
//!
//! Invariant: the id of a closed link is not reused within the same turn.

use std::{
    future::Future,
    io,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, Waker},
};

use base::record::NodeId;
use node::{LinkId, turn::Transport};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use turmoil::net::TcpStream;

use super::shared::{PORT, Shared, node_name, now_us};
use crate::{
    case::{Chop, FaultClass},
    chance::Chance,
    trace::EventKind,
};

/// Maximum size in bytes of a read that is not deliberately cut short.
const READ_MAX: usize = 16 * 1024;
/// The longest pause of a link.
const REST_US: u64 = 20_000;

type Connecting = Pin<Box<dyn Future<Output = io::Result<TcpStream>>>>;

/// All sockets of one incarnation of a node.
pub(super) struct Sockets {
    shared: Rc<Shared>,
    host: usize,
    /// Seeds the random numbers of the next link.
    next_number: u64,
    table: Vec<Option<Socket>>,
    /// Ids of the links that were closed in this turn. They can be reused from the next turn on.
    closed: Vec<usize>,
    /// Connection attempts, by member.
    dials: Vec<Option<Connecting>>,
    waker: Waker,
}

struct Socket {
    stream: TcpStream,
    cuts: Chance,
    /// Nothing is read before this time.
    reads_at_us: u64,
    /// When bytes were last received.
    received_us: u64,
    writes: Writes,
    /// Whether the other side has closed the connection.
    eof: bool,
    /// Whether the node did not want to read when it was last asked.
    unwanted: bool,
    failed: bool,
}

/// Whether a link accepts bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writes {
    Open,
    /// The link accepted fewer bytes than were offered, and pauses until this time.
    Resting(u64),
    /// The link accepts nothing until the other side has read.
    Waiting,
}

#[derive(Debug)]
pub(super) enum Input {
    Bytes(Vec<u8>),
    Closed,
    Eof,
    Writable,
}

impl Sockets {
    pub(super) fn new(shared: Rc<Shared>, host: usize, incarnation: u64) -> Self {
        let nodes = shared.case.config.nodes;
        Self {
            shared,
            host,
            next_number: (host as u64) << 48 | incarnation << 32,
            table: Vec::new(),
            closed: Vec::new(),
            dials: (0..nodes).map(|_| None).collect(),
            waker: Waker::noop().clone(),
        }
    }

    /// Starts a round, and stores the waker of `context` for the socket calls in it.
    pub(super) fn begin(&mut self, context: &Context<'_>) {
        if !self.waker.will_wake(context.waker()) {
            self.waker = context.waker().clone();
        }
    }

    /// Ends a turn, which makes the ids of the links closed in it reusable.
    pub(super) fn end_turn(&mut self) {
        self.closed.clear();
    }

    /// Adds a connection.
    pub(super) fn open(&mut self, stream: TcpStream, kind: EventKind) -> LinkId {
        let free = |index: &usize| {
            self.table.get(*index).is_none_or(Option::is_none) && !self.closed.contains(index)
        };
        let index = (0..).find(free).expect("there is always a number beyond");
        if self.table.len() <= index {
            self.table.resize_with(index + 1, || None);
        }
        self.table[index] = Some(Socket {
            stream,
            cuts: Chance::new(self.shared.case.seed, "cuts", self.next_number),
            reads_at_us: 0,
            received_us: now_us(),
            writes: Writes::Open,
            eof: false,
            unwanted: false,
            failed: false,
        });
        self.next_number += 1;
        let link = LinkId(index as u32);
        self.record(kind, link, &[]);
        link
    }

    /// Removes and returns the connection attempts that have completed, with their results.
    pub(super) fn poll_dials(&mut self) -> Vec<(NodeId, io::Result<TcpStream>)> {
        let mut context = Context::from_waker(&self.waker);
        let mut ended = Vec::new();
        for (peer, dial) in self.dials.iter_mut().enumerate() {
            if let Some(connecting) = dial
                && let Poll::Ready(result) = connecting.as_mut().poll(&mut context)
            {
                *dial = None;
                ended.push((NodeId(peer as u16), result));
            }
        }
        ended
    }

    pub(super) fn links(&self) -> impl Iterator<Item = LinkId> + use<> {
        let open = self.table.iter().enumerate().filter(|(_, socket)| socket.is_some());
        let open: Vec<LinkId> = open.map(|(index, _)| LinkId(index as u32)).collect();
        open.into_iter()
    }

    /// Returns the input of a link. Reads at most once, and only if the node wants to read (`wanted`).
    pub(super) fn poll_input(&mut self, link: LinkId, wanted: bool) -> Vec<Input> {
        let now_us = now_us();
        let shared = Rc::clone(&self.shared);
        let mut context = Context::from_waker(&self.waker);
        let Some(Some(socket)) = self.table.get_mut(link.index()) else { return Vec::new() };
        let mut inputs = Vec::new();
        if socket.poll_writable(now_us, &mut context) {
            inputs.push(Input::Writable);
        }
        socket.unwanted = !wanted;
        if wanted && !socket.eof && socket.reads_at_us <= now_us {
            inputs.extend(socket.poll_read(now_us, &shared, &mut context));
        }
        for input in &inputs {
            match input {
                Input::Bytes(bytes) => self.record(EventKind::Read, link, bytes),
                Input::Closed => {
                    self.record(EventKind::Closed, link, &[]);
                    self.remove(link);
                }
                Input::Eof => self.record(EventKind::Eof, link, &[]),
                Input::Writable => self.record(EventKind::Writable, link, &[]),
            }
        }
        inputs
    }

    /// Removes the links that failed in this turn, and returns them.
    pub(super) fn take_failed(&mut self) -> Vec<LinkId> {
        let failed = |link: &LinkId| {
            self.table.get(link.index()).is_some_and(|s| s.as_ref().is_some_and(|s| s.failed))
        };
        let failed: Vec<LinkId> = self.links().filter(failed).collect();
        for link in &failed {
            self.record(EventKind::Closed, *link, &[]);
            self.remove(*link);
        }
        failed
    }

    /// Whether the node did not want to read from this link when it was last asked.
    pub(super) fn is_unwanted(&self, link: LinkId) -> bool {
        let socket = self.table.get(link.index()).and_then(Option::as_ref);
        socket.is_some_and(|socket| socket.unwanted && !socket.eof)
    }

    /// Returns when the next pause of any link ends.
    pub(super) fn rested_at_us(&self) -> Option<u64> {
        let now_us = now_us();
        let rests = self.table.iter().flatten().flat_map(|socket| {
            let writes = match socket.writes {
                Writes::Resting(until) => Some(until),
                Writes::Open | Writes::Waiting => None,
            };
            [writes, Some(socket.reads_at_us).filter(|at| *at > now_us)]
        });
        rests.flatten().min()
    }

    pub(super) fn record(&self, kind: EventKind, link: LinkId, bytes: &[u8]) {
        self.shared.trace.borrow_mut().record(now_us(), self.host, kind, link.0, bytes);
    }

    fn remove(&mut self, link: LinkId) -> bool {
        let gone = self.table.get_mut(link.index()).and_then(Option::take).is_some();
        if gone {
            self.closed.push(link.index());
        }
        gone
    }
}

impl Socket {
    fn poll_writable(&mut self, now_us: u64, context: &mut Context<'_>) -> bool {
        let writable = match self.writes {
            Writes::Open => false,
            Writes::Resting(until) => until <= now_us,
            // An error counts as writable, and the next write reports it.
            Writes::Waiting => pin!(self.stream.writable()).poll(context).is_ready(),
        };
        if writable {
            self.writes = Writes::Open;
        }
        writable
    }

    fn poll_read(
        &mut self,
        now_us: u64,
        shared: &Shared,
        context: &mut Context<'_>,
    ) -> Option<Input> {
        let chop = shared.case.config.chop;
        let limit =
            chop.map_or(READ_MAX, |chop| self.cuts.between(1, chop.read_max as u64) as usize);
        let mut bytes = vec![0; limit];
        let mut buffer = ReadBuf::new(&mut bytes);
        match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
            Poll::Pending => None,
            Poll::Ready(Err(_)) => Some(Input::Closed),
            Poll::Ready(Ok(())) if buffer.filled().is_empty() => {
                self.eof = true;
                Some(Input::Eof)
            }
            Poll::Ready(Ok(())) => {
                let count = buffer.filled().len();
                bytes.truncate(count);
                self.received_us = now_us;
                if let Some(Chop { stall_percent, .. }) = chop
                    && count == limit
                {
                    shared.fire(FaultClass::CutRead);
                    if self.cuts.percent(stall_percent / 4) {
                        self.reads_at_us = now_us + self.cuts.between(1000, REST_US);
                    }
                }
                Some(Input::Bytes(bytes))
            }
        }
    }

    fn write(&mut self, bytes: &[u8], shared: &Shared, context: &mut Context<'_>) -> usize {
        if self.failed || self.writes != Writes::Open {
            return 0;
        }
        let mut offered = bytes.len();
        let mut rests = false;
        // A real socket accepts the rest of a write once the other side has acknowledged bytes, so a node counts that
        // as a sign of life. turmoil never retransmits what a partition has dropped, and such a link must not seem
        // alive, so writes are cut only on links that have recently received bytes.
        let config = &shared.case.config;
        let is_alive = now_us() < self.received_us + config.timing.silence.0 * 1000;
        if let Some(Chop { write_max, stall_percent, .. }) = config.chop.filter(|_| is_alive) {
            offered = offered.min(self.cuts.between(1, write_max as u64) as usize);
            rests = offered < bytes.len() && self.cuts.percent(stall_percent);
        }
        match Pin::new(&mut self.stream).poll_write(context, &bytes[..offered]) {
            Poll::Pending => {
                self.writes = Writes::Waiting;
                0
            }
            Poll::Ready(Err(_)) => {
                self.failed = true;
                0
            }
            Poll::Ready(Ok(taken)) => {
                if taken < bytes.len() {
                    shared.fire(FaultClass::CutWrite);
                    let rest = if rests { self.cuts.between(1000, REST_US) } else { 0 };
                    self.writes = Writes::Resting(now_us() + rest);
                }
                taken
            }
        }
    }
}

impl Transport for Sockets {
    fn dial(&mut self, peer: NodeId) {
        self.record(EventKind::Dial, LinkId(u32::from(peer.0)), &[]);
        let address = (node_name(peer.index()), PORT);
        self.dials[peer.index()] = Some(Box::pin(TcpStream::connect(address)));
    }

    fn send(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        let shared = Rc::clone(&self.shared);
        let mut context = Context::from_waker(&self.waker);
        let Some(Some(socket)) = self.table.get_mut(link.index()) else { return 0 };
        let taken = socket.write(bytes, &shared, &mut context);
        if taken > 0 {
            self.record(EventKind::Write, link, &bytes[..taken]);
        }
        taken
    }

    fn close(&mut self, link: LinkId) {
        if self.remove(link) {
            self.record(EventKind::Close, link, &[]);
        }
    }
}

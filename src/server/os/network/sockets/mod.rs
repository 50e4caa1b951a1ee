//! All connections of a node. This is its [`Transport`].
//!
//! A link's id is its key in a slab and also its mio token. There is one shared buffer for reading and none for
//! writing: bytes that a socket does not accept stay with the node.
//!
//! Invariants:
//! - The slab entry of a closed link is freed by [`Sockets::reap`] at the end of the turn, so no event or command of
//!   that turn can reach another link.
//! - `ready` holds exactly the open links with something unread, each once.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, Write as _};
use std::net::{Shutdown, SocketAddr};

use mio::{Interest, Registry, Token, event::Event, net::TcpStream};
use slab::Slab;
use tracing::debug;

mod encrypted;
mod keepalive;
mod spare_dials;
#[cfg(test)]
mod tests;

use super::{
    encryption::Encryption,
    keepalive::CommandSender,
    lingering::LingeringCloses,
    listener::Accepted,
    routes::Routes,
    send_queue::QueueLimit,
    socket::{BOTH, Keepalive, Layer, ReadOutcome, Socket, State},
    warnings::WarningLimiter,
};
use crate::{process::stop::Stopper, system::READS, tls::TLS_BYTE};
use base::{
    members::{MemberAddress, Members},
    record::NodeId,
    time::{Instant, Millis},
};
use node::{Addresses, CertificateEnds, LinkId, Proof, turn::Transport};
use spare_dials::SpareDials;

/// Maximum number of bytes read from one link in one turn: enough for hundreds of pipelined requests, and little enough
/// not to delay other links much.
const SCRATCH_SIZE: usize = 128 * 1024;
/// Parts up to this total size are concatenated before they are encrypted. Otherwise each would cost a TLS record and a
/// system call.
const JOINED_SIZE_MAX: usize = 256 * 1024;

/// All sockets of a reactor except its listeners.
pub(crate) struct Sockets {
    registry: Registry,
    routes: Routes,
    slab: Slab<Socket>,
    /// The dial in progress for each member.
    dialing: BTreeMap<NodeId, LinkId>,
    /// The further attempts beside each dial whose TCP connection has had no answer yet.
    spare_dials: SpareDials,
    /// Open links with unread bytes, in the order in which they are served.
    ready: Vec<LinkId>,
    /// Links with a failed write that the node does not know of yet.
    dead: Vec<LinkId>,
    /// Members with a failed dial that the node does not know of yet.
    failed_dials: Vec<NodeId>,
    /// The causes of TLS failures on routes to shards that the node does not know of yet.
    refusals: BTreeMap<NodeId, String>,
    /// Closed links. Their slab entries are freed at the end of the turn.
    closed: Vec<LinkId>,
    /// Links that are closed for the node, but not yet by the other side.
    lingering: LingeringCloses,
    /// None if this node has no TLS.
    encryption: Option<Box<Encryption>>,
    /// None until the keepalive thread runs.
    keepalive: Option<CommandSender>,
    warnings: WarningLimiter,
    /// The HTTP port. Connections to it are never encrypted.
    pub(crate) http_port: Option<u16>,
    /// See [`crate::AccessOptions::ignores_certificate_names`].
    pub(crate) ignores_certificate_names: bool,
    /// The bytes that the process may use, or 0 if it has no limit.
    pub(crate) process_limit: u64,
    /// What the kernel may hold for each socket in this turn.
    queue_limit: QueueLimit,
    /// When this turn began.
    now: Instant,
    scratch: Box<[u8]>,
    /// The part of `scratch` that the read in progress may fill.
    read_size: usize,
}

/// What an event means to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkEvent {
    DialFailed(NodeId),
    /// A link is closed both ways.
    Gone(LinkId),
    /// Nothing to report. The link may have unread bytes.
    None,
    /// A dial succeeded.
    Opened(LinkId, NodeId),
    /// A link accepts more bytes after a short write.
    Writable(LinkId),
}

/// The result of one read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Read<'a> {
    Bytes(&'a [u8]),
    /// The TLS handshake is complete, with the identity that the other side has proved, if any. The node may have bytes
    /// waiting to be sent.
    Encrypted(Option<Proof>),
    /// The end of the stream. Reported only once.
    End,
    /// The read failed, or the other side is refused: the link is closed both ways.
    Gone,
    Nothing,
}

impl Sockets {
    /// Creates an empty set of sockets. `waker` wakes the event loop when the address of a member is resolved.
    pub(crate) fn new(
        registry: Registry,
        members: &Members,
        waker: &Stopper,
        encryption: Option<Box<Encryption>>,
    ) -> Self {
        Self {
            registry,
            routes: Routes::new(members, waker),
            slab: Slab::new(),
            dialing: BTreeMap::new(),
            spare_dials: SpareDials::default(),
            ready: Vec::new(),
            dead: Vec::new(),
            failed_dials: Vec::new(),
            refusals: BTreeMap::new(),
            closed: Vec::new(),
            lingering: LingeringCloses::default(),
            encryption,
            keepalive: None,
            warnings: WarningLimiter::default(),
            http_port: None,
            ignores_certificate_names: false,
            process_limit: 0,
            queue_limit: QueueLimit::NONE,
            now: Instant::ZERO,
            scratch: vec![0; SCRATCH_SIZE].into_boxed_slice(),
            read_size: SCRATCH_SIZE,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.slab.len()
    }

    /// Adds an accepted connection.
    pub(crate) fn open(&mut self, accepted: Accepted) -> io::Result<(LinkId, Addresses)> {
        let Accepted { stream, unix } = accepted;
        let addresses = if let Some(addresses) = unix {
            addresses
        } else {
            stream.set_nodelay(true)?;
            Addresses::tcp(stream.peer_addr()?, stream.local_addr()?)
        };
        let link = self.insert(stream, State::Open, READS)?;
        if addresses.is_unix || self.http_port == Some(addresses.to.port()) {
            self.slab[key(link)].layer = Layer::Plain;
        }
        Ok((link, addresses))
    }

    /// Records an event, and returns what the node must be told about it.
    pub(crate) fn on_event(&mut self, event: &Event) -> LinkEvent {
        let Some(link) = link_of(event.token()) else { return LinkEvent::None };
        let Some(socket) = self.slab.get_mut(key(link)) else { return LinkEvent::None };
        match socket.state {
            State::Closed | State::Dead => LinkEvent::None,
            State::Dialing(peer) => self.on_dial_event(link, peer, event),
            State::Open => self.on_open_event(link, event),
            State::LingeringClose => {
                socket.on_readable(event);
                LinkEvent::None
            }
        }
    }

    fn on_open_event(&mut self, link: LinkId, event: &Event) -> LinkEvent {
        let socket = &mut self.slab[key(link)];
        if socket.is_closed(event) {
            self.retire(link);
            return LinkEvent::Gone(link);
        }
        if socket.on_readable(event) {
            self.ready.push(link);
        }
        if matches!(socket.layer, Layer::Tls(_)) && !socket.flush() {
            return LinkEvent::None;
        }
        if socket.on_writable(event) {
            return LinkEvent::Writable(link);
        }
        LinkEvent::None
    }

    fn on_dial_event(&mut self, link: LinkId, peer: NodeId, event: &Event) -> LinkEvent {
        let socket = &self.slab[key(link)];
        if matches!(socket.layer, Layer::Tls(_)) {
            return self.on_handshake_event(link, peer, event);
        }
        let Some(outcome) = socket.connected() else { return LinkEvent::None };
        if !on_dial_answered(self, link, peer, outcome.is_ok()) {
            return LinkEvent::None;
        }
        if let Err(error) = outcome {
            debug!("can't reach {peer}: {error}");
            self.retire(link);
            return self.on_dial_failed(peer);
        }
        if self.encryption.is_some() {
            return self.begin_handshake(link, peer, event);
        }
        let opened = self.on_dialed(link, peer);
        // The same event may also say that there are bytes to read, and it comes only once.
        let change = self.on_open_event(link, event);
        debug_assert_eq!(change, LinkEvent::None, "a new link is neither short nor ended");
        opened
    }

    fn on_dialed(&mut self, link: LinkId, peer: NodeId) -> LinkEvent {
        self.dialing.remove(&peer);
        self.slab[key(link)].state = State::Open;
        self.routes.on_opened(self.now, peer);
        LinkEvent::Opened(link, peer)
    }

    fn on_dial_failed(&mut self, peer: NodeId) -> LinkEvent {
        self.dialing.remove(&peer);
        if self.dial_next(peer) { LinkEvent::None } else { LinkEvent::DialFailed(peer) }
    }

    /// Moves the ready links before index `at` to the end.
    pub(crate) fn begin_ready_at(&mut self, at: usize) {
        self.ready.rotate_left(at);
    }

    /// The links with something unread. Their order does not change until [`Sockets::update_ready`].
    pub(crate) fn all_ready(&self) -> &[LinkId] {
        &self.ready
    }

    /// Reads once from an open link.
    pub(crate) fn read(&mut self, link: LinkId) -> Read<'_> {
        self.read_at_most(link, SCRATCH_SIZE)
    }

    pub(crate) fn read_at_most(&mut self, link: LinkId, size_max: usize) -> Read<'_> {
        self.read_size = size_max.min(SCRATCH_SIZE);
        let socket = &mut self.slab[key(link)];
        // A TLS reload or a handshake timeout has ended the link in this turn, but it is still in the ready list.
        if socket.state == State::Dead {
            return Read::Nothing;
        }
        debug_assert_eq!(socket.state, State::Open);
        match &socket.layer {
            Layer::Plain => {}
            Layer::Tls(_) => return self.read_encrypted(link),
            Layer::Unknown => return self.read_first(link),
        }
        self.read_plain(link)
    }

    fn read_plain(&mut self, link: LinkId) -> Read<'_> {
        let socket = &mut self.slab[key(link)];
        match socket.read(&mut self.scratch[..self.read_size]) {
            ReadOutcome::Bytes(count) => Read::Bytes(&self.scratch[..count]),
            ReadOutcome::End => Read::End,
            ReadOutcome::Failed(error) => {
                debug!("link {} failed: {error}", link.0);
                self.retire(link);
                Read::Gone
            }
            ReadOutcome::Nothing => Read::Nothing,
        }
    }

    /// Peeks at the first unread byte. For a TLS link, returns `TLS_BYTE` during the handshake and `None` after it.
    pub(crate) fn first_byte(&self, link: LinkId) -> Option<u8> {
        let mut first = [0];
        let socket = &self.slab[key(link)];
        if let Layer::Tls(tls) = &socket.layer {
            return (!tls.is_open()).then_some(TLS_BYTE);
        }
        let count = socket.stream.peek(&mut first);
        count.is_ok_and(|count| count > 0).then_some(first[0])
    }

    pub(crate) fn certificate_ends(&self) -> CertificateEnds {
        self.encryption.as_ref().map(|encryption| encryption.tls.ends).unwrap_or_default()
    }

    /// Whether the other side has closed the link, or its direction of it.
    pub(crate) fn has_hung_up(&self, link: LinkId) -> bool {
        self.slab[key(link)].hung_up
    }

    /// Returns the link if this event says that its input has ended.
    #[inline]
    pub(crate) fn hang_up_in(&self, event: &Event) -> Option<LinkId> {
        link_of(event.token())
            .filter(|link| self.slab.get(key(*link)).is_some_and(|socket| socket.hung_up))
    }

    /// Removes links without unread bytes from the ready list.
    pub(crate) fn update_ready(&mut self) {
        let slab = &self.slab;
        self.ready.retain(|link| {
            let socket = slab.get(key(*link));
            socket.is_some_and(|socket| socket.state == State::Open && socket.unread)
        });
    }

    /// Closes and returns the next link with a failed write, so that the node can be told.
    pub(crate) fn pop_dead(&mut self) -> Option<LinkId> {
        let link = self.dead.pop()?;
        self.retire(link);
        Some(link)
    }

    /// Returns the next member whose dial failed immediately, so that the node can be told.
    pub(crate) fn pop_failed_dial(&mut self) -> Option<NodeId> {
        self.failed_dials.pop()
    }

    pub(crate) fn pop_refusal(&mut self) -> Option<(NodeId, String)> {
        self.refusals.pop_first()
    }

    /// Whether there are failures to report to the node. They cause no event.
    pub(crate) fn has_failures(&self) -> bool {
        !self.dead.is_empty() || !self.failed_dials.is_empty() || !self.refusals.is_empty()
    }

    /// Starts a turn: dials members whose addresses were resolved, and discards input on lingering links.
    pub(crate) fn begin_turn(&mut self, now: Instant) {
        self.now = now;
        self.queue_limit = QueueLimit::new(self.process_limit, self.slab.len());
        while let Some(peer) = self.routes.poll(now) {
            self.dial_on(peer);
        }
        if !self.spare_dials.is_empty() {
            run_spare_dials(self);
        }
        self.fail_expired_handshakes();
        self.maybe_warn_of_expiry();
        if self.lingering.is_empty() {
            return;
        }
        let (slab, scratch) = (&mut self.slab, &mut self.scratch);
        let expired = self.lingering.run(now, |link| slab[key(link)].drop_unread(scratch));
        expired.into_iter().for_each(|link| self.retire(link));
    }

    /// Extends the deadlines of handshakes and lingering links by `span`, the length of the last turn, so that it does
    /// not count against them.
    pub(crate) fn postpone(&mut self, span: Millis) {
        if let Some(encryption) = &mut self.encryption {
            encryption.handshakes.postpone(span);
        }
        self.lingering.postpone(span);
    }

    /// Closes the oldest lingering link to make room for another. False if there is none.
    pub(crate) fn close_oldest_lingering(&mut self) -> bool {
        let oldest = self.lingering.pop();
        if let Some(link) = oldest {
            // The link can be freed at once: the node has closed it, so no command of this turn can refer to it.
            self.free(link);
        }
        oldest.is_some()
    }

    /// When [`Sockets::begin_turn`] has something to do without an event.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        let handshakes = self.encryption.as_ref().and_then(|all| all.handshakes.due_at());
        let opening = self.spare_dials.times().chain(handshakes).min();
        if self.lingering.is_empty() {
            return opening;
        }
        let unread = |link: LinkId| self.slab[key(link)].unread;
        if self.lingering.links().any(unread) {
            Some(Instant::ZERO)
        } else {
            self.lingering.due_at().into_iter().chain(opening).min()
        }
    }

    /// Ends a turn: frees the slab entries of closed links.
    pub(crate) fn reap(&mut self) {
        if self.closed.is_empty() && self.dead.is_empty() {
            return;
        }
        while let Some(link) = self.closed.pop() {
            self.free(link);
        }
        self.update_ready();
    }

    fn free(&mut self, link: LinkId) {
        let mut socket = self.slab.remove(key(link));
        if let Err(error) = self.registry.deregister(&mut socket.stream) {
            // Dropping the socket ends the registration in any case.
            debug!("can't deregister link {}: {error}", link.0);
        }
        self.maybe_pass_to_keepalive(socket);
    }

    fn insert(
        &mut self,
        mut stream: TcpStream,
        state: State,
        interest: Interest,
    ) -> io::Result<LinkId> {
        let entry = self.slab.vacant_entry();
        let token = Token(entry.key());
        let link = link_of(token).ok_or_else(|| io::Error::other("too many links"))?;
        self.registry.register(&mut stream, token, interest)?;
        entry.insert(Socket::new(stream, state, interest));
        Ok(link)
    }

    /// Continues a dial, and records the failure if no address is left.
    fn dial_on(&mut self, peer: NodeId) {
        if !self.dial_next(peer) {
            self.failed_dials.push(peer);
        }
    }

    /// Connects to the next address of a member. Returns false if there is none left and no lookup is in progress.
    fn dial_next(&mut self, peer: NodeId) -> bool {
        while let Some(address) = self.routes.next(peer) {
            match self.connect(peer, address) {
                Ok(link) => {
                    self.dialing.insert(peer, link);
                    self.spare_dials
                        .begin(self.now, peer)
                        .into_iter()
                        .for_each(|it| self.retire(it));
                    return true;
                }
                Err(error) => debug!("can't reach {peer} at {address}: {error}"),
            }
        }
        self.routes.is_looking_up(peer)
    }

    fn connect(&mut self, peer: NodeId, address: SocketAddr) -> io::Result<LinkId> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        self.insert(stream, State::Dialing(peer), BOTH)
    }

    /// Starts a lingering close of a link whose other side may still be sending.
    fn linger(&mut self, link: LinkId) {
        self.slab[key(link)].state = State::LingeringClose;
        if let Some(encryption) = &mut self.encryption {
            encryption.handshakes.end(link);
        }
        if let Some(first) = self.lingering.add(self.now, link) {
            self.retire(first);
        }
    }

    /// Marks a link as closed. Its slab entry is freed at the end of the turn.
    fn retire(&mut self, link: LinkId) {
        let socket = &mut self.slab[key(link)];
        assert_ne!(socket.state, State::Closed, "a link closes once");
        if let Some(encryption) = &mut self.encryption {
            encryption.handshakes.end(link);
        }
        socket.state = State::Closed;
        socket.unread = false;
        self.closed.push(link);
    }
}

/// Starts the spare dials that are due.
fn run_spare_dials(sockets: &mut Sockets) {
    let (now, mut all) = (sockets.now, std::mem::take(&mut sockets.spare_dials));
    all.run(now, |peer, count, earlier| {
        earlier.into_iter().for_each(|link| sockets.retire(link));
        let address = sockets.routes.spare(now, peer, count)?;
        sockets.connect(peer, address).ok()
    });
    sockets.spare_dials = all;
}

/// Handles the outcome of a TCP connect. Returns whether `link` is now the dial of the member. If not, it was a spare
/// dial that has failed, and is closed.
fn on_dial_answered(sockets: &mut Sockets, link: LinkId, peer: NodeId, is_connected: bool) -> bool {
    let spare = sockets.spare_dials.take(peer, link);
    if spare.is_some() && !is_connected {
        sockets.retire(link);
        return false;
    }
    if let Some(first) = spare.and_then(|link| sockets.dialing.insert(peer, link)) {
        sockets.retire(first);
    }
    sockets.spare_dials.end(peer).into_iter().for_each(|spare| sockets.retire(spare));
    true
}

impl Transport for Sockets {
    fn set_members(&mut self, members: &Members) {
        self.routes.set_members(members);
        if let Some(encryption) = &mut self.encryption {
            encryption.set_members(members);
        }
    }

    fn set_shards(&mut self, members: Vec<MemberAddress>) {
        if let Some(encryption) = &mut self.encryption {
            encryption.set_shards(members);
        }
    }

    fn set_route(&mut self, route: NodeId, address: &MemberAddress) {
        self.routes.set(route, address);
    }

    fn dial(&mut self, peer: NodeId) {
        if let Some(earlier) = self.dialing.remove(&peer) {
            self.retire(earlier);
        }
        self.spare_dials.end(peer).into_iter().for_each(|spare| self.retire(spare));
        self.failed_dials.retain(|failed| *failed != peer);
        self.routes.begin(self.now, peer);
        self.dial_on(peer);
    }

    fn dial_keepalive(&mut self, link: LinkId, route: NodeId) {
        self.request_keepalive_dial(link, route);
    }

    fn interrupt(&mut self, member: NodeId, interrupt: node::Interrupt) {
        self.request_interrupt(member, interrupt);
    }

    fn accept_keepalive(&mut self, link: LinkId) {
        let socket = self.slab.get_mut(key(link)).filter(|socket| socket.state == State::Open);
        let Some(socket) = socket else { return self.close(link) };
        socket.keepalive = Keepalive::Accepted;
        self.retire(link);
    }

    fn send(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        let Some(socket) = self.slab.get_mut(key(link)) else { return 0 };
        if socket.state != State::Open {
            return 0;
        }
        socket.queue.set_limit(self.queue_limit);
        let (taken, outcome) = socket.send(bytes, &self.registry, Token(key(link)));
        if let Err(error) = outcome {
            debug!("link {} failed: {error}", link.0);
            socket.state = State::Dead;
            self.dead.push(link);
        }
        taken
    }

    fn send_together(&mut self, link: LinkId, parts: [&[u8]; 3]) -> usize {
        let socket = self.slab.get_mut(key(link)).filter(|socket| socket.state == State::Open);
        let Some(socket) = socket else { return 0 };
        let size: usize = parts.iter().map(|part| part.len()).sum();
        if matches!(socket.layer, Layer::Tls(_)) {
            return if size <= JOINED_SIZE_MAX { self.send(link, &parts.concat()) } else { 0 };
        }
        // The error is ignored here, because `send` will fail too and handles it.
        socket.queue.set_limit(self.queue_limit);
        let taken = socket
            .queue
            .writer(&mut socket.stream)
            .write_vectored(&parts.map(IoSlice::new))
            .unwrap_or(0);
        if taken == size {
            // An empty send stops waiting for WRITABLE, without a write.
            self.send(link, &[]);
        }
        taken
    }

    fn close(&mut self, link: LinkId) {
        let Some(socket) = self.slab.get_mut(key(link)) else { return };
        match socket.state {
            State::Closed => return,
            State::Dead => self.dead.retain(|dead| *dead != link),
            State::Dialing(peer) => {
                self.dialing.remove(&peer);
            }
            State::Open => {
                socket.send_close_notify();
                socket.maybe_drop_unsent();
                socket.discard_unread(&mut self.scratch);
            }
            State::LingeringClose => unreachable!("the node has closed it"),
        }
        self.retire(link);
    }

    fn hang_up(&mut self, link: LinkId) {
        let Some(socket) = self.slab.get_mut(key(link)) else { return };
        socket.send_close_notify();
        if socket.state != State::Open || socket.stream.shutdown(Shutdown::Write).is_err() {
            return self.close(link);
        }
        self.linger(link);
        self.ready.retain(|ready| *ready != link);
    }
}

const fn key(link: LinkId) -> usize {
    link.0 as usize
}

fn link_of(token: Token) -> Option<LinkId> {
    u32::try_from(token.0).ok().map(LinkId)
}

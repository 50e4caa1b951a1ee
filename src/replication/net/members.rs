//! The links between the members of one cluster or shard. Two members have two links, one dialed by each.

use std::collections::VecDeque;

use crate::{
    Input, Link, LinkId, Priority, Table,
    congestion::Congestion,
    wire::{FRAME_SIZE_MAX, Frame, FrameError, HELLO_SIZE_MAX, Hello, PEER_BYTE},
};
use base::{
    record::NodeId,
    time::{Instant, Millis},
};

/// The error for a client whose first byte is that of a peer. Such a client may be out of sync with the protocol.
const NO_NODE: &[u8] =
    b"-ERR Protocol error: a link that begins with a zero byte is one between nodes\r\n";

/// Maximum number of times per turn that one link's output is refilled, so that a peer that has much to catch up on
/// does not hold up the others.
const REFILLS_PER_TURN: u8 = 4;

/// The open links to and from other members.
#[derive(Clone, Debug, Default, Hash)]
pub struct Links {
    table: Table<PeerLink>,
    /// The links that the other side dialed.
    accepted: Vec<LinkId>,
    /// The links that have more to send than one turn allows.
    unfinished: VecDeque<LinkId>,
}

/// A [`Link`] between members, and the state of its handshake.
#[derive(Clone, Debug, Hash)]
pub struct PeerLink {
    pub link: Link,
    side: Side,
    opened_at: Instant,
    congestion: Congestion,
    /// Whether the link is closed once its output is written. Nothing more is read from it.
    is_closing: bool,
    /// Number of times that the output was refilled in this turn.
    refills: u8,
}

/// Which side dialed a link between members, and how far the handshake has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Side {
    /// The other side dialed. `from` is known after its hello, `begun` is set once its stream begins.
    Accepted { from: Option<NodeId>, begun: bool },
    /// This node dialed. The link is live after the other side's welcome.
    Dialed { to: NodeId, live: bool },
}

impl Links {
    /// Adds a link that another node has dialed, after its [`PEER_BYTE`].
    pub fn handle_accepted(&mut self, now: Instant, id: LinkId) {
        self.table.insert(id, PeerLink::new(now, Side::Accepted { from: None, begun: false }));
        self.accepted.push(id);
    }

    /// Adds a link that this node has dialed, and sends the hello.
    pub fn handle_dialed(&mut self, now: Instant, id: LinkId, hello: Hello<'_>) {
        let mut opened = PeerLink::new(now, Side::Dialed { to: hello.to, live: false });
        opened.link.send_bytes(&[PEER_BYTE]);
        self.table.insert(id, opened);
        self.send(id, &Frame::Hello(hello));
    }

    /// Records the next step of a link's handshake.
    pub fn set_side(&mut self, id: LinkId, side: Side) {
        if let Some(open) = self.table.get_mut(id) {
            open.side = side;
        }
    }

    pub fn remove(&mut self, id: LinkId) -> Option<Side> {
        let removed = self.table.remove(id)?;
        self.accepted.retain(|accepted| *accepted != id);
        Some(removed.side)
    }

    #[inline]
    #[must_use]
    pub fn peer(&self, id: LinkId) -> Option<&PeerLink> {
        self.table.get(id)
    }

    #[inline]
    pub fn peer_mut(&mut self, id: LinkId) -> Option<&mut PeerLink> {
        self.table.get_mut(id)
    }

    /// Returns the link, unless it is closed or closing.
    #[inline]
    pub fn readable(&mut self, id: LinkId) -> Option<&mut PeerLink> {
        self.table.get_mut(id).filter(|open| !open.is_closing)
    }

    #[must_use]
    pub const fn count(&self) -> usize {
        self.table.len()
    }

    #[must_use]
    pub fn accepted(&self) -> &[LinkId] {
        &self.accepted
    }

    /// Returns the bytes that wait to be written to all links.
    #[must_use]
    pub fn unsent_size(&self) -> usize {
        self.table.iter().map(|(_, open)| open.link.unsent().len()).sum()
    }

    /// See [`Link::free_spare`].
    pub fn free_spare(&mut self) {
        self.table.iter_mut().for_each(|(_, open)| open.link.free_spare());
    }

    #[inline]
    pub fn send(&mut self, id: LinkId, frame: &Frame<'_>) {
        if let Some(open) = self.table.get_mut(id) {
            frame.encode(open.link.queue());
            self.table.mark_dirty(id);
        }
    }

    /// Lets `write` append encoded frames to the output of a link, if that is open.
    #[inline]
    pub fn write<T>(&mut self, id: LinkId, write: impl FnOnce(&mut Vec<u8>) -> T) -> Option<T> {
        let result = write(self.table.get_mut(id)?.link.queue());
        self.table.mark_dirty(id);
        Some(result)
    }

    /// Sends a frame, and closes the link once it is written.
    pub fn send_last(&mut self, id: LinkId, frame: &Frame<'_>) {
        self.send(id, frame);
        self.close_when_written(id);
    }

    /// Stops reading from a link. [`PeerLink::is_finished`] tells when its output is written.
    pub fn close_when_written(&mut self, id: LinkId) {
        if let Some(open) = self.table.get_mut(id) {
            open.is_closing = true;
        }
    }

    /// Closes a link that has sent no hello, with an error that a Redis client can read.
    pub fn turn_away(&mut self, id: LinkId) {
        if let Some(open) = self.table.get_mut(id) {
            open.link.send_bytes(NO_NODE);
            open.is_closing = true;
            self.table.mark_dirty(id);
        }
    }

    /// Notes that a link may have output.
    #[inline]
    pub fn mark_dirty(&mut self, id: LinkId) {
        self.table.mark_dirty(id);
    }

    /// Returns the next link that may have output, once per turn.
    #[inline]
    pub fn poll_dirty(&mut self) -> Option<LinkId> {
        let id = self.table.pop_dirty()?;
        if let Some(open) = self.table.get_mut(id) {
            open.refills = 0;
        }
        Some(id)
    }

    /// Notes that a link has used up its refills, and must go on in the next turn.
    pub fn resume_later(&mut self, id: LinkId) {
        self.unfinished.push_back(id);
    }

    #[must_use]
    pub fn has_unfinished(&self) -> bool {
        !self.unfinished.is_empty()
    }

    /// Lets the links go on that had used up their refills.
    pub fn handle_timeout(&mut self) {
        self.unfinished.drain(..).for_each(|id| self.table.mark_dirty(id));
    }

    /// Returns the accepted links that have shown no sign of life for `timeout`.
    pub fn poll_silent(&mut self, now: Instant, timeout: Millis) -> Vec<LinkId> {
        let is_silent = |id: &LinkId| {
            self.table.get_mut(*id).is_some_and(|open| open.link.poll_silent(now, timeout))
        };
        self.accepted.iter().copied().filter(is_silent).collect()
    }

    /// Returns when [`Links::poll_silent`] may next find a link.
    #[must_use]
    pub fn poll_timeout(&self, timeout: Millis) -> Option<Instant> {
        self.accepted.iter().filter_map(|id| Some(self.peer(*id)?.link.alive_at() + timeout)).min()
    }
}

impl PeerLink {
    const fn new(now: Instant, side: Side) -> Self {
        let congestion = Congestion::new(now);
        Self {
            link: Link::new(now),
            side,
            opened_at: now,
            congestion,
            is_closing: false,
            refills: 0,
        }
    }

    #[must_use]
    pub const fn side(&self) -> Side {
        self.side
    }

    /// Returns when the link opened. This node's hello was not sent earlier.
    #[must_use]
    pub const fn opened_at(&self) -> Instant {
        self.opened_at
    }

    /// Whether this node dialed the link, and the other side has welcomed it.
    #[must_use]
    pub const fn is_live(&self) -> bool {
        matches!(self.side, Side::Dialed { live: true, .. })
    }

    /// Whether the link is closing, and its output is written.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.is_closing && self.link.unsent().is_empty()
    }

    /// Returns the largest frame that the other side may send now.
    #[must_use]
    pub const fn frame_size_max(&self) -> usize {
        if self.is_identified() { FRAME_SIZE_MAX } else { HELLO_SIZE_MAX }
    }

    /// Reads the next complete frame of the link's input. Returns it with the number of bytes that it took.
    ///
    /// # Errors
    /// If the frame is too long or malformed.
    #[inline]
    pub fn poll_frame<'i>(
        &mut self,
        now: Instant,
        input: &'i mut Input<'_>,
    ) -> Result<Option<(Frame<'i>, usize)>, FrameError> {
        let Some(body) = input.next_message(self.frame_size_max())? else { return Ok(None) };
        let frame = Frame::decode(body)?;
        self.congestion.on_frame(now, &frame);
        Ok(Some((frame, size_of::<u32>() + body.len())))
    }

    /// Returns the member that dialed this link, if its Raft messages may be queued behind the bytes that have just
    /// arrived. Does so at most once per heartbeat.
    #[inline]
    pub fn poll_delayed(&mut self, now: Instant, heartbeat: Millis) -> Option<NodeId> {
        let Side::Accepted { from: Some(from), .. } = self.side else { return None };
        self.congestion.poll_delay(now, heartbeat).then_some(from)
    }

    /// Returns the member that dialed this link, if its pings may be queued behind the bytes that have just arrived.
    #[inline]
    pub fn poll_overdue_ping(&mut self, now: Instant, heartbeat: Millis) -> Option<NodeId> {
        let Side::Accepted { from: Some(from), begun: true } = self.side else { return None };
        self.congestion.poll_overdue_ping(now, heartbeat).then_some(from)
    }

    /// Returns the bytes to write while frames that may contain versions wait for the disk. After `delay`, heartbeats,
    /// health reports and the messages of the strong databases overtake them, so that a slow disk makes this node seem
    /// neither dead nor healthy.
    pub fn poll_urgent(&mut self, now: Instant, delay: Millis) -> &[u8] {
        if !self.is_identified() {
            return &[];
        }
        self.link.poll_urgent(now, delay, |body| match Frame::decode(body) {
            // The other side needs these frames to understand the later ones.
            Ok(Frame::Configuration { .. } | identities!() | opening!()) | Err(_) => {
                Priority::Barrier
            }
            Ok(
                Frame::Logged { .. }
                | Frame::Ping { .. }
                | Frame::Pong { .. }
                | Frame::Health { .. }
                | Frame::Strong { .. },
            ) => Priority::Urgent,
            Ok(_) => Priority::Normal,
        })
    }

    /// Counts a refill of the output. Returns false if the link has had its share of this turn.
    pub const fn try_refill(&mut self) -> bool {
        let may_refill = self.refills < REFILLS_PER_TURN;
        self.refills += may_refill as u8;
        may_refill
    }

    /// Whether this node knows who the other side is.
    const fn is_identified(&self) -> bool {
        matches!(self.side, Side::Accepted { from: Some(_), .. } | Side::Dialed { live: true, .. })
    }
}

impl Side {
    /// Returns the member at the other end, if that is known.
    #[must_use]
    pub const fn member(self) -> Option<NodeId> {
        match self {
            Self::Accepted { from, .. } => from,
            Self::Dialed { to, .. } => Some(to),
        }
    }
}

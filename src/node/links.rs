//! Tables of open links, and the links between members.

use crate::{
    LinkId,
    congestion::Congestion,
    peers::clock,
    wire::{FRAME_SIZE_MAX, Frame, FrameStep, identities, opening},
};
use base::{
    buffer::OutBuf,
    record::NodeId,
    time::{Instant, Millis, Now},
};
use std::collections::VecDeque;

/// The error for a client whose first byte is that of a peer. Such a client may be out of sync with the protocol.
const NO_NODE: &[u8] =
    b"-ERR Protocol error: a link that begins with a zero byte is one between nodes\r\n";

/// Frames overtake at most this many held bytes. Beyond that the node sends nothing, so the link times out and its
/// buffer is freed.
const OVERTAKEN_MAX: usize = 1024 * 1024;

/// A link between nodes.
#[derive(Clone, Debug, Hash)]
pub(crate) struct PeerLink {
    pub(crate) side: Side,
    /// The beginning of a frame whose rest has not arrived.
    pub(crate) tail: Vec<u8>,
    pub(crate) out: OutBuf,
    /// When the link opened, by the monotonic clock. This node's hello was sent later.
    pub(crate) opened_ms: u64,
    /// When bytes were last received from the other side.
    pub(crate) heard: Instant,
    pub(crate) congestion: Congestion,
    /// Number of bytes at the front of `out` that need not wait for the disk. They end at a frame boundary.
    cleared: usize,
    /// Number of bytes after the `cleared` ones that are known to wait for the disk.
    held: usize,
    /// Since when the link has had output that waits for the disk.
    held_since: Option<Instant>,
    /// Whether the last write left some of the cleared bytes unwritten.
    backed_up: bool,
    /// Whether the link was backed up and has accepted more bytes since [`PeerLink::last_sign`] was called.
    progressed: bool,
    /// Whether the link is closed once `out` is written. Nothing more is read from it.
    pub(crate) closing: bool,
    /// Number of times in this turn that stream and repair frames were moved into `out`.
    pub(crate) refills: u8,
}

/// Which side dialed a link between members, and how far the handshake has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Side {
    /// The other side dialed. `from` is known after its hello, `begun` is set once its stream begins.
    Accepted { from: Option<NodeId>, begun: bool },
    /// This node dialed. The link is live after the other side's welcome.
    Dialed { to: NodeId, live: bool },
}

impl Side {
    /// The member at the other end, if that is known.
    pub(crate) const fn member(self) -> Option<NodeId> {
        match self {
            Self::Accepted { from, .. } => from,
            Self::Dialed { to, .. } => Some(to),
        }
    }
}

impl PeerLink {
    pub(crate) const fn new(side: Side, now: Now) -> Self {
        Self {
            side,
            tail: Vec::new(),
            out: OutBuf::new(),
            opened_ms: clock::millis(now.mono),
            heard: now.mono,
            congestion: Congestion::new(now.mono),
            cleared: 0,
            held: 0,
            held_since: None,
            backed_up: false,
            progressed: false,
            closing: false,
            refills: 0,
        }
    }

    /// Clears all of `out` for sending and returns it. Used when nothing has to wait for the disk.
    pub(crate) fn release(&mut self) -> &[u8] {
        (self.cleared, self.held, self.held_since) = (self.out.len(), 0, None);
        self.out.pending()
    }

    /// Returns the output that may be sent while the upper bound on this node's versions is not durable. Once output
    /// has been held for `patience`, heartbeats and the messages of the strong databases overtake it, so that a slow
    /// disk does not make this node seem dead.
    pub(crate) fn output_without_versions(&mut self, now: Instant, patience: Millis) -> &[u8] {
        if !self.has_said_hello() || now < *self.held_since.get_or_insert(now) + patience {
            return &[];
        }
        let (bytes, mut at) = (self.out.pending_mut(), self.cleared + self.held);
        while let FrameStep::Complete { frame, consumed } =
            Frame::next(&bytes[at..], FRAME_SIZE_MAX)
            && self.held <= OVERTAKEN_MAX
        {
            match frame {
                // The other side needs these frames to understand the later ones.
                Frame::Map { .. } | identities!() | opening!() => break,
                Frame::Logged { .. }
                | Frame::Ping { .. }
                | Frame::Pong { .. }
                | Frame::Strong { .. } => {
                    bytes[self.cleared..at + consumed].rotate_right(consumed);
                    self.cleared += consumed;
                }
                _ => self.held += consumed,
            }
            at += consumed;
        }
        &self.out.pending()[..self.cleared]
    }

    /// Removes the first `count` bytes of `out`, which have been written.
    pub(crate) fn on_written(&mut self, count: usize) {
        self.progressed |= self.backed_up && count > 0;
        self.out.consume_of_peer(count);
        self.cleared = self.cleared.saturating_sub(count);
        self.backed_up = self.cleared > 0;
    }

    /// Returns when the other side last showed that it is alive. A backed-up link that accepts more bytes counts as
    /// such a sign, because on a slow link a response may be queued for longer than the link's timeout. Bytes accepted
    /// by a link that is not backed up prove nothing, because the socket to a dead peer accepts them too.
    pub(crate) fn last_sign(&mut self, now: Instant) -> Instant {
        let progressed = std::mem::take(&mut self.progressed);
        if progressed {
            self.heard = self.heard.max(now);
        }
        self.heard
    }

    /// Whether this node knows who the other side is.
    pub(crate) const fn has_said_hello(&self) -> bool {
        matches!(self.side, Side::Accepted { from: Some(_), .. } | Side::Dialed { live: true, .. })
    }

    /// Whether the link carries this node's stream.
    pub(crate) const fn is_live(&self) -> bool {
        matches!(self.side, Side::Dialed { live: true, .. })
    }
}

/// The links between members.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Links {
    pub(crate) table: Table<PeerLink>,
    /// The links that the other side dialed.
    pub(crate) accepted: Vec<LinkId>,
    /// The links that have more to send than one turn allows.
    pub(crate) runnable: VecDeque<LinkId>,
}

impl Links {
    pub(crate) fn peer(&self, id: LinkId) -> Option<&PeerLink> {
        self.table.get(id)
    }

    pub(crate) fn peer_mut(&mut self, id: LinkId) -> Option<&mut PeerLink> {
        self.table.get_mut(id)
    }

    pub(crate) fn mark_dirty(&mut self, id: LinkId) {
        self.table.mark_dirty(id);
    }

    pub(crate) fn accept(&mut self, now: Now, id: LinkId) {
        self.table.insert(id, PeerLink::new(Side::Accepted { from: None, begun: false }, now));
        self.accepted.push(id);
    }

    pub(crate) fn remove(&mut self, id: LinkId) -> Option<Side> {
        let gone = self.table.remove(id)?;
        self.accepted.retain(|accepted| *accepted != id);
        Some(gone.side)
    }

    pub(crate) fn set_side(&mut self, id: LinkId, side: Side) {
        self.peer_mut(id).into_iter().for_each(|open| open.side = side);
    }

    /// Puts a frame into a link's output.
    pub(crate) fn say(&mut self, id: LinkId, frame: &Frame<'_>) {
        if let Some(open) = self.peer_mut(id) {
            frame.encode(open.out.tail());
            self.mark_dirty(id);
        }
    }

    /// Puts a frame into a link's output, and closes the link once it is sent.
    pub(crate) fn say_last(&mut self, id: LinkId, frame: &Frame<'_>) {
        self.say(id, frame);
        self.peer_mut(id).into_iter().for_each(|open| open.closing = true);
    }

    /// Closes a link that has sent no hello, with an error that a Redis client can read.
    pub(crate) fn turn_away(&mut self, id: LinkId) {
        let Some(open) = self.peer_mut(id) else { return };
        open.out.extend(NO_NODE);
        (open.tail, open.closing) = (Vec::new(), true);
        self.mark_dirty(id);
    }

    /// Returns the accepted links on which nothing was received for `silence`. A link may be silent because this node
    /// has stopped reading from it while responses are backed up. `last_sign` takes that into account.
    pub(crate) fn silent(&mut self, now: Instant, silence: Millis) -> Vec<LinkId> {
        let is_silent = |id: &LinkId| {
            self.table.get_mut(*id).is_some_and(|open| open.last_sign(now) + silence <= now)
        };
        self.accepted.iter().copied().filter(is_silent).collect()
    }
}

/// Open links of one kind by their ids, and which of them have output.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Table<T> {
    rows: Vec<Option<Row<T>>>,
    dirty: VecDeque<LinkId>,
    open: usize,
}

#[derive(Clone, Debug, Hash)]
struct Row<T> {
    link: Box<T>,
    /// Whether the link is in `dirty`, the queue of links with output.
    is_dirty: bool,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { rows: Vec::new(), dirty: VecDeque::new(), open: 0 }
    }
}

impl<T> Table<T> {
    pub(crate) fn insert(&mut self, id: LinkId, link: T) {
        if self.rows.len() <= id.index() {
            self.rows.resize_with(id.index() + 1, || None);
        }
        let row = self.rows.get_mut(id.index()).expect("the table was just grown");
        assert!(row.is_none(), "link {} opened twice", id.0);
        *row = Some(Row { link: Box::new(link), is_dirty: false });
        self.open += 1;
    }

    pub(crate) fn remove(&mut self, id: LinkId) -> Option<Box<T>> {
        let row = self.rows.get_mut(id.index())?.take()?;
        self.open -= 1;
        Some(row.link)
    }

    #[inline]
    pub(crate) fn get(&self, id: LinkId) -> Option<&T> {
        self.rows.get(id.index())?.as_ref().map(|row| &*row.link)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: LinkId) -> Option<&mut T> {
        self.rows.get_mut(id.index())?.as_mut().map(|row| &mut *row.link)
    }

    pub(crate) const fn len(&self) -> usize {
        self.open
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (LinkId, &T)> {
        let numbered = self.rows.iter().enumerate();
        numbered.filter_map(|(index, row)| Some((LinkId(index as u32), &*row.as_ref()?.link)))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut T)> {
        let numbered = self.rows.iter_mut().enumerate();
        numbered.filter_map(|(index, row)| Some((LinkId(index as u32), &mut *row.as_mut()?.link)))
    }

    /// Notes that a link has output.
    #[inline]
    pub(crate) fn mark_dirty(&mut self, id: LinkId) {
        if let Some(Some(row)) = self.rows.get_mut(id.index())
            && !std::mem::replace(&mut row.is_dirty, true)
        {
            self.dirty.push_back(id);
        }
    }

    /// Removes and returns the next link from the queue of links with output.
    #[inline]
    pub(crate) fn pop_dirty(&mut self) -> Option<LinkId> {
        let id = self.dirty.pop_front()?;
        if let Some(Some(row)) = self.rows.get_mut(id.index()) {
            row.is_dirty = false;
        }
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Millis = Millis(50);

    fn encoded(frames: &[Frame<'_>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        frames.iter().for_each(|frame| frame.encode(&mut bytes));
        bytes
    }

    #[test]
    fn heartbeats_and_strong_messages_pass_versions_but_not_a_map() {
        let (start, late) = (Instant::ZERO, Instant::ZERO + PATIENCE);
        let side = Side::Dialed { to: NodeId(1), live: true };
        let mut link = PeerLink::new(side, Now { mono: start, wall_ms: 0 });
        let (ping, strong) =
            (Frame::Ping { asked_ms: 7 }, Frame::Strong { is_last: true, part: b"entries" });
        let (copy, map) = (Frame::Copy { record: b"version" }, Frame::Map { map: b"map" });
        link.out.extend(&encoded(&[copy, ping, copy, strong, map, ping]));
        assert_eq!(link.output_without_versions(start, PATIENCE), b"");

        let ahead = encoded(&[ping, strong]);
        assert_eq!(link.output_without_versions(late, PATIENCE), ahead);
        link.on_written(3);
        assert_eq!(link.output_without_versions(late, PATIENCE), &ahead[3..]);
        link.on_written(ahead.len() - 3);
        assert_eq!(link.release(), encoded(&[copy, copy, map, ping]));
    }
}

//! The table of open links: who is at the other end of each, and which have output.

use crate::{
    LinkId, Proof,
    admin::load::Asked,
    client::state::{ClientInfo, Wrote},
    conn::Connection,
    peers::clock,
};
use base::{
    buffer::OutBuf,
    record::NodeId,
    time::{Instant, Now},
};
use std::collections::VecDeque;

/// When to check an undecided client.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Look {
    pub(crate) link: LinkId,
    pub(crate) at: Instant,
    /// Silence counts only from here on: the client was not read before.
    pub(crate) read_since: Instant,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Link {
    pub(crate) end: End,
    /// It is in the list of links with output.
    dirty: bool,
}

/// Who is at the other end of a link.
#[derive(Clone, Debug, Hash)]
pub(crate) enum End {
    /// A client. While it is `fresh`, before its first byte, it may still turn out to be a peer.
    Client {
        connection: Box<Connection>,
        fresh: bool,
        /// What it has proved before its first byte.
        proof: Option<Proof>,
        /// It is in the list of clients whose replies wait for the disk.
        waits: bool,
        /// For WAIT.
        wrote: Wrote,
        client_info: Box<ClientInfo>,
        /// Operations that are not answered yet.
        asked: Asked,
    },
    /// A member, or a link that begins like one of a member.
    Peer(Box<PeerLink>),
}

impl End {
    /// Whether a client has all its replies.
    pub(crate) fn has_nothing_to_send(&self) -> bool {
        matches!(self, Self::Client { connection, .. } if connection.is_finished())
    }
}

/// A link between nodes.
#[derive(Clone, Debug, Hash)]
pub(crate) struct PeerLink {
    pub(crate) side: Side,
    /// The beginning of a frame whose rest has not arrived.
    pub(crate) tail: Vec<u8>,
    pub(crate) out: OutBuf,
    /// When the link opened, by the monotonic clock. This node's hello was sent later.
    pub(crate) opened_ms: u64,
    /// When the last bytes came from the other side.
    pub(crate) heard: Instant,
    /// The last write left a part of `out` unwritten.
    backed_up: bool,
    /// The link was backed up and has taken more bytes since [`PeerLink::last_sign`] was called.
    progressed: bool,
    /// To be closed once `out` is written. Nothing more is read.
    pub(crate) closing: bool,
    /// How often frames of stream and repair were moved into `out` in this turn.
    pub(crate) refills: u8,
}

/// Which side dialed a link between members, and how far it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Side {
    /// The other side dialed. `from` is known after its hello, `begun` is set once its stream begins.
    Accepted { from: Option<NodeId>, begun: bool },
    /// This node dialed. The link is live after the other side's welcome.
    Dialed { to: NodeId, live: bool },
}

impl PeerLink {
    pub(crate) const fn new(side: Side, now: Now) -> Self {
        Self {
            side,
            tail: Vec::new(),
            out: OutBuf::new(),
            opened_ms: clock::millis(now.mono),
            heard: now.mono,
            backed_up: false,
            progressed: false,
            closing: false,
            refills: 0,
        }
    }

    /// The first `count` bytes of `out` are written.
    pub(crate) fn on_written(&mut self, count: usize) {
        self.progressed |= self.backed_up && count > 0;
        self.out.consume_of_peer(count);
        self.backed_up = !self.out.is_empty();
    }

    /// When the other side last showed that it is alive. That counts also if a backed-up link takes
    /// more bytes: on a slow link an answer may be behind more bytes than pass within the silence that
    /// closes a link. Bytes taken by a link that is not backed up show nothing, for the socket of a
    /// dead peer takes them, too.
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

    /// Whether it carries this node's stream.
    pub(crate) const fn is_live(&self) -> bool {
        matches!(self.side, Side::Dialed { live: true, .. })
    }
}
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Links {
    table: Vec<Option<Link>>,
    dirty: VecDeque<LinkId>,
    open: usize,
    /// Clients that may be a person or a program, in the order in which to look at them.
    pub(crate) undecided: VecDeque<Look>,
}

impl Links {
    pub(crate) fn insert(&mut self, id: LinkId, end: End) {
        let index = id.index();
        if self.table.len() <= index {
            self.table.resize_with(index + 1, || None);
        }
        let place = self.table.get_mut(index).expect("the table was just grown");
        assert!(place.is_none(), "link {} opened twice", id.0);
        *place = Some(Link { end, dirty: false });
        self.open += 1;
    }

    pub(crate) fn remove(&mut self, id: LinkId) -> Option<End> {
        let link = self.table.get_mut(id.index())?.take()?;
        self.open -= 1;
        Some(link.end)
    }

    pub(crate) fn end(&self, id: LinkId) -> Option<&End> {
        self.table.get(id.index())?.as_ref().map(|link| &link.end)
    }

    pub(crate) fn end_mut(&mut self, id: LinkId) -> Option<&mut End> {
        self.table.get_mut(id.index())?.as_mut().map(|link| &mut link.end)
    }

    pub(crate) fn peer(&self, id: LinkId) -> Option<&PeerLink> {
        match self.end(id)? {
            End::Client { .. } => None,
            End::Peer(link) => Some(link),
        }
    }

    pub(crate) fn peer_mut(&mut self, id: LinkId) -> Option<&mut PeerLink> {
        match self.end_mut(id)? {
            End::Client { .. } => None,
            End::Peer(link) => Some(link),
        }
    }
    pub(crate) const fn len(&self) -> usize {
        self.open
    }
    pub(crate) fn iter(&self) -> impl Iterator<Item = (LinkId, &End)> {
        let numbered = self.table.iter().enumerate();
        numbered.filter_map(|(index, link)| Some((LinkId(index as u32), &link.as_ref()?.end)))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut End)> {
        let numbered = self.table.iter_mut().enumerate();
        numbered.filter_map(|(index, link)| Some((LinkId(index as u32), &mut link.as_mut()?.end)))
    }

    /// Notes that a link has output.
    pub(crate) fn mark_dirty(&mut self, id: LinkId) {
        if let Some(Some(link)) = self.table.get_mut(id.index())
            && !link.dirty
        {
            link.dirty = true;
            self.dirty.push_back(id);
        }
    }

    /// The next link with output.
    pub(crate) fn pop_dirty(&mut self) -> Option<LinkId> {
        let id = self.dirty.pop_front()?;
        if let Some(Some(link)) = self.table.get_mut(id.index()) {
            link.dirty = false;
        }
        Some(id)
    }
}

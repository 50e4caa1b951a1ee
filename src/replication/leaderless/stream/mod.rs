//! The peers as the weaker databases see them: a stream for each, whether it is connected, and the frames for it.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};

use base::{
    limits::Limits,
    members::{Ids, Members, Quorums, Votes},
    record::NodeId,
    time::Now,
};
use log::Batch;
use net::wire::Frame;

pub use session::{OldTableMerged, Stream};

mod horizon;
mod outbox;
pub(crate) mod repair;
mod session;

/// This node's links and votes at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Connectivity {
    /// The peers that have answered the hello on the link that this node has dialed.
    pub live: Votes,
    /// The peers that have dialed this node.
    pub inbound: Votes,
    /// The peers that are live and vote.
    pub voting: Votes,
    /// Whether this node votes.
    pub votes: bool,
}

/// An encoded frame for a peer. It is dropped if the peer has no link for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    pub to: NodeId,
    pub route: Route,
    pub frame: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// On the link that this node has dialed.
    Request,
    /// On the link that the peer has dialed, once this batch of the log, if any, is durable.
    Response(Option<Batch>),
    /// On both links, ahead of the requests and responses of this turn.
    Announcement,
}

/// The streams to and from all peers, in the order of their ids.
#[derive(Clone, Debug)]
pub(crate) struct Streams {
    all: Vec<Stream>,
    pub(crate) members: Members,
    pub(crate) ids: Ids,
    pub(crate) quorums: Quorums,
    pub(crate) links: Connectivity,
    pub(crate) outputs: VecDeque<Output>,
}

/// Hashes only the streams, because the other fields are copies of the node's state or are empty between calls.
impl Hash for Streams {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.all.hash(state);
    }
}

impl Streams {
    pub(crate) fn new(members: &Members, limits: &Limits, now: Now) -> Self {
        Self {
            all: members.peers().map(|id| Stream::new(id, limits, now)).collect(),
            members: members.clone(),
            ids: Ids::of(members.ids()),
            quorums: Quorums::of(members.configuration()),
            links: Connectivity::default(),
            outputs: VecDeque::new(),
        }
    }

    /// Applies a new configuration, under which every peer needs a new repair pass (M7, M10).
    pub(crate) fn set_members(&mut self, members: &Members, limits: &Limits, now: Now) {
        let mut next = Self::new(members, limits, now);
        for stream in &mut next.all {
            if let Some(before) = self.get_mut(stream.id) {
                std::mem::swap(stream, before);
            }
            stream.sent_watermark.0.clear();
            stream.restart_repair(now);
        }
        *self = next;
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Stream> {
        self.all.iter().find(|stream| stream.id == id)
    }

    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut Stream> {
        self.all.iter_mut().find(|stream| stream.id == id)
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Stream> {
        self.all.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Stream> {
        self.all.iter_mut()
    }

    pub(crate) const fn is_live(&self, id: NodeId) -> bool {
        self.links.live.contains(id)
    }

    /// Whether this node and the peer have both dialed each other.
    pub(crate) const fn is_connected(&self, id: NodeId) -> bool {
        self.is_live(id) && self.links.inbound.contains(id)
    }

    /// Schedules another repair pass to a peer.
    pub(crate) fn restart_repair(&mut self, id: NodeId, now: Now) {
        if let Some(stream) = self.get_mut(id) {
            stream.restart_repair(now);
        }
    }

    pub(crate) fn request(&mut self, to: NodeId, frame: &Frame<'_>) {
        self.send(to, Route::Request, frame);
    }

    pub(crate) fn send(&mut self, to: NodeId, route: Route, frame: &Frame<'_>) {
        let mut output = Output { to, route, frame: Vec::new() };
        frame.encode(&mut output.frame);
        self.outputs.push_back(output);
    }
}

//! What the other members have reported about their votes, and the outputs for the owner of the cluster.

use std::collections::VecDeque;

use base::{
    members::{ClusterIdentity, Members, Quorums, Votes},
    record::NodeId,
};
use net::wire::Frame;

/// Why a node does not vote. The numbers are those of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NotVoting {
    /// The node's data was damaged and repaired.
    Damaged = 1,
    /// The node has none of the cluster's data.
    Empty = 2,
    /// A power failure may have lost what was written after the last sync.
    UnsyncedTail = 3,
    /// An operator has requested a disaster recovery start.
    Requested = 4,
    /// The node's data comes from a backup, and predates the bootstrap of the cluster.
    Restored = 5,
    /// The node has lost nothing, and has given up its vote so that damaged members can recover.
    Intact = 6,
}

/// What the owner of a [`Cluster`](crate::Cluster) has to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// Send this encoded frame on the link that this node has dialed.
    Request { to: NodeId, frame: Vec<u8> },
    /// Send this frame on the link that the member has dialed, if there is one.
    Response { to: NodeId, frame: Frame<'static> },
    /// Like `Response`, once everything that is logged so far is durable.
    DurableResponse { to: NodeId, frame: Frame<'static> },
    /// Log and sync the ids of the members' data directories, as [`log::Entry::Formed`].
    LogBootstrap(Vec<u8>),
    /// Log that a member's incarnations before this one have ended, as [`log::Entry::Known`].
    LogLoss { member: NodeId, incarnation: u64 },
    /// Log a member's protocol version, as [`log::Entry::Protocol`].
    LogProtocol { member: NodeId, version: u64 },
    /// Sync everything that is logged so far.
    SyncLog,
    /// Log the cluster's identity, and send it on all links. Send nothing more until it is synced.
    Identity(ClusterIdentity),
    /// Discard the acknowledgements of this member, which may have lost what it acknowledged.
    DiscardAcks(NodeId),
    /// [`Cluster::fence_reason`](crate::Cluster::fence_reason) may have changed.
    FenceChanged,
}

/// A member's progress in a membership change.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Report {
    /// Whether the member has done its part of M7: its repair passes are complete.
    pub is_synced: bool,
    /// Size of the member's data.
    pub bytes: u64,
}

/// One other member.
#[derive(Clone, Debug, Hash)]
pub struct Peer {
    pub(crate) id: NodeId,
    /// Whether the peer has welcomed this node on the link that this node dialed.
    pub(crate) is_connected: bool,
    /// The incarnation in the peer's last welcome.
    pub(crate) incarnation: u64,
    /// The id of the peer's data directory, if the cluster may be bootstrapped with it.
    pub(crate) directory_id: Option<u64>,
    /// Whether the peer last reported that it votes.
    pub(crate) claims_vote: bool,
    /// Whether the peer is connected and votes, and its incarnation is not known to have lost data.
    pub(crate) votes: bool,
    /// Whether the peer voted when it sent its last hello.
    pub(crate) voted_at_hello: bool,
    /// Why the peer does not vote, if it has reported that since its last hello.
    pub(crate) reason: Option<NotVoting>,
    /// The peer's progress under this node's configuration, received on the current link.
    pub(crate) report: Option<Report>,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Peers {
    pub(crate) members: Members,
    pub(crate) quorums: Quorums,
    all: Vec<Peer>,
    outputs: VecDeque<Output>,
}

impl NotVoting {
    #[must_use]
    pub fn decode(number: u8) -> Option<Self> {
        use NotVoting::{Damaged, Empty, Intact, Requested, Restored, UnsyncedTail};
        let all = [Damaged, Empty, UnsyncedTail, Requested, Restored, Intact];
        all.into_iter().find(|why| *why as u8 == number)
    }
}

impl Peer {
    const fn new(id: NodeId) -> Self {
        Self {
            id,
            is_connected: false,
            incarnation: 0,
            directory_id: None,
            claims_vote: false,
            votes: false,
            voted_at_hello: false,
            reason: None,
            report: None,
        }
    }

    /// Whether the peer is connected, and its acknowledgements count.
    #[must_use]
    pub const fn votes(&self) -> bool {
        self.votes
    }

    /// Whether the peer voted when it sent its last hello. Only then does its repair pass make up for a loss.
    #[must_use]
    pub const fn voted_at_hello(&self) -> bool {
        self.voted_at_hello
    }

    #[must_use]
    pub const fn report(&self) -> Option<Report> {
        self.report
    }

    /// Records what a hello, a welcome or a `Formed` frame says. `directory_id` is 0 if the cluster may not be
    /// bootstrapped with the peer's data.
    pub(crate) fn on_claim(&mut self, directory_id: u64, votes: bool) {
        self.directory_id = (directory_id != 0).then_some(directory_id);
        self.claims_vote = votes;
    }

    pub(crate) const fn on_disconnected(&mut self) {
        self.is_connected = false;
        self.votes = false;
        self.report = None;
    }

    /// Whether the peer is connected, and has reported why it does not vote.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.is_connected && !self.votes && self.reason.is_some()
    }
}

impl Peers {
    pub(crate) fn new(members: &Members) -> Self {
        Self {
            members: members.clone(),
            quorums: Quorums::of(members.configuration()),
            all: members.peers().map(Peer::new).collect(),
            outputs: VecDeque::new(),
        }
    }

    pub(crate) fn set_members(&mut self, members: &Members) {
        let kept = |id| {
            self.get(id).map_or_else(|| Peer::new(id), |peer| Peer { report: None, ..peer.clone() })
        };
        self.all = members.peers().map(kept).collect();
        self.members = members.clone();
        self.quorums = Quorums::of(members.configuration());
    }

    pub(crate) const fn me(&self) -> NodeId {
        self.members.me()
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Peer> {
        self.all.iter().find(|peer| peer.id == id)
    }

    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.all.iter_mut().find(|peer| peer.id == id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Peer> {
        self.all.iter()
    }

    pub(crate) fn those(&self, which: impl Fn(&Peer) -> bool) -> Votes {
        self.iter().filter(|peer| which(peer)).map(|peer| peer.id).collect()
    }

    /// Returns the names of some peers, separated by commas.
    pub(crate) fn names(&self, which: impl Fn(&Peer) -> bool) -> String {
        let names = self.iter().filter(|peer| which(peer)).map(|peer| self.members.name(peer.id));
        Vec::from_iter(names).join(", ")
    }

    /// Returns this node and the connected peers.
    pub(crate) fn reachable(&self) -> Votes {
        self.those(|peer| peer.is_connected).with(Votes::from_iter([self.me()]))
    }

    /// Whether every peer is connected, and has reported why it does not vote.
    pub(crate) fn all_wait(&self) -> bool {
        self.iter().all(|peer| peer.is_waiting() && !peer.claims_vote)
    }

    /// Returns the members that don't vote, as far as they have reported why. `own` is this node's reason.
    pub(crate) fn reasons(
        &self,
        own: Option<NotVoting>,
    ) -> impl Iterator<Item = (NodeId, NotVoting)> {
        let others = self.iter().filter_map(|peer| Some((peer.id, peer.reason?)));
        own.map(|why| (self.me(), why)).into_iter().chain(others)
    }

    /// Sends a request, if the peer is connected.
    pub(crate) fn request(&mut self, to: NodeId, request: &Frame<'_>) {
        if self.get(to).is_some_and(|peer| peer.is_connected) {
            let mut frame = Vec::new();
            request.encode(&mut frame);
            self.push(Output::Request { to, frame });
        }
    }

    pub(crate) fn request_all(&mut self, request: &Frame<'_>) {
        for index in 0..self.all.len() {
            self.request(self.all[index].id, request);
        }
    }

    pub(crate) fn respond(&mut self, to: NodeId, frame: Frame<'static>) {
        self.push(Output::Response { to, frame });
    }

    pub(crate) fn respond_all(&mut self, frame: Frame<'static>) {
        self.outputs.extend(self.all.iter().map(|peer| Output::Response { to: peer.id, frame }));
    }

    pub(crate) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }
}

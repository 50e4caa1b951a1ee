//! Identifies the batches of requests that other nodes send to a leader.

use base::record::NodeId;

/// The member id that stands for an origin node in log entries and `Busy` frames.
const ENCODED_ORIGIN: NodeId = NodeId(u16::MAX);

/// Identifies a batch of requests that a node has sent to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    pub sender: Sender,
    /// The sender's sequence number for the batch. Never 0.
    pub number: u64,
}

/// One incarnation of a node that sends requests to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Sender {
    /// A follower, which forwards on the link between members (L6).
    Follower { member: NodeId, incarnation: u64 },
    /// A node of any shard, which relays on a link between shards (S4).
    Origin(OriginId),
}

/// A random id that identifies one incarnation of a node across all shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OriginId(pub u64);

impl RequestId {
    /// Returns the three numbers that encode the id in a log entry or a `Busy` frame.
    #[inline]
    pub const fn to_fields(self) -> (NodeId, u64, u64) {
        match self.sender {
            Sender::Follower { member, incarnation } => (member, incarnation, self.number),
            Sender::Origin(origin) => (ENCODED_ORIGIN, origin.0, self.number),
        }
    }

    /// The inverse of [`RequestId::to_fields`].
    #[inline]
    pub const fn from_fields(member: NodeId, incarnation: u64, number: u64) -> Self {
        let sender = match member {
            ENCODED_ORIGIN => Sender::Origin(OriginId(incarnation)),
            _ => Sender::Follower { member, incarnation },
        };
        Self { sender, number }
    }

    /// Returns the follower that has forwarded the batch, or `None` if an origin node has relayed it.
    pub const fn follower(self) -> Option<NodeId> {
        match self.sender {
            Sender::Follower { member, .. } => Some(member),
            Sender::Origin(_) => None,
        }
    }

    pub(crate) const fn of_follower(member: NodeId, incarnation: u64, number: u64) -> Self {
        Self { sender: Sender::Follower { member, incarnation }, number }
    }

    pub(crate) const fn of_origin(origin: OriginId, number: u64) -> Self {
        Self { sender: Sender::Origin(origin), number }
    }
}

//! How clients reach the members: their sentinel ports and cluster ports, and the addresses that they advertise.
//!
//! A member tells these to each peer that dials it, before the welcome. Host names are passed on as they are, since
//! certificates name them. Members of earlier releases, and those without such a port, tell nothing.

use std::collections::BTreeMap;

use crate::wire::{Contact, Frame, PROTOCOL_WITH_SENTINELS, PROTOCOL_WITH_SHARDS};
use base::{
    members::{MemberAddress, Members},
    record::NodeId,
};

/// A way in which clients find the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Mode {
    Cluster,
    Sentinel,
}

/// What a member offers to the clients of one mode.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Door {
    /// The port that others are told. Behind NAT the member may listen on another one.
    pub(crate) port: u16,
    /// Where these clients are sent, unless the member's own address tells that.
    pub(crate) advertise: Option<MemberAddress>,
}

impl Door {
    /// From the fields of a frame. None if they are malformed.
    pub(crate) fn decode(port: u16, address: &[u8]) -> Option<Self> {
        let advertise =
            if address.is_empty() { None } else { Some(MemberAddress::decode(address)?) };
        Some(Self { port, advertise })
    }
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Directory {
    /// Each with the port on which this node listens.
    own: BTreeMap<Mode, (u16, Door)>,
    /// Whether followers are replicas for the clients of the main port and the sentinel port.
    pub(crate) followers_are_replicas: bool,
    /// Each with the incarnation that has told it.
    peers: BTreeMap<(NodeId, Mode), (u64, Door)>,
}

impl Directory {
    pub(crate) fn set_own(&mut self, mode: Mode, listens_on: u16, door: Door) {
        self.own.insert(mode, (listens_on, door));
    }

    /// The port on which this node listens for these clients.
    pub(crate) fn own_port(&self, mode: Mode) -> Option<u16> {
        self.own.get(&mode).map(|(port, _)| *port)
    }

    /// Says how clients reach this incarnation of the node, as far as a peer of this version understands it.
    pub(crate) fn introduce(
        &self,
        incarnation: u64,
        version: u16,
        mut say: impl FnMut(&Frame<'_>),
    ) {
        for (mode, (_, Door { port, advertise })) in &self.own {
            let address = advertise.as_ref().map(ToString::to_string).unwrap_or_default();
            let (port, address) = (*port, address.as_bytes());
            let (since, frame) = match mode {
                Mode::Cluster => {
                    (PROTOCOL_WITH_SHARDS, Frame::ClusterPort { incarnation, port, address })
                }
                Mode::Sentinel => {
                    (PROTOCOL_WITH_SENTINELS, Frame::Sentinel { incarnation, port, address })
                }
            };
            if version >= since {
                say(&frame);
            }
        }
    }

    /// A peer has introduced itself.
    pub(crate) fn insert(&mut self, (from, incarnation): (NodeId, u64), mode: Mode, door: Door) {
        self.peers.insert((from, mode), (incarnation, door));
    }

    /// This incarnation of a peer has said all that it says before a welcome. What others have told is outdated, and
    /// so is what former members have.
    pub(crate) fn on_welcomed(&mut self, from: NodeId, incarnation: u64, members: &Members) {
        self.peers.retain(|(id, _), (told_by, _)| {
            members.map().get(*id).is_some() && (*id != from || *told_by == incarnation)
        });
    }

    /// None if the member has no such port, or has not told it.
    pub(crate) fn door(&self, member: NodeId, mode: Mode, members: &Members) -> Option<&Door> {
        if member == members.me() {
            return self.own.get(&mode).map(|(_, door)| door);
        }
        self.peers.get(&(member, mode)).map(|(_, door)| door)
    }

    /// Where the clients of a mode are sent to reach a member. Without such a port that is its own address.
    pub(crate) fn contact(&self, member: NodeId, mode: Mode, members: &Members) -> Contact {
        let own = members.address(member);
        let (address, is_advertised) = match (self.door(member, mode, members), mode) {
            (Some(Door { advertise: Some(address), .. }), _) => (address.clone(), true),
            (Some(door), Mode::Cluster) => (own.with_port(door.port), false),
            (Some(_), Mode::Sentinel) | (None, _) => (own.clone(), false),
        };
        Contact { member, address, is_advertised }
    }
}

/// The ID of a member for clients: forty digits, as they expect. All nodes give a member the same, for all its life.
pub(crate) fn public_id(cluster: u64, member: NodeId) -> String {
    format!("{cluster:016x}{:024x}", member.0)
}

//! Where members are that have moved, until the map says so (`docs/members.md#another-address`).
//!
//! A move needs a quorum to become part of the map. If all members have moved, they must find each other
//! first. So a node passes on the addresses at which it reaches members, if the map has others.

use crate::{
    Action, Node,
    peers::{Dialing, inbound::Hangup},
    wire::Frame,
};
use base::{
    members::{Map, MemberAddress},
    record::NodeId,
    time::Now,
};

impl Node {
    /// Whether a member is out of reach, so that the driver may look for its address.
    #[must_use]
    pub fn misses_members(&self) -> bool {
        !self.is_apart() && self.peers.iter().any(|peer| !peer.live)
    }

    /// A member that the driver has found has this map.
    pub fn handle_map(&mut self, now: Now, map: Map) {
        if self.misses_members() && !self.is_foreign(&map) {
            self.adopt(now, map);
        }
    }

    /// A member is said to be at this address. That counts only if there is no link with it.
    pub fn handle_address(&mut self, now: Now, member: NodeId, address: &MemberAddress) {
        let peer = self.peers.get_mut(member).filter(|peer| !peer.live && peer.inbound.is_none());
        let Some(peer) = peer else { return };
        if self.members.set_address(member, address) {
            tracing::info!("looking for member {} at {address}", member.0);
            if !matches!(peer.dialing, Dialing::Connected { .. }) {
                peer.dialing = Dialing::Waiting { until: now.mono };
            }
            self.actions.push_back(Action::SetMembers);
        }
    }

    pub(crate) fn on_address(
        &mut self,
        now: Now,
        member: NodeId,
        address: &[u8],
    ) -> Result<(), Hangup> {
        self.handle_address(
            now,
            member,
            &MemberAddress::decode(address).ok_or(Hangup::Unexpected)?,
        );
        Ok(())
    }

    /// A peer has come into reach: tells all peers where those in reach are that have moved.
    pub(crate) fn tell_addresses(&mut self) {
        let members = &self.members;
        let reached =
            members.map().members.iter().filter(|member| self.peers.in_reach().contains(member.id));
        let moved = reached.filter(|member| *members.address(member.id) != member.address);
        let moved: Vec<_> =
            moved.map(|member| (member.id, members.address(member.id).to_string())).collect();
        for (member, address) in &moved {
            for peer in self.peers.iter_mut().filter(|peer| peer.id != *member) {
                peer.ask(&Frame::Address { member: *member, address: address.as_bytes() });
            }
        }
    }
}

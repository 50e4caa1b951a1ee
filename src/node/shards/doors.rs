//! The addresses that shards advertise to clients in cluster mode.

use crate::{
    cluster::{Peer, Shard},
    wire::Contact,
};
use base::record::{
    NodeId,
    fields::{Body, Fields},
};

/// The advertised cluster ports of one shard, as reported by one of its members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Doors {
    /// The ID by which clients know the shard.
    pub(super) id: u64,
    pub(super) term: u64,
    pub(super) leader: Option<NodeId>,
    /// The members' addresses. The first `reached` are those that the reporting member can reach.
    pub(super) contacts: Vec<Contact>,
    pub(super) reached: u8,
}

impl Doors {
    /// Returns the shard for replies to CLUSTER, without its slots. If `is_led` is false, the reported leader has
    /// become unreachable.
    pub(super) fn shard(&self, is_led: bool) -> Shard {
        let peer = |(at, contact): (usize, &Contact)| Peer {
            contact: contact.clone(),
            is_reachable: at < self.reached.into()
                && (is_led || Some(contact.member) != self.leader),
        };
        let mut nodes = Vec::from_iter(self.contacts.iter().enumerate().map(peer));
        nodes.sort_by_key(|node| node.contact.member);
        Shard {
            id: self.id,
            slots: Vec::new(),
            epoch: self.term,
            leader: self.leader.filter(|_| is_led),
            nodes,
        }
    }

    pub(super) fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let mut list = Vec::new();
        self.contacts.iter().for_each(|contact| contact.encode(&mut list));
        let out = out.u64(self.id).u64(self.term).flag(self.leader.is_some());
        out.node(self.leader.unwrap_or(NodeId(0))).u8(self.reached).long(&list)
    }

    pub(super) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (id, term, is_led, leader) =
            (fields.u64()?, fields.u64()?, fields.flag()?, fields.node()?);
        let (reached, contacts) = (fields.u8()?, Contact::decode_all(fields.long()?)?);
        Some(Self { id, term, leader: is_led.then_some(leader), contacts, reached })
    }
}

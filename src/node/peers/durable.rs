//! What other members are told, and what this node concludes, once its log has a batch.

use crate::{
    LinkId, Node,
    links::Side,
    loss::LostData,
    peers::{Cursor, OldTableShown},
    wire::Frame,
};
use base::{
    probe::{
        Hook,
        claims::{Word, say},
        reached,
    },
    record::NodeId,
};

impl Node {
    /// A repair pass of a peer is over: it has shown this node all that it held.
    pub(crate) fn on_full_pass(&mut self, from: NodeId) {
        self.replica.watermarks.on_shown(from);
        self.capacity.eviction.current.add(from);
        say(Word::RepairPassEnded(from.0));
        if let Some(peer) = self.peers.get_mut(from) {
            peer.has_full_pass = true;
            if peer.old_table == OldTableShown::Partly {
                peer.old_table = OldTableShown::Whole;
            }
        }
        self.maybe_refilled();
    }

    pub(crate) fn maybe_refilled(&mut self) {
        if self.voting.lost_data == LostData::RepairPasses
            && self.peers.iter().all(|peer| peer.has_full_pass)
        {
            self.voting.lost_data = LostData::Durable(self.replica.group_commit.wait_for_all());
        }
    }

    /// Returns true once, when a node that had lost data has it again, as far as any peer has it.
    pub fn poll_recovered(&mut self) -> bool {
        let LostData::Durable(batch) = self.voting.lost_data else { return false };
        if !self.voting.recovery.votes()
            || batch.is_some_and(|batch| !self.replica.group_commit.is_durable(batch))
        {
            return false;
        }
        tracing::info!("lost data recovered, as far as any peer had it");
        self.voting.lost_data = LostData::Done;
        true
    }

    /// Acknowledges what was applied of a peer's stream, once it is durable.
    pub(crate) fn owe_ack(&mut self, link: LinkId) {
        let Some(Side::Accepted { from: Some(from), .. }) = self.links.peer(link).map(|l| l.side)
        else {
            return;
        };
        let wait = self.replica.group_commit.wait_for_all();
        if let Some(peer) = self.peers.get_mut(from) {
            peer.owe_ack(wait);
        }
        if wait.is_none() {
            self.send_acks();
        }
    }

    /// Sends the acknowledgements that are due.
    pub(crate) fn send_acks(&mut self) {
        for peer in self.peers.iter_mut() {
            let group_commit = &self.replica.group_commit;
            if let Some(ack) = peer.take_ack(|batch| group_commit.is_durable(batch)) {
                reached(Hook::AckSent);
                let Cursor { generation, pos, .. } = ack;
                peer.say(&Frame::Ack { generation, pos });
            }
        }
    }
}

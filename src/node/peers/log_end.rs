//! How members find out that the end of a log is missing (`docs/protocol.md#recovery`).
//!
//! A log that was cut between two frames looks complete. So before a node acknowledges or answers
//! anything to a peer, it tells it the last durable frame of its log, and the peer repeats that in its
//! welcome. After a start that can't tell whether the log is complete, as after a power failure, the
//! node hears all other members before it votes. If its log was longer, it has lost data and recovers.
//! A start that ends before it has heard them leaves the question to the next one.
//!
//! Peers keep this in memory only. And a leader may have answered a client just before it failed,
//! without having told any peer about the last frames.

use crate::{
    log::{Batch, Seq, UncertainEnd},
    node::{LinkId, Node, loss::LostData, loss::NotVoting},
    probe::{Mutant, planted},
    proto::peer::Frame,
    record::NodeId,
    time::{Instant, Now},
};

/// What this node and a peer have told each other about their logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Logs {
    /// The last frame of the peer's log that it has told, after its incarnation then.
    pub(crate) theirs: (u64, u64),
    /// The last frame of this node's log that the peer was told, on the link dialed by this node and on
    /// the one dialed by the peer.
    pub(crate) asked: Seq,
    pub(crate) said: Seq,
    /// The peer has said what it knew before this incarnation.
    welcomed: bool,
    /// The same, or the peer could not be reached.
    pub(crate) heard: bool,
}

impl Logs {
    pub(crate) fn on_logged(&mut self, incarnation: u64, last: u64) {
        self.theirs = self.theirs.max((incarnation, last));
    }

    /// Writes the last frame of this node's log to `out`, unless `told` shows that the link had it.
    pub(crate) fn tell(welcomed: bool, told: &mut Seq, position: Seq, out: &mut Vec<u8>) {
        if position > *told && welcomed {
            *told = position;
            Frame::Logged { last: position.0 }.encode(out);
        }
    }

    /// To be called before questions are written to the link.
    pub(crate) fn tell_asked(&mut self, position: Seq, out: &mut Vec<u8>) {
        Self::tell(self.welcomed, &mut self.asked, position, out);
    }

    /// To be called before answers are written to the link.
    pub(crate) fn tell_said(&mut self, position: Seq, out: &mut Vec<u8>) {
        Self::tell(self.welcomed, &mut self.said, position, out);
    }
}

/// Whether this node must hear its peers before it votes, as the end of its log may be missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Hearing {
    /// Where the log ended, if it may have been longer.
    uncertain_end: Option<UncertainEnd>,
    /// This node does not vote before it has heard all others, or before this time.
    pub(crate) until: Option<Instant>,
    /// All peers that could be asked were: the directory need not remember the question any more.
    pub(crate) is_over: bool,
    /// The batch that records the loss. Until it is durable, peers must remember the longer log.
    lost_in: Batch,
}

impl Hearing {
    pub(crate) fn of(uncertain_end: Option<UncertainEnd>) -> Self {
        Self { uncertain_end, ..Self::default() }
    }

    /// The log has from this batch on that the cluster has formed with this node's data as it is.
    pub(crate) fn on_formed(&mut self, batch: Batch) {
        self.lost_in = self.lost_in.min(batch);
    }
}

impl Node {
    /// The last durable frame, as peers may be told it; 0 while they may not.
    pub(crate) fn position(&self) -> Seq {
        let group_commit = &self.replica.group_commit;
        let tells = self.hearing.until.is_none() && group_commit.is_durable(self.hearing.lost_in);
        if tells { group_commit.position() } else { Seq(0) }
    }

    /// In which life of a peer, and how far, its log was when it last said so.
    #[must_use]
    pub fn log_of(&self, peer: NodeId) -> Option<(u64, u64)> {
        self.peers.iter().find(|other| other.id == peer).map(|other| other.logs.theirs)
    }

    /// The cluster has formed with this node's data. Begins to vote, at once or after the peers were
    /// heard.
    pub(crate) fn hear_or_vote(&mut self, now: Now) {
        let uncertain_end = self.hearing.uncertain_end.is_some();
        if !uncertain_end || self.peers.iter().all(|peer| peer.logs.heard) {
            self.hearing.is_over = uncertain_end;
            return self.begin_voting(now);
        }
        self.hearing.until = Some(now.mono + self.timing.silence);
        self.paxos.set_asking_peers();
    }

    /// Begins to vote if this node has waited only for its peers, and has heard them all.
    pub(crate) fn maybe_heard(&mut self, now: Now) {
        let Some(until) = self.hearing.until else { return };
        if until <= now.mono || self.peers.iter().all(|peer| peer.logs.heard) {
            (self.hearing.until, self.hearing.is_over) = (None, true);
            self.begin_voting(now);
        }
    }

    /// A peer's welcome says how long this node's log was. If it was longer than it is, the node has lost
    /// data. Returns whether it begins to recover and has closed all links.
    pub(crate) fn on_recalled(
        &mut self,
        now: Now,
        from: NodeId,
        (incarnation, last): (u64, u64),
    ) -> bool {
        if let Some(peer) = self.peers.get_mut(from) {
            (peer.logs.welcomed, peer.logs.heard) = (true, true);
        }
        let ended = |uncertain_end: UncertainEnd| uncertain_end.ended_below(incarnation, Seq(last));
        let ended = self.hearing.uncertain_end.and_then(ended);
        let Some(ends) = ended.filter(|_| !planted(Mutant::PeersNotHeard)) else { return false };
        self.hearing.uncertain_end = None;
        if self.formation.is_lost() {
            return false;
        }
        let from = self.members.name(from);
        if self.hearing.until.take().is_none() && self.formation.is_formed() {
            tracing::warn!(
                "this node's log ends at frame {ends}, but {from} knows that it went on to {last}: \
                 acknowledged writes are missing. Restart this node with --cold-start: it then \
                 recovers them from the other nodes"
            );
            return false;
        }
        tracing::warn!(
            "this node's log ends at frame {ends}, but {from} knows that it went on to {last}: this \
             node recovers the missing writes from its peers"
        );
        self.lose_data(now, NotVoting::Damaged);
        true
    }

    /// Continues like a start that has found a loss by itself. All links are closed, so that the peers
    /// begin again and show all that they have.
    pub(crate) fn lose_data(&mut self, now: Now, why: NotVoting) {
        // Where even the forming is gone the log has nothing that would tell of a loss.
        self.hearing.lost_in = Batch(u64::MAX);
        if let Some(directory_ids) = self.formation.lose() {
            self.replica.group_commit.log_formed(directory_ids);
            self.hearing.lost_in = self.replica.group_commit.gathering();
        }
        let sessions = self.peers.sessions();
        let links = self.peers.iter().flat_map(|peer| [peer.inbound, peer.link()]);
        let links: Vec<LinkId> = links.flatten().collect();
        links.into_iter().for_each(|link| self.close(now, link));
        sessions.into_iter().for_each(|(id, incarnation, _)| self.on_restarted(id, incarnation));
        self.replica.watermarks.lose();
        self.replica.log_watermark();
        self.lost_data = LostData::RepairPasses;
        self.maybe_refilled();
        self.paxos.set_not_voting(why);
        if self.formation.is_lost() {
            self.begin_recovery(now);
        }
    }
}

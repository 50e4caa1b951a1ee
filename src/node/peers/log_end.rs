//! How members find out that a directory is older than its node's data were (`docs/protocol.md#recovery`).
//!
//! A log that was cut between two frames looks complete, and so does a snapshot of the disk. So before a
//! node acknowledges or answers anything to a peer, it tells it the last durable frame of its log. The
//! peer repeats that in its welcome, and after each start the node hears all other members before it
//! votes. If its [`History`] falls short of what one of them says, it has lost data and recovers.
//!
//! Peers log what they were told within a second, and when they stop. A leader may have answered a
//! client just before it failed, without having told any peer about the last frames.

use crate::{
    LinkId, Node,
    loss::{LostData, NotVoting},
    peers::Peers,
    wire::Frame,
};
use base::{
    probe::{Hook, Mutant, planted, reached},
    record::NodeId,
    time::{Instant, Millis, Now},
};
use log::{Batch, Entry, History, Seq, Shortfall};
use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
};

/// How often a log that grows gets the positions of the peers.
const NOTE_EVERY: Millis = Millis(1000);

/// What this node has told a peer about its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Logs {
    /// The last frame of this node's log that the peer was told, on the link dialed by this node and on
    /// the one dialed by the peer.
    pub(crate) asked: Seq,
    pub(crate) said: Seq,
    /// The peer has said what it knew before this incarnation.
    welcomed: bool,
    /// The same, or no connection to it could be made.
    pub(crate) heard: bool,
}

impl Logs {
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

/// How far the logs of the peers were, as they have told.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerLogs {
    /// By member: its incarnation, and the last frame.
    told: BTreeMap<NodeId, (u64, u64)>,
    /// Some of that is not in this node's log.
    has_news: bool,
    /// The size of this node's log at the last look, in bytes.
    size: u64,
    /// When to log the news. Set while the log grows by other entries: if these notes counted too,
    /// idle members would answer each other's for ever.
    due_at: Option<Instant>,
}

/// The explorer keeps no logs.
impl Hash for PeerLogs {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl PeerLogs {
    /// The last incarnation in which a member has told how far its log was, and the frame.
    pub(crate) fn of(&self, member: NodeId) -> (u64, u64) {
        self.told.get(&member).copied().unwrap_or_default()
    }

    pub(crate) fn on_told(&mut self, member: NodeId, incarnation: u64, last: u64) {
        let told = self.told.entry(member).or_default();
        self.has_news |= (incarnation, last) > *told;
        *told = (*told).max((incarnation, last));
    }

    /// Replays an entry of the log.
    pub(crate) fn recover(&mut self, member: NodeId, incarnation: u64, last: u64) {
        self.on_told(member, incarnation, last);
        self.has_news = false;
    }

    pub(crate) fn forget(&mut self, member: NodeId) {
        self.told.remove(&member);
    }

    /// Writes an entry for each peer.
    pub(crate) fn log(&self, out: &mut Vec<u8>) {
        for (&member, &(incarnation, last)) in &self.told {
            Entry::PeerLog { member, incarnation, last }.encode(out);
        }
    }

    /// The entries that the log should get now, which has `size` bytes. Empty if none.
    #[inline]
    fn poll_entries(&mut self, now: Instant, size: u64) -> Vec<u8> {
        let has_grown = size != self.size;
        let entries = match self.due_at {
            Some(due_at) if due_at <= now => self.take_news(),
            None if has_grown => Vec::new(),
            Some(_) | None => return Vec::new(),
        };
        self.size = size + entries.len() as u64;
        self.due_at = has_grown.then_some(now + NOTE_EVERY);
        entries
    }

    fn take_news(&mut self) -> Vec<u8> {
        let mut entries = Vec::new();
        if std::mem::take(&mut self.has_news) {
            self.log(&mut entries);
        }
        entries
    }
}

/// What this node compares its peers' memory with, and whether it waits for them before it votes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Hearing {
    pub(crate) history: History,
    /// The node knows that it has lost data, so it need not hear of it.
    has_lost: bool,
    /// An operator vouches for this directory, by a disaster recovery start.
    is_vouched_for: bool,
    /// This node does not vote before it has heard all others, or before this time.
    pub(crate) until: Option<Instant>,
    /// The batch that records the loss. Until it is durable, peers must remember the longer log.
    lost_in: Batch,
}

impl Hearing {
    pub(crate) fn new(history: History, has_lost: bool, is_vouched_for: bool) -> Self {
        Self { history, has_lost, is_vouched_for, ..Self::default() }
    }

    /// The log has from this batch on that the cluster has formed with this node's data as it is.
    pub(crate) fn on_formed(&mut self, batch: Batch) {
        self.lost_in = self.lost_in.min(batch);
    }

    fn must_wait(&self, peers: &Peers) -> bool {
        self.history.has_past() && !self.has_lost && !peers.iter().all(|peer| peer.logs.heard)
    }
}

impl Node {
    /// The last durable frame, as peers may be told it; 0 while they may not.
    pub(crate) fn position(&self) -> Seq {
        let group_commit = &self.replica.group_commit;
        let tells = self.voting.hearing.until.is_none()
            && group_commit.is_durable(self.voting.hearing.lost_in);
        if tells { group_commit.position() } else { Seq(0) }
    }

    /// In which life of a peer, and how far, its log was when it last said so.
    #[must_use]
    pub fn log_of(&self, peer: NodeId) -> Option<(u64, u64)> {
        self.peers.iter().any(|other| other.id == peer).then(|| self.peers.logs.of(peer))
    }

    /// Logs how far the logs of the peers are, if that is due or this node `stops`.
    #[inline]
    pub(crate) fn note_peer_logs(&mut self, now: Now, stops: bool) {
        let (logs, group_commit) = (&mut self.peers.logs, &mut self.replica.group_commit);
        let size = group_commit.logged() + group_commit.gathered() as u64;
        let entries = if stops { logs.take_news() } else { logs.poll_entries(now.mono, size) };
        if !entries.is_empty() {
            group_commit.log_entries(&entries);
        }
    }

    /// The cluster has formed with this node's data. Begins to vote, at once or after the peers were
    /// heard.
    pub(crate) fn hear_or_vote(&mut self, now: Now) {
        if !self.voting.hearing.must_wait(&self.peers) {
            return self.begin_voting(now);
        }
        self.voting.hearing.until = Some(now.mono + self.setup.timing.silence);
        self.voting.recovery.set_asking_peers();
    }

    /// Begins to vote if this node has waited only for its peers, and has heard them all.
    pub(crate) fn maybe_heard(&mut self, now: Now) {
        let Some(until) = self.voting.hearing.until else { return };
        if until <= now.mono || !self.voting.hearing.must_wait(&self.peers) {
            self.voting.hearing.until = None;
            self.begin_voting(now);
        }
    }

    /// A peer's welcome says how far this node's log was. If the directory falls short of that, the node
    /// has lost data, or is a copy at another address. Returns whether it has closed all links.
    pub(crate) fn on_recalled(
        &mut self,
        now: Now,
        from: NodeId,
        (incarnation, last): (u64, u64),
    ) -> bool {
        if let Some(peer) = self.peers.get_mut(from) {
            (peer.logs.welcomed, peer.logs.heard) = (true, true);
        }
        let shortfall = self.voting.hearing.history.shortfall(incarnation, Seq(last));
        let shortfall = shortfall.filter(|_| !planted(Mutant::PeersNotHeard));
        let Some(shortfall) = shortfall else { return false };
        let has_lost = self.voting.hearing.has_lost || self.voting.formation.is_lost();
        let from = self.members.name(from);
        let evidence = match shortfall {
            Shortfall::Frames(_) if has_lost => return false,
            Shortfall::Frames(end) => {
                format!("its log ends at frame {end}, but {from} knows that it went on to {last}")
            }
            Shortfall::Incarnation => {
                format!("{from} knows of a start of this member that its directory has no trace of")
            }
        };
        let may_be_copy =
            !self.voting.formation.has_never_voted() && !self.voting.hearing.is_vouched_for;
        if self.has_moved() && may_be_copy {
            self.stand_aside(now, &evidence);
            return true;
        }
        if has_lost {
            return false;
        }
        reached(Hook::OlderThanRemembered);
        tracing::warn!(
            "this node's data are older than they once were: {evidence}. It recovers the missing \
             writes from its peers"
        );
        self.stop_voting();
        self.lose_data(now, NotVoting::Damaged);
        true
    }

    /// Closes all links with peers, so that each session begins anew.
    pub(crate) fn close_peer_links(&mut self, now: Now) {
        let sessions = self.peers.sessions();
        let links: Vec<LinkId> = self.peers.links().collect();
        links.into_iter().for_each(|link| self.close(now, link));
        sessions.into_iter().for_each(|(id, incarnation, _)| self.on_restarted(id, incarnation));
    }

    /// Continues like a start that has found a loss by itself. All links are closed, so that the peers
    /// begin again and show all that they have.
    pub(crate) fn lose_data(&mut self, now: Now, why: NotVoting) {
        // Where even the forming is gone the log has nothing that would tell of a loss.
        (self.voting.hearing.has_lost, self.voting.hearing.lost_in) = (true, Batch(u64::MAX));
        if let Some(directory_ids) = self.voting.formation.lose() {
            self.replica.group_commit.log_formed(directory_ids);
            self.voting.hearing.lost_in = self.replica.group_commit.gathering();
        }
        self.close_peer_links(now);
        self.replica.lose(why == NotVoting::Requested);
        self.voting.lost_data = LostData::RepairPasses;
        self.maybe_refilled();
        self.voting.recovery.set_not_voting(why);

        if self.voting.formation.is_lost() {
            self.begin_recovery(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Instant {
        Instant::from_micros(ms * 1000)
    }

    #[test]
    fn positions_are_logged_after_the_last_write_and_then_no_more() {
        let (mut logs, mut size, mut notes) = (PeerLogs::default(), 0, Vec::new());
        for ms in (0..9000).step_by(100) {
            size += if ms < 1500 { 50 } else { 0 };
            // The peer's log goes on growing, as it would by notes of its own.
            logs.on_told(NodeId(1), 7, ms + 1);
            let entries = logs.poll_entries(at(ms), size);
            size += entries.len() as u64;
            notes.extend((!entries.is_empty()).then_some(ms));
        }
        assert_eq!(notes, [1000, 2000, 3000]);
        assert!(!logs.take_news().is_empty() && logs.take_news().is_empty(), "once more at a stop");
    }
}

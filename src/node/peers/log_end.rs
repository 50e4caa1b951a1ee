//! How members find out that a directory is older than its node's data were (`docs/protocol.md#recovery`).
//!
//! A log that was cut between two frames looks complete, and so does a snapshot of the disk. So before a
//! node acknowledges or answers anything to a peer, it tells it the last durable frame of its log. The
//! peer repeats that in its welcome, and after each start the node hears all other members before it
//! votes. If its [`log::History`] falls short of what one of them says, it has lost data and recovers.
//!
//! Peers log what they were told within a second, and when they stop. A leader may have answered a
//! client just before it failed, without having told any peer about the last frames.

use crate::{replica::group_commit::GroupCommit, wire::Frame};
use base::{
    record::NodeId,
    time::{Instant, Millis, Now},
};
use log::{Entry, Seq};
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
    fn tell(welcomed: bool, told: &mut Seq, position: Seq, out: &mut Vec<u8>) {
        if position > *told && welcomed {
            *told = position;
            Frame::Logged { last: position.0 }.encode(out);
        }
    }

    /// The peer has said what it knew before this incarnation.
    pub(crate) const fn on_welcome(&mut self) {
        (self.welcomed, self.heard) = (true, true);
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

    /// Logs how far the logs of the peers are, if that is due or this node `stops`.
    #[inline]
    pub(crate) fn note(&mut self, now: Now, group_commit: &mut GroupCommit, stops: bool) {
        let size = group_commit.logged() + group_commit.gathered() as u64;
        let entries = if stops { self.take_news() } else { self.poll_entries(now.mono, size) };
        if !entries.is_empty() {
            group_commit.log_entries(&entries);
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

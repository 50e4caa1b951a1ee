//! Handles what a peer sends on the link that it dialed: its stream, heartbeats and repair.
//!
//! The stream is applied strictly in order: a frame at any position but the next closes the link. One acknowledgement
//! covers all frames that arrived together.

use crate::{
    LinkId,
    ctx::Exchange,
    peers::hangup::Hangup,
    peers::{
        Cursor, OldTableMerged, Peer, Peers,
        repair::{self, Wanted},
    },
    replica::group_commit::GroupCommit,
    wire::{Frame, FrameStep},
};
use base::{
    probe::{Hook, reached},
    record::{Db, NodeId, Record, Version},
};
use data::store::Store;
use net::Side;

impl Peers {
    /// Checks that the frame at `pos` is the next one of the stream. No frame arrives twice, because a session resumes
    /// at the position that this node has applied.
    pub(crate) fn in_order(&self, from: NodeId, pos: u64) -> Result<(), Hangup> {
        let cursor = self.get(from).ok_or(Hangup::Unexpected)?.stream.cursor.pos;
        if pos == cursor { Ok(()) } else { Err(Hangup::Gap { cursor, pos }) }
    }

    pub(crate) fn advance(&mut self, from: NodeId, size: usize) {
        if let Some(peer) = self.get_mut(from) {
            peer.stream.cursor.pos += size as u64;
        }
    }

    /// Returns the peer and the position up to which its stream is applied, if `side` is an accepted link on which the
    /// stream has started.
    pub(crate) fn applied(&self, side: Side) -> Option<(NodeId, u64)> {
        let Side::Accepted { from: Some(from), begun: true } = side else { return None };
        Some((from, self.get(from)?.stream.cursor.pos))
    }

    /// Ends the session of a peer's stream. Used when a record contests a horizon round, because that record must not
    /// be acknowledged.
    pub(crate) fn end_inbound_session(&mut self, from: NodeId) {
        if let Some(cursor) = self.get_mut(from).map(|peer| &mut peer.stream.cursor) {
            cursor.generation = cursor.generation.saturating_add(1);
            cursor.pos = 0;
        }
    }

    /// Acknowledges what was applied of a peer's stream, once it is durable.
    pub(crate) fn owe_ack(&mut self, from: NodeId, group_commit: &GroupCommit) {
        let wait = group_commit.wait_for_all();
        if let Some(peer) = self.get_mut(from) {
            peer.stream.owe_ack(wait);
        }
        if wait.is_none() {
            self.send_acks(group_commit);
        }
    }

    /// Sends the acknowledgements that are due.
    pub(crate) fn send_acks(&mut self, group_commit: &GroupCommit) {
        for peer in self.iter_mut() {
            if let Some(ack) = peer.stream.take_ack(|batch| group_commit.is_durable(batch)) {
                reached(Hook::AckSent);
                let Cursor { generation, pos, .. } = ack;
                peer.say(&Frame::Ack { generation, pos });
            }
        }
    }

    /// Records the last frame of a peer's log. `incarnation` returns the peer's incarnation on this link.
    pub(crate) fn on_logged(
        &mut self,
        from: NodeId,
        last: u64,
        incarnation: impl Fn(&Peer) -> u64,
    ) {
        if let Some(incarnation) = self.get(from).map(incarnation) {
            self.logs.on_received(from, incarnation, last);
        }
    }

    /// Whether this node accepts the records of a database from the peer's current repair pass.
    fn takes(&self, from: NodeId, db: Db) -> bool {
        db != Db::STRONG
            || self.get(from).is_some_and(|peer| peer.stream.old_table == OldTableMerged::Partly)
    }
}

impl Exchange<'_> {
    pub(crate) fn on_begin(
        &mut self,
        link: LinkId,
        from: NodeId,
        generation: u64,
        pos: u64,
    ) -> Result<(), Hangup> {
        let peer = self.peers.get_mut(from).ok_or(Hangup::Unexpected)?;
        let cursor = &mut peer.stream.cursor;
        if generation > cursor.generation && pos == 0 {
            (cursor.generation, cursor.pos) = (generation, 0);
        } else if (generation, pos) != (cursor.generation, cursor.pos) {
            return Err(Hangup::Gap { cursor: cursor.pos, pos });
        }
        self.links.set_side(link, Side::Accepted { from: Some(from), begun: true });
        // The last link may have broken before this was acknowledged.
        if pos > 0 {
            self.peers.owe_ack(from, &self.replica.group_commit);
        }
        Ok(())
    }

    /// Repair: merges the last flush that a peer knows of.
    pub(crate) fn on_flushed_at(&mut self, db: Db, flushed: Version) -> Result<(), Hangup> {
        if db != Db::STRONG {
            self.replica.merge_flush(self.now, db, flushed)?;
        }
        Ok(())
    }

    /// Repair: returns a bitmap of the peer's digests that differ from this node's.
    pub(crate) fn differing(
        &self,
        from: NodeId,
        db: Db,
        (first, span): (u32, u32),
        digests: &[u8],
    ) -> Result<Vec<u8>, Hangup> {
        let digests = if self.peers.takes(from, db) { digests } else { &[] };
        repair::differing(&self.replica.store, db, first, span, digests).ok_or(Hangup::Unexpected)
    }

    /// Repair: answers which records of an offer this node wants.
    pub(crate) fn on_offer(
        &mut self,
        link: LinkId,
        from: NodeId,
        db: Db,
        entries: &[u8],
    ) -> Result<(), Hangup> {
        let entries = if self.peers.takes(from, db) { entries } else { &[] };
        let wanted = repair::wanted(self.replica, from, db, entries);
        let Wanted { bits, dead } = wanted.ok_or(Hangup::Unexpected)?;
        self.links.send(link, &Frame::Want { bits: &bits, dead: &dead });
        Ok(())
    }

    /// Repair: handles a record if it belongs to the peer's old (pre-Raft) table, and returns whether it does.
    pub(crate) fn on_old_record(&mut self, from: NodeId, record: &[u8]) -> bool {
        let Ok(old @ Record { db: Db::STRONG, .. }) = Record::decode(record) else { return false };
        if self.peers.takes(from, Db::STRONG) {
            self.replica.merge_old(&old, record);
        }
        true
    }

    /// Answers a learner without data that asks for the record of a key: see [`crate::peers::relays`].
    pub(crate) fn on_relay(&mut self, from: NodeId, id: u64, key: &[u8]) {
        let answer = self.replica.store.encoded(Db::EVENTUAL, key).unwrap_or_default();
        // Wait for all writes, not only those of this key, or answers would overtake each other.
        let wait = self.replica.group_commit.wait_for_all();
        if let Some(peer) = self.peers.get_mut(from) {
            peer.answer_when_durable(wait, &Frame::Answer { id, answer });
        }
    }
}

/// Prefetches the keys of the first frames. Returns the size of these frames in bytes.
pub(crate) fn prefetch(store: &Store, frames: &[u8], limit: usize) -> usize {
    let mut size = 0;
    let frames = std::iter::from_fn(|| {
        let FrameStep::Complete { frame, consumed } = Frame::next(frames.get(size..)?, limit)
        else {
            return None;
        };
        size += consumed;
        Some(frame)
    });
    let keys = frames.filter_map(|frame| match frame {
        Frame::Copy { record } | Frame::Record { record, .. } => {
            Record::decode(record).ok().map(|record| (record.db, record.key))
        }
        _ => None,
    });
    store.prefetch(keys, drop);
    size
}

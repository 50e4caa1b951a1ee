//! How a replica exchanges records with its peers: streams, their acknowledgements, and repair passes.
//!
//! A node sends its stream and its repair requests on the link that it has dialed. The peer applies the stream strictly
//! in order, and one acknowledgement covers all frames that arrived together. A parameter `out` is the output of the
//! link on which a frame has arrived, or is to be sent.

use super::{Replica, SWEPT, refill::Refill};
use crate::{
    Connectivity, OldTableMerged, Output, PeerError, Refused, Route, Stream,
    stream::repair::{self, Dead, RepairPass},
};
use base::{
    limits::Limits,
    members::Votes,
    probe::{
        Hook,
        claims::{Word, acknowledged, say},
        reached,
    },
    record::{Db, NodeId, Record, Version},
    time::{Instant, Now},
};
use data::store::Store;
use log::GroupCommit;
use net::wire::{self, Frame, Welcome};

/// The peers and their links.
impl Replica {
    /// Must be called before each call of [`Quorum`](crate::Quorum) or [`GarbageCollector`](crate::GarbageCollector)
    /// that takes this replica mutably, unless nothing has changed.
    pub const fn set_connectivity(&mut self, links: Connectivity) {
        self.streams.links = links;
    }

    /// Returns the next frame for a peer.
    #[inline]
    pub fn poll_output(&mut self) -> Option<Output> {
        self.streams.outputs.pop_front()
    }

    pub fn stream(&self, peer: NodeId) -> Option<&Stream> {
        self.streams.get(peer)
    }

    pub fn streams(&self) -> impl Iterator<Item = &Stream> {
        self.streams.iter()
    }

    /// Changes the stream of a peer, if there is such a peer.
    pub fn with_stream(&mut self, peer: NodeId, change: impl FnOnce(&mut Stream)) {
        if let Some(stream) = self.streams.get_mut(peer) {
            change(stream);
        }
    }

    /// Changes the bytes of a stream that may be unacknowledged before repair takes over.
    pub fn set_outbox_size_max(&mut self, size_max: usize) {
        self.streams.iter_mut().for_each(|stream| stream.outbox.size_max = size_max);
    }

    /// Schedules a new repair pass to each peer.
    pub fn restart_repairs(&mut self, now: Now) {
        self.streams.iter_mut().for_each(|stream| stream.restart_repair(now));
    }

    /// Handles the restart of a peer. What its earlier incarnation held or sent stops counting.
    pub fn handle_restarted(&mut self, peer: NodeId, incarnation: u64) {
        self.with_stream(peer, |stream| stream.on_restarted(incarnation));
        self.watermarks.on_incarnation(peer, incarnation);
    }

    /// Handles the loss or replacement of the link that a peer has dialed.
    pub fn handle_inbound_lost(&mut self, peer: NodeId) {
        self.watermarks.on_link_lost(peer);
    }

    /// Returns the frame with this node's horizon that a new link must start with, if it knows of any horizon.
    pub fn horizon_greeting(&self) -> Option<Vec<u8>> {
        let mut frame = Vec::new();
        (self.horizon.known() > 0).then(|| {
            self.with_horizon_frame(|horizon| horizon.encode(&mut frame));
            frame
        })
    }

    /// Whether this node is behind a horizon that no peer reports.
    pub(crate) fn lacks_source(&self) -> bool {
        let is_unreported = |awaited| self.streams().all(|stream| stream.horizon.hlc() < awaited);
        self.horizon.awaited().is_some_and(is_unreported)
    }

    /// Whether the quorum database is paused on this node because a member can't catch up. That is this node, or a peer
    /// that it needs for the round which overrides a contested one.
    pub fn is_catch_up_blocked(&self) -> bool {
        let is_behind = |peer: &Stream| self.streams.is_live(peer.id) && peer.horizon.is_behind();
        if self.horizon.is_behind() {
            self.lacks_source()
        } else {
            self.horizon.is_contested() && self.streams().any(is_behind)
        }
    }

    /// Sends this node's horizon to all peers.
    pub(crate) fn announce_horizon(&mut self) {
        let frame = self.with_horizon_frame(|horizon| {
            let mut frame = Vec::new();
            horizon.encode(&mut frame);
            frame
        });
        let output = |to| Output { to, route: Route::Announcement, frame: frame.clone() };
        self.streams.outputs.extend(self.streams.members.peers().map(output));
    }

    /// A node that is behind reports the horizon 0, because no other node may catch up from it.
    fn with_horizon_frame<T>(&self, take: impl FnOnce(Frame<'_>) -> T) -> T {
        let (behind, (watermark, incarnations)) =
            (self.horizon.is_behind(), self.watermark_to_send());
        let hlc = if behind { 0 } else { self.horizon.hlc() };
        take(Frame::Horizon { behind, hlc, watermark, incarnations: &incarnations })
    }
}

/// This node's stream and repair passes to a peer.
impl Replica {
    /// Resumes the session that the peer remembers, or starts a new one. Returns the position at which it is resumed.
    pub fn handle_welcome(
        &mut self,
        from: NodeId,
        welcome: &Welcome,
        out: &mut Vec<u8>,
    ) -> Option<u64> {
        let Welcome { incarnation, generation, pos, .. } = *welcome;
        let stream = self.streams.get_mut(from)?;
        let same = stream.peer_incarnation == incarnation && stream.generation == generation;
        let resumed = (same && stream.outbox.resume(pos)).then_some(pos);
        if resumed.is_none() {
            reached(Hook::SessionBegun);
            stream.begin_session(incarnation);
        }
        stream.horizon.on_welcome();
        Frame::Begin { generation: stream.generation, pos: resumed.unwrap_or(0) }.encode(out);
        // A request is lost with its link, so it is repeated on each link until the pass starts.
        if stream.horizon.owes_pass {
            self.streams.request(from, &Frame::ShowAll);
        }
        out.extend(self.horizon_greeting().unwrap_or_default());
        resumed
    }

    /// Handles an acknowledgement that the peer has durably stored everything before `pos`. Returns whether it counts.
    ///
    /// # Errors
    /// If nothing of the kind was sent in this session.
    pub fn handle_ack(
        &mut self,
        from: NodeId,
        generation: u64,
        pos: u64,
    ) -> Result<bool, PeerError> {
        let incarnation = self.incarnation();
        let stream = self.streams.get_mut(from).ok_or(PeerError::Unexpected)?;
        if stream.outbox.is_behind() {
            // The outbox has overflowed since the last frame, and the link is about to be closed.
            return Ok(false);
        }
        if generation != stream.generation || !stream.outbox.on_ack(pos) {
            return Err(PeerError::Unexpected);
        }
        acknowledged(from.0, (incarnation, generation), pos);
        Ok(true)
    }

    /// Writes the next frames of the stream and of the repair pass.
    pub fn fill_link(&mut self, to: NodeId, out: &mut Vec<u8>) {
        let Some(stream) = self.streams.get_mut(to) else { return };
        let room = self.limits.link_output;
        out.extend_from_slice(stream.outbox.take_unsent(room));
        stream.repair.fill(repair_pass(&self.store, &self.limits, out), 2 * room);
    }

    /// Starts a repair pass to a peer. The one after it is due at `next_at`.
    pub fn start_repair(
        &mut self,
        log: &mut GroupCommit,
        to: NodeId,
        next_at: Instant,
        out: &mut Vec<u8>,
    ) {
        self.write_watermark(log, to, true, out);
        let Some(stream) = self.streams.get_mut(to) else { return };
        stream.repair_at = next_at;
        stream.repair.start(repair_pass(&self.store, &self.limits, out));
    }

    /// Handles a peer's answer of which digests differ. Returns whether the pass is complete.
    pub(crate) fn on_differ(
        &mut self,
        from: NodeId,
        db: Db,
        bits: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<bool, PeerError> {
        let stream = self.streams.get_mut(from).ok_or(PeerError::Unexpected)?;
        let is_complete =
            stream.on_differ(repair_pass(&self.store, &self.limits, out), db, bits)?;
        if is_complete {
            tracing::debug!(peer = %self.streams.members.name(from), "repair pass complete");
            self.watermarks.on_cleaned(from);
        }
        Ok(is_complete)
    }

    /// Handles a peer's answer of which records it wants. Returns the offered entries whose keys it has deleted.
    pub(crate) fn on_want(
        &mut self,
        from: NodeId,
        bits: &[u8],
        dead: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Vec<Dead>, PeerError> {
        let stream = self.streams.get_mut(from).ok_or(PeerError::Unexpected)?;
        stream.repair.on_want(repair_pass(&self.store, &self.limits, out), bits, dead)
    }

    /// Writes the GC watermark for a peer, and how far this node has applied each member's stream. Does so only if
    /// these have changed, or if a repair pass `begins`.
    pub fn write_watermark(
        &mut self,
        log: &mut GroupCommit,
        to: NodeId,
        begins: bool,
        out: &mut Vec<u8>,
    ) {
        let has_all = |stream: &Stream| stream.is_caught_up() && !stream.outbox.has_unsent();
        let promises = self.watermarks.is_whole() && self.stream(to).is_some_and(has_all);
        let promised = if promises { self.promise(log) } else { 0 };
        let (hlc, incarnations) = self.watermark_to_send();
        let mut row = Vec::with_capacity(incarnations.len() * 2);
        // A node that is behind the horizon lacks deletions, so other nodes must not rely on what it has applied.
        let is_behind = self.horizon.is_behind();
        for applied in self.watermarks.row().iter().filter(|_| !is_behind) {
            wire::push_applied_clock(&mut row, applied.incarnation, applied.hlc);
        }
        let clock = if begins { self.clock() } else { 0 };
        let (incarnations, row) = (&incarnations[..], &row[..]);
        let mut frame = Vec::with_capacity(64 + incarnations.len() + row.len());
        let sound = self.watermarks.is_sound() && !is_behind;
        let watermark = wire::Watermark { begins, sound, clock, promised, hlc, incarnations, row };
        Frame::Watermark(watermark).encode(&mut frame);
        let Some(stream) = self.streams.get_mut(to) else { return };
        if begins || stream.sent_watermark.0 != frame {
            out.extend_from_slice(&frame);
            stream.sent_watermark.0 = frame;
        }
    }
}

/// A peer's stream and repair passes to this node.
impl Replica {
    /// Handles the start of a peer's stream on a new link.
    ///
    /// # Errors
    /// If it neither starts a new session nor continues where this node has stopped.
    pub fn handle_begin(
        &mut self,
        log: &GroupCommit,
        from: NodeId,
        generation: u64,
        pos: u64,
    ) -> Result<(), PeerError> {
        let cursor = &mut self.streams.get_mut(from).ok_or(PeerError::Unexpected)?.cursor;
        if generation > cursor.generation && pos == 0 {
            (cursor.generation, cursor.pos) = (generation, 0);
        } else if (generation, pos) != (cursor.generation, cursor.pos) {
            return Err(PeerError::Gap { cursor: cursor.pos, pos });
        }
        // The last link may have broken before this was acknowledged.
        if pos > 0 {
            self.acknowledge(log, from);
        }
        Ok(())
    }

    /// Applies a frame of a peer's stream, which has `size` bytes.
    ///
    /// # Errors
    /// If the frame is not the next one, or is invalid. No frame arrives twice, because a session resumes at the
    /// position that this node has applied.
    pub fn handle_stream(
        &mut self,
        now: Now,
        log: &mut GroupCommit,
        from: NodeId,
        frame: &Frame<'_>,
        size: usize,
    ) -> Result<(), PeerError> {
        let cursor = self.stream(from).ok_or(PeerError::Unexpected)?.cursor.pos;
        let pos = frame.stream_pos().ok_or(PeerError::Unexpected)?;
        if pos != cursor {
            return Err(PeerError::Gap { cursor, pos });
        }
        let merged = match *frame {
            Frame::Record { record, .. } => self.merge_streamed(now, log, from, record),
            Frame::Flush { db, version, .. } if db != Db::STRONG => {
                reached(Hook::FlushTaken);
                self.merge_flush(now, log, db, version)
            }
            _ => Err(Refused::Strong),
        };
        self.with_stream(from, |Stream { cursor, .. }| match merged {
            Ok(()) => cursor.pos += size as u64,
            // This record must not be acknowledged, so the session ends.
            Err(Refused::Contests) => {
                (cursor.generation, cursor.pos) = (cursor.generation.saturating_add(1), 0)
            }
            Err(_) => {}
        });
        Ok(merged?)
    }

    /// Acknowledges what was applied of a peer's stream, once it is durable.
    pub fn acknowledge(&mut self, log: &GroupCommit, peer: NodeId) {
        let wait = log.wait_for_all();
        self.with_stream(peer, |stream| stream.owe_ack(wait));
        if wait.is_none() {
            self.send_acks(log);
        }
    }

    /// Sends the acknowledgements whose batch is durable.
    pub fn send_acks(&mut self, log: &GroupCommit) {
        for peer in self.streams.members.peers().collect::<Votes>().iter(self.streams.ids) {
            let is_durable = |batch| log.is_durable(batch);
            if let Some(ack) =
                self.streams.get_mut(peer).and_then(|stream| stream.take_ack(is_durable))
            {
                reached(Hook::AckSent);
                let frame = Frame::Ack { generation: ack.generation, pos: ack.pos };
                self.streams.send(peer, Route::Response(None), &frame);
            }
        }
    }

    /// Merges the last flush that a peer has reported in a repair pass.
    pub(crate) fn on_flushed_at(
        &mut self,
        now: Now,
        log: &mut GroupCommit,
        db: Db,
        flushed: Version,
    ) -> Result<(), Refused> {
        if db == Db::STRONG { Ok(()) } else { self.merge_flush(now, log, db, flushed) }
    }

    /// Returns a bitmap of the peer's digests that differ from this node's. Each digest covers `span` slots.
    pub(crate) fn differing(
        &self,
        from: NodeId,
        db: Db,
        first: u32,
        span: u32,
        digests: &[u8],
    ) -> Option<Vec<u8>> {
        let digests = if self.takes(from, db) { digests } else { &[] };
        repair::differing(&self.store, db, first, span, digests)
    }

    /// Answers which records of a repair pass's offer this node wants, and which it knows to be deleted.
    pub(crate) fn on_offer(
        &self,
        from: NodeId,
        db: Db,
        entries: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), PeerError> {
        let entries = if self.takes(from, db) { entries } else { &[] };
        let (mut bits, mut dead) = (Vec::new(), Vec::new());
        for (index, entry) in wire::offers(entries).enumerate() {
            let (version, key) = entry.ok_or(PeerError::Unexpected)?;
            if db == Db::STRONG {
                if self.old.lacks(&self.store, key, version) {
                    wire::set_bit(&mut bits, index);
                }
            } else if self.is_dead(db, key, version) {
                wire::set_bit(&mut dead, index);
            } else if self.lacks(from, db, key, version) {
                wire::set_bit(&mut bits, index);
            }
        }
        Frame::Want { bits: &bits, dead: &dead }.encode(out);
        Ok(())
    }

    /// Handles a record of a repair pass if it belongs to the peer's old (pre-Raft) table, and returns whether it does.
    pub(crate) fn on_old_record(
        &mut self,
        log: &mut GroupCommit,
        from: NodeId,
        record: &[u8],
    ) -> bool {
        let Ok(old @ Record { db: Db::STRONG, .. }) = Record::decode(record) else { return false };
        if self.takes(from, Db::STRONG) && self.old.lacks(&self.store, old.key, old.version) {
            self.take(log, &old, record);
        }
        true
    }

    /// Called when a peer has completed a repair pass, in which it offered this node all records that it held.
    pub(crate) fn on_full_pass(&mut self, now: Now, log: &GroupCommit, from: NodeId) {
        if self.watermarks.on_pass_complete(from) {
            self.streams.restart_repair(from, now);
        }
        say(Word::RepairPassEnded(from.0));
        self.with_stream(from, Stream::on_full_pass);
        self.maybe_refilled(log);
    }

    /// Marks the replica as possibly incomplete, until each peer has completed a repair pass. `is_only_the_end` is
    /// whether only the end of the log was lost.
    pub fn begin_refill(&mut self, log: &mut GroupCommit, is_only_the_end: bool) {
        self.lose(log, is_only_the_end);
        self.refill = Refill::RepairPasses;
        self.maybe_refilled(log);
    }

    /// Whether this node may have lost a tombstone, and still holds the value that it deleted.
    pub(crate) fn may_have_lost_tombstones(&self) -> bool {
        self.refill == Refill::RepairPasses && SWEPT.into_iter().any(|db| self.holds(db))
    }

    pub fn maybe_refilled(&mut self, log: &GroupCommit) {
        if self.refill == Refill::RepairPasses && self.streams().all(Stream::has_full_pass) {
            self.refill = Refill::Durable(log.wait_for_all());
        }
    }

    /// Returns true once, when a replica that had lost data durably has as much of it as its peers have.
    pub fn poll_refilled(&mut self, log: &GroupCommit) -> bool {
        self.refill.poll_done(log)
    }

    /// Whether this node accepts the records of a database from the peer's current repair pass.
    fn takes(&self, from: NodeId, db: Db) -> bool {
        db != Db::STRONG
            || self.stream(from).is_some_and(|stream| stream.old_table == OldTableMerged::Partly)
    }
}

const fn repair_pass<'a>(
    store: &'a Store,
    limits: &Limits,
    out: &'a mut Vec<u8>,
) -> RepairPass<'a> {
    RepairPass { store, span: limits.repair_span, offer_size: limits.offer_size, out }
}

//! What a peer says on the link that it dialed: its stream, heartbeats and repair.
//!
//! The stream is applied
//! strictly in order: a frame at another position than the next closes the link. One acknowledgement
//! covers all frames that arrived together.

use std::fmt;

use super::OldTableShown;
use crate::{
    LinkId, Node,
    links::{PeerLink, Side},
    loss::NotVoting,
    peers::{
        Peer,
        repair::{self, Unexpected, Wanted},
    },
    replica::Refused,
    wire::{FRAME_SIZE_MAX, Frame, FrameError, FrameStep, HELLO_SIZE_MAX},
};
use base::{
    probe::{Hook, reached},
    record::{Db, NodeId, Record, Version},
    time::Now,
};

/// For a client whose first byte is that of a peer: it may have lost its place.
const NO_NODE: &[u8] =
    b"-ERR Protocol error: a link that begins with a zero byte is one between nodes\r\n";

/// Why this node closes a link to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hangup {
    /// The stream did not continue at the next position.
    Gap { cursor: u64, pos: u64 },
    /// Its map is of another cluster.
    Foreign,
    /// The bytes are no frame.
    Malformed(FrameError),
    /// Its cluster has formed without this node's restored directory.
    NotRestored,
    /// A record or flush is invalid.
    Refused(Refused),
    /// Why a message about the strong databases is refused.
    Strong(&'static str),
    /// The frame may not come now, or its content is malformed.
    Unexpected,
}

impl fmt::Display for Hangup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gap { cursor, pos } => {
                write!(f, "its stream continues at {pos} instead of {cursor}")
            }
            Self::Foreign => {
                write!(f, "it is of another cluster that was founded at the same addresses")
            }
            Self::Malformed(error) => write!(f, "{error}"),
            Self::NotRestored => {
                write!(f, "this node has a restored backup, and it has other data")
            }
            Self::Refused(Refused::Ahead) => write!(f, "a version is later than any clock shows"),
            Self::Refused(Refused::Malformed(error)) => write!(f, "{error}"),
            Self::Refused(Refused::Strong) => {
                write!(f, "its stream has a record of database 0")
            }
            Self::Refused(Refused::Contests) => {
                write!(
                    f,
                    "its stream has an old write of database 1, which only a repair pass may bring"
                )
            }
            Self::Strong(why) => f.write_str(why),
            Self::Unexpected => write!(f, "a message was malformed or out of place"),
        }
    }
}

impl From<Unexpected> for Hangup {
    fn from(_: Unexpected) -> Self {
        Self::Unexpected
    }
}

impl From<Refused> for Hangup {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl Node {
    /// Bytes on a link to a peer, whichever side dialed it.
    pub(crate) fn read_frames(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        let Some(open) = self.links.peer_mut(link).filter(|open| !open.closing) else { return };
        open.heard = open.heard.max(now.mono);
        self.admin.stats.traffic.on_peer_received(bytes.len());
        let mut held = std::mem::take(&mut open.tail);
        let input = if held.is_empty() {
            bytes
        } else {
            held.extend_from_slice(bytes);
            &held
        };
        let before = self.inbound_pos(link);
        let (mut at, mut prefetched) = (0, 0);
        loop {
            let Some(open) = self.links.peer(link).filter(|open| !open.closing) else { return };
            let limit = if open.has_said_hello() { FRAME_SIZE_MAX } else { HELLO_SIZE_MAX };
            if at >= prefetched {
                prefetched = at + self.prefetch(input.get(at..).unwrap_or_default(), limit);
            }
            let outcome = match Frame::next(input.get(at..).unwrap_or_default(), limit) {
                FrameStep::Complete { frame, consumed } => {
                    at += consumed;
                    self.on_frame(now, (link, open.side), frame, consumed)
                }
                FrameStep::Incomplete { .. } => break,
                FrameStep::Broken(error) => Err(Hangup::Malformed(error)),
            };
            if let Err(reason) = outcome {
                return self.hang_up(now, link, reason);
            }
        }
        // Keeps the beginning of an incomplete frame, without copying it again with each read.
        if held.is_empty() {
            held = bytes.get(at..).unwrap_or_default().to_vec();
        } else {
            held.drain(..at);
        }
        if !held.is_empty() {
            reached(Hook::FrameHeld);
        }
        if let Some(open) = self.links.peer_mut(link) {
            open.tail = held;
        }
        if self.inbound_pos(link) != before {
            self.owe_ack(link);
        }
    }

    /// Prefetches the keys of the first frames. Returns the size of these frames.
    fn prefetch(&self, frames: &[u8], limit: usize) -> usize {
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
        self.replica.store.prefetch(keys, drop);
        size
    }

    /// A heartbeat. The answer is one for the dialer, and tells what this node's clock shows.
    pub(crate) fn on_ping(&mut self, now: Now, (link, from): (LinkId, NodeId), asked_ms: u64) {
        self.send_report(from);
        let wall_ms = self.peers.clock.shown_ms(now.mono);
        self.say(link, Frame::Pong { asked_ms, wall_ms });
    }

    /// Repair: answers which records of an offer this node wants.
    pub(crate) fn on_offer(
        &mut self,
        link: LinkId,
        from: NodeId,
        db: Db,
        entries: &[u8],
    ) -> Result<(), Hangup> {
        let wanted = repair::wanted(
            &self.replica,
            from,
            db,
            if self.takes(from, db) { entries } else { &[] },
        );
        let Wanted { bits, dead } = wanted.ok_or(Hangup::Unexpected)?;
        self.say(link, Frame::Want { bits: &bits, dead: &dead });
        Ok(())
    }

    /// Repair: a record that this node lacks.
    pub(crate) fn on_copy(&mut self, now: Now, from: NodeId, record: &[u8]) -> Result<(), Hangup> {
        reached(Hook::CopyTaken);
        if let Ok(old @ Record { db: Db::STRONG, .. }) = Record::decode(record) {
            if self.takes(from, Db::STRONG) {
                self.replica.merge_old(&old, record);
            }
            return Ok(());
        }
        self.give_way(now, from, record);
        match self.replica.merge(now, from, record) {
            Err(Refused::Contests) => self.contest_round(now, record),
            merged => merged,
        }
        .map_err(Hangup::Refused)
    }

    /// A peer begins a repair pass.
    pub(crate) fn on_old_table_begun(&mut self, from: NodeId) {
        let takes = self.peers.iter().any(|peer| peer.id == from && self.takes_old_table(peer));
        if let Some(peer) =
            self.peers.get_mut(from).filter(|peer| peer.old_table != OldTableShown::Whole)
        {
            peer.old_table = if takes { OldTableShown::Partly } else { OldTableShown::No };
        }
    }

    /// Whether this node takes what the present repair pass of a peer shows of a database.
    fn takes(&self, from: NodeId, db: Db) -> bool {
        db != Db::STRONG
            || self
                .peers
                .iter()
                .any(|peer| peer.id == from && peer.old_table == OldTableShown::Partly)
    }

    /// A peer does not vote, for a reason by its number.
    pub(crate) fn on_waiting(&mut self, from: NodeId, why: u8) -> Result<(), Hangup> {
        let why = NotVoting::of(why).ok_or(Hangup::Unexpected)?;
        if let Some(peer) = self.peers.get_mut(from) {
            peer.waits = Some(why);
        }
        Ok(())
    }

    /// Notes the end of a peer's log. `incarnation` gives the peer's incarnation on this link.
    pub(crate) fn on_logged(
        &mut self,
        from: NodeId,
        last: u64,
        incarnation: impl Fn(&Peer) -> u64,
    ) {
        if let Some(incarnation) = self.peers.get_mut(from).map(|peer| incarnation(peer)) {
            self.peers.logs.on_told(from, incarnation, last);
        }
    }

    /// A write in the peer's stream.
    pub(crate) fn on_record(&mut self, now: Now, from: NodeId, bytes: &[u8]) -> Result<(), Hangup> {
        let taken = self.replica.merge(now, from, bytes);
        Ok(taken.inspect_err(|refused| self.on_stream_refused(from, *refused))?)
    }

    /// A record that contests a round must not be acknowledged, so the session of its stream ends.
    fn on_stream_refused(&mut self, from: NodeId, refused: Refused) {
        match (refused, self.peers.get_mut(from)) {
            (Refused::Contests, Some(Peer { cursor, .. })) => {
                (cursor.generation, cursor.pos) = (cursor.generation.saturating_add(1), 0);
            }
            _ => self.admin.stats.ahead += 1,
        }
    }

    pub(crate) fn on_begin(
        &mut self,
        link: LinkId,
        from: NodeId,
        generation: u64,
        pos: u64,
    ) -> Result<(), Hangup> {
        let peer = self.peers.get_mut(from).ok_or(Hangup::Unexpected)?;
        let cursor = &mut peer.cursor;
        if generation > cursor.generation && pos == 0 {
            (cursor.generation, cursor.pos) = (generation, 0);
        } else if (generation, pos) != (cursor.generation, cursor.pos) {
            return Err(Hangup::Gap { cursor: cursor.pos, pos });
        }
        if let Some(open) = self.links.peer_mut(link) {
            open.side = Side::Accepted { from: Some(from), begun: true };
        }
        // The last link may have broken before this was acknowledged.
        if pos > 0 {
            self.owe_ack(link);
        }
        Ok(())
    }

    /// Repair: which digests differ from those of this node.
    pub(crate) fn on_compare(
        &mut self,
        now: Now,
        (link, from): (LinkId, NodeId),
        db: Db,
        (first, span): (u32, u32),
        digests: &[u8],
    ) -> Result<(), Hangup> {
        let bits = repair::differing(
            &self.replica.store,
            db,
            first,
            span,
            if self.takes(from, db) { digests } else { &[] },
        );
        let bits = bits.ok_or(Hangup::Unexpected)?;
        let flushed = self.replica.store.flushed(db);
        // The last question of a repair pass only asks whether everything before it was read.
        let ends = digests.is_empty();
        let answer = Frame::Differ { db, flushed, bits: &bits };
        if ends {
            self.on_full_pass(from);
            self.on_pass_ended(now, from);
            let wait = self.replica.group_commit.wait_for_all();
            let peer = self.peers.get_mut(from);
            peer.into_iter().for_each(|peer| peer.answer_when_durable(wait, &answer));
        } else {
            self.say(link, answer);
        }
        Ok(())
    }

    /// A flush in a peer's stream.
    pub(crate) fn on_flush(&mut self, now: Now, db: Db, version: Version) -> Result<(), Hangup> {
        if db == Db::STRONG {
            return Err(Refused::Strong.into());
        }
        reached(Hook::FlushTaken);
        let taken = self.replica.merge_flush(now, db, version);
        Ok(taken.inspect_err(|_| self.admin.stats.ahead += 1)?)
    }

    /// Repair: the last flush that a peer knows of.
    pub(crate) fn on_flushed_at(
        &mut self,
        now: Now,
        db: Db,
        flushed: Version,
    ) -> Result<(), Hangup> {
        if db != Db::STRONG {
            self.replica.merge_flush(now, db, flushed)?;
        }
        Ok(())
    }

    /// The frame at `pos` must be the next one of the stream. None comes twice, for a session resumes
    /// where this node has applied it.
    pub(crate) fn in_order(&mut self, from: NodeId, pos: u64) -> Result<(), Hangup> {
        let cursor = self.peers.get_mut(from).ok_or(Hangup::Unexpected)?.cursor.pos;
        if pos == cursor { Ok(()) } else { Err(Hangup::Gap { cursor, pos }) }
    }

    pub(crate) fn advance(&mut self, from: NodeId, size: usize) {
        if let Some(peer) = self.peers.get_mut(from) {
            peer.cursor.pos += size as u64;
        }
    }

    /// Up to where the peer's stream on this link is applied, if it has begun.
    fn inbound_pos(&mut self, link: LinkId) -> Option<u64> {
        match self.links.peer(link)?.side {
            Side::Accepted { from: Some(from), begun: true } => {
                Some(self.peers.get_mut(from)?.cursor.pos)
            }
            Side::Accepted { .. } | Side::Dialed { .. } => None,
        }
    }

    /// Puts a frame into a link's output.
    pub(crate) fn say(&mut self, link: LinkId, frame: Frame<'_>) {
        if let Some(open) = self.links.peer_mut(link) {
            frame.encode(open.out.tail());
            self.links.mark_dirty(link);
        }
    }

    /// The same, and closes the link behind it.
    pub(crate) fn say_last(&mut self, link: LinkId, frame: Frame<'_>) {
        self.say(link, frame);
        if let Some(open) = self.links.peer_mut(link) {
            open.closing = true;
        }
    }

    fn hang_up(&mut self, now: Now, link: LinkId, reason: Hangup) {
        let who = match self.links.peer(link).map(|open| open.side) {
            Some(Side::Accepted { from: Some(id), .. } | Side::Dialed { to: id, .. }) => {
                self.members.name(id)
            }
            Some(Side::Accepted { from: None, .. }) | None => "a stranger",
        };
        tracing::warn!(from = who, "node connection closed: {reason}");
        match self.links.peer_mut(link) {
            Some(PeerLink {
                side: Side::Accepted { from: None, .. }, out, tail, closing, ..
            }) => {
                out.extend(NO_NODE);
                *tail = Vec::new();
                *closing = true;
                self.links.mark_dirty(link);
            }
            Some(_) | None => self.close(now, link),
        }
    }
}

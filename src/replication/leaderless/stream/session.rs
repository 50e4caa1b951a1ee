//! The exchange of the records of the weaker databases with one peer, in both directions
//! (`docs/internals/peer-connections.md#sessions`).
//!
//! A session is one unbroken stream of writes over any number of links. It ends when either side restarts or the outbox
//! overflows. Each new session of an incarnation has a higher generation number, and starts with a repair pass.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};

use super::{
    horizon::PeerHorizon,
    outbox::Outbox,
    repair::{Repair, RepairPass},
};
use crate::PeerError;
use base::{
    limits::Limits,
    record::{Db, NodeId},
    time::{Instant, Now},
};
use log::Batch;

#[derive(Clone, Debug, Hash)]
pub struct Stream {
    pub(crate) id: NodeId,
    pub(crate) outbox: Outbox,
    /// The peer's incarnation. Together with `generation` it identifies the session of this node's stream to the peer.
    pub(crate) peer_incarnation: u64,
    pub(crate) generation: u64,
    pub(crate) repair: Repair,
    pub(crate) repair_at: Instant,
    /// Generation of the last session in which a repair pass to the peer was completed.
    repaired: u64,
    /// Like `repaired`, but the pass also covered all that this incarnation has received from others.
    caught_up: u64,
    pub(crate) sent_watermark: SentWatermark,
    pub(crate) horizon: PeerHorizon,

    /// The position up to which the peer's stream is applied.
    pub(crate) cursor: Cursor,
    /// Acknowledgements that wait for a batch to be durable, one for each such batch.
    pub(crate) acks: VecDeque<(Option<Batch>, Cursor)>,
    /// Whether the peer has completed a repair pass to this node during this node's incarnation.
    pub(crate) has_full_pass: bool,
    pub(crate) old_table: OldTableMerged,
    /// Epoch of the last configuration that the peer has sent on the link that it dialed.
    pub(crate) epoch: u32,
}

/// How much of a peer's old table (see the module `old_table`) this node has merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OldTableMerged {
    No,
    /// This node has asked for a repair pass.
    Asked,
    /// This node is merging the records of the current repair pass.
    Partly,
    Whole,
}

/// The next position of a peer's stream to apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cursor {
    pub incarnation: u64,
    pub generation: u64,
    pub pos: u64,
}

/// The last watermark frame that a peer was sent. It is derived from other state, so it is not hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentWatermark(pub(crate) Vec<u8>);

impl Hash for SentWatermark {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl Stream {
    pub(crate) fn new(id: NodeId, limits: &Limits, now: Now) -> Self {
        Self {
            id,
            outbox: Outbox::new(limits.outbox_size_max),
            peer_incarnation: 0,
            generation: 0,
            repair: Repair::default(),
            repair_at: now.mono,
            repaired: 0,
            caught_up: 0,
            sent_watermark: SentWatermark::default(),
            horizon: PeerHorizon::default(),
            cursor: Cursor::default(),
            acks: VecDeque::new(),
            has_full_pass: false,
            old_table: OldTableMerged::No,
            epoch: 1,
        }
    }

    /// Returns the peer's id.
    pub const fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the part of this node's stream that the peer has not acknowledged.
    pub const fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub const fn repair(&self) -> &Repair {
        &self.repair
    }

    /// Returns the peer's incarnation according to its last welcome.
    pub const fn peer_incarnation(&self) -> u64 {
        self.peer_incarnation
    }

    /// Returns the generation of the session of this node's stream.
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns the position up to which the peer's stream is applied.
    pub const fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Whether the peer has completed a repair pass to this node during this node's incarnation.
    pub const fn has_full_pass(&self) -> bool {
        self.has_full_pass
    }

    pub const fn old_table(&self) -> OldTableMerged {
        self.old_table
    }

    /// Returns when the next repair pass is due, unless one is in progress.
    pub fn repair_at(&self) -> Option<Instant> {
        self.repair.is_idle().then_some(self.repair_at)
    }

    pub fn postpone_repair(&mut self, until: Instant) {
        self.repair_at = self.repair_at.max(until);
    }

    /// Records that the peer was asked for a repair pass that brings its old table.
    pub const fn on_old_table_asked(&mut self) {
        self.old_table = OldTableMerged::Asked;
    }

    /// Records the epoch of the last configuration that the peer has sent on the link that it dialed.
    pub const fn set_epoch(&mut self, epoch: u32) {
        self.epoch = epoch;
    }

    /// Drops the acknowledgements for the peer's earlier link, after the peer has dialed a new one or restarted.
    pub fn forget_acks(&mut self) {
        self.acks.clear();
    }

    /// Forgets what was sent and asked on the link that this node had dialed.
    pub fn on_link_gone(&mut self) {
        self.repair.on_close();
        if self.old_table == OldTableMerged::Asked {
            self.old_table = OldTableMerged::No;
        }
        self.horizon.on_link_gone();
        self.sent_watermark = SentWatermark::default();
    }

    /// Starts a session with the peer's new incarnation: an empty stream, and a repair pass for everything before.
    pub(crate) fn begin_session(&mut self, peer_incarnation: u64) {
        self.peer_incarnation = peer_incarnation;
        self.generation += 1;
        self.outbox.reset();
        self.repair.need();
    }

    /// Handles the answer to a comparison of a repair pass. Returns true when the pass is complete.
    pub(crate) fn on_differ(
        &mut self,
        repair_pass: RepairPass<'_>,
        db: Db,
        bits: &[u8],
    ) -> Result<bool, PeerError> {
        let complete = self.repair.on_differ(repair_pass, db, bits)?;
        if complete {
            self.repaired = self.generation;
            self.caught_up = self.generation;
        }
        Ok(complete)
    }

    /// Schedules another repair pass at once, because this node has received records that the peer may lack.
    pub(crate) fn restart_repair(&mut self, now: Now) {
        self.caught_up = 0;
        self.repair.need_anew();
        self.repair_at = now.mono;
    }

    /// Whether the peer has everything from before the current session, and every version that earlier incarnations of
    /// this node have assigned.
    pub const fn is_caught_up(&self) -> bool {
        self.generation > 0 && self.caught_up == self.generation && self.takes_all()
    }

    /// Whether the peer has everything from before the current session.
    pub const fn is_whole(&self) -> bool {
        self.generation > 0 && self.repaired == self.generation && self.takes_all()
    }

    /// Whether the peer is sent all writes, and refuses none.
    const fn takes_all(&self) -> bool {
        !self.outbox.is_behind() && !self.horizon.is_behind()
    }

    /// Queues an acknowledgement of what is applied of the peer's stream so far, to be sent once the batch `wait` is
    /// durable.
    pub(crate) fn owe_ack(&mut self, wait: Option<Batch>) {
        match self.acks.back_mut() {
            Some((batch, cursor)) if *batch == wait => *cursor = self.cursor,
            Some(_) | None => self.acks.push_back((wait, self.cursor)),
        }
    }

    /// Removes the acknowledgements that may be sent now, and returns the last of them.
    pub(crate) fn take_ack(&mut self, is_durable: impl Fn(Batch) -> bool) -> Option<Cursor> {
        let mut last = None;
        while let Some((wait, cursor)) = self.acks.front()
            && wait.is_none_or(&is_durable)
        {
            last = Some(*cursor);
            self.acks.pop_front();
        }
        last
    }

    /// Records that the peer has started a repair pass. `takes_old_table` is whether this node merges the old table
    /// from that pass.
    pub(crate) fn on_pass_begun(&mut self, takes_old_table: bool) {
        self.horizon.owes_pass = false;
        if self.old_table != OldTableMerged::Whole {
            self.old_table =
                if takes_old_table { OldTableMerged::Partly } else { OldTableMerged::No };
        }
    }

    /// Records that the peer's repair pass is complete: it has offered this node everything that it held.
    pub(crate) fn on_full_pass(&mut self) {
        self.has_full_pass = !self.horizon.owes_pass;
        if self.old_table == OldTableMerged::Partly {
            self.old_table = OldTableMerged::Whole;
        }
    }

    /// Records that the peer has restarted: its stream starts again, and its earlier repair passes don't count.
    pub(crate) const fn on_restarted(&mut self, incarnation: u64) {
        self.has_full_pass = false;
        self.old_table = OldTableMerged::No;
        self.cursor = Cursor { incarnation, generation: 0, pos: 0 };
    }
}

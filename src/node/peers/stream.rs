//! The exchange of the records of databases 1 and 2 with one peer, in both directions (`docs/protocol.md#sessions`).
//!
//! A session is one unbroken stream of writes over any number of links. It ends when either side restarts or the outbox
//! overflows. Each new session of an incarnation has a higher generation number, and starts with a repair pass.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};

use crate::peers::{
    horizon::PeerHorizon,
    outbox::Outbox,
    repair::{Repair, RepairPass, Unexpected},
};
use base::{
    limits::Limits,
    record::Db,
    time::{Instant, Now},
};
use log::Batch;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Stream {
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
    pub(super) sent_watermark: SentWatermark,
    pub(crate) horizon: PeerHorizon,

    /// The position up to which the peer's stream is applied.
    pub(crate) cursor: Cursor,
    /// Acknowledgements that wait for a batch to be durable, one for each such batch.
    pub(super) acks: VecDeque<(Option<Batch>, Cursor)>,
    /// Whether the peer has completed a repair pass to this node during this node's incarnation.
    pub(crate) has_full_pass: bool,
    pub(crate) old_table: OldTableMerged,
    /// Epoch of the last configuration that the peer has sent on the link that it dialed.
    pub(crate) epoch: u32,
}

/// How much of a peer's [old table](crate::replica::old_table) this node has merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum OldTableMerged {
    No,
    /// This node has asked for a repair pass.
    Asked,
    /// This node is merging the records of the current repair pass.
    Partly,
    Whole,
}

/// The next position of a peer's stream to apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cursor {
    pub(crate) incarnation: u64,
    pub(crate) generation: u64,
    pub(crate) pos: u64,
}

/// The last watermark frame that a peer was sent. It is derived from other state, so it is not hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SentWatermark(pub(super) Vec<u8>);

impl Hash for SentWatermark {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl Stream {
    pub(super) fn new(limits: &Limits, now: Now) -> Self {
        Self {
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

    /// Forgets what was sent and asked on the link that this node had dialed.
    pub(super) fn on_link_gone(&mut self) {
        self.repair.on_close();
        if self.old_table == OldTableMerged::Asked {
            self.old_table = OldTableMerged::No;
        }
        self.horizon.on_link_gone();
        self.sent_watermark = SentWatermark::default();
    }

    /// Starts a session with the peer's new incarnation: an empty stream, and a repair pass for everything before.
    pub(super) fn begin_session(&mut self, peer_incarnation: u64) {
        self.peer_incarnation = peer_incarnation;
        self.generation += 1;
        self.outbox.reset();
        self.repair.need();
    }

    /// Handles the answer to a comparison of a repair pass. Returns true when the pass is complete.
    pub(super) fn on_differ(
        &mut self,
        repair_pass: RepairPass<'_>,
        db: Db,
        bits: &[u8],
    ) -> Result<bool, Unexpected> {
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
    pub(crate) const fn is_caught_up(&self) -> bool {
        self.generation > 0 && self.caught_up == self.generation && self.takes_all()
    }

    /// Whether the peer has everything from before the current session.
    pub(crate) const fn is_whole(&self) -> bool {
        self.generation > 0 && self.repaired == self.generation && self.takes_all()
    }

    /// Whether the peer is sent all writes, and refuses none.
    const fn takes_all(&self) -> bool {
        !self.outbox.is_behind() && !self.horizon.is_behind()
    }

    /// Queues an acknowledgement of what is applied of the peer's stream so far, to be sent once the batch `wait` is
    /// durable.
    pub(super) fn owe_ack(&mut self, wait: Option<Batch>) {
        match self.acks.back_mut() {
            Some((batch, cursor)) if *batch == wait => *cursor = self.cursor,
            Some(_) | None => self.acks.push_back((wait, self.cursor)),
        }
    }

    /// Removes the acknowledgements that may be sent now, and returns the last of them.
    pub(super) fn take_ack(&mut self, is_durable: impl Fn(Batch) -> bool) -> Option<Cursor> {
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

//! What the log does for standbys: other clusters that read its committed entries at any member, each through a
//! [`Tail`] (`docs/internals/standby-stream.md`).
//!
//! A leader that hears of a standby *registers* it with a note, which checkpoints and snapshots keep. While it is
//! registered, every leader logs the commands of edits, and every member keeps its newest entries in memory. The
//! registration only saves new copies: no safety rule depends on it.

pub(crate) mod tail;

use std::collections::VecDeque;

use crate::replication::{
    log_reader::LogRead,
    raft_log::{PROPAGATION_GRACE, RaftLog},
};
use base::time::{Instant, Millis};
use log::Chunk;
use net::LinkId;
use raft::{Entry, Index};
use tail::{Gap, LogPosition, NextEntry, Tail};

#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct StandbyLimits {
    /// Bytes of entries that every member keeps in memory.
    pub kept: u64,
    /// Bytes of entries that stay in memory for a standby that is connected here. It gets older ones from the disk.
    pub unread_max: u64,
    /// How long the registration outlasts the last standby. `None` is forever.
    pub time_to_live: Option<Millis>,
}

#[derive(Clone, Debug, Default, Hash)]
pub struct Standbys {
    pub limits: StandbyLimits,
    /// The tail whose turn it is to use the disk comes first.
    tails: VecDeque<(LinkId, Tail)>,
    /// The connection for which the disk is reading.
    reading: Option<LinkId>,
    /// The last entry that no standby needs in memory.
    unneeded: Index,
    /// Since when this node has led without knowing of a standby.
    absent_since: Option<Instant>,
}

impl Standbys {
    /// Whether a standby is registered or reads here. The limits must then be set in each turn.
    #[inline]
    pub fn are_served(&self, log: &RaftLog) -> bool {
        log.has_standby() || !self.tails.is_empty()
    }

    /// Starts reading the entries after `from`. This node must have all entries that were committed when it was asked.
    pub fn open(&mut self, link: LinkId, from: LogPosition, log: &RaftLog) {
        self.retain(|other| other != link);
        self.tails.push_back((link, Tail::new(from, log)));
    }

    /// Ends the reading for the connections that `is_open` rejects.
    pub fn retain(&mut self, is_open: impl Fn(LinkId) -> bool) {
        self.tails.retain(|(link, _)| is_open(*link));
    }

    /// Whether [`Standbys::poll`] has something to do.
    pub fn is_ready(&self, link: LinkId, log: &RaftLog) -> bool {
        self.tails.iter().any(|(own, tail)| *own == link && tail.is_ready(log))
    }

    /// Returns the changes of the next committed entry and the position after it, unless that must be waited for.
    ///
    /// # Errors
    /// If this node will never have that entry.
    pub fn poll(&mut self, link: LinkId, log: &RaftLog) -> Result<Option<NextEntry>, Gap> {
        self.tail_mut(link).ok_or(Gap::Dropped)?.poll(log)
    }

    fn tail_mut(&mut self, link: LinkId) -> Option<&mut Tail> {
        self.tails.iter_mut().find(|(own, _)| *own == link).map(|(_, tail)| tail)
    }

    /// At a leader, ends the registration once no member has had a standby for its time to live.
    pub(crate) fn maybe_unregister(&mut self, is_connected: bool, log: &mut RaftLog) {
        if is_connected || log.raft.leads().is_none() {
            self.absent_since = None;
            return;
        }
        let since = *self.absent_since.get_or_insert(log.now);
        let is_over = |time: Millis| since + time.max(PROPAGATION_GRACE) <= log.now;
        if self.limits.time_to_live.is_some_and(is_over) && log.writing_mode().is_some() {
            log.note_standby(false);
        }
    }

    /// Returns the last entry that Raft may drop from memory.
    pub(crate) fn unneeded(&mut self, log: &RaftLog) -> Index {
        let (raft, committed) = (&log.raft, log.committed().index);
        if self.unneeded > committed || raft.entry(self.unneeded.next()).is_none() {
            self.unneeded = raft.last_dropped().min(committed);
        }
        let unread = self.tails.iter().map(|(_, tail)| tail.index()).fold(committed, Index::min);
        let uncommitted = raft.size_after(committed);
        while self.unneeded < committed {
            let StandbyLimits { kept, unread_max, .. } = self.limits;
            let size_max = if self.unneeded < unread { kept } else { unread_max.max(kept) };
            // The pieces of an entry share their memory, so they go together.
            let is_in_entry = raft.entry(self.unneeded).is_some_and(Entry::is_piece);
            if raft.size_after(self.unneeded).saturating_sub(uncommitted) <= size_max
                && !is_in_entry
            {
                break;
            }
            self.unneeded = self.unneeded.next();
        }
        self.unneeded
    }

    #[inline]
    pub(crate) const fn is_reading(&self) -> bool {
        self.reading.is_some()
    }

    /// Returns the next read of at most about `size` bytes that a standby waits for.
    #[inline]
    pub(crate) fn poll_read(&mut self, size: usize) -> Option<LogRead> {
        for (at, (link, tail)) in self.tails.iter_mut().enumerate() {
            if let Some(read) = tail.poll_read(size) {
                self.reading = Some(*link);
                self.tails.rotate_left(at + 1);
                return Some(read);
            }
        }
        None
    }

    pub(crate) fn on_read(&mut self, log: &RaftLog, chunk: &Chunk) {
        if let Some(tail) = self.reading.take().and_then(|link| self.tail_mut(link)) {
            tail.on_read(log, chunk);
        }
    }
}

//! Tracks which log entries have been applied to the tables.
//!
//! A leader applies its whole log, committed or not, and keeps undo information for the uncommitted part. A follower
//! applies only committed entries (L2). So does a leader until the initial import is
//! done: imported records have low versions, so a snapshot could not tell the uncommitted ones from the others.

use std::collections::VecDeque;

use crate::{
    format::{notes::Note, replay::lacks_base},
    upgrade::Import,
};
use base::{
    probe::{Mutant, planted},
    record::Version,
};
use data::{
    audit::Flush,
    store::strong::{Change, FENCE_STREAM, Savepoint, Tables},
};
use raft::{Index, Payload, Position, Raft, Term};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Applied {
    /// The last committed entry that has been applied. `savepoint` is the state of the tables after it.
    committed: Position,
    savepoint: Savepoint,
    /// The time of the last committed entry with data. An entry of a leader with protocol 18 has none.
    pub(super) time_ms: Option<u64>,
    /// The same three values for each later entry that has been applied but is not committed yet.
    open: VecDeque<(Position, Savepoint, Option<u64>)>,
    /// The notes on flushes in applied entries, each with its entry, until the audit trail has them.
    flushes: VecDeque<(Index, Box<[u8]>)>,
    /// The term in which this node applies entries as a leader, without waiting for their commit.
    leads: Option<Term>,
    pub(super) import: Import,
    /// Whether a standby is registered. An undo leaves it as it is, because each leader logs it again for a standby.
    pub(super) has_standby: bool,
    /// Number of committed changes that are not in a checkpoint yet.
    pub(super) unsaved: u64,
    /// The last entry that may build on changes which a repair has lost, or 0.
    pub(super) follows_loss_up_to: Index,
}

/// The position of an entry whose changes can't be decoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unreadable(pub(super) Position);

impl Applied {
    /// Returns the state for tables that hold a snapshot ending at entry `last`.
    pub(super) fn at(last: Position, tables: &Tables, import: Import) -> Self {
        Self { committed: last, savepoint: tables.savepoint(), import, ..Self::default() }
    }

    pub(super) const fn committed(&self) -> Position {
        self.committed
    }

    /// Returns the version up to which all changes are committed.
    pub(super) const fn committed_version(&self) -> Version {
        self.savepoint.version
    }

    /// Returns the time of the last applied entry with data, committed or not.
    pub(super) fn last_time_ms(&self) -> Option<u64> {
        self.open.back().map_or(self.time_ms, |(.., time_ms)| *time_ms)
    }

    /// Applies or undoes entries until the tables match this node's role and commit index. Calls `on_note` for each
    /// note of an applied entry, at the note's position among the changes.
    pub(super) fn follow(
        &mut self,
        raft: &Raft,
        tables: &mut Tables,
        mut on_note: impl FnMut(&mut Tables, Position, Note<'_>),
    ) -> Result<(), Unreadable> {
        loop {
            let leads = raft.leads().filter(|_| self.import.is_done());
            if self.leads != leads {
                self.undo(tables);
                self.leads = leads;
                tables.old_values.keeps_undo = leads.is_some();
            }
            if self.last() >= if leads.is_some() { raft.last().index } else { raft.commit() } {
                break;
            }
            let index = self.last().next();
            let entry = raft.entry(index).expect("an entry stays until it is applied");
            let (at, was_done) = (Position { term: entry.term, index }, self.import.is_done());
            let mut time_ms =
                self.last_time_ms().filter(|_| !matches!(entry.payload, Payload::Data(_)));
            let follows_loss = index <= self.follows_loss_up_to;
            let on_note = |tables: &mut Tables, note: &[u8]| match Note::decode(note) {
                Some(Note::Import(import)) => self.import = import,
                Some(Note::Standby { is_registered }) => self.has_standby = is_registered,
                Some(Note::Time { ms }) => time_ms = Some(ms),
                Some(note) => on_note(tables, at, note),
                None if Flush::decode(note).is_some() => {
                    self.flushes.push_back((index, note.into()))
                }
                None => {}
            };
            // A large request takes effect with its last entry, which has the changes of all its pieces (L13).
            if let Payload::Data(changes) = &entry.payload {
                if follows_loss {
                    apply_after_loss(changes.whole(), tables, on_note);
                } else if !tables.apply_all(changes.whole(), on_note) {
                    return Err(Unreadable(at));
                }
            }
            if let Payload::Piece(piece) = &entry.payload
                && planted(Mutant::AppliesPiece)
            {
                tables.apply_all(piece.own(), |_, _| {});
            }
            if was_done {
                self.open.push_back((at, tables.savepoint(), time_ms));
            } else {
                (self.committed, self.savepoint, self.time_ms) = (at, tables.savepoint(), time_ms);
            }
        }
        while let Some(committed) = self.open.pop_front_if(|(at, ..)| at.index <= raft.commit()) {
            self.unsaved += changes_between(self.savepoint.version, committed.1.version);
            (self.committed, self.savepoint, self.time_ms) = committed;
        }
        tables.forget_undo(self.savepoint);
        Ok(())
    }

    /// Records that the leader has proposed the changes since its last entry as a new entry at `at`, which has
    /// these notes on flushes.
    pub(super) fn on_proposed(
        &mut self,
        (at, time_ms): (Position, u64),
        tables: &Tables,
        flushes: Vec<Box<[u8]>>,
    ) {
        debug_assert!(at.index > self.last());
        self.open.push_back((at, tables.savepoint(), Some(time_ms)));
        self.flushes.extend(flushes.into_iter().map(|note| (at.index, note)));
    }

    /// Removes and returns the note on the next committed flush, with the index of its entry.
    #[inline]
    pub(super) fn poll_flush(&mut self) -> Option<(Index, Box<[u8]>)> {
        self.flushes.pop_front_if(|(index, _)| *index <= self.committed.index)
    }

    /// Runs `work` on the tables as they are after the last committed entry. A snapshot that is started in this way
    /// never has to be aborted.
    pub(super) fn with_committed<T>(
        &mut self,
        raft: &Raft,
        tables: &mut Tables,
        work: impl FnOnce(&mut Tables) -> T,
    ) -> T {
        self.undo(tables);
        let done = work(tables);
        self.follow(raft, tables, |_, _, _| {}).expect("these entries were applied before");
        done
    }

    fn last(&self) -> Index {
        self.open.back().map_or(self.committed.index, |(at, ..)| at.index)
    }

    fn undo(&mut self, tables: &mut Tables) {
        self.flushes.retain(|(index, _)| *index <= self.committed.index);
        if !std::mem::take(&mut self.open).is_empty() && !planted(Mutant::NoUndo) {
            tables.undo_to(self.savepoint);
        }
    }
}

/// Returns the number of changes in an entry, given the versions before and after it. The counter in the low half of a
/// version restarts with each term.
pub const fn changes_between(before: Version, after: Version) -> u64 {
    let (before, after) = (before.to_bits(), after.to_bits());
    if before >> 64 == after >> 64 { after.saturating_sub(before) as u64 } else { after as u64 }
}

/// Applies an entry that follows damage, unless it is only the end of a large request. It leaves out
/// the changes that would fill a lost string with zeros.
#[cold]
fn apply_after_loss(
    changes: &[u8],
    tables: &mut Tables,
    mut on_note: impl FnMut(&mut Tables, &[u8]),
) {
    if Change::all(changes).any(|change| change.is_none()) {
        return;
    }
    for change in Change::all(changes).flatten() {
        match change {
            Change::Note(note) => on_note(tables, note),
            _ if lacks_base(tables, change) => tables.skipped += 1,
            _ => tables.apply_at(change, None),
        }
    }
    forget_positions(tables);
}

/// Makes a standby copy its source anew, because its keys are not those of its positions.
pub(super) fn forget_positions(tables: &mut Tables) {
    let (following, version) = (tables.metadata.following(), tables.version());
    let streams = following.positions().map(|(stream, _)| stream.to_vec());
    let is_copied =
        |it: &Vec<u8>| following.standby_source().is_some() && it != FENCE_STREAM.as_bytes();
    for stream in Vec::from_iter(streams.filter(is_copied)) {
        tables.apply_at(Change::Following { version, stream: &stream, value: &[] }, None);
    }
}

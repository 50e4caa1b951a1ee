//! Reads the committed entries after a position for one standby: from memory, or else from the segments on disk.
//!
//! A tail yields exactly the entries that follow its position in this log, or ends with a [`Gap`]. The disk has no
//! index, so a search looks at the start of each segment, the newest first, and then reads forward.

use std::{collections::VecDeque, mem, sync::Arc};

use crate::{
    format::parts::Part,
    replication::{log_reader::LogRead, raft_log::RaftLog},
};
use base::probe::{Mutant, planted};
use log::{Chunk, Cursor};
use raft::{Entry, Index, Payload, Position, Raft, Record, TERMS_SKIPPED};

/// Bytes that a search reads at the start of a segment.
const PEEK_SIZE: usize = 64 * 1024;

/// The changes of an entry, and the position after it.
pub(crate) type NextEntry = (Arc<Vec<u8>>, LogPosition);

/// A place between two entries, which means the same at every member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogPosition {
    /// The entry before this place.
    pub entry: Position,
    /// The time of the last entry with data. It tells histories apart that use the same terms, as after all
    /// directories were replaced by older copies.
    pub time_ms: u64,
}

impl LogPosition {
    /// Returns the position after the last committed entry.
    pub fn committed(log: &RaftLog) -> Self {
        Self { entry: log.committed(), time_ms: log.committed_time_ms().unwrap_or(0) }
    }
}

/// Why a member can't continue after a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Gap {
    /// The cluster has lost the entry at that position, or may have.
    Diverged,
    /// This member no longer has the next entry. Another one may.
    Dropped,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Tail {
    /// The position after the last entry that was returned.
    at: LogPosition,
    /// The next entries, which were read from disk, and after them the pieces of an incomplete one.
    loaded: VecDeque<(Index, Entry)>,
    pieces: Vec<Entry>,
    search: Search,
    state: State,
}

#[derive(Clone, Copy, Debug, Hash)]
enum Search {
    /// Looks for a segment that begins early enough.
    Backward(Cursor),
    Forward(Cursor),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    Failed(Gap),
    Reading,
    Ready,
    WantsRead,
}

impl Tail {
    pub(super) fn new(at: LogPosition, log: &RaftLog) -> Self {
        let state = check(at, log).map_or_else(State::Failed, |()| State::Ready);
        let search = Search::Backward(Cursor::NEWEST);
        Self { at, loaded: VecDeque::new(), pieces: Vec::new(), search, state }
    }

    pub(super) const fn index(&self) -> Index {
        self.at.entry.index
    }

    pub(crate) fn is_ready(&self, log: &RaftLog) -> bool {
        match self.state {
            State::Failed(_) => true,
            State::Reading | State::WantsRead => false,
            State::Ready => self.index() < log.committed().index,
        }
    }

    /// Returns the next entry, unless it must be waited for.
    pub(crate) fn poll(&mut self, log: &RaftLog) -> Result<Option<NextEntry>, Gap> {
        let next = match (self.loaded.pop_front(), self.state) {
            (Some(loaded), _) => Some(loaded),
            (None, State::Failed(Gap::Dropped)) if planted(Mutant::ResumesAfterGap) => {
                (self.at.entry.index, self.state) = (log.raft.last_dropped(), State::Ready);
                None
            }
            (None, State::Failed(gap)) => return Err(gap),
            (None, State::Reading | State::WantsRead) => None,
            (None, State::Ready) => self.next_in_memory(log),
        };
        let Some((index, entry)) = next else { return Ok(None) };
        self.at.entry = Position { term: entry.term, index };
        let Payload::Data(changes) = &entry.payload else {
            return Ok(Some((Arc::default(), self.at)));
        };
        self.at.time_ms = time_of(&entry).unwrap_or(self.at.time_ms);
        Ok(Some((Arc::clone(changes.whole()), self.at)))
    }

    /// Asks for a read if the next committed entry is not in memory. In memory, the entry that follows pieces has their
    /// changes too.
    fn next_in_memory(&mut self, log: &RaftLog) -> Option<(Index, Entry)> {
        for index in (self.wanted().0..=log.committed().index.0).map(Index) {
            let Some(entry) = log.raft.entry(index) else {
                self.state = State::WantsRead;
                return None;
            };
            if !entry.is_piece() {
                self.pieces.clear();
                self.search = Search::Backward(Cursor::NEWEST);
                return Some((index, entry.clone()));
            }
        }
        None
    }

    /// Returns the first entry that is neither returned nor loaded.
    fn wanted(&self) -> Index {
        let last = self.loaded.back().map_or_else(|| self.index(), |(index, _)| *index);
        Index(last.0 + 1 + self.pieces.len() as u64)
    }

    pub(super) fn poll_read(&mut self, size: usize) -> Option<LogRead> {
        if self.state != State::WantsRead {
            return None;
        }
        self.state = State::Reading;
        Some(match self.search {
            Search::Backward(from) => LogRead { from, size: size.min(PEEK_SIZE) },
            Search::Forward(from) => LogRead { from, size },
        })
    }

    pub(super) fn on_read(&mut self, log: &RaftLog, chunk: &Chunk) {
        // The read may have been for an earlier connection with the same id.
        if self.state != State::Reading {
            return;
        }
        self.state = State::Ready;
        match self.search {
            Search::Backward(from) => {
                let is_early =
                    entries(chunk).next().is_some_and(|(index, _)| index <= self.index());
                self.search = if is_early || chunk.end.rewound() == from.rewound() {
                    Search::Forward(chunk.end.rewound())
                } else {
                    Search::Backward(chunk.end.previous_segment())
                };
            }
            Search::Forward(_) if chunk.entries.is_empty() => {
                self.state = State::Failed(Gap::Dropped)
            }
            Search::Forward(_) => {
                self.search = Search::Forward(chunk.end);
                if let Err(gap) = self.load(log, chunk) {
                    self.state = State::Failed(gap);
                }
            }
        }
    }

    fn load(&mut self, log: &RaftLog, chunk: &Chunk) -> Result<(), Gap> {
        for (index, mut entry) in entries(chunk) {
            if !is_in_log(Position { term: entry.term, index }, &log.raft) {
                continue;
            } else if index == self.index() && has_other_time(&entry, self.at) {
                return Err(Gap::Diverged);
            } else if index < self.wanted() {
                continue;
            } else if log.raft.entry(self.wanted()).is_some() {
                // If this entry leaves the memory before its turn, the cursor is already past it.
                self.search = Search::Backward(Cursor::NEWEST);
                break;
            } else if index > self.wanted() {
                return Err(Gap::Dropped);
            } else if entry.is_piece() {
                self.pieces.push(entry);
            } else {
                entry.join_pieces(mem::take(&mut self.pieces).iter_mut().rev());
                self.loaded.push_back((index, entry));
            }
        }
        Ok(())
    }
}

/// Fails unless `at` is a committed position of this log, as far as that is known without the disk.
fn check(at: LogPosition, log: &RaftLog) -> Result<(), Gap> {
    let (Position { term, index }, oldest) = (at.entry, log.raft.oldest());
    let is_replaced = log.raft.entry(index).is_some_and(|entry| has_other_time(entry, at));
    let is_committed =
        index <= log.committed().index && is_in_log(at.entry, &log.raft) && !is_replaced;
    // Committed entries are lost only in a disaster recovery start, which skips terms (L12).
    let is_ancestor =
        index < oldest.index && term < oldest.term && oldest.term.0 - term.0 < TERMS_SKIPPED;
    if is_committed || planted(Mutant::ResumesAnyHistory) {
        Ok(())
    } else if is_ancestor {
        Err(Gap::Dropped)
    } else {
        Err(Gap::Diverged)
    }
}

/// Like [`Raft::is_in_log`], and also for the earlier entries of the oldest known term, which one leader has written.
fn is_in_log(position: Position, raft: &Raft) -> bool {
    let oldest = raft.oldest();
    raft.is_in_log(position) || (position.term == oldest.term && position.index < oldest.index)
}

fn has_other_time(entry: &Entry, at: LogPosition) -> bool {
    time_of(entry).is_some_and(|time_ms| time_ms != at.time_ms)
}

/// Returns the time in the note that ends each entry with data.
fn time_of(entry: &Entry) -> Option<u64> {
    let Payload::Data(changes) = &entry.payload else { return None };
    changes.whole().last_chunk().copied().map(u64::from_le_bytes)
}

/// Returns the Raft entries in a chunk, including those that were replaced later.
fn entries(chunk: &Chunk) -> impl Iterator<Item = (Index, Entry)> {
    let mut rest = &chunk.entries[..];
    let stored = std::iter::from_fn(move || log::Entry::split_first(&mut rest).ok().flatten());
    stored.filter_map(|stored| {
        let log::Entry::Strong(part) = stored else { return None };
        let Part::Raft(Record::Entry { previous, entry }) = Part::decode(part)? else {
            return None;
        };
        Some((previous.index.next(), entry))
    })
}

//! The entries in memory, and how many of them the disk has.
//!
//! ```text
//!   base           durable       written          last
//!    | on the disk  | being written | only in memory |
//! ```
//! Entries up to `base` are dropped from memory: they are committed and applied. `commit` is between `base` and `last`.
//! It may be above `durable`, because the disks of other members can be a quorum. It never points to a piece of a large
//! proposal, so whatever follows the commit index (applying, snapshots, reads) sees a proposal whole or not at all.

use std::{collections::VecDeque, sync::Arc};

use crate::{
    entry::{Entry, Index, Payload, Position, Snapshot, Term, TermId},
    term_starts::{TermStart, TermStarts},
    terms::Terms,
};
use base::{
    members::Configuration,
    probe::{Mutant, planted},
};

#[derive(Clone, Debug, Hash)]
pub(crate) struct Log {
    base: Snapshot,
    /// The entries after `base`, each with the cumulative size of all entries up to and including it.
    entries: VecDeque<(Entry, u64)>,
    /// The terms of the dropped entries, up to `base`.
    terms: Terms,
    pub(crate) starts: TermStarts,
    /// The cumulative size of the entries up to `base`.
    dropped: u64,
    /// The configurations in `entries` with their indexes, oldest first.
    configurations: Vec<(Index, Arc<Configuration>)>,
    /// The index of the last piece that was appended. It may have been removed since.
    last_piece: Index,
    commit: Index,
    written: Index,
    durable: Index,
}

impl Log {
    pub(crate) fn new(base: Snapshot) -> Self {
        let at = base.last.index;
        Self {
            terms: Terms::new(base.last),
            starts: TermStarts::default(),
            base,
            entries: VecDeque::new(),
            dropped: 0,
            configurations: Vec::new(),
            last_piece: Index(0),
            commit: at,
            written: at,
            durable: at,
        }
    }

    pub(crate) const fn base(&self) -> Position {
        self.base.last
    }

    pub(crate) fn last(&self) -> Position {
        let term = self.entries.back().map_or(self.base.last.term, |(entry, _)| entry.term);
        Position { term, index: Index(self.base.last.index.0 + self.entries.len() as u64) }
    }

    pub(crate) const fn commit(&self) -> Index {
        self.commit
    }

    pub(crate) const fn written(&self) -> Index {
        self.written
    }

    pub(crate) const fn durable(&self) -> Index {
        self.durable
    }

    pub(crate) fn entry(&self, index: Index) -> Option<&Entry> {
        self.stored(index).map(|(entry, _)| entry)
    }

    /// Returns the position of the entry at `index`, or `None` if that is before `base` or after the last entry.
    pub(crate) fn position(&self, index: Index) -> Option<Position> {
        if index == self.base.last.index {
            return Some(self.base.last);
        }
        self.entry(index).map(|entry| Position { term: entry.term, index })
    }

    /// Returns the lowest index whose term is known. A follower that lacks this entry needs a snapshot.
    pub(crate) fn oldest(&self) -> Index {
        self.terms.oldest()
    }

    /// Like [`Log::position`], but back to [`Log::oldest`].
    pub(crate) fn known_position(&self, index: Index) -> Option<Position> {
        if index < self.base.last.index { self.terms.position(index) } else { self.position(index) }
    }

    /// Whether this log contains the current leader's entry at `position`. Dropped entries always match, because the
    /// leader has them too.
    pub(crate) fn matches(&self, position: Position) -> bool {
        position.index < self.base.last.index || self.position(position.index) == Some(position)
    }

    /// Whether `position` conflicts with the dropped entries: its index is at most that of `base`, but its term is
    /// higher. Terms never decrease along a log.
    pub(crate) fn is_contradicted_by(&self, position: Position) -> bool {
        position.index <= self.base.last.index && position.term > self.base.last.term
    }

    /// Returns the highest index up to `index` whose term is at most `term`, but no index below `base`.
    pub(crate) fn last_within(&self, index: Index, term: Term) -> Index {
        let within = self.entries.partition_point(|(entry, _)| entry.term <= term);
        Index(self.base.last.index.0 + within as u64).min(index.max(self.base.last.index))
    }

    /// Returns the size of the entries after `after` and up to `last`, as far as they are in memory.
    pub(crate) fn size(&self, after: Index, last: Index) -> u64 {
        self.size_up_to(last).saturating_sub(self.size_up_to(after))
    }

    /// Returns the cumulative size of the entries up to `index`, or of the dropped ones if it is not in memory.
    #[inline]
    pub(crate) fn size_up_to(&self, index: Index) -> u64 {
        self.stored(index).map_or(self.dropped, |(_, sum)| *sum)
    }

    /// Returns the size of the whole proposal that the first entry is a piece of, or 0 if that entry is not a piece.
    pub(crate) fn first_proposal_size(&self) -> u64 {
        match self.entries.front() {
            Some((Entry { payload: Payload::Piece(bytes), .. }, _)) => bytes.whole().len() as u64,
            _ => 0,
        }
    }

    /// Returns the index and the contents of the newest configuration at or before `index`.
    pub(crate) fn configuration_at(&self, index: Index) -> (Index, &Arc<Configuration>) {
        let newest = self.configurations.iter().rev().find(|(at, _)| *at <= index);
        newest.map_or((self.base.last.index, &self.base.configuration), |(at, configuration)| {
            (*at, configuration)
        })
    }

    pub(crate) const fn last_piece(&self) -> Index {
        self.last_piece
    }

    /// Returns the highest index up to `index` whose entry is not a piece.
    pub(crate) fn before_pieces(&self, mut index: Index) -> Index {
        while index <= self.last_piece
            && self.entry(index).is_some_and(Entry::is_piece)
            && !planted(Mutant::CommitsPiece)
        {
            index = index.previous();
        }
        index
    }

    pub(crate) fn push(&mut self, mut entry: Entry) -> Index {
        let previous = self.last();
        let index = previous.index.next();
        if entry.term > previous.term {
            let id = if let Payload::Start(id) = entry.payload { id } else { TermId::UNKNOWN };
            self.starts.push(TermStart { first: Position { term: entry.term, index }, id });
        }
        if entry.is_piece() {
            self.last_piece = self.last_piece.max(index);
        } else if index.previous() <= self.last_piece {
            entry.join_pieces(self.entries.iter_mut().rev().map(|(entry, _)| entry));
        }
        if let Payload::Configuration(configuration) = &entry.payload {
            self.configurations.push((index, Arc::clone(configuration)));
        }
        let sum = self.entries.back().map_or(self.dropped, |(_, sum)| *sum) + entry.size();
        self.entries.push_back((entry, sum));
        index
    }

    /// Removes the entries after `kept`.
    pub(crate) fn truncate(&mut self, kept: Index) {
        assert!(kept >= self.commit, "a committed entry stays");
        self.entries.truncate((kept.0 - self.base.last.index.0) as usize);
        self.configurations.retain(|(at, _)| *at <= kept);
        self.starts.truncate(kept);
        (self.written, self.durable) = (self.written.min(kept), self.durable.min(kept));
    }

    pub(crate) fn commit_to(&mut self, index: Index) {
        debug_assert!(index <= self.last().index, "only an entry of the log is committed");
        if index > self.commit {
            self.commit = self.commit.max(self.before_pieces(index));
        }
    }

    /// Records that the entries up to `index` were handed to the disk.
    pub(crate) const fn on_writing(&mut self, index: Index) {
        self.written = index;
    }

    /// Records that all entries that were handed to the disk are durable.
    pub(crate) const fn on_written(&mut self) {
        self.durable = self.written;
    }

    /// Drops the first entry. See [`crate::Config::terms_kept`].
    pub(crate) fn pop(&mut self, terms_kept: usize) {
        let Some((entry, sum)) = self.entries.pop_front() else { return };
        self.base.last = Position { term: entry.term, index: self.base.last.index.next() };
        debug_assert!(self.base.last.index <= self.commit.min(self.durable));
        self.terms.push(self.base.last, terms_kept);
        self.dropped = sum;
        if let Payload::Configuration(configuration) = entry.payload {
            self.base.configuration = configuration;
            self.configurations.remove(0);
        }
    }

    fn stored(&self, index: Index) -> Option<&(Entry, u64)> {
        self.entries.get(index.0.checked_sub(self.base.last.index.0 + 1)? as usize)
    }
}

//! Finds entries in the leader's log on disk, for followers that lack more than the leader has in memory.
//!
//! The disk has no index of the entries. So the first search of a term begins at the oldest segment, and each chunk
//! that is read leaves a bookmark at which later searches can begin. One chunk is read at a time.

use std::collections::BTreeMap;

use super::stored::Part;
use crate::LogRead;
use base::{
    probe::{Hook, reached},
    record::NodeId,
};
use log::{Chunk, Cursor};
use raft::{Index, Position, Raft, Record};

/// Bookmarks that are kept: those of the last 4 GiB that were read.
const BOOKMARKS_MAX: usize = 1024;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct LogReader {
    /// No entry of the log with this index or a higher one is before the cursor.
    bookmarks: BTreeMap<Index, Cursor>,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
enum State {
    #[default]
    Idle,
    /// The disk has yet to be asked.
    Wanted(Search, LogRead),
    /// The disk is reading. The search is None if the term has ended since.
    Reading(Option<Search>),
}

#[derive(Clone, Copy, Debug, Hash)]
struct Search {
    member: NodeId,
    /// The first entry that the member needs.
    wanted: Index,
    /// The index of the bookmark at which the chunk begins.
    bookmark: Index,
}

impl LogReader {
    /// Plans a read of `size` bytes if a follower waits for one. The one that lacks least comes first.
    #[inline]
    pub(super) fn plan(&mut self, raft: &Raft, size: usize) {
        if let Some((member, wanted)) = raft.wanted_from_disk().max_by_key(|(_, wanted)| *wanted)
            && matches!(self.state, State::Idle)
        {
            let bookmark = self.bookmarks.range(..=wanted).next_back();
            let (bookmark, from) = bookmark.map(|(at, from)| (*at, *from)).unwrap_or_default();
            self.state = State::Wanted(Search { member, wanted, bookmark }, LogRead { from, size });
        }
    }

    #[inline]
    pub(crate) const fn poll_read(&mut self) -> Option<LogRead> {
        let State::Wanted(search, read) = self.state else { return None };
        self.state = State::Reading(Some(search));
        Some(read)
    }

    /// Bookmarks depend on which entries on the disk are part of the log, and that can change with the leader.
    pub(super) fn on_new_term(&mut self) {
        self.bookmarks.clear();
        self.state = match self.state {
            State::Idle | State::Wanted(..) => State::Idle,
            State::Reading(_) => State::Reading(None),
        };
    }

    /// Gives Raft the wanted entries of a chunk, or tells it that the disk lacks them. If the chunk ends before them,
    /// the next [`LogReader::plan`] goes on from there.
    pub(super) fn on_read(&mut self, raft: &mut Raft, chunk: &Chunk) {
        let State::Reading(Some(search)) = std::mem::take(&mut self.state) else { return };
        let (mut rest, mut found, mut end) = (&chunk.entries[..], Vec::new(), search.bookmark);
        while let Ok(Some(stored)) = log::Entry::split_first(&mut rest) {
            let log::Entry::Strong(part) = stored else { continue };
            let Some(Part::Raft(Record::Entry { previous, entry })) = Part::decode(part) else {
                continue;
            };
            let index = previous.index.next();
            if raft.is_in_log(Position { term: entry.term, index }) {
                end = end.max(index.next());
                if index.0 == search.wanted.0 + found.len() as u64 {
                    found.push(entry);
                }
            }
        }
        if !chunk.entries.is_empty() {
            if self.bookmarks.len() == BOOKMARKS_MAX {
                self.bookmarks.pop_first();
            }
            self.bookmarks.insert(end, chunk.end);
        }

        if !found.is_empty() {
            reached(Hook::EntriesRead);
        }
        if end > search.wanted || chunk.entries.is_empty() {
            raft.on_read_from_disk(search.member, search.wanted, found);
        }
    }
}

//! The Pub/Sub messages of recently committed entries. Each member keeps them for a while, so that any later leader can
//! resume the stream to the nodes of other shards where the previous one stopped
//! (`docs/internals/shards.md#pubsub-between-shards`).
//!
//! ```text
//!   kind 20, shard u16, its entry u64, the entry of this note u64      see [`Succession`]
//!   kind 22, the first slot u32, the end u32                           see [`Released`]
//! ```

use base::{
    probe::{Mutant, planted},
    record::fields::{Body, Fields},
    shards::{ShardId, Slots},
    time::{Instant, Millis},
};
use data::{
    messages::{MESSAGE_NOTE, Place},
    store::strong::{Change, NoteKind},
};
use raft::{Index, Payload, Raft};
use std::collections::VecDeque;

const SUCCESSION: u8 = NoteKind::Succession as u8;
const RELEASED: u8 = NoteKind::Released as u8;
/// How long messages are kept: several times as long as a failover takes.
const AGE_MAX: Millis = Millis(10_000);
const SIZE_MAX: usize = 64 * 1024 * 1024;
/// Bytes of overhead per kept entry, besides its notes.
const ENTRY_COST: usize = 64;

/// The note that a shard logs when it takes over slots. Later messages must not overtake those of the previous owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Succession {
    /// The previous owner, and an index in its log by which it had released the slots.
    pub from: (ShardId, Index),
    /// The entry that contains this note.
    pub at: Index,
}

/// The note that a shard logs when it releases slots: the first slot and the end of the range. Everything that it has
/// published until then comes before what the next owner does with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released(u32, u32);

#[derive(Clone, Debug, Default, Hash)]
pub struct Backlog {
    /// The entries that have messages, in log order.
    kept: VecDeque<Kept>,
    size: usize,
    /// The backlog has the messages of all entries after `known_after`, up to and including `last`.
    pub known_after: Index,
    pub last: Index,
    /// The entry that this leader last named to a new owner of slots. Listening nodes are told at once when they have
    /// passed it.
    pub last_release: Index,
    /// The last time at which a node was busy. [`AGE_MAX`] counts from then at the earliest.
    busy_at: Instant,
}

#[derive(Clone, Debug, Hash)]
struct Kept {
    index: Index,
    at: Instant,
    /// The entry's messages, and the notes that give their context, encoded as in the entry.
    notes: Vec<u8>,
}

impl Succession {
    pub fn encode(self, changes: &mut Vec<u8>) {
        let (Self { from: (shard, released), at }, mut bytes) = (self, Vec::new());
        Body::of(&mut bytes).u16(shard.0).u64(released.0).u64(at.0);
        Change::encode_note(SUCCESSION, &[&bytes], changes);
    }

    /// Returns None if the note is of another kind.
    pub fn decode(note: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(note.strip_prefix(&[SUCCESSION])?);
        let from = (ShardId(fields.u16()?), Index(fields.u64()?));
        Some(Self { from, at: Index(fields.u64()?) })
    }
}

impl Released {
    pub(crate) const fn of(slots: &Slots) -> Self {
        Self(slots.start, slots.end)
    }

    pub const fn slots(self) -> Slots {
        self.0..self.1
    }

    pub fn encode(self, changes: &mut Vec<u8>) {
        Change::encode_note(RELEASED, &[&self.0.to_le_bytes(), &self.1.to_le_bytes()], changes);
    }

    /// Returns None if the note is of another kind.
    pub fn decode(note: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(note.strip_prefix(&[RELEASED])?);
        Some(Self(fields.u32()?, fields.u32()?))
    }
}

/// Returns the notes among the encoded changes.
pub fn notes_in(changes: &[u8]) -> impl Iterator<Item = &[u8]> {
    Change::all(changes).filter_map(|change| match change {
        Some(Change::Note(note)) => Some(note),
        _ => None,
    })
}

impl Backlog {
    /// Skips the entries up to `committed`. They don't concern other shards, since this cluster has no shard state
    /// yet.
    #[inline]
    pub(crate) fn pass(&mut self, committed: Index) {
        *self = Self { last: committed, ..Self::default() };
    }

    /// Collects the messages of the entries up to `committed`, before Raft drops them from memory. After a restart or a
    /// snapshot the entries are not available, and the backlog starts empty.
    pub(crate) fn follow(&mut self, now: Instant, raft: &Raft, committed: Index) {
        self.trim(now);
        let is_hasty = planted(Mutant::FeedsUncommitted) && raft.leads().is_some();
        let committed = if is_hasty { raft.last().index } else { committed };
        while self.last != committed {
            let next = self.last.next();
            match raft.entry(next).filter(|_| next <= committed).map(|entry| &entry.payload) {
                Some(Payload::Data(changes)) => self.add((now, next), changes.whole()),
                Some(_) => self.last = next,
                None => *self = Self { known_after: committed, last: committed, ..Self::default() },
            }
        }
    }

    /// Restarts the retention time, because a node has been busy until now and may not have fetched its messages.
    pub(crate) const fn postpone(&mut self, now: Instant) {
        self.busy_at = now;
    }

    /// Returns the last entry that has messages.
    #[inline]
    pub fn newest(&self) -> Index {
        self.kept.back().map_or(self.known_after, |kept| kept.index)
    }

    /// Calls `show` for the notes of the entries after `after`, up to `last` or about `size_max` bytes. Returns the
    /// last index covered.
    pub fn read(
        &self,
        (after, last): (Index, Index),
        size_max: usize,
        mut show: impl FnMut(&[u8]),
    ) -> Index {
        let (first, mut size) = (self.kept.partition_point(|kept| kept.index <= after), 0);
        for kept in self.kept.range(first..).take_while(|kept| kept.index <= last) {
            notes_in(&kept.notes).for_each(&mut show);
            size += ENTRY_COST + kept.notes.len();
            if size >= size_max {
                return kept.index;
            }
        }
        last
    }

    fn add(&mut self, (at, index): (Instant, Index), changes: &[u8]) {
        let mut notes = Vec::new();
        notes_in(changes)
            .filter(|note| {
                matches!(note.first(), Some(&(MESSAGE_NOTE | SUCCESSION | RELEASED)))
                    || Place::of_note(note).is_some()
            })
            .for_each(|note| Change::Note(note).encode(&mut notes));
        if !notes.is_empty() {
            notes.shrink_to_fit();
            self.size += ENTRY_COST + notes.len();
            self.kept.push_back(Kept { index, at, notes });
        }
        self.last = index;
    }

    fn trim(&mut self, now: Instant) {
        while let Some(old) = self
            .kept
            .pop_front_if(|old| self.size > SIZE_MAX || old.at.max(self.busy_at) + AGE_MAX <= now)
        {
            self.size -= ENTRY_COST + old.notes.len();
            self.known_after = old.index;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use data::messages::{Message, Topic};

    #[test]
    fn only_dropped_messages_leave_a_gap() {
        let (mut backlog, mut entry) = (Backlog::default(), Vec::new());
        Change::encode_note(2, &[b"a reply"], &mut entry);
        backlog.add((Instant::ZERO, Index(1)), &entry);
        Message { topic: Topic::Channel, channel: b"news", payload: b"a" }.encode(&mut entry);
        [2, 3].into_iter().for_each(|index| backlog.add((Instant::ZERO, Index(index)), &entry));
        backlog.add((Instant::ZERO, Index(4)), &[]);
        let read = |after, size_max| {
            let mut count = 0;
            (backlog.read((Index(after), Index(4)), size_max, |_| count += 1).0, count)
        };
        assert_eq!([read(0, 1000), read(0, 1), read(2, 1000)], [(4, 2), (2, 1), (4, 1)]);
        backlog.postpone(Instant::ZERO + Millis(1));
        backlog.trim(Instant::ZERO + AGE_MAX);
        assert_eq!(backlog.known_after, Index(0));
        backlog.trim(Instant::ZERO + Millis(1) + AGE_MAX);
        assert_eq!((backlog.known_after, backlog.last, backlog.size), (Index(3), Index(4), 0));
    }
}

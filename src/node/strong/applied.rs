//! How far the tables are.
//!
//! A leader's tables are its whole log, committed or not, and it keeps the undo of what is not committed. A
//! follower's are what is committed (L2). So are a leader's until the [founding](super::founding) is done: old records
//! have low versions, so an image could not tell those that are not committed from the others.

use std::{collections::VecDeque, sync::Arc};

use super::{founding::Founding, notes::Note};
use base::{
    probe::{Flaw, Mutant, flawed, planted},
    record::Version,
    shards::{Layout, Slots},
};
use data::store::strong::{ImageId, Savepoint, Tables};
use raft::{Index, Payload, Position, Raft, Term};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Applied {
    /// The last committed entry that the tables have, and their state after it.
    committed: Position,
    savepoint: Savepoint,
    /// The same for each later entry that they have.
    open: VecDeque<(Position, Savepoint)>,
    /// The term for which the tables are a leader's.
    leads: Option<Term>,
    pub(super) founding: Founding,
    /// How many committed changes no checkpoint has.
    pub(super) unsaved: u64,
}

/// An entry whose changes can't be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unreadable(pub(super) Position);

impl Applied {
    /// The tables are a snapshot.
    pub(super) fn at(last: Position, tables: &Tables, founding: Founding) -> Self {
        Self { committed: last, savepoint: tables.savepoint(), founding, ..Self::default() }
    }

    pub(super) const fn committed(&self) -> Position {
        self.committed
    }

    /// All changes up to this version are committed.
    pub(super) const fn committed_version(&self) -> Version {
        self.savepoint.version
    }

    /// The versions of a leader are above this one.
    pub(super) const fn floor(&self, term: Term) -> Version {
        Version::from_bits((self.founding.version_base.saturating_add(term.0) as u128) << 64)
    }

    /// Makes the tables what the role and the commit index ask for. `on_note` gets the notes of each entry that is
    /// applied, at their places among its changes.
    pub(super) fn follow(
        &mut self,
        raft: &Raft,
        tables: &mut Tables,
        mut on_note: impl FnMut(&mut Tables, Position, Note<'_>),
    ) -> Result<(), Unreadable> {
        loop {
            let leads = raft.leads().filter(|_| self.founding.is_done());
            if self.leads != leads {
                self.undo(tables);
                self.leads = leads;
                tables.keep_undo(leads.is_some());
            }
            if self.last() >= if leads.is_some() { raft.last().index } else { raft.commit() } {
                break;
            }
            let index = self.last().next();
            let entry = raft.entry(index).expect("an entry stays until it is applied");
            let (at, was_done) = (Position { term: entry.term, index }, self.founding.is_done());
            let on_note = |tables: &mut Tables, note: &[u8]| match Note::decode(note) {
                Some(Note::Founding(founding)) => self.founding = founding,
                note => note.into_iter().for_each(|note| on_note(tables, at, note)),
            };
            // A large request takes effect with its last entry, which has the changes of all its pieces (L13).
            if let Payload::Data(changes) = &entry.payload
                && !tables.apply_all(changes.whole(), on_note)
            {
                return Err(Unreadable(at));
            }
            if let Payload::Piece(piece) = &entry.payload
                && flawed(Flaw::AppliesPiece)
            {
                tables.apply_all(piece.own(), |_, _| {});
            }
            if was_done {
                self.open.push_back((at, tables.savepoint()));
            } else {
                (self.committed, self.savepoint) = (at, tables.savepoint());
            }
        }
        while let Some(committed) = self.open.pop_front_if(|(at, _)| at.index <= raft.commit()) {
            self.unsaved += changes_between(self.savepoint.version, committed.1.version);
            (self.committed, self.savepoint) = committed;
        }
        tables.forget_undo(self.savepoint);
        Ok(())
    }

    /// The leader has made an entry of the changes since the last one.
    pub(super) fn on_proposed(&mut self, at: Position, tables: &Tables) {
        debug_assert!(at.index > self.last());
        self.open.push_back((at, tables.savepoint()));
    }

    /// Begins an image of what is committed. A leader takes the rest back for a moment, so that no image ever has to
    /// be given up.
    pub(super) fn begin_image(&mut self, raft: &Raft, tables: &mut Tables) -> ImageId {
        self.with_committed(raft, tables, Tables::begin_image)
    }

    /// The same for the keys of some slots. It returns the layout, which is no part of such an image.
    pub(super) fn begin_image_of(
        &mut self,
        slots: Slots,
        raft: &Raft,
        tables: &mut Tables,
    ) -> (ImageId, Option<Arc<Layout>>) {
        // Before the open entries are applied again, which hand the image the old records of their keys.
        self.with_committed(raft, tables, |tables| {
            let image = tables.begin_image();
            (image, tables.narrow_image(image, slots))
        })
    }

    fn with_committed<T>(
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
        self.open.back().map_or(self.committed.index, |(at, _)| at.index)
    }

    fn undo(&mut self, tables: &mut Tables) {
        if !std::mem::take(&mut self.open).is_empty() && !planted(Mutant::NoUndo) {
            tables.undo_to(self.savepoint);
        }
    }
}

/// The number of changes in an entry, by the versions before and after it. Each term counts them from its floor on.
const fn changes_between(before: Version, after: Version) -> u64 {
    let (before, after) = (before.to_bits(), after.to_bits());
    if before >> 64 == after >> 64 { after.saturating_sub(before) as u64 } else { after as u64 }
}

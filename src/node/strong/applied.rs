//! How far the tables are.
//!
//! A leader's tables are its whole log, committed or not, and it keeps the undo of what is not committed. A
//! follower's are what is committed (L2).

use std::collections::VecDeque;

use base::{
    probe::{Flaw, flawed},
    record::Version,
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
    /// The high half of a version is this plus the term of its leader, so versions leap when terms do (L12).
    pub(super) version_base: u64,
}

/// An entry whose changes can't be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unreadable(pub(super) Position);

impl Applied {
    /// The tables are a snapshot.
    pub(super) fn at(last: Position, tables: &Tables, version_base: u64) -> Self {
        Self { committed: last, savepoint: tables.savepoint(), version_base, ..Self::default() }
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
        Version::from_bits((self.version_base.saturating_add(term.0) as u128) << 64)
    }

    /// Makes the tables what the role and the commit index ask for. `on_note` gets the notes of each entry that is
    /// applied, at their places among its changes.
    pub(super) fn follow(
        &mut self,
        raft: &Raft,
        tables: &mut Tables,
        mut on_note: impl FnMut(&mut Tables, Position, &[u8]),
    ) -> Result<(), Unreadable> {
        if self.leads != raft.leads() {
            self.undo(tables);
            self.leads = raft.leads();
            tables.keep_undo(self.leads.is_some());
        }
        let last = if self.leads.is_some() { raft.last().index } else { raft.commit() };
        while self.last() < last {
            let index = self.last().next();
            let entry = raft.entry(index).expect("an entry stays until it is applied");
            let at = Position { term: entry.term, index };
            if let Payload::Data(changes) = &entry.payload
                && !tables.apply_all(changes, |tables, note| on_note(tables, at, note))
            {
                return Err(Unreadable(at));
            }
            self.open.push_back((at, tables.savepoint()));
        }
        while let Some(committed) = self.open.pop_front_if(|(at, _)| at.index <= raft.commit()) {
            (self.committed, self.savepoint) = committed;
        }
        tables.forget_undo(self.savepoint);
        Ok(())
    }

    /// The leader has made an entry of the changes since the last one.
    pub(super) fn on_proposed(&mut self, at: Position, tables: &Tables) {
        debug_assert_eq!(at.index, self.last().next());
        self.open.push_back((at, tables.savepoint()));
    }

    /// Begins an image of what is committed. A leader takes the rest back for a moment, so that no image ever has to
    /// be given up.
    pub(super) fn begin_image(&mut self, raft: &Raft, tables: &mut Tables) -> ImageId {
        self.undo(tables);
        let image = tables.begin_image();
        self.follow(raft, tables, |_, _, _| {}).expect("these entries were applied before");
        image
    }

    fn last(&self) -> Index {
        self.open.back().map_or(self.committed.index, |(at, _)| at.index)
    }

    fn undo(&mut self, tables: &mut Tables) {
        if !std::mem::take(&mut self.open).is_empty() && !flawed(Flaw::NoUndo) {
            tables.undo_to(self.savepoint);
        }
    }
}

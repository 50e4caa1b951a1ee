//! What a follower with a lease must know to answer a read at once (L26).

use data::store::strong::{InFlight, Tables};
use raft::{Index, Payload, Raft, Term};

/// A follower does not search more than this many bytes of unapplied entries. It asks for a read index instead.
const UNAPPLIED_SIZE_MAX: u64 = 16 * 1024 * 1024;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct LeasedReads {
    /// The changes of the entries up to `scanned` that are not applied, as the log had them in `term`.
    in_flight: InFlight,
    scanned: Index,
    term: Term,
}

impl LeasedReads {
    /// Returns the changes of the entries after `applied`, or `None` if no read can run before they are applied.
    pub(crate) fn in_flight(
        &mut self,
        raft: &Raft,
        applied: Index,
        tables: &Tables,
    ) -> Option<&InFlight> {
        let (last, term) = (raft.last(), raft.term());
        // Once the log ends in the current term, no entry is replaced until the next term.
        if last.term != term || raft.size_after(applied) > UNAPPLIED_SIZE_MAX {
            return None;
        }
        if self.term != term || self.scanned > last.index {
            *self = Self { term, ..Self::default() };
        }
        self.scanned = self.scanned.max(applied);
        while let Some(entry) = raft.entry(self.scanned.next()) {
            if let Payload::Data(changes) = &entry.payload {
                self.in_flight.add(changes.whole(), tables);
            }
            self.scanned = self.scanned.next();
        }
        (!self.in_flight.touches_all(tables)).then_some(&self.in_flight)
    }
}

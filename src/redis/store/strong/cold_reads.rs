//! What the lookups of cold values leave behind: the pages that they have borrowed, and a key that is to become hot.

use std::cell::{Cell, RefCell};

use super::{change::StrongDb, stored::Stored, stub::Stub};
use crate::spill::Reader;
use base::record::{Encoded, Record};

/// The record of one in this many cold reads by commands becomes hot. So a key that is read often soon is, and a pass
/// through all keys rewrites few of them.
const LOADED_ONE_IN: u32 = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct ColdReads {
    pub(super) reader: Reader,
    /// The most that the reader has held for a command.
    pub(super) peak: usize,
    count: Cell<u32>,
    wanted: RefCell<Option<(StrongDb, Vec<u8>)>>,
}

impl ColdReads {
    /// Returns the record that `current` stands for: itself, unless it is a stub.
    #[inline(always)]
    pub(super) fn record<'a>(
        &'a self,
        stored: &Stored,
        db: StrongDb,
        current: Encoded<'a>,
    ) -> Record<'a> {
        let record = current.record();
        match Stub::of(&record) {
            Some(stub) => self.borrow(stored, db, stub),
            None => record,
        }
    }

    #[cold]
    fn borrow(&self, stored: &Stored, db: StrongDb, stub: Stub) -> Record<'_> {
        let record = stored.database(db).borrow(stub, &self.reader).record();
        if self.reader.has_allowance() {
            self.count.set((self.count.get() + 1) % LOADED_ONE_IN);
            if self.count.get() == 0 {
                self.wanted.replace(Some((db, record.key.to_vec())));
            }
        }
        record
    }

    /// Removes and returns the key that is to become hot.
    pub(super) fn take_wanted(&mut self) -> Option<(StrongDb, Vec<u8>)> {
        self.wanted.get_mut().take()
    }

    #[inline(always)]
    pub(super) fn release(&mut self) {
        if self.reader.size() > 0 {
            self.free();
        }
    }

    #[cold]
    fn free(&mut self) {
        if self.reader.has_allowance() {
            self.peak = self.peak.max(self.reader.size());
        }
        self.reader.release();
    }
}

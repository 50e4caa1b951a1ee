//! What the lookups of cold values leave behind: the pages that they have borrowed, and a key that is to become hot.

use std::cell::{Cell, RefCell};

use super::{change::StrongDb, stored::Stored, stub::is_stub};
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
        stored: &'a Stored,
        db: StrongDb,
        current: Encoded<'a>,
    ) -> Record<'a> {
        // Only a slice comes back from the rare path, so that the usual one keeps the record in registers.
        let current = match is_stub(&current.record()) {
            true => Encoded::at_start_of(self.borrow(stored, db, current.bytes())),
            false => current,
        };
        current.record()
    }

    #[cold]
    fn borrow<'a>(&'a self, stored: &'a Stored, db: StrongDb, stub: &'a [u8]) -> &'a [u8] {
        let read = stored.database(db).with_value(Encoded::at_start_of(stub), &self.reader);
        if self.reader.has_allowance() {
            self.count.set((self.count.get() + 1) % LOADED_ONE_IN);
            if self.count.get() == 0 {
                self.wanted.replace(Some((db, read.key().to_vec())));
            }
        }
        read.bytes()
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

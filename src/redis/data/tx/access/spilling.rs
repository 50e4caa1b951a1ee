//! Runs a command on tables that spill: limits what it reads from the scratch file, and charges for the wait.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::{Tx, outcome::TURN_KEYS};
use crate::{
    command::{CommandError, spec::Function},
    store::spill::{Allowance, Exhausted},
};
use base::{
    meter::Exceeded,
    probe::{Mutant, planted},
    proto::{Args, reply::ReplyWriter},
};

/// A turn starts no more requests once it has waited this long for the file (D7).
const TURN_WAIT_NANOS: u64 = 5_000_000;
const NANOS_PER_MS: u64 = 1_000_000;

impl Tx<'_> {
    /// Calls `function`. If its reader unwinds, the request has exceeded its meter, and will be undone (D6). That is
    /// safe because the reader is used only while the tables are borrowed immutably. Lua's frames lie outside this
    /// call, and changes and searches have readers of their own.
    #[inline(never)]
    pub(super) fn call_spilling<'r>(
        &mut self,
        function: Function,
        args: Args<'r>,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), CommandError<'r>> {
        let Some(file) = self.tables.spill_file() else { return function(self, args, reply) };
        let (db, time_max, start) = (self.db, self.options.limits.time_max, file.waited_nanos());
        let allowance = Allowance {
            size_max: (self.meter.size_left() / 2).max(file.sizes.reader_size_min),
            waited_nanos_max: start.saturating_add(time_max.0.saturating_mul(NANOS_PER_MS)),
        };
        self.tables
            .keys
            .set_allowance(Some(allowance).filter(|_| !planted(Mutant::ReaderIsUnmetered)));
        let outcome = catch_unwind(AssertUnwindSafe(|| function(self, args, reply)));
        self.tables.keys.set_allowance(None);
        let outcome = outcome.unwrap_or_else(|cause| {
            self.db = db;
            Err(CommandError::Exceeded(match cause.downcast_ref() {
                Some(Exhausted::Size) => self.meter.too_large(),
                Some(Exhausted::Time) => Exceeded::Time(time_max),
                None => resume_unwind(cause),
            }))
        });
        self.tables.balance();
        let waited = self.tables.spill_file().map_or(0, |file| file.waited_nanos() - start);
        if waited > 0 && !planted(Mutant::ReadsAreFree) {
            let keys = u128::from(waited) * TURN_KEYS as u128 / u128::from(TURN_WAIT_NANOS);
            self.outcome.charge(keys as usize, 0);
        }
        outcome
    }
}

//! What a query does if its index is behind the keys.
//!
//! It works on the index for a slice, and then waits while other requests run. A transaction or script is undone for
//! that, and runs again. It can't wait for an index that it has created or put behind itself, because the undo would
//! remove the cause. It finishes that work at once, under its meter.
//!
//! A follower whose index has failed passes the request on to the leader, if another member has the index.
//!
//! Paused searches keep their index from being updated. A request that can't pause runs them to their ends.

use super::indexing::{Preparation, prepare};
use crate::{
    command::{
        error::CommandError::Fixed,
        parse::{Checked, word},
        spec::Spec,
    },
    tx::{EXCEEDS_MEMORY, Tx},
};
use base::{
    probe::{Mutant, planted},
    proto::Args,
};
use search::Progress;
use store::strong::{LocalIndex, Pace, Slice, Tables};

/// The slices that a follower's request gets at the leader, where it can't wait: less than a tenth of a second.
const FORWARDED_SLICES: usize = 32;
const FAILED: &str = "OOM the index does not fit into max-memory or max-process-memory at this node. Raise the limit \
    or delete keys, and it is built again; or drop it with FT.DROPINDEX";

/// Whether a request needs an index that is behind the keys of this node.
pub(crate) fn must_wait(tables: &Tables, called: &Spec, args: Args<'_>) -> bool {
    // FT.INFO reports that an index is being built.
    let waits = |index: &LocalIndex| match called.name {
        "ft.info" => index.is_frozen(),
        _ => index.is_behind() && !tables.indexes.forwards(index),
    };
    called.reads_index()
        && !planted(Mutant::SearchesPartialIndex)
        && tables.indexes.get(word(args, 1)).is_some_and(waits)
}

/// Whether the running request can wait for a search. A transaction, a script and a follower's request can't.
pub(super) const fn can_pause(tx: &Tx<'_>) -> bool {
    tx.request.nesting.is_none() && !tx.options.is_forwarded
}

pub(super) fn search_slice(tx: &Tx<'_>) -> Slice {
    let (steps, size_left) = (Pace::search_steps(tx.options.index_slice), tx.meter.size_left());
    Slice { steps, clock: tx.options.clock, size_left }
}

/// Brings the index of a query up to date, if there is one. Returns false if the request has to wait, or
/// needs the leader.
pub(super) fn catch_up(tx: &mut Tx<'_>, called: &Spec, args: Args<'_>) -> Checked<'static, bool> {
    let name = word(args, 1);
    tx.follow_definitions();
    let indexes = &tx.peek_tables().indexes;
    let index = indexes.get(name);
    if called.name != "ft.info" && index.is_some_and(|index| indexes.forwards(index)) {
        if tx.options.leads() || tx.options.is_repeated {
            return Err(Fixed(FAILED));
        }
        tx.stop();
        return Ok(false);
    }
    let state = index.map(|index| (index.number, index.is_behind()));
    match state.zip(tx.request.nesting.as_ref().map(|nesting| nesting.first_own_index)) {
        Some(((number, is_behind), first_own)) if number >= first_own || !is_behind => {
            finish(tx, name)?
        }
        _ => run_slice(tx, name),
    }
    let tables = tx.peek_tables();
    if called.name != "ft.info" && tables.indexes.get(name).is_some_and(LocalIndex::has_failed) {
        return Err(Fixed(FAILED));
    }
    let waits = must_wait(tables, called, args);
    if waits {
        tx.request.await_index(None);
        tx.outcome.end_turn();
    }
    Ok(!waits)
}

/// Works on an index for about as long as a turn would.
pub(super) fn run_slice(tx: &mut Tx<'_>, name: &[u8]) {
    let slices = if tx.options.is_forwarded { FORWARDED_SLICES } else { 1 };
    let (_, steps) = work_on(tx, name, slices, false);
    tx.outcome.charge(0, steps);
}

fn finish(tx: &mut Tx<'_>, name: &[u8]) -> Checked<'static, ()> {
    loop {
        let (progress, steps) = work_on(tx, name, 1, true);
        tx.outcome.charge(0, steps);
        // A slice may only have freed memory, which takes no steps.
        tx.meter.spend(steps + 1)?;
        match progress {
            Progress::Done => return Ok(()),
            Progress::OutOfMemory => return Err(tx.refuse(EXCEEDS_MEMORY).into()),
            Progress::Paused => {}
        }
    }
}

fn work_on(tx: &mut Tx<'_>, name: &[u8], slices: usize, skips_rest: bool) -> (Progress, usize) {
    let (wall_ms, slice) = (tx.options.wall_ms, tx.options.index_slice);
    let preparation = Preparation { wall_ms, slice, slices, skips_rest };
    let (of_searches, can_pause) = (search_slice(tx), can_pause(tx));
    tx.update_indexes(|tables, indexes| {
        let Some(at) = indexes.position_of(name) else { return (Progress::Done, 0) };
        let outcome = prepare(tables, indexes, at, preparation);
        if can_pause || outcome.0 == Progress::Done || !indexes.all[at].contents.is_shared() {
            return outcome;
        }
        indexes.searches.finish(&tables.keys, &indexes.all[at].contents, of_searches);
        indexes.on_ending();
        prepare(tables, indexes, at, preparation)
    })
}

//! Finds the documents of an index, for FT.DROPINDEX with DD.
//!
//! That request must get through whatever state the index is in. So it waits for no index, and scans the keys if the
//! index is not ready.
//!
//! With many documents it deletes them in slices, if it may block. The cursor of its scan is then the state of the
//! blocked command. A cursor is valid at only one node, so the state that the client's node keeps is empty.

use super::{
    documents::{kind_of, look_up, read},
    indexing::scan_page,
    waiting,
};
use crate::{command::parse::Checked, tx::Tx};
use base::{
    meter::Meter,
    probe::{Mutant, planted},
    record::fields::{Body, Fields},
};
use search::{Definition, Work};
use store::{
    PageCursor,
    spill::Reader,
    strong::{IndexState, Kind, LocalIndex, Pace, Scan, StrongDb, Tables},
};

/// The check of a document may take this many bytes however little memory is left, because it serves a deletion.
const SCRATCH_MIN: usize = 1 << 20;
/// An index is dropped at once if it has at most one document for this many bytes of `Limits::index_slice`.
const BYTES_PER_DOCUMENT: usize = 8;

/// The documents that one run of the request deletes.
pub(super) struct Members {
    pub(super) keys: Vec<Vec<u8>>,
    /// The state with which the request has to run again, unless these are all.
    pub(super) rest: Option<Vec<u8>>,
}

/// Returns the keys of the documents. Those that have expired by this node's clock are among them, because a node with
/// a slower clock still has them until the expiry is logged.
pub(super) fn find(tx: &mut Tx<'_>, definition: &Definition) -> Checked<'static, Members> {
    waiting::run_slice(tx, definition.name());
    let is_sliced = tx.may_block() && tx.shown_slots().is_none();
    let at_once_max =
        if is_sliced { tx.options.index_slice / BYTES_PER_DOCUMENT } else { usize::MAX };
    let index = ready(tx.peek_tables(), definition);
    let mut members = match index.filter(|index| index.contents.document_count() <= at_once_max) {
        Some(index) => Members { keys: listed(index, tx.peek_tables()), rest: None },
        None => scanned(tx, definition, is_sliced)?,
    };
    if let Some(slots) = tx.shown_slots() {
        members.keys.retain(|key| slots.contains(tx.peek_tables().keys.key(key).slot.0));
    }
    Ok(members)
}

fn ready<'t>(tables: &'t Tables, definition: &Definition) -> Option<&'t LocalIndex> {
    tables.indexes.get(definition.name()).filter(|index| matches!(index.state, IndexState::Ready))
}

fn listed(index: &LocalIndex, tables: &Tables) -> Vec<Vec<u8>> {
    let expired = index.expired.iter().filter(|key| has_expired(index, tables, key));
    index.contents.keys().chain(expired.map(|key| &key[..])).map(<[u8]>::to_vec).collect()
}

fn has_expired(index: &LocalIndex, tables: &Tables, key: &[u8]) -> bool {
    let (kind, reader) = (kind_of(index.definition()), &Reader::default());
    let Some(whole) = look_up(tables, key, reader) else { return false };
    let (paths, mut is_visible) = (|| index.definition().paths(), false);
    read(whole, kind, index.updated_ms, (&paths, &Meter::unlimited()), &mut |_| is_visible = true);
    Kind::of(&whole.record) == Some(kind) && !is_visible
}

/// Scans all keys, or those of the next slice.
fn scanned(tx: &Tx<'_>, definition: &Definition, is_sliced: bool) -> Checked<'static, Members> {
    let index = tx.peek_tables().indexes.get(definition.name());
    let (number, removal_steps) =
        index.map_or((0, 0), |index| (index.number, index.contents.removal_steps()));
    let next = tx.options.block_state.and_then(|state| decode(state, number)).unwrap_or_default();
    let (mut scan, mut keys) =
        (Scan { next: Some(next), found: Vec::new(), passed: 0 }, Vec::new());
    let mut work = Pace::slice(tx.options.index_slice);
    while let Some(next) = scan.next {
        if work.is_spent() && is_sliced {
            return Ok(match tx.options.block_state {
                Some(_) => Members { keys, rest: Some(encode(number, next)) },
                None => Members { keys: Vec::new(), rest: Some(Vec::new()) },
            });
        } else if work.is_spent() {
            work = Pace::slice(tx.options.index_slice);
        }
        let steps = work.total();
        scan_page(tx.peek_tables(), definition, &mut scan, &mut work, removal_steps);
        tx.meter.spend(work.total() - steps)?;
        for key in scan.found.drain(..) {
            if is_member(tx, definition, &key)? {
                keys.push(key.to_vec());
            }
        }
    }
    Ok(Members { keys, rest: None })
}

/// Unless the index is ready, the fields of a document are checked only with the steps that an ordinary schema needs,
/// because costly paths may be why the index is dropped.
fn is_member(tx: &Tx<'_>, definition: &Definition, key: &[u8]) -> Checked<'static, bool> {
    let tables = tx.peek_tables();
    if let Some(index) = ready(tables, definition) {
        let is_expired = || index.expired.contains(key) && has_expired(index, tables, key);
        return Ok(index.contents.contains(key) || is_expired());
    }
    let reader = &Reader::default();
    let Some(whole) = look_up(tables, key, reader) else { return Ok(false) };
    let size = tables.keys.header_of(StrongDb::FIRST, key).map_or(0, |it| it.stored_size());
    let steps = Pace::earned_by(size as usize);
    let (mut work, mut is_member) = (Work::new(steps, steps), Some(true));
    work.set_scratch_max(tx.meter.size_left().max(SCRATCH_MIN));
    let (wall_ms, paths) = (tx.options.wall_ms, || definition.paths());
    read(whole, kind_of(definition), wall_ms, (&paths, &Meter::unlimited()), &mut |document| {
        is_member = search::is_in_index(definition, key, document, &mut work);
    });
    tx.meter.spend(work.total())?;
    Ok(is_member.ok_or_else(|| tx.meter.exceed(tx.meter.too_large()))?)
}

fn encode(index_number: u64, (slot, cursor): (u32, PageCursor)) -> Vec<u8> {
    let (mut state, (layout, next)) = (Vec::new(), cursor.to_pair());
    Body::of(&mut state).u64(index_number).u32(slot).u64(layout).u64(next);
    state
}

/// Returns `None` for the cursor of an earlier index with the same name, which may have passed documents of this one.
fn decode(state: &[u8], index_number: u64) -> Option<(u32, PageCursor)> {
    let mut fields = Fields::of(state);
    if fields.u64()? != index_number && !planted(Mutant::DropKeepsCursor) {
        return None;
    }
    Some((fields.u32()?, PageCursor::from_pair((fields.u64()?, fields.u64()?))))
}

//! Finds the documents of an index, for FT.DROPINDEX with DD.
//!
//! That request must get through whatever state the index is in. So it waits for no index, and scans the keys if the
//! index is not ready.

use super::{
    documents::{kind_of, read},
    indexing::scan_page,
    waiting,
};
use crate::{command::parse::Checked, tx::Tx};
use search::{Definition, Work};
use store::{
    PageCursor,
    strong::{IndexState, Kind, LocalIndex, Pace, Scan, StrongDb, Tables, stored_size},
};

/// The check of a document may take this many bytes however little memory is left, because it serves a deletion.
const SCRATCH_MIN: usize = 1 << 20;

/// Returns the keys of the documents. Those that have expired by this node's clock are among them, because a node with
/// a slower clock still has them until the expiry is logged.
pub(super) fn keys_of(tx: &mut Tx<'_>, definition: &Definition) -> Checked<'static, Vec<Vec<u8>>> {
    waiting::run_slice(tx, definition.name());
    let index = tx.peek_tables().indexes().get(definition.name());
    let mut keys = match index.filter(|index| matches!(index.state, IndexState::Ready)) {
        Some(index) => listed(index, tx.peek_tables()),
        None => scanned(tx, definition)?,
    };
    if let Some(slots) = tx.shown_slots() {
        keys.retain(|key| slots.contains(tx.peek_tables().key(key).slot.0));
    }
    Ok(keys)
}

fn listed(index: &LocalIndex, tables: &Tables) -> Vec<Vec<u8>> {
    let kind = kind_of(index.definition());
    let mut keys = Vec::from_iter(index.contents.keys().map(<[u8]>::to_vec));
    for key in &index.expired {
        let Some(record) = tables.get(StrongDb::FIRST, key) else { continue };
        let mut is_visible = false;
        read(tables, record, kind, index.updated_ms, &mut |_| is_visible = true);
        if Kind::of(&record) == Some(kind) && !is_visible {
            keys.push(key.to_vec());
        }
    }
    keys
}

/// The fields of a document are checked only with the steps that an ordinary schema needs, because costly paths may be
/// why the index is dropped.
fn scanned(tx: &mut Tx<'_>, definition: &Definition) -> Checked<'static, Vec<Vec<u8>>> {
    let mut scan = Scan { next: Some((0, PageCursor::default())), found: Vec::new() };
    let mut keys = Vec::new();
    while scan.next.is_some() {
        let mut work = Pace::slice(tx.index_slice);
        scan_page(tx.peek_tables(), definition, &mut scan, &mut work);
        tx.meter.spend(work.total())?;
        for key in scan.found.drain(..) {
            let tables = tx.peek_tables();
            let Some(record) = tables.get(StrongDb::FIRST, &key) else { continue };
            let steps = Pace::earned_by(stored_size(&record) as usize);
            let (mut work, mut is_member) = (Work::new(steps, steps), Some(true));
            work.set_scratch_max(tx.meter.size_left().max(SCRATCH_MIN));
            read(tables, record, kind_of(definition), tx.wall_ms, &mut |document| {
                is_member = search::is_in_index(definition, &key, document, &mut work);
            });
            match is_member {
                Some(true) => keys.push(key.to_vec()),
                Some(false) => {}
                None => _ = tx.meter.exceed(tx.meter.too_large()),
            }
            tx.meter.spend(work.total())?;
        }
    }
    Ok(keys)
}

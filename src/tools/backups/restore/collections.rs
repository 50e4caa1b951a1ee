//! Assembles the changes in a verified snapshot into complete keys, for `restore --to`.
//!
//! Only one large collection is held at a time. It is complete when the next one begins or the snapshot ends. A list
//! or stream that outgrows the memory for that is spilled to a temporary file.

use std::{env, io::BufReader};

use base::record::Record;
use client::loader::{Destination, Parted};
use data::{
    command::value_of,
    rdb::Value,
    store::strong::{Change, Tables, is_empty_collection},
};
use tool::Failure;

use crate::large_key::{KeyFile, Spilling, WHOLE_SIZE_MAX, is_large, read_in_parts};

/// A callback that receives a key's database, its record and, for a collection, its value.
type Visit<'a> = dyn FnMut(Destination, Record<'_>, Option<Parted<'_>>) -> Result<(), Failure> + 'a;

/// The keys being assembled. Each of the two tables holds at most one key.
pub(super) struct KeyAssembler {
    large: Tables,
    small: Tables,
    spilling: Spilling,
}

impl KeyAssembler {
    pub(super) fn new() -> Self {
        Self { large: Tables::new(1, 0), small: Tables::new(1, 0), spilling: Spilling::default() }
    }

    pub(super) fn take(
        &mut self,
        change: Change<'_>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Failure> {
        match change {
            Change::Put { db, record } if !record.is_collection => {
                return visit(Destination::Numbered(db.number()), record, None);
            }
            Change::Put { record, .. } if is_empty_collection(&record) => self.end_large(visit)?,
            Change::Put { .. } => {
                self.small.apply_at(change, None);
                return drain(&mut self.small, visit);
            }
            Change::Library { .. } => return Ok(()),
            _ => {}
        }
        self.large.apply_at(change, None);
        self.spilling.balance(&mut self.large, &env::temp_dir(), WHOLE_SIZE_MAX);
        Ok(())
    }

    pub(super) fn end_large(&mut self, visit: &mut Visit<'_>) -> Result<(), Failure> {
        drain(&mut self.large, visit)
    }
}

fn drain(tables: &mut Tables, visit: &mut Visit<'_>) -> Result<(), Failure> {
    let Some((db, record)) = tables.keys.records().next() else { return Ok(()) };
    let stored = tables.keys.collection_of(db, record.key);
    let has_content = |value: &Value| value.count() > 0 || matches!(value, Value::Stream(_));
    let (parts, value) = if stored.is_some_and(is_large) {
        let (parts, last) =
            read_in_parts(&mut BufReader::new(KeyFile::new(tables.keys.whole(db, record))))?;
        (Some(parts), Some(last))
    } else {
        (
            None,
            stored.filter(|stored| !stored.elements.is_empty()).map(value_of).filter(has_content),
        )
    };
    match &value {
        Some(last) => visit(
            Destination::Numbered(db.number()),
            record,
            Some(Parted { earlier: parts.as_ref(), last }),
        )?,
        // All elements of the collection were lost in a repair, or all fields of the hash had expired.
        None => visit(Destination::Numbered(db.number()), Record { value: None, ..record }, None)?,
    }
    let (key, version) = (record.key.to_vec(), record.version);
    tables.apply_at(Change::Delete { db, version, key: &key }, None);
    while !tables.old_values.garbage.is_empty() {
        tables.old_values.garbage.free_some();
    }
    Ok(())
}

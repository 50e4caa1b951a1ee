//! Brings the search indexes up to date with the keys of database 0.

use std::num::NonZeroU64;

use crate::command::types::{hashes, json::with_document};
use base::record::Record;
use search::{Definition, Document, HashFields};
use store::{
    PageCursor,
    strong::{Collection, Kind, LocalIndex, StrongDb, Tables, deadline_of, stored_size},
};

/// The cost of passing a key in a scan, in bytes of documents that could be indexed in that time.
const KEY_COST: usize = 8;
/// The cost of indexing a document besides its size, in the same unit.
const DOCUMENT_COST: usize = 128;

/// Indexes all changed keys, so that the indexes keep up with any rate of writes, and about `slice` bytes of the
/// documents that new indexes have yet to scan. Returns whether the next turn should follow at once.
#[inline]
pub fn run_turn(tables: &mut Tables, wall_ms: u64, slice: usize) -> bool {
    if !tables.cursors.is_empty() {
        tables.cursors.expire(wall_ms);
    }
    tables.indexes().has_work() && update_all(tables, wall_ms, slice)
}

fn update_all(tables: &mut Tables, wall_ms: u64, mut budget: usize) -> bool {
    let mut wants_turn = false;
    tables.update_indexes(|tables, indexes| {
        wants_turn = indexes.free_some();
        for index in indexes.iter_mut() {
            wants_turn |= index.scan.is_some();
            update(index, tables, wall_ms, &mut budget);
        }
    });
    wants_turn
}

/// Makes an index show the keys as they are at `wall_ms`, unless its scan needs more than `budget`.
pub(super) fn prepare(index: &mut LocalIndex, tables: &Tables, wall_ms: u64, mut budget: usize) {
    index.changed.extend(index.contents.due(wall_ms));
    update(index, tables, wall_ms, &mut budget);
}

/// Returns the documents that had expired at the last update of an index, but are still stored.
pub(super) fn expired_documents<'a>(index: &'a LocalIndex, tables: &Tables) -> Vec<&'a [u8]> {
    let kind = kind_of(index.contents.definition());
    let mut keys = Vec::new();
    for key in &index.expired {
        let Some(record) = tables.get(StrongDb::FIRST, key) else { continue };
        let mut is_visible = false;
        read(tables, record, kind, index.updated_ms, &mut |_| is_visible = true);
        if Kind::of(&record) == Some(kind) && !is_visible {
            keys.push(&key[..]);
        }
    }
    keys
}

fn update(index: &mut LocalIndex, tables: &Tables, wall_ms: u64, budget: &mut usize) {
    // A clock that was set back makes expired keys visible again.
    if wall_ms < index.updated_ms {
        index.changed.append(&mut index.expired);
    }
    index.updated_ms = wall_ms;
    scan(index, tables, budget);
    for key in std::mem::take(&mut index.changed) {
        let record = tables.get(StrongDb::FIRST, &key);
        let due_ms =
            record.and_then(|it| it.expires_at_ms.into_iter().chain(deadline_of(&it)).min());
        let mut is_indexed = false;
        if let Some(record) = record {
            read(tables, record, kind_of(index.contents.definition()), wall_ms, &mut |document| {
                index.contents.put(&key, document, due_ms.map(|due| due.max(wall_ms + 1)));
                is_indexed = true;
            });
        }
        if !is_indexed {
            index.contents.remove(&key);
        }
        if due_ms.is_some_and(|due| due <= wall_ms) {
            index.expired.insert(key);
        } else {
            index.expired.remove(&key);
        }
    }
}

/// Marks the next existing documents as changed.
fn scan(index: &mut LocalIndex, tables: &Tables, budget: &mut usize) {
    let definition = index.contents.definition();
    while *budget > 0
        && let Some((slot, cursor)) = index.scan
    {
        let rest = tables.page(StrongDb::FIRST, slot, cursor, |record| {
            let mut cost = KEY_COST;
            if Kind::of(&record) == Some(kind_of(definition)) && definition.covers(record.key) {
                index.changed.insert(record.key.into());
                cost += DOCUMENT_COST + stored_size(&record) as usize;
            }
            *budget = budget.saturating_sub(cost);
            *budget > 0
        });
        index.scan = match rest {
            Some(cursor) => Some((slot, cursor)),
            None => tables
                .occupied_slot(StrongDb::FIRST, slot + 1)
                .map(|next| (next, PageCursor::default())),
        };
    }
}

pub(super) fn kind_of(definition: &Definition) -> Kind {
    if definition.is_on_json() { Kind::Json } else { Kind::Hash }
}

/// Passes a record to `visit` if it is a document of this kind at `wall_ms`. Expired fields are left out.
pub(super) fn read(
    tables: &Tables,
    record: Record<'_>,
    kind: Kind,
    wall_ms: u64,
    visit: &mut dyn FnMut(Document<'_>),
) {
    let Some(mut collection) = tables.whole(StrongDb::FIRST, record).collection else { return };
    if collection.head.kind != kind || record.visible(wall_ms).is_none() {
        return;
    }
    if kind == Kind::Json {
        return with_document(collection, |root| visit(Document::Json(root)));
    }
    if collection.head.deadline.is_some_and(|deadline| deadline.get() <= wall_ms) {
        collection.head.deadline = NonZeroU64::new(wall_ms + 1);
    }
    if !hashes::is_empty(collection) {
        visit(Document::Hash(&Hash(collection)));
    }
}

struct Hash<'a>(Collection<'a>);

impl HashFields for Hash<'_> {
    fn get(&self, name: &[u8]) -> Option<&[u8]> {
        hashes::field(self.0, name)
    }

    fn for_each(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        hashes::fields(self.0).for_each(|field| visit(field.name, field.value));
    }
}

//! Reads the keys of database 0 as the documents of an index.

use std::num::NonZeroU64;

use crate::command::types::{hashes, json::with_document};
use base::meter::Meter;
use search::{Definition, Document, HashFields, Paths};
use store::{
    spill::Reader,
    strong::{Collection, Kind, StrongDb, Tables, WholeKey, deadline_of},
};

pub(super) fn kind_of(definition: &Definition) -> Kind {
    if definition.is_on_json() { Kind::Json } else { Kind::Hash }
}

/// Looks up a key of database 0. Indexes pass many keys, so each gets a reader of its own.
pub(super) fn look_up<'a>(
    tables: &'a Tables,
    key: &[u8],
    reader: &'a Reader,
) -> Option<WholeKey<'a>> {
    tables.keys.read(StrongDb::FIRST, tables.keys.key(key), reader)
}

/// Passes a key to `visit` if it is a document of this kind at `wall_ms`. Expired fields are left out. Of a
/// large JSON document, what `paths` need is copied, and charged to `meter` meanwhile.
pub(super) fn read(
    WholeKey { record, collection, .. }: WholeKey<'_>,
    kind: Kind,
    wall_ms: u64,
    (paths, meter): (Paths<'_>, &Meter),
    visit: &mut dyn FnMut(Document<'_>),
) {
    let Some(collection) = collection else { return };
    if collection.head.kind != kind || record.visible(wall_ms).is_none() {
        return;
    }
    if kind == Kind::Json {
        let paths = if collection.elements.len() > 1 { paths() } else { Vec::new() };
        return with_document(collection, &paths, meter, |root| visit(Document::Json(root)));
    }
    let hash = without_expired_fields(collection, wall_ms);
    if !hashes::is_empty(hash) {
        visit(Document::Hash(&Hash(hash)));
    }
}

/// Returns the first time after `wall_ms` at which a key or one of its fields may expire.
pub(super) fn next_expiry(
    WholeKey { record, collection, .. }: WholeKey<'_>,
    wall_ms: u64,
) -> Option<u64> {
    record.visible(wall_ms)?;
    let of_fields = match deadline_of(&record).filter(|_| Kind::of(&record) == Some(Kind::Hash)) {
        // The leader has not logged the next deadline yet.
        Some(deadline) if deadline <= wall_ms => {
            let fields = hashes::fields(without_expired_fields(collection?, wall_ms));
            fields.filter_map(|field| field.expires_at_ms).min()
        }
        deadline => deadline,
    };
    record.expires_at_ms.into_iter().chain(of_fields).min()
}

fn without_expired_fields(mut hash: Collection<'_>, wall_ms: u64) -> Collection<'_> {
    if hash.head.deadline.is_some_and(|deadline| deadline.get() <= wall_ms) {
        hash.head.deadline = NonZeroU64::new(wall_ms + 1);
    }
    hash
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

//! Keys that clients have written since the incident, and that may therefore lack their old content.
//!
//! After a flush, SADD, RPUSH or INCR begin with an empty key. The log has only their effect, so it can't tell them
//! from a write that was meant to replace the key. The tool therefore merges nothing: it names these keys, and prints
//! the command that gets their old values. It fails for a value that clients add to, such as a collection or a counter.
//! It only warns of other strings, which are usually replaced whole, and then lack nothing.

use std::collections::HashMap;

use client::loader::is_incomplete_name;
use data::{
    command::value_of,
    rdb::{self, Value},
    store::strong::{Change, StrongDb, Tables},
};
use node::backup::CommittedEntry;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::window::{KeyId, Window};

#[derive(Default)]
pub(super) struct Rewritten(HashMap<KeyId, Old>);

struct Old {
    /// A digest of the old value, until the key's first write since the incident has been seen.
    digest: Option<u64>,
    is_cumulative: bool,
}

impl Rewritten {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn has(&self, db: StrongDb, key: &[u8]) -> bool {
        self.0.contains_key(&KeyId::of(db, key))
    }

    pub(super) fn add(&mut self, db: StrongDb, key: &[u8], old: Option<&Value>) {
        let is_cumulative = old.is_none_or(is_cumulative);
        self.0.insert(KeyId::of(db, key), Old { digest: old.map(digest), is_cumulative });
    }

    pub(super) fn has_cumulative(&self) -> bool {
        self.0.values().any(|old| old.is_cumulative)
    }

    /// Forgets the keys that this entry gives their old values, as an earlier undo does. What clients have done to them
    /// afterwards is based on those values. `tables` is empty before and after.
    pub(super) fn follow(
        &mut self,
        entry: &CommittedEntry<'_>,
        window: Option<&Window>,
        tables: &mut Tables,
    ) {
        let (mut created, mut previous) = (HashMap::new(), None);
        for change in entry.changes() {
            let Some((db, key)) = change.key() else { continue };
            let id = KeyId::of(db, key);
            let is_removal = matches!(change, Change::Delete { .. });
            // A large value is written under a temporary name, and renamed.
            if let Some(restored) =
                previous.take().filter(|_| is_removal && is_incomplete_name(key))
            {
                self.0.remove(&restored);
            }
            if is_removal || window.is_some_and(|it| !it.is_over(id, entry.stamp.index)) {
                continue;
            }
            let old = self.0.get_mut(&id).and_then(|old| old.digest.take());
            previous = old.map(|_| id);
            match (change, old) {
                (Change::Put { record, .. }, Some(old)) if record.is_collection => {
                    created.insert(id, (db, key, record.version, old));
                    tables.apply_at(change, None);
                }
                (Change::Put { record, .. }, Some(old))
                    if xxh3_64(record.value.unwrap_or_default()) == old =>
                {
                    self.0.remove(&id);
                }
                (Change::Edit { .. }, _) if created.contains_key(&id) => {
                    tables.apply_at(change, None)
                }
                _ => {}
            }
        }
        for (id, (db, key, version, old)) in created {
            if tables.keys.collection_of(db, key).is_some_and(|it| digest(&value_of(it)) == old) {
                self.0.remove(&id);
            }
            tables.apply_at(Change::Delete { db, version, key }, None);
        }
    }
}

/// Whether a set, hash or sorted set has all elements of `old`, as it does once the user has merged them.
pub(super) fn includes(present: &Value, old: &Value) -> bool {
    match (hashed_elements(present), hashed_elements(old)) {
        (Some(mut all), Some(wanted)) if present.kind() == old.kind() => {
            all.sort_unstable();
            wanted.iter().all(|element| all.binary_search(element).is_ok())
        }
        _ => false,
    }
}

/// Whether clients usually add to such a value: a collection, a counter or a HyperLogLog.
fn is_cumulative(value: &Value) -> bool {
    let Value::String(bytes) = value else { return true };
    let number = str::from_utf8(bytes).ok().and_then(|text| text.parse::<f64>().ok());
    number.is_some_and(f64::is_finite) || bytes.starts_with(b"HYLL")
}

fn digest(value: &Value) -> u64 {
    match (value, hashed_elements(value)) {
        (Value::String(bytes), _) => xxh3_64(bytes),
        (_, Some(elements)) => elements.into_iter().fold(0, u64::wrapping_add),
        (_, None) => xxh3_64(&rdb::dump(value)),
    }
}

/// Returns a hash of each element, with its value or score, if the type has no order of its own.
fn hashed_elements(value: &Value) -> Option<Vec<u64>> {
    Some(match value {
        Value::Set(members) => members.iter().map(xxh3_64).collect(),
        Value::Hash(fields, _) => {
            let pairs = fields.pairs(0..fields.len());
            pairs.map(|(field, value)| xxh3_64_with_seed(value, xxh3_64(field))).collect()
        }
        Value::SortedSet(members, scores) => {
            let pairs = members.iter().zip(scores);
            pairs.map(|(member, score)| xxh3_64_with_seed(member, score.to_bits())).collect()
        }
        Value::List(_) | Value::Module(_) | Value::Stream(_) | Value::String(_) => return None,
    })
}

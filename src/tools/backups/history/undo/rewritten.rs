//! Keys that clients have written since the incident, and that may therefore lack their old content.
//!
//! After a flush, SADD, RPUSH or INCR begin with an empty key. The log has only their effect, so it can't tell them from
//! a write that was meant to replace the key. The tool therefore merges nothing: it names these keys, prints the command
//! that gets their old values, and fails.

use std::collections::{BTreeMap, HashMap};

use client::{
    Value as Reply,
    loader::{Destination, is_incomplete_name},
};
use data::{
    command::value_of,
    rdb::{self, Value},
    store::strong::{Change, StrongDb, Tables},
};
use node::backup::{CommittedEntry, Point};
use tool::{
    Failure,
    output::{count, display_key, keys},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    Plan, Session,
    lost::walk_since,
    window::{KeyId, Window},
};
use crate::{
    history::{
        bursts::time_of,
        commands::{literal, matching, only, quoted},
        events::What,
        incidents::name_of,
    },
    points,
};

/// The most bytes of keys that a printed command names. Beyond that, it copies all keys of the event.
const NAMED_SIZE_MAX: usize = 1000;

/// The keys, each with a digest of its old value until its first write since the incident has been seen.
#[derive(Default)]
pub(super) struct Rewritten(HashMap<KeyId, Option<u64>>);

/// The rewritten keys of one database.
#[derive(Default)]
struct Named {
    count: usize,
    /// The first ones, up to `--limit` in all databases.
    keys: Vec<Vec<u8>>,
}

impl Rewritten {
    pub(super) fn add(&mut self, db: StrongDb, key: &[u8], old: Option<&Value>) {
        self.0.insert(KeyId::of(db, key), old.map(digest));
    }

    /// Forgets the keys that this entry gives their old values, as an earlier undo does. What clients have done to them
    /// afterwards is based on those values. `tables` is empty before and after.
    fn follow(&mut self, entry: &CommittedEntry<'_>, window: Option<&Window>, tables: &mut Tables) {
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
            previous = Some(id);
            let old = self.0.get_mut(&id).and_then(Option::take);
            match (change, old) {
                (Change::Put { record, .. }, Some(old)) if !record.is_collection => {
                    if xxh3_64(record.value.unwrap_or_default()) == old {
                        self.0.remove(&id);
                    }
                }
                (Change::Put { record, .. }, Some(old)) => {
                    created.insert(id, (db, key, record.version, old));
                    tables.apply_at(change, None);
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

impl Session<'_> {
    /// Returns the text that names the keys which may lack their old content, and the commands that get it.
    pub(super) fn describe_rewritten(
        &self,
        plan: &mut Plan<'_>,
        mut rewritten: Rewritten,
    ) -> Result<Option<String>, Failure> {
        if rewritten.0.is_empty() {
            return Ok(None);
        }
        let (first_ms, mut tables) = (time_of(plan.incident.first().stamp), Tables::new(1, 1));
        for (log, history) in self.histories().into_iter().enumerate() {
            walk_since((log, history), &plan.windows, first_ms, &mut |entry, window| {
                rewritten.follow(entry, window, &mut tables);
            })?;
        }
        let (total, mut room) = (rewritten.0.len(), self.flags.limit as usize);
        if total == 0 {
            return Ok(None);
        }
        // With --into-db, all keys come from one database.
        let origin = self.flags.into_db.and(plan.lost.databases.first().copied());
        let mut all = BTreeMap::<StrongDb, Named>::new();
        plan.lost.each(&mut |lost| {
            if rewritten.0.contains_key(&KeyId::of(lost.db, &lost.key)) {
                let named = all.entry(origin.unwrap_or(lost.db)).or_default();
                named.count += 1;
                named.keys.extend((room > 0).then_some(lost.key));
                room = room.saturating_sub(1);
            }
            Ok(())
        })?;
        let mut text = format!(
            "the old content of {} is not back, because clients have written to them since:",
            keys(total as u64)
        );
        for (db, named) in &all {
            let names = named
                .keys
                .iter()
                .map(|key| format!("\n  \"{}\" (db {})", display_key(key), db.number()));
            text.extend(names);
        }
        if total > self.flags.limit as usize {
            let more = count(total as u64 - u64::from(self.flags.limit));
            text += &format!("\n  and {more} more; --dry-run --limit {total} names all");
        }
        text += "\nA key that was added to, as by SADD or INCR, has only what was added. To copy the old values into an \
                 unused database, run this with your login:";
        let mut unused = self.unused_databases(plan)?.into_iter();
        for (db, named) in &all {
            let into =
                unused.next().map_or_else(|| "UNUSED".to_owned(), |db| db.number().to_string());
            text += &format!(
                "\n  {}{} --into-db {into} --yes",
                self.repetition(plan, named),
                only(*db)
            );
        }
        Ok(Some(text))
    }

    /// Returns the command that selects the same event again, and in it at least these keys.
    fn repetition(&self, plan: &Plan<'_>, named: &Named) -> String {
        let flags = self.flags;
        let mut text = format!("quorate undo {}", quoted(self.targets.to_string().as_bytes()));
        if flags.all {
            text += " --all";
        } else {
            text += &format!(" --event {}", name_of(plan.incident.parts[0], &self.shards));
        }
        for (flag, point) in [("since", flags.since), ("until", flags.until)] {
            text.extend(point.map(|point| match point {
                Point::Position(position) => format!(" --{flag} {}", points::position(position)),
                Point::Time(time_ms) => format!(" --{flag} {}", points::time(time_ms)),
            }));
        }
        if flags.changes {
            text += " --changes";
        }
        // Other events are found by their keys, so another selection may not have them.
        let is_flush = matches!(plan.incident.first().what, What::Flush { .. }) && !flags.changes;
        let size: usize = named.keys.iter().map(|key| key.len() + 1).sum();
        if is_flush && named.keys.len() == named.count && size <= NAMED_SIZE_MAX {
            text.extend(named.keys.iter().map(|key| matching(&literal(key))));
            return text;
        }
        text.extend(flags.patterns.iter().map(|pattern| matching(pattern.as_encoded_bytes())));
        for pattern in &flags.excluded {
            text += &format!(" --exclude={}", quoted(pattern.as_encoded_bytes()));
        }
        text
    }

    /// Returns the strong databases that are empty and have no part in the undo, the highest first.
    fn unused_databases(&self, plan: &Plan<'_>) -> Result<Vec<StrongDb>, Failure> {
        let (mut remote, mut unused) = (self.connect()?, Vec::new());
        for db in StrongDb::all().filter(|db| *db != StrongDb::FIRST) {
            if Destination::Numbered(db.number()).is_strong() == Some(true)
                && !plan.lost.databases.contains(&db)
                && self.flags.into_db != Some(db)
                && remote.ask(&["SELECT", &db.number().to_string()])?.is_ok()
                && remote.request(&["DBSIZE"])? == Reply::Integer(0)
            {
                unused.insert(0, db);
            }
        }
        Ok(unused)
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

//! Counts and names the keys of an undo by what becomes of them.
//!
//! The preview and the result have the same form. Keys are escaped.

use std::fmt;

use data::store::strong::StrongDb;
use serde_json::{Value as Json, json};
use tool::output::{count, display_key};

/// Number of keys that are named for the outcomes that need no attention.
const EXAMPLES_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Restored,
    /// The key has its old value, for example from an earlier run.
    AlreadyBack,
    Expired,
    /// The key was deleted during a mass deletion, but does not seem to be a part of it.
    Unrelated,
    /// A similar change before or after the incident has destroyed the key.
    Similar,
    WrittenSince,
    DeletedSince,
}

/// The names of the outcomes in JSON and in text, in their order.
const NAMES: [(&str, &str); 7] = [
    ("restored", "restored"),
    ("already_back", "already back"),
    ("expired", "expired since"),
    ("unrelated", "left: other deletions"),
    ("similar", "left: similar changes"),
    ("written_since", "left: written since"),
    ("deleted_since", "left: deleted since"),
];

#[derive(Clone)]
pub(super) struct Tallies {
    all: [Tally; NAMES.len()],
    /// Number of keys that are named for each reason to leave them.
    pub(super) named_max: usize,
}

#[derive(Clone, Default)]
struct Tally {
    keys: u64,
    named: Vec<(StrongDb, String)>,
}

impl Tallies {
    pub(super) fn new(named_max: usize) -> Self {
        Self { all: Default::default(), named_max }
    }

    pub(super) const fn of(&self, outcome: Outcome) -> u64 {
        self.all[outcome as usize].keys
    }

    pub(super) fn count(&mut self, outcome: Outcome, db: StrongDb, key: &[u8]) {
        let is_left = outcome as usize >= Outcome::Unrelated as usize;
        let tally = &mut self.all[outcome as usize];
        tally.keys += 1;
        if tally.named.len() < if is_left { self.named_max } else { EXAMPLES_MAX } {
            tally.named.push((db, display_key(key)));
        }
    }

    /// Takes the keys that a preview of undoing the similar changes would restore.
    pub(super) fn take_similar(&mut self, preview: &Self) {
        self.all[Outcome::Similar as usize] = preview.all[Outcome::Restored as usize].clone();
    }

    /// Corrects the outcome of a key that a client has written just before it was to be restored.
    pub(super) fn on_overtaken(&mut self, db: StrongDb, key: &[u8]) {
        let restored = &mut self.all[Outcome::Restored as usize];
        restored.keys -= 1;
        restored.named.retain(|named| *named != (db, display_key(key)));
        self.count(Outcome::WrittenSince, db, key);
    }

    pub(super) fn json(&self) -> Json {
        let mut report = json!({});
        for ((name, _), Tally { keys, named }) in NAMES.into_iter().zip(&self.all) {
            report[name] = json!(keys);
            report["keys"][name] =
                named.iter().map(|(db, key)| json!({ "db": db.number(), "key": key })).collect();
        }
        report
    }
}

impl fmt::Display for Tallies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, ((_, name), Tally { keys, named })) in NAMES.iter().zip(&self.all).enumerate() {
            if *keys == 0 && at != Outcome::Restored as usize {
                continue;
            }
            write!(f, "  {name:<21} {:>10}", count(*keys))?;
            for (db, key) in named {
                write!(f, "  \"{key}\"")?;
                if *db != StrongDb::FIRST {
                    write!(f, " (db {})", db.number())?;
                }
            }
            f.write_str(if *keys > named.len() as u64 { "  ...\n" } else { "\n" })?;
        }
        Ok(())
    }
}

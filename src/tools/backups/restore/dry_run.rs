//! `restore --dry-run`: counts what a restore would do to each database. It only reads.

use std::fmt::{self, Write as _};

use client::loader::{CHECKED_KEYS_MAX, Content, Loader};
use serde_json::{Value as Json, json};
use tool::{
    Failure, Progress,
    output::{count, display_key, keys},
};

use super::selection::{Route, Selection, State, filled};
use crate::backup::BackupFile;

/// Number of keys that are named for each outcome.
const EXAMPLES_MAX: usize = 3;

/// What would become of a key.
#[derive(Clone, Copy)]
enum Outcome {
    Created,
    Overwritten,
    /// The key exists, and `--missing-only` keeps it.
    Skipped,
    Expired,
    /// The key is a collection, and its destination holds only strings.
    Refused,
}

/// The names of the outcomes, in their order.
const OUTCOMES: [&str; 5] = ["created", "overwritten", "skipped", "expired", "refused"];

#[derive(Default)]
struct Tally {
    keys: u64,
    examples: Vec<String>,
}

/// The outcomes of one database.
struct Database {
    route: Route,
    tallies: [Tally; OUTCOMES.len()],
    /// The keys that the cluster has yet to be asked about.
    unchecked: Vec<Vec<u8>>,
}

/// The outcomes of all databases that have selected keys.
pub(super) struct Forecast(Vec<Database>);

impl Forecast {
    /// Compares the selected keys with those of the cluster. Without a `loader` the destination is a new directory or
    /// file, so no key exists.
    pub(super) fn make(
        backup: &BackupFile,
        (selection, routes): (&Selection, &[Route]),
        mut loader: Option<&mut Loader>,
    ) -> Result<Self, Failure> {
        let new = |route| Database { route, tallies: Default::default(), unchecked: Vec::new() };
        let mut all = Vec::from_iter(filled(routes).into_iter().map(new));
        let total = routes.iter().map(|route| route.keys).sum();
        let (mut progress, mut seen) = (Progress::new("comparing"), 0);
        selection.each_key(backup, routes, &mut |route, key, state| {
            let Some(db) = all.iter_mut().find(|db| db.route.from == route.from) else {
                return Ok(());
            };
            match (state, loader.as_deref_mut()) {
                (State::Flushed | State::Tombstone, _) => return Ok(()),
                (State::Expired, _) => db.count(Outcome::Expired, key),
                (State::Live(..), None) => db.count(Outcome::Created, key),
                (State::Live(Content::Collection(_), ..), Some(_)) if !route.to.is_strong() => {
                    db.count(Outcome::Refused, key);
                }
                (State::Live(..), Some(loader)) => {
                    db.unchecked.push(key.to_vec());
                    if db.unchecked.len() >= CHECKED_KEYS_MAX {
                        db.check(loader)?;
                    }
                }
            }
            seen += 1;
            progress.show(seen, total, || format!("{} of {} keys", count(seen), count(total)));
            Ok(())
        })?;
        if let Some(loader) = loader {
            all.iter_mut().try_for_each(|db| db.check(loader))?;
        }
        Ok(Self(all))
    }

    /// Describes the keys that the cluster would refuse.
    pub(super) fn refusals(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|Database { route, tallies, .. }| {
            let refused = tallies[Outcome::Refused as usize].keys;
            (refused > 0)
                .then(|| format!("database {} would refuse {}", route.to.number(), keys(refused)))
        })
    }

    pub(super) fn json(&self) -> Json {
        let database = |Database { route, tallies, .. }: &Database| {
            let mut told = json!({ "from": route.from.number(), "to": route.to.number() });
            for (name, Tally { keys, examples }) in OUTCOMES.into_iter().zip(tallies) {
                told[name] = json!(keys);
                told["examples"][name] = json!(examples);
            }
            told
        };
        self.0.iter().map(database).collect()
    }
}

impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Database { route, tallies, .. } in &self.0 {
            write!(f, "database {}", route.from.number())?;
            if route.to != route.from {
                write!(f, " into {}", route.to.number())?;
            }
            f.write_char('\n')?;
            for (at, (name, Tally { keys, examples })) in OUTCOMES.iter().zip(tallies).enumerate() {
                if *keys == 0 && at > Outcome::Skipped as usize {
                    continue;
                }
                write!(f, "  {name:<11} {:>11}", count(*keys))?;
                examples.iter().try_for_each(|key| write!(f, "  \"{key}\""))?;
                f.write_str(if *keys > examples.len() as u64 { "  ...\n" } else { "\n" })?;
            }
        }
        Ok(())
    }
}

impl Database {
    fn count(&mut self, outcome: Outcome, key: &[u8]) {
        let tally = &mut self.tallies[outcome as usize];
        tally.keys += 1;
        if tally.examples.len() < EXAMPLES_MAX {
            tally.examples.push(display_key(key));
        }
    }

    fn check(&mut self, loader: &mut Loader) -> Result<(), Failure> {
        let keys = std::mem::take(&mut self.unchecked);
        let keeps = loader.pipeline.keeps_existing;
        let existing = if keeps { Outcome::Skipped } else { Outcome::Overwritten };
        for (key, exists) in keys.iter().zip(loader.exist(self.route.to, &keys)?) {
            self.count(if exists { existing } else { Outcome::Created }, key);
        }
        Ok(())
    }
}

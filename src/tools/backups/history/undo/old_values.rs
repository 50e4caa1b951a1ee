//! Names the [rewritten](super::rewritten) keys, and the commands that copy their old values into unused databases.

use std::collections::BTreeMap;

use client::{Value as Reply, loader::Destination};
use data::store::strong::{StrongDb, Tables};
use node::backup::Point;
use tool::{
    Failure,
    output::{count, display_key, keys},
};

use super::{Plan, Session, lost::walk_since, rewritten::Rewritten};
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

/// The rewritten keys of one database.
#[derive(Default)]
struct Named {
    count: usize,
    /// The first ones, up to `--limit` in all databases.
    keys: Vec<Vec<u8>>,
}

impl Session<'_> {
    /// Returns the text that names the keys which may lack their old content, and the commands that get it.
    pub(super) fn describe_rewritten(
        &self,
        plan: &mut Plan<'_>,
        rewritten: &mut Rewritten,
    ) -> Result<Option<String>, Failure> {
        if rewritten.count() == 0 {
            return Ok(None);
        }
        let (first_ms, mut tables) = (time_of(plan.incident.first().stamp), Tables::new(1, 1));
        for (log, history) in self.histories().into_iter().enumerate() {
            walk_since((log, history), &plan.windows, first_ms, &mut |entry, window| {
                rewritten.follow(entry, window, &mut tables);
            })?;
        }
        let (total, mut room) = (rewritten.count(), self.flags.limit as usize);
        if total == 0 {
            return Ok(None);
        }
        // With --into-db, all keys come from one database.
        let origin = self.flags.into_db.and_then(|_| plan.lost.databases.first().copied());
        let mut all = BTreeMap::<StrongDb, Named>::new();
        plan.lost.each(&mut |lost| {
            if rewritten.has(lost.db, &lost.key) {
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
        text += "\nA key that was added to, as by SADD or INCR, has only what was added. To copy the old values \
                 into an unused database, run this with your login:";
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
            if !Destination::Numbered(db.number()).may_be_closed()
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

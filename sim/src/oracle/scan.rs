//! Checks that SCAN, KEYS and DBSIZE report the keys of one node, and miss none.
//!
//! An iteration of SCAN goes from cursor 0 through rising cursors to 0, and may change its node between two requests.
//! It must return, at least once, each key that each of its nodes had for as long as the iteration stayed there,
//! and no key that nobody wrote. KEYS returns no key twice. DBSIZE counts at least the keys that existed
//! throughout, and at most those that were ever written.
//!
//! In the event simulator, [`Watches`] observes the replica during an iteration, in every database. In addition, as
//! long as no node loses durable data, some keys must exist if nobody deletes them: in the weaker databases those that
//! the node itself acknowledged or returned, and in database 0 those that any node acknowledged. There a key must also
//! be missing if its last write is an acknowledged DEL.

use std::collections::{BTreeMap, BTreeSet};

use base::record::{Db, Record, Version};
use data::store::{Databases, strong::StrongDb};
use node::Node;

use super::{Failure, Held, Observed};
use crate::{
    case::Op,
    history::{Entry, Outcome},
};

const ORACLE: &str = "scan";

/// Tracks which keys a replica has throughout each SCAN iteration, KEYS or DBSIZE.
#[derive(Debug, Default)]
pub struct Watches {
    open: Vec<Watch>,
    /// The keys of each finished iteration, by the history index of its last request.
    done: BTreeMap<usize, Held>,
}

#[derive(Debug)]
struct Watch {
    /// The history index of the iteration's first request.
    begun: usize,
    goes_on: bool,
    client: usize,
    node: usize,
    db: Db,
    digest: u128,
    held: BTreeMap<Vec<u8>, (Version, bool)>,
}

impl Watches {
    /// Called before a client sends entry `index` of the history. If that starts an iteration, records the keys of
    /// `node`.
    pub fn on_asked(&mut self, index: usize, entry: &Entry, node: Option<&Node>) {
        let goes_on = match entry.op {
            Op::Scan { cursor: 0, .. } => true,
            Op::Scan { .. } => return self.on_continued(entry, node),
            Op::DbSize | Op::Keys { .. } => false,
            _ => return,
        };
        self.open.retain(|watch| !(watch.client == entry.client && watch.goes_on && goes_on));
        let (Some(node), Some(db)) = (node, Db::ALL.get(usize::from(entry.db))) else { return };
        if !lists_its_tables(node, *db) {
            return;
        }
        let lasting = records(node.databases(), *db).into_iter().filter(is_lasting);
        let held = lasting.map(|record| (record.key.to_vec(), (record.version, false))).collect();
        let digest = fingerprint(node.databases(), *db);
        let (begun, client, node, db) = (index, entry.client, entry.node, *db);
        self.open.push(Watch { begun, goes_on, client, node, db, digest, held });
    }

    /// Moves a client's iteration to the node of its next request, if that is another one.
    fn on_continued(&mut self, entry: &Entry, node: Option<&Node>) {
        let moves = |watch: &&mut Watch| {
            watch.client == entry.client && watch.goes_on && watch.node != entry.node
        };
        let Some(watch) = self.open.iter_mut().find(moves) else { return };
        watch.node = entry.node;
        match node.filter(|node| lists_its_tables(node, watch.db)) {
            Some(node) => watch.compare(node.databases()),
            None => watch.held.clear(),
        }
    }

    /// Called after each turn of a node. Updates its open iterations for the keys that were removed or written.
    pub fn sample(&mut self, node: usize, databases: Databases<'_>) {
        for watch in self.open.iter_mut().filter(|watch| watch.node == node) {
            if fingerprint(databases, watch.db) != watch.digest {
                watch.compare(databases);
            }
        }
    }

    /// Called after each turn of a leader. A follower that is behind lets the leader run its reads of database 0, so a
    /// key that the leader lacks counts as written: it may be missing, but only if a client has asked to delete it.
    /// A key with another version at the leader also counts as written: one turn may delete, scan and rewrite it.
    pub fn sample_leader(&mut self, databases: Databases<'_>) {
        let strong = self.open.iter_mut().filter(|watch| watch.db == Db::STRONG);
        for (key, (version, written)) in strong.flat_map(|watch| &mut watch.held) {
            let record = databases.strong.keys.get(StrongDb::FIRST, key);
            *written |= record.is_none_or(|record| record.version != *version);
        }
    }

    /// Called when the reply to entry `index` arrives. Finishes the iteration if this was its last reply.
    pub fn on_answered(&mut self, index: usize, entry: &Entry) {
        let ends = match (&entry.op, &entry.outcome) {
            (Op::Scan { .. } | Op::Keys { .. }, Outcome::Page { next: 0, .. }) => true,
            (Op::DbSize, Outcome::Count(_)) => true,
            _ => return,
        };
        let goes_on = matches!(entry.op, Op::Scan { .. });
        let at = self.open.iter().position(|watch| {
            let begun = watch.begun == index || (goes_on && watch.goes_on);
            watch.client == entry.client && watch.node == entry.node && begun
        });
        if let Some(at) = at.filter(|_| ends) {
            let held = self.open.swap_remove(at).held;
            let held = held.into_iter().map(|(key, (_, written))| (key, written));
            self.done.insert(index, held.collect());
        }
    }

    /// Drops the KEYS and DBSIZE requests of a client whose connection has closed.
    pub fn on_disconnected(&mut self, client: usize) {
        self.open.retain(|watch| watch.goes_on || watch.client != client);
    }

    /// Drops the KEYS and DBSIZE requests at a node that has stopped.
    pub fn on_ended(&mut self, node: usize) {
        self.open.retain(|watch| watch.goes_on || watch.node != node);
    }

    /// Removes and returns the keys that nodes had throughout each finished iteration, by the history index of its last
    /// request.
    pub fn take(&mut self) -> BTreeMap<usize, Held> {
        std::mem::take(&mut self.done)
    }
}

impl Watch {
    /// Drops the keys that `store` lacks, and marks those of which it has another version.
    fn compare(&mut self, databases: Databases<'_>) {
        self.digest = fingerprint(databases, self.db);
        self.held.retain(|key, (version, written)| {
            let record = match self.db {
                Db::STRONG => databases.strong.keys.get(StrongDb::FIRST, key),
                db => databases.store.get(db, key),
            };
            let Some(record) = record.filter(is_lasting) else { return false };
            *written |= record.version != *version;
            *version = record.version;
            true
        });
    }
}

/// Whether a node must list all keys in its tables. Those of a leader may contain uncommitted keys.
fn lists_its_tables(node: &Node, db: Db) -> bool {
    let raft = node.raft();
    let is_committed = |applied| raft.leads().is_none() || raft.last() == applied;
    db != Db::STRONG || node.raft_applied().is_some_and(is_committed)
}

fn records(databases: Databases<'_>, db: Db) -> Vec<Record<'_>> {
    if db != Db::STRONG {
        return databases.store.records(db).collect();
    }
    let first = databases.strong.keys.records().filter(|(db, _)| *db == StrongDb::FIRST);
    first.map(|(_, record)| record).collect()
}

/// Whether a record has a value without an expiry. A key with an expiry may disappear at any time.
const fn is_lasting(record: &Record<'_>) -> bool {
    record.value.is_some() && record.expires_at_ms.is_none()
}

/// Returns a number that changes whenever the keys of a database change.
fn fingerprint(databases: Databases<'_>, db: Db) -> u128 {
    match db {
        Db::STRONG => databases.strong.version().to_bits(),
        db => databases.store.digest(db, 0, databases.store.slots()),
    }
}

/// Whether `entry` lists or counts the keys of the level eventual, which every serving member does without a majority.
pub fn is_eventual_listing(entry: &Entry) -> bool {
    entry.db == 2 && matches!(entry.op, Op::DbSize | Op::Keys { .. } | Op::Scan { .. })
}

/// Checks all SCAN iterations, and all replies to KEYS and DBSIZE.
pub fn check(observed: &Observed) -> Result<(), Failure> {
    let mut eventual = observed.history.iter().filter(|entry| is_eventual_listing(entry));
    if let Some(entry) = eventual.find(|entry| entry.outcome == Outcome::Refused) {
        let detail = format!("n{} refused {:?}, which needs no majority", entry.node, entry.op);
        return Err(Failure::new(super::Kind::Safety, ORACLE, &detail));
    }
    let iterations = iterations(&observed.history);
    let sizes = observed.history.iter().enumerate().filter(|(_, entry)| entry.op == Op::DbSize);
    let sizes: Vec<(usize, &Entry)> = sizes.collect();
    if iterations.is_empty() && sizes.is_empty() {
        return Ok(());
    }
    let known = Known::of(observed);
    for iteration in &iterations {
        known.check(observed, iteration)?;
    }
    for (index, entry) in sizes {
        let (Outcome::Count(count), Some(end_us)) = (&entry.outcome, entry.end_us) else {
            continue;
        };
        let there = known.owed(observed, &[index]).len() as i64;
        let most = known.written_until(entry.db, end_us);
        if !(there..=most).contains(count) {
            let detail = format!(
                "n{} counted {count} keys in database {} for c{}; {there} were there all the time, \
                 and {most} had been written",
                entry.node, entry.db, entry.client
            );
            return Err(Failure::new(super::Kind::Safety, ORACLE, &detail));
        }
    }
    Ok(())
}

/// Returns the history indexes of the requests of each iteration, and whether the iteration is complete.
fn iterations(history: &[Entry]) -> Vec<(Vec<usize>, bool)> {
    let mut found = Vec::new();
    let mut open: BTreeMap<usize, (u64, Vec<usize>)> = BTreeMap::new();
    for (index, entry) in history.iter().enumerate() {
        match (&entry.op, &entry.outcome) {
            (Op::Keys { .. }, Outcome::Page { .. }) => found.push((vec![index], true)),
            // A request that has failed is repeated with the same cursor.
            (Op::Scan { cursor, .. }, outcome @ Outcome::Page { .. }) => {
                let begun = open.remove(&entry.client);
                let goes_on = begun.as_ref().is_some_and(|(next, _)| next == cursor);
                let mut entries = Vec::new();
                match begun {
                    Some((_, before)) if goes_on => entries = before,
                    broken_off => found.extend(broken_off.map(|(_, before)| (before, false))),
                }
                let is_known = *cursor == 0 || goes_on;
                entries.push(index);
                match outcome {
                    Outcome::Page { next: 0, .. } => found.push((entries, is_known)),
                    Outcome::Page { next, .. } if is_known => {
                        open.insert(entry.client, (*next, entries));
                    }
                    _ => found.push((entries, false)),
                }
            }
            _ => {}
        }
    }
    found.extend(open.into_values().map(|(_, entries)| (entries, false)));
    found
}

/// What the history implies about the existence of keys.
struct Known<'h> {
    /// When a client first tried to write each key.
    written_us: BTreeMap<(u8, &'h [u8]), u64>,
    /// When a client first tried to delete each key.
    gone_us: BTreeMap<(u8, &'h [u8]), u64>,
    flushed_us: BTreeMap<u8, u64>,
    /// By holder: the time from which it is known to have each key, unless something deletes it.
    there_us: BTreeMap<Holder, BTreeMap<&'h [u8], u64>>,
}

/// A database, and a node unless all nodes must answer alike.
type Holder = (u8, Option<usize>);

fn holder(entry: &Entry) -> Holder {
    (entry.db, (entry.db != 0).then_some(entry.node))
}

/// Whether a DEL of a key in database 0 was acknowledged before `listing` began, and no other write of that key can
/// have taken effect between the two.
fn is_deleted(observed: &Observed, key: &[u8], listing: &Entry) -> bool {
    let is_about_key = |entry: &&Entry| {
        let has_begun = listing.end_us.is_none_or(|end_us| entry.start_us <= end_us);
        entry.db == 0 && has_begun && entry.op.keys().iter().any(|it| it.as_bytes() == key)
    };
    let certain_end = |entry: &Entry| {
        entry.end_us.filter(|_| !matches!(entry.outcome, Outcome::InDoubt | Outcome::Unknown))
    };
    let (deletions, others): (Vec<_>, Vec<_>) = (observed.history.iter().filter(is_about_key))
        .filter(|entry| !entry.op.is_read() && entry.outcome != Outcome::Refused)
        .partition(|entry| matches!(entry.op, Op::Del { .. }));
    deletions.iter().any(|deletion| {
        matches!(deletion.outcome, Outcome::Count(_))
            && deletion.end_us.is_some_and(|end_us| end_us < listing.start_us)
            && others.iter().all(|it| certain_end(it).is_some_and(|us| us < deletion.start_us))
    })
}

impl<'h> Known<'h> {
    fn of(observed: &'h Observed) -> Self {
        let mut known = Self {
            written_us: BTreeMap::new(),
            gone_us: BTreeMap::new(),
            flushed_us: BTreeMap::new(),
            there_us: BTreeMap::new(),
        };
        for key in &observed.session_keys {
            known.written_us.insert((0, key.as_bytes()), 0);
            known.gone_us.insert((0, key.as_bytes()), 0);
        }
        let flushes = observed.history.iter().filter(|entry| entry.op == Op::FlushAll);
        for (entry, db) in flushes.flat_map(|entry| [0, 1, 2].map(|db| (entry, db))) {
            known.flushed_us.entry(db).or_insert(entry.start_us);
        }
        for entry in observed.history.iter().filter(|entry| entry.outcome != Outcome::Refused) {
            if entry.op == Op::FlushDb {
                let us = known.flushed_us.entry(entry.db).or_insert(entry.start_us);
                *us = entry.start_us.min(*us);
            }
            let keys = entry.op.keys();
            let keys = keys.into_iter().filter(|_| !entry.op.is_read());
            for key in keys.map(|key| (entry.db, key.as_bytes())) {
                if entry.op.deletes() {
                    known.gone_us.entry(key).or_insert(entry.start_us);
                }
                if !matches!(entry.op, Op::Del { .. } | Op::GetDel { .. } | Op::MDel { .. }) {
                    known.written_us.entry(key).or_insert(entry.start_us);
                }
            }
            known.learn(entry);
        }
        known
    }

    /// Records the keys that, according to the reply to `entry`, exist on its node.
    fn learn(&mut self, entry: &'h Entry) {
        let Some(end_us) = entry.end_us else { return };
        let keys: Vec<&[u8]> = match (&entry.op, &entry.outcome) {
            (Op::Set { key, .. }, Outcome::Done) => vec![key.as_bytes()],
            (Op::Get { key }, Outcome::Value(_)) if entry.db == 2 => vec![key.as_bytes()],
            (Op::Keys { .. } | Op::Scan { .. }, Outcome::Page { keys, .. }) if entry.db != 0 => {
                keys.iter().map(Vec::as_slice).collect()
            }
            _ => return,
        };
        let there = self.there_us.entry(holder(entry)).or_default();
        for key in keys {
            there.entry(key).and_modify(|us| *us = end_us.min(*us)).or_insert(end_us);
        }
    }

    /// Returns whether a key may have been deleted or flushed by `until_us`.
    fn may_go(&self, db: u8, key: &[u8], until_us: u64) -> bool {
        let gone = self.gone_us.get(&(db, key)).into_iter().chain(self.flushed_us.get(&db));
        gone.min().is_some_and(|us| *us <= until_us)
    }

    fn written_until(&self, db: u8, until_us: u64) -> i64 {
        let of_db = self.written_us.range((db, &[][..])..).take_while(|((of, _), _)| *of == db);
        of_db.filter(|(_, us)| **us <= until_us).count() as i64
    }

    /// Returns the keys that an iteration must return, given the history indexes of its requests.
    fn owed(&self, observed: &'h Observed, entries: &[usize]) -> BTreeSet<&'h [u8]> {
        let (first, last) = (entries[0], entries[entries.len() - 1]);
        let (first, end) = (&observed.history[first], &observed.history[last]);
        let (db, until_us) = (end.db, end.end_us.unwrap_or(u64::MAX));
        let held = observed.held.get(&last).into_iter().flatten();
        // A key that was written during the iteration may have been missing for a moment.
        let held = held.filter(|(key, written)| !**written || !self.may_go(db, key, until_us));
        let mut owed: BTreeSet<&[u8]> = held.map(|(key, _)| key.as_slice()).collect();
        if observed.no_data_lost
            && entries.iter().all(|at| holder(&observed.history[*at]) == holder(end))
        {
            let there = self.there_us.get(&holder(end)).into_iter().flatten();
            let there = there.filter(|(_, us)| **us < first.start_us).map(|(key, _)| *key);
            // After a long absence a node drops the writes that no other node has, and saves them to a file.
            let is_saved = |key: &[u8]| {
                observed.unmerged.iter().any(|((of, saved), _)| (*of, &saved[..]) == (db, key))
            };
            owed.extend(there.filter(|key| !self.may_go(db, key, until_us) && !is_saved(key)));
        }
        owed
    }

    fn check(&self, observed: &Observed, iteration: &(Vec<usize>, bool)) -> Result<(), Failure> {
        let (entries, whole) = iteration;
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };
        let mut shown: BTreeSet<&[u8]> = BTreeSet::new();
        let of = |key: &[u8], entry: &Entry, wrong: &str| {
            let detail = format!("n{} {wrong} c{}", entry.node, entry.client);
            Err(Failure::of_key(ORACLE, entry.db, key, detail))
        };
        for entry in entries.iter().map(|index| &observed.history[*index]) {
            let Outcome::Page { keys, next } = &entry.outcome else { continue };
            if let Op::Scan { cursor, .. } = entry.op
                && (1..=cursor).contains(next)
            {
                let detail = format!("n{} went back from cursor {cursor} to {next}", entry.node);
                return Err(Failure::new(super::Kind::Safety, ORACLE, &detail));
            }
            for key in keys {
                let asked = |us: &u64| entry.end_us.is_some_and(|end_us| *us <= end_us);
                if !self.written_us.get(&(entry.db, key)).is_some_and(asked) {
                    return of(key, entry, "showed what nobody had written to");
                }
                if entry.db == 0 && observed.no_data_lost && is_deleted(observed, key, entry) {
                    return of(key, entry, "showed what had been deleted to");
                }
                if !key.starts_with(entry.op.prefix().unwrap_or_default().as_bytes()) {
                    return of(key, entry, "showed what was not asked for to");
                }
                if !shown.insert(key) && matches!(entry.op, Op::Keys { .. }) {
                    return of(key, entry, "showed it twice to");
                }
            }
        }
        let wanted = |key: &[u8]| {
            let mut prefixes = entries.iter().filter_map(|at| observed.history[*at].op.prefix());
            prefixes.all(|prefix| key.starts_with(prefix.as_bytes()))
        };
        let owed = if *whole { self.owed(observed, entries) } else { BTreeSet::new() };
        let missing = owed.into_iter().find(|key| !shown.contains(key) && wanted(key));
        let Some(key) = missing else { return Ok(()) };
        let (begin, end) = (&observed.history[*first], &observed.history[*last]);
        let detail = format!(
            "n{} held it all the time and did not show it to c{}, who went through all keys from {} \
             to {} ms in {} requests",
            end.node,
            end.client,
            begin.start_us / 1000,
            end.end_us.unwrap_or_default() / 1000,
            entries.len()
        );
        Err(Failure::of_key(ORACLE, end.db, key, detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::samples;
    use base::time::Millis;
    use harness::cluster::{Cluster, Setup};

    fn page(cursor: u64, next: u64, keys: &[&str], span: (u64, u64)) -> Entry {
        let op = Op::Scan { cursor, count: 2, prefix: String::new() };
        let keys = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        samples::get("", 0, span, Outcome::Page { next, keys }).asking(op)
    }

    impl Entry {
        fn asking(self, op: Op) -> Self {
            Self { op, ..self }
        }
    }

    /// Runs the oracle on an iteration on n0, after n0 has acknowledged two keys and n1 a third. Returns the violation,
    /// if there is one.
    fn violation(pages: Vec<Entry>, more: Vec<Entry>) -> Option<String> {
        let mut history = vec![
            samples::set("a", "v1", 0, (1, Some(5))),
            samples::set("b", "v2", 0, (1, Some(5))),
            samples::set("c", "v3", 1, (1, Some(5))),
        ];
        history.extend(more);
        history.extend(pages);
        judge(history, BTreeMap::new())
    }

    fn judge(history: Vec<Entry>, held: BTreeMap<usize, Held>) -> Option<String> {
        let no_data_lost = held.is_empty();
        let observed = Observed { history, held, no_data_lost, quorum: 2, ..Observed::default() };
        check(&observed).err().map(|failure| failure.to_string())
    }

    #[test]
    fn a_complete_iteration_passes() {
        assert_eq!(violation(vec![page(0, 0, &["b", "a"], (10, 20))], vec![]), None);
        let pages = vec![page(0, 9, &["a"], (10, 20)), page(9, 0, &["a", "b", "c"], (30, 40))];
        assert_eq!(violation(pages, vec![]), None);
    }

    #[test]
    fn a_missing_key_is_found() {
        let pages = vec![page(0, 9, &["a"], (10, 20)), page(9, 0, &["c"], (30, 40))];
        let why = violation(pages.clone(), vec![]);
        assert!(why.is_some_and(|why| why.contains("key b in database 2")));
        // A key may be missing if it was deleted or flushed before the iteration ended, or written only during it.
        let del = samples::del("b", 1, (35, 60), 1);
        assert_eq!(violation(pages.clone(), vec![del]), None);
        let flush = samples::set("", "", 1, (2, Some(4))).asking(Op::FlushDb);
        assert_eq!(violation(pages.clone(), vec![flush]), None);
        let late = samples::set("d", "v4", 0, (6, Some(11)));
        let all = vec![page(0, 9, &["a", "b"], (10, 20)), page(9, 0, &[], (30, 40))];
        assert_eq!(violation(all, vec![late]), None);
    }

    #[test]
    fn an_incomplete_iteration_may_miss_keys() {
        let pages = vec![page(0, 9, &["a"], (10, 20)), page(0, 0, &["a", "b"], (30, 40))];
        assert_eq!(violation(pages, vec![]), None);
        assert_eq!(violation(vec![page(7, 0, &["a"], (10, 20))], vec![]), None);
    }

    #[test]
    fn a_key_that_nobody_wrote_is_found() {
        let why = violation(vec![page(0, 3, &["x"], (10, 20))], vec![]);
        assert!(why.is_some_and(|why| why.contains("nobody had written")));
        let late = samples::set("x", "v4", 0, (21, Some(25)));
        let why = violation(vec![page(0, 3, &["x"], (10, 20))], vec![late]);
        assert!(why.is_some_and(|why| why.contains("nobody had written")));
    }

    #[test]
    fn a_returned_key_must_be_returned_again() {
        let pages = vec![page(0, 0, &["a", "b", "c"], (10, 20)), page(0, 0, &["a", "b"], (30, 40))];
        assert!(violation(pages, vec![]).is_some_and(|why| why.contains("key c")));
    }

    #[test]
    fn keys_returns_each_key_once_and_dbsize_counts_them() {
        let keys =
            |keys: &[&str]| page(0, 0, keys, (10, 20)).asking(Op::Keys { prefix: String::new() });
        assert_eq!(violation(vec![keys(&["a", "b"])], vec![]), None);
        assert!(violation(vec![keys(&["a"])], vec![]).is_some_and(|why| why.contains("key b")));
        let why = violation(vec![keys(&["a", "b", "a"])], vec![]);
        assert!(why.is_some_and(|why| why.contains("twice")));
        let size = |count| {
            let entry = samples::get("", 0, (10, 20), Outcome::Count(count)).asking(Op::DbSize);
            violation(vec![entry], vec![])
        };
        assert_eq!((size(2), size(3)), (None, None));
        assert!(size(1).is_some() && size(4).is_some());
        let refused = samples::get("", 0, (10, 20), Outcome::Refused).asking(Op::DbSize);
        assert_eq!(violation(vec![Entry { db: 0, ..refused.clone() }], vec![]), None);
        assert!(violation(vec![refused], vec![]).is_some_and(|why| why.contains("no majority")));
    }

    #[test]
    fn in_database_0_every_node_shows_the_acknowledged_writes_of_all() {
        let listed = |keys: &[&str]| {
            let history = [
                samples::set("old", "v1", 1, (1, Some(3))),
                samples::set("new", "v2", 1, (1, Some(5))),
                samples::del("old", 1, (6, 8), 1),
                page(0, 0, keys, (10, 20)),
            ];
            judge(history.map(|entry| Entry { db: 0, ..entry }).into(), BTreeMap::new())
        };
        assert_eq!(listed(&["new"]), None);
        assert!(listed(&[]).is_some_and(|why| why.contains("key new")));
        assert!(listed(&["new", "old"]).is_some_and(|why| why.contains("had been deleted")));
    }

    #[test]
    fn a_pattern_limits_the_keys() {
        let of = |prefix: &str, keys: &[&str]| {
            page(0, 0, keys, (10, 20)).asking(Op::Keys { prefix: prefix.to_owned() })
        };
        assert_eq!(violation(vec![of("a", &["a"])], vec![]), None);
        let why = violation(vec![of("a", &["a", "b"])], vec![]);
        assert!(why.is_some_and(|why| why.contains("not asked for")));
    }

    #[test]
    fn the_keys_of_database_0_are_watched_at_every_member() {
        let mut cluster = Cluster::new(Setup::default());
        assert!(cluster.advance_until(Millis(20_000), |cluster| cluster.leader().is_some()));
        cluster.advance(Millis(1000));
        let client = cluster.connect(0);
        assert_eq!(cluster.ask(client, b"MSET a 1 b 2\n"), b"OK\n");
        cluster.advance(Millis(1000));
        let scan = |node| Entry { db: 0, node, client: node, ..page(0, 0, &[], (10, 20)) };
        let mut watches = Watches::default();
        (0..3).for_each(|node| watches.on_asked(node, &scan(node), cluster.node(node)));
        cluster.ask(client, b"DEL b\n");
        cluster.advance(Millis(1000));
        for node in 0..3 {
            watches.sample(node, cluster.node(node).expect("it is up").databases());
            watches.on_answered(node, &scan(node));
        }
        let held = Held::from([(b"a".to_vec(), false)]);
        assert_eq!(watches.take(), (0..3).map(|node| (node, held.clone())).collect());
    }

    #[test]
    fn a_key_that_the_leader_deletes_and_writes_again_counts_as_written() {
        let mut cluster = Cluster::new(Setup::default());
        assert!(cluster.advance_until(Millis(20_000), |cluster| cluster.leader().is_some()));
        cluster.advance(Millis(1000));
        let leader = cluster.leader().expect("there is a leader");
        let client = cluster.connect(leader);
        assert_eq!(cluster.ask(client, b"MSET a 1 b 2\n"), b"OK\n");
        cluster.advance(Millis(1000));
        let scan = Entry { db: 0, node: (leader + 1) % 3, ..page(0, 0, &[], (10, 20)) };
        let mut watches = Watches::default();
        watches.on_asked(0, &scan, cluster.node(scan.node));
        cluster.ask(client, b"DEL b\n");
        assert_eq!(cluster.ask(client, b"SET b 3\n"), b"OK\n");
        watches.sample_leader(cluster.node(leader).expect("it is up").databases());
        watches.on_answered(0, &scan);
        let held = Held::from([(b"a".to_vec(), false), (b"b".to_vec(), true)]);
        assert_eq!(watches.take(), BTreeMap::from([(0, held)]));
    }

    /// The keys observed on the replica (`Observed::held`) must be returned even in the strong database, and even after
    /// nodes lost data.
    #[test]
    fn a_key_that_the_replica_had_all_the_time_must_be_returned() {
        let strong = |entry: Entry| Entry { db: 0, ..entry };
        let history = |keys: &[&str]| {
            let set = strong(samples::set("k", "v1", 1, (1, Some(5))));
            vec![set, strong(page(0, 0, keys, (10, 20)))]
        };
        let held = |written| BTreeMap::from([(1, Held::from([(b"k".to_vec(), written)]))]);
        assert_eq!(judge(history(&["k"]), held(false)), None);
        assert!(judge(history(&[]), held(false)).is_some());
        assert!(judge(history(&[]), held(true)).is_some());
        let mut gone = history(&[]);
        gone.push(strong(samples::del("k", 1, (12, 14), 1)));
        assert_eq!(judge(gone.clone(), held(true)), None);
        assert!(judge(gone, held(false)).is_some());
    }
}

//! Checks the Redis replicas that follow a node with PSYNC.
//!
//! - A replica applies a SET only after some member has committed it. So it never sees a write that is undone.
//! - In the end it has the strings of the leader, with their expiry times. It gets there only if its requests for
//!   one-time dumps are answered.
//! - A dump is refused if the quorum database certainly has a key, and is not refused for weaker keys that nobody has
//!   written.

use std::collections::{BTreeMap, BTreeSet};

use base::record::Record;
use data::store::strong::{Change, StrongDb};
use node::Node;
use raft::{Index, Payload, Position};

use super::{Failure, Kind};
use crate::{
    case::{Case, Op},
    describe,
    history::Entry,
};

const ORACLE: &str = "replica";

/// The value and the expiry time of each string, by database and key.
pub type StringKeys = BTreeMap<(u8, Vec<u8>), (Vec<u8>, Option<u64>)>;
/// A database and a key, and the string that is written there.
pub type Write = ((u8, Vec<u8>), Vec<u8>);

/// The writes of strings that leaders have logged.
#[derive(Debug, Default)]
pub struct Writes {
    /// The entries that no member is known to have committed.
    proposed: BTreeMap<Position, Vec<Write>>,
    committed: BTreeSet<Write>,
    /// Whether a node has been the only voter. It commits entries before they can be seen here.
    is_incomplete: bool,
}

impl Writes {
    /// Notes what a node has proposed and committed in its last turn.
    pub fn look(&mut self, node: &Node) {
        let raft = node.raft();
        self.is_incomplete |= raft.is_sole_voter();
        self.proposed.retain(|at, writes| {
            // An entry that has left the memory is taken to be the same one.
            let is_committed = at.index <= raft.commit()
                && raft.entry(at.index).is_none_or(|entry| entry.term == at.term);
            if is_committed {
                self.committed.extend(writes.drain(..));
            }
            !is_committed
        });
        let open = (raft.commit().0 + 1..=raft.last().index.0).filter(|_| raft.leads().is_some());
        for (index, entry) in open.filter_map(|at| Some((Index(at), raft.entry(Index(at))?))) {
            if let Payload::Data(changes) = &entry.payload {
                let at = Position { term: entry.term, index };
                self.proposed.entry(at).or_insert_with(|| writes_in(changes.whole()));
            }
        }
    }

    /// Checks a SET that a replica has just applied.
    pub fn check(&self, write: &Write) -> Result<(), Failure> {
        let proposed = self.proposed.iter().find(|(_, writes)| writes.contains(write));
        match proposed.filter(|_| !self.is_incomplete && !self.committed.contains(write)) {
            Some((at, _)) => {
                let ((db, key), value) = (&write.0, describe::value(&write.1));
                let detail = format!("a replica has got {value} from {at}, which is not committed");
                Err(Failure::of_key(ORACLE, *db, key, detail))
            }
            None => Ok(()),
        }
    }
}

/// The answers to a request for a dump after which a client does not try again.
#[derive(Clone, Copy, Debug)]
pub enum DumpAnswer {
    HasWeakerKeys,
    Served,
}

/// A request for a one-time dump.
#[derive(Debug)]
pub struct DumpRequest {
    pub asked_us: u64,
    pub answered_us: u64,
    pub no_data_lost: bool,
}

impl DumpRequest {
    /// Checks the answer, unless the case has shards or starts from backups: `history` then does not tell the keys.
    pub fn check(&self, answer: DumpAnswer, case: &Case, history: &[Entry]) -> Result<(), Failure> {
        if case.shards.is_some() || !case.config.restored.is_empty() {
            return Ok(());
        }
        let steps = case.workload.steps.iter().filter(|step| step.at_ms * 1000 <= self.answered_us);
        let sent = Vec::from_iter(steps.flat_map(|step| {
            let db = step.db.unwrap_or(case.workload.databases[step.client]);
            step.ops.iter().map(move |op| (db, op))
        }));
        let wrong = match answer {
            DumpAnswer::HasWeakerKeys => {
                let mut all = history.iter().map(|entry| (entry.db, &entry.op)).chain(sent);
                let may_have_keys = all.any(|(db, op)| matches!(db, 1 | 2) && !op.is_read());
                (!may_have_keys).then(|| "a refusal for weaker keys that nobody has written".into())
            }
            DumpAnswer::Served if !self.no_data_lost => None,
            DumpAnswer::Served => {
                let is_earlier = |entry: &&Entry| entry.end_us.is_some_and(|us| us < self.asked_us);
                let sets = history.iter().filter(is_earlier).filter(|entry| {
                    entry.db == 1 && matches!(entry.op, Op::Set { .. }) && entry.wrote()
                });
                let stays = |key: &&str| !sent.iter().any(|(db, op)| may_delete(*db, op, key));
                let key = sets.filter_map(Entry::key).find(stays);
                key.map(|key| format!("a dump although the quorum level has the key {key}"))
            }
        };
        wrong.map_or(Ok(()), |what| Err(malformed(&what)))
    }
}

/// Whether a request in `db` may remove `key` from the quorum database.
fn may_delete(db: u8, op: &Op, key: &str) -> bool {
    let names_key = *op == Op::FlushDb || op.keys().contains(&key);
    *op == Op::FlushAll || (db == 1 && op.deletes() && names_key)
}

pub fn strings_of(node: &Node) -> StringKeys {
    let strings = node.tables().keys.records().filter_map(|(db, record)| {
        string_of(db, &record).map(|(key, value)| (key, (value, record.expires_at_ms)))
    });
    strings.collect()
}

/// Checks that a replica has the strings of the leader.
pub fn compare(replica: &StringKeys, leader: &Node) -> Result<(), Failure> {
    let wanted = strings_of(leader);
    let differing =
        wanted.keys().chain(replica.keys()).find(|at| wanted.get(at) != replica.get(at));
    let Some(at @ (db, key)) = differing else { return Ok(()) };
    let [has, lacks] = [replica, &wanted]
        .map(|keys| keys.get(at).map(|(value, at_ms)| (describe::value(value), at_ms)));
    let detail = format!("a replica ends with {has:?}, and the leader with {lacks:?}");
    Err(Failure::of_key(ORACLE, *db, key, detail))
}

/// Returns the failure for a replica that has received `what`, which breaks the protocol.
pub fn malformed(what: &str) -> Failure {
    Failure::new(Kind::Safety, ORACLE, &format!("a replica has got {what}"))
}

pub fn unserved() -> Failure {
    Failure::new(Kind::Liveness, ORACLE, "no node serves a replica although all is quiet")
}

fn writes_in(entry: &[u8]) -> Vec<Write> {
    let puts = Change::all(entry).filter_map(|change| match change? {
        Change::Put { db, record } => string_of(db, &record),
        _ => None,
    });
    puts.collect()
}

fn string_of(db: StrongDb, record: &Record<'_>) -> Option<Write> {
    let value = record.value.filter(|_| !record.is_collection && !db.is_staging())?;
    Some(((db.number(), record.key.to_vec()), value.to_vec()))
}

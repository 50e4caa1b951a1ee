//! Checks the Redis replicas that follow a node with PSYNC.
//!
//! - A replica applies a SET only after some member has committed it. So it never sees a write that is undone.
//! - In the end it has the strings of the leader, with their expiry times.

use std::collections::{BTreeMap, BTreeSet};

use base::record::Record;
use data::store::strong::{Change, StrongDb};
use node::Node;
use raft::{Index, Payload, Position};

use super::{Failure, Kind};
use crate::describe;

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

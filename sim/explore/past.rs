//! What nodes have shown on the way to a world: leaders, committed entries, and what the key held. No node may
//! contradict it later.

use std::{collections::BTreeMap, fmt::Debug, rc::Rc};

use super::{host::fingerprint, setup::KEY};
use base::record::{Db, NodeId, Version};
use data::store::strong::StrongDb;
use node::Node;
use raft::{Index, Position, Raft, Term};

/// The version and the value of the key.
type Held = (Version, Option<Vec<u8>>);

/// Worlds share it until one of them learns something new.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    leaders: Rc<BTreeMap<Term, NodeId>>,
    /// The terms of the committed entries.
    terms: Rc<BTreeMap<Index, Term>>,
    /// For each of them a term in which it was known to be committed.
    known_in: Rc<BTreeMap<Index, Term>>,
    /// The hashes of entries, committed or not.
    entries: Rc<BTreeMap<Position, u64>>,
    /// What the key of database 0 holds after an entry.
    tables: Rc<BTreeMap<Position, Held>>,
    values: Rc<BTreeMap<Version, Option<Vec<u8>>>>,
}

impl Past {
    /// Takes in a node that is at rest. The error says what it contradicts.
    pub(super) fn note(&mut self, node: &Node, db: Db) -> Result<(), String> {
        let raft = node.raft();
        if let Some(leader) = raft.leader() {
            agree(&mut self.leaders, raft.term(), leader, "the leader of")?;
        }
        self.note_log(raft)?;
        let (version, value) = held(node, db);
        agree(&mut self.values, version, value, "the value of")?;
        // A leader's tables are its whole log, and a follower's what is committed (L2).
        let Some(applied) = node.raft_applied() else { return Ok(()) };
        let at = if raft.leads().is_some() { raft.last() } else { applied };
        agree(&mut self.tables, at, held(node, Db::STRONG), "the key after")
    }

    fn note_log(&mut self, raft: &Raft) -> Result<(), String> {
        for index in (1..=raft.last().index.0).rev().map(Index) {
            let Some(at) = position(raft, index) else { break };
            if let Some(entry) = raft.entry(index) {
                agree(&mut self.entries, at, fingerprint(entry), "the hash of the entry at")?;
            }
            if index <= raft.commit() {
                agree(&mut self.terms, index, at.term, "the term of the committed entry at")?;
                if !self.known_in.contains_key(&index) {
                    Rc::make_mut(&mut self.known_in).insert(index, raft.term());
                }
            }
        }
        Ok(())
    }

    /// The last entry that any node has committed.
    pub(super) fn committed(&self) -> Position {
        let last = self.terms.last_key_value();
        last.map_or_else(Position::default, |(&index, &term)| Position { term, index })
    }

    /// The last entry that was known to be committed in a term up to this one.
    pub(super) fn committed_by(&self, term: Term) -> Option<Position> {
        let (&index, _) = self.known_in.iter().rfind(|(_, known_in)| **known_in <= term)?;
        Some(Position { term: *self.terms.get(&index)?, index })
    }

    /// The value of the key of database 0 after all that is committed, if any node was seen with just that.
    pub(super) fn committed_value(&self) -> Option<Option<&[u8]>> {
        self.tables.get(&self.committed()).map(|(_, value)| value.as_deref())
    }
}

/// The entry of a log at an index, unless a snapshot hides it or the log ends before.
pub(super) fn position(raft: &Raft, index: Index) -> Option<Position> {
    raft.snapshot(index).map(|snapshot| snapshot.last)
}

fn held(node: &Node, db: Db) -> Held {
    let record = node.store().held((db, StrongDb::FIRST), KEY.as_bytes());
    record.map_or((Version::NONE, None), |record| (record.version, record.value.map(Vec::from)))
}

/// Remembers a fact. Fails if another one is known in its place.
fn agree<K: Clone + Debug + Ord, V: Clone + Debug + PartialEq>(
    facts: &mut Rc<BTreeMap<K, V>>,
    of: K,
    fact: V,
    what: &str,
) -> Result<(), String> {
    match facts.get(&of) {
        Some(known) if *known != fact => {
            return Err(format!("has {fact:?} as {what} {of:?}, which was {known:?}"));
        }
        Some(_) => {}
        None => _ = Rc::make_mut(facts).insert(of, fact),
    }
    Ok(())
}

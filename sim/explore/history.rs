//! The facts observed on the path to a world: leaders, committed entries, and the values of the key. No node may
//! contradict them later.

use std::{collections::BTreeMap, fmt::Debug, rc::Rc};

use super::{host::fingerprint, setup::KEY};
use base::record::{Db, NodeId, Version};
use data::store::strong::StrongDb;
use node::Node;
use raft::{Index, Position, Raft, Term};

/// The version and the value of the key.
type KeyState = (Version, Option<Vec<u8>>);

/// The observed facts. Worlds share each table until one of them adds to it.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    leaders: Rc<BTreeMap<Term, NodeId>>,
    /// The terms of the committed entries.
    terms: Rc<BTreeMap<Index, Term>>,
    /// For each committed entry, a term in which it was known to be committed.
    known_in: Rc<BTreeMap<Index, Term>>,
    /// The hashes of entries, committed or not.
    entries: Rc<BTreeMap<Position, u64>>,
    /// The state of the key in database 0 after each entry.
    tables: Rc<BTreeMap<Position, KeyState>>,
    values: Rc<BTreeMap<Version, Option<Vec<u8>>>>,
}

impl History {
    /// Records the state of an idle node. The error says which earlier fact it contradicts.
    pub(super) fn note(&mut self, node: &Node, db: Db) -> Result<(), String> {
        let raft = node.raft();
        if let Some(leader) = raft.leader() {
            agree(&mut self.leaders, raft.term(), leader, "the leader of")?;
        }
        self.note_log(raft)?;
        let (version, value) = held(node, db);
        agree(&mut self.values, version, value, "the value of")?;
        // A leader's tables reflect its whole log, and a follower's only the committed part (L2).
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

    /// Returns the last entry that any node has committed.
    pub(super) fn committed(&self) -> Position {
        let last = self.terms.last_key_value();
        last.map_or_else(Position::default, |(&index, &term)| Position { term, index })
    }

    /// Returns the last entry that was known to be committed in `term` or earlier.
    pub(super) fn committed_by(&self, term: Term) -> Option<Position> {
        let (&index, _) = self.known_in.iter().rfind(|(_, known_in)| **known_in <= term)?;
        Some(Position { term: *self.terms.get(&index)?, index })
    }

    /// Returns the value of the key in database 0 after all committed entries, if some node was observed in exactly
    /// that state.
    pub(super) fn committed_value(&self) -> Option<Option<&[u8]>> {
        self.tables.get(&self.committed()).map(|(_, value)| value.as_deref())
    }
}

/// Returns the position of the entry at `index`, or `None` if a snapshot has replaced it or the log ends before it.
pub(super) fn position(raft: &Raft, index: Index) -> Option<Position> {
    raft.snapshot(index).map(|snapshot| snapshot.last)
}

fn held(node: &Node, db: Db) -> KeyState {
    let record = match db {
        Db::STRONG => node.tables().keys.get(StrongDb::FIRST, KEY.as_bytes()),
        _ => node.store().get(db, KEY.as_bytes()),
    };
    record.map_or((Version::NONE, None), |record| (record.version, record.value.map(Vec::from)))
}

/// Records a fact under the key `of`. Fails if a different fact is already recorded there.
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

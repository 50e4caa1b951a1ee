//! Chooses the blocked clients whose commands are to be run again after their keys have changed.
//!
//! Keys are served in the order in which they changed, and the clients of a key in the order in which they blocked. A
//! client is chosen only while the key meets its need, so clients that would get nothing cost no time.

use std::collections::BTreeSet;

use super::waiters::{Need, Waiters};
use crate::{
    command::types::streams::{Id, wakes_group, wakes_reader},
    store::strong::{Collection, Kind, StrongDb, Tables},
};

/// The key whose blocked clients are being served.
#[derive(Clone, Debug, Default, Hash)]
pub struct Due {
    db: StrongDb,
    key: Box<[u8]>,
    /// For each need that the key may meet, the number of the next blocked client with that need.
    next: BTreeSet<(u64, Need)>,
}

impl Due {
    /// Whether the key that was served last has no blocked client left to serve.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.next.is_empty()
    }

    /// Returns the number of the next blocked client to run. That client may have been removed since its key changed.
    pub fn poll(&mut self, waiters: &mut Waiters, tables: &Tables) -> Option<u64> {
        loop {
            let is_new_key = self.next.is_empty();
            if is_new_key {
                (self.db, self.key) = waiters.pop_ready(tables)?;
            }
            let (db, key) = (self.db, tables.keys.key(&self.key));
            let Some(waits) = waiters.of(db, key) else {
                self.next.clear();
                continue;
            };
            let held =
                tables.keys.find(db, key).and_then(|found| tables.keys.collection(db, found));
            if is_new_key {
                let met = waits.iter().filter(|(need, _)| is_met(need, held));
                self.next.extend(met.filter_map(|(need, all)| Some((*all.first()?, need.clone()))));
            }
            // The clients that were served before this one may have taken everything.
            if let Some((number, need)) = self.next.pop_first()
                && (is_new_key || is_met(&need, held))
            {
                let later = waits.get(&need).and_then(|all| all.range(number + 1..).next());
                self.next.extend(later.map(|later| (*later, need)));
                return Some(number);
            }
        }
    }
}

/// Whether a key's collection meets a need. `held` is `None` if the key is absent or holds a string.
fn is_met(need: &Need, held: Option<Collection<'_>>) -> bool {
    match need {
        Need::Elements(kind) => held.is_some_and(|held| held.head.kind == *kind),
        Need::Length(least) => {
            held.is_some_and(|held| held.head.kind == Kind::List && held.elements.len() >= *least)
        }
        Need::EntryAfter(ms, seq) => wakes_reader(held, Id { ms: *ms, seq: *seq }),
        Need::GroupEntry(name) => wakes_group(held, name),
        Need::IdleEntry(..) => false,
    }
}

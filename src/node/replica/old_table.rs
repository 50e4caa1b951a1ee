//! The old table: the records of database 0 that a release before Raft has left in the store.
//!
//! They serve no request. Repair passes merge them by version, a leader appends them to the log, and each member
//! drops them when its log has them.

use base::{
    record::{Ballot, Db, Record, Version},
    slot::Slot,
};
use data::store::{PageCursor, Store};
use log::Entry;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct OldTable {
    /// The slots before this one have no records.
    dropped: u32,
    has_dropped: bool,
    /// The highest ballot that this directory has promised.
    promised: Ballot,
    /// This incarnation has written what no release before Raft can read.
    pub(crate) is_superseded: bool,
}

/// How many records it has, tombstones included.
pub(crate) const fn records(store: &Store) -> u64 {
    store.live(Db::STRONG) + store.tombstones(Db::STRONG) - store.strong.keys_and_bytes().0
}

impl OldTable {
    /// Replays a promise.
    pub(crate) fn on_promise(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    /// What a checkpoint must have besides the records.
    pub(crate) fn log(&self, store: &Store, out: &mut Vec<u8>) {
        if self.promised != Ballot::NONE && (self.dropped < store.slots()) {
            Entry::Promise { ballot: self.promised, slots: &[] }.encode(out);
        }
    }

    /// Whether the operator may still go back to the release that made the promises. A checkpoint would drop them.
    pub(crate) fn may_go_back(&self) -> bool {
        self.promised != Ballot::NONE && !self.is_superseded
    }

    /// At least the version of each write that this member has known of.
    pub(crate) fn highest(&self) -> Version {
        Version::accepted(self.promised, 0)
    }

    pub(crate) const fn dropped(&self) -> u32 {
        self.dropped
    }

    /// Whether a peer's record would be merged.
    pub(crate) fn lacks(&self, store: &Store, key: &[u8], version: Version) -> bool {
        Slot::of(key, store.slots()).0 >= self.dropped
            && store.get(Db::STRONG, key).is_none_or(|held| held.version < version)
    }

    /// A checkpoint has its records behind the entries that make them useless.
    pub(crate) const fn look_again(&mut self) {
        self.dropped = 0;
    }

    /// Drops the records of at most `most` slots before `end`. Returns true once, when the last of some are gone.
    pub(crate) fn drop_before(&mut self, store: &mut Store, end: u32, most: u32) -> bool {
        let end = end.min(store.slots());
        let end =
            if records(store) == 0 { end } else { end.min(self.dropped.saturating_add(most)) };
        while self.dropped < end && records(store) > 0 {
            let mut all = Vec::new();
            store.page(
                Db::STRONG,
                Slot(self.dropped),
                PageCursor::default(),
                |Record { key, version, .. }| {
                    all.push((key.to_vec(), version));
                    true
                },
            );
            all.iter().for_each(|(key, version)| {
                self.has_dropped |= store.remove(Db::STRONG, key, *version)
            });
            self.dropped += 1;
        }
        self.dropped = self.dropped.max(end);
        self.dropped == store.slots() && std::mem::take(&mut self.has_dropped)
    }
}

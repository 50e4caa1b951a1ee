//! A leader's pending responses to its guests, the nodes that relay requests to its shard. Everything but the receipts
//! and the backlog lasts for one term.

use super::{backlog::Backlog, receipts::Receipts, tracked::Tracked, transfer::Progress};
use crate::strong::request_id::Guest;
use base::record::Version;
use data::{
    command::Spec,
    tx::{Replies, Requests},
};
use raft::{Index, Round};
use std::collections::VecDeque;
use xxhash_rust::xxh3::xxh3_64;

/// A response to a guest about one numbered batch of requests, or one attempt to move slots.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Said {
    Moved(Progress),
    /// The replies to a prefix of the requests. The other requests were not run, and never will be.
    Replies(Replies),
    /// The requests may or may not have been run.
    Unknown,
    /// A blocking command is blocked, and has saved this state.
    Waits(Vec<u8>),
}

/// When a response may be sent.
#[derive(Clone, Copy, Debug, Hash)]
pub(in crate::strong) enum Due {
    Committed(Index),
    /// Once the leader is confirmed in this round, and everything up to this version is committed (L3, L4).
    Confirmed(Round, Version),
    Now,
}

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::strong) struct Guests {
    pub(in crate::strong) receipts: Receipts,
    pub(in crate::strong) backlog: Backlog,
    pub(in crate::strong) tracked: Tracked,
    /// The batches whose outcome a guest has asked for: the guest, the batch number, and an index that was committed
    /// before the batch could be logged.
    pub(super) inquiries: Vec<(Guest, u64, Index)>,
    /// The hashes of the keys that guests have used in this turn, if eviction needs them.
    pub(super) used: Option<Vec<u8>>,
    owed: Vec<(Due, Guest, u64, Said)>,
    due: VecDeque<(Guest, u64, Said)>,
}

impl Guests {
    #[inline]
    pub(in crate::strong) fn note_use(&mut self, requests: &Requests) {
        let Some(used) = &mut self.used else { return };
        for args in
            (0..requests.len()).flat_map(|at| requests.commands(at).chain([requests.args(at)]))
        {
            let keys = Spec::of(args).map(|called| called.keys_of(args)).unwrap_or_default();
            used.extend(keys.iter().flat_map(|(key, _)| xxh3_64(key).to_le_bytes()));
        }
    }

    pub(in crate::strong) fn owe(&mut self, due: Due, guest: Guest, number: u64, said: Said) {
        self.owed.push((due, guest, number, said));
    }

    #[inline]
    pub(super) const fn owes(&self) -> bool {
        !self.owed.is_empty()
    }

    pub(super) fn release(&mut self, is_due: impl Fn(Due) -> bool) {
        let due = self.owed.extract_if(.., |(due, ..)| is_due(*due));
        self.due.extend(due.map(|(_, guest, number, said)| (guest, number, said)));
    }

    pub(super) fn poll(&mut self) -> Option<(Guest, u64, Said)> {
        self.due.pop_front()
    }

    /// Drops everything pending for a guest whose link has closed. The guest asks again on its next link.
    pub(super) fn forget(&mut self, guest: Guest) {
        self.inquiries.retain(|(from, ..)| *from != guest);
        self.owed.retain(|(_, to, ..)| *to != guest);
        self.due.retain(|(to, ..)| *to != guest);
        self.tracked.forget(guest);
    }

    /// Resets the per-term state when this node starts or stops leading. The entries after `committed` will be applied
    /// again.
    pub(in crate::strong) fn on_new_term(&mut self, committed: Index) {
        self.receipts.undo(committed);
        self.inquiries.clear();
        self.owed.clear();
        self.tracked = Tracked::default();
    }
}

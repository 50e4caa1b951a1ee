//! What a leader owes its guests. All but the receipts and the backlog is for one term.

use super::{
    backlog::Backlog, guest::Guest, receipts::Receipts, tracked::Tracked, transfer::Progress,
};
use crate::strong::notes::Tag;
use base::record::Version;
use data::{
    command::Spec,
    tx::{Replies, Requests},
};
use raft::{Index, Round};
use std::collections::VecDeque;
use xxhash_rust::xxh3::xxh3_64;

/// What a guest is told of the requests, or the attempt of a move, with some number.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Said {
    Moved(Progress),
    /// They answer the first of the requests. The others were not carried out, and never will be.
    Replies(Replies),
    /// They may have been carried out.
    Unknown,
    /// A blocking command waits, and has noted this.
    Waits(Vec<u8>),
}

/// When something may be said.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Due {
    Committed(Index),
    /// The leader is confirmed, and all up to that version is committed (L3, L4).
    Confirmed(Round, Version),
    Now,
}

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::strong) struct Guests {
    pub(in crate::strong) receipts: Receipts,
    pub(in crate::strong) backlog: Backlog,
    pub(in crate::strong) tracked: Tracked,
    /// Requests whose guest wants to know what became of them, each with an entry that was before them.
    pub(super) inquiries: Vec<(Tag, Index)>,
    /// The hashes of the keys that they have used in this turn, if eviction goes by that.
    pub(super) used: Option<Vec<u8>>,
    owed: Vec<(Due, Guest, u64, Said)>,
    due: VecDeque<(Guest, u64, Said)>,
}

impl Guests {
    #[inline]
    pub(super) fn note_use(&mut self, requests: &Requests) {
        let Some(used) = &mut self.used else { return };
        for args in
            (0..requests.len()).flat_map(|at| requests.commands(at).chain([requests.args(at)]))
        {
            let keys = Spec::of(args).map(|called| called.keys_of(args)).unwrap_or_default();
            used.extend(keys.iter().flat_map(|(key, _)| xxh3_64(key).to_le_bytes()));
        }
    }

    pub(super) fn owe(&mut self, due: Due, tag: Tag, said: Said) {
        self.owed.push((due, Guest(tag.incarnation), tag.number, said));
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

    /// Its link is gone. It asks on the next one.
    pub(super) fn forget(&mut self, guest: Guest) {
        self.inquiries.retain(|(tag, _)| tag.incarnation != guest.0);
        self.owed.retain(|(_, to, ..)| *to != guest);
        self.due.retain(|(to, ..)| *to != guest);
        self.tracked.forget(guest);
    }

    /// This node begins or ends to lead. The entries behind `committed` are applied anew.
    pub(in crate::strong) fn on_new_term(&mut self, committed: Index) {
        self.receipts.undo(committed);
        self.inquiries.clear();
        self.owed.clear();
        self.tracked = Tracked::default();
    }
}

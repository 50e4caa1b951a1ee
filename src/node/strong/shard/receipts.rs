//! The replies to relayed writes. Each member takes them from the entries that it applies, and keeps them for a while.
//! So any later leader can tell a guest what became of its requests, or that they were never carried out (S4).

use crate::strong::notes::{Note, Tag};
use base::{
    probe::{Flaw, flawed},
    record::NodeId,
    time::{Instant, Millis},
};
use data::tx::Replies;
use raft::Index;
use std::collections::VecDeque;

/// Stands for the member in the tag of what a guest has relayed. The tag's incarnation names the guest.
pub(in crate::strong) const GUEST: NodeId = NodeId(u16::MAX);
/// Several times as long as a guest waits for an answer.
const AGE_MAX: Millis = Millis(10_000);
/// Those of some seconds under the heaviest load.
const SIZE_MAX: usize = 64 * 1024 * 1024;
/// What a receipt takes besides its replies.
const RECEIPT_COST: usize = 256;

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::strong) struct Receipts {
    /// In the order of the log.
    kept: VecDeque<Receipt>,
    size: usize,
    /// It has those of all later entries.
    known_after: Index,
    /// The last committed entry that it has looked at.
    seen: Index,
    /// The last time at which a node was busy. No receipt is older than that, as far as [`AGE_MAX`] goes.
    busy_at: Instant,
    /// Those whose notes have begun. The notes of a wait may be among those of other requests.
    begun: Vec<Option<(Tag, Replies)>>,
}

#[derive(Clone, Debug, Hash)]
struct Receipt {
    tag: Tag,
    index: Index,
    at: Instant,
    replies: Replies,
}

impl Receipts {
    pub(in crate::strong) fn add(
        &mut self,
        (now, index): (Instant, Index),
        tag: Tag,
        replies: Replies,
    ) {
        self.size += RECEIPT_COST + replies.size();
        self.kept.push_back(Receipt { tag, index, at: now, replies });
    }

    /// A note of an entry that is being applied.
    #[inline]
    pub(in crate::strong) fn on_note(&mut self, at: (Instant, Index), note: &Note<'_>) {
        match *note {
            Note::Begin { tag, .. } if tag.member == GUEST => {
                self.begun.push(Some((tag, Replies::default())))
            }
            _ if self.begun.is_empty() => {}
            Note::Begin { .. } => self.begun.push(None),
            Note::Reply(reply) => {
                self.begun
                    .last_mut()
                    .into_iter()
                    .flatten()
                    .for_each(|(_, replies)| replies.push(reply));
            }
            Note::End(_) => {
                if let Some((tag, replies)) = self.begun.pop().flatten() {
                    self.add(at, tag, replies);
                }
            }
            _ => {}
        }
    }

    /// The entries behind this one are about to be applied. A start and a snapshot get there without notes.
    #[inline]
    pub(in crate::strong) fn before_entries(&mut self, committed: Index) {
        if committed != self.seen {
            *self = Self { known_after: committed, seen: committed, ..Self::default() };
        }
    }

    #[inline]
    pub(in crate::strong) fn after_entries(&mut self, now: Instant, committed: Index) {
        self.seen = committed;
        while let Some(old) = self
            .kept
            .pop_front_if(|old| self.size > SIZE_MAX || old.at.max(self.busy_at) + AGE_MAX <= now)
        {
            self.size -= RECEIPT_COST + old.replies.size();
            self.known_after = self.known_after.max(old.index);
        }
    }

    pub(in crate::strong) const fn postpone(&mut self, now: Instant) {
        self.busy_at = now;
    }

    /// A leader's entries behind this one are undone.
    pub(in crate::strong) fn undo(&mut self, committed: Index) {
        while let Some(undone) = self.kept.pop_back_if(|last| last.index > committed) {
            self.size -= RECEIPT_COST + undone.replies.size();
        }
    }

    /// The replies to the first of some requests, which can only be in an entry behind `since`. None if they are not
    /// known. The other requests are in no entry that was applied.
    pub(super) fn find(&self, tag: Tag, since: Index) -> Option<Replies> {
        let mut later = self.kept.iter().rev().take_while(|receipt| receipt.index > since);
        let found = later.find(|receipt| receipt.tag == tag && !flawed(Flaw::ForgetsReceipts));
        let is_whole = self.known_after <= since || flawed(Flaw::TrustsMissingReceipts);
        found.map(|receipt| receipt.replies.clone()).or_else(|| is_whole.then(Replies::default))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn tag(number: u64) -> Tag {
        Tag { member: GUEST, incarnation: 7, number }
    }

    fn count(receipts: &Receipts, number: u64, since: u64) -> Option<usize> {
        receipts.find(tag(number), Index(since)).map(|replies| replies.len())
    }

    #[test]
    fn absence_counts_only_while_no_receipt_of_that_time_is_missing() {
        let (mut receipts, at) = (Receipts::default(), (Instant::ZERO, Index(5)));
        receipts.before_entries(Index(3));
        let begin = Note::Begin { tag: tag(1), wall_ms: 0 };
        for note in [begin, Note::Reply(b"+OK\r\n"), Note::End(Default::default())] {
            receipts.on_note(at, &note);
        }
        receipts.after_entries(Instant::ZERO, Index(5));
        assert_eq!(
            [count(&receipts, 1, 2), count(&receipts, 2, 3), count(&receipts, 2, 2)],
            [Some(1), Some(0), None]
        );
        receipts.after_entries(Instant::ZERO + AGE_MAX, Index(5));
        assert_eq!([count(&receipts, 1, 4), count(&receipts, 2, 5)], [None, Some(0)]);
    }
}

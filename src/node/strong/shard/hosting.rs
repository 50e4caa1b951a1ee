//! How a leader accepts the requests that guests relay (S4). A guest is a node that has a link to this shard's leader.
//!
//! A guest sends its requests once, addressed to one term. If it loses its link, or that leader, it asks the next
//! leader for their outcome.

use super::{
    guests::{Due, Said},
    notices::Interest,
};
use crate::strong::{
    engine::Engine,
    job::JobId,
    message::Waited,
    request_id::{Guest, RequestId, Sender},
    session::Patience,
};
use base::{
    probe::{Flaw, flawed},
    time::Instant,
};
use data::{store::strong::Tables, tx::Replies};
use raft::{Index, Term};

/// Messages from guests.
impl Engine {
    /// Returns the term in which this node accepts relayed requests, if it does.
    pub(crate) fn hosts(&self) -> Option<Term> {
        self.raft.leads().filter(|term| self.led == Some(*term) && self.has_copy())
    }

    /// Queues a relayed batch. Returns false if the bytes are not valid requests.
    pub(crate) fn on_relayed(
        &mut self,
        now: Instant,
        (guest, term, number): (Guest, Term, u64),
        wait: Option<Waited<'_>>,
        requests: &[u8],
    ) -> bool {
        if self.hosts() != Some(term) {
            return true;
        } else if self.inbox.is_full() || self.is_held() {
            self.guests.owe(Due::Now, guest, number, Said::Replies(Replies::default()));
            return true;
        }
        let patience = wait.map(|wait| Patience::heard(now, wait));
        self.inbox.push(RequestId::of_guest(guest, number), true, patience, requests)
    }

    /// Handles a guest's question about the outcome of a batch. The batch was addressed to `term`, at a time when entry
    /// `since` was committed.
    pub(crate) fn on_inquired(
        &mut self,
        (guest, term, number): (Guest, Term, u64),
        since: Index,
        tables: &Tables,
    ) {
        if self.hosts().is_some_and(|own| term <= own) {
            self.drop_relayed(guest, number, tables);
            self.guests.inquiries.push((guest, number, since));
        }
    }

    /// Handles a guest's update on which keys its clients cache.
    pub(crate) fn on_interest(&mut self, (guest, term): (Guest, Term), interest: Interest<'_>) {
        if self.hosts() == Some(term) {
            self.guests.tracked.on_interest(guest, interest, self.applied.committed().index);
        }
    }

    /// Unblocks a relayed blocking command, after CLIENT UNBLOCK or when its client has closed its side.
    pub(crate) fn end_relayed_wait(&mut self, guest: Guest, number: u64, tables: &Tables) {
        self.on_repeated(RequestId::of_guest(guest, number), true, true, tables);
    }

    /// Drops a relayed batch, unless it has already run.
    pub(crate) fn drop_relayed(&mut self, guest: Guest, number: u64, tables: &Tables) {
        self.cancel(RequestId::of_guest(guest, number), tables);
    }

    /// Drops all state of a guest whose link has closed. Its clients may be gone too.
    pub(crate) fn on_guest_gone(&mut self, guest: Guest, tables: &Tables) {
        self.inbox.remove_if(
            |job| matches!(job.id(), JobId::Remote(id) if id.sender == Sender::Guest(guest)),
        );
        self.waits.remove_guest(guest, tables);
        self.guests.forget(guest);
        self.moves.end_arrivals(|arrival| arrival.guest == guest);
        self.work.is_left = true;
    }

    /// Returns the hashes of the keys that guests have used since the last call. `is_wanted` says whether to keep
    /// recording them.
    pub(crate) fn take_used_by_guests(&mut self, is_wanted: bool) -> Option<Vec<u8>> {
        std::mem::replace(&mut self.guests.used, is_wanted.then(Vec::new))
    }

    /// Returns the next response to send, with its guest and the number that it refers to.
    pub(crate) fn poll_said(&mut self) -> Option<(Guest, u64, Said)> {
        self.guests.poll()
    }
}

/// The work of a turn.
impl Engine {
    /// Queues the answers to guests' inquiries. An answer is final once this leader has committed its whole log, since
    /// no other leader can commit those requests then.
    pub(super) fn answer_inquiries(&mut self) {
        let due = if flawed(Flaw::AnswersInquiryEarly) { Due::Now } else { self.all_committed() };
        for (guest, number, since) in std::mem::take(&mut self.guests.inquiries) {
            let replies = self.guests.receipts.find(RequestId::of_guest(guest, number), since);
            self.guests.owe(due, guest, number, replies.map_or(Said::Unknown, Said::Replies));
        }
    }

    /// Returns the condition that all changes so far are committed.
    pub(super) fn all_committed(&self) -> Due {
        let last = self.raft.last().index;
        Due::Committed(if self.work.changes.is_empty() { last } else { last.next() })
    }

    #[inline]
    pub(super) fn release_owed(&mut self) {
        if self.guests.owes() {
            let (committed, version) =
                (self.applied.committed().index, self.applied.committed_version());
            let confirmed = self.raft.confirmed();
            self.guests.release(|due| match due {
                Due::Committed(index) => index <= committed,
                Due::Confirmed(round, saw) => round <= confirmed && saw <= version,
                Due::Now => true,
            });
        }
    }
}

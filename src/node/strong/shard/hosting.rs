//! How a leader runs the requests that guests relay (S4). A guest is a node that has a link to this shard's leader.
//!
//! A guest sends its requests once, addressed to one term. If it loses its link, or that leader, it asks the next
//! leader for their outcome.

use super::{
    guest::Guest,
    guests::{Due, Said},
    notices::Interest,
    receipts::GUEST,
};
use crate::strong::{
    engine::{Engine, Turn},
    inbox::{Forwarded, Owner},
    lead::{ENTRY_SIZE_MAX, Ran, options},
    message::Waited,
    notes::{Note, Tag},
    session::Patience,
    settle::Spent,
};
use base::{
    probe::{Flaw, flawed},
    time::Instant,
};
use data::{
    messages::{Listening, Reader},
    store::strong::Tables,
    tx::{Mode, Options, Replies, Requests, Stop, Tx},
};
use raft::{Index, Position, Round, Term};
use std::ops::Range;

/// A reply to a read is not logged if it is longer than this. No write of the batch may then follow it, because the
/// read may have to be repeated.
const LOGGED_READ_SIZE_MAX: usize = 16 * 1024;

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
            self.guests.owe(Due::Now, guest.tag(number), Said::Replies(Replies::default()));
            return true;
        }
        let patience = wait.map(|wait| Patience::heard(now, wait));
        self.inbox.push(guest.tag(number), (true, patience), requests)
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
            self.guests.inquiries.push((guest.tag(number), since));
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
        let again = Patience::heard(self.now, Waited { ms: 0, is_over: true, memo: None });
        self.on_repeated(guest.tag(number), true, &again, tables);
    }

    /// Drops a relayed batch, unless it has already run.
    pub(crate) fn drop_relayed(&mut self, guest: Guest, number: u64, tables: &Tables) {
        let tag = guest.tag(number);
        self.inbox.remove(tag);
        self.waits.remove(Owner::Member(tag), tables);
    }

    /// Drops all state of a guest whose link has closed. Its clients may be gone too.
    pub(crate) fn on_guest_gone(&mut self, guest: Guest, tables: &Tables) {
        let is_own = |tag: Tag| tag.member == GUEST && tag.incarnation == guest.0;
        self.inbox.remove_those(|of| is_own(of.tag));
        self.waits.remove_all(guest.tag(0)..=guest.tag(u64::MAX), tables);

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
        for (tag, since) in std::mem::take(&mut self.guests.inquiries) {
            let said = self.guests.receipts.find(tag, since).map_or(Said::Unknown, Said::Replies);
            self.guests.owe(due, tag, said);
        }
    }

    /// Returns the condition that all changes so far are committed.
    pub(super) fn all_committed(&self) -> Due {
        let last = self.raft.last().index;
        Due::Committed(if self.work.changes.is_empty() { last } else { last.next() })
    }

    pub(in crate::strong) fn tell_guest_waits(&mut self, tag: Tag, memo: &[u8]) {
        self.guests.owe(Due::Now, tag, Said::Waits(memo.to_vec()));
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

    /// Runs a relayed batch. Its replies are logged up to the last write, even if that changes nothing.
    pub(in crate::strong) fn run_relayed(
        &mut self,
        turn: &mut Turn<'_>,
        Forwarded { tag, requests, patience, .. }: &Forwarded,
        (mode, at): (Mode, Position),
        spent: &mut Spent,
    ) -> Ran {
        self.guests.note_use(requests);
        let last_write = (0..requests.len()).rev().find(|at| requests.may_write(*at));
        let (before, size_max) = (self.work.changes.len(), self.limits.output_pause);
        if last_write.is_some() {
            self.work.make_room(requests.size());
            Note::Begin { tag: *tag, wall_ms: turn.now.wall_ms }.encode(&mut self.work.changes);
        }
        let note = before..self.work.changes.len();
        let (mut replies, mut logged, mut saw) =
            (Replies::default(), Replies::default(), Default::default());
        loop {
            let named = name_client(&mut self.work.changes, *tag, requests);
            let options = Options {
                shortage: self.moves.shortage.filter(|_| !flawed(Flaw::HostsWhenFull)),
                ..options(
                    turn,
                    mode,
                    &mut self.waits.queues,
                    &self.subscriptions.audience,
                    patience.as_ref(),
                )
            };
            let mut tx = Tx::new(turn.tables, &mut self.work.changes, turn.rng, options);
            let stop = requests.run(
                replies.len(),
                &mut tx,
                &mut self.lua,
                &mut replies,
                |tx, replies, at| {
                    let (reply, is_needed) =
                        (replies.bytes(at, at + 1), last_write.is_some_and(|last| at <= last));
                    let is_left_out = reply.len() > LOGGED_READ_SIZE_MAX && !requests.may_write(at);
                    if is_needed && !is_left_out {
                        Note::Reply(reply).encode(tx.entry());
                        logged.push(reply);
                    }
                    let has_room = replies.size() < size_max && tx.entry().len() < ENTRY_SIZE_MAX;
                    has_room && !(is_needed && is_left_out)
                },
            );
            let outcome = tx.finish();
            end_client(&mut self.work.changes, named);
            spent.add_work(&outcome);
            saw = outcome.saw.max(saw);
            self.expired += outcome.expired;
            if replies.is_empty() {
                self.work.changes.drain(note);
                let ran = Ran::without_reply(stop, outcome.wait);
                if matches!(ran, Ran::Elsewhere) {
                    self.guests.owe(Due::Now, *tag, Said::Replies(replies));
                }
                return ran;
            } else if stop != Stop::Ready || !self.serves_waits(turn, spent) {
                break;
            }
        }
        spent.add(&replies, self.work.changes.len() - before);
        if last_write.is_some() {
            Note::End(replies.lookups).encode(&mut self.work.changes);
            self.guests.receipts.add((turn.now.mono, at.index), *tag, logged);
        }
        let due = match self.work.changes.len() > before {
            true => Due::Committed(at.index),
            false if flawed(Flaw::RelaysUnconfirmed) => Due::Confirmed(Round(0), saw),
            false => Due::Confirmed(self.raft.confirm(), saw),
        };
        self.guests.owe(due, *tag, Said::Replies(replies));
        Ran::Done
    }
}

/// Appends a note that names the client of the following requests, if that client caches keys. Returns the note's byte
/// range.
#[inline]
fn name_client(changes: &mut Vec<u8>, tag: Tag, requests: &Requests) -> Option<Range<usize>> {
    let (reader, start) = (Reader(requests.context.reader?), changes.len());
    Listening::Relayed(Some((tag.incarnation, reader))).encode(changes);
    Some(start..changes.len())
}

/// Appends the note that ends the client's requests. If they have logged nothing, removes the opening note instead.
#[inline]
fn end_client(changes: &mut Vec<u8>, named: Option<Range<usize>>) {
    match named {
        Some(note) if note.end == changes.len() => changes.truncate(note.start),
        Some(_) => Listening::Relayed(None).encode(changes),
        None => {}
    }
}

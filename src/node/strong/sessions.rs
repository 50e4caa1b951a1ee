//! The sessions of all clients, and the queues that list them by the state of their attempt.

use std::collections::{BTreeMap, VecDeque};

use super::session::{Attempt, Batch, Outcome, Session};
use crate::{LinkId, conn::Submission};
use base::time::Instant;
use data::{
    store::strong::Tables,
    tx::{Excerpt, Replies},
};
use raft::Term;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Sessions {
    /// All sessions, indexed by link.
    all: Vec<Option<Box<Session>>>,
    /// The sessions that can start an attempt, in the order in which they became ready.
    queued: VecDeque<LinkId>,
    /// The sessions with an attempt in progress.
    flying: Vec<LinkId>,
    /// The sessions whose attempt has finished.
    over: VecDeque<LinkId>,
    /// The sessions with a forwarded attempt, by the attempt's increasing number.
    pub(super) sent: BTreeMap<u64, LinkId>,
    /// The sessions whose command is blocked at the leader, numbered in the order in which they blocked. They are in
    /// none of the lists above.
    parked: BTreeMap<LinkId, u64>,
    last_parked: u64,
    /// The term and number of each forwarded blocking command whose reply is not wanted any more.
    pub(super) abandoned: Vec<(Term, u64)>,
    /// The excerpts of the replies that were dropped in this turn.
    pub(super) dropped: Vec<Excerpt>,
    /// Bytes of the requests of all sessions that [count](Session::counts).
    size: usize,
}

impl Sessions {
    #[inline(always)]
    pub(super) fn submit(&mut self, now: Instant, link: LinkId, request: &Submission<'_>) {
        if self.all.len() <= link.index() {
            self.all.resize_with(link.index() + 1, || None);
        }
        let session = self.all[link.index()].get_or_insert_default();
        let added = session.push(now, request);
        self.size += if session.counts() { added } else { 0 };
        if !session.is_queued {
            self.update(link);
        }
    }

    /// Removes the session of a closed connection. Its attempt in progress may still take effect.
    pub(super) fn remove(&mut self, link: LinkId, tables: &mut Tables) {
        let Some(mut session) = self.all.get_mut(link.index()).and_then(Option::take) else {
            return;
        };
        session.replies.take_excerpts(&mut self.dropped);
        session.export.iter_mut().for_each(|export| export.abandon(tables));
        self.size -= if session.counts() { session.size } else { 0 };
        self.parked.remove(&link);
        match session.attempt {
            Attempt::Listing(listing, _) => tables.end_image(listing.image),
            Attempt::Sent { term, number } => {
                self.sent.remove(&number);
                self.abandoned.extend(session.patience.map(|_| (term, number)));
            }
            _ => {}
        }
        if session.is_flying || (!session.batches.is_empty() && !session.is_parked) {
            self.queued.retain(|other| *other != link);
            self.flying.retain(|other| *other != link);
            self.over.retain(|other| *other != link);
        }
    }

    #[inline]
    pub(super) fn get(&self, link: LinkId) -> Option<&Session> {
        self.all.get(link.index())?.as_deref()
    }

    /// Returns the sessions whose first batch is a blocking command that has started.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Session> {
        self.all.iter().filter_map(Option::as_deref).filter(|session| session.patience.is_some())
    }

    /// Returns a session. [`Sessions::update`] must be called after a change to its attempt.
    #[inline]
    pub(super) fn get_mut(&mut self, link: LinkId) -> Option<&mut Session> {
        self.all.get_mut(link.index())?.as_deref_mut()
    }

    /// Puts a session into the list for the state of its attempt.
    pub(super) fn update(&mut self, link: LinkId) {
        let Some(Some(session)) = self.all.get_mut(link.index()) else { return };
        if !session.dropped.is_empty() {
            self.dropped.append(&mut session.dropped);
        }
        match session.attempt {
            _ if session.is_parked => {}
            Attempt::Waiting
                if session.is_blocked || session.batches.is_empty() || session.is_queued => {}
            Attempt::Waiting => {
                session.is_queued = true;
                self.queued.push_back(link);
            }
            Attempt::Over(_) if self.over.back() == Some(&link) => {}
            Attempt::Over(_) => self.over.push_back(link),
            _ if std::mem::replace(&mut session.is_flying, true) => {}
            _ => self.flying.push(link),
        }
    }

    /// Returns the session of a link, and creates it if there is none.
    pub(super) fn open(&mut self, link: LinkId) -> Option<&mut Session> {
        self.all.resize_with(self.all.len().max(link.index() + 1), || None);
        Some(self.all.get_mut(link.index())?.get_or_insert_default())
    }

    pub(super) fn parked(&self) -> usize {
        self.parked.len()
    }

    /// Returns the commands that are blocked at the leader.
    pub(super) fn parked_batches(&self) -> impl Iterator<Item = &Batch> {
        self.parked.keys().filter_map(|link| self.get(*link)?.batches.front())
    }

    /// Marks a session as blocked at the leader.
    pub(super) fn park(&mut self, link: LinkId) {
        let Some(Some(session)) = self.all.get_mut(link.index()) else { return };
        self.size -= if session.counts() { session.size } else { 0 };
        session.is_parked = true;
        self.last_parked += 1;
        self.parked.entry(link).or_insert(self.last_parked);
    }

    /// Unmarks a blocked session, because its command has ended or its leader is gone. The time spent blocked counts
    /// neither toward its deadline nor as latency.
    pub(super) fn unpark(&mut self, link: LinkId, now: Instant) {
        if let Some(Some(session)) = self.all.get_mut(link.index())
            && std::mem::take(&mut session.is_parked)
        {
            self.parked.remove(&link);
            self.size += if session.counts() { session.size } else { 0 };
            session
                .batches
                .iter_mut()
                .flat_map(|batch| &mut batch.places)
                .for_each(|place| place.since = now);
            if matches!(session.attempt, Attempt::Parked) {
                session.restart();
            }
        }
        self.update(link);
    }

    /// Unparks all blocked sessions except those that the shard router has, so that they go to the next leader in their
    /// original order. Returns whether there were any.
    pub(super) fn unpark_all(&mut self, now: Instant) -> bool {
        let is_own = |link: &LinkId| {
            self.get(*link).is_some_and(|of| !matches!(of.attempt, Attempt::Routed))
        };
        let mut all = Vec::from_iter(
            self.parked.iter().filter(|(link, _)| is_own(link)).map(|(link, at)| (*at, *link)),
        );
        all.sort_unstable();
        all.iter().for_each(|(_, link)| self.unpark(*link, now));
        !all.is_empty()
    }

    /// Returns the number of sessions that have a SNAPSHOT in progress.
    pub(super) fn exports(&self) -> usize {
        self.all.iter().flatten().filter(|session| session.export.is_some()).count()
    }

    pub(super) fn left_over(&self) -> usize {
        self.size.abs_diff(
            self.all
                .iter()
                .flatten()
                .filter(|session| session.counts())
                .map(|session| session.size)
                .sum(),
        )
    }

    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// Returns the number of sessions whose requests wait for something other than their client.
    pub(super) fn busy(&self) -> usize {
        self.queued.len() + self.flying.len() + self.over.len()
    }

    pub(super) fn queued(&self) -> impl ExactSizeIterator<Item = LinkId> {
        self.queued.iter().copied()
    }

    /// Removes and returns the next session that can start an attempt.
    pub(super) fn pop_queued(&mut self) -> Option<LinkId> {
        let link = self.queued.pop_front()?;
        self.get_mut(link)?.is_queued = false;
        Some(link)
    }

    /// Calls `look` for each session with an attempt in progress, and updates the lists afterwards.
    pub(super) fn look_at_attempts(&mut self, mut look: impl FnMut(LinkId, &mut Session)) {
        let mut flying = std::mem::take(&mut self.flying);
        flying.retain(|link| {
            let Some(Some(session)) = self.all.get_mut(link.index()) else { return false };
            if session.is_parked {
                session.is_flying = false;
                return false;
            }
            let number = if let Attempt::Sent { term, number } = session.attempt {
                Some((term, number))
            } else {
                None
            };
            let was_flying = !matches!(session.attempt, Attempt::Over(_) | Attempt::Waiting);
            if was_flying {
                look(*link, session);
            }
            if let Some((term, number)) =
                number.filter(|_| !matches!(session.attempt, Attempt::Sent { .. }))
            {
                self.sent.remove(&number);
                self.abandoned.extend(session.patience.as_ref().map(|_| (term, number)));
            }
            session.is_flying = !matches!(session.attempt, Attempt::Over(_) | Attempt::Waiting);
            let stays = session.is_flying;
            if was_flying && !stays {
                self.update(*link);
            }
            stays
        });
        self.flying = flying;
    }

    /// Calls `look` for each session that can start an attempt.
    pub(super) fn look_at_queued(&mut self, mut look: impl FnMut(&mut Session)) {
        for _ in 0..self.queued.len() {
            let Some(link) = self.pop_queued() else { return };
            self.get_mut(link).into_iter().for_each(&mut look);
            self.update(link);
        }
    }

    /// Returns since when the longest-waiting request has been waiting.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.queued
            .iter()
            .chain(&self.flying)
            .filter_map(|link| self.get(*link)?.waits_since())
            .min()
    }

    /// Returns the next finished attempt. [`Sessions::on_delivered`] must be called next.
    pub(super) fn poll_over(&mut self) -> Option<(LinkId, &Batch, &Replies, Outcome)> {
        let is_over = |link: &LinkId| {
            self.get(*link).is_some_and(|session| matches!(session.attempt, Attempt::Over(_)))
        };
        let skipped = self.over.iter().take_while(|link| !is_over(link)).count();
        let link = self.over.drain(..self.over.len().min(skipped + 1)).nth(skipped)?;
        let session = self.get_mut(link)?;
        if session.is_unblocked {
            session.turn_timeout_into_error();
        }
        let Attempt::Over(outcome) = session.attempt else { return None };
        Some((link, session.batches.front()?, &session.replies, outcome))
    }

    pub(super) fn on_delivered(&mut self, now: Instant, link: LinkId, is_blocked: bool) {
        let Some(session) = self.get_mut(link) else { return };
        let (Attempt::Over(outcome), Some(batch)) = (&session.attempt, session.batches.front())
        else {
            return;
        };
        let end = match *outcome {
            Outcome::Answered => {
                session.progress_at = now;
                batch.first + session.replies.len()
            }
            Outcome::Failed { end, is_in_doubt } => {
                session.is_fenced |= is_in_doubt;
                end
            }
        };
        let (freed, was_blocked) = (session.on_delivered(end), session.is_blocked);
        self.size -= if was_blocked { 0 } else { freed };
        self.set_blocked(link, is_blocked);
        self.update(link);
    }

    /// Sets whether the client has too much unread output. While it has, its session starts no attempt.
    pub(super) fn set_blocked(&mut self, link: LinkId, is_blocked: bool) {
        let Some(session) = self.get_mut(link).filter(|session| session.is_blocked != is_blocked)
        else {
            return;
        };
        session.is_blocked = is_blocked;
        // On unblocking, the deadline restarts in the next turn.
        session.progress_at = if is_blocked { session.progress_at } else { Instant::FAR };
        let size = if session.is_parked { 0 } else { session.size };
        self.size = if is_blocked { self.size - size } else { self.size + size };
        self.update(link);
    }
}

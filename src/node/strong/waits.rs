//! The commands that are blocked on a key at the leader (*waits*): those of its own clients, and those that followers
//! have forwarded.
//!
//! Only the leader ends a wait, by running its request again. So a client is never told that it has timed out while the
//! leader gives it an element. Waits last for one term. After that, their nodes send them to the next leader.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    inbox::{Job, Owner},
    notes::Tag,
};
use base::{
    members::Votes,
    probe::{Mutant, planted},
    record::NodeId,
    time::Instant,
};
use data::{
    store::strong::Tables,
    tx::{Due, Wait, Waiters},
};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Waits {
    /// The numbers of the waits on each key.
    pub(super) queues: Waiters,
    /// All waits by number, which is the order in which they started.
    all: BTreeMap<u64, Waiter>,
    last: u64,
    numbers: BTreeMap<Owner, u64>,
    timeouts: BTreeSet<(Instant, u64)>,
    /// The remaining waits on the key that is being served.
    due: Due,
    /// The waits that must be run again whatever their keys hold, oldest last.
    again: Vec<u64>,
    /// The members whose link is gone.
    silenced: Votes,
}

#[derive(Clone, Debug, Hash)]
struct Waiter {
    /// The blocked request. None while it is being run.
    job: Option<Job>,
    owner: Owner,
    wait: Wait,
    until: Option<Instant>,
    /// Whether the link of the client's node has closed. The client may be gone too, so it is not served until that
    /// node resends the command.
    is_suspended: bool,
}

impl Waits {
    /// Whether any wait is due to be run again, as after a change to its key.
    #[inline]
    pub(super) fn has_ready(&self) -> bool {
        self.queues.has_ready() || !self.due.is_empty() || !self.again.is_empty()
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        if self.has_ready() {
            Some(Instant::ZERO)
        } else {
            self.timeouts.first().map(|(until, _)| *until)
        }
    }

    pub(super) fn add(&mut self, job: Job, wait: Wait, until: Option<Instant>, tables: &Tables) {
        self.last += 1;
        let number = if planted(Mutant::ServesTheLast) { !self.last } else { self.last };
        let owner = job.owner();
        let is_suspended = matches!(&job, Job::Forwarded(forwarded) if forwarded.is_suspended);
        self.queues.add(number, &wait, tables);
        self.timeouts.extend(until.map(|until| (until, number)));
        self.numbers.insert(owner, number);
        self.all.insert(number, Waiter { job: Some(job), owner, wait, until, is_suspended });
    }

    /// Returns the next wait to run, and whether it has timed out. [`Waits::put_back`] or [`Waits::remove`] must be
    /// called next.
    pub(super) fn poll(&mut self, now: Instant, tables: &Tables) -> Option<(Job, bool)> {
        loop {
            let ready = self.due.poll(&mut self.queues, tables);
            let (number, is_over) = match ready.or_else(|| self.again.pop()) {
                Some(number) => (number, false),
                None if self.timeouts.first()?.0 <= now => (self.timeouts.pop_first()?.1, true),
                None => return None,
            };
            if let Some(waiter) = self.all.get_mut(&number).filter(|waiter| !waiter.is_suspended) {
                return Some((waiter.job.take()?, is_over));
            }
        }
    }

    /// Returns a job that is still blocked to its original position in the queue.
    pub(super) fn put_back(&mut self, job: Job) {
        if let Some(waiter) =
            self.numbers.get(&job.owner()).and_then(|number| self.all.get_mut(number))
        {
            waiter.job = Some(job);
        }
    }

    pub(super) fn remove(&mut self, owner: Owner, tables: &Tables) {
        let Some((number, waiter)) =
            self.numbers.remove(&owner).and_then(|number| self.all.remove_entry(&number))
        else {
            return;
        };
        self.queues.remove(number, &waiter.wait, tables);
        waiter.until.iter().for_each(|until| _ = self.timeouts.remove(&(*until, number)));
    }

    pub(super) fn remove_all(&mut self, tags: std::ops::RangeInclusive<Tag>, tables: &Tables) {
        let gone = self.numbers.range(Owner::Member(*tags.start())..=Owner::Member(*tags.end()));
        Vec::from_iter(gone.map(|(owner, _)| *owner))
            .into_iter()
            .for_each(|owner| self.remove(owner, tables));
    }

    pub(super) fn run_all_again(&mut self) {
        self.again = self.all.keys().rev().copied().collect();
    }

    /// Handles a wait that its node has resent, because its link is back or, with `ends`, because the wait must end at
    /// once. Returns its job.
    pub(super) fn renew(&mut self, owner: Owner, ends: bool, tables: &Tables) -> Option<&mut Job> {
        let number = *self.numbers.get(&owner)?;
        let waiter = self.all.get_mut(&number)?;
        if std::mem::take(&mut waiter.is_suspended) {
            self.queues.touch(&waiter.wait, tables);
            self.again.extend(tables.layout().map(|_| number));
        }
        waiter.until.iter().for_each(|until| _ = self.timeouts.remove(&(*until, number)));
        waiter.until = if ends { Some(Instant::ZERO) } else { waiter.until };
        self.timeouts.extend(waiter.until.map(|until| (until, number)));
        waiter.job.as_mut()
    }

    pub(super) fn on_silenced(&mut self, member: NodeId) {
        self.silenced.add(member);
        for number in self.numbers.range(Self::owners(member)).map(|(_, number)| number) {
            self.all.get_mut(number).into_iter().for_each(|waiter| waiter.is_suspended = true);
        }
    }

    /// Whether the member's link has closed since its last new request.
    #[inline]
    pub(super) fn is_silenced(&self, member: NodeId) -> bool {
        self.silenced.contains(member)
    }

    /// Drops the waits that a member has not resent on its new link.
    pub(super) fn remove_suspended(&mut self, member: NodeId, tables: &Tables) {
        self.silenced.retract(member);
        let own = self.numbers.range(Self::owners(member));
        let gone = own
            .filter(|(_, number)| self.all.get(number).is_some_and(|waiter| waiter.is_suspended));
        Vec::from_iter(gone.map(|(owner, _)| *owner))
            .into_iter()
            .for_each(|owner| self.remove(owner, tables));
    }

    const fn owners(member: NodeId) -> std::ops::RangeInclusive<Owner> {
        let first = Tag { member, incarnation: 0, number: 0 };
        Owner::Member(first)..=Owner::Member(Tag {
            member,
            incarnation: u64::MAX,
            number: u64::MAX,
        })
    }
}

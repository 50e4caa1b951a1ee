//! The commands that are blocked on a key at the leader (*waits*): those of its own clients, and those that followers
//! have forwarded.
//!
//! Only the leader ends a wait, by running its request again. So a client is never told that it has timed out while the
//! leader gives it an element. Waits last for one term. After that, their nodes send them to the next leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use super::{
    job::{Job, JobId},
    request_id::{Guest, RequestId},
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
    numbers: BTreeMap<JobId, u64>,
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
    wait: Wait,
    until: Option<Instant>,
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
        let id = job.id();
        self.queues.add(number, &wait, tables);
        self.timeouts.extend(until.map(|until| (until, number)));
        self.numbers.insert(id, number);
        self.all.insert(number, Waiter { job: Some(job), wait, until });
    }

    /// Returns the next wait to run. [`Waits::put_back`] or [`Waits::remove`] must be
    /// called next.
    pub(super) fn poll(&mut self, now: Instant, tables: &Tables) -> Option<Job> {
        loop {
            let ready = self.due.poll(&mut self.queues, tables);
            let (number, is_over) = match ready.or_else(|| self.again.pop()) {
                Some(number) => (number, false),
                None if self.timeouts.first()?.0 <= now => (self.timeouts.pop_first()?.1, true),
                None => return None,
            };
            let waiter = self.all.get_mut(&number);
            if let Some(mut job) =
                waiter.and_then(|waiter| waiter.job.take_if(|job| !job.is_suspended))
            {
                if is_over {
                    job.expire();
                }
                return Some(job);
            }
        }
    }

    /// Returns a job that is still blocked to its original position in the queue.
    pub(super) fn put_back(&mut self, job: Job) {
        if let Some(waiter) =
            self.numbers.get(&job.id()).and_then(|number| self.all.get_mut(number))
        {
            waiter.job = Some(job);
        }
    }

    pub(super) fn remove(&mut self, id: JobId, tables: &Tables) {
        let Some((number, waiter)) =
            self.numbers.remove(&id).and_then(|number| self.all.remove_entry(&number))
        else {
            return;
        };
        self.queues.remove(number, &waiter.wait, tables);
        waiter.until.iter().for_each(|until| _ = self.timeouts.remove(&(*until, number)));
    }

    /// Drops the waits of a guest whose link has closed.
    pub(super) fn remove_guest(&mut self, guest: Guest, tables: &Tables) {
        let id = |number| JobId::Remote(RequestId::of_guest(guest, number));
        for id in Vec::from_iter(self.numbers.range(id(0)..=id(u64::MAX)).map(|(id, _)| *id)) {
            self.remove(id, tables);
        }
    }

    pub(super) fn run_all_again(&mut self) {
        self.again = self.all.keys().rev().copied().collect();
    }

    /// Handles a wait that its node has resent, because its link is back or, with `ends`, because the wait must end at
    /// once. Returns its job.
    pub(super) fn renew(&mut self, id: JobId, ends: bool, tables: &Tables) -> Option<&mut Job> {
        let number = *self.numbers.get(&id)?;
        let waiter = self.all.get_mut(&number)?;
        if waiter.job.as_ref()?.is_suspended {
            self.queues.touch(&waiter.wait, tables);
            self.again.extend(tables.layout().map(|_| number));
        }
        waiter.until.iter().for_each(|until| _ = self.timeouts.remove(&(*until, number)));
        waiter.until = if ends { Some(Instant::ZERO) } else { waiter.until };
        self.timeouts.extend(waiter.until.map(|until| (until, number)));
        waiter.job.as_mut()
    }

    /// Suspends the waits of a follower whose link has closed.
    pub(super) fn suspend(&mut self, member: NodeId) {
        self.silenced.add(member);
        for (_, number) in self.numbers.range(ids_of(member)) {
            if let Some(job) = self.all.get_mut(number).and_then(|waiter| waiter.job.as_mut()) {
                job.is_suspended = true;
            }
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
        let jobs = self.numbers.range(ids_of(member));
        let jobs = jobs.filter_map(|(_, number)| self.all.get(number)?.job.as_ref());
        for id in Vec::from_iter(jobs.filter(|job| job.is_suspended).map(Job::id)) {
            self.remove(id, tables);
        }
    }
}

/// Returns the range that contains the ids of all batches of a follower.
fn ids_of(member: NodeId) -> RangeInclusive<JobId> {
    let id = |bound| JobId::Remote(RequestId::of_follower(member, bound, bound));
    id(0)..=id(u64::MAX)
}

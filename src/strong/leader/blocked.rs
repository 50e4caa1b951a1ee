//! The commands that are blocked on a key at the leader, whichever node their client is connected to.
//!
//! Only the leader unblocks a command, by running it again. So a client is never told that it has timed out while the
//! leader gives it an element. After the end of the term, the clients' nodes send the commands to the next leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use super::job::{Job, JobId};
use crate::request_id::{OriginId, RequestId};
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
pub(crate) struct BlockedClients {
    /// The numbers of the blocked commands on each key.
    pub(crate) queues: Waiters,
    /// All blocked commands by number, which is the order in which they started.
    all: BTreeMap<u64, Blocked>,
    last: u64,
    numbers: BTreeMap<JobId, u64>,
    timeouts: BTreeSet<(Instant, u64)>,
    /// The remaining blocked commands on the key that is being served.
    due: Due,
    /// The blocked commands that must be run again whatever their keys hold, oldest last.
    again: Vec<u64>,
    /// The followers whose link has closed since their last new batch.
    silenced: Votes,
}

#[derive(Clone, Debug, Hash)]
struct Blocked {
    /// The command. `None` while it is being run.
    job: Option<Job>,
    wait: Wait,
    until: Option<Instant>,
}

impl BlockedClients {
    /// Whether any blocked command is due to be run again, as after a change to its key.
    #[inline]
    pub(crate) fn has_ready(&self) -> bool {
        self.queues.has_ready() || !self.due.is_empty() || !self.again.is_empty()
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        if self.has_ready() {
            Some(Instant::ZERO)
        } else {
            self.timeouts.first().map(|(until, _)| *until)
        }
    }

    pub(crate) fn add(&mut self, job: Job, wait: Wait, until: Option<Instant>, tables: &Tables) {
        self.last += 1;
        let number = if planted(Mutant::ServesTheLast) { !self.last } else { self.last };
        let id = job.id();
        self.queues.add(number, &wait, tables);
        self.timeouts.extend(until.map(|until| (until, number)));
        self.numbers.insert(id, number);
        self.all.insert(number, Blocked { job: Some(job), wait, until });
    }

    /// Returns the next blocked command to run. [`BlockedClients::put_back`] or [`BlockedClients::remove`] must be
    /// called next.
    pub(crate) fn poll(&mut self, now: Instant, tables: &Tables) -> Option<Job> {
        loop {
            let ready = self.due.poll(&mut self.queues, tables);
            let (number, is_over) = match ready.or_else(|| self.again.pop()) {
                Some(number) => (number, false),
                None if self.timeouts.first()?.0 <= now => (self.timeouts.pop_first()?.1, true),
                None => return None,
            };
            let blocked = self.all.get_mut(&number);
            if let Some(mut job) =
                blocked.and_then(|blocked| blocked.job.take_if(|job| !job.is_suspended))
            {
                if is_over {
                    job.expire();
                }
                return Some(job);
            }
        }
    }

    /// Returns a job that is still blocked to its original position in the queue.
    pub(crate) fn put_back(&mut self, job: Job) {
        if let Some(blocked) =
            self.numbers.get(&job.id()).and_then(|number| self.all.get_mut(number))
        {
            blocked.job = Some(job);
        }
    }

    pub(crate) fn remove(&mut self, id: JobId, tables: &Tables) {
        let Some((number, blocked)) =
            self.numbers.remove(&id).and_then(|number| self.all.remove_entry(&number))
        else {
            return;
        };
        self.queues.remove(number, &blocked.wait, tables);
        if let Some(until) = blocked.until {
            self.timeouts.remove(&(until, number));
        }
    }

    /// Drops the blocked commands of an origin node whose link has closed.
    pub(crate) fn remove_origin(&mut self, origin: OriginId, tables: &Tables) {
        let id = |number| JobId::Remote(RequestId::of_origin(origin, number));
        for id in Vec::from_iter(self.numbers.range(id(0)..=id(u64::MAX)).map(|(id, _)| *id)) {
            self.remove(id, tables);
        }
    }

    /// Schedules all blocked commands to be run again, because their keys may have moved to another shard, or may no
    /// longer be allowed in one request.
    pub(crate) fn on_new_shard_state(&mut self) {
        self.again = self.all.keys().rev().copied().collect();
    }

    /// Handles a blocked command that its node has resent, because its link is back or, with `ends`, because it must
    /// end at once. Returns its job.
    pub(crate) fn renew(&mut self, id: JobId, ends: bool, tables: &Tables) -> Option<&mut Job> {
        let number = *self.numbers.get(&id)?;
        let blocked = self.all.get_mut(&number)?;
        if blocked.job.as_ref()?.is_suspended {
            self.queues.touch(&blocked.wait, tables);
            self.again.extend(tables.shard_state().map(|_| number));
        }
        if let Some(until) = blocked.until {
            self.timeouts.remove(&(until, number));
        }
        blocked.until = if ends { Some(Instant::ZERO) } else { blocked.until };
        self.timeouts.extend(blocked.until.map(|until| (until, number)));
        blocked.job.as_mut()
    }

    /// Suspends the blocked commands of a follower whose link has closed.
    pub(crate) fn suspend(&mut self, member: NodeId) {
        self.silenced.add(member);
        for (_, number) in self.numbers.range(ids_of(member)) {
            if let Some(job) = self.all.get_mut(number).and_then(|blocked| blocked.job.as_mut()) {
                job.is_suspended = true;
            }
        }
    }

    /// Whether the member's link has closed since its last new request.
    #[inline]
    pub(crate) fn is_silenced(&self, member: NodeId) -> bool {
        self.silenced.contains(member)
    }

    /// Drops the blocked commands that a member has not resent on its new link.
    pub(crate) fn remove_suspended(&mut self, member: NodeId, tables: &Tables) {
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

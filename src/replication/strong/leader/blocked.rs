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
    time::{Instant, Millis},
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
    /// When the commands that wait for idle stream entries must look again.
    rechecks: BTreeSet<(Instant, u64)>,
    /// The remaining blocked commands on the key that is being served.
    due: Due,
    /// The followers whose link has closed since their last new batch.
    silenced: Votes,
}

#[derive(Clone, Debug, Hash)]
struct Blocked {
    /// The command. `None` while it is being run.
    job: Option<Job>,
    wait: Wait,
    until: Option<Instant>,
    recheck_at: Option<Instant>,
}

impl BlockedClients {
    /// Whether any blocked command is due to be run again, as after a change to its key.
    #[inline]
    pub(crate) fn has_ready(&self) -> bool {
        self.queues.has_ready() || !self.due.is_empty() || !self.queues.again.is_empty()
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        if self.has_ready() {
            Some(Instant::ZERO)
        } else {
            self.timeouts.first().into_iter().chain(self.rechecks.first()).map(|(at, _)| *at).min()
        }
    }

    pub(crate) fn add(
        &mut self,
        job: Job,
        wait: Wait,
        until: Option<Instant>,
        now: Instant,
        tables: &Tables,
    ) {
        self.last += 1;
        let number = if planted(Mutant::ServesTheLast) { !self.last } else { self.last };
        let id = job.id();
        self.queues.add(number, &wait, tables);
        self.timeouts.extend(until.map(|until| (until, number)));
        self.numbers.insert(id, number);
        let recheck_at = wait.recheck_ms.map(|ms| now + Millis(ms));
        self.rechecks.extend(recheck_at.map(|at| (at, number)));
        self.all.insert(number, Blocked { job: Some(job), wait, until, recheck_at });
    }

    /// Returns the next blocked command to run. [`BlockedClients::put_back`] or [`BlockedClients::remove`] must be
    /// called next.
    pub(crate) fn poll(&mut self, now: Instant, tables: &Tables) -> Option<Job> {
        loop {
            let ready = self.due.poll(&mut self.queues, tables);
            let (number, is_over) = match ready.or_else(|| self.queues.again.pop_first()) {
                Some(number) => (number, false),
                None if self.rechecks.first().is_some_and(|(at, _)| *at <= now) => {
                    let (_, number) = self.rechecks.pop_first()?;
                    let wait = &self.all.get(&number)?.wait;
                    if !wait.is_between_slices() {
                        self.queues.recheck(wait, tables);
                        continue;
                    }
                    (number, false)
                }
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

    /// Returns a job that is still blocked to its original position in the queue. `wait` is the result of its latest
    /// run, at `now`.
    pub(crate) fn put_back(&mut self, mut job: Job, wait: &Wait, now: Instant) {
        let Some(&number) = self.numbers.get(&job.id()) else { return };
        let Some(blocked) = self.all.get_mut(&number) else { return };
        if let Some(block) = job.block.as_mut().filter(|_| wait.is_between_slices()) {
            block.saved = Some(wait.state.clone());
        }
        blocked.job = Some(job);
        if let Some(at) = blocked.recheck_at {
            self.rechecks.remove(&(at, number));
        }
        blocked.recheck_at = wait.recheck_ms.map(|ms| now + Millis(ms));
        self.rechecks.extend(blocked.recheck_at.map(|at| (at, number)));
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
        if let Some(at) = blocked.recheck_at {
            self.rechecks.remove(&(at, number));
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
        self.queues.again = self.all.keys().copied().collect();
    }

    /// Returns the state with which a command has blocked.
    pub(crate) fn first_state(&self, id: JobId) -> Option<&[u8]> {
        Some(&self.all.get(self.numbers.get(&id)?)?.wait.state)
    }

    /// Handles a blocked command that its node has resent, because its link is back or, with `ends`, because it must
    /// end at once. Returns its job.
    pub(crate) fn renew(&mut self, id: JobId, ends: bool, tables: &Tables) -> Option<&mut Job> {
        let number = *self.numbers.get(&id)?;
        let blocked = self.all.get_mut(&number)?;
        if blocked.job.as_ref()?.is_suspended {
            self.queues.touch(&blocked.wait, tables);
            // A suspended command has missed its rechecks and any new shard state.
            if blocked.recheck_at.is_some() || tables.metadata.shard_state().is_some() {
                self.queues.again.insert(number);
            }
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

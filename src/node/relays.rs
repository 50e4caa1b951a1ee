//! Operations in database 2 at a learner without data.
//!
//! A member only sends its record of the key, and the learner carries out the operation. So clients read their
//! own writes, because one copy serves them before and after the learner has all data.

use std::collections::{BTreeMap, VecDeque};

use crate::{replica::group_commit::GroupCommit, reply_to::ReplyTo};
use base::{record::NodeId, time::Instant};
use data::command::op::{Answer, KeptOp, Op};
use log::Batch;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Relays {
    waiting: VecDeque<Relay>,
    /// By id. All are with one member, so they keep their order.
    sent: BTreeMap<u64, Relay>,
    pub(crate) to: Option<NodeId>,
    last_id: u64,
    size: usize,
    /// The last time at which a member was busy.
    busy_at: Instant,
    /// Answers of database 2 that wait for a batch of this node's log.
    pub(crate) owed: VecDeque<(Batch, ReplyTo, Answer<'static>)>,
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Relay {
    pub(crate) origin: ReplyTo,
    pub(crate) op: KeptOp,
    pub(crate) is_read: bool,
    since: Instant,
}

impl Relays {
    pub(crate) fn submit(&mut self, since: Instant, origin: ReplyTo, op: &Op<'_>) {
        let relay = Relay { origin, op: op.kept(), is_read: op.is_read(), since };
        self.size += relay.op.size();
        self.waiting.push_back(relay);
    }

    /// Operations in progress, and the bytes they hold.
    pub(crate) fn load(&self) -> (usize, usize) {
        (self.waiting.len() + self.sent.len(), self.size)
    }

    pub(crate) fn has_sent(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Since when the oldest operation has waited, not counting the time until a member was last busy.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        let oldest = self.sent.values().next().or_else(|| self.waiting.front());
        oldest.map(|relay| relay.since.max(self.busy_at))
    }

    pub(crate) const fn postpone(&mut self, now: Instant) {
        self.busy_at = now;
    }

    /// The next operation to send, with its id. Ids begin by `chance`, for
    /// a member may still answer an earlier incarnation.
    pub(crate) fn send(&mut self, chance: impl FnOnce() -> u64) -> Option<(u64, &Relay)> {
        let relay = self.waiting.pop_front()?;
        self.last_id = if self.last_id == 0 { (chance() >> 1) + 1 } else { self.last_id + 1 };
        Some((self.last_id, self.sent.entry(self.last_id).or_insert(relay)))
    }

    pub(crate) fn take(&mut self, id: u64) -> Option<Relay> {
        self.sent.remove(&id).inspect(|relay| self.size -= relay.op.size())
    }

    /// The next answer whose batch is durable.
    pub(crate) fn take_owed(&mut self, log: &GroupCommit) -> Option<(ReplyTo, Answer<'static>)> {
        let (_, origin, answer) = self.owed.pop_front_if(|(batch, ..)| log.is_durable(*batch))?;
        Some((origin, answer))
    }

    pub(crate) fn take_oldest(&mut self) -> Option<Relay> {
        let sent = self.sent.pop_first().map(|(_, relay)| relay);
        sent.or_else(|| self.waiting.pop_front()).inspect(|relay| self.size -= relay.op.size())
    }
}

//! FLUSHDB of database 0, at the node that got the request.
//!
//! Only the leader of a slot can delete its keys. So this node asks the leader of each slot, itself
//! included ([`crate::paxos::flush_leader`]), and asks again where leaders change. The flush
//! is complete when each slot has been empty at some time since the request; a key written
//! meanwhile may survive or not. There is one flush at a time: requests that arrive while one runs
//! share the next.
//!
//! It may take as long as it makes progress. After a request timeout without any it is in doubt,
//! because some keys are gone. If no leader was asked, nothing is.

use crate::{
    ctx::Ctx,
    paxos::{
        Paxos,
        refusal::NO_LEADER,
        request::{IN_DOUBT, ReplyTo},
        route::Route,
    },
    wire::Frame,
};
use base::{
    probe::{Hook, reached},
    record::NodeId,
    slot::SlotSet,
    time::{Instant, Millis},
};
use data::command::op::Answer;
use std::collections::BTreeMap;

/// How soon leaders are looked for again, for slots that have none.
const RETRY: Millis = Millis(20);

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Flushes {
    run: Option<Flush>,
    /// Who waits for the next flush.
    waiting: Vec<ReplyTo>,
    last_id: u64,
}

#[derive(Clone, Debug, Hash)]
struct Flush {
    id: u64,
    origins: Vec<ReplyTo>,
    /// Slots not known to be empty.
    left: SlotSet,
    /// By leader: slots that it was asked to empty.
    asked: BTreeMap<NodeId, SlotSet>,
    /// A leader was asked.
    begun: bool,
    /// The flush ends then, unless there is progress before.
    until: Instant,
    retry_at: Option<Instant>,
}

/// A leader's report on the slots that it was asked to empty.
#[derive(Clone, Debug, Hash)]
pub(crate) struct FlushReport {
    pub(crate) id: u64,
    pub(crate) done: SlotSet,
    pub(crate) failed: SlotSet,
}

impl Flushes {
    pub(super) fn is_due(&self) -> bool {
        self.run.is_none() && !self.waiting.is_empty()
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        let run = self.run.as_ref()?;
        Some(run.retry_at.map_or(run.until, |at| at.min(run.until)))
    }
}

impl Paxos {
    pub(crate) fn flush(&mut self, ctx: &mut Ctx<'_>, origin: ReplyTo) {
        match &mut self.flushes.run {
            Some(run) if !run.begun => run.origins.push(origin),
            Some(_) => self.flushes.waiting.push(origin),
            None => {
                self.flushes.waiting.push(origin);
                self.begin_flush(ctx);
            }
        }
    }

    fn begin_flush(&mut self, ctx: &mut Ctx<'_>) {
        if self.flushes.waiting.is_empty() {
            return;
        }
        self.flushes.last_id += 1;
        self.flushes.run = Some(Flush {
            id: self.flushes.last_id,
            origins: std::mem::take(&mut self.flushes.waiting),
            left: SlotSet::full(self.slots),
            asked: BTreeMap::new(),
            begun: false,
            until: ctx.now.mono + self.timing.request,
            retry_at: None,
        });
        self.ask_leaders(ctx);
    }

    /// Asks the leaders of all slots for which nobody was asked.
    fn ask_leaders(&mut self, ctx: &mut Ctx<'_>) {
        let Some(run) = &self.flushes.run else { return };
        let mut open = run.left.clone();
        run.asked.values().for_each(|asked| open.subtract(asked));
        let mut leaders: BTreeMap<NodeId, SlotSet> = BTreeMap::new();
        let mut leaderless = false;
        for slot in open.iter() {
            let leader = match self.route(ctx.peers, slot) {
                Route::Here(_) => self.me,
                Route::There(leader) => leader,
                Route::Nowhere => {
                    leaderless = true;
                    continue;
                }
            };
            leaders.entry(leader).or_insert_with(|| SlotSet::new(self.slots)).insert(slot);
        }
        let Some(run) = &mut self.flushes.run else { return };
        run.retry_at = leaderless.then_some(ctx.now.mono + RETRY);
        run.begun |= !leaders.is_empty();
        let id = run.id;
        for (leader, slots) in &leaders {
            match run.asked.get_mut(leader) {
                Some(asked) => asked.union_with(slots),
                None => {
                    run.asked.insert(*leader, slots.clone());
                }
            }
        }
        for (leader, slots) in leaders {
            if leader == self.me {
                self.flush_slots(leader, id, &slots);
            } else if let Some(to) = ctx.peers.get_mut(leader) {
                to.ask(&Frame::FlushSlots { id, slots: &slots.to_vec() });
            }
        }
    }

    pub(crate) fn on_slots_flushed(&mut self, ctx: &Ctx<'_>, from: NodeId, told: &FlushReport) {
        let run = self.flushes.run.as_mut().filter(|run| run.id == told.id);
        let Some(run) = run else { return };
        let Some(asked) = run.asked.get_mut(&from) else { return };
        let mut done = told.done.clone();
        done.intersect_with(asked);
        asked.subtract(&done);
        asked.subtract(&told.failed);
        run.left.subtract(&done);
        if !told.failed.is_empty() {
            run.retry_at = Some(ctx.now.mono + RETRY);
        } else {
            run.until = ctx.now.mono + self.timing.request;
        }
        if run.left.is_empty() {
            reached(Hook::Flushed);
            self.end_flush(&Answer::Ok);
        }
    }

    pub(super) fn on_flusher_lost(&mut self, now: Instant, peer: NodeId) {
        if let Some(run) = &mut self.flushes.run
            && run.asked.remove(&peer).is_some()
        {
            run.retry_at = Some(now);
        }
    }

    pub(super) fn run_flush(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now.mono;
        if let Some(run) = &self.flushes.run
            && run.until <= now
        {
            let refusal = || self.refusal(ctx.peers, NO_LEADER).reply(false);
            let answer = if run.begun { IN_DOUBT } else { refusal() };
            self.slot_flushes.forget(self.me);
            self.end_flush(&answer);
        }
        if self.flushes.run.is_none() {
            self.begin_flush(ctx);
        }
        let retry_at = self.flushes.run.as_ref().and_then(|run| run.retry_at);
        if retry_at.is_some_and(|at| at <= now) {
            self.ask_leaders(ctx);
        }
    }

    fn end_flush(&mut self, answer: &Answer<'static>) {
        let origins = self.flushes.run.take().map(|run| run.origins).unwrap_or_default();
        origins.into_iter().for_each(|origin| self.answer(origin, answer.clone()));
    }
}
